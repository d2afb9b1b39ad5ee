//! Long polling (`Prefer: wait=30`, RFC 7240): the node delays its response while the client already has the key's current state.
//!
//! One of the key's homes reports when its copy changes, but the response always comes from an ordinary read. The node also rereads after
//! [`WATCH_MS`], so a home that is partitioned from the writers only delays the response.

use super::conditions::{Conditions, KeyState};
use super::output;
use crate::net::{Phase, client_state};
use crate::service::Service;
use axum::http::HeaderMap;
use gramme_core::Key;
use gramme_core::limits::{READ_WAIT_S_MAX, WATCH_MS};
use gramme_node::request::{Got, Request, Response};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// How long a read was delayed at the client's request. The metrics do not count this as latency.
#[derive(Clone, Copy)]
pub(crate) struct Waited(pub(crate) Duration);

/// A long-polling read.
pub(crate) struct Wait {
    pub(crate) seconds: u64,
    pub(crate) waited: Duration,
    started: Instant,
    conditions: Conditions,
    /// The tag of the home's copy, once a home has reported it.
    home_tag: Option<u64>,
    /// The delay before the next read while the home's copy differs from what reads return.
    backoff: Duration,
}

impl Wait {
    /// Returns `None` if the client does not want to wait.
    pub(crate) fn from_headers(headers: &HeaderMap) -> Option<Wait> {
        let lines = headers.get_all("prefer").into_iter().filter_map(|line| line.to_str().ok());
        let seconds = lines.flat_map(|line| line.split(',')).find_map(seconds_of)?;
        let conditions = Conditions::for_read(headers);
        Some(Wait {
            seconds,
            waited: Duration::ZERO,
            started: Instant::now(),
            conditions,
            home_tag: None,
            backoff: BACKOFF_MIN,
        })
    }

    fn deadline(&self) -> Instant {
        self.started + Duration::from_secs(self.seconds)
    }

    /// Returns whether to keep waiting: the client already has these values, or it has no conditions and the key has no value.
    pub(super) fn should_wait(&self, service: &Service, got: &Got) -> bool {
        let state = KeyState::from_read(got);
        let is_known = match output::visible_values(&got.record, got.mode, got.now_ms).len() {
            0 => self.conditions.is_empty(),
            _ => self.conditions.matches(state) && !self.conditions.none_matches(state),
        };
        let is_serving = !service.phase.get().is_stopping();
        is_known && Instant::now() < self.deadline() && is_serving && !client_state::has_left()
    }

    /// Waits until the key may differ from `got`, the deadline passes, the node stops, or the client may have left.
    pub(super) async fn for_change(&mut self, service: &Service, key: &Key, got: Got) {
        let tag = got.record.tag();
        let expires_ms = got.record.values(got.now_ms).filter_map(|value| value.expires_ms()).min();
        let mut pause =
            Duration::from_millis(expires_ms.map_or(WATCH_MS, |at| WATCH_MS.min(at - got.now_ms)));
        // Drop the record before waiting, since thousands of clients may be waiting for one large value.
        drop(got);
        if self.home_tag.is_some_and(|home_tag| home_tag != tag) {
            pause = pause.min(self.backoff);
            self.backoff = self.backoff.saturating_mul(2);
        }
        let until = self.deadline().min(Instant::now() + pause);
        let mut phase = service.phase.clone();
        tokio::select! {
            () = self.watch(service, key, tag, until) => {}
            () = client_state::departure() => {}
            () = phase.wait_for(Phase::is_stopping) => {}
        }
        self.waited = self.started.elapsed();
    }

    async fn watch(&mut self, service: &Service, key: &Key, tag: u64, until: Instant) {
        let (known, now) = (self.home_tag.unwrap_or(tag), Instant::now());
        let watch = service.call(WATCH_MS, Request::Watch(key.clone(), known));
        match timeout_at(until, watch).await {
            Ok(Response::Watched(home_tag)) if home_tag == known => {}
            Ok(Response::Watched(home_tag)) if home_tag != 0 => {
                (self.home_tag, self.backoff) = (Some(home_tag), BACKOFF_MIN)
            }
            Ok(_) => sleep_until(until.min(now + POLL_INTERVAL)).await,
            Err(_) => {}
        }
    }
}

/// Parses one preference, such as `wait=30`. The RFC requires servers to ignore those that they do not understand.
fn seconds_of(preference: &str) -> Option<u64> {
    let (name, value) = preference.split(';').next()?.split_once('=')?;
    let digits = value.trim().trim_matches('"');
    let is_number = !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit());
    (name.trim().eq_ignore_ascii_case("wait") && is_number)
        .then(|| digits.parse().unwrap_or(u64::MAX).min(READ_WAIT_S_MAX))
}

/// The initial backoff when the home has a version that a read did not find: the write may still be in flight to the other homes.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
/// The pause between two reads while no home watches the key.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_found_among_other_preferences() {
        let seconds = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("prefer", text.parse().expect("a header"));
            Wait::from_headers(&headers).map(|wait| wait.seconds)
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
