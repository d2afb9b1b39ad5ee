//! A shard's state about other regions: the requests in flight, the nodes that it has asked, and how far each partition is in sync.
//!
//! None of it is stored. After a restart, a home waits for new reports before it reclaims anything, and compares every partition again.

mod pulls;
mod pushes;
mod remotes;

use crate::env::Mono;
use crate::request::Contacts;
use crate::signal::Signal;
use gramme_core::region::rules::Report;
use gramme_core::{Dot, Frontier, NodeId, PartitionId, RegionId, Seen};
use pulls::Pulls;
use pushes::Pushes;
pub(crate) use remotes::PendingCall;
use remotes::Remotes;
use std::cell::{Cell, Ref, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

/// A node of another region.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Remote {
    pub(crate) region: RegionId,
    pub(crate) address: Rc<str>,
}

/// A node of this region, or of another one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    Member(NodeId),
    Region(Remote),
}

impl From<NodeId> for Source {
    fn from(member: NodeId) -> Source {
        Source::Member(member)
    }
}

#[derive(Default)]
pub(crate) struct RegionLinks {
    /// Whether the background tasks run. They start when the first region appears.
    pub(crate) is_started: Cell<bool>,
    contacts: RefCell<Arc<Contacts>>,
    /// Notified when the contacts change.
    pub(crate) news: Signal,
    pub(crate) remotes: Remotes,
    pub(crate) pulls: Pulls,
    pub(crate) pushes: Pushes,
    partitions: RefCell<PartitionLinks>,
    /// Until when the partitions of other nodes count as filled.
    filled_until: RefCell<BTreeMap<PartitionId, Mono>>,
    /// The time until which each run from another region is remembered, and its id.
    runs: RefCell<BTreeSet<(u64, u64)>>,
}

type PartitionLinks = BTreeMap<(RegionId, PartitionId), PartitionLink>;

impl RegionLinks {
    pub(crate) fn contacts(&self) -> Arc<Contacts> {
        self.contacts.borrow().clone()
    }

    pub(crate) fn set_contacts(&self, contacts: Arc<Contacts>) {
        self.contacts.replace(contacts);
        self.news.notify();
    }

    pub(crate) fn links(&self) -> Ref<'_, PartitionLinks> {
        self.partitions.borrow()
    }

    pub(crate) fn links_mut(&self) -> RefMut<'_, PartitionLinks> {
        self.partitions.borrow_mut()
    }

    /// Ends a pull. After one that has failed, the next asks another of the region's homes.
    pub(crate) fn end_pull(&self, region: RegionId, partition: PartitionId, is_whole: bool) {
        match self.links_mut().get_mut(&(region, partition)) {
            Some(link) if is_whole => link.missed = None,
            Some(link) => link.turn += 1,
            None => {}
        }
        self.pulls.end(partition);
    }

    pub(crate) fn is_filled(&self, partition: PartitionId, now: Mono) -> bool {
        self.filled_until.borrow().get(&partition).is_some_and(|&until| now < until)
    }

    pub(crate) fn mark_filled(&self, partition: PartitionId, until: Mono) {
        self.filled_until.borrow_mut().insert(partition, until);
    }

    /// Remembers a run from another region, and returns whether it is new.
    pub(crate) fn remember_run(&self, id: u64, until_ms: u64, now_ms: u64) -> bool {
        let mut runs = self.runs.borrow_mut();
        while runs.first().is_some_and(|&(until_ms, _)| until_ms < now_ms) {
            runs.pop_first();
        }
        runs.insert((until_ms, id))
    }
}

/// How far one partition is in sync with one region.
#[derive(Default)]
pub(crate) struct PartitionLink {
    /// The digest of the region's last report, or 0 if there is none.
    pub(crate) digest: u64,
    /// What the region's homes have seen, if this home may rely on that for reclaiming.
    pub(crate) homes: Option<Report>,
    /// These four are from the last [`gramme_wire::PartitionReport`].
    pub(crate) seen: Seen,
    pub(crate) frontier: Frontier,
    pub(crate) behind: Vec<RegionId>,
    pub(crate) closed: u64,
    /// The regions that the region had linked at that time.
    pub(crate) linked: Vec<RegionId>,
    pub(crate) postponed: Option<Postponed>,
    /// Which of the region's homes to ask first. It advances when a home cannot answer.
    pub(crate) turn: usize,
    /// [`crate::request::Contact::since`] at the time of the last report. If it differs, the link has been down since.
    pub(crate) contact_since: Option<Mono>,
    pub(crate) missed: Option<Missed>,
    /// What this home had seen when the link came up, until the region has seen that too.
    pub(crate) backlog: Option<Seen>,
    /// When the oldest write was made whose push has failed, and the latest such write. Cleared once the region has pulled them.
    pub(crate) unpushed: Option<(Mono, Dot)>,
}

/// A verification that has covered this region's values, but not yet those of a third region.
pub(crate) struct Postponed {
    /// The home has the effects of all writes below this frontier, but may not count them as seen.
    pub(crate) frontier: Frontier,
    pub(crate) third: RegionId,
    /// The earliest time for another attempt.
    pub(crate) retry_at: Mono,
}

/// Writes that a region has reported, and that this home lacks.
pub(crate) struct Missed {
    /// The seen clock in that report.
    pub(crate) seen: Seen,
    /// Whether the writes cannot be in flight any more, so that only a pull brings them.
    pub(crate) is_overdue: bool,
    /// How many of them were lacking in the last round.
    pub(crate) count: u64,
    /// For how many rounds the home that should pull them seems to have pulled nothing.
    pub(crate) stalled_rounds: usize,
}
