//! Waits until a key changes, for long-polling clients. A home watches its own record, and any other node asks a home.

use crate::coordinate::Coordinator;
use crate::env::Mono;
use crate::request::Health;
use gramme_core::{Key, PartitionId};
use gramme_wire::{PeerReply, PeerRequest};
use std::time::Duration;

/// Returns the tag of a home's record of the key, once it differs from `tag` or at the deadline. If no home replies, returns 0 after a
/// short pause, and the caller must read the key to find out.
pub(crate) async fn watch(
    node: &Coordinator,
    partition: PartitionId,
    key: &Key,
    tag: u64,
    deadline: Mono,
) -> u64 {
    if let Some(tag) = watch_here(node, partition, key, tag, deadline).await {
        return tag;
    }
    let live = node.live();
    let homes = live.reads().homes(partition);
    let best = homes.iter().copied().find(|&home| node.health(home) == Health::Up && !node.is_silent(home));
    if let Some(home) = best {
        let remaining = deadline.since(node.env.now());
        let body = PeerRequest::Watch { key: key.clone(), tag };
        // A home ends a watch at once if the request looks late, as it does just after this node was paused. That is no timeout.
        if let Some(PeerReply::Watched { tag: current }) =
            node.routes.ask(home, partition, body, remaining).await
            && (current != tag || node.env.now() + 2 * MARGIN >= deadline)
        {
            return current;
        }
    }
    node.env.sleep_until(deadline.min(node.env.now() + RETRY_PAUSE)).await;
    0
}

/// Like [`watch`], on this node's own replica. `None` if it is not a home of the key, or cannot read it.
pub(crate) async fn watch_here(
    node: &Coordinator,
    partition: PartitionId,
    key: &Key,
    tag: u64,
    deadline: Mono,
) -> Option<u64> {
    let watcher = node.store.watch(&node.home(partition)?.row(key));
    loop {
        let current = node.home(partition)?.read(key).await.ok()?.record().tag();
        // Leave time for the reply to reach a requesting peer.
        if current != tag || !watcher.next(deadline - MARGIN).await {
            return Some(current);
        }
    }
}

/// The pause if no home replies.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const MARGIN: Duration = Duration::from_millis(50);
