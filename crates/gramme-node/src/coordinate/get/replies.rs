//! Handles the replies to a read: verifies, merges and counts them.

use super::{Reading, ReplicaReply};
use crate::peers::{PeerOutcome, refused};
use crate::probe::Probe;
use crate::store::{SMALL_BYTES_MAX, disk};
use bytes::Bytes;
use gramme_core::cache::{self, CacheFrontier, Outline};
use gramme_core::codec::decode_record;
use gramme_core::reclaim::{self, Reply};
use gramme_core::{Dot, Frontier, NodeId, Record};
use gramme_wire::{Failure, PeerReply, Reason};
use std::rc::Rc;

impl Reading {
    pub(super) fn take(&mut self, from: NodeId, mut reply: PeerOutcome) {
        if from == self.node.id() {
            std::mem::take(&mut self.postponed).into_iter().for_each(|peer| self.ask(peer));
        } else if let PeerOutcome::Replied(PeerReply::Read { record: Some(record), .. }) = &reply
            && record.len() > SMALL_BYTES_MAX
        {
            if self.node.store.waits_for_holders() && self.gather.has_asked(self.node.id()) {
                return self.postponed.push(from);
            }
            if let Err(cause) = self.node.store.check_memory(record.len()) {
                reply = PeerOutcome::Replied(refused(disk(cause)));
            }
        }
        self.note_member_ahead(from, &reply);
        match reply {
            PeerOutcome::Replied(PeerReply::Read { complete, record, frontier }) => {
                self.take_record(from, complete, record.unwrap_or_default(), &[], frontier)
            }
            PeerOutcome::Replied(PeerReply::Changed { record, changes, frontier }) => {
                self.take_record(from, true, record, &changes, frontier)
            }
            PeerOutcome::Replied(PeerReply::Same) if !self.have.is_empty() => {
                self.take_record(from, true, self.have.clone(), &[], self.frontier_for_same());
            }
            PeerOutcome::Replied(PeerReply::Refused { failure }) => {
                self.damaged |= failure.reason == Reason::Damaged;
                self.is_refused |= failure.reason == Reason::StaleLayout;
                self.fail(from, &failure.reason.to_string());
                if matches!(failure.reason, Reason::OutOfMemory(_)) {
                    self.out_of_memory = Some(failure.reason);
                }
            }
            other => self.fail(from, &other.to_string()),
        }
    }

    /// Returns the frontier for a reply of `Same`, which has none. During a flush it is this home's, as long as this home still has that
    /// record. Otherwise a read that does not wait for this home's own reply would keep the flushed values of a third home.
    fn frontier_for_same(&self) -> Frontier {
        let (node, key) = (&self.node, &self.get.key);
        let is_unchanged =
            || node.store.cached_bytes_for_read(self.partition, key).is_some_and(|(own, _)| own == self.have);
        let home = node.home(self.partition).filter(|home| node.is_complete(home));
        let frontier = home.map(|home| home.frontier_in(key.bucket()));
        frontier.filter(|frontier| cache::is_joined(frontier) && is_unchanged()).unwrap_or_default()
    }

    fn take_record(
        &mut self,
        from: NodeId,
        complete: bool,
        encoded: Bytes,
        changes: &[u8],
        frontier: Frontier,
    ) {
        // All homes nearly always return the same bytes.
        let same = self.replies.iter().find(|earlier| earlier.encoded == encoded && changes.is_empty());
        let record =
            match same.map_or_else(|| self.decode(&encoded, changes), |earlier| Ok(earlier.record.clone())) {
                Ok(record) => record,
                Err(error) => return self.fail(from, &error),
            };
        let home = self.live.reads().is_home(self.partition, from);
        self.explain.line(|| {
            let kind = if home { "home" } else { "fallback" };
            format!("{} ({kind}) holds {}", self.node.name_of(from), describe(&record, complete))
        });
        self.fastest = self.fastest.or(home.then_some(from));
        // Only a complete home's frontier counts, since no other node reclaims.
        let frontier = if home && complete { frontier } else { Frontier::none() };
        let adds_nothing = same.is_some_and(|earlier| earlier.frontier == frontier);
        self.replies.push(ReplicaReply { node: from, home, encoded, record, frontier });
        self.note_primary(from, true);
        if !adds_nothing {
            let replies: Vec<Reply<'_>> = self.replies.iter().map(ReplicaReply::reply).collect();
            let filled = reclaim::fill(&replies, self.node.past_ms());
            // A home that is short of space removes expired values early.
            let is_live = |&dot: &Dot| {
                filled.record.sibling(dot).is_some_and(|value| value.is_live(self.node.env.time_ms()))
            };
            (self.conflicts, self.merged) = (filled.conflicts.iter().any(is_live), filled.record);
        }
        match (home, complete) {
            (true, true) => {
                self.complete_home = true;
                self.quorum.ack(from, true);
            }
            // An incomplete home's record is merged, but the home does not count towards R, as if it were down.
            (true, false) => {
                self.incomplete += 1;
                self.quorum.fail(from);
            }
            (false, _) => self.quorum.ack(from, false),
        }
    }

    /// Returns the values that a reply has and the read omits, because another home has flushed them. The context must cover them, or
    /// they would outlive a delete at the homes that the flush has not reached yet.
    pub(super) fn flushed_values(&self) -> Vec<Dot> {
        let frontiers = || self.replies.iter().map(|reply| &reply.frontier);
        let flushes =
            || frontiers().filter(|frontier| cache::is_joined(frontier) && !cache::has_cutoff(frontier));
        let is_removed =
            |&dot: &Dot| !self.merged.clock.covers(dot) && flushes().any(|flush| flush.covers(dot));
        let siblings = self.replies.iter().flat_map(|reply| reply.record.siblings());
        siblings.map(|sibling| sibling.dot).filter(is_removed).collect()
    }

    /// If this home was absent while the others flushed the key's bucket or removed tombstones of its cache, removes its stale values. The next write would
    /// otherwise build on them.
    pub(super) async fn purge_own_copy(&self) -> Result<(), Failure> {
        let Some(home) = self.node.home(self.partition) else { return Ok(()) };
        for reply in self.replies.iter().filter(|reply| reply.node != self.node.id()) {
            let is_unseen = |cache: &CacheFrontier| !home.bases_of(&home.seen()).reaches(&cache.frontier);
            if let Some(cache) = CacheFrontier::from_joined(&reply.frontier).filter(is_unseen) {
                let theirs = |mine: &Record| {
                    Outline::after_read(&reply.record, mine, &self.merged, self.node.past_ms())
                };
                let purged = home.purge(&self.get.key, theirs, &cache).await;
                // A home that cannot read or write the row builds no write on it either.
                purged.or_else(|reason| {
                    if matches!(reason, Reason::Disk(_)) { Ok(()) } else { Err(Failure::not_applied(reason)) }
                })?;
            }
        }
        Ok(())
    }

    /// Decodes a reply's record and verifies its values.
    fn decode(&self, encoded: &Bytes, changes: &[u8]) -> Result<Rc<Record>, String> {
        if encoded.is_empty() {
            return Ok(Rc::default());
        }
        let mut record = decode_record(encoded).map_err(|bad| bad.to_string())?;
        self.node.store.complete(&self.row, &mut record, changes);
        match record.siblings().iter().find(|sibling| !sibling.verifies()) {
            None => Ok(Rc::new(record)),
            Some(broken) => {
                self.node.env.probe(Probe::Corrupt);
                Err(format!("its value {} fails its checksum", broken.dot))
            }
        }
    }

    fn fail(&mut self, from: NodeId, cause: &str) {
        self.explain.line(|| format!("{} did not answer: {cause}", self.node.name_of(from)));
        self.note_primary(from, false);
        self.quorum.fail(from);
    }
}

fn describe(record: &Record, complete: bool) -> String {
    let dots = match record.siblings() {
        [] => "nothing".to_string(),
        siblings => siblings.iter().map(|s| s.dot.to_string()).collect::<Vec<_>>().join(", "),
    };
    if complete { dots } else { format!("{dots}, but it may be missing data") }
}
