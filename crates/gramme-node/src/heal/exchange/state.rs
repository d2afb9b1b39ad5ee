//! A shard's anti-entropy state: its comparisons with other homes, and its incoming and outgoing pull sessions.

use crate::env::Mono;
use crate::replica::{HintGuard, Replica};
use bytes::Bytes;
use gramme_core::cache::CacheFrontiers;
use gramme_core::limits::{PULLS_RUNNING_MAX, PULLS_SERVED_MAX, REMEMBER_MS};
use gramme_core::reclaim::is_dead;
use gramme_core::{Frontier, NodeId, PartitionId, Record, Seen};
use gramme_wire::{Compared, Generation, PullSource};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

/// A shard's comparisons and pull sessions with other homes.
#[derive(Default)]
pub(crate) struct Exchange {
    /// The last comparison requested from each peer.
    rounds: RefCell<BTreeMap<NodeId, Round>>,
    /// What this shard lacked when it last compared a partition with a peer.
    pub(crate) behind: RefCell<BTreeMap<(PartitionId, NodeId), Behind>>,
    /// The sessions that this shard has yet to begin, in order.
    wanted: RefCell<VecDeque<(PartitionId, NodeId)>>,
    /// The sessions in which this shard is pulling.
    pub(crate) pulling: RefCell<BTreeSet<(PartitionId, NodeId, PullSource)>>,
    /// Sessions of a filling home that have just failed, and will be retried shortly.
    pub(crate) backing_off: RefCell<BTreeSet<(PartitionId, NodeId)>>,
    /// When a partition's pulled records were last refused for lack of memory.
    pub(crate) out_of_memory_at: RefCell<BTreeMap<PartitionId, Mono>>,
    /// The sessions that this shard serves, by number, and when each expires unless its receiver requests another page.
    serving: RefCell<BTreeMap<u64, (Rc<Session>, Mono)>>,
    pub(super) missed: RefCell<BTreeMap<PartitionId, super::missed::List>>,
    saved_at: Cell<Mono>,
    /// Peers that last reported no complete copy of a partition that they share with this node.
    incomplete: RefCell<BTreeSet<NodeId>>,
}

impl Exchange {
    /// Whether a peer last reported that it has no complete copy.
    pub(crate) fn is_incomplete(&self, peer: NodeId) -> bool {
        self.incomplete.borrow().contains(&peer)
    }

    /// Forgets the sessions and comparisons with a peer that has disconnected.
    pub(crate) fn disconnected(&self, peer: NodeId) {
        self.rounds.borrow_mut().remove(&peer);
        self.serving.borrow_mut().retain(|_, (session, _)| session.receiver != peer);
        self.wanted.borrow_mut().retain(|wanted| wanted.1 != peer);
        self.incomplete.borrow_mut().remove(&peer);
    }

    /// Whether the other homes' reports are due to be saved again. If so, restarts the timer.
    pub(crate) fn is_save_due(&self, now: Mono) -> bool {
        let is_time = now.since(self.saved_at.get()) >= Duration::from_millis(REMEMBER_MS);
        if is_time {
            self.saved_at.set(now);
        }
        is_time
    }

    /// Records that digests were sent to a peer, and the state from which they were computed.
    pub(crate) fn asked(&self, peer: NodeId, correlation: u64, purpose: Purpose, sent: SentState) {
        let mut rounds = self.rounds.borrow_mut();
        // If the peer has not yet replied to the first round, this round replaces it and counts as the first.
        let is_first = rounds.get(&peer).is_some_and(|round| round.purpose == Purpose::First);
        let purpose = if is_first { Purpose::First } else { purpose };
        rounds.insert(peer, Round { correlation, purpose, is_answered: false, sent });
    }

    /// Whether a peer has yet to reply to the last round.
    pub(crate) fn awaits_reply(&self, peer: NodeId) -> bool {
        self.rounds.borrow().get(&peer).is_some_and(|round| !round.is_answered)
    }

    /// Matches a reply to its round of comparison. Returns the purpose of that round, and the state that
    /// was sent for the compared partitions. Returns `None` if the reply is to an older round.
    pub(crate) fn match_reply(
        &self,
        peer: NodeId,
        correlation: u64,
        compared: &[Compared],
    ) -> Option<(Purpose, SentState)> {
        let rounds = self.rounds.borrow();
        let round = rounds.get(&peer).filter(|round| round.correlation == correlation)?;
        let sent = |c: &Compared| Some((c.partition, round.sent.get(&c.partition)?.clone()));
        Some((round.purpose, compared.iter().filter_map(sent).collect()))
    }

    /// Records that a peer has replied to the last round.
    pub(crate) fn round_ended(&self, peer: NodeId) {
        if let Some(round) = self.rounds.borrow_mut().get_mut(&peer) {
            round.is_answered = true;
            if round.purpose == Purpose::First {
                round.purpose = Purpose::Regular;
            }
        }
    }

    /// Notes that this home has seen everything that a peer has.
    pub(crate) fn mark_in_sync(&self, partition: PartitionId, peer: NodeId) {
        self.behind.borrow_mut().remove(&(partition, peer));
    }

    /// Records that a peer has seen writes that this home has not. Returns whether this home still lacks some of the writes that it lacked
    /// at the previous comparison.
    pub(crate) fn fall_behind(
        &self,
        replica: &Replica,
        partition: PartitionId,
        peer: NodeId,
        theirs: Seen,
        purpose: Purpose,
        now: Mono,
    ) -> bool {
        let mut behind = self.behind.borrow_mut();
        let mine = replica.seen();
        if mine.contains(&theirs) {
            behind.remove(&(partition, peer));
            return false;
        }
        let before = behind.get(&(partition, peer)).filter(|before| !mine.contains(&before.theirs));
        let since = before.map_or(now, |before| before.since);
        let still = before.is_some();
        let is_backlog = purpose == Purpose::First || before.is_some_and(|before| before.is_backlog);
        behind.insert((partition, peer), Behind { theirs, since, is_backlog });
        still
    }

    /// Queues a session, unless it is already queued, is running, or has just failed. The sessions of one partition stay together, so that
    /// a refill completes partitions one by one, and each can reclaim its tombstones again.
    pub(crate) fn want(&self, partition: PartitionId, peer: NodeId) {
        let is_pulling = self.pulling.borrow().contains(&(partition, peer, PullSource::Home));
        if self.backing_off.borrow().contains(&(partition, peer)) {
            return;
        }
        let mut wanted = self.wanted.borrow_mut();
        if !is_pulling && !wanted.contains(&(partition, peer)) {
            let same_partition = wanted.iter().rposition(|(queued, _)| *queued == partition);
            let position = same_partition.map_or(wanted.len(), |position| position + 1);
            wanted.insert(position, (partition, peer));
        }
    }

    /// Takes the next session out of the queue, if one more may run. A partition waits for its running session: a second one would
    /// fetch the same records, and could void its purge.
    pub(crate) fn next_wanted(&self) -> Option<(PartitionId, NodeId)> {
        let (pulling, mut wanted) = (self.pulling.borrow(), self.wanted.borrow_mut());
        let is_running = |partition| pulling.iter().any(|id| (id.0, id.2) == (partition, PullSource::Home));
        let next = wanted.iter().position(|&(partition, _)| !is_running(partition));
        wanted.remove(next.filter(|_| pulling.len() < PULLS_RUNNING_MAX)?)
    }

    /// Whether this shard may serve one more session.
    pub(crate) fn may_serve(&self, now: Mono) -> bool {
        self.expire_sessions(now);
        self.serving.borrow().len() < PULLS_SERVED_MAX
    }

    /// The session of this number, if this peer has begun it and it has not expired.
    pub(crate) fn session(&self, number: u64, receiver: NodeId, now: Mono) -> Option<Rc<Session>> {
        let serving = self.serving.borrow();
        let (session, until) = serving.get(&number)?;
        (*until > now && session.receiver == receiver).then(|| session.clone())
    }

    /// Keeps a session for a while, so that its receiver can request the next page.
    pub(crate) fn keep_session(&self, number: u64, session: &Rc<Session>, until: Mono) {
        self.serving.borrow_mut().insert(number, (session.clone(), until));
    }

    /// Ends a session whose last page was sent.
    pub(crate) fn end_session(&self, number: u64) {
        self.serving.borrow_mut().remove(&number);
    }

    /// Notes whether a peer has reported any complete copy of the partitions that it shares with this node.
    pub(crate) fn note_generations(&self, peer: NodeId, mut generations: impl Iterator<Item = Generation>) {
        if !generations.any(|generation| generation.complete) {
            self.incomplete.borrow_mut().insert(peer);
        } else {
            self.incomplete.borrow_mut().remove(&peer);
        }
    }

    /// Ends the sessions whose receivers have requested no page for too long.
    pub(crate) fn expire_sessions(&self, now: Mono) {
        self.serving.borrow_mut().retain(|_, (_, until)| *until > now);
    }

    /// The number of sessions in which this shard is pulling from fallbacks or former homes.
    pub(crate) fn hint_pulls(&self) -> usize {
        self.pulling.borrow().iter().filter(|session| session.2 != PullSource::Home).count()
    }

    /// Called when a session has ended. If this home has now seen everything that the peer had, it is no longer
    /// behind the peer.
    pub(crate) fn caught_up(&self, replica: &Replica, partition: PartitionId, peer: NodeId) {
        let mut behind = self.behind.borrow_mut();
        if behind.get(&(partition, peer)).is_some_and(|behind| replica.seen().contains(&behind.theirs)) {
            behind.remove(&(partition, peer));
        }
    }
}

/// A comparison requested from one peer.
pub(crate) struct Round {
    pub(crate) correlation: u64,
    pub(crate) purpose: Purpose,
    pub(crate) is_answered: bool,
    pub(crate) sent: SentState,
}

/// Why a shard compares seen clocks with a peer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The peer has not replied to any round since it connected, so the shard pulls whatever it lacks at once.
    First,
    /// The shard pulls what it also lacked in the previous round.
    Regular,
    /// The shard only wants to know what the peer has seen, to reclaim tombstones sooner.
    Reclaim,
}

/// The state from which the digests for a peer were computed: for each partition, the generation and the bases of the durable seen clock.
pub(crate) type SentState = BTreeMap<PartitionId, (u64, Frontier)>;

/// What a peer had durably seen of a partition, and this node had not, when they last compared.
pub(crate) struct Behind {
    pub(crate) theirs: Seen,
    /// Since when this node has known that it lacks some of these writes.
    pub(crate) since: Mono,
    /// Whether it has been behind ever since the two connected.
    pub(crate) is_backlog: bool,
}

/// The sender's state of a pull session, kept from one page to the next.
pub(crate) struct Session {
    pub(crate) receiver: NodeId,
    /// Whether the receiver is in another region, where a page can take long to arrive.
    pub(crate) is_remote: bool,
    pub(crate) replica: Rc<Replica>,
    pub(crate) _reading: Option<HintGuard>,
    pub(crate) partition: PartitionId,
    pub(crate) kind: u8,
    /// What the receiver had seen; `None` if it needs everything.
    pub(crate) seen: Option<Seen>,
    /// Whether the receiver needs everything, but its Merkle root shows that it has all values. The tree leaves out tombstones.
    pub(crate) has_same_root: bool,
    /// The rows that the receiver lacks, if they are known without a full scan.
    pub(crate) rows: Option<BTreeSet<Bytes>>,
    pub(crate) frontier: Frontier,
    /// The caches that the receiver must purge.
    pub(crate) caches: CacheFrontiers,
    pub(crate) generation: Generation,
}

impl Session {
    /// Whether a record has anything that the receiver lacks.
    pub(crate) fn wants(&self, record: &Record) -> bool {
        match &self.seen {
            Some(seen) => record.is_new_to(seen) || self.has_same_root && is_dead(record, 0),
            None => !record.is_empty(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refill_pulls_a_partition_from_all_homes_although_they_connect_one_after_another() {
        let exchange = Exchange::default();
        for peer in [1, 2] {
            (0..3).for_each(|partition| exchange.want(PartitionId(partition), NodeId(peer)));
        }
        let order =
            std::iter::from_fn(|| exchange.next_wanted()).map(|(partition, peer)| (partition.0, peer.0));
        assert_eq!(order.collect::<Vec<_>>(), [(0, 1), (0, 2), (1, 1), (1, 2), (2, 1), (2, 2)]);
    }
}
