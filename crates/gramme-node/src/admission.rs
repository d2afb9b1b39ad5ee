//! Paces background work, which shares the disk and the network with clients. One controller per shard grants slices of bytes from a token
//! bucket, to the most urgent work first (section 6.5 of the paper). [`gramme_core::admission`] derives the budget from client latencies.
//! This module measures those latencies and makes the work wait.
//!
//! A controller sees only its own shard's latencies. But a node's shards share one disk, so if another shard loads it, this shard's
//! requests slow down too, and its controller notices.
//!
//! Transfers need no slices while the shard is idle.
//!
//! Every eighth slice goes to the work that has waited longest, whatever its kind, so urgent work cannot starve the rest.

use crate::env::{Env, Mono};
use crate::probe::{Probe, Work};
use crate::request::AdmissionStatus;
use crate::signal::Signal;
use crate::window::{PART, Window};
use gramme_core::admission::{BudgetController, Measurements};
use gramme_core::limits::SLICES_WAITING_MAX;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;

/// One shard's admission controller.
pub struct Admission {
    env: Env,
    state: RefCell<State>,
    requested: Signal,
    /// The requests of clients since [`State::counted_at`], including those that peers coordinate.
    requests: Cell<u64>,
}

#[derive(Default)]
struct State {
    steering: BudgetController,
    foreground: Window,
    syncs: Window,
    rotated_at: Mono,
    counted_at: Mono,
    busy_until: Mono,
    /// The bytes that background work used in each part of the window, newest first.
    drawn: VecDeque<u64>,
    last: Measurements,
    /// The bytes available right now. Negative after a slice that was larger than the balance.
    tokens: i64,
    filled_at: Mono,
    waiting: BTreeMap<(Work, u64), Waiting>,
    requested: u64,
    granted: u64,
}

struct Waiting {
    bytes: u64,
    grant: oneshot::Sender<()>,
}

impl Admission {
    /// Creates a controller. It grants slices only while [`Admission::run_loop`] runs.
    pub(crate) fn new(env: Env) -> Rc<Admission> {
        let now = env.now();
        let state = State { rotated_at: now, filled_at: now, drawn: VecDeque::from([0]), ..State::default() };
        Rc::new(Admission {
            env,
            state: RefCell::new(state),
            requested: Signal::default(),
            requests: Cell::new(0),
        })
    }

    /// Waits until background work may read, send or write about `bytes` bytes. Callers ask before each bounded step
    /// (a page, a batch), with an estimate of the bytes that the step will move. The future may be dropped at any
    /// time.
    pub async fn slice(&self, work: Work, bytes: u64) {
        while self.state.borrow().waiting.len() >= SLICES_WAITING_MAX {
            self.env.sleep_until(self.env.now() + QUEUE_FULL_RETRY).await;
        }
        let (grant, granted) = oneshot::channel();
        {
            let mut state = self.state.borrow_mut();
            state.requested += 1;
            let queue_key = (work, state.requested);
            state.waiting.insert(queue_key, Waiting { bytes, grant });
        }
        self.requested.notify();
        // This fails only if the controller has stopped with its shard, and then the work need not wait.
        let _ = granted.await;
        self.env.probe(Probe::Slice { work, bytes });
    }

    /// Like [`Admission::slice`], but returns at once if the shard is idle.
    pub(crate) async fn slice_unless_idle(&self, work: Work, bytes: u64) {
        if !self.is_idle() {
            self.slice(work, bytes).await;
        }
    }

    /// Whether the shard has had next to no clients for a second, so that there is no latency to protect.
    pub(crate) fn is_idle(&self) -> bool {
        self.requests.get() < BUSY_REQUESTS && self.env.now() >= self.state.borrow().busy_until
    }

    /// Counts a request of a client, here or at a peer.
    pub(crate) fn count_request(&self) {
        self.requests.set(self.requests.get() + 1);
    }

    /// Grants slices at the rate of the budget, for as long as the shard lives.
    pub(crate) async fn run_loop(self: Rc<Self>) {
        loop {
            self.requested.wait_for(|| (!self.state.borrow().waiting.is_empty()).then_some(())).await;
            let now = self.env.now();
            let pause = self.state.borrow_mut().grant_slices(now);
            if let Some(pause) = pause {
                self.env.sleep_until(now + pause).await;
            }
        }
    }

    /// Records the latency of a client's read or write.
    pub(crate) fn record_foreground(&self, latency: Duration) {
        self.count_request();
        self.state.borrow_mut().foreground.record(latency);
    }

    /// How many reads and writes of clients the shard has lately served per second.
    pub(crate) fn requests_per_s(&self) -> u64 {
        self.state.borrow().foreground.newest_rate()
    }

    /// Records how many missed writes the shard has yet to fetch.
    pub(crate) fn set_backlog(&self, writes: u64) {
        self.state.borrow_mut().last.backlog = writes;
    }

    /// Records how long a batch took to become durable.
    pub(crate) fn record_sync(&self, latency: Duration) {
        self.state.borrow_mut().syncs.record(latency);
    }

    /// Recomputes the budget every few seconds; the shard's heartbeat calls this. `queues_percent` is the fill level of the shard's fullest
    /// queue.
    pub(crate) fn beat(&self, queues_percent: u64) {
        let now = self.env.now();
        let budget = {
            let mut state = self.state.borrow_mut();
            if now.since(state.counted_at) >= COUNTING_INTERVAL {
                state.counted_at = now;
                if self.requests.take() >= BUSY_REQUESTS {
                    state.busy_until = now + IDLE_AFTER;
                }
            }
            if now.since(state.rotated_at) < PART {
                return;
            }
            state.rotated_at = now;
            state.rotate(queues_percent);
            state.steering.budget()
        };
        self.env.probe(Probe::Budget(budget));
    }

    /// The controller's statistics, for administrators.
    pub(crate) fn status(&self) -> AdmissionStatus {
        let state = self.state.borrow();
        AdmissionStatus {
            budget_bytes_per_s: state.steering.budget(),
            drawn_bytes_per_s: state.last.background_bytes_per_s,
            foreground_p99_us: state.last.window_us,
            limit_us: state.steering.limit_us(),
            sync_p99_us: state.last.sync_window_us,
            waiting: state.waiting.len(),
        }
    }
}

impl State {
    /// Grants slices while there are tokens. If work is still waiting after that, returns how long to pause.
    fn grant_slices(&mut self, now: Mono) -> Option<Duration> {
        self.fill(now);
        while self.tokens > 0 {
            let next = self.next()?;
            // Work that was dropped while it waited takes no tokens.
            if next.grant.send(()).is_ok() {
                self.granted += 1;
                self.tokens -= i64::try_from(next.bytes).unwrap_or(i64::MAX);
                if let Some(newest) = self.drawn.front_mut() {
                    *newest += next.bytes;
                }
            }
        }
        if self.waiting.is_empty() {
            return None;
        }
        let owed = self.tokens.unsigned_abs() + 1;
        let wait_ms = (owed * 1000).div_ceil(self.steering.budget());
        Some(Duration::from_millis(wait_ms.clamp(1, PAUSE_MS_MAX)))
    }

    fn next(&mut self) -> Option<Waiting> {
        let longest = self.waiting.keys().copied().min_by_key(|queue_key| queue_key.1);
        if self.granted % FAIR_EVERY == FAIR_EVERY - 1 {
            return self.waiting.remove(&longest?);
        }
        self.waiting.pop_first().map(|(_, waiting)| waiting)
    }

    fn fill(&mut self, now: Mono) {
        let ms = u64::try_from(now.since(self.filled_at).as_millis()).unwrap_or(u64::MAX);
        if ms == 0 {
            return;
        }
        self.filled_at = now;
        let budget = self.steering.budget();
        let fresh = i64::try_from(budget.saturating_mul(ms) / 1000).unwrap_or(i64::MAX);
        let burst = i64::try_from(budget / BURSTS_PER_S).unwrap_or(i64::MAX);
        self.tokens = self.tokens.saturating_add(fresh).min(burst);
    }

    fn rotate(&mut self, queues_percent: u64) {
        self.foreground.rotate();
        self.syncs.rotate();
        let seconds = PART.as_secs() * self.drawn.len() as u64;
        self.last = Measurements {
            window_us: self.foreground.p99_us(),
            newest_us: self.foreground.newest_p99_us(),
            sync_window_us: self.syncs.p99_us(),
            sync_newest_us: self.syncs.newest_p99_us(),
            queues_percent,
            backlog: self.last.backlog,
            background_bytes_per_s: self.drawn.iter().sum::<u64>() / seconds.max(1),
            newest_background_bytes_per_s: self.drawn.front().map_or(0, |bytes| bytes / PART.as_secs()),
        };
        self.steering.step(&self.last);
        self.drawn.push_front(0);
        self.drawn.truncate(DRAWN_PARTS);
    }
}

/// The retry interval for work that finds the queue of waiting tasks full.
const QUEUE_FULL_RETRY: Duration = Duration::from_secs(1);
/// The largest burst is a twentieth of a second's budget. A burst keeps the shard's thread busy, and clients wait behind it.
const BURSTS_PER_S: u64 = 20;
/// The longest pause between attempts to grant slices. The budget may grow in the meantime, and a long pause would waste it.
const PAUSE_MS_MAX: u64 = 1000;
const FAIR_EVERY: u64 = 8;
const DRAWN_PARTS: usize = 12;
/// A shard is busy if it has this many requests in one [`COUNTING_INTERVAL`].
const BUSY_REQUESTS: u64 = 3;
const COUNTING_INTERVAL: Duration = Duration::from_millis(250);
const IDLE_AFTER: Duration = Duration::from_secs(1);
