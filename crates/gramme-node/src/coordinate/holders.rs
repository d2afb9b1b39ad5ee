//! Keeps a read that has no primary from missing a sloppy write (`docs/protocol.md#reads-after-a-return`).
//!
//! Two homes that return together are a read quorum, but the third home and a fallback have acknowledged writes in their absence. So after
//! any return, a coordinator asks who holds which writes of a partition. Its reads wait for all those *holders*, until a majority of the
//! homes has what they had.

use super::choose::readers;
use super::{Coordinator, OVERDUE};
use crate::env::Mono;
use crate::request::Get;
use crate::shard::Layer;
use futures_util::future::join_all;
use gramme_core::{NodeId, PartitionId, Seen};
use gramme_wire::{PeerReply, PeerRequest};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Holders {
    /// The epoch in which `partitions` was filled.
    epoch: Cell<Epoch>,
    partitions: RefCell<BTreeMap<PartitionId, State>>,
}

/// How often a peer and this shard itself have returned, and the number of the layout that reads use.
type Epoch = (u64, u64, u64);

enum State {
    Behind(Behind),
    /// A majority of the homes has all writes that were in reach.
    CaughtUp,
}

#[derive(Default)]
struct Behind {
    /// The holders, and all their writes, as of the last poll that every reachable node has answered.
    last: Option<(Vec<NodeId>, Seen)>,
    next_poll_at: Mono,
}

impl Coordinator {
    /// Returns the nodes for which a get must wait, beside its quorum.
    pub(super) fn awaited_holders(&self, partition: PartitionId, get: &Get) -> Vec<NodeId> {
        if !self.live.borrow().has_fallbacks() {
            return Vec::new();
        }
        let (epoch, mut partitions) = (self.epoch(), self.holders.partitions.borrow_mut());
        if self.holders.epoch.replace(epoch) != epoch {
            partitions.clear();
        }
        let State::Behind(behind) =
            partitions.entry(partition).or_insert_with(|| State::Behind(Behind::default()))
        else {
            return Vec::new();
        };
        let settings = self.settings(get.key.bucket());
        if !self.is_safe(&settings, get.r.unwrap_or(settings.r)) {
            return Vec::new();
        }
        if self.env.now() >= behind.next_poll_at {
            behind.next_poll_at = Mono(u64::MAX);
            self.spawn("poll holders", async move |node| poll(&node, partition, epoch).await);
        }
        let holders = behind.last.as_ref().map(|(holders, _)| holders.clone());
        let mut holders = holders.unwrap_or_else(|| readers(self, partition).into());
        holders.retain(|&holder| self.reaches(holder));
        holders
    }

    fn epoch(&self) -> Epoch {
        (self.reach.borrow().returns(), self.locks.thaws.get(), self.layout_number())
    }
}

async fn poll(node: &Coordinator, partition: PartitionId, epoch: Epoch) {
    let ask = async |member: NodeId| match member == node.id() {
        true => Some((member, node.held_writes(partition))),
        false => match node
            .routes
            .ask(member, partition, PeerRequest::Held, node.timeouts().scale(OVERDUE))
            .await?
        {
            PeerReply::Held { writes } => Some((member, writes)),
            _ => None,
        },
    };
    let members = readers(node, partition).into_iter().filter(|&member| node.reaches(member));
    let replies: Option<Vec<_>> = join_all(members.map(ask)).await.into_iter().collect();
    let mut partitions = node.holders.partitions.borrow_mut();
    let Some(state) = partitions.get_mut(&partition).filter(|_| node.epoch() == epoch) else { return };
    let State::Behind(behind) = state else { return };
    let pause = if node.reaches_majority(partition) { POLL_PAUSE } else { MINORITY_POLL_PAUSE };
    behind.next_poll_at = node.env.now() + pause;
    let Some(replies) = replies else { return };
    let held: BTreeMap<NodeId, Seen> =
        replies.into_iter().filter_map(|(member, writes)| Some((member, writes?))).collect();
    let mut all = Seen::default();
    held.values().for_each(|writes| all.join(writes));
    // Under a load, some of the writes of this poll are always on their way.
    let target = behind.last.as_ref().map_or(&all, |(_, earlier)| earlier);
    let has_caught_up = |home: &&NodeId| held.get(home).is_some_and(|writes| writes.contains(target));
    if node.layout().homes(partition).iter().filter(has_caught_up).count() >= node.majority(partition) {
        *state = State::CaughtUp;
    } else {
        behind.last = Some((held.into_keys().collect(), all));
    }
}

const POLL_PAUSE: Duration = Duration::from_millis(100);
const MINORITY_POLL_PAUSE: Duration = Duration::from_secs(1);
