//! Lists the large collections that change often. Keys are user data, so a client sees only those that it may read.

use super::names::key_name;
use crate::doors::http::admit;
use crate::service::Service;
use axum::http::HeaderMap;
use gramme_api::traffic::BusyCollection;
use gramme_core::gossip::user::Right;

/// Returns this node's busy collections, filtered by the permissions of the client that sent `headers`.
pub(crate) async fn collections(service: &Service, headers: &HeaderMap) -> Vec<BusyCollection> {
    let Some(user) = admit::authenticate(service, headers) else { return Vec::new() };
    let statuses = service.statuses().await;
    let busy = statuses.iter().flat_map(|shard| &shard.busy);
    busy.filter(|collection| user.may_with(Right::Read, collection.key.bucket(), collection.key.key()))
        .map(|collection| BusyCollection {
            key: key_name(&collection.key),
            kind: collection.kind.name().to_owned(),
            elements: collection.elements as u64,
            bytes: collection.bytes,
            changes_per_s: collection.changes_per_s,
        })
        .collect()
}
