//! Checks that the number of siblings is bounded by the number of unreconciled writes. Each write leaves at most one sibling, however often
//! it was retried. A client that writes again with the context of its last response replaces its own last write.

use crate::check::evidence::{Evidence, Violation, describe};
use crate::check::exemption::Exemption;
use gramme_core::RequestId;
use std::collections::BTreeSet;

pub const RULE: &str = "siblings";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (place, key, record) in evidence.observations() {
        let mut writes: BTreeSet<(RequestId, u64)> = BTreeSet::new();
        if let Some(twin) = record.siblings().iter().find(|s| !writes.insert((s.request, s.checksum)))
            && !evidence.excuse(Exemption::ChangeStoredTwice, record.is_crdt())
        {
            let text =
                format!("{place} shows request {} of {key:?} twice: {}", twin.request, describe(record));
            violations.push(Violation::for_key(RULE, key, text));
        }
    }
    violations
}
