//! The clock of this machine, which a command can correct by that of the cluster.

use crate::api::parse;
use gramme_api::status::Status;
use gramme_client::Client;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

static CORRECTION_MS: AtomicI64 = AtomicI64::new(0);

/// Returns the time in milliseconds since 1970.
pub fn now_ms() -> u64 {
    let system_ms = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_millis() as u64);
    system_ms.saturating_add_signed(CORRECTION_MS.load(Ordering::Relaxed))
}

/// Makes [`now_ms`] return cluster time, by which keys expire, if this machine's clock is wrong and the user may read a node's status.
pub async fn follow_cluster(client: &Client) {
    let asked_ms = now_ms();
    let Some(status) = client.status().await.ok().and_then(|json| parse::<Status>(&json).ok()) else {
        return;
    };
    let Some(node_ms) = status.machine.time_ms else { return };
    let cluster_ms = node_ms.cast_signed() - status.node.clock.ahead_ms;
    // The node has read its clock at some time during the request.
    let nearest_ms = cluster_ms.min(now_ms().cast_signed()).max(asked_ms.cast_signed());
    if (cluster_ms - nearest_ms).abs() > ERROR_MS_MAX {
        CORRECTION_MS.fetch_add(cluster_ms - nearest_ms, Ordering::Relaxed);
    }
}

const ERROR_MS_MAX: i64 = 500;
