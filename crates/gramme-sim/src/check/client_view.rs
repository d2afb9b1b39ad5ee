//! Applies the checkers of `gramme-check` to simulated nodes. Those checkers were written for real processes, and see only the responses
//! that clients got. They know nothing about dots, so this module first replaces each dot with the id of its write.
//!
//! Keys with a TTL and `lww` buckets are skipped, because system clocks decide their contents. Keys with a write that may be lost are excused.
//! A late retry is allowed to reappear if its key was overwritten more often than a record remembers request ids
//! (`docs/protocol.md#retries`).

use crate::check::Writes;
use crate::check::evidence::{Evidence, Violation};
use crate::check::exemption::Exemption;
use crate::check::history::PutOp;
use gramme_check::{Effect, FinalState, History, Key as Number, Kind, Promise, Write, WriteId, judge};
use gramme_core::limits::SPENT_MAX;
use gramme_core::record::Content;
use gramme_core::{Key, RequestId};
use std::collections::{BTreeMap, BTreeSet};

pub const RULE: &str = "told";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let writes = Writes::new(evidence);
    let names: BTreeMap<RequestId, WriteId> =
        evidence.history.puts.iter().map(|op| op.request).zip(1..).collect();
    let overwritten: BTreeSet<&Key> = evidence
        .history
        .puts
        .iter()
        .filter(|op| op.supersedes && !op.is_delete())
        .map(|op| &op.key)
        .collect();
    let is_checkable = |key: &&&Key| !evidence.keys_with_ttl.contains(**key) && !overwritten.contains(**key);
    let keys: Vec<&Key> = writes.by_key.keys().filter(is_checkable).copied().collect();
    let mut history = History::default();
    for (number, key) in (0..).zip(&keys) {
        let ops = writes.for_key(key);
        history.writes.extend(ops.iter().map(|op| to_write(op, number, ops, &writes, &names)));
        history.final_states.insert(number, final_state(evidence, key, &names));
    }
    // When a node reclaims a tombstone, it also drops the request ids of overwritten writes. A late retry of one of them then leaves a
    // false sibling (`docs/protocol.md#retries`).
    let deletes = evidence.history.puts.iter().filter(|op| op.is_delete());
    let mut forgetful: BTreeSet<&Key> = deletes.map(|op| &op.key).collect();
    forgetful.extend(keys.iter().copied().filter(|key| may_forget_retry(writes.for_key(key), &writes)));
    let is_excused = |violation: &gramme_check::Violation| {
        let (key, promise) = (keys[violation.key as usize], violation.promise);
        // If a key has lost a write, the writes that it had replaced are lost with it.
        writes.for_key(key).iter().any(|op| evidence.excuse_loss_of(op.request))
            || evidence.excuse(Exemption::LateRetry, promise == Promise::LateGhost && forgetful.contains(key))
            || evidence.excuse(
                evidence.claims.reason_to_differ(),
                promise == Promise::Resurrected && !evidence.claims.converged,
            )
    };
    judge(&history, 0)
        .into_iter()
        .filter(|violation| !is_excused(violation))
        .map(|violation| {
            let key = keys[violation.key as usize];
            Violation::for_key(
                RULE,
                key,
                format!("{key:?}: {}: {}", violation.promise.as_str(), violation.description),
            )
        })
        .collect()
}

/// Whether some write to a key was tried twice, and was followed by more writes than a record remembers request ids. The record may then
/// have forgotten the write by the time its second attempt arrives, for example through hinted handoff.
fn may_forget_retry(key_writes: &[&PutOp], writes: &Writes<'_>) -> bool {
    let later = |op: &PutOp| key_writes.iter().filter(|by| by.invoked > op.invoked).count();
    key_writes.iter().any(|op| was_tried_twice(op, writes) && later(op) > SPENT_MAX)
}

/// Whether a write may have been applied twice: because its client retried, or because a node forwarded it to a home, got no reply, and
/// then coordinated it itself.
fn was_tried_twice(op: &PutOp, writes: &Writes<'_>) -> bool {
    op.attempts.len() > 1 || writes.dots(op.request).len() > 1
}

fn to_write(
    op: &PutOp,
    key: Number,
    key_writes: &[&PutOp],
    writes: &Writes<'_>,
    names: &BTreeMap<RequestId, WriteId>,
) -> Write {
    let name = |op: &PutOp| names.get(&op.request).copied().unwrap_or_default();
    let was_shown = |other: &&&PutOp| {
        op.request != other.request && writes.dots(other.request).iter().any(|&dot| op.shown.covers(dot))
    };
    let effect = match &op.sent {
        Some(_) => Effect::Replaces(key_writes.iter().filter(was_shown).map(|other| name(other)).collect()),
        None if op.supersedes => Effect::Supersedes,
        None => Effect::Replaces(Vec::new()),
    };
    // An attempt may take effect until its node has finished it, even if the client no longer waits.
    let ended = op.attempts.iter().map(|attempt| attempt.ended.unwrap_or(u64::MAX)).max().unwrap_or(0);
    Write {
        name: name(op),
        client: op.client as u32,
        key,
        kind: Kind::Siblings,
        deletes: op.is_delete(),
        expires: false,
        effect,
        adds: None,
        invoked: op.invoked / 1000,
        returned: op.returned.unwrap_or(u64::MAX).max(ended).div_ceil(1000),
        outcome: op.outcome,
        has_abandoned_attempt: was_tried_twice(op, writes),
    }
}

fn final_state(evidence: &Evidence, key: &Key, names: &BTreeMap<RequestId, WriteId>) -> FinalState {
    // Two copies of a retried write may be on different nodes, or in a hint store that the final record includes. Every reader merges the
    // records and keeps one of the copies, so this function does the same.
    let mut record = evidence.final_record(key);
    record.collapse_retries();
    let live = record.siblings().iter().filter(|sibling| matches!(sibling.content, Content::Value(_)));
    // A sibling that no client wrote gets the id 0, which no real write has.
    let shown = live.map(|sibling| names.get(&sibling.request).copied().unwrap_or_default()).collect();
    FinalState { shown, entries: BTreeMap::new() }
}
