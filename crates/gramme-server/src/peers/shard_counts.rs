//! How many shards each peer runs, so that a batch can be split between them.

use gramme_core::NodeId;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

#[derive(Default)]
pub(crate) struct ShardCounts {
    by_peer: Mutex<BTreeMap<NodeId, u8>>,
    /// 0 until a peer has connected.
    stride: AtomicUsize,
}

impl ShardCounts {
    /// Records the number from a peer's handshake, and forgets the nodes that have left.
    pub(super) fn record(&self, peer: NodeId, shards: u8, has_left: impl Fn(&NodeId) -> bool) {
        let mut by_peer = self.by_peer.lock().unwrap_or_else(PoisonError::into_inner);
        by_peer.insert(peer, shards);
        by_peer.retain(|peer, _| !has_left(peer));
        let stride = by_peer.values().fold(1, |stride, &shards| least_common_multiple(stride, shards.into()));
        self.stride.store(stride, Ordering::Relaxed);
    }

    /// See [`gramme_node::Runtime::shard_stride`].
    pub(crate) fn stride(&self) -> usize {
        self.stride.load(Ordering::Relaxed).max(1)
    }
}

/// The result is capped at a stride that separates all partitions.
fn least_common_multiple(stride: usize, shards: usize) -> usize {
    let multiple =
        (1..=shards).map(|factor| stride * factor).find(|multiple| multiple.is_multiple_of(shards));
    multiple.unwrap_or(stride).min(1 << u16::BITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stride_follows_the_peers_latest_numbers() {
        let counts = ShardCounts::default();
        let stride_after = |peer, shards, gone| {
            counts.record(NodeId(peer), shards, |node| node.0 == gone);
            counts.stride()
        };
        assert_eq!(counts.stride(), 1);
        assert_eq!(
            [stride_after(1, 4, 0), stride_after(2, 6, 0), stride_after(2, 8, 0), stride_after(3, 2, 2)],
            [4, 12, 8, 4]
        );
    }
}
