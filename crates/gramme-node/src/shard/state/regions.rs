//! A shard's state about other regions: the requests in flight, the nodes that it has asked, and how far each partition is in sync.
//!
//! None of it is stored. After a restart, a home waits for new reports before it reclaims anything, and compares every partition again.

use crate::env::Mono;
use crate::request::Contacts;
use crate::signal::Signal;
use gramme_core::region::catch_up::Pace;
use gramme_core::region::rules::Report;
use gramme_core::{Dot, Frontier, NodeId, PartitionId, RegionId, Seen};
use gramme_wire::PeerReply;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A node of another region.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Remote {
    pub(crate) region: RegionId,
    pub(crate) address: Rc<str>,
}

/// The node from which a record came.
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
    pub(crate) contacts: RefCell<Arc<Contacts>>,
    /// Notified when the contacts change.
    pub(crate) news: Signal,
    /// The requests that wait for a reply, by correlation id.
    pub(crate) calls: RefCell<BTreeMap<u64, Rc<PendingCall>>>,
    pub(crate) nodes: RefCell<BTreeMap<Rc<str>, RemoteNode>>,
    pub(crate) partitions: RefCell<BTreeMap<(RegionId, PartitionId), PartitionLink>>,
    /// The partitions that should be pulled, and those that are being pulled. A partition is pulled from one region at a time, since the
    /// next often has the same writes.
    pub(crate) wanted: RefCell<BTreeSet<(PartitionId, RegionId)>>,
    pub(crate) pulling: RefCell<BTreeSet<PartitionId>>,
    /// When the bandwidth limit allows the next page of a pull.
    pub(crate) next_page_at: Cell<Mono>,
    /// Until when this shard counts as catching up.
    pub(crate) catching_up_until: Cell<Mono>,
    pub(crate) pace: RefCell<Pace>,
    /// Until when the partitions of other nodes count as filled.
    pub(crate) filled_until: RefCell<BTreeMap<PartitionId, Mono>>,
    pub(crate) pushes: RefCell<BTreeMap<RegionId, Pushes>>,
    /// The expiry time and the id of each run that another region has sent, until it expires.
    pub(crate) runs: RefCell<BTreeSet<(u64, u64)>>,
}

#[derive(Default)]
pub(crate) struct PendingCall {
    pub(crate) reply: Cell<Option<PeerReply>>,
    pub(crate) replied: Signal,
}

/// What this shard has learned about a node of another region.
#[derive(Clone, Copy, Default)]
pub(crate) struct RemoteNode {
    /// How many shards the node has, or 0 if it has not said.
    pub(crate) shards: u8,
    /// Until when other homes are preferred, because a request has failed.
    pub(crate) avoided_until: Mono,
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

/// The pushes from one shard to one region.
#[derive(Default)]
pub(crate) struct Pushes {
    /// For each unconfirmed push, by number: when its first write was made.
    pub(crate) unconfirmed: BTreeMap<u64, Mono>,
    pub(crate) unconfirmed_bytes: u64,
    pub(crate) next_number: u64,
    /// When the last push was confirmed, and how long that took.
    pub(crate) last_confirmed: (Mono, Duration),
}
