//! Keeps the strict buckets of linked regions alike, and checks the changes that concern both (`docs/strict-design.md#regions`). All
//! functions run on shard 0.

use super::commit::{self, Quorum};
use super::stage;
use crate::request::{Health, Planned, StrictStatus};
use crate::ring::Membership;
use crate::shard::Layer;
use crate::strict;
use gramme_core::region::{LinkState, Region};
use gramme_core::strict::{StrictBucket, StrictBuckets};
use gramme_core::{Layout, RegionId};
use gramme_wire::strict::Stage;

/// Commits a layout if another region has made a bucket strict or ordinary, or has recovered one.
pub(super) fn follow(node: &Membership) {
    let (_, head) = stage::head(node);
    if wanted(node, &head).is_none() {
        return;
    }
    // The others rarely step in, since concurrent commits hinder each other.
    let first = head.members().iter().find(|member| node.health(member.id) != Health::Down);
    if first.is_some_and(|first| first.id == node.id())
        || node.env.random().is_multiple_of(2 * head.members().len() as u64)
    {
        node.spawn("follow strict buckets", async |node| {
            let change = async |head: &Layout| {
                let wanted = wanted(&node, head).ok_or_else(String::new)?;
                if would_hide_values(&node, head, &wanted).await { Err(String::new()) } else { Ok(wanted) }
            };
            // After a failure, the next greeting tries again.
            let _ = commit::change_strict_buckets(&node, Quorum::Voting, change).await;
        });
    }
}

/// Returns the strict buckets that the layout should have, if it has others.
fn wanted(node: &Membership, head: &Layout) -> Option<StrictBuckets> {
    let contacts = node.regions.contacts();
    let described =
        |region: &Region| Some((region.id, &contacts.get(&region.id)?.description.as_ref()?.strict));
    let is_ignored =
        |region| region == node.region_id() || head.regions().state(region) == Some(LinkState::Removed);
    let wanted = head
        .strict_buckets()
        .following(&head.regions().current().filter_map(described).collect(), is_ignored);
    (wanted != *head.strict_buckets()).then_some(wanted)
}

/// Whether clients have written to a bucket that is strict in a region which has not linked this one yet. Its conversion has not checked
/// this region, and nothing would move these values into it.
async fn would_hide_values(node: &Membership, head: &Layout, wanted: &StrictBuckets) -> bool {
    for bucket in wanted.all().iter().filter(|bucket| head.strict_buckets().get(&bucket.name).is_none()) {
        let description = bucket.region().and_then(|region| node.contact(region).description);
        let is_linked = description.is_some_and(|theirs| theirs.regions.get(node.region_id()).is_some());
        if !is_linked && strict::has_ordinary_values(node, &bucket.name).await != Some(false) {
            return true;
        }
    }
    false
}

/// Checks that all regions can take part in a conversion.
pub(super) fn check_conversion(node: &Membership, head: &Layout) -> Result<(), String> {
    let is_known = |region: RegionId| region == node.region_id() || head.regions().get(region).is_some();
    for Region { id, name, .. } in head.regions().current() {
        let description = node.contact(*id).description.filter(|_| node.connected_regions().contains(id));
        let description = description.ok_or_else(|| {
            format!("region {name} is not connected, and a conversion needs all regions: see `gramme status`")
        })?;
        if let Some(third) = description.regions.current().find(|third| !is_known(third.id)) {
            return Err(format!(
                "a conversion needs all regions: first run `gramme cluster region add {}`",
                third.name
            ));
        }
    }
    Ok(())
}

/// Checks that the regions which a plan links for the first time know every strict bucket, and that none is being converted.
pub(crate) async fn check_links(node: &Membership, planned: &Planned) -> Result<(), String> {
    let (_, head) = stage::head(node);
    let is_new = |region: &&Region| head.regions().get(region.id).is_none();
    let new: Vec<&Region> = planned.plan.last().regions().linked().filter(is_new).collect();
    if new.is_empty() {
        return Ok(());
    }
    for bucket in head.strict_buckets().all() {
        let knows = |region: &Region| {
            let description = node.contact(region.id).description;
            let theirs = description.as_ref().and_then(|description| description.strict.get(&bucket.name));
            theirs.is_some_and(|theirs| theirs.first_incarnation() == bucket.first_incarnation())
        };
        if let Some(region) = new.iter().find(|region| !knows(region)) {
            return Err(format!(
                "region {} does not know the strict bucket {} yet, which takes a few seconds once all its nodes run and it has no keys of its own in a strict bucket: export and delete any such keys there, and try again",
                region.name, bucket.name
            ));
        }
    }
    // The region that has a bucket's voters checks it when it links this one. Until then, this one cannot see its stage.
    let is_in_sight = |status: &&StrictStatus| {
        let region = head.strict_buckets().get(&status.name).and_then(StrictBucket::region);
        region.is_none_or(|region| head.regions().get(region).is_some())
    };
    let statuses = strict::statuses(node).await;
    match statuses
        .iter()
        .filter(is_in_sight)
        .find(|status| status.state.as_ref().is_none_or(|state| state.stage != Stage::Open))
    {
        Some(status) => Err(format!(
            "a region can be linked only while every strict bucket is open, and {} is not: see `gramme status`, and try again",
            status.name
        )),
        None => Ok(()),
    }
}
