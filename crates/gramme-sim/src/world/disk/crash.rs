//! Decides which of a disk's unsynced batches survive a crash.

use super::{CommitSender, Disk, partition_of};
use bytes::Bytes;
use gramme_storage::log::BrittleLog;
use gramme_storage::{Batch, LOSS_ROW};
use std::collections::{BTreeMap, BTreeSet};

impl Disk {
    /// Stops the host, and randomly decides which of the waiting batches had reached the disk. Returns the channels of the waiting commits,
    /// which the caller must drop while it holds no borrow.
    #[must_use = "drop the senders while no borrow is held"]
    pub fn crash(&mut self, power_fails: bool) -> Vec<CommitSender> {
        if let Some(log) = self.log.take() {
            return self.crash_with(log, power_fails);
        }
        let survives_permille = self.rng.pick(&[0, 500, 900, 1000]);
        let mut broken: BTreeSet<u16> = BTreeSet::new();
        let mut dropped = Vec::new();
        for (batch, sender) in std::mem::take(&mut self.waiting) {
            dropped.extend(sender);
            let touched: BTreeSet<u16> =
                batch.changes.iter().map(|change| partition_of(change.key())).collect();
            let survives = self.rng.chance(survives_permille) && touched.is_disjoint(&broken);
            if survives {
                self.store(&batch);
            } else {
                broken.extend(touched);
            }
        }
        (self.syncing, self.delay) = (0, None);
        self.poisoned = false;
        dropped
    }

    /// Stops a host whose rows are in a log. The batches of the current sync survive either all or not at all, and later batches are lost.
    /// If the sync has failed, its batches stay in the log unless the power fails.
    fn crash_with(&mut self, mut log: BrittleLog, power_fails: bool) -> Vec<CommitSender> {
        let not_synced = self.not_synced.take();
        let count = not_synced.unwrap_or(self.syncing);
        let (group, senders): (Vec<Batch>, Vec<_>) = std::mem::take(&mut self.waiting).into_iter().unzip();
        let group = &group[..count.min(group.len())];
        if not_synced.is_none() {
            log.append(&group.iter().collect::<Vec<_>>());
        }
        if not_synced.is_some() && !power_fails {
            log.restart();
        } else {
            log.crash(|| self.log_rng.chance(500));
        }
        let found = log.rows();
        if !self.agrees_with(&found) {
            group.iter().for_each(|batch| self.store(batch));
            assert!(self.agrees_with(&found), "after a crash the log has half a group, or an old one");
        }
        self.lose_garbled(&found, &log.damaged());
        self.log = Some(log);
        (self.syncing, self.delay) = (0, None);
        self.poisoned = false;
        senders.into_iter().flatten().collect()
    }

    /// Whether the rows that the log recovered equal the durable rows, ignoring damaged and garbled ones.
    fn agrees_with(&self, found: &BTreeMap<Bytes, Bytes>) -> bool {
        let is_intact = |key: &Bytes| !self.garbled.contains(key) && key[..] != LOSS_ROW;
        found.iter().all(|(key, value)| self.rows.get(key) == Some(value) || !is_intact(key))
            && self
                .rows
                .keys()
                .all(|key| found.contains_key(key) || self.rotten.contains(key) || !is_intact(key))
    }

    /// Adopts what the log recovered for the rows whose keys were garbled: an older state, or nothing. The log must then have reported the
    /// loss.
    fn lose_garbled(&mut self, found: &BTreeMap<Bytes, Bytes>, damaged: &BTreeSet<Bytes>) {
        let loss_report = found.get(&LOSS_ROW[..]);
        for key in std::mem::take(&mut self.garbled) {
            let recovered = found.get(&key);
            if recovered == self.rows.get(&key) || damaged.contains(&key) {
                continue;
            }
            assert!(loss_report.is_some(), "the log has lost a row without reporting it");
            self.count_fault("fault: lost key");
            self.rotten.remove(&key);
            match recovered {
                Some(older) => _ = self.rows.insert(key, older.clone()),
                None => _ = self.rows.remove(&key),
            }
        }
        if let Some(loss_report) = loss_report {
            self.rows.insert(Bytes::copy_from_slice(&LOSS_ROW), loss_report.clone());
        }
    }
}
