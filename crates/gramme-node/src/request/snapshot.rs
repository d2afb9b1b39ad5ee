//! The requests that take and read a snapshot of the cluster.

use super::{CopyPage, ListPage, Request};
use gramme_core::history::WriteHistory;
use gramme_wire::snapshot::Follow;
use std::time::Duration;

/// Any node that has taken part in a snapshot can read it, given its id.
#[derive(Clone, Debug)]
pub enum SnapshotCall {
    /// Take a snapshot. The node makes attempts until the call's timeout, and then declines with the last reason.
    Take(Option<Follow>),
    Copy(u64, CopyPage),
    /// Like `Copy`, but only the keys that may have changed since the follower's previous snapshot. One that is gone has an empty record.
    CopyChanges(u64, CopyPage),
    List(u64, ListPage),
    Close(u64),
    /// Report which writes the cluster has had. It needs no snapshot.
    History,
}

#[derive(Clone, Debug)]
pub struct History {
    /// What the reachable nodes have seen, and the logs of this region's strict buckets.
    pub held: WriteHistory,
    /// The entries of strict buckets' earlier groups that have survived a recovery, or were deleted before a conversion.
    pub former: WriteHistory,
}

#[derive(Clone, Copy, Debug)]
pub struct Snapshot {
    pub id: u64,
    /// Its moment by cluster time, in milliseconds since 1970.
    pub time_ms: u64,
    /// For how long it has delayed writes, at most.
    pub hold: Duration,
    /// Whether [`SnapshotCall::CopyChanges`] works.
    pub has_changes: bool,
}

impl From<SnapshotCall> for Request {
    fn from(call: SnapshotCall) -> Request {
        Request::Snapshot(Box::new(call))
    }
}
