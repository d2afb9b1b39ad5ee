//! Faults that damage, lose or replace the rows of a disk.

use super::Disk;
use bytes::Bytes;
use gramme_storage::Batch;
use gramme_storage::log::BrittleLog;
use std::collections::{BTreeMap, BTreeSet};

impl Disk {
    /// Empties the data directory of a host that is down.
    pub fn wipe(&mut self) {
        self.replace(BTreeMap::new());
        self.rotten.clear();
        self.lied.clear();
    }

    /// Simulates a power failure on a disk that acknowledges syncs without performing them: its unsynced changes are rolled back. Returns
    /// whether it lost any rows that it had reported as durable.
    pub fn lose_power(&mut self) -> bool {
        let has_lost_rows = !self.lied.is_empty();
        for (key, before) in self.lied.drain(..).rev() {
            match before {
                Some(value) => _ = self.rows.insert(key, value),
                None => _ = self.rows.remove(&key),
            }
        }
        if has_lost_rows {
            self.rewrite_log();
        }
        has_lost_rows
    }

    /// Damages one random row that `is_eligible` accepts, or deletes it silently, and returns it. All kinds of rows are equally likely,
    /// since the elements of one collection outnumber all records.
    pub fn corrupt(&mut self, silently: bool, is_eligible: impl Fn(&[u8]) -> bool) -> Option<Bytes> {
        let mut eligible: Vec<Bytes> = self.rows.keys().filter(|key| is_eligible(key)).cloned().collect();
        let kinds = Vec::from_iter(BTreeSet::from_iter(eligible.iter().map(|key| key.get(2).copied())));
        if kinds.len() > 1 {
            let kind = self.rng.pick(&kinds);
            eligible.retain(|key| key.get(2).copied() == kind);
        }
        if eligible.is_empty() {
            return None;
        }
        let key = eligible[self.rng.index(eligible.len())].clone();
        if silently {
            self.vanished.insert(key.clone());
            if !self.garble_key(&key) {
                self.rows.remove(&key);
                self.rotten.remove(&key);
                self.rewrite_log();
            }
        } else {
            // Leave the log alone in two cases. After a failed sync, it may no longer have this row. And if the key is already garbled,
            // damaging the value too would make the next restart lose other rows along with this one.
            let may_flip = self.not_synced.is_none() && !self.garbled.contains(&key);
            if let Some(log) = self.log.as_mut().filter(|_| may_flip) {
                log.flip(&key, self.log_rng.chance(500));
            }
            self.rotted.insert(key.clone());
            if self.rotten.insert(key.clone()) {
                self.rot_order.retain(|earlier| *earlier != key);
                self.rot_order.push(key.clone());
            }
        }
        Some(key)
    }

    /// Returns the damaged rows, in the order in which they were damaged.
    pub fn rotten_in_order(&self) -> impl Iterator<Item = &Bytes> {
        self.rot_order.iter().filter(|key| self.rotten.contains(*key))
    }

    /// Garbles a row's key in the log with a probability of 50%, if that is possible. The row is then lost at the next restart, and the log
    /// engine reports the loss.
    fn garble_key(&mut self, key: &Bytes) -> bool {
        let log = self.log.as_mut().filter(|_| self.not_synced.is_none() && !self.rotten.contains(key));
        let is_garbled = log.is_some_and(|log| self.log_rng.chance(500) && log.garble_key(key));
        if is_garbled {
            self.garbled.insert(key.clone());
        }
        is_garbled
    }

    /// Replaces the data directory of a host that is down.
    pub fn replace(&mut self, rows: BTreeMap<Bytes, Bytes>) {
        self.rows = rows;
        self.rewrite_log();
    }

    /// Rebuilds the log from `rows`, after a fault has modified them directly.
    fn rewrite_log(&mut self) {
        self.garbled.clear();
        if let Some(log) = &mut self.log {
            *log = BrittleLog::create();
            for (key, value) in &self.rows {
                let mut batch = Batch::new();
                batch.set(key.clone(), value.clone());
                log.append(&[&batch]);
            }
            log.sync();
        }
    }
}
