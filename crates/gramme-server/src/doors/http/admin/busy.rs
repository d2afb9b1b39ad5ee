//! Lists the large collections that change often. Keys are user data, so a client sees only those that it may read.

use crate::doors::http::admit;
use crate::doors::http::data::output;
use crate::service::Service;
use axum::http::HeaderMap;
use gramme_core::gossip::user::Right;
use gramme_node::request::BusyCollection;
use serde_json::{Value, json};

/// Returns this node's busy collections, filtered by the permissions of the client that sent `headers`.
pub(crate) async fn json(service: &Service, headers: &HeaderMap) -> Vec<Value> {
    let Some(user) = admit::authenticate(service, headers) else { return Vec::new() };
    let statuses = service.statuses().await;
    let busy = statuses.iter().flat_map(|shard| &shard.busy);
    busy.filter(|collection| user.may_with(Right::Read, collection.key.bucket(), collection.key.key()))
        .map(collection_json)
        .collect()
}

fn collection_json(collection: &BusyCollection) -> Value {
    let mut object = json!({ "bucket": collection.key.bucket() });
    output::put_key(&mut object, collection.key.key());
    object["type"] = collection.kind.name().into();
    object["elements"] = collection.elements.into();
    object["bytes"] = collection.bytes.into();
    object["changes_per_s"] = collection.changes_per_s.into();
    object
}
