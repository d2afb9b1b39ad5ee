//! How the recurring background tasks of a shard have fared.

use crate::env::Mono;
use gramme_core::PartitionId;
use std::cell::{Ref, RefCell};
use std::collections::BTreeMap;

/// The outcomes of each task, by its name.
#[derive(Default)]
pub(crate) struct Outcomes(RefCell<BTreeMap<&'static str, TaskOutcomes>>);

#[derive(Default)]
pub(crate) struct TaskOutcomes {
    pub(crate) succeeded_at: Option<Mono>,
    /// The partitions for which the task has failed the last time, each with the error.
    pub(crate) errors: BTreeMap<PartitionId, String>,
}

impl Outcomes {
    pub(crate) fn record(
        &self,
        task: &'static str,
        partition: PartitionId,
        result: Result<(), String>,
        now: Mono,
    ) {
        let mut all = self.0.borrow_mut();
        let outcomes = all.entry(task).or_default();
        match result {
            Ok(()) => {
                outcomes.succeeded_at = Some(now);
                outcomes.errors.remove(&partition);
            }
            Err(error) => _ = outcomes.errors.insert(partition, error),
        }
    }

    pub(crate) fn all(&self) -> Ref<'_, BTreeMap<&'static str, TaskOutcomes>> {
        self.0.borrow()
    }
}
