//! How the recurring background tasks of a shard have fared.

use crate::env::Mono;
use gramme_core::PartitionId;
use std::cell::{Ref, RefCell, RefMut};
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
    pub(crate) fn for_task(&self, task: &'static str) -> RefMut<'_, TaskOutcomes> {
        RefMut::map(self.0.borrow_mut(), |all| all.entry(task).or_default())
    }

    pub(crate) fn all(&self) -> Ref<'_, BTreeMap<&'static str, TaskOutcomes>> {
        self.0.borrow()
    }
}
