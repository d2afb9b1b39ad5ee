//! Combines the shards' views of the other regions into the node's view, for the status and the metrics.

use super::Service;
use gramme_api::regions::{Link, Region};
use gramme_core::RegionId;
use gramme_core::region::LinkState;
use gramme_node::request::{RegionStatus, Status};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the other regions, sorted by name.
pub(crate) fn status(service: &Service, shards: &[Status]) -> Vec<Region> {
    let mut views: BTreeMap<RegionId, Vec<&RegionStatus>> = BTreeMap::new();
    for view in shards.iter().flat_map(|shard| &shard.regions) {
        views.entry(view.id).or_default().push(view);
    }
    let mut regions: Vec<Region> = views.values().map(|views| combine(service, views)).collect();
    regions.sort_by(|one, other| one.name.cmp(&other.name));
    regions
}

/// All shards share the contact, which shard 0 keeps. Each has its own counts.
fn combine(service: &Service, views: &[&RegionStatus]) -> Region {
    let (first, ring) = (views[0], service.cluster.ring());
    let (contact, known) = (&first.contact, ring.newest.regions());
    let description = contact.description.as_deref();
    let described = description.into_iter().flat_map(|description| description.addresses());
    let named = known.get(first.id).into_iter().flat_map(|region| &region.addresses);
    let (sent_bytes, errors) = service.cluster.regions.to(described.chain(named).collect::<BTreeSet<_>>());
    let third_regions = description
        .into_iter()
        .flat_map(|description| description.regions.current())
        .filter(|third| third.id != service.region_id() && known.get(third.id).is_none());
    let sum = |count: fn(&RegionStatus) -> u64| views.iter().map(|view| count(view)).sum();
    Region {
        id: first.id.to_string(),
        name: first.name.clone(),
        link: match first.state {
            Some(LinkState::Linked) => Link::Linked,
            Some(LinkState::Parked | LinkState::Removed) => Link::Parked,
            None => Link::Asking,
        },
        reachable: contact.is_reachable,
        has_linked: contact.has_linked,
        unchanged_ms: first.unchanged_for.min(service.started.elapsed()).as_millis() as u64,
        nodes: description.map(|description| description.addresses().len() as u64),
        nodes_up: contact.is_reachable.then_some(contact.members_up.into()),
        round_trip_us: contact.is_reachable.then_some(contact.round_trip.as_micros() as u64),
        clock_ahead_ms: contact.is_reachable.then_some(contact.clock_ahead_ms),
        lag_ms: views.iter().map(|view| view.lag).max().unwrap_or_default().as_millis() as u64,
        outgoing_writes: sum(|view| view.outgoing_writes),
        incoming_writes: sum(|view| view.incoming_writes),
        waiting_tombstones: sum(|view| view.waiting_tombstones),
        filling_partitions: sum(|view| view.filling_partitions as u64),
        waits_for: views.iter().find_map(|view| view.waits_for.clone()),
        sent_bytes,
        errors: errors.into_iter().take(ERRORS_MAX).collect(),
        refusal: contact.refusal.clone(),
        third_regions: third_regions.map(|third| third.name.clone()).collect(),
    }
}

/// How many dial errors a node reports for each region.
const ERRORS_MAX: usize = 3;
