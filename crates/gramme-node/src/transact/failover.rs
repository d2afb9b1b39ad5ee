//! What every member does so that the commands of a lost executor or primary take effect once.
//!
//! ```text
//! orphans    asks the doors for the proposals of a lost executor, while their locks last
//! votes      decides whether a proposal is finished or withdrawn
//! deposed    keeps a deposed primary from succeeding
//! deadlines  timeouts, and peers that are lost or return
//! ```

pub(super) mod deadlines;
pub(super) mod deposed;
pub(super) mod orphans;
pub(super) mod votes;

use crate::env::Mono;
use gramme_core::terms::Term;
use gramme_core::{NodeId, PartitionId};
use std::cell::RefCell;
use std::collections::BTreeMap;
use votes::state::Votes;

pub(super) struct Failover {
    pub(super) votes: RefCell<Votes>,
    /// The possible primaries that were lost when this node accepted a term.
    deposed: RefCell<BTreeMap<NodeId, Deposed>>,
}

impl Failover {
    pub(super) fn new(now: Mono) -> Failover {
        Failover { votes: RefCell::new(Votes::new(now)), deposed: RefCell::default() }
    }
}

/// The terms that have started without one node.
#[derive(Default)]
struct Deposed {
    /// Those of which the node may not know yet.
    unconfirmed: BTreeMap<PartitionId, Term>,
    /// How many there have been.
    count: u64,
}
