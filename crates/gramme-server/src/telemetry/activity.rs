//! What this node's clients are doing. Both doors describe each finished request once, as a [`Finished`], which feeds all of this:
//!
//! ```text
//! sampler    chooses the requests that `top` counts
//! top        finds the buckets, users, clients and keys with the most requests, bytes or time
//! slow       keeps the latest and the slowest of the slow requests
//! watchers   collects requests for `gramme monitor`
//! deletes    logs and keeps the deletes of buckets with `audit=deletes`
//! question   answers the node that gathers all this from the cluster
//! ```
//!
//! Invariant: none of them keeps a reference to a client's buffer, or more than a fixed amount of memory.

mod deletes;
mod finished;
mod logged;
mod question;
mod sampler;
mod slow;
mod top;
mod watchers;

pub(super) use finished::{COMMANDS, command_name};
pub(crate) use finished::{Details, Finished, Sender, http_command};
pub(crate) use logged::{Filter, Logged, key_name};
pub(crate) use question::{Change, Question};
pub(super) use sampler::Sampler;
pub(crate) use top::{By, Measure, NodeTop, TOP_SPAN_MAX, merge};
pub(crate) use watchers::{Polled, WATCHERS_MAX};

use crate::os::clock::wall_ms;
use crate::telemetry::logs;
use gramme_core::limits::SLOW_COMMAND_MS;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

pub(crate) struct Activity {
    /// When this node began to observe its clients.
    started: Instant,
    /// How far this machine's clock is ahead of cluster time, in milliseconds.
    clock_ahead_ms: AtomicI64,
    top: Mutex<top::Windows>,
    slow: Mutex<slow::SlowLog>,
    watchers: watchers::Watchers,
    deletes: Mutex<deletes::Deletes>,
    /// From how many microseconds a request is slow. If it is negative, none is.
    slow_us: AtomicI64,
    log_level: Mutex<String>,
}

impl Default for Activity {
    fn default() -> Activity {
        let (clock_ahead_ms, top, slow, watchers, deletes, log_level) = Default::default();
        let slow_us = AtomicI64::new(1000 * SLOW_COMMAND_MS as i64);
        Activity { started: Instant::now(), clock_ahead_ms, top, slow, watchers, deletes, slow_us, log_level }
    }
}

impl Activity {
    /// Takes note of a request. `weight` says for how many requests it stands, if it belongs to the sample.
    pub(crate) fn note(&self, request: &Finished<'_>, weight: Option<u64>) {
        if let Some(weight) = weight {
            let sample = top::Sample::of(request, weight);
            lock(&self.top).add(sample, self.now_ms());
        }
        if !request.is_logged {
            return;
        }
        if u128::try_from(self.slow_us()).is_ok_and(|from| request.took.as_micros() >= from) {
            lock(&self.slow).add(request, self.now_ms());
        }
        self.watchers.show(request, || self.now_ms());
    }

    pub(crate) fn set_clock_ahead(&self, ahead_ms: i64) {
        self.clock_ahead_ms.store(ahead_ms, Relaxed);
    }

    /// Returns cluster time, so that the records of different nodes can be compared.
    fn now_ms(&self) -> u64 {
        wall_ms().saturating_add_signed(-self.clock_ahead_ms.load(Relaxed))
    }

    fn started_ms(&self) -> u64 {
        self.now_ms().saturating_sub(self.started.elapsed().as_millis() as u64)
    }

    pub(crate) fn slow_log(&self) -> MutexGuard<'_, slow::SlowLog> {
        lock(&self.slow)
    }

    pub(crate) fn slow_us(&self) -> i64 {
        self.slow_us.load(Relaxed)
    }

    pub(crate) fn log_level(&self) -> String {
        lock(&self.log_level).clone()
    }

    /// Takes the settings with which the node starts.
    pub(crate) fn configure(&self, log_level: &str, slow_ms: u32) {
        log_level.clone_into(&mut lock(&self.log_level));
        self.slow_us.store(1000 * i64::from(slow_ms), Relaxed);
    }

    /// Changes settings until the node stops.
    pub(crate) fn change(&self, Change { log_level, slow_us }: Change) {
        if let Some(level) = log_level {
            let mut current = lock(&self.log_level);
            logs::set_level(&level);
            *current = level;
        }
        if let Some(slow_us) = slow_us {
            self.slow_us.store(slow_us, Relaxed);
        }
    }

    /// Frees what nobody will ask for any more. Called once a second.
    pub(crate) fn sweep(&self) {
        self.watchers.sweep(Instant::now());
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
pub(crate) mod tests;
