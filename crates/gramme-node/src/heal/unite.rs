//! Replaces the siblings of a large collection with one that has the elements of all (`docs/protocol.md#large-collections`).
//!
//! The next write of a client would do the same. But until then each read merges the elements in which the siblings differ, and after a
//! long cut or a DEL these are many.

use crate::coordinate;
use crate::shard::Node;
use crate::store::rows;
use gramme_core::Key;
use gramme_core::limits::{REQUEST_MS_MAX, UNITE_MS};
use std::time::Duration;

/// Unites siblings for as long as the shard lives.
pub(crate) async fn for_ever(node: Node) {
    loop {
        node.rest(UNITE_MS).await;
        round(&node).await;
    }
}

/// Unites the collections for which it is this home's turn. Homes take turns in the order of the preference list, since two that
/// write at the same time would leave siblings again.
async fn round(node: &Node) {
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
