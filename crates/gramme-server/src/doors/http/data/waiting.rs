//! Reads that wait (`Prefer: wait=30`, RFC 7240): the node holds its answer back while the client has the key's state already.
//!
//! A home of the key tells when its copy changes, but every answer comes from an ordinary read. The node also reads again after
//! [`WATCH_MS`], so a home that is cut off from the writers only delays the answer.

use super::conditions::{Conditions, Looks};
use super::output;
use crate::net::Phase;
use crate::service::Service;
use axum::http::HeaderMap;
use gramme_core::Key;
use gramme_core::limits::{READ_WAIT_S_MAX, WATCH_MS};
use gramme_node::request::{Got, Request, Response};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// How long a read was held back because its client wanted that. The metrics do not count it as latency.
#[derive(Clone, Copy)]
pub(crate) struct Waited(pub(crate) Duration);

/// A read that may wait.
pub(crate) struct Wait {
    pub(crate) seconds: u64,
    pub(crate) waited: Duration,
    begun: Instant,
    conditions: Conditions,
    /// The tag of the home's copy, once a home has told it.
    held: Option<u64>,
    /// How soon the node reads again while the home's copy is not what reads find.
    soon: Duration,
}

impl Wait {
    /// Returns `None` if the client does not want to wait.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Wait> {
        let lines = headers.get_all("prefer").into_iter().filter_map(|line| line.to_str().ok());
        let seconds = lines.flat_map(|line| line.split(',')).find_map(seconds_of)?;
        let conditions = Conditions::of_read(headers);
        Some(Wait {
            seconds,
            waited: Duration::ZERO,
            begun: Instant::now(),
            conditions,
            held: None,
            soon: SOON,
        })
    }

    fn end(&self) -> Instant {
        self.begun + Duration::from_secs(self.seconds)
    }

    /// Returns whether the node holds this answer back: the client has these values, or it names none and the key has none.
    pub(super) fn holds_back(&self, service: &Service, got: &Got) -> bool {
        let looks = Looks::of(&got.record, got.now_ms);
        let is_known = match output::shown(&got.record, got.mode, got.now_ms).len() {
            0 => self.conditions.is_empty(),
            _ => self.conditions.matches(looks) && !self.conditions.none_matches(looks),
        };
        is_known && Instant::now() < self.end() && *service.phase.borrow() == Phase::Serving
    }

    /// Waits until the key may have another state than `got`, the time is over, or the node stops.
    pub(super) async fn for_change(&mut self, service: &Service, key: &Key, got: Got) {
        let tag = got.record.tag();
        let expires_ms = got.record.values(got.now_ms).filter_map(|value| value.expires_ms()).min();
        let mut pause =
            Duration::from_millis(expires_ms.map_or(WATCH_MS, |at| WATCH_MS.min(at - got.now_ms)));
        // Thousands of clients may wait for one large value.
        drop(got);
        if self.held.is_some_and(|held| held != tag) {
            pause = pause.min(self.soon);
            self.soon = self.soon.saturating_mul(2);
        }
        let until = self.end().min(Instant::now() + pause);
        let mut phase = service.phase.clone();
        tokio::select! {
            () = self.watch(service, key, tag, until) => {}
            _ = phase.wait_for(|phase| *phase != Phase::Serving) => {}
        }
        self.waited = self.begun.elapsed();
    }

    async fn watch(&mut self, service: &Service, key: &Key, tag: u64, until: Instant) {
        let (known, now) = (self.held.unwrap_or(tag), Instant::now());
        let watch = service.ask(WATCH_MS, Request::Watch(key.clone(), known));
        match timeout_at(until, watch).await {
            Ok(Response::Watched(held)) if held == known => {}
            Ok(Response::Watched(held)) if held != 0 => (self.held, self.soon) = (Some(held), SOON),
            Ok(_) => sleep_until(until.min(now + UNWATCHED)).await,
            Err(_) => {}
        }
    }
}

/// Reads one preference, such as `wait=30`. The RFC has a server ignore those that it does not understand.
fn seconds_of(preference: &str) -> Option<u64> {
    let (name, value) = preference.split(';').next()?.split_once('=')?;
    let digits = value.trim().trim_matches('"');
    let is_number = !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit());
    (name.trim().eq_ignore_ascii_case("wait") && is_number)
        .then(|| digits.parse().unwrap_or(u64::MAX).min(READ_WAIT_S_MAX))
}

/// The first pause if the home has something that a read did not find: the write may be on its way to the other homes.
const SOON: Duration = Duration::from_millis(20);
/// The pause between two reads while no home watches the key.
const UNWATCHED: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_found_among_other_preferences() {
        let seconds = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("prefer", text.parse().expect("a header"));
            Wait::of(&headers).map(|wait| wait.seconds)
        };
        for text in ["wait=7", "respond-async, Wait = 7", "wait=\"7\"; x=1", "wait=7, wait=9"] {
            assert_eq!(seconds(text), Some(7), "{text}");
        }
        assert_eq!(seconds("wait=99999999999999999999999"), Some(READ_WAIT_S_MAX));
        for text in ["", "wait", "wait=", "wait=-1", "wait=soon", "return=minimal; wait=7"] {
            assert_eq!(seconds(text), None, "{text}");
        }
    }
}
