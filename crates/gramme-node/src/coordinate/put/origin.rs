//! Where a put comes from, and what follows from that for its coordinator.

use super::in_time;
use crate::coordinate::Coordinator;
use crate::coordinate::quorums::Majority;
use crate::env::Mono;
use crate::peers::Arrival;
use crate::replica::CommitInfo;
use gramme_core::bucket::{BucketSettings, Mode};
use gramme_wire::{Put, Reason};

#[derive(Clone, Copy)]
pub(crate) enum Origin {
    Client(Arrival),
    /// A client, and the key's first home has just found that no home has a record of the key.
    NewKey(Arrival),
    /// A client whose put depends on the old value, at the key's primary. The shard had resigned this often when the put began.
    Term {
        arrival: Arrival,
        resignations: u64,
    },
    /// A round that holds the key's lock, and has read the key.
    Round(CommitInfo),
}

impl Origin {
    /// See [`Arrival::ticket`].
    pub(in crate::coordinate) fn ticket(self) -> u64 {
        match self {
            Origin::Client(arrival) | Origin::NewKey(arrival) | Origin::Term { arrival, .. } => {
                arrival.ticket
            }
            Origin::Round(_) => 0,
        }
    }

    pub(in crate::coordinate) fn decided(self) -> Option<CommitInfo> {
        if let Origin::Round(decided) = self { Some(decided) } else { None }
    }

    pub(in crate::coordinate) fn is_conditional_in_term(self, put: &Put) -> bool {
        matches!(self, Origin::Term { .. }) && put.expect.is_some()
    }

    pub(in crate::coordinate) fn settings(self, node: &Coordinator, put: &Put) -> BucketSettings {
        let current = node.settings(put.key.bucket());
        if self.decided().is_some() { CommitInfo::settings(current, &put.op) } else { current }
    }

    /// See [`in_time`]. A round's change already has its stamp, so it cannot hide a newer write however late it is.
    pub(in crate::coordinate) fn in_time(self, node: &Coordinator, deadline: Mono) -> Result<(), Reason> {
        match self {
            // Another primary may have changed the key since this one has read it.
            Origin::Term { resignations, .. } if node.locks.resignations.get() != resignations => {
                Err(Reason::Locked)
            }
            Origin::Client(arrival) | Origin::NewKey(arrival) | Origin::Term { arrival, .. } => {
                in_time(node, arrival, deadline)
            }
            Origin::Round(_) => Ok(()),
        }
    }

    pub(in crate::coordinate) fn majority(
        self,
        node: &Coordinator,
        put: &Put,
        settings: &BucketSettings,
    ) -> Majority {
        match self {
            _ if !node.needs_majority(settings, put.w.unwrap_or(settings.w)) => Majority::Unneeded,
            Origin::Round(decided) if decided.needs_majority => Majority::Required,
            _ if self.is_conditional_in_term(put) => Majority::Required,
            _ if settings.mode == Mode::Siblings => Majority::Unneeded,
            _ => Majority::Preferred,
        }
    }
}
