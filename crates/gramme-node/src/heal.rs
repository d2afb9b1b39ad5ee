//! Background repair and cleanup, which keeps a node's replicas complete and in sync with the other homes.
//!
//! ```text
//! exchange        anti-entropy: homes compare seen clocks, and pull the writes that they lack
//! handoff         hinted handoff: a fallback delivers its hints to the homes
//! hint_holders    homes find out which fallbacks still have hints, which block reclaiming
//! trees           homes compare Merkle trees
//! scrub           rereads all rows, to find damage
//! repair_row      repairs unreadable rows from the other nodes
//! reclaim         removes tombstones and expired values that every home has seen
//! expiry          replaces expired values that cannot be reclaimed with tombstones
//! evict           evicts the least recently used keys of caches when memory or disk space runs short
//! merge_siblings  merges the siblings of a large collection into one
//! closing         closes the holes that crashes leave in seen clocks, which block reclaiming
//! regions         exchanges records and reports with other regions
//! runner          runs the recurring tasks of all these, and keeps their results
//! ```

pub(crate) mod closing;
pub(crate) mod evict;
pub(crate) mod exchange;
pub(crate) mod expiry;
pub(crate) mod handoff;
pub(crate) mod hint_holders;
pub(crate) mod merge_siblings;
pub(crate) mod reclaim;
pub(crate) mod regions;
pub(crate) mod repair_row;
mod retention;
pub(crate) mod runner;
mod scrub;
pub(crate) mod trees;

use crate::request::Verify;
use crate::shard::layer;
use crate::snapshot::Snapshots;
use closing::holes::Holes;
use exchange::state::Exchange;
use exchange::transfers::Transfers;
use runner::Outcomes;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use trees::queue::Audits;

layer! {
    /// A shard that repairs and cleans up in the background.
    pub struct Healer(HealerState {
        below: Snapshots,
        pub(crate) exchange: Exchange,
        /// The partitions that wait to be compared with peers.
        audits: Audits,
        /// The running verification, or else the most recent one.
        verify: RefCell<Option<Verify>>,
        pub(crate) holes: Holes,
        outcomes: Outcomes,
        pub(crate) transfers: Transfers,
        /// Whether the shard is switching to new layouts. Meanwhile it may be neither a home nor a former home of a partition.
        pub(crate) opens_homes: Cell<bool>,
    });
}

impl Healer {
    /// Whether the shard may store the journal of its Merkle trees, and lists of missed keys.
    fn keeps_journals(&self) -> bool {
        !self.env.engine().is_volatile()
    }

    pub(crate) fn new(below: Snapshots) -> Healer {
        let (exchange, audits, verify, holes, outcomes, transfers, opens_homes) = Default::default();
        Healer(Rc::new(HealerState {
            below,
            exchange,
            audits,
            verify,
            holes,
            outcomes,
            transfers,
            opens_homes,
        }))
    }
}
