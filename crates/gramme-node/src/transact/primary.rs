//! A partition's primary grants the locks of its keys, and stores their changes.
//!
//! ```text
//! grant           grants locks, with the values under them
//! gate            delays a grant for the entries on its keys
//! check           asks other homes whether its copies are current
//! read            reads the values
//! value           builds a grant from a record
//! change_id       gives the changes their ids
//! refusals        finds out what storing a change would refuse
//! apply           stores the changes of a commit
//! fence           stores those whose locks are gone
//! expire          sends the event `expired`
//! evict           evicts keys for a home that is short of space
//! removal_budget  limits the values that these two read at once
//! takeover        becomes the primary of partitions, and hands them over
//! ```

pub(super) mod apply;
pub(super) mod change_id;
pub(super) mod check;
pub(super) mod evict;
pub(super) mod expire;
pub(super) mod fence;
mod gate;
pub(super) mod grant;
mod read;
pub(super) mod refusals;
mod removal_budget;
pub(super) mod takeover;
pub(super) mod value;

use expire::Expiring;
use fence::queue::Fences;
use gramme_core::{NodeId, PartitionId};
use removal_budget::RemovalBudget;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

#[derive(Default)]
pub(super) struct Primary {
    fences: Rc<Fences>,
    /// The partitions for which this node has started a term that is not accepted yet.
    pub(super) candidacies: RefCell<BTreeSet<PartitionId>>,
    /// The members that these terms leave out.
    left_out: RefCell<Vec<NodeId>>,
    expiring: Expiring,
    removals: RemovalBudget,
}
