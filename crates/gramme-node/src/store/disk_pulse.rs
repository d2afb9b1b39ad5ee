//! Detects disk stalls: a sync, finished or still running, that takes much longer than usual, or reads of which none returns. The node
//! reports a stall, and lengthens its timeouts for peers while it lasts.

use super::Store;
use crate::env::Mono;
use gramme_wire::transact::Waits;
use std::collections::VecDeque;
use std::time::Duration;

/// The sync and read times of one shard's disk.
#[derive(Debug, Default)]
pub(crate) struct DiskPulse {
    began: Option<Mono>,
    /// The moving average of the sync times. Each sample is capped at twice the average, or the stalls of a failing disk would soon look
    /// normal.
    usual: Duration,
    stalled: Option<(Mono, Duration)>,
    /// The durations of the last syncs, oldest first, and when the last one ended.
    latest: [Duration; 3],
    ended: Mono,
    pending_reads: usize,
    /// When a read last returned, or began while no other was pending.
    reads_progressed: Mono,
    /// When the latest syncs and slow reads began and ended, oldest first.
    syncs: VecDeque<(Mono, Mono)>,
    slow_reads: VecDeque<(Mono, Mono)>,
}

impl DiskPulse {
    /// Notes that a sync begins.
    pub(crate) fn begin(&mut self, now: Mono) {
        self.began = Some(now);
    }

    /// Notes that the sync has ended.
    pub(crate) fn end(&mut self, now: Mono) {
        let Some(began) = self.began.take() else { return };
        let took = now.since(began);
        remember(&mut self.syncs, (began, now));
        (self.latest, self.ended) = ([self.latest[1], self.latest[2], took], now);
        if self.is_stall(took) {
            self.stalled = Some((now, took));
        }
        let counted = if self.usual.is_zero() { took } else { took.min(self.usual * 2) };
        self.usual = (self.usual * 15 + counted) / 16;
    }

    fn begin_read(&mut self, now: Mono) {
        if self.pending_reads == 0 {
            self.reads_progressed = now;
        }
        self.pending_reads += 1;
    }

    fn end_read(&mut self, now: Mono) {
        self.note_read_progress(now);
        self.pending_reads -= 1;
    }

    /// Notes that the disk has returned rows. Single reads that queue behind long batches then do not look like a stall.
    pub(crate) fn note_read_progress(&mut self, now: Mono) {
        self.stalled = self.read_stall(now).map(|took| (now, took)).or(self.stalled);
        self.reads_progressed = now;
    }

    fn read_stall(&self, now: Mono) -> Option<Duration> {
        Some(now.since(self.reads_progressed))
            .filter(|&waited| self.pending_reads > 0 && waited > READ_STALL_MIN)
    }

    /// Returns the duration of the current stall or of a recent one, whichever is longer. Returns zero if there is neither.
    pub(crate) fn stalls_for(&self, now: Mono) -> Duration {
        let current = self.began.map(|began| now.since(began)).filter(|&elapsed| self.is_stall(elapsed));
        let recent = self.stalled.filter(|(at, _)| now.since(*at) < STALL_REPORTED_FOR).map(|(_, took)| took);
        current.max(self.read_stall(now)).max(recent).unwrap_or_default()
    }

    /// Returns how long the last three syncs have each taken at least, however usual that has become. Zero if they are not recent.
    pub(crate) fn latency(&self, now: Mono) -> Duration {
        let elapsed = self.began.map_or(Duration::ZERO, |began| now.since(began));
        let [oldest, previous, last] = self.latest;
        let is_recent = now.since(self.ended) < LATENCY_REPORTED_FOR;
        if is_recent { oldest.max(elapsed).min(previous).min(last) } else { Duration::ZERO }
    }

    /// Estimates how long a request that began at `began` has waited for the disk: for the slowest read since, and if it `writes`, until
    /// the end of the next sync.
    pub(crate) fn time_since(&self, began: Mono, writes: bool) -> Duration {
        let later = self.slow_reads.iter().rev().take_while(|(_, ended)| *ended > began);
        let read = later.filter(|(at, _)| *at >= began).map(|(at, ended)| ended.since(*at)).max();
        let read = read.unwrap_or_default();
        if !writes {
            return read;
        }
        match self.syncs.partition_point(|(at, _)| *at < began + read) {
            // So many syncs have followed that the request cannot have waited long for one.
            0 if self.syncs.len() == REMEMBERED_MAX => read + self.usual,
            next => self.syncs.get(next).map_or(read, |(_, ended)| ended.since(began)),
        }
    }

    /// Whether the commit in progress has stalled, or the pending reads have.
    pub(crate) fn is_stalled(&self, now: Mono) -> bool {
        self.began.is_some_and(|began| self.is_stall(now.since(began))) || self.read_stall(now).is_some()
    }

    fn is_stall(&self, took: Duration) -> bool {
        took > (self.usual * TIMES_SLOWER).max(STALL_MIN)
    }
}

/// Counts a read of one row as pending until it is dropped.
pub(super) struct PendingRead<'a>(&'a Store, Mono);

impl PendingRead<'_> {
    pub(super) fn begin(store: &Store) -> PendingRead<'_> {
        let now = store.env.now();
        store.disk.borrow_mut().begin_read(now);
        PendingRead(store, now)
    }
}

impl Drop for PendingRead<'_> {
    fn drop(&mut self) {
        let PendingRead(store, began) = *self;
        let (mut disk, now) = (store.disk.borrow_mut(), store.env.now());
        disk.end_read(now);
        if now.since(began) >= Waits::WORTH_KNOWING {
            remember(&mut disk.slow_reads, (began, now));
        }
    }
}

fn remember(latest: &mut VecDeque<(Mono, Mono)>, span: (Mono, Mono)) {
    if latest.len() == REMEMBERED_MAX {
        latest.pop_front();
    }
    latest.push_back(span);
}

const REMEMBERED_MAX: usize = 64;
const TIMES_SLOWER: u32 = 10;
/// A sync that takes at most this long never counts as a stall.
const STALL_MIN: Duration = Duration::from_millis(100);
const READ_STALL_MIN: Duration = Duration::from_millis(500);
const LATENCY_REPORTED_FOR: Duration = Duration::from_secs(10);
const STALL_REPORTED_FOR: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Mono {
        Mono(ms * 1_000_000)
    }

    fn with_average(took_ms: u64) -> DiskPulse {
        let mut pulse = DiskPulse::default();
        for n in 0..100 {
            pulse.begin(at(n * 1_000));
            pulse.end(at(n * 1_000 + took_ms));
        }
        pulse
    }

    #[test]
    fn a_sync_that_hangs_is_seen_while_it_hangs_and_for_a_while_after() {
        let mut pulse = with_average(2);
        pulse.begin(at(200_000));
        assert_eq!(pulse.stalls_for(at(200_050)), Duration::ZERO);
        assert_eq!(pulse.stalls_for(at(200_150)), Duration::from_millis(150));
        pulse.end(at(200_300));
        assert_eq!(pulse.stalls_for(at(201_000)), Duration::from_millis(300));
        assert_eq!(pulse.stalls_for(at(203_000)), Duration::ZERO);
    }

    #[test]
    fn reads_stall_only_if_none_of_them_returns() {
        let mut pulse = DiskPulse::default();
        (0..3).for_each(|_| pulse.begin_read(at(10_000)));
        pulse.end_read(at(10_400));
        pulse.note_read_progress(at(10_800));
        assert_eq!(pulse.stalls_for(at(11_200)), Duration::ZERO, "a backlog that moves");
        assert_eq!(pulse.stalls_for(at(11_400)), Duration::from_millis(600));
        assert!(pulse.is_stalled(at(11_400)));
        (0..2).for_each(|_| pulse.end_read(at(12_000)));
        assert_eq!(pulse.stalls_for(at(13_000)), Duration::from_millis(1_200));
        assert!(!pulse.is_stalled(at(13_000)));
        assert_eq!(pulse.stalls_for(at(20_000)), Duration::ZERO, "an idle disk");
    }

    #[test]
    fn the_start_of_a_slow_sync_does_not_hide_the_previous_one() {
        let mut pulse = with_average(2);
        pulse.begin(at(200_000));
        pulse.end(at(200_600));
        pulse.begin(at(200_600));
        assert_eq!(pulse.stalls_for(at(200_750)), Duration::from_millis(600));
        assert_eq!(pulse.latency(at(200_750)), Duration::from_millis(2), "one slow sync is no trend");
    }

    #[test]
    fn a_write_waits_for_the_sync_in_progress_and_for_the_next() {
        let mut pulse = with_average(2);
        for (began, ended) in [(200_000, 200_300), (200_300, 200_400), (200_400, 200_900)] {
            pulse.begin(at(began));
            pulse.end(at(ended));
        }
        let ms = |began, writes| pulse.time_since(at(began), writes).as_millis();
        assert_eq!([ms(200_100, true), ms(200_100, false), ms(200_500, true)], [300, 0, 0]);
        assert!(ms(1_000, true) < 10, "its own sync is forgotten, so the disk has not held it up");
    }

    #[test]
    fn a_disk_stays_slow_when_that_has_become_usual() {
        let pulse = with_average(600);
        assert_eq!(
            (pulse.stalls_for(at(100_000)), pulse.latency(at(100_000))),
            (Duration::ZERO, Duration::from_millis(600))
        );
    }

    #[test]
    fn a_disk_that_is_always_slow_does_not_stall() {
        let mut pulse = with_average(50);
        pulse.begin(at(200_000));
        assert_eq!(pulse.stalls_for(at(200_400)), Duration::ZERO);
        assert_eq!(pulse.stalls_for(at(200_600)), Duration::from_millis(600));
    }
}
