//! Checks the clients of [`crate::workload::flush`], by what reads have shown and by what the homes hold in the end.
//!
//! - An acknowledged write stays, unless a flush or a delete of its key ended after it began.
//! - A write that was acknowledged before a successful flush or delete is gone, and a refused one never shows.
//! - A batch creates no key that has a value.
//!
//! A removed write is excused in three cases: it had two coordinators; it is a field of a hash that another write may have carried past the
//! removal; or an earlier removal has failed, and hid the write from the successful one although it had reached a single home.

use crate::check::evidence::{Evidence, Violation};
use crate::check::exemption::Exemption;
use crate::workload::flush::{FlushHistory, HASHES, Removal, Write, numbers_in};
use gramme_core::Outcome;
use std::collections::BTreeSet;
use std::ops::Range;

pub const RULE: &str = "flush";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let history = &evidence.history.flush;
    let judge = |write: &Write| {
        let partition = evidence.partition_of(&write.key);
        let concerns = |removal: &&Removal| {
            (removal.bucket, removal.partition) == (write.key.bucket(), partition)
                && removal.key.as_ref().is_none_or(|key| *key == write.key)
                && removal.span.end > write.span.start
        };
        let fate =
            Fate { evidence, history, write, removals: history.removals.iter().filter(concerns).collect() };
        let stored = numbers_in(&write.key, &evidence.final_record(&write.key));
        let mut reads = history.reads.iter().filter(|read| read.key == write.key);
        let wrong = reads.find_map(|read| fate.wrong(&read.numbers, &read.span, true));
        let wrong = wrong.or_else(|| fate.wrong(&stored, &(u64::MAX..u64::MAX), evidence.claims.disk_lost));
        Some(Violation::for_key(RULE, &write.key, format!("{write:?} {}", wrong.or_else(|| fate.ignored())?)))
    };
    history.writes.iter().filter_map(judge).collect()
}

/// A write, and the removals of its key that ended after it began.
struct Fate<'h> {
    evidence: &'h Evidence,
    history: &'h FlushHistory,
    write: &'h Write,
    removals: Vec<&'h Removal>,
}

impl Fate<'_> {
    /// Says what is wrong if the key has these numbers at this time. `may_miss_a_home` is whether what only one home knows may not show.
    fn wrong(&self, numbers: &BTreeSet<u64>, span: &Range<u64>, may_miss_a_home: bool) -> Option<String> {
        if !numbers.contains(&self.write.number) {
            return self.must_show(span).then(|| format!("is missing at {span:?}"));
        }
        if self.write.outcome == Outcome::NotApplied {
            return Some(format!("shows at {span:?}"));
        }
        let has_removed = |removal: &&&Removal| {
            let follows_failure =
                self.removals.iter().any(|other| !other.has_succeeded && other.span.start < removal.span.end);
            removal.has_succeeded
                && self.write.span.end < removal.span.start
                && removal.span.end < span.start
                && !self.evidence.excuse(Exemption::TwoCoordinators, self.write.is_retried)
                && !self.evidence.excuse(Exemption::CarriedPastFlush, self.is_carried_past(removal))
                && !self.evidence.excuse(Exemption::AfterFailedFlush, follows_failure && may_miss_a_home)
        };
        let is_certain = self.write.outcome == Outcome::Applied;
        let removal = self.removals.iter().filter(|_| is_certain).find(has_removed)?;
        Some(format!("is back at {span:?}, after {removal:?}"))
    }

    fn must_show(&self, span: &Range<u64>) -> bool {
        self.write.outcome == Outcome::Applied
            && self.write.span.end < span.start
            && self.removals.iter().all(|removal| removal.span.start > span.end)
    }

    /// Whether another change of the same hash may have been built on its state from before the removal, and stored after it.
    fn is_carried_past(&self, removal: &Removal) -> bool {
        let may_carry = |other: &Write| match other.outcome {
            Outcome::Applied => other.span.end > removal.span.start,
            Outcome::MaybeApplied => true,
            Outcome::NotApplied => false,
        };
        self.write.key.bucket() == HASHES
            && self.others().any(|other| other.span.start < removal.span.end && may_carry(other))
    }

    /// Finds a batch that has created the key although it had this write's value.
    fn ignored(&self) -> Option<String> {
        let created = self
            .others()
            .find(|other| self.history.created.contains(&other.number) && self.must_show(&other.span))?;
        Some(format!("was ignored by {created:?}"))
    }

    fn others(&self) -> impl Iterator<Item = &Write> {
        self.history
            .writes
            .iter()
            .filter(|other| other.key == self.write.key && other.number != self.write.number)
    }
}
