//! What every member does so that a lost executor or primary tears no commit.
//!
//! ```text
//! kept       finishes the commits of an executor that is lost
//! orphans    asks for those commits while their locks last
//! votes      decides whether a proposal is finished or withdrawn
//! deposed    keeps a deposed primary from succeeding
//! deadlines  timeouts, and peers that are lost or return
//! ```

pub(super) mod deadlines;
pub(super) mod deposed;
pub(super) mod kept;
pub(super) mod orphans;
pub(super) mod votes;

use crate::env::Mono;
use gramme_core::locks::{Address, Owner};
use gramme_core::terms::Term;
use gramme_core::{NodeId, PartitionId};
use gramme_wire::transact::Commit;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use votes::state::Votes;

pub(super) struct Failover {
    /// Possibly unfinished commits of other nodes, by executor and round, with their arrival times.
    kept: RefCell<BTreeMap<(Address, u64), (Mono, Commit)>>,
    /// The rounds whose kept changes this shard is resending, each with the number of a mailbox for the replies.
    resending: RefCell<BTreeSet<(Owner, u64)>>,
    pub(super) votes: RefCell<Votes>,
    /// The possible primaries that were lost when this node accepted a term.
    deposed: RefCell<BTreeMap<NodeId, Deposed>>,
}

impl Failover {
    pub(super) fn new(now: Mono) -> Failover {
        Failover {
            kept: RefCell::default(),
            resending: RefCell::default(),
            votes: RefCell::new(Votes::new(now)),
            deposed: RefCell::default(),
        }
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
