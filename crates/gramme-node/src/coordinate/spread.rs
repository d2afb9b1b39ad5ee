//! Sends one record to all homes of its partition in parallel. For each home that does not accept it, asks the next fallback to keep it as
//! a hint (section 4.6 of the paper). Puts and restores use this.
//!
//! During a ring change, the record goes to the homes of every live layout, and the replies are counted per layout ([`Quorums`]). A replica
//! that has adopted a later layout refuses the record. This node then learns that layout, and after a short pause resends the record to the
//! replica, and sends it to the new homes.
//!
//! The callers decide how long to wait, and what to report to the client if too few nodes accept the record.

mod reserve;

use crate::coordinate::Coordinator;
use crate::coordinate::explain::Explain;
use crate::coordinate::fast_path::state::AskedPeer;
use crate::coordinate::quorums::Quorums;
use crate::coordinate::seats::{Need, Seats};
use crate::env::Mono;
use crate::live::LiveLayouts;
use crate::peers::{PeerOutcome, PendingReplies, Step};
use crate::probe::Probe;
use crate::replica::Sent;
use crate::request::Health;
use gramme_core::limits::{COLLECTION_HINT_BYTES_MAX, FALLBACK_AFTER_MS_MAX};
use gramme_core::{Frontier, Key, NodeId, PartitionId, Verdict};
use gramme_wire::{PeerReply, PeerRequest, Reason};
use std::rc::Rc;
use std::time::Duration;

/// The replication of one record to the homes of its partition.
pub(super) struct Spread {
    pub(super) node: Coordinator,
    pub(super) partition: PartitionId,
    key: Key,
    sent: Sent,
    /// About how many bytes of elements a fallback would have to fetch and store.
    pub(super) element_bytes: usize,
    /// The layouts in which replies are counted.
    pub(super) live: Rc<LiveLayouts>,
    /// The frontier that is sent with the record, by which receivers tell whether the record is a late copy.
    sender_frontier: Frontier,
    /// Nodes that refused the record because they use other layouts. They are asked again.
    stale: Vec<NodeId>,
    retry_at: Mono,
    /// The peers that refused the record for lack of space, and those that were then asked to use their reserve.
    short_of_space: Vec<NodeId>,
    asked_for_reserve: Vec<NodeId>,
    pub(super) quorum: Quorums,
    pub(super) seats: Seats,
    pub(super) gather: PendingReplies,
    pub(super) own_failed: bool,
    /// Whether a node has refused the record because one of its writes is void.
    pub(super) is_void: bool,
    /// The reason reported to the client if too few nodes accept the record.
    pub(super) shortfall: Reason,
    /// Whether the client has its reply.
    pub(super) replied_to_client: bool,
    /// Whether a home may acknowledge the record as soon as it is in memory (section 6.1 of the paper). Each replica still writes it to
    /// disk with its next batch, whereas the paper asks only one of the N replicas for a durable write.
    pub(super) buffered: bool,
    pub(super) explain: Explain,
}

impl Spread {
    /// Creates the state without sending anything. The caller must supply this node's own reply, with [`PendingReplies::ask_here`].
    pub(super) fn new(
        node: &Coordinator,
        (partition, key, sent): (PartitionId, Key, Sent),
        gather: PendingReplies,
        (live, quorum): (Rc<LiveLayouts>, Quorums),
        buffered: bool,
        explain: Explain,
    ) -> Spread {
        gather.watch_silence(true);
        Spread {
            node: node.clone(),
            partition,
            key,
            sent,
            element_bytes: 0,
            live,
            sender_frontier: Frontier::none(),
            stale: Vec::new(),
            retry_at: Mono::default(),
            short_of_space: Vec::new(),
            asked_for_reserve: Vec::new(),
            quorum,
            seats: Seats::default(),
            gather,
            own_failed: false,
            is_void: false,
            shortfall: Reason::Unavailable,
            replied_to_client: false,
            buffered,
            explain,
        }
    }

    /// Sends the record to all other homes, with the frontier `sender_frontier`. If this node coordinates the write as a fallback, it stands in for
    /// the home that is least likely to reply.
    pub(super) fn ask_homes(&mut self, minted_here: bool, sender_frontier: &Frontier) {
        self.sender_frontier = sender_frontier.clone();
        let homes = self.live.homes(self.partition);
        let me = self.node.id();
        if minted_here || homes.contains(&me) {
            self.quorum.asked(me);
        }
        homes.iter().for_each(|&home| self.ask_home(home));
        // A home that was declared lost is not asked. It is treated as overloaded, so a fallback takes its place only if the other homes
        // are not enough.
        for lost in self.live.lost_homes(self.partition) {
            self.seats.ask_home(lost, Mono(u64::MAX));
            self.seats.overloaded(lost);
        }
        if minted_here
            && !homes.contains(&me)
            && let Some(&home) = homes.iter().rev().max_by_key(|&&home| self.node.health(home))
        {
            self.node.env.probe(Probe::FallbackCoordinated);
            self.seats.ask_fallback(home, me, Mono(u64::MAX));
            self.explain.line(|| "no home was reachable: this fallback coordinates".to_string());
        }
    }

    /// Takes over a record that the fast path sent to these homes at `began`.
    pub(super) fn resume(
        &mut self,
        asked: impl Iterator<Item = AskedPeer>,
        began: Mono,
        sender_frontier: Frontier,
    ) {
        self.sender_frontier = sender_frontier;
        let me = self.node.id();
        self.quorum.asked(me);
        self.seats.ask_home(me, Mono(u64::MAX));
        for AskedPeer { peer, has_record: has_it } in asked {
            self.seats.ask_home(peer, began + self.node.detector.borrow().fallback_after(peer));
            self.quorum.asked(peer);
            if has_it {
                self.quorum.ack(peer);
                self.seats.ack(peer);
            }
        }
    }

    fn ask_home(&mut self, home: NodeId) {
        if home == self.node.id() {
            return self.seats.ask_home(home, Mono(u64::MAX));
        }
        self.seats.ask_home(home, self.fallback_deadline(home));
        self.quorum.asked(home);
        self.send_to_home(home);
    }

    pub(super) fn send_to_home(&self, home: NodeId) {
        self.gather.ask(home, self.merge(None, self.sender_frontier.clone()));
    }

    /// Resends the record to the nodes that refused it because of their layouts, and sends it to any new homes in the current live layouts.
    fn resend(&mut self) {
        let live = self.node.live();
        if !live.is_same(&self.live) {
            self.quorum.follow(&live);
            self.live = live;
        }
        for id in std::mem::take(&mut self.stale) {
            if self.seats.forget_fallback(id) {
                // It can now be asked anew: below if it has become a home, or else for a vacant seat.
                self.quorum.fail(id);
            } else if self.live.is_home(self.partition, id) {
                self.send_to_home(id);
            } else {
                self.quorum.fail(id);
                // The node is no longer a home, so no fallback needs to take its place.
                self.seats.ack(id);
            }
        }
        for home in self.live.homes(self.partition) {
            // A new home may have refused a hint before it became one.
            let has_failed = !self.quorum.has_acked(home) && !self.quorum.is_pending(home);
            if !self.seats.was_asked(home)
                || has_failed && home != self.node.id() && self.seats.forget_fallback(home)
            {
                self.ask_home(home);
            }
        }
    }

    /// The message with the record, for a home or for the fallback that takes its place.
    pub(super) fn merge(&self, hint_for: Option<NodeId>, sender_frontier: Frontier) -> PeerRequest {
        // A hint is never buffered. It must survive a crash, because only its row records which homes it is for.
        let buffered = self.buffered && hint_for.is_none();
        let sent =
            Sent { after: self.sent.after.filter(|_| !self.sent.changes.is_empty()), ..self.sent.clone() };
        sent.into_merge(self.key.clone(), hint_for, sender_frontier, buffered, self.live.layout_version())
    }

    /// Returns the time at which a fallback takes the place of node `id` if it has not replied. If that node is down, the time is now.
    fn fallback_deadline(&self, id: NodeId) -> Mono {
        let now = self.node.env.now();
        match self.node.health(id) {
            Health::Down => now,
            _ => now + self.node.detector.borrow().fallback_after(id),
        }
    }

    /// Waits for the next reply or timeout, until `end` at most, and handles it. Returns `false` at `end`, or if no more replies can
    /// arrive.
    pub(super) async fn step(&mut self, end: Mono) -> bool {
        let now = self.node.env.now();
        if !self.stale.is_empty() && now >= self.retry_at {
            self.resend();
            // The caller must recount before it waits: in the new layouts, enough nodes may already have the record.
            return true;
        }
        let mut until = self.seats.next_at(now).map_or(end, |at| at.min(end));
        if !self.stale.is_empty() {
            until = until.min(self.retry_at);
            // If no reply is outstanding, just wait out the pause.
            if !self.gather.is_waiting() {
                self.node.env.sleep_until(until).await;
                return self.node.env.now() < end;
            }
        }
        match self.gather.next(until).await {
            Step::Outcome(from, reply) => {
                if self.replied_to_client {
                    self.node.env.probe(Probe::LateAnswer);
                }
                self.take(from, reply);
                true
            }
            Step::Timeout if self.node.env.now() >= end => false,
            Step::Timeout => {
                if !self.replied_to_client {
                    self.notice_silence();
                }
                true
            }
            Step::Exhausted => false,
        }
    }

    fn take(&mut self, from: NodeId, reply: PeerOutcome) {
        let home = self.live.is_home(self.partition, from);
        if let PeerOutcome::Replied(PeerReply::Merge) = reply {
            let how = if self.buffered && home { "in memory at" } else { "durable at" };
            self.explain.line(|| format!("{how} {}", describe(&self.node, self.partition, from)));
            self.quorum.ack(from);
            self.seats.ack(from);
            return;
        }
        if self.is_stale(from, &reply) {
            self.explain
                .line(|| format!("{} uses a different layout", describe(&self.node, self.partition, from)));
            self.node.env.probe(Probe::WriteFenced);
            self.stale.push(from);
            self.retry_at = self.node.env.now() + FENCE_PAUSE;
            return;
        }
        self.explain
            .line(|| format!("{} does not have it: {}", describe(&self.node, self.partition, from), reply));
        self.quorum.fail(from);
        self.own_failed |= from == self.node.id();
        if let PeerOutcome::Replied(PeerReply::Refused { failure }) = &reply {
            self.note_refusal(from, &failure.reason);
            self.is_void |= failure.reason == Reason::Void;
            if matches!(failure.reason, Reason::OutOfMemory(_)) {
                self.shortfall = failure.reason.clone();
            }
            if home && failure.reason == Reason::Overloaded {
                return self.seats.overloaded(from);
            }
        }
        self.seats.failed(from);
    }

    /// Whether a node has refused because of its layouts: it has adopted a later one, or it is a home but not in those that it uses.
    fn is_stale(&self, from: NodeId, reply: &PeerOutcome) -> bool {
        let PeerOutcome::Replied(PeerReply::Refused { failure }) = reply else { return false };
        let is_new_home = failure.reason == Reason::WrongNode && self.live.is_home(self.partition, from);
        !self.replied_to_client && (failure.reason == Reason::StaleLayout || is_new_home)
    }

    /// Called when a node has not replied in time. Finds out which of the asked nodes are silent. If the others are too few for the quorum,
    /// stops waiting for the silent ones. Otherwise keeps waiting, since a silent node may soon recover.
    fn notice_silence(&mut self) {
        let now = self.node.env.now();
        self.node.detect_silence();
        let asked: Vec<NodeId> = self.seats.asked().collect();
        let may_ack = |&id: &NodeId| {
            self.quorum.has_acked(id) || (self.quorum.is_pending(id) && !self.node.is_silent(id))
        };
        if asked.iter().copied().filter(may_ack).count() < self.quorum.need() {
            for id in asked.into_iter().filter(|&id| self.node.is_silent(id)) {
                self.seats.give_up(id, now);
            }
        }
    }

    /// Whether to skip hints because the record is large or in a cache, and they are not needed: the responsive homes suffice for the
    /// quorum, and there are at least two. A home that returns then fetches what it has missed from them.
    fn skips_hints(&self) -> bool {
        (self.element_bytes > COLLECTION_HINT_BYTES_MAX || self.node.is_cache(self.key.bucket()))
            && self.live.homes(self.partition).into_iter().filter(|&id| self.may_ack(id)).count()
                >= self.quorum.need().max(2)
    }

    /// Whether a node has the record, or is likely to take it.
    fn may_ack(&self, id: NodeId) -> bool {
        self.quorum.has_acked(id) || self.quorum.is_pending(id) && self.node.is_reachable(id)
    }

    /// Asks the next fallback to take each vacant seat.
    pub(super) fn fill_seats(&mut self) {
        let need = match self.quorum.verdict() {
            Verdict::Reached => Need::Met,
            Verdict::Pending => Need::Open,
            Verdict::Impossible => Need::Unmet,
        };
        let me = self.node.id();
        for home in self.seats.vacant(self.node.env.now(), need) {
            // If this node is a home in one live layout but not in another, it first stands in for a home of the other layout, since it
            // already has the record.
            if self.seats.was_asked(me) && !self.quorum.is_seated(me, home) {
                self.quorum.stands_in(me, home);
                self.seats.ask_fallback(home, me, Mono(u64::MAX));
                if self.quorum.has_acked(me) {
                    self.seats.ack(me);
                }
                continue;
            }
            if need != Need::Unmet && self.skips_hints() {
                continue;
            }
            let fallbacks = self.live.fallbacks(self.partition).iter().copied();
            let candidates = fallbacks.filter(|&id| id != me && !self.seats.was_asked(id));
            let state = |id: &NodeId| (self.node.health(*id), self.node.is_silent(*id));
            let responsive = candidates.clone().find(|id| state(id) == (Health::Up, false));
            let best = responsive.or_else(|| candidates.min_by_key(state));
            let Some(fallback) = best else { return };
            self.node.env.probe(Probe::HintAsked);
            if let Some(replica) = self.node.home(self.partition) {
                replica.note_hint_holders(&[fallback]);
            }
            self.seats.ask_fallback(home, fallback, self.fallback_deadline(fallback));
            self.quorum.asked(fallback);
            self.gather.ask(fallback, self.merge(Some(home), Frontier::none()));
            self.explain.line(|| {
                format!(
                    "{} was asked to keep it for {}",
                    describe(&self.node, self.partition, fallback),
                    describe(&self.node, self.partition, home)
                )
            });
        }
    }
}

fn describe(node: &Coordinator, partition: PartitionId, id: NodeId) -> String {
    let kind = if node.live().is_home(partition, id) { "home" } else { "fallback" };
    format!("{} ({kind})", node.name_of(id))
}

/// The pause before resending to a replica that refused because of a newer layout. It gives this node time to learn that layout.
const FENCE_PAUSE: Duration = Duration::from_millis(10);

/// How long after its deadline a put still sends hints for silent homes. This is enough even if a few of the fallbacks are silent too.
pub(super) const FILL_SEATS: Duration = Duration::from_millis(4 * FALLBACK_AFTER_MS_MAX);
