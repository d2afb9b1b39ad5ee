//! The core of a host, and the read rate of its disk, for studies of latency and overload. Ordinary runs have neither, and their tasks take no time.
//!
//! Each poll is charged the CPU time that it really takes, and each message a fixed time for the kernel. Until that time has passed, the
//! host's other tasks wait. So a run with cores is not deterministic, unless they are *steady*: those are charged only for messages.

use super::World;
use crate::world::agenda::ScheduledEvent;
use crate::world::executor::{Owner, Ready};
use rustix::time::{ClockId, clock_gettime};
use std::rc::Rc;
use tokio::sync::Mutex;

#[derive(Default)]
pub(crate) struct Core {
    busy_until: u64,
    /// How long the core has been busy in all, in nanoseconds.
    busy_ns: u64,
    waiting: Vec<Ready>,
    /// If the core is steady, what a message to or from a peer costs, in nanoseconds.
    peer_message_ns: Option<u64>,
}

/// A disk that serves one read at a time, in order. A read that is dropped while it waits costs nothing.
pub(crate) struct ReadQueue {
    pub(super) turn: Mutex<()>,
    pub(super) read_ns: u64,
}

impl World {
    /// Gives each host a steady core.
    pub fn add_steady_cores(&self, peer_message_ns: u64) {
        self.add_cores();
        self.cores.borrow_mut().iter_mut().for_each(|core| core.peer_message_ns = Some(peer_message_ns));
    }

    /// Lets each disk serve only so many reads.
    pub fn limit_reads(&self, per_second: u64) {
        let queue = |_| Rc::new(ReadQueue { turn: Mutex::new(()), read_ns: 1_000_000_000 / per_second });
        *self.read_queues.borrow_mut() = (0..self.host_count()).map(queue).collect();
    }

    /// Gives each host one core.
    pub fn add_cores(&self) {
        *self.cores.borrow_mut() = (0..self.host_count()).map(|_| Core::default()).collect();
    }

    /// Returns for how many nanoseconds the core of a host has been busy so far.
    pub fn busy_ns(&self, host: usize) -> u64 {
        self.cores.borrow().get(host).map_or(0, |core| core.busy_ns)
    }

    /// Returns the task if it can run now. Otherwise keeps it until its host's core is free.
    pub(super) fn unless_core_is_busy(&self, ready: Ready) -> Option<Ready> {
        let Owner::Host { host, .. } = ready.owner else { return Some(ready) };
        let mut cores = self.cores.borrow_mut();
        let Some(core) = cores.get_mut(host).filter(|core| core.busy_until > self.now()) else {
            return Some(ready);
        };
        if core.waiting.is_empty() {
            self.schedule(core.busy_until - self.now(), ScheduledEvent::CoreFree(host));
        }
        core.waiting.push(ready);
        None
    }

    pub(super) fn core_is_free(&self, host: usize) {
        let waiting = std::mem::take(&mut self.cores.borrow_mut()[host].waiting);
        waiting.into_iter().for_each(|ready| self.executor.put_back(ready));
    }

    /// Does some work of an owner, and charges its core.
    pub(super) fn on_core<T>(&self, owner: Owner, work: impl FnOnce() -> T) -> T {
        let is_measured = self.cores.borrow().first().is_some_and(|core| core.peer_message_ns.is_none());
        let (Owner::Host { host, .. }, true) = (owner, is_measured) else {
            return work();
        };
        let (began, result) = (thread_cpu_ns(), work());
        self.charge(host, thread_cpu_ns() - began);
        result
    }

    /// Charges a host for a client's request and its response.
    pub(crate) fn charge_call(&self, host: usize) {
        self.charge(host, 2 * MESSAGE_NS);
    }

    /// Charges a host for sending or receiving a peer's message of this size.
    pub(crate) fn charge_message(&self, host: usize, bytes: usize) {
        let steady_ns = self.cores.borrow().get(host).and_then(|core| core.peer_message_ns);
        self.charge(host, steady_ns.unwrap_or(MESSAGE_NS) + bytes as u64 / MESSAGE_BYTES_PER_NS);
    }

    fn charge(&self, host: usize, ns: u64) {
        if let Some(core) = self.cores.borrow_mut().get_mut(host) {
            core.busy_until = core.busy_until.max(self.now()) + ns;
            core.busy_ns += ns;
        }
    }
}

fn thread_cpu_ns() -> u64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

/// What the kernel takes to send a message, or to receive one.
const MESSAGE_NS: u64 = 15_000;
const MESSAGE_BYTES_PER_NS: u64 = 1;
