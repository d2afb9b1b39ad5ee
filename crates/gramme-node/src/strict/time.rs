//! The time by which a leader expires values (`docs/strict-design.md#time`).
//!
//! Invariant: on a time that no majority of the clocks has confirmed, a leader expires only what has expired by every known clock, and sets
//! no TTL.

use crate::clocks::UNDECIDED_MAX;
use crate::strict::Strict;
use gramme_core::collection::EditOp;
use gramme_core::{Record, Stamp};
use gramme_wire::{Op, Put, Reason};
use std::time::Duration;

#[derive(Clone, Copy)]
pub(super) struct RoundTime {
    pub(super) now_ms: u64,
    /// While the time is in doubt, the latest that any clock shows.
    latest_ms: Option<u64>,
}

impl RoundTime {
    pub(super) fn read(node: &Strict) -> RoundTime {
        match node.env.time_in_doubt() {
            Some(span) => RoundTime { now_ms: *span.start(), latest_ms: Some(*span.end()) },
            // The hybrid clock may be seconds ahead of that, and differs between the leaders.
            None => RoundTime { now_ms: node.env.time_ms(), latest_ms: None },
        }
    }

    pub(super) fn is_in_doubt(self) -> bool {
        self.latest_ms.is_some()
    }

    /// A TTL is stored relative to this, so it must not lie in the future.
    pub(super) fn value_stamp(self, node: &Strict) -> Stamp {
        let stamp = node.next_stamp();
        let now_ms = if self.is_in_doubt() { self.now_ms } else { node.env.time_ms() };
        if stamp.ms() > now_ms { Stamp::from_ms(now_ms) } else { stamp }
    }

    /// A tombstone is removed a fixed time after this, so it must not lie in the past.
    pub(super) fn tombstone_stamp(self, node: &Strict) -> Stamp {
        node.next_stamp().max(Stamp::from_ms(self.latest_ms.unwrap_or(0)))
    }

    pub(super) fn stamp_for(self, node: &Strict, put: &Put) -> Stamp {
        if matches!(put.op, Op::Delete { .. }) { self.tombstone_stamp(node) } else { self.value_stamp(node) }
    }

    /// Refuses a write that sets a TTL, while the time is in doubt.
    pub(super) fn check(self, put: &Put, before: &Record, after: &Record) -> Result<(), Reason> {
        let times_fields = || {
            put.op
                .edits()
                .is_some_and(|edits| edits.list.iter().any(|edit| matches!(edit.to, EditOp::Expire(_))))
        };
        let times_key = || after.expires_ms().is_some() && after.expires_ms() != before.expires_ms();
        if self.is_in_doubt() && (times_key() || times_fields()) {
            return Err(Reason::Strict(
                "a strict bucket sets no TTL until the clocks of most nodes agree: start the nodes that are down, and see `gramme doctor`".to_owned(),
            ));
        }
        Ok(())
    }
}

/// Gives a node that has just started a moment to learn the time.
pub(super) async fn wait_after_start(node: &Strict) {
    let (env, until) = (&node.env, node.opened_at + UNDECIDED_MAX + Duration::from_secs(1));
    while env.now() < until && env.time_in_doubt().is_some() {
        env.sleep_until(env.now() + Duration::from_millis(20)).await;
    }
}
