//! Merges the siblings of a large collection into one that has all their elements (`docs/protocol/data-types.md#large-collections`).
//!
//! The next client write would merge them too. But until then, every read has to merge the elements in which the siblings differ, and after
//! a long network partition or a DEL there are many such elements.

use crate::coordinate;
use crate::heal::Healer;
use crate::heal::runner::{Step, Task};
use crate::store::rows;
use gramme_core::Key;
use gramme_core::limits::{MERGE_SIBLINGS_MS, REQUEST_MS_MAX};
use std::time::Duration;

/// Merges the siblings of large collections, forever.
pub(crate) async fn run_loop(node: Healer) {
    Task::new("sibling merge").every(&node, MERGE_SIBLINGS_MS, async || round(&node).await).await;
}

/// Merges the collections that are due at this home. Homes act one after another, in preference list order, because two concurrent writes
/// would create siblings again. For the same reason, regions act in order of id.
async fn round(node: &Healer) -> Step {
    let divided = node.store.conflicts().next_round();
    for (row, rounds) in divided {
        let replica = rows::partition_of_home_data(&row).and_then(|partition| node.home(partition));
        let (Some(replica), Ok(key)) = (replica, Key::from_joined(rows::rest(&row))) else {
            node.store.conflicts().clear_divided(&row);
            continue;
        };
        let homes = node.live().homes(replica.partition());
        let before = homes.iter().take_while(|&&home| home != node.id()).count();
        let regions_before =
            node.connected_regions().iter().filter(|&&region| region < node.region_id()).count();
        if rounds > (before + regions_before * HOMES_PER_REGION) * ROUNDS_PER_HOME {
            let deadline = node.env.now() + Duration::from_millis(REQUEST_MS_MAX);
            // After a failure the next round tries again, unless this home has stored the write.
            if let Ok(false) = coordinate::merge_siblings(node, &key, deadline).await {
                node.store.conflicts().clear_divided(&row);
            }
        }
    }
    Step::DONE
}

const ROUNDS_PER_HOME: usize = 10;
/// How many homes of a region get their turn before the next region does.
const HOMES_PER_REGION: usize = 3;
