//! Checks listings. Each page is sorted, begins after the requested key, and has no duplicates. The final listing has exactly the keys for
//! which a read returns a value.

use crate::check::evidence::{Evidence, Violation};
use crate::check::exemption::Exemption;
use bytes::Bytes;
use gramme_core::{Content, Key, Sibling, View};
use std::collections::BTreeSet;

pub const RULE: &str = "lists";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut report = |text: String| violations.push(Violation::new(RULE, text));
    for list in &evidence.history.lists {
        let keys: Vec<&Bytes> = list.entries.iter().flatten().map(|(key, _)| key).collect();
        let ascends = keys.windows(2).all(|pair| pair[0] < pair[1]);
        let begins = list.after.as_ref().is_none_or(|after| keys.first().is_none_or(|first| *first > after));
        if !ascends || !begins {
            report(format!("a page of {} after {:?} is out of order: {keys:?}", list.bucket, list.after));
        }
    }
    for (bucket, listed) in &evidence.listed {
        let Some(listed) = listed else {
            report(format!("with all faults healed bucket {bucket} cannot be listed"));
            continue;
        };
        let listed: BTreeSet<&Bytes> = listed.iter().collect();
        let keys: BTreeSet<&Key> = evidence.dumps.iter().flat_map(|dump| dump.data.keys()).collect();
        for key in
            keys.into_iter().filter(|key| key.bucket() == bucket && !evidence.keys_with_ttl.contains(*key))
        {
            let record = evidence.final_record(key);
            // As in a read, the siblings of a collection are merged first, which may leave nothing.
            let mut resolved = record.clone();
            resolved.resolve(0);
            let has_value =
                !matches!(resolved.view(evidence.mode_of(bucket), 0), View::Missing | View::Deleted);
            // If a record has a tombstone beside a value, its homes may remove the tombstone at different times. If the tombstone was the
            // last write, the response then depends on which homes are queried.
            let tombstone = |s: &Sibling| s.content == Content::Tombstone;
            let is_mixed =
                record.siblings().iter().any(tombstone) && !record.siblings().iter().all(tombstone);
            if has_value != listed.contains(&Bytes::copy_from_slice(key.key()))
                && !evidence.excuse(Exemption::TombstoneBesideValue, is_mixed)
                && !evidence.excuse(Exemption::OnlyInHints, evidence.claims.hints_count)
            {
                report(format!(
                    "the list of {bucket} is wrong about {key:?}: it {}",
                    if has_value { "lacks it" } else { "has it" }
                ));
            }
        }
    }
    violations
}
