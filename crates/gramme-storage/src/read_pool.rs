//! A small thread pool for disk reads, with one bounded queue.
//!
//! It keeps a shard's thread from blocking on the disk. The pool refuses reads when its queue is full, and skips reads whose caller has
//! dropped the future. If the database panics on damaged bytes, the caller gets an error.

use crate::engine::{EngineError, Page, Scan, Values, get_each};
use bytes::Bytes;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

pub(crate) trait Tables {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;
    fn scan(&self, scan: &Scan) -> Result<Page, EngineError>;
}

/// The queue to which callers submit reads; all handles of a store share it.
pub(crate) struct ReadPool {
    waiting_max: usize,
    queue: Mutex<Queue>,
    work_available: Condvar,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Read>,
    idle_threads: usize,
    is_closed: bool,
}

type ResultSender<T> = oneshot::Sender<Result<T, EngineError>>;

enum Read {
    Get(Bytes, ResultSender<Option<Bytes>>),
    GetMany(Vec<Bytes>, usize, ResultSender<Values>),
    Scan(Scan, ResultSender<Page>),
}

type Submitted<T> = Result<oneshot::Receiver<Result<T, EngineError>>, EngineError>;

impl ReadPool {
    pub(crate) fn new(waiting_max: usize) -> ReadPool {
        ReadPool { waiting_max, queue: Mutex::default(), work_available: Condvar::new() }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Submitted<Option<Bytes>> {
        let (sender, receiver) = oneshot::channel();
        self.submit(Read::Get(Bytes::copy_from_slice(key), sender))?;
        Ok(receiver)
    }

    pub(crate) async fn get_many(&self, keys: &[Bytes], bytes_max: usize) -> Result<Values, EngineError> {
        let (sender, receiver) = oneshot::channel();
        self.submit(Read::GetMany(keys.to_vec(), bytes_max, sender))?;
        receiver.await.unwrap_or(Err(EngineError::Closed))
    }

    pub(crate) fn scan(&self, scan: Scan) -> Submitted<Page> {
        let (sender, receiver) = oneshot::channel();
        self.submit(Read::Scan(scan, sender))?;
        Ok(receiver)
    }

    /// Makes the pool refuse further reads. The threads finish the queued reads, and then [`ReadPool::run`] returns.
    pub(crate) fn close(&self) {
        self.queue().is_closed = true;
        self.work_available.notify_all();
    }

    /// Reads until the pool is closed. Each of the pool's threads runs this.
    pub(crate) fn run(&self, tables: &impl Tables) {
        while let Some(read) = self.next() {
            // Skips a read if its caller has dropped the future. If that happens during the read, sending the result fails, which is
            // harmless.
            match read {
                Read::Get(_, sender) if sender.is_closed() => {}
                Read::GetMany(.., sender) if sender.is_closed() => {}
                Read::Scan(_, sender) if sender.is_closed() => {}
                Read::Get(key, sender) => _ = sender.send(guarded(|| tables.get(&key))),
                Read::GetMany(keys, bytes_max, sender) => {
                    _ = sender.send(guarded(|| get_each(&keys, bytes_max, |key| tables.get(key))))
                }
                Read::Scan(scan, sender) => _ = sender.send(guarded(|| tables.scan(&scan))),
            }
        }
    }

    fn next(&self) -> Option<Read> {
        let mut queue = self.queue();
        loop {
            if let Some(read) = queue.waiting.pop_front() {
                return Some(read);
            }
            if queue.is_closed {
                return None;
            }
            queue.idle_threads += 1;
            queue = self.work_available.wait(queue).unwrap_or_else(PoisonError::into_inner);
            queue.idle_threads -= 1;
        }
    }

    fn submit(&self, read: Read) -> Result<(), EngineError> {
        let mut queue = self.queue();
        if queue.is_closed {
            return Err(EngineError::Closed);
        }
        if queue.waiting.len() >= self.waiting_max {
            return Err(EngineError::Busy);
        }
        queue.waiting.push_back(read);
        let must_wake = queue.idle_threads > 0;
        drop(queue);
        if must_wake {
            self.work_available.notify_one();
        }
        Ok(())
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        // No code panics while holding the lock, and even then the queue would be consistent.
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn guarded<T>(read: impl FnOnce() -> Result<T, EngineError>) -> Result<T, EngineError> {
    catch_unwind(AssertUnwindSafe(read))
        .unwrap_or_else(|_| Err(EngineError::Corrupt("the database panicked during a read".to_owned())))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // a test's unwrap is its assertion
mod tests {
    use super::*;

    struct Scripted;

    impl Tables for Scripted {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
            assert_ne!(key, b"damaged", "the test's damaged row");
            Ok(Some(Bytes::copy_from_slice(key)))
        }

        fn scan(&self, _: &Scan) -> Result<Page, EngineError> {
            Ok(Page::default())
        }
    }

    #[test]
    fn a_queue_at_its_bound_turns_a_read_away() {
        let pool = ReadPool::new(2);
        let first = pool.get(b"a").unwrap();
        let _second = pool.get(b"b").unwrap();
        assert_eq!(pool.get(b"c").unwrap_err(), EngineError::Busy);
        pool.close();
        assert_eq!(pool.get(b"d").unwrap_err(), EngineError::Closed);
        pool.run(&Scripted);
        assert_eq!(first.blocking_recv().unwrap(), Ok(Some(Bytes::from_static(b"a"))));
    }

    #[test]
    fn a_panic_over_one_row_is_that_rows_error_and_no_other() {
        let pool = ReadPool::new(2);
        let damaged = pool.get(b"damaged").unwrap();
        let intact = pool.get(b"sound").unwrap();
        pool.close();
        pool.run(&Scripted);
        assert!(matches!(damaged.blocking_recv().unwrap(), Err(EngineError::Corrupt(_))));
        assert_eq!(intact.blocking_recv().unwrap(), Ok(Some(Bytes::from_static(b"sound"))));
    }
}
