//! Paces background work, which shares the disk and the network with clients. One controller per shard grants slices of bytes from a token
//! bucket, to the most urgent work first (section 6.5 of the paper). [`gramme_core::admission`] derives the budget from client latencies.
//! This module measures those latencies and makes the work wait.
//!
//! A controller sees only its own shard's latencies. But a node's shards share one disk, so if another shard loads it, this shard's
//! requests slow down too, and its controller notices.
//!
//! Every eighth slice goes to the work that has waited longest, whatever its kind, so urgent work cannot starve the rest.

use crate::env::{Env, Mono};
use crate::probe::{Probe, Work};
use crate::request::AdmissionStatus;
use crate::signal::Signal;
use crate::window::{PART, Window};
use gramme_core::admission::{Figures, Steering};
use gramme_core::limits::SLICES_WAITING_MAX;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;

/// One shard's admission controller.
pub struct Admission {
    env: Env,
    state: RefCell<State>,
    asked: Signal,
}

#[derive(Default)]
struct State {
    steering: Steering,
    foreground: Window,
    syncs: Window,
    turned_at: Mono,
    /// The bytes that background work used in each part of the window, newest first.
    drawn: VecDeque<u64>,
    last: Figures,
    /// The bytes available right now. Negative after a slice that was larger than the balance.
    tokens: i64,
    filled_at: Mono,
    waiting: BTreeMap<(Work, u64), Waiting>,
    asked: u64,
    handed: u64,
}

struct Waiting {
    bytes: u64,
    go: oneshot::Sender<()>,
}

impl Admission {
    /// Creates a controller. It grants slices only while [`Admission::run_loop`] runs.
    pub(crate) fn new(env: Env) -> Rc<Admission> {
        let now = env.now();
        let state = State { turned_at: now, filled_at: now, drawn: VecDeque::from([0]), ..State::default() };
        Rc::new(Admission { env, state: RefCell::new(state), asked: Signal::default() })
    }

    /// Waits until background work may read, send or write about `bytes` bytes. Callers ask before each bounded step
    /// (a page, a batch), with an estimate of the bytes that the step will move. The future may be dropped at any
    /// time.
    pub async fn slice(&self, work: Work, bytes: u64) {
        while self.state.borrow().waiting.len() >= SLICES_WAITING_MAX {
            self.env.sleep_until(self.env.now() + CROWDED).await;
        }
        let (go, gone) = oneshot::channel();
        {
            let mut state = self.state.borrow_mut();
            state.asked += 1;
            let place = (work, state.asked);
            state.waiting.insert(place, Waiting { bytes, go });
        }
        self.asked.notify();
        // This fails only if the controller has stopped with its shard, and then the work need not wait.
        let _ = gone.await;
        self.env.probe(Probe::Slice { work, bytes });
    }

    /// Grants slices at the rate of the budget, for as long as the shard lives.
    pub(crate) async fn hand_out_for_ever(self: Rc<Self>) {
        loop {
            self.asked.wait_for(|| (!self.state.borrow().waiting.is_empty()).then_some(())).await;
            let now = self.env.now();
            let pause = self.state.borrow_mut().hand_out(now);
            if let Some(pause) = pause {
                self.env.sleep_until(now + pause).await;
            }
        }
    }

    /// Records the latency of a client's read or write.
    pub(crate) fn foreground_took(&self, took: Duration) {
        self.state.borrow_mut().foreground.record(took);
    }

    /// Records how long a batch took to become durable.
    pub(crate) fn sync_took(&self, took: Duration) {
        self.state.borrow_mut().syncs.record(took);
    }

    /// Recomputes the budget every few seconds; the shard's heartbeat calls this. `queues_percent` is the fill level of the shard's fullest
    /// queue.
    pub(crate) fn beat(&self, queues_percent: u64) {
        let now = self.env.now();
        let budget = {
            let mut state = self.state.borrow_mut();
            if now.since(state.turned_at) < PART {
                return;
            }
            state.turned_at = now;
            state.turn(queues_percent);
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
    fn hand_out(&mut self, now: Mono) -> Option<Duration> {
        self.fill(now);
        while self.tokens > 0 {
            let next = self.next()?;
            // Work that was dropped while it waited takes no tokens.
            if next.go.send(()).is_ok() {
                self.handed += 1;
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
        let longest = self.waiting.keys().copied().min_by_key(|place| place.1);
        if self.handed % FAIR_EVERY == FAIR_EVERY - 1 {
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
        let most = i64::try_from(budget / BURSTS_PER_S).unwrap_or(i64::MAX);
        self.tokens = self.tokens.saturating_add(fresh).min(most);
    }

    fn turn(&mut self, queues_percent: u64) {
        self.foreground.turn();
        self.syncs.turn();
        let seconds = PART.as_secs() * self.drawn.len() as u64;
        self.last = Figures {
            window_us: self.foreground.p99_us(),
            newest_us: self.foreground.newest_p99_us(),
            sync_window_us: self.syncs.p99_us(),
            sync_newest_us: self.syncs.newest_p99_us(),
            queues_percent,
            background_bytes_per_s: self.drawn.iter().sum::<u64>() / seconds.max(1),
        };
        self.steering.step(&self.last);
        self.drawn.push_front(0);
        self.drawn.truncate(DRAWN_PARTS);
    }
}

/// How often further work polls while the queue of waiting tasks is full.
const CROWDED: Duration = Duration::from_secs(1);
/// The largest burst is a twentieth of a second's budget. A burst keeps the shard's thread busy, and clients wait behind it.
const BURSTS_PER_S: u64 = 20;
/// The longest pause between attempts to grant slices. The budget may grow in the meantime, and a long pause would waste it.
const PAUSE_MS_MAX: u64 = 1000;
const FAIR_EVERY: u64 = 8;
const DRAWN_PARTS: usize = 12;
