//! Notices that the cluster has removed this node.

use crate::runtime::mailbox::Shards;
use gramme_core::limits::REQUEST_MS;
use gramme_node::request::{AdminRequest, Call, Response};
use std::time::Duration;

/// Returns once the node has handed over all its data, and has had time to tell the members so.
pub(super) async fn wait(shards: &Shards) {
    let mut polls = 0;
    while polls < POLLS {
        tokio::time::sleep(POLL_INTERVAL).await;
        let response = shards.call(Call::new(REQUEST_MS, AdminRequest::Ring.into())).await;
        polls =
            if matches!(response, Response::Ring(ring) if ring.is_decommissioned) { polls + 1 } else { 0 };
    }
}

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const POLLS: u32 = 3;
