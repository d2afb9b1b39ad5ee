//! Keeps slow requests: the latest Redis commands for SLOWLOG and LATENCY, and the slowest of each minute for `gramme slow`. The latest
//! alone would not do, since all requests are slow during an overload, and would soon displace the one that has caused it.

use super::logged::Matcher;
use super::{Finished, Logged};
use crate::net::Door;
use gramme_core::limits::SLOW_COMMANDS_MAX;
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct SlowLog {
    /// The Redis commands with their ids, the latest first.
    pub(crate) latest: VecDeque<(i64, Arc<Logged>)>,
    pub(crate) next_id: i64,
    /// LATENCY reports only commands with this id or a later one. LATENCY RESET raises it.
    pub(crate) first_event: i64,
    /// The minutes since 1970, the oldest first, each with its requests, the slowest first.
    slowest: VecDeque<(u64, Vec<Arc<Logged>>)>,
}

impl SlowLog {
    pub(super) fn add(&mut self, request: &Finished<'_>, now_ms: u64) {
        let minute = now_ms / MINUTE_MS;
        if self.slowest.back().is_none_or(|(last, _)| !(minute..=minute + 1).contains(last)) {
            self.slowest.retain(|(earlier, _)| (minute.saturating_sub(MINUTES)..minute).contains(earlier));
            self.slowest.push_back((minute, Vec::new()));
        }
        let (_, slowest) = self.slowest.back_mut().expect("one was just added");
        let rank = slowest.partition_point(|other| other.took >= request.took);
        let is_command = request.door == Door::Resp && request.command.is_some();
        if rank >= PER_MINUTE_MAX && !is_command {
            return;
        }
        let logged = Arc::new(Logged::new(request, &Matcher::default(), now_ms));
        slowest.insert(rank, logged.clone());
        slowest.truncate(PER_MINUTE_MAX);
        if is_command {
            self.latest.truncate(SLOW_COMMANDS_MAX - 1);
            self.latest.push_front((self.next_id, logged));
            self.next_id += 1;
        }
    }

    /// Returns the requests since a time, the slowest first.
    pub(super) fn slowest(&self, matcher: &Matcher, since_ms: u64) -> Vec<Arc<Logged>> {
        let all = self.slowest.iter().flat_map(|(_, requests)| requests);
        let mut found =
            Vec::from_iter(all.filter(|one| one.at_ms >= since_ms && matcher.accepts_logged(one)).cloned());
        found.sort_by_key(|request| Reverse(request.took));
        found
    }
}

const MINUTE_MS: u64 = 60_000;
const MINUTES: u64 = 15;
const PER_MINUTE_MAX: usize = 32;
/// For how long the slowest requests are kept.
pub(super) const KEPT_MS: u64 = MINUTES * MINUTE_MS;
