//! Lists the large collections that change often, and the hot keys. Keys are user data, so a client sees only those that it may read.

use super::names::key_name;
use crate::doors::http::admit;
use crate::service::Service;
use axum::http::HeaderMap;
use gramme_api::traffic::{BusyCollection, HotKey};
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

/// Returns the keys for which this node's clients ask most often, filtered likewise.
pub(crate) fn hot_keys(service: &Service, headers: &HeaderMap) -> Vec<HotKey> {
    let Some(user) = admit::authenticate(service, headers) else { return Vec::new() };
    let hottest = service.load.hottest_keys().into_iter();
    let readable = hottest.filter(|(key, _)| user.may_with(Right::Read, key.bucket(), key.key()));
    readable.take(HOT_KEYS_MAX).map(|(key, requests)| HotKey { key: key_name(&key), requests }).collect()
}

const HOT_KEYS_MAX: usize = 16;
