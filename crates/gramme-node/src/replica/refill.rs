//! A replica's data state, and how a refill changes it; [`crate::data_state`] has the rules. After data loss, a replica starts a new
//! generation with a higher number, a new incarnation, an empty seen clock and no frontier. It keeps its rows, and merges them with what
//! the other homes send.
//!
//! Invariant: a new generation, its state and its empty seen clock are stored in one batch.

use crate::data_state::{DataState, HomeCopy};
use crate::probe::Probe;
use crate::replica::Replica;
use crate::replica::seen::forget_oldest_exceptions;
use crate::replica::tree_state::TreeState;
use crate::store::disk;
use crate::store::rows::{self, KIND_CACHE_FRONTIERS, KIND_FRONTIER, KIND_MEMBERS, KIND_REPLICA};
use bytes::Bytes;
use gramme_core::merkle::Item;
use gramme_core::{Frontier, Incarnation, NodeId, Record, Seen, reclaim};
use gramme_storage::EngineError;
use gramme_wire::{Generation, Reason, Remembered};

impl Replica {
    /// Returns the generation number of the copy, and whether the copy is complete. `directory` is the state of the
    /// node's data directory.
    pub(crate) fn generation(&self, directory: DataState) -> Generation {
        let copy = self.copy.borrow();
        Generation { number: copy.generation, complete: copy.state_in(directory) == DataState::Complete }
    }

    /// Whether the startup check for data loss is over: all other homes have reported what they remember of this replica, or the wait has
    /// timed out.
    pub(crate) fn is_verified(
        &self,
        co_homes: impl FnOnce() -> Vec<NodeId>,
        is_connected: impl Fn(NodeId) -> bool,
        is_copy: bool,
    ) -> bool {
        self.verification.borrow_mut().is_over(|| self.env.now(), co_homes, is_connected, is_copy)
    }

    /// Whether that check waits for homes that are down.
    pub(crate) fn is_verification_stalled(&self) -> bool {
        self.verification.borrow().is_stalled(self.env.now())
    }

    /// Records that another home has reported what it remembers of this replica.
    pub(crate) fn verified_by(&self, home: NodeId) {
        self.verification.borrow_mut().heard(home);
    }

    /// Detects data loss: whether another home remembers writes or a generation of this copy that the copy itself has forgotten.
    pub(crate) fn has_forgotten(&self, remembered: &Remembered) -> bool {
        self.copy.borrow().has_forgotten(remembered, |bases| self.reaches(bases))
    }

    /// Whether this home still has to pull all data from other homes, because it is new or has lost data.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.copy.borrow().state != DataState::Complete
    }

    /// Whether this home is new and still has to pull all data from other homes.
    pub(crate) fn is_filling(&self) -> bool {
        self.copy.borrow().state == DataState::Filling
    }

    /// The other homes from which this home still has to pull all data.
    pub(crate) fn awaited(&self, co_homes: &[NodeId]) -> Vec<NodeId> {
        self.copy.borrow().awaited(co_homes)
    }

    /// The Merkle root with which another home can prove that this one has all its values. `None` until this home has pulled everything
    /// from one home, since that session also settles the rows from before.
    pub(crate) fn root_after_first_pull(&self) -> Option<Item> {
        let trees = self.trees.get().filter(|_| !self.copy.borrow().pulled_from.is_empty())?;
        trees.with(self.partition, |tree| tree.proven_root())?
    }

    /// Whether this home has a Merkle tree with this root, and could read all its rows.
    pub(crate) fn has_root(&self, root: Item) -> bool {
        let is_same = |state: &mut TreeState| {
            state.corrupt == 0 && state.tree().is_some_and(|tree| tree.root() == root)
        };
        self.trees.get().is_some_and(|trees| trees.with(self.partition, is_same) == Some(true))
    }

    /// Begins a refill because the node's data directory was lost, unless this copy was refilled since.
    pub(crate) fn directory_was_lost(&self) -> Result<(), EngineError> {
        let is_lost = self.copy.borrow().never_lost_anything();
        if is_lost { self.begin_refill(0) } else { Ok(()) }
    }

    /// Starts a refill after data loss. The new generation number is greater than both the old one and `other`.
    pub(crate) fn begin_refill(&self, other: u64) -> Result<(), EngineError> {
        let state = if self.is_filling() { DataState::Filling } else { DataState::Refilling };
        self.trees
            .get()
            .into_iter()
            .for_each(|trees| _ = trees.with(self.partition, TreeState::suspect_loss));
        self.begin_generation(state, other)?;
        self.env.probe(Probe::Mistrusted);
        Ok(())
    }

    /// Begins to fill the copy of a partition of which this node has become a home.
    pub(crate) fn begin_filling(&self) -> Result<(), EngineError> {
        self.begin_generation(DataState::Filling, 0)
    }

    fn begin_generation(&self, state: DataState, other: u64) -> Result<(), EngineError> {
        // Change the state in memory first. Then, even if the disk refuses the new rows, this copy's "not found" replies no longer count
        // toward a quorum, and this home pulls all data.
        let number = self.copy.borrow().generation;
        *self.copy.borrow_mut() = HomeCopy::begin(number, state);
        let stamp = self.hlc.borrow_mut().next(self.env.time_ms()).0;
        let generation = stamp.max(number + 1).max(other.saturating_add(1));
        let (incarnation, copy) = (Incarnation(self.env.random()), HomeCopy::begin(generation, state));
        let seen: Vec<Incarnation> = self.seen.borrow().rows().map(|(incarnation, _)| incarnation).collect();
        let removed = seen.into_iter().map(|incarnation| (self.seen_row_key(incarnation), None));
        let (key, row) = self.replica_row(incarnation, &copy);
        let frontiers = [KIND_FRONTIER, KIND_CACHE_FRONTIERS, rows::KIND_HORIZONS]
            .map(|kind| (rows::row(self.partition.0, kind, &[]), None));
        // The loss may have included entries of the reclaim queue.
        self.due.set_complete(false);
        self.store.change_raw(removed.chain([(key, Some(row))]).chain(frontiers))?;
        self.caches.take();
        self.feeds.borrow_mut().horizons = Default::default();
        *self.seen.borrow_mut() = Seen::new();
        self.reclaim().forget();
        self.incarnation.set(incarnation);
        self.counter.set(0);
        *self.copy.borrow_mut() = copy;
        Ok(())
    }

    /// Notes that this home has merged everything that another home holds. If that was the last other home, the copy is
    /// complete, and this is durable when the function returns. If the disk refuses to store the new state, this home
    /// pulls from the other home again.
    pub(crate) async fn pulled_all_of(&self, home: NodeId, co_homes: &[NodeId]) -> Result<(), EngineError> {
        self.copy.borrow_mut().pulled_from.insert(home);
        let mut copy = self.copy.borrow().clone();
        if copy.awaited(co_homes).is_empty() {
            copy.state = DataState::Complete;
            // This home's lost disk, or the home that it succeeds, may have been the only one to know of some hint.
            self.suspect_all_fallbacks();
        }
        let stored = match self.store.append_raw([self.replica_row(self.incarnation.get(), &copy)]) {
            Ok(batch) => self.store.wait(batch).await,
            Err(cause) => Err(cause),
        };
        let mut current = self.copy.borrow_mut();
        // If the copy has lost something meanwhile, a new generation has begun, and this home pulls everything again.
        if !current.pulled_from.contains(&home) {
            return stored;
        }
        if stored.is_err() && current.state != DataState::Complete {
            current.pulled_from.remove(&home);
        }
        stored?;
        // Having pulled everything from the other home, this replica also has whatever that home remembers of it.
        self.verified_by(home);
        if copy.state == DataState::Complete {
            // The sizes may have included rows that were lost, and have now been counted a second time.
            if let Some(trees) = self.trees.get().filter(|_| current.state == DataState::Refilling) {
                trees.with(self.partition, TreeState::recount);
            }
            current.state = DataState::Complete;
            self.env.probe(Probe::Refilled);
        }
        Ok(())
    }

    /// The purge step of a refill for one row, after a member's record of the key (`theirs`) has been merged. Removes the values that the
    /// member has overwritten or reclaimed. Adds the dots of the remaining siblings to the seen clock, so that the other homes learn of
    /// these writes and pull them.
    pub(crate) async fn settle(
        &self,
        row: &Bytes,
        theirs: Option<&Record>,
        their_frontier: &Frontier,
    ) -> Result<(), Reason> {
        let _lock = self.store.lock(row).await;
        let local = self.store.latest(row).await.map_err(disk)?;
        let local = self.drop_if_void(row, local).await.map_err(disk)?;
        let mine = self.frontier();
        let empty = Record::new();
        let purged = reclaim::purge(local.record(), theirs.unwrap_or(&empty), their_frontier, &mine);
        let remaining = purged.as_ref().unwrap_or(local.record());
        // Check the store first. If the seen clock changed in memory and a full disk then refused its rows, they would never be written.
        self.store.check().map_err(disk)?;
        let fresh = self.note_seen(remaining.siblings().iter().map(|sibling| sibling.dot));
        match purged {
            Some(record) if record.is_empty() => {
                self.env.probe(Probe::Purged);
                self.remove(row.clone(), &local, fresh).map_err(disk)?;
            }
            Some(record) => {
                self.env.probe(Probe::Purged);
                let kept = std::rc::Rc::new(crate::store::StoredRecord::new(&record));
                self.append(row.clone(), &local, kept, &record, fresh).map_err(disk)?;
            }
            None if fresh.is_empty() => {}
            None => {
                let seen = fresh.into_iter().map(|incarnation| self.seen_row(incarnation));
                self.store.append_raw(seen).map_err(disk)?;
            }
        }
        Ok(())
    }

    /// Adds `sender_seen`, the seen clock of a pull session's sender, to this replica's own. Call this only at the end of the
    /// session, when all its records are durable here. When the function returns, the new clock is durable. Returns
    /// `false`, and adds nothing, if this replica has begun another generation since the session began.
    pub(crate) async fn join_seen(&self, sender_seen: &Seen, generation: u64) -> Result<bool, EngineError> {
        if self.copy.borrow().generation != generation {
            return Ok(false);
        }
        let sender_seen = &*self.ended().without_void(sender_seen);
        let changed: Vec<Incarnation> = {
            let seen = self.seen.borrow();
            let mut changed: Vec<Incarnation> =
                seen.lacking(sender_seen).map(|run| run.incarnation).collect();
            changed.dedup();
            changed
        };
        if changed.is_empty() {
            return Ok(true);
        }
        // Check the store first. If the seen clock changed in memory and a full disk then refused its rows, they would never be written.
        self.store.check()?;
        self.seen.borrow_mut().join(sender_seen);
        for &incarnation in &changed {
            forget_oldest_exceptions(&mut self.seen.borrow_mut(), incarnation);
        }
        let batch =
            self.store.append_raw(changed.into_iter().map(|incarnation| self.seen_row(incarnation)))?;
        self.store.wait(batch).await?;
        Ok(true)
    }

    /// Returns this replica's generation and seen clock, after waiting until both are durable.
    pub(crate) async fn durably_seen(&self, directory: DataState) -> Result<(Generation, Seen), EngineError> {
        let snapshot = (self.generation(directory), self.seen.borrow().clone());
        self.store.wait_all().await?;
        Ok(snapshot)
    }

    /// Returns the row that stores what the other homes have reported, if that has changed since the last call.
    pub(crate) fn members_to_save(&self) -> Option<(Bytes, Bytes)> {
        let value = self.members.borrow_mut().take_unsaved()?;
        Some((rows::row(self.partition.0, KIND_MEMBERS, &[]), value))
    }

    /// The row that stores a home's incarnation and the state of its copy.
    pub(crate) fn replica_row(&self, incarnation: Incarnation, copy: &HomeCopy) -> (Bytes, Bytes) {
        (rows::row(self.partition.0, KIND_REPLICA, &[]), rows::encode_replica(incarnation, copy))
    }
}
