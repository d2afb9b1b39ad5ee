//! Replaces the siblings of a large collection with one that has the elements of all (`docs/protocol.md#collections`).
//!
//! The next write of a client would do the same. But until then each read decodes and merges all elements, and a command reads before
//! it writes. For the largest collections that takes longer than a request may, so the write would never come.

use crate::coordinate;
use crate::shard::Node;
use crate::store::rows;
use gramme_core::Key;
use gramme_core::limits::REQUEST_MS_MAX;
use std::time::Duration;

/// Unites the collections for which it is this home's turn. Homes take turns in the order of the preference list, since two that
/// write at the same time would leave siblings again.
pub(crate) async fn round(node: &Node) {
    let divided = node.0.store.conflicts().next_round();
    for (row, rounds) in divided {
        let replica = rows::partition_of_home_data(&row).and_then(|partition| node.home(partition));
        let (Some(replica), Ok(key)) = (replica, Key::from_joined(rows::rest(&row))) else {
            node.0.store.conflicts().leave_divided(&row);
            continue;
        };
        let homes = node.live().homes(replica.partition());
        let before = homes.iter().take_while(|&&home| home != node.id()).count();
        if rounds > before * ROUNDS_A_TURN {
            let deadline = node.0.env.now() + Duration::from_millis(REQUEST_MS_MAX);
            // After a failure the next round tries again, unless this home has stored the write.
            if let Ok(false) = coordinate::unite(node, &key, deadline).await {
                node.0.store.conflicts().leave_divided(&row);
            }
        }
    }
}

const ROUNDS_A_TURN: usize = 10;
