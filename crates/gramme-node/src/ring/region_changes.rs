//! Turns an administrator's request to link, park or remove a region into a staged change, and says what such a change will do.

use crate::request::RegionChange;
use crate::ring::Membership;
use gramme_core::gossip::Name;
use gramme_core::layout::staged::Change;
use gramme_core::region::{Description, LinkState, Region, Regions};
use gramme_core::{Layout, NodeId, RegionId};

/// Returns the change for a region that is given by name or id, and the id under which to stage it.
pub(super) fn change_of(
    node: &Membership,
    head: &Layout,
    query: &str,
    change: RegionChange,
) -> Result<(NodeId, Change), String> {
    if query == head.regions().name {
        return Err(format!(
            "this node is in region {query} itself: run the command at a node of another region"
        ));
    }
    let (own_name, region) = find(node, head.regions(), query)?;
    let name = &region.name;
    let state = match (change, head.regions().state(region.id)) {
        (RegionChange::Add, None) | (RegionChange::Return, Some(LinkState::Parked)) => LinkState::Linked,
        (RegionChange::Park, Some(LinkState::Linked)) => LinkState::Parked,
        (RegionChange::Remove { lost: false }, Some(_)) if !node.reaches_region(region.id) => {
            return Err(format!(
                "region {name} is not connected, so it may have writes that this region lacks: bring it back first, or give them up with --lost"
            ));
        }
        (RegionChange::Remove { lost: false }, _) if let Some(bucket) = strict_bucket_in(head, region.id) => {
            return Err(format!(
                "the strict bucket {bucket} runs in region {name}: stop its clients, remove the region with --lost, and run `gramme bucket recover {bucket}`"
            ));
        }
        (RegionChange::Remove { .. }, _) => LinkState::Removed,
        (_, None) => {
            return Err(format!("region {name} is not linked yet: run `gramme cluster region add {name}`"));
        }
        (RegionChange::Add, Some(LinkState::Parked)) => {
            return Err(format!(
                "region {name} is parked: link it again with `gramme cluster region return {name}`"
            ));
        }
        (_, Some(LinkState::Parked)) => return Err(format!("region {name} is parked already")),
        (_, Some(_)) => return Err(format!("region {name} is linked already")),
    };
    Ok((NodeId(region.id.0), Change::Region { own_name, region: Region { state, ..region } }))
}

fn strict_bucket_in(head: &Layout, region: RegionId) -> Option<&str> {
    head.strict_buckets()
        .all()
        .iter()
        .find(|bucket| bucket.region() == Some(region))
        .map(|bucket| &*bucket.name)
}

/// Finds a region in the layout, among those that ask to be linked, or among those that another region has linked. Also returns the name of
/// this region, which the first region that asks to be linked has chosen.
fn find(node: &Membership, regions: &Regions, query: &str) -> Result<(String, Region), String> {
    let known = node.cluster.known();
    let stored = known.entries().filter(|(name, _)| matches!(name, Name::Region(_)));
    let descriptions: Vec<Description> =
        stored.filter_map(|(_, entry)| Description::decode(&entry.bytes).ok()).collect();
    let asking =
        descriptions.iter().map(|description| description.to_region(description.regions.name.clone()));
    let indirect = descriptions.iter().flat_map(|description| description.regions.current().cloned());
    let is_new = |region: &Region| region.id != node.region_id() && regions.get(region.id).is_none();
    let mut candidates: Vec<Region> =
        regions.current().cloned().chain(asking.chain(indirect).filter(is_new)).collect();
    candidates.retain(|region| region.name == query || region.id.to_string() == query);
    let Some(region) = candidates.first().cloned() else {
        return Err(format!(
            "no region named {query} is known here: a new region appears in `gramme status` once its nodes run and can reach this region's peer ports"
        ));
    };
    if let Some(other) = candidates.iter().find(|other| other.id != region.id && is_new(&region)) {
        return Err(format!(
            "two regions are named {query}: name one by its id, {} or {}",
            region.id, other.id
        ));
    }
    let mut names = descriptions.iter().filter(|description| description.id == region.id);
    let given = names.find_map(|description| Some(description.regions.get(node.region_id())?.name.clone()));
    Ok((Some(regions.name.clone()).filter(|name| !name.is_empty()).or(given).unwrap_or_default(), region))
}

/// Says what a plan does to the regions, in one text for each region that changes.
pub(super) fn effects(node: &Membership, before: &Regions, after: &Regions) -> Vec<String> {
    let effect = |region: &Region| {
        let name = &region.name;
        let description = node.contact(region.id).description;
        let size = description
            .map(|them| format!(" ({} nodes, N={})", them.addresses().len(), them.n()))
            .unwrap_or_default();
        Some(match (before.state(region.id), region.state) {
            (Some(old), new) if old == new => return None,
            (None, LinkState::Linked) => format!(
                "links region {name}{size} with this one, {}: all data goes there once, and from then on tombstones stay until both have seen them",
                after.name
            ),
            (_, LinkState::Linked) => format!(
                "links region {name}{size} again: each region checks all its keys against the other, and until then may show values that the other has deleted"
            ),
            (_, LinkState::Parked) => format!(
                "parks region {name}: tombstones no longer wait for it. After its return, a key that was deleted here and written there keeps what was written there, even if the delete was later"
            ),
            (_, LinkState::Removed) => format!(
                "removes region {name} for good: writes that have not arrived from there are given up, and its nodes can never be linked again"
            ),
        })
    };
    after.all().iter().filter_map(effect).collect()
}
