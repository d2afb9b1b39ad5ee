//! Checks the keys on which several regions have run Redis commands ([`crate::workload::active_active`]).
//!
//! - All regions end with the same content, in the same order, and with the same TTL.
//! - No reply has a token twice, or one that was never added.
//! - An acknowledged token stays until a drain returns it. In particular, an earlier expiry does not remove it.
//! - A token that was drained or has expired stays gone. Two regions may both drain it.
//! - The latest change of a TTL wins.
//!
//! Parking has one exception (`docs/regions.md#park-a-region`): drained tokens may return if another region has changed the key meanwhile.

use crate::check::evidence::{Evidence, Violation};
use crate::check::exemption::Exemption;
use crate::workload::active_active::{
    Action, FinalState, KeyHistory, NO_EXPIRY, Operation, TIMEOUT_MS, Token,
};
use gramme_core::Outcome;

pub const RULE: &str = "active-active";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let history = &evidence.history.active_active;
    let violation = |key: &KeyHistory| {
        let wrong = judge(evidence, key, history.parked_from_ms)?;
        Some(Violation::for_key(RULE, &key.key(), format!("{} {wrong}", key.name)))
    };
    history.keys.iter().filter_map(violation).collect()
}

fn judge(evidence: &Evidence, key: &KeyHistory, parked_from_ms: Option<u64>) -> Option<String> {
    let states = &key.final_states;
    let Some(Some(state)) = states.first().filter(|first| states.iter().all(|other| other == *first)) else {
        return Some(format!("is unreadable, or differs between the regions: {states:?}"));
    };
    let operations = key.operations.iter().filter(|op| op.outcome != Outcome::NotApplied).collect();
    let rules = Rules { evidence, operations, state, parked_from_ms };
    rules.phantom().or_else(|| rules.lost()).or_else(|| rules.resurrected()).or_else(|| rules.wrong_expiry())
}

struct Rules<'a> {
    evidence: &'a Evidence,
    /// The operations that may have been applied.
    operations: Vec<&'a Operation>,
    state: &'a FinalState,
    parked_from_ms: Option<u64>,
}

impl Rules<'_> {
    fn phantom(&self) -> Option<String> {
        let was_added = |token: Token| {
            self.operations
                .iter()
                .any(|op| [Action::Add(token), Action::AddExpiring(token)].contains(&op.action))
        };
        let is_wrong = |tokens: &&Vec<Token>| {
            tokens.iter().enumerate().any(|(at, token)| !was_added(*token) || tokens[..at].contains(token))
        };
        let tokens =
            self.operations.iter().map(|op| &op.drained).chain([&self.state.tokens]).find(is_wrong)?;
        Some(format!("has shown a token twice, or one that was never added: {tokens:?}"))
    }

    fn lost(&self) -> Option<String> {
        let is_lost = |addition: &&&Operation| {
            let (Action::Add(token), Outcome::Applied) = (addition.action, addition.outcome) else {
                return false;
            };
            let may_have_drained = |op: &&Operation| match (op.action, op.outcome) {
                (Action::Drain, Outcome::MaybeApplied) => addition.invoked_ms < op.returned_ms + TIMEOUT_MS,
                _ => op.drained.contains(&token),
            };
            !self.state.tokens.contains(&token) && !self.operations.iter().any(may_have_drained)
        };
        self.operations.iter().find(is_lost).map(|addition| format!("has lost {addition:?}"))
    }

    fn resurrected(&self) -> Option<String> {
        self.state.tokens.iter().find_map(|&token| {
            let removes = |op: &&&Operation| {
                op.action == Action::AddExpiring(token)
                    || op.drained.contains(&token)
                        && !self.evidence.excuse(Exemption::Parking, self.may_be_undone(op))
            };
            self.operations.iter().find(removes).map(|op| format!("still has the token {token} after {op:?}"))
        })
    }

    /// Whether a parked region may have missed this drain, and changed the key.
    fn may_be_undone(&self, drain: &Operation) -> bool {
        let is_after_cut =
            |op: &Operation| self.parked_from_ms.is_some_and(|at_ms| op.returned_ms + LAG_MS > at_ms);
        is_after_cut(drain) && self.operations.iter().any(|op| op.region != drain.region && is_after_cut(op))
    }

    fn wrong_expiry(&self) -> Option<String> {
        let (mut latest, mut unacknowledged) = (NO_EXPIRY, Vec::new());
        for op in &self.operations {
            match (op.action, op.outcome) {
                (Action::SetExpiry(expiry), Outcome::Applied) => latest = expiry,
                (Action::SetExpiry(expiry), _) => unacknowledged.push(expiry),
                _ => {}
            }
        }
        let FinalState { tokens, expiry } = self.state;
        let is_right = tokens.is_empty() || *expiry == latest || unacknowledged.contains(expiry);
        (!is_right).then(|| format!("expires at {expiry}, but the latest change was to {latest}"))
    }
}

/// The time within which a push reaches another region, even as a straggler.
const LAG_MS: u64 = 1_000;
