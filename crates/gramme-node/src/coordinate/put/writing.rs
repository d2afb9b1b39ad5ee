//! Waits until W nodes have a put's record, and then until each home or a fallback in its place has it.

use crate::coordinate::Coordinator;
use crate::coordinate::explain::Explain;
use crate::coordinate::fast_path::LocalPut;
use crate::coordinate::quorums::{Majority, Need, Quorums};
use crate::coordinate::spread::{FILL_SEATS, Spread};
use crate::env::Mono;
use crate::peers::{PendingReplies, merge_reply};
use crate::replica::{StoredAttempt, StoredWrite};
use crate::shard::local;
use crate::store::LimitCheck;
use gramme_core::{Key, NodeId, Outcome, PartitionId, Verdict};
use gramme_wire::{Acks, Done, Failure, PeerReply, Reason};

/// A put whose record is in the local store and has been sent to the other homes.
pub(in crate::coordinate) struct Writing {
    minted: StoredWrite,
    spread: Spread,
    /// When the client's request times out. Hints may still be sent for a little longer.
    deadline: Mono,
    needs_own_sync: bool,
    majority: Majority,
}

impl Writing {
    #[allow(clippy::too_many_arguments, reason = "the parts of one put, used once, on the line above")]
    pub(super) fn start(
        node: &Coordinator,
        key: Key,
        partition: PartitionId,
        minted: StoredWrite,
        need: Need,
        buffered: bool,
        deadline: Mono,
        explain: Explain,
    ) -> Writing {
        let gather = node.routes.open(partition, deadline + FILL_SEATS);
        let own = gather.ask_here(node.id());
        if buffered {
            local::buffer(node, partition, &key, minted.batch);
            own(PeerReply::Merge);
        } else {
            node.store.when_durable(minted.batch, move |result| own(merge_reply(result)));
        }
        let stamp = node.home(partition).map(|home| node.frontier_for(&home, &minted)).unwrap_or_default();
        let live = node.live();
        let quorum = Quorums::new(&live, partition, need);
        let counted = (live, quorum);
        let parts = (partition, key, minted.sent.clone());
        let mut spread = Spread::new(node, parts, gather, counted, buffered, explain);
        spread.element_bytes = minted.element_bytes;
        spread.ask_homes(true, &stamp);
        spread.fill_seats();
        Writing { minted, spread, deadline, needs_own_sync: true, majority: Majority::Unneeded }
    }

    /// Takes over a put that the fast path sent at `began`. It asks again the homes whose replies it lacks and `gather` does not expect.
    pub(in crate::coordinate) fn resume(
        node: &Coordinator,
        put: LocalPut,
        gather: PendingReplies,
        began: Mono,
    ) -> Writing {
        let to_ask: Vec<_> = put.awaited().filter(|&home| !gather.has_asked(home)).collect();
        let LocalPut {
            partition, key, minted, live, asked, sender_frontier, w, pw, buffered, deadline, ..
        } = put;
        if !gather.has_asked(node.id()) {
            let own = gather.ask_here(node.id());
            match buffered {
                true => own(PeerReply::Merge),
                false => node.store.when_durable(minted.batch, move |result| own(merge_reply(result))),
            }
        }
        let quorum = Quorums::new(&live, partition, Need { nodes: w, homes: pw });
        let (parts, explain) = ((partition, key, minted.sent.clone()), Explain::new(node, false));
        let mut spread = Spread::new(node, parts, gather, (live, quorum), buffered, explain);
        spread.element_bytes = minted.element_bytes;
        spread.resume(asked.into_iter().flatten(), began, sender_frontier);
        to_ask.into_iter().for_each(|home| spread.send_to_home(home));
        Writing { minted, spread, deadline, needs_own_sync: !put.is_primary, majority: put.majority }
    }

    /// Lets W other homes suffice. A primary has no substitute, so its clients would otherwise depend on one disk.
    pub(in crate::coordinate) fn at_primary(self) -> Writing {
        Writing { needs_own_sync: false, ..self }
    }

    pub(super) fn with_majority(self, majority: Majority) -> Writing {
        Writing { majority, ..self }
    }

    /// Waits until W nodes have the record, with as many homes among them as the write needs, or until that has become impossible.
    pub(super) async fn until_reached(&mut self) -> Result<Done, Failure> {
        loop {
            self.until_w().await?;
            let (node, partition) = (self.spread.node.clone(), self.spread.partition);
            let verdict = match self.majority {
                Majority::Unneeded => Verdict::Reached,
                _ => self.spread.quorum.majority(&self.spread.live),
            };
            // A home whose disk has stalled still replies to pings.
            let margin = node.timeouts().silence();
            let may_wait = verdict == Verdict::Pending
                && match self.majority {
                    Majority::Preferred => {
                        node.reaches_majority(partition) && node.env.now() + margin < self.deadline
                    }
                    _ => node.env.now() < self.deadline,
                };
            match (verdict, self.majority) {
                (Verdict::Reached, _) => return Ok(self.done()),
                _ if may_wait => _ = self.spread.step(node.probe_homes(partition).min(self.deadline)).await,
                (_, Majority::Preferred) => return Ok(self.done().without_majority()),
                _ => return Err(Failure { reason: Reason::Minority, ..self.failure() }),
            }
        }
    }

    /// Waits until W nodes have the record, normally this one among them, or until that has become impossible.
    async fn until_w(&mut self) -> Result<(), Failure> {
        loop {
            self.spread.fill_seats();
            if self.minted.standing == LimitCheck::Committed {
                self.spread.ask_for_reserves(self.majority);
            }
            let own = self.spread.quorum.has_acked(self.spread.node.id());
            match self.spread.quorum.verdict() {
                Verdict::Reached if own => return Ok(()),
                _ if self.spread.own_failed => return Err(self.failure()),
                Verdict::Reached
                    if !self.needs_own_sync
                        && usize::from(self.spread.quorum.acks().homes)
                            >= self.spread.quorum.need().max(2) =>
                {
                    return Ok(());
                }
                // Wait for this node's own result before failing, since the failure reports how many nodes have the record.
                Verdict::Impossible if !self.spread.quorum.is_pending(self.spread.node.id()) => {
                    return Err(self.failure());
                }
                _ => {}
            }
            if self.spread.node.env.now() >= self.deadline || !self.spread.step(self.deadline).await {
                return Err(self.failure());
            }
        }
    }

    /// Waits until each home, or a fallback in its place, has the record, or there is no node left to ask. At the deadline, sends hints for
    /// the homes that are still silent. If too many puts are already waiting like this, sends the hints immediately and does not wait.
    pub(in crate::coordinate) async fn collect_late(&mut self) {
        self.spread.replied_to_client = true;
        self.spread.gather.watch_silence(false);
        let Some(_permit) = self.spread.node.linger(1) else {
            self.spread.seats.give_up_homes(self.spread.node.env.now());
            return self.spread.fill_seats();
        };
        self.spread.seats.wait_for_homes(self.deadline);
        loop {
            self.spread.fill_seats();
            let now = self.spread.node.env.now();
            let in_time = now < self.deadline;
            // After the deadline, waits only for fallbacks that take a home's place.
            let end = if in_time { self.deadline } else { self.spread.gather.deadline() };
            let is_open = in_time || (now < end && self.spread.seats.next_at(now).is_some());
            if !is_open || !self.spread.gather.is_waiting() {
                return;
            }
            self.spread.step(end).await;
        }
    }

    pub(in crate::coordinate) fn replaced_bytes(&self) -> usize {
        self.minted.replaced_bytes
    }

    pub(super) fn attempt(&self) -> Option<StoredAttempt> {
        self.minted.attempt()
    }

    fn done(&mut self) -> Done {
        let (acks, explain) = (self.spread.quorum.acks(), self.spread.explain.take());
        Done { explain, ..self.minted.done(acks, self.spread.buffered, self.spread.node.id()) }
    }

    fn failure(&mut self) -> Failure {
        if let Some(attempt) = self.attempt() {
            attempt.note_in_doubt();
        }
        if let Some(mut announcement) = self.minted.announcement.take()
            && self.spread.own_failed
        {
            announcement.cancel();
        }
        let reason = match self.spread.node.store.check() {
            Err(cause) if self.spread.own_failed => Reason::Disk(cause.to_string()),
            _ => self.spread.shortfall.clone(),
        };
        let needed = self.spread.quorum.need() as u8;
        let explain = self.spread.explain.take();
        let acks = self.spread.quorum.acks();
        Failure { reason, outcome: Outcome::MaybeApplied, acks, needed, explain }
    }
}

impl StoredWrite {
    /// Publishes the notifications, and builds the client's reply. Call this only once.
    pub(in crate::coordinate) fn done(&mut self, acks: Acks, buffered: bool, coordinator: NodeId) -> Done {
        self.announcement = None;
        let (dot, siblings, number) = (self.dot, self.siblings as u32, self.number);
        let (context, explain) = (std::mem::take(&mut self.context), Vec::new());
        Done {
            dot,
            context,
            acks,
            buffered,
            siblings,
            coordinator,
            explain,
            number,
            lacks_majority: false,
            regions: 0,
        }
    }
}
