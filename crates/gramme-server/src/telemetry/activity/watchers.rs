//! Collects the requests that the watchers of `gramme monitor` have asked for, until their nodes fetch them. A request never waits for a
//! watcher: one that falls behind is dropped.

use super::logged::Matcher;
use super::{Filter, Finished, Logged, lock};
use gramme_api::activity::FinishedRequest;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

#[derive(Default)]
pub(super) struct Watchers {
    has_any: AtomicBool,
    by_id: Mutex<BTreeMap<u64, Watcher>>,
}

struct Watcher {
    matcher: Matcher,
    /// `None` once it has fallen behind.
    waiting: Option<VecDeque<Logged>>,
    bytes: usize,
    polled: Instant,
}

/// A node's answer to a watcher.
#[derive(Serialize, Deserialize)]
pub(crate) enum Polled {
    /// The node did not know the watcher, and collects its requests from now on.
    Started,
    Requests {
        requests: Vec<FinishedRequest>,
        has_more: bool,
    },
    FellBehind,
    /// The node has too many watchers.
    Refused,
}

impl Watchers {
    pub(super) fn show(&self, request: &Finished<'_>, now_ms: impl Fn() -> u64) {
        if !self.has_any.load(Relaxed) {
            return;
        }
        for Watcher { matcher, waiting, bytes, .. } in lock(&self.by_id).values_mut() {
            let Some(requests) = waiting.as_mut().filter(|_| matcher.accepts(request)) else { continue };
            let logged = Logged::new(request, matcher, now_ms());
            *bytes += logged.bytes();
            requests.push_back(logged);
            waiting.take_if(|_| *bytes > WAITING_BYTES_MAX);
        }
    }

    pub(super) fn poll(&self, id: u64, filter: Filter, now: Instant) -> Option<Polled> {
        let mut by_id = lock(&self.by_id);
        let Some(Watcher { waiting, bytes, polled, .. }) = by_id.get_mut(&id) else {
            if by_id.len() >= WATCHERS_MAX {
                return Some(Polled::Refused);
            }
            let watcher = Watcher {
                matcher: Matcher::new(filter)?,
                waiting: Some(VecDeque::new()),
                bytes: 0,
                polled: now,
            };
            by_id.insert(id, watcher);
            self.has_any.store(true, Relaxed);
            return Some(Polled::Started);
        };
        let Some(waiting) = waiting else { return Some(Polled::FellBehind) };
        let (mut page, keep_bytes) = (Vec::new(), bytes.saturating_sub(PAGE_BYTES));
        while let Some(logged) = waiting.pop_front_if(|_| *bytes > keep_bytes) {
            *bytes -= logged.bytes();
            page.push(logged);
        }
        *polled = now;
        let has_more = !waiting.is_empty();
        drop(by_id);
        Some(Polled::Requests { requests: page.iter().map(Logged::describe).collect(), has_more })
    }

    pub(super) fn remove(&self, id: u64) {
        self.retain(|other, _| *other != id);
    }

    /// Forgets the watchers whose nodes have stopped asking.
    pub(super) fn sweep(&self, now: Instant) {
        self.retain(|_, watcher| now.saturating_duration_since(watcher.polled) < ABANDONED_AFTER);
    }

    fn retain(&self, is_kept: impl FnMut(&u64, &mut Watcher) -> bool) {
        let mut by_id = lock(&self.by_id);
        by_id.retain(is_kept);
        self.has_any.store(!by_id.is_empty(), Relaxed);
    }
}

pub(crate) const WATCHERS_MAX: usize = 8;
const WAITING_BYTES_MAX: usize = 4 << 20;
/// A page of this size takes about a millisecond to encode.
const PAGE_BYTES: usize = 256 << 10;
const ABANDONED_AFTER: Duration = Duration::from_secs(10);
