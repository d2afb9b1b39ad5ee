//! Merges a record from another node into this replica's record of the key.
//!
//! Refuses a record if one of its values fails its checksum, and drops copies that arrive too late
//! (`docs/protocol/deletes.md#late-copies`).

use crate::env::Env;
use crate::memory::Pressure;
use crate::probe::Probe;
use crate::replica::{Replica, Role, check_clock, union_of_homes};
use crate::store::{BatchId, LimitCheck, StoredRecord, disk};
use bytes::Bytes;
use gramme_core::cache::evicted_on_arrival;
use gramme_core::codec::decode_record;
use gramme_core::reclaim::{Admission, admit_while_filling, has_lost_data};
use gramme_core::{Dot, Frontier, Key, NodeId, Record};
use gramme_wire::Reason;
use std::rc::Rc;

/// The result of a merge. The merged record is durable once `batch` is.
pub(crate) struct Merged {
    pub(crate) batch: BatchId,
}

impl Replica {
    /// Merges a record from another node into the stored one, and returns the batch that holds the result. `sender_frontier` is the reclaim
    /// frontier of that node. On a fallback, `hint_for` lists the homes that the hint is for. `precheck` is called after the last await; if
    /// it fails, nothing is merged.
    pub(crate) async fn merge(
        &self,
        standing: LimitCheck,
        key: &Key,
        incoming: StoredRecord,
        sender_frontier: &Frontier,
        hint_for: &[NodeId],
        precheck: impl FnOnce() -> Result<(), Reason>,
    ) -> Result<Merged, Reason> {
        let may_be_bulk = self.role == Role::Home && self.involves_large(key, Some(&incoming));
        let _prepared = if may_be_bulk { Box::pin(self.rehearse_merge(key, &incoming)).await } else { None };
        self.check_capacity_for(standing)?;
        let row = self.row(key);
        let _lock = self.store.lock(&row).await;
        let local = self.store.latest(&row).await.map_err(|cause| self.refusal(cause))?;
        let local = self.drop_if_void(&row, local).await.map_err(disk)?;
        let Some(valid) = self.ended.admit(incoming.record()) else {
            self.env.probe(Probe::VoidRefused);
            return Err(Reason::Void);
        };
        precheck()?;
        self.check_tripwire(key, local.record(), incoming.record())?;
        self.observe_stamps(incoming.record());
        let filling = self.reclaim.filling();
        let (frontier, past_ms) = (self.frontier_in(key.bucket()), self.past_ms());
        let admitted =
            match admit_while_filling(local.record(), valid, &frontier, &filling, sender_frontier, past_ms) {
                Admission::Join(admitted) => admitted,
                Admission::Stale => {
                    self.env.probe(Probe::StaleIgnored);
                    return Ok(Merged { batch: self.store.batch_of(&row) });
                }
            };
        let mut joined = local.record().join(&admitted);
        if joined.heal(&admitted) {
            self.env.probe(Probe::Healed);
        }
        if joined.summaries().next().is_some() {
            // The caller skipped fetching the elements because this replica had seen their write, but that record has been removed since.
            return Err(Reason::Unavailable);
        }
        self.guard_purges(key, &admitted, local.record(), sender_frontier);
        let cut_off = evicted_on_arrival(&admitted, local.record(), &frontier, sender_frontier, past_ms);
        let has_evicted = self.without_cut_off(&joined, &cut_off).map(|rest| joined = rest).is_some();
        let event = (joined.collapse_retries() || has_evicted).then(|| self.next_dot());
        if let Some(dot) = event {
            joined = joined.with_event(dot);
        }
        check_clock(&joined)?;
        // Another node can take a hint instead, so the last of the memory is reserved for this node's own partitions.
        let refused_from = if self.role == Role::Home { Pressure::Critical } else { Pressure::Full };
        match standing {
            LimitCheck::Requested => {
                self.store.check_merge(local.record(), &joined, refused_from).map_err(disk)?
            }
            LimitCheck::Committed => self.store.check().map_err(disk)?,
        }
        let homes = union_of_homes(&local.hint_for, hint_for);
        self.counter.set(event.map_or(self.counter.get(), |dot| dot.n));
        self.note_fallback_writes(&admitted);
        let dots = || incoming.record().siblings().iter().map(|sibling| sibling.dot).chain(event);
        let fresh = self.note_seen(dots());
        // This replica's earlier dots were logged when it wrote them. Logged again, they would be pushed to other regions again.
        let is_logged = |dot: &Dot| dot.incarnation == self.incarnation() && Some(*dot) != event;
        dots().filter(|dot| !is_logged(dot)).for_each(|dot| self.store.recent().note(dot, &row));
        if joined == *local.record() && homes == local.hint_for && fresh.is_empty() {
            return Ok(Merged { batch: self.store.batch_of(&row) });
        }
        if joined.siblings().len() > local.record().siblings().len().max(incoming.record().siblings().len()) {
            self.env.probe(Probe::SiblingsJoined);
        }
        let joined = self.prune_clock(joined, local.record());
        let is_as_sent = joined == *incoming.record() && joined.large_collections().next().is_none();
        let mut stored = if is_as_sent { incoming } else { StoredRecord::new(&joined) };
        stored.hint_for = homes;
        let batch = self.append(row, &local, Rc::new(stored), &joined, fresh).map_err(disk)?;
        self.watch_merge(key, local.record(), &joined);
        Ok(Merged { batch })
    }

    /// The tripwire: checks whether a peer's record has dots of this replica's current incarnation that the replica does not know. If so,
    /// it has lost data (`docs/protocol/repair.md#refill`): a home starts a refill, and a fallback takes a new incarnation.
    fn check_tripwire(&self, key: &Key, local: &Record, incoming: &Record) -> Result<(), Reason> {
        let removed = self.frontier_in(key.bucket()).join(&self.caches.borrow().purged);
        let forgot = has_lost_data(local, incoming, self.incarnation.get(), &removed);
        if forgot {
            self.env.probe(Probe::Tripwire);
            match self.role {
                Role::Home => self.begin_refill(0).map_err(disk)?,
                Role::Fallback => self.renew().map_err(disk)?,
            }
        }
        Ok(())
    }
}

/// Copies a record from another node out of the socket buffer and decodes it. Refuses a record if one of its values
/// fails its checksum.
pub(crate) fn receive(env: &Env, encoded: &Bytes) -> Result<StoredRecord, Reason> {
    let own = Bytes::copy_from_slice(encoded);
    let refused = |detail: String| {
        env.probe(Probe::Corrupt);
        Reason::Invalid(format!("a peer sent a record that cannot be stored: {detail}"))
    };
    let record = decode_record(&own).map_err(|error| refused(error.to_string()))?;
    match record.siblings().iter().find(|sibling| !sibling.verifies()) {
        Some(sibling) => Err(refused(format!("the value of {} fails its checksum", sibling.dot))),
        None => Ok(StoredRecord::decoded(record, own, Vec::new())),
    }
}
