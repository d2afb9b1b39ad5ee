//! Tests the committer's ordering, grouping, bounds and faults against a fake log, without threads or a disk.

#![allow(clippy::unwrap_used)] // a test's unwrap is its assertion

use super::*;

#[derive(Default)]
struct FakeLog {
    appended: Vec<Vec<String>>,
    synced: usize,
    fail_append_at: Option<usize>,
    fail_sync_at: Option<usize>,
    /// How many bytes of each request do not fit on the disk.
    missing_bytes: usize,
    is_short: bool,
    next_append_finds_disk_full: bool,
    fails_in_the_background: bool,
    panics: bool,
}

impl Log for FakeLog {
    fn available_bytes(&mut self, bytes: usize) -> usize {
        bytes - self.missing_bytes.min(bytes)
    }

    fn is_low_on_space(&mut self) -> bool {
        self.is_short
    }

    fn append(&mut self, batches: &[&Batch]) -> Result<(), NotAppended> {
        assert!(!self.panics, "the test's panic");
        if self.fail_append_at == Some(self.appended.len()) {
            return Err(NotAppended::Fault(Fault("append: no".to_owned())));
        }
        if std::mem::take(&mut self.next_append_finds_disk_full) {
            return Err(NotAppended::NoSpace);
        }
        let keys = batches
            .iter()
            .flat_map(|batch| &batch.changes)
            .map(|change| String::from_utf8_lossy(&change.key()[2..]).into_owned());
        self.appended.push(keys.collect());
        Ok(())
    }

    fn sync(&mut self) -> Result<(), Fault> {
        if self.fail_sync_at == Some(self.synced) {
            return Err(Fault("sync: no".to_owned()));
        }
        self.synced += 1;
        Ok(())
    }

    fn maintain(&mut self, _: impl Fn() -> bool) -> Result<(), Fault> {
        match self.fails_in_the_background {
            true => Err(Fault("background: no".to_owned())),
            false => Ok(()),
        }
    }

    fn stored_bytes(&mut self) -> u64 {
        0
    }
}

fn committer() -> Committer {
    Committer::new(Bounds { waiting_bytes_max: 1000, waiting_batches_max: 10, group_bytes_max: 300 })
}

fn set(partition: u16, name: &str, bytes: usize) -> Batch {
    let mut batch = Batch::new();
    batch.set([&partition.to_be_bytes()[..], name.as_bytes()].concat(), vec![0; bytes]);
    batch
}

fn result_of(completion: Completion) -> Result<(), EngineError> {
    completion.blocking_recv().expect("the committer answered")
}

#[test]
fn all_that_waits_shares_one_sync_in_the_order_of_the_calls() {
    let (committer, mut log) = (committer(), FakeLog::default());
    let done: Vec<_> = ["a", "b", "c"].map(|name| committer.commit(set(1, name, 0)).unwrap()).into();
    committer.close();
    committer.run(&mut log, |_| ());
    assert_eq!(log.appended, [["a", "b", "c"]]);
    assert_eq!(log.synced, 1);
    assert_eq!(committer.counts.batches.load(Relaxed), 3);
    assert_eq!(committer.counts.take_sync_nanos().len(), 1);
    assert!(committer.counts.take_sync_nanos().is_empty(), "taken once");
    for done in done {
        assert_eq!(result_of(done), Ok(()));
    }
}

#[test]
fn a_group_ends_at_its_bytes_and_a_larger_batch_still_goes() {
    let (committer, mut log) = (committer(), FakeLog::default());
    for (name, bytes) in [("a", 100), ("b", 100), ("c", 500), ("d", 0)] {
        committer.commit(set(1, name, bytes)).unwrap();
    }
    committer.close();
    committer.run(&mut log, |_| ());
    assert_eq!(log.appended, [vec!["a"], vec!["b"], vec!["c"], vec!["d"]]);
    assert_eq!(log.synced, 4);
}

#[test]
fn past_its_bounds_the_queue_turns_a_batch_away_whole() {
    let (committer, mut log) = (committer(), FakeLog::default());
    let huge = committer.commit(set(1, "huge", 5000)).unwrap();
    assert_eq!(committer.commit(set(1, "more", 0)).unwrap_err(), EngineError::Busy);
    committer.close();
    committer.run(&mut log, |_| ());
    assert_eq!(result_of(huge), Ok(()));
    assert_eq!(log.appended, [["huge"]]);

    let committer = self::committer();
    let waiting: Vec<_> = (0..10).map(|_| committer.commit(set(1, "k", 0)).unwrap()).collect();
    assert_eq!(committer.commit(set(1, "k", 0)).unwrap_err(), EngineError::Busy);
    drop(waiting);
}

#[test]
fn a_row_no_engine_can_hold_is_refused_before_it_waits() {
    let committer = committer();
    for key in [vec![], vec![0], vec![0; 65_536]] {
        let mut batch = Batch::new();
        batch.remove(key);
        assert!(matches!(committer.commit(batch), Err(EngineError::Refused(_))));
    }
}

#[test]
fn after_a_failed_sync_nothing_is_written_again() {
    let (committer, mut log) = (committer(), FakeLog { fail_sync_at: Some(1), ..FakeLog::default() });
    let first = committer.commit(set(1, "a", 200)).unwrap();
    let second = committer.commit(set(1, "b", 200)).unwrap();
    let third = committer.commit(set(1, "c", 200)).unwrap();
    committer.run(&mut log, |_| ());
    let poisoned = Err(EngineError::Poisoned("sync: no".to_owned()));
    assert_eq!(result_of(first), Ok(()));
    assert_eq!(result_of(second), poisoned);
    assert_eq!(result_of(third), poisoned);
    assert_eq!(log.appended, [["a"], ["b"]]);
    assert_eq!(committer.commit(set(1, "d", 0)).unwrap_err(), EngineError::Poisoned("sync: no".to_owned()));
    assert_eq!(committer.stop_reason(), EngineError::Poisoned("sync: no".to_owned()));
}

#[test]
fn after_a_failed_append_nothing_is_written_again() {
    let (committer, mut log) = (committer(), FakeLog { fail_append_at: Some(0), ..FakeLog::default() });
    let failed = committer.commit(set(9, "a", 200)).unwrap();
    let waiting = committer.commit(set(1, "b", 200)).unwrap();
    committer.run(&mut log, |_| ());
    assert_eq!(result_of(failed), Err(EngineError::Poisoned("append: no".to_owned())));
    assert_eq!(result_of(waiting), Err(EngineError::Poisoned("append: no".to_owned())));
    assert!(log.appended.is_empty());
}

#[test]
fn a_panic_of_the_log_fails_all_that_waits() {
    let (committer, mut log) = (committer(), FakeLog { panics: true, ..FakeLog::default() });
    let caught = committer.commit(set(1, "a", 200)).unwrap();
    let waiting = committer.commit(set(1, "b", 200)).unwrap();
    let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| committer.run(&mut log, |_| ())));
    assert!(panic.is_err());
    assert!(caught.blocking_recv().is_err(), "dropped unanswered, so its future asks for the end");
    assert!(matches!(result_of(waiting), Err(EngineError::Poisoned(_))));
    assert!(matches!(committer.stop_reason(), EngineError::Poisoned(_)));
}

#[test]
fn a_full_disk_refuses_a_large_batch_and_takes_a_small_one_that_came_later() {
    let (committer, mut log) =
        (committer(), FakeLog { missing_bytes: 200, is_short: true, ..FakeLog::default() });
    let large = committer.commit(set(1, "large", 130)).unwrap();
    let small = committer.commit(set(1, "small", 0)).unwrap();
    committer.close();
    committer.run(&mut log, |_| ());
    assert_eq!((result_of(large), result_of(small)), (Err(EngineError::Full), Ok(())));
    assert_eq!(log.appended, [["small"]]);
    assert!(committer.is_low_on_space());
}

#[test]
fn a_write_that_finds_no_room_ends_nothing() {
    let (committer, mut log) =
        (committer(), FakeLog { next_append_finds_disk_full: true, ..FakeLog::default() });
    let first = committer.commit(set(1, "a", 300)).unwrap();
    let second = committer.commit(set(1, "a", 300)).unwrap();
    committer.close();
    committer.run(&mut log, |_| ());
    assert_eq!((result_of(first), result_of(second)), (Err(EngineError::Full), Ok(())));
    assert_eq!((log.appended.len(), log.synced), (1, 1));
}

#[test]
fn a_closed_committer_finishes_what_waits_and_takes_nothing_more() {
    let (committer, mut log) = (committer(), FakeLog::default());
    let waiting = committer.commit(set(1, "a", 0)).unwrap();
    committer.close();
    assert_eq!(committer.commit(set(1, "b", 0)).unwrap_err(), EngineError::Closed);
    committer.run(&mut log, |_| ());
    assert_eq!(result_of(waiting), Ok(()));
}

#[test]
fn a_failure_in_the_background_ends_a_store_that_nobody_writes_to() {
    let (committer, mut log) = (committer(), FakeLog { fails_in_the_background: true, ..FakeLog::default() });
    let barrier = committer.commit(Batch::new()).unwrap();
    committer.run(&mut log, |_| ());
    assert_eq!(result_of(barrier), Ok(()));
    assert_eq!(committer.stop_reason(), EngineError::Poisoned("background: no".to_owned()));
    assert!(log.appended.is_empty());
}
