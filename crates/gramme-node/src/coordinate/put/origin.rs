//! Where a put comes from, and what follows from that for its coordinator.

use super::in_time;
use crate::coordinate::Coordinator;
use crate::env::Mono;
use crate::peers::Arrival;
use crate::replica::CommitInfo;
use gramme_core::bucket::BucketSettings;
use gramme_wire::{Put, Reason};

#[derive(Clone, Copy)]
pub(crate) enum Origin {
    Client(Arrival),
    /// A client, and the key's first home has just found that no home has a record of the key.
    NewKey(Arrival),
    /// A round that holds the key's lock, and has read the key.
    Round(CommitInfo),
}

impl Origin {
    pub(in crate::coordinate) fn decided(self) -> Option<CommitInfo> {
        if let Origin::Round(decided) = self { Some(decided) } else { None }
    }

    pub(in crate::coordinate) fn settings(self, node: &Coordinator, put: &Put) -> BucketSettings {
        let current = node.settings(put.key.bucket());
        if self.decided().is_some() { CommitInfo::settings(current, &put.op) } else { current }
    }

    /// See [`in_time`]. A round's change already has its stamp, so it cannot hide a newer write however late it is.
    pub(in crate::coordinate) fn in_time(self, node: &Coordinator, deadline: Mono) -> Result<(), Reason> {
        match self {
            Origin::Client(arrival) | Origin::NewKey(arrival) => in_time(node, arrival, deadline),
            Origin::Round(_) => Ok(()),
        }
    }
}
