//! Tests the pool on tables whose reads end when the test says so.

#![allow(clippy::unwrap_used)] // a test's unwrap is its assertion

use super::*;
use std::sync::RwLock;
use std::sync::mpsc::{Receiver, Sender, channel};

/// Scans, and reads of the key `blocked`, report that they have begun, and then wait for the gate.
struct Gated {
    gate: RwLock<()>,
    begun: Sender<()>,
}

impl Gated {
    fn wait(&self) {
        self.begun.send(()).unwrap();
        drop(self.gate.read().unwrap());
    }
}

impl Tables for Gated {
    fn get_within(&self, key: &[u8], _: usize) -> Result<Option<Bytes>, EngineError> {
        assert_ne!(key, b"damaged", "the test's damaged row");
        if key == b"blocked" {
            self.wait();
        }
        Ok(Some(Bytes::copy_from_slice(key)))
    }

    fn scan(&self, _: &Scan, _: Detail) -> Result<Page, EngineError> {
        self.wait();
        Ok(Page::default())
    }
}

fn pool(waiting_max: usize, threads_max: usize) -> (Arc<ReadPool>, Arc<Gated>, Receiver<()>) {
    let (begun, begins) = channel();
    let tables = Arc::new(Gated { gate: RwLock::new(()), begun });
    (ReadPool::new(tables.clone(), waiting_max, threads_max), tables, begins)
}

#[test]
fn a_full_queue_refuses_a_read_and_a_closed_pool_finishes_the_others() {
    let (pool, tables, begins) = pool(2, 1);
    let gate = tables.gate.write().unwrap();
    let _running = pool.get(b"blocked", 9).unwrap();
    begins.recv().unwrap();
    let (first, _second) = (pool.get(b"a", 9).unwrap(), pool.get(b"b", 9).unwrap());
    assert_eq!(pool.get(b"c", 9).unwrap_err(), EngineError::Busy);
    drop(gate);
    pool.close();
    assert_eq!(pool.get(b"d", 9).unwrap_err(), EngineError::Closed);
    assert_eq!(first.blocking_recv().unwrap(), Ok(Some(Bytes::from_static(b"a"))));
}

#[test]
fn a_panic_over_one_row_is_that_rows_error_and_no_other() {
    let (pool, ..) = pool(2, 1);
    let (damaged, intact) = (pool.get(b"damaged", 9).unwrap(), pool.get(b"sound", 9).unwrap());
    assert!(matches!(damaged.blocking_recv().unwrap(), Err(EngineError::Corrupt(_))));
    assert_eq!(intact.blocking_recv().unwrap(), Ok(Some(Bytes::from_static(b"sound"))));
    pool.close();
}

/// With two threads, a disk that takes 1 ms gave 2,000 reads a second.
#[test]
fn slow_reads_run_in_parallel_up_to_the_limit_and_fast_ones_do_not() {
    for (slowness, at_once) in [(SLOWNESS_MAX, 16), (0, THREADS_MIN)] {
        let (pool, tables, begins) = pool(100, 16);
        let gate = tables.gate.write().unwrap();
        pool.state().slowness = slowness;
        let reads = Vec::from_iter((0..40).map(|_| pool.get(b"blocked", 9).unwrap()));
        (0..at_once).for_each(|_| begins.recv().unwrap());
        assert!(pool.state().threads.len() == at_once && pool.has_backlog());
        drop(gate);
        reads.into_iter().for_each(|read| assert!(read.blocking_recv().unwrap().is_ok()));
        pool.close();
    }
}

#[test]
fn a_point_read_does_not_wait_for_scans() {
    let (pool, tables, begins) = pool(100, 16);
    let gate = tables.gate.write().unwrap();
    let scan = Scan { prefix: Bytes::new(), after: None, rows_max: 1, bytes_max: 1 };
    let scans = Vec::from_iter((0..40).map(|_| pool.scan(scan.clone(), Detail::Values).unwrap()));
    begins.recv().unwrap();
    assert!(pool.get(b"a", 9).unwrap().blocking_recv().unwrap().is_ok());
    drop(gate);
    scans.into_iter().for_each(|scan| assert!(scan.blocking_recv().unwrap().is_ok()));
    pool.close();
}
