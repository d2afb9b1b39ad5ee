//! The rules of the list or stream that [`crate::workload::queue`] uses as a queue.
//!
//! - No item is popped twice, and no stream id is assigned twice. This always holds per coordinator, and it holds cluster-wide until the
//!   first fault.
//! - Until the first fault, a pop from the front takes the first item, and a pop from the back takes the last.
//! - At the end, the queue has every acknowledged item that nobody popped, and none that was popped or refused.
//!
//! An item that a second node may have coordinated is exempt from both rules about pops, since a pop may see only one of its two copies.

use crate::check::evidence::{Evidence, Violation};
use crate::check::exemption::Exemption;
use crate::workload::queue::{QueueAction, QueueOp, queue_key};
use gramme_core::Outcome;
use gramme_core::collection::visible;

pub const RULE: &str = "queue";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let ops = &evidence.history.queue;
    let queue = visible(&evidence.final_record(&queue_key()), 0);
    let (pops, additions): (Vec<&QueueOp>, Vec<&QueueOp>) = ops.iter().partition(|op| op.is_pop());
    let rules = Rules { evidence, pops, additions };
    let mut violations = Vec::new();
    for &item in &rules.additions {
        let stored = queue.as_ref().and_then(|queue| queue.get(&item.name));
        violations.extend(rules.popped_twice(item));
        violations.extend(rules.id_given_twice(item));
        violations.extend(rules.overtaken(item));
        violations.extend(rules.wrong_at_end(item, stored.as_deref()));
    }
    violations.into_iter().map(|text| Violation::for_key(RULE, &queue_key(), text)).collect()
}

struct Rules<'e> {
    evidence: &'e Evidence,
    pops: Vec<&'e QueueOp>,
    additions: Vec<&'e QueueOp>,
}

impl Rules<'_> {
    fn popped_twice(&self, item: &QueueOp) -> Option<String> {
        let pops: Vec<&QueueOp> = self.pops_of(item).filter(|pop| pop.value == item.value).collect();
        let mut pairs = pops.iter().enumerate().flat_map(|(at, a)| pops[..at].iter().map(move |b| (b, a)));
        let (first, second) =
            pairs.find(|(a, b)| self.exclude_each_other(a, b) && !self.excuse_copy(item))?;
        Some(format!("{} and {} both succeeded", describe(first), describe(second)))
    }

    fn id_given_twice(&self, item: &QueueOp) -> Option<String> {
        let earlier = |other: &&QueueOp| other.value < item.value && self.exclude_each_other(item, other);
        let other = self.with_same_name(item).find(earlier)?;
        Some(format!("{} and {} got the same id", describe(other), describe(item)))
    }

    /// Finds a pop that skipped this item, although its coordinator must have read it.
    fn overtaken(&self, item: &QueueOp) -> Option<String> {
        let is_at_majority = item.homes > self.evidence.layout.n() / 2;
        let passes = |pop: &&&QueueOp| {
            let is_nearer =
                if pop.action == QueueAction::PopFront { item.name < pop.name } else { item.name > pop.name };
            let is_there =
                item.returned < pop.invoked && self.pops_of(item).all(|own| own.invoked > pop.returned);
            is_at_majority && is_nearer && is_there && pop.outcome == Outcome::Applied && self.is_healthy(pop)
        };
        let pop = self.pops.iter().find(passes)?;
        Some(format!("{} skipped {}", describe(pop), describe(item)))
    }

    fn wrong_at_end(&self, item: &QueueOp, stored: Option<&[u8]>) -> Option<String> {
        let is_there = stored == Some(&item.value[..]);
        let is_popped =
            self.pops_of(item).any(|pop| pop.value == item.value && pop.outcome == Outcome::Applied);
        // If two coordinators gave two entries the same id, only one is visible.
        let is_hidden = stored.is_some() && self.with_same_name(item).next().is_some();
        let what = match item.outcome {
            Outcome::NotApplied if is_there => "is in the queue",
            Outcome::Applied if is_there && is_popped && !self.excuse_copy(item) => {
                "was popped, but reappeared"
            }
            Outcome::Applied
                if !is_there
                    && self.pops_of(item).next().is_none()
                    && !self.evidence.excuse(Exemption::ConditionAtTwoNodes, is_hidden) =>
            {
                "is lost"
            }
            _ => return None,
        };
        Some(format!("{} {what}", describe(item)))
    }

    /// Returns the pops of the item's name that may have been applied.
    fn pops_of(&self, item: &QueueOp) -> impl Iterator<Item = &QueueOp> {
        self.pops.iter().copied().filter(|pop| pop.name == item.name && pop.outcome != Outcome::NotApplied)
    }

    /// Returns the other additions under the item's name that may have been applied.
    fn with_same_name(&self, item: &QueueOp) -> impl Iterator<Item = &QueueOp> {
        let additions = self.additions.iter().copied().filter(|other| other.outcome != Outcome::NotApplied);
        additions.filter(|other| other.name == item.name && other.value != item.value)
    }

    /// Whether both writes succeeded although their conditions should exclude each other, because they had the same coordinator or the
    /// cluster was healthy.
    fn exclude_each_other(&self, a: &QueueOp, b: &QueueOp) -> bool {
        let both_applied = a.outcome == Outcome::Applied && b.outcome == Outcome::Applied;
        let same_coordinator = a.coordinator.is_some() && a.coordinator == b.coordinator;
        let is_checked_twice = !(same_coordinator || self.is_healthy(a) && self.is_healthy(b));
        both_applied && !self.evidence.excuse(Exemption::ConditionAtTwoNodes, is_checked_twice)
    }

    /// Whether an item may have a second copy that its pop did not see. Each coordinator may give a stream's entry another id.
    fn excuse_copy(&self, item: &QueueOp) -> bool {
        let may_be_doubled = item.action == QueueAction::Append && !item.has_one_coordinator;
        self.evidence.excuse(Exemption::TwoCoordinators, may_be_doubled)
    }

    /// Whether the key had a single first home. Each region has its own.
    fn is_healthy(&self, op: &QueueOp) -> bool {
        !self.evidence.claims.has_regions && op.returned < self.evidence.claims.healthy_until
    }
}

/// Describes a write for reports.
pub fn describe(op: &QueueOp) -> String {
    let value = String::from_utf8_lossy(&op.value);
    format!("{:?} of {value} at {} ms ({})", op.action, op.invoked / 1_000_000, op.outcome)
}
