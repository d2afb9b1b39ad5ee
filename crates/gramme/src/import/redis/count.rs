//! What became of the keys of a server.

use crate::failure::Failure;
use crate::import::reasons::Reasons;
use crate::output::{counted, grouped, print_json, print_line};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Count {
    pub(super) keys: u64,
    pub(super) has_streams: bool,
    brought: u64,
    same: u64,
    kept: u64,
    deleted: u64,
    reasons: Reasons,
    kept_keys: BTreeMap<String, Json>,
    pub(super) remarks: Vec<String>,
}

impl Count {
    pub(super) fn fail(&mut self, reason: String) {
        self.reasons.add(reason);
    }

    pub(super) fn take(&mut self, told: &Json, count: u64, deletes: bool) {
        let number = |name: &str| told[name].as_u64().unwrap_or(0);
        let (changed, kept, failures) = (number("changed"), number("kept"), number("failures"));
        let name =
            |row: &Json| row["key"].as_str().or(row["key_base64"].as_str()).unwrap_or_default().to_owned();
        for row in told["failed"].as_array().into_iter().flatten() {
            self.fail(format!("{:?}: {}", name(row), row["problem"]["detail"].as_str().unwrap_or_default()));
        }
        self.reasons.failed += failures.saturating_sub(told["failed"].as_array().map_or(0, Vec::len) as u64);
        if deletes {
            self.deleted += changed;
            return;
        }
        self.brought += changed;
        self.kept += kept;
        self.same += count.saturating_sub(changed + kept + failures);
        for row in told["kept_keys"].as_array().into_iter().flatten().take(NAMED_MAX) {
            if self.kept_keys.len() < NAMED_MAX {
                self.kept_keys.insert(name(row), row.clone());
            }
        }
    }

    /// Prints what became of the keys. Fails if one could not be brought.
    pub(super) fn tell(&self, place: &str, seconds: f64, is_json: bool) -> Result<(), Failure> {
        if is_json {
            print_json(&json!({
                "keys": self.keys,
                "brought": self.brought,
                "same": self.same,
                "kept": self.kept,
                "kept_keys": self.kept_keys.values().collect::<Vec<_>>(),
                "deleted": self.deleted,
                "failed": self.reasons.failed,
                "reasons": self.reasons.first,
                "remarks": self.remarks,
                "seconds": seconds,
            }))?;
        } else {
            let keys = counted(self.keys, "key", "keys");
            let (brought, same, deleted) = (grouped(self.brought), grouped(self.same), grouped(self.deleted));
            print_line(&format!(
                "{keys} {place}: {brought} brought, {same} the same as before, {deleted} deleted here, in {seconds:.1} s"
            ))?;
            if self.kept > 0 {
                let some: Vec<String> = self.kept_keys.keys().map(|key| format!("{key:?}")).collect();
                let kept = counted(self.kept, "key differs", "keys differ");
                eprintln!("{kept} and stayed, since somebody has written them here: {}", some.join(", "));
            }
            self.remarks.iter().for_each(|line| eprintln!("{line}"));
            self.reasons.print();
        }
        match self.reasons.failed {
            0 => Ok(()),
            failed => Err(Failure::failed(format!("not brought: {}", counted(failed, "key", "keys")))),
        }
    }
}

/// How many keys are named that stayed as they are.
const NAMED_MAX: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_could_not_be_deleted_is_named() {
        let mut count = Count::default();
        let failed = json!([{ "key": "old", "problem": { "detail": "too few nodes answered" } }]);
        count.take(&json!({ "changed": 2, "kept": 5, "failures": 1, "failed": failed }), 8, true);
        assert_eq!((count.deleted, count.kept, count.reasons.failed), (2, 0, 1));
        assert_eq!(count.reasons.first, ["\"old\": too few nodes answered"]);
    }
}
