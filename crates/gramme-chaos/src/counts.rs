//! The counters of a round, which all clients increment repeatedly. Each final value must be at least the number of acknowledged
//! increments, and at most that plus the number whose outcome is unknown.

use super::load::place;
use fastrand::Rng;
use gramme_check::{Key, Promise, Violation};
use gramme_cli::failure::Failure;
use gramme_client::{Client, Got, RequestId, Write};
use gramme_core::Outcome;
use std::collections::BTreeMap;

/// How often clients have incremented each counter.
#[derive(Clone, Debug, Default)]
pub(super) struct Counts(BTreeMap<Key, Additions>);

#[derive(Clone, Copy, Debug, Default)]
struct Additions {
    acknowledged: i64,
    unsure: i64,
}

impl Counts {
    /// Increments a counter, and returns whether a node acknowledged it. Some increments have a request id and are sent three times, as if
    /// the responses had been lost.
    pub(super) async fn add(&mut self, client: &Client, key: Key, rng: &mut Rng) -> bool {
        let named = rng.u32(..NAMED_ONE_IN) == 0;
        let random = rng.u128(..);
        let write = Write { request: named.then_some(RequestId(random)), ..Write::default() };
        let (bucket, name) = place(key);
        let (mut is_acknowledged, mut is_unsure) = (false, false);
        for _ in 0..if named { 3 } else { 1 } {
            match client.add(bucket, name.as_bytes(), 1, &write).await {
                Ok(_) => is_acknowledged = true,
                Err(error) => is_unsure |= error.outcome() != Outcome::NotApplied,
            }
        }
        let additions = self.0.entry(key).or_default();
        additions.acknowledged += i64::from(is_acknowledged);
        additions.unsure += i64::from(is_unsure && !is_acknowledged);
        is_acknowledged
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = Key> {
        self.0.keys().copied()
    }

    pub(super) fn extend(&mut self, others: Counts) {
        for (key, more) in others.0 {
            let additions = self.0.entry(key).or_default();
            additions.acknowledged += more.acknowledged;
            additions.unsure += more.unsure;
        }
    }

    /// Reads all counters, and returns those with impossible values.
    pub(super) async fn judge(&self, client: &Client) -> Result<Vec<Violation>, Failure> {
        let mut violations = Vec::new();
        for (&key, Additions { acknowledged, unsure }) in &self.0 {
            let (bucket, name) = place(key);
            let got = client
                .get(bucket, name.as_bytes())
                .await
                .map_err(|error| Failure::failed(error.to_string()))?;
            let shown = match &got {
                Got::One(value) => std::str::from_utf8(&value.bytes).ok().and_then(|text| text.parse().ok()),
                _ => None,
            };
            let number: i64 = shown.unwrap_or(0);
            if (*acknowledged..=acknowledged + unsure).contains(&number) {
                continue;
            }
            let promise = if number < *acknowledged { Promise::Lost } else { Promise::Phantom };
            let what =
                format!("{number} after {acknowledged} acknowledged and {unsure} unsure additions of 1");
            violations.push(Violation { promise, key, description: what });
        }
        Ok(violations)
    }
}

/// One increment in this many has a request id, because a counter remembers only 200 ids.
const NAMED_ONE_IN: u32 = 50;
