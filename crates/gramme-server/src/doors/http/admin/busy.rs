//! Lists the large collections that change often, and the hot keys. Keys are user data, so a client sees only those that it may read.

use crate::doors::http::admit;
use crate::service::Service;
use crate::telemetry::activity::{By, Measure, key_name, merge};
use axum::http::HeaderMap;
use gramme_api::traffic::{BusyCollection, HotKey};
use gramme_core::gossip::user::Right;
use std::time::Duration;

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

/// Returns the keys for which this node's clients have asked most often within `window`, filtered likewise.
pub(crate) fn hot_keys(service: &Service, headers: &HeaderMap, window: Duration) -> Vec<HotKey> {
    let Some(user) = admit::authenticate(service, headers) else { return Vec::new() };
    let own = service.metrics.activity.top(By::Key, Measure::Requests, window.as_millis() as u64);
    let top = merge(vec![(String::new(), own)], Measure::Requests, |key| {
        user.may_with(Right::Read, key.bucket(), key.key())
    });
    // The rows begin a little before the window.
    let covered = Duration::from_millis(top.window_ms).min(service.started.elapsed()).max(window);
    let part = window.div_duration_f64(covered);
    let hot = top.rows.into_iter().filter(|row| row.figures.requests >= HOT_FROM).take(HOT_KEYS_MAX);
    hot.filter_map(|row| {
        Some(HotKey { key: row.key?, requests: (row.figures.requests as f64 * part) as u64 })
    })
    .collect()
}

const HOT_FROM: u64 = 128;
const HOT_KEYS_MAX: usize = 16;
