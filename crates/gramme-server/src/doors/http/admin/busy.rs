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
    let Some(who) = admit::who(service, headers) else { return Vec::new() };
    let statuses = service.statuses().await;
    let busy = statuses.iter().flat_map(|shard| &shard.busy);
    busy.filter(|one| who.may_with(Right::Read, one.key.bucket(), one.key.key())).map(one_json).collect()
}

fn one_json(one: &BusyCollection) -> Value {
    let mut object = json!({ "bucket": one.key.bucket() });
    output::put_key(&mut object, one.key.key());
    object["type"] = one.kind.name().into();
    object["elements"] = one.elements.into();
    object["bytes"] = one.bytes.into();
    object["changes_per_s"] = one.changes_per_s.into();
    object
}
