//! The numbers of a round, to which all clients add 1 again and again. Afterwards each number must lie between the additions
//! that were acknowledged and these together with those that stayed without an answer.

use super::load::{Rng, place};
use crate::support::failure::Failure;
use gramme_check::{Key, Promise, Violation};
use gramme_client::{Client, Got, RequestId, Write};
use gramme_core::Outcome;
use std::collections::BTreeMap;

/// How often clients have added 1 to each number.
#[derive(Clone, Debug, Default)]
pub(super) struct Counts(BTreeMap<Key, Additions>);

#[derive(Clone, Copy, Debug, Default)]
struct Additions {
    acknowledged: i64,
    unsure: i64,
}

impl Counts {
    /// Adds 1 to a number, and returns whether a node has answered the sum. Some additions have a name, and the client sends
    /// them three times, as if it had got no answer.
    pub(super) async fn add(&mut self, client: &Client, key: Key, rng: &mut Rng) -> bool {
        let named = rng.below(NAMED_ONE_IN) == 0;
        let random = (0..4).fold(0, |id, _| id << 32 | u128::from(rng.below(u32::MAX)));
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

    pub(super) fn extend(&mut self, others: Counts) {
        for (key, more) in others.0 {
            let additions = self.0.entry(key).or_default();
            additions.acknowledged += more.acknowledged;
            additions.unsure += more.unsure;
        }
    }

    /// Reads all numbers, and returns those that cannot be right.
    pub(super) async fn judge(&self, client: &Client) -> Result<Vec<Violation>, Failure> {
        let mut violations = Vec::new();
        for (&key, Additions { acknowledged, unsure }) in &self.0 {
            let (bucket, name) = place(key);
            let got =
                client.get(bucket, name.as_bytes()).await.map_err(|why| Failure::failed(why.to_string()))?;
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
            violations.push(Violation { promise, key, what });
        }
        Ok(violations)
    }
}

/// A number remembers 200 names.
const NAMED_ONE_IN: u32 = 50;
