//! `OBJECT FREQ key`, with which `redis-cli --hotkeys` finds hot keys. It runs as EXISTS, and takes its number from the cluster's hottest
//! keys of the last minute.

use crate::service::{Service, activity};
use crate::telemetry::activity::{By, Measure, key_name};
use bytes::Bytes;
use gramme_api::activity::TopRow;
use gramme_core::Key;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

#[derive(Default)]
pub(crate) struct HotKeys {
    rows: Mutex<Vec<TopRow>>,
    /// When they were fetched. It is locked meanwhile.
    fetched: tokio::sync::Mutex<Option<Instant>>,
}

pub(crate) fn is_asked(args: &[Bytes]) -> bool {
    matches!(args, [name, subcommand, _] if subcommand.eq_ignore_ascii_case(b"freq") && name.eq_ignore_ascii_case(b"object"))
}

impl HotKeys {
    pub(crate) async fn refresh(&self, service: &Service) {
        let mut fetched = self.fetched.lock().await;
        if fetched.is_none_or(|at| at.elapsed() >= FRESH_FOR) {
            let top = activity::top(service, By::Key, Measure::Requests, SPAN_MS, |_| true).await;
            *self.rows.lock().unwrap_or_else(PoisonError::into_inner) = top.rows;
            *fetched = Some(Instant::now());
        }
    }

    /// Returns what Redis's logarithmic counter would about be after the key's requests, or 0 if the key is not among the hottest.
    pub(crate) fn frequency(&self, key: &Key) -> u8 {
        let (rows, name) = (self.rows.lock().unwrap_or_else(PoisonError::into_inner), Some(key_name(key)));
        let row = rows.iter().find(|row| row.key == name);
        row.map_or(0, |row| (5 + (row.figures.requests / 5).isqrt()).try_into().unwrap_or(u8::MAX))
    }
}

const FRESH_FOR: Duration = Duration::from_secs(5);
const SPAN_MS: u64 = 60_000;
