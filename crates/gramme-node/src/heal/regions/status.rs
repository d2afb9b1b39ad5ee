//! Reports a shard's view of the other regions.

use super::{fill, healthy_homes_ahead};
use crate::heal::Healer;
use crate::request::RegionStatus;
use crate::shard::state::PartitionLink;
use gramme_core::region::LinkState;
use gramme_core::{Frontier, RegionId, Seen};
use std::time::Duration;

/// Returns the regions that are linked or parked, and those that ask to be linked.
pub(crate) fn status(node: &Healer) -> Vec<RegionStatus> {
    let (live, contacts) = (node.live(), node.regions.contacts());
    let regions = live.newest().regions();
    let current = regions.current().map(|region| (region.id, region.name.clone(), Some(region.state)));
    let unknown = contacts.iter().filter(|(id, _)| regions.get(**id).is_none());
    let asking = unknown
        .filter_map(|(&id, contact)| Some((id, contact.description.as_ref()?.regions.name.clone(), None)));
    current.chain(asking).map(|(id, name, state)| region_status(node, id, name, state)).collect()
}

fn region_status(node: &Healer, id: RegionId, name: String, state: Option<LinkState>) -> RegionStatus {
    let contact = node.contact(id);
    let mut status = RegionStatus {
        id,
        name,
        state,
        unchanged_for: node.env.now().since(contact.since),
        contact,
        lag: Duration::ZERO,
        outgoing_writes: 0,
        incoming_writes: 0,
        waiting_tombstones: 0,
        filling_partitions: 0,
        waits_for: None,
    };
    if state == Some(LinkState::Linked) {
        status.lag = node.region_lag(id);
        count_backlog(node, &mut status);
    }
    status
}

fn count_backlog(node: &Healer, status: &mut RegionStatus) {
    let is_connected = node.reaches_region(status.id);
    let links = node.regions.links();
    for (partition, replica) in node.homes() {
        if !healthy_homes_ahead(node, partition).is_empty() {
            continue;
        }
        let (own, link) =
            (replica.seen(), links.get(&(status.id, partition)).filter(|link| link.contact_since.is_some()));
        status.outgoing_writes += match link {
            Some(PartitionLink { seen, backlog, .. }) if is_connected => {
                backlog.as_ref().map_or(0, |backlog| seen.count_lacking(backlog))
            }
            Some(link) => link.seen.count_lacking(&own),
            None => count_above(&own, &replica.frontier()),
        };
        if let Some(postponed) = link.and_then(|link| link.postponed.as_ref()) {
            status.waits_for = Some(node.region_name(postponed.third));
        }
        let overdue = link.and_then(|link| link.missed.as_ref()).filter(|missed| missed.is_overdue);
        status.incoming_writes += overdue.map_or(0, |missed| own.count_lacking(&missed.seen));
        status.waiting_tombstones += if is_connected { 0 } else { replica.due().tombstones() };
        status.filling_partitions +=
            usize::from(fill::is_filling_from(node, &replica, status.id, is_connected));
    }
}

/// How many writes of a seen clock lie above a frontier.
fn count_above(seen: &Seen, frontier: &Frontier) -> u64 {
    seen.rows().map(|(incarnation, row)| row.top().saturating_sub(frontier.base(incarnation))).sum()
}
