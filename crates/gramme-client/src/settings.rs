//! Caches the bucket settings that determine how the client writes.

use crate::client::Client;
use crate::error::Error;
use crate::problem::refusal;
use crate::request::{Ask, bucket_path};
use hyper::{Method, StatusCode};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// The cached settings of each bucket, with the time when they were fetched.
#[derive(Default)]
pub(crate) struct Settings(Mutex<BTreeMap<String, (Instant, Rules)>>);

/// How a bucket treats writes. All are false if the user may not read the settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rules {
    /// The bucket keeps concurrent values.
    pub(crate) keeps_all: bool,
    /// The bucket is last-write-wins.
    pub(crate) keeps_last: bool,
    pub(crate) requires_context: bool,
}

impl Settings {
    fn known(&self) -> MutexGuard<'_, BTreeMap<String, (Instant, Rules)>> {
        self.0.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

impl Client {
    /// Returns how a bucket treats writes, from the cache if that is fresh.
    pub(crate) async fn rules(&self, bucket: &str) -> Result<Rules, Error> {
        let known = self.exchange.settings.known().get(bucket).copied();
        if let Some((_, rules)) = known.filter(|(since, _)| since.elapsed() < AGE) {
            return Ok(rules);
        }
        let rules = match (self.ask_rules(bucket).await, known) {
            (Ok(rules), _) => rules,
            // Settings hardly ever change.
            (Err(error), Some((_, rules))) if error.is_retryable() => rules,
            (Err(error), _) => return Err(error),
        };
        let mut all = self.exchange.settings.known();
        if all.len() >= BUCKETS_MAX {
            all.clear();
        }
        all.insert(bucket.to_string(), (Instant::now(), rules));
        Ok(rules)
    }

    async fn ask_rules(&self, bucket: &str) -> Result<Rules, Error> {
        let answer = self.exchange.call(&Ask::new(Method::GET, bucket_path("/v1/buckets", bucket)?)).await?;
        if answer.status == StatusCode::FORBIDDEN {
            return Ok(Rules::default());
        }
        if !answer.status.is_success() {
            return Err(refusal(&answer).of_read());
        }
        let told: Json = serde_json::from_slice(&answer.body)
            .map_err(|why| Error::not_understood(&answer.node, why).of_read())?;
        Ok(Rules {
            keeps_all: told["mode"] == "siblings",
            keeps_last: told["mode"] == "lww",
            requires_context: told["require_context"] == true,
        })
    }
}

/// How long cached settings are used.
const AGE: Duration = Duration::from_secs(10);
/// How many buckets the client remembers.
const BUCKETS_MAX: usize = 1000;
