//! Derives from the faults of a run what its checkers may demand.

use super::dumps::key_of_data;
use super::{CONVERGE_MS, RIGHT_CLOCK_MS, Simulation};
use crate::check::evidence::{Claims, Dump};
use crate::check::exemption::Exemption;
use crate::check::history::{History, PutOp};
use crate::workload::nemesis::Fault;
use crate::workload::options::{HOUR_MS, Healer, SHORT_SCRUB_MS};
use crate::workload::redis::is_redis_key;
use crate::workload::{self};
use crate::world::truth::record_of;
use bytes::Bytes;
use gramme_core::limits::{CLOCK_AHEAD_MS_MAX, FREEZE_MS};
use gramme_core::record::Content;
use gramme_core::{Key, RequestId};
use gramme_node::rows::{self, KIND_DATA};
use std::collections::{BTreeMap, BTreeSet};

impl Simulation<'_> {
    pub(super) fn claims(&self) -> Claims {
        let disk_lost = (0..self.plan.knobs.machines()).any(|host| self.cluster.was_lost(host));
        let node_lost = !self.lost().is_empty();
        let any = |is: fn(&Fault) -> bool| self.plan.faults.iter().any(|timed| is(&timed.fault));
        let disk_lied = any(|fault| matches!(fault, Fault::Lies { .. }));
        let rows_vanished = any(|fault| matches!(fault, Fault::SilentLoss { .. }));
        let has_rot = any(|fault| matches!(fault, Fault::Rot { .. }));
        let silent_loss = disk_lied || rows_vanished;
        // With N < 3, no other node can supply a page that contains a damaged row. If no other home has the row at all, no node knows its
        // key. A pull session that scans the whole partition then cannot finish until a client has read that key.
        let has_unknown_damaged_key = self.has_unknown_damaged_key();
        let names_damaged_rows = self.plan.knobs.disk.names_damaged_rows;
        let pages_missing =
            self.plan.knobs.n < 3 && !names_damaged_rows && has_rot || has_unknown_damaged_key;
        // If a clock jumps forward by more than the retention time of expired values, a node may bury them at once.
        let leaps =
            any(|fault| matches!(fault, Fault::ClockJump { by_ms, .. } if by_ms.unsigned_abs() >= HOUR_MS));
        let buries = self.plan.knobs.buries() || leaps;
        // Such a feed keeps all tombstones, those of expired values included.
        let retains = self.plan.knobs.feed.as_ref().is_some_and(|feed| !feed.may_reset);
        let buried =
            buries && !retains && self.has_right_clocks() && self.plan.knobs.healer == Healer::Exchange;
        let steady_clocks = self.are_within(CLOCK_AHEAD_MS_MAX / 2);
        let time_known = self.plan.has_one_wrong_clock();
        // A home checks whether it can reclaim a tombstone a few seconds after the delete, by cluster time. If most clocks are set back,
        // that check is delayed.
        let set_back = !time_known
            && any(|fault| matches!(fault, Fault::ClockJump { by_ms, .. } if *by_ms < SET_BACK_MS));
        let claims = Claims {
            time_known,
            buries,
            has_regions: self.plan.knobs.regions.is_some(),
            buried,
            steady_clocks,
            has_rot,
            freeze_ms: self.plan.knobs.stretched_ms(FREEZE_MS),
            has_unknown_damaged_key,
            has_safe_conditions: self.plan.knobs.is_safe
                && !(disk_lost || node_lost || has_rot || silent_loss),
            ..Claims::default()
        };
        let first_fault_ms = self.plan.faults.iter().map(|timed| timed.at_ms).min();
        let healthy_until = first_fault_ms.map_or(u64::MAX, |at_ms| at_ms * 1_000_000);
        let claims = Claims { healthy_until, keeps_request_ids: self.are_within(HOUR_MS / 6), ..claims };
        let claims = Claims { disk_lost, node_lost, disk_lied, converged: true, ..claims };
        match self.plan.knobs.healer {
            // If a row disappears from a disk while it is cached, reads do not notice it.
            Healer::Reads => Claims {
                hints_count: true,
                converged: !(rows_vanished && self.plan.knobs.cache_bytes > 0),
                ..claims
            },
            Healer::Exchange => Claims {
                clocks: !pages_missing,
                scrubbed: self.plan.cluster_options().scrub_ms <= SHORT_SCRUB_MS,
                // If a lost disk was the only one that had seen a write, no node knows the write's outcome. Also, homes remove a tombstone
                // whose row is damaged only after a client has read its key.
                reclaimed: !set_back && !retains && !disk_lost && !silent_loss && !has_rot,
                converged: !has_unknown_damaged_key,
                hints_count: disk_lost || pages_missing,
                ..claims
            },
        }
    }

    pub(super) fn vanished_keys(&self) -> BTreeSet<Key> {
        let rows = |host| self.world.with_disk(host, |disk| disk.vanished.clone());
        (0..self.plan.knobs.machines()).flat_map(rows).filter_map(|row| key_of_data(&row)).collect()
    }

    /// Whether a record is damaged on one host and missing on all others, and the engine does not name it.
    fn has_unknown_damaged_key(&self) -> bool {
        let hosts = 0..self.plan.knobs.machines();
        let has = |host: usize, row: &Bytes| {
            self.world.with_disk(host, |disk| disk.rows().contains_key(row) && !disk.rotten().contains(row))
        };
        let has_intact_copy = |row: &Bytes| hosts.clone().any(|host| has(host, row));
        !self.plan.knobs.disk.names_damaged_rows
            && hosts.clone().any(|host| {
                let rotten = self.world.with_disk(host, |disk| disk.rotten().clone());
                !rotten.iter().filter(|row| row[2] == KIND_DATA).all(has_intact_copy)
            })
    }

    pub(super) fn keys_with_ttl(&self, history: &History, dumps: &[Dump]) -> BTreeSet<Key> {
        let has_ttl = |step: &&workload::Step| matches!(step.action, workload::Action::Put { ttl_ms, .. } if ttl_ms > 0);
        let steps = self.plan.clients.iter().flatten().filter(has_ttl);
        let written: BTreeSet<&Key> = history
            .puts
            .iter()
            .filter(|op| matches!(op.content, Content::Value(_)))
            .map(|op| &op.key)
            .collect();
        let stored = dumps.iter().flat_map(|dump| &dump.data);
        let leases = stored.filter(|(key, record)| is_redis_key(key) && record.expires_ms().is_some());
        let keys = steps.map(|step| &self.keys[step.key]).filter(|key| written.contains(key));
        keys.chain(leases.map(|(key, _)| key)).cloned().collect()
    }

    /// Whether all wall clocks are accurate to within a second for the whole run.
    pub(super) fn has_right_clocks(&self) -> bool {
        self.are_within(RIGHT_CLOCK_MS)
    }

    fn are_within(&self, ms: u64) -> bool {
        let is_right = |offset: &i64| offset.unsigned_abs() < ms;
        self.plan.knobs.wall_offset_ms.iter().all(is_right) && self.plan.has_steady_clocks()
    }

    /// See [`Evidence::lost_writes`].
    pub(super) fn lost_writes(&self, history: &History) -> BTreeMap<RequestId, Exemption> {
        let with_reason = |op: &PutOp| Some((op.request, self.reason_for_loss(op)?));
        let lost: BTreeMap<_, _> = history.puts.iter().filter_map(with_reason).collect();
        let buffered = lost.values().filter(|&&reason| reason == Exemption::BufferedLost);
        self.world.log.borrow_mut().count_many("lost in memory", buffered.count() as u64);
        lost
    }

    /// See [`Evidence::forgotten_by`]. Hosts with a slow or full disk count too, because reads there may still return the state before the
    /// write.
    pub(super) fn forgotten_by(&self, history: &History) -> BTreeMap<RequestId, usize> {
        let degraded = self.degraded_disks().len();
        let buffered = history.puts.iter().filter(|op| op.done.as_ref().is_some_and(|done| done.buffered));
        let counted = buffered.map(|op| (op.request, degraded + self.ended_meanwhile(op).len()));
        counted.filter(|(_, forgotten)| *forgotten > 0).collect()
    }

    /// Returns the hosts that stopped while a write may have been only in their memory.
    fn ended_meanwhile(&self, op: &PutOp) -> BTreeSet<usize> {
        let window = if self.degraded_disks().is_empty() { WINDOW_MS } else { LONG_WINDOW_MS };
        let until = op.returned.unwrap_or(op.invoked) + window * 1_000_000;
        self.cluster.ended_between(op.invoked, until)
    }

    fn reason_for_loss(&self, op: &PutOp) -> Option<Exemption> {
        let (done, dot) = (op.done.as_ref()?, op.reported_dot()?);
        let key = &op.key.joined();
        let keeps = |host: &usize| !self.cluster.was_lost(*host) && !self.has_unreliable_disk(*host);
        let has_had = |host: usize| {
            self.world.with_disk(host, |disk| {
                let past = disk.witness.as_ref().and_then(|witness| witness.get(key));
                past.is_some_and(|past| past.covers(dot))
            })
        };
        let (kept, lost): (Vec<usize>, Vec<usize>) =
            (0..self.plan.knobs.machines()).filter(|host| has_had(*host)).partition(keeps);
        let is_own_row = |row: &Bytes| rows::rest(&record_of(row)) == key;
        let has_rotted =
            |&host: &usize| self.world.with_disk(host, |disk| disk.rotted.iter().any(is_own_row));
        let only_copy_rotted = done.acks.total() == 1 && lost.iter().any(has_rotted);
        let gone: BTreeSet<usize> = self.ended_meanwhile(op).into_iter().chain(lost).collect();
        let reason = match done.buffered && gone.len() >= usize::from(done.acks.homes) {
            true => Some(Exemption::BufferedLost),
            false => only_copy_rotted.then_some(Exemption::OnlyCopyRotted),
        };
        reason.filter(|_| kept.is_empty())
    }

    /// Whether a host's disk may lose rows after it reported them as durable.
    pub(super) fn has_unreliable_disk(&self, host: usize) -> bool {
        self.plan.faults.iter().any(|timed| {
            let affected = match timed.fault {
                Fault::SilentLoss { host }
                | Fault::Lies { host, .. }
                | Fault::Rot { host }
                | Fault::RotAgain { host } => Some(host),
                _ => None,
            };
            affected == Some(host)
        })
    }

    /// Returns the hosts that were frozen for a while, or whose disk was slow, busy, stalled or full. On such hosts,
    /// writes stay in memory for longer.
    fn degraded_disks(&self) -> BTreeSet<usize> {
        let degraded = self.plan.faults.iter().filter_map(|timed| match timed.fault {
            Fault::SlowDisk { host, .. }
            | Fault::Stall { host, .. }
            | Fault::Full { host, .. }
            | Fault::Busy { host, .. }
            | Fault::Freeze { host } => Some(host),
            _ => None,
        });
        degraded.collect()
    }
}

/// The time within which a write in memory reaches a working disk.
const WINDOW_MS: u64 = 500;
/// The time within which a write in memory reaches a disk that is slow, busy, stalled or full, or whose host was frozen.
const LONG_WINDOW_MS: u64 = 10_000;
/// If a clock is set back by more than this, the removal of tombstones may be delayed for longer than a run waits.
const SET_BACK_MS: i64 = -(CONVERGE_MS as i64) / 2;
