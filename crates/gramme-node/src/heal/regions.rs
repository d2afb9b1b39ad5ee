//! Keeps this region's records in sync with those of the linked regions (`docs/protocol/regions.md`; [`gramme_core::region::rules`] has the
//! rules). No client request waits for another region, unless it asks to, or this region is still filling.
//!
//! ```text
//! push      coordinators send their writes in batches. A batch that fails is dropped, since a pull finds its writes
//!           (`overwritten`: the writes that a later one has replaced before their push)
//! compare   homes ask the other regions what they have seen. That tells them what to pull, and what they may forget
//! pull      the first healthy home pulls what its region has missed; the other homes get that by anti-entropy
//!           (`pace`: slowly enough for the clients)
//! verify    before such a pull, a home that may have missed forgotten deletes finds out which of its values they deleted
//! third     extends that check to the values of other regions, which will take over the home's seen clock
//! audit     finds the values that another region counts as seen, but lacks
//! requests  the reads and writes of clients that need another region
//! fill      a new region asks the others before it says "not found"
//! status    reports lag and backlog
//! ```
//!
//! Except in an audit, records cross without a frontier, like those of a backup. So a region never accepts a value that it knows to be deleted.

pub(crate) mod audit;
pub(crate) mod compare;
pub(crate) mod fill;
pub(crate) mod overwritten;
pub(crate) mod pace;
mod pull;
pub(crate) mod push;
pub(crate) mod requests;
pub(crate) mod status;
mod third;
pub(crate) mod verify;

use crate::heal::Healer;
use crate::replica::Replica;
use crate::request::Health;
use gramme_core::region::rules::Report;
use gramme_core::{NodeId, PartitionId};
use gramme_wire::{PeerReply, RegionReply};
use std::rc::Rc;

/// Adds the last reports of all linked regions to the report of a partition's homes here.
pub(crate) fn with_regions(node: &Healer, partition: PartitionId, here: Report) -> Report {
    let links = node.regions.links();
    let report_of = |region| links.get(&(region, partition)).and_then(|link| link.homes.as_ref());
    node.awaited_regions().into_iter().fold(here, |report, region| report.with_region(report_of(region)))
}

/// Returns the last report of each linked region, or `None` for one that cannot be reached.
pub(crate) fn current_reports(node: &Healer, partition: PartitionId) -> Vec<Option<Report>> {
    let (links, connected) = (node.regions.links(), node.connected_regions());
    let report_of =
        |region| links.get(&(region, partition)).filter(|_| connected.contains(&region))?.homes.clone();
    node.awaited_regions().into_iter().map(report_of).collect()
}

/// The homes that come before this one in the partition's preference list, and are up. The first of them pulls for all.
fn healthy_homes_ahead(node: &Healer, partition: PartitionId) -> Vec<NodeId> {
    let before = node.live().homes(partition).into_iter().take_while(|&home| home != node.id());
    before.filter(|&home| node.health(home) != Health::Down).collect()
}

/// This shard's replica of a partition, if it is complete. Only such a replica speaks for its region.
fn complete_home(node: &Healer, partition: PartitionId) -> Option<Rc<Replica>> {
    node.home(partition).filter(|replica| node.is_complete(replica))
}

pub(crate) fn reply(reply: RegionReply) -> PeerReply {
    PeerReply::Region(Box::new(reply))
}
