//! Checks the final state of the hash that the field clients change. The hash must have every acknowledged field that nobody removed, and
//! no field that its client read and then removed. It must count each acknowledged addition once. A delete of the whole hash removes what
//! its client had read, and may remove any write that began before the delete ended.

use crate::check::evidence::{Evidence, Violation};
use crate::check::exemption::Exemption;
use crate::workload::fields::{hash, sum_of};
use bytes::Bytes;
use gramme_core::Outcome;
use gramme_core::collection::{EditOp, visible};
use gramme_core::counter::parse_integer;
use std::collections::BTreeMap;

pub const RULE: &str = "fields";

/// The state of a field, as far as its client knows.
#[derive(Clone, Copy, Default)]
struct FieldState {
    set: Option<Outcome>,
    is_single: bool,
    spans_unlinked_regions: bool,
    may_be_cleared: bool,
    removed: Option<Outcome>,
}

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let ops = &evidence.history.fields;
    if ops.is_empty() {
        return Vec::new();
    }
    let fields = visible(&evidence.final_record(&hash()), 0);
    let value_of = |name: &Bytes| fields.as_ref().and_then(|fields| fields.get(name));
    let mut known: BTreeMap<&Bytes, FieldState> = BTreeMap::new();
    let mut violations = Vec::new();
    let cleared_until =
        ops.iter().filter(|op| op.outcome != Outcome::NotApplied).filter_map(|op| op.clears_until).max();
    for (op, edit) in ops.iter().flat_map(|op| op.list.iter().map(move |edit| (op, edit))) {
        let may_be_cleared = cleared_until.is_some_and(|until| op.invoked <= until);
        match edit.to {
            EditOp::Value(_) => {
                let known = known.entry(&edit.name).or_default();
                (known.set, known.is_single, known.may_be_cleared) =
                    (Some(op.outcome), op.is_single, may_be_cleared);
                known.spans_unlinked_regions = op.spans_unlinked_regions;
            }
            EditOp::Remove => {
                let removed = &mut known.entry(&edit.name).or_default().removed;
                *removed = (*removed).max(Some(op.outcome));
            }
            EditOp::Expire(_) => unreachable!("these clients set no TTLs"),
            EditOp::Sum(by) => {
                let name = sum_of(op.client);
                let sum = value_of(&name).and_then(|text| parse_integer(&text)).unwrap_or(0);
                let times = sum / by % 4;
                let (least, most) = range(op.outcome);
                let least = if may_be_cleared { 0 } else { least };
                if !(least..=most).contains(&times) {
                    let text = format!("{by}, which was {}, counts {times} times in {name:?}", op.outcome);
                    violations.push(format!("{text} (request {})", op.request));
                }
            }
        }
    }
    for (name, state) in known {
        let (least, most) = range(state.set.unwrap_or(Outcome::NotApplied));
        let least = if state.removed > Some(Outcome::NotApplied) || state.may_be_cleared { 0 } else { least };
        let is_back = state.removed == Some(Outcome::Applied) && value_of(name).is_some();
        let is_wrongly_back =
            is_back && !evidence.excuse(Exemption::UnlinkedRetry, state.spans_unlinked_regions);
        let most = if is_wrongly_back { 0 } else { most };
        if !(least..=most).contains(&i64::from(value_of(name).is_some())) {
            let removed = state.removed.map_or("never".to_string(), |outcome| outcome.to_string());
            let set = state.set.map_or("never".to_string(), |outcome| outcome.to_string());
            let is_there = if value_of(name).is_some() { "there" } else { "gone" };
            violations
                .push(format!("field {name:?} is {is_there}: its write was {set}, its removal {removed}"));
        }
    }
    violations.into_iter().map(|text| Violation::for_key(RULE, &hash(), text)).collect()
}

/// The minimum and maximum number of times that a change with this outcome may be applied.
pub(super) fn range(outcome: Outcome) -> (i64, i64) {
    match outcome {
        Outcome::NotApplied => (0, 0),
        Outcome::MaybeApplied => (0, 1),
        Outcome::Applied => (1, 1),
    }
}
