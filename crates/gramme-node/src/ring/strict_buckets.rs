//! Makes a bucket strict or ordinary again, and recovers a strict bucket whose majority is lost. Each of these commits a layout
//! (`docs/strict-design.md#conversion`). All functions but [`follow_layouts`] run on shard 0.

use super::commit::{self, Quorum};
use super::{stage, strict_regions};
use crate::coordinate::within;
use crate::request::{Health, Planned};
use crate::ring::Membership;
use crate::shard::Layer;
use crate::strict;
use futures_util::future::try_join_all;
use gramme_core::id::check_bucket;
use gramme_core::limits::{STAGE_MS, STRICT_BUCKETS_MAX};
use gramme_core::region::LinkState;
use gramme_core::strict::{GroupId, NUMBERS_MAX, ReplicaId, StrictBucket};
use gramme_core::{Incarnation, Layout, NodeId};
use gramme_wire::strict::Stage;
use std::time::Duration;

/// Starts and stops this shard's groups, after the strict buckets have changed.
pub(crate) fn follow_layouts(node: &Membership) {
    strict::follow_layouts(node);
    let is_needed = node.options.shard == 0 && !node.strict_buckets().is_empty();
    if is_needed && !node.ring_change.watches_strict_buckets.replace(true) {
        node.spawn("remove closed buckets", async |node| remove_closed_loop(&node).await);
    }
}

/// Begins the conversion of a bucket. The bucket's group does the rest by itself. From then on, settings that a strict bucket cannot have are ignored.
pub(crate) async fn make_strict(node: &Membership, name: &str) -> Result<(), String> {
    check_bucket(name).map_err(|error| error.to_string())?;
    if committed(node, name).is_some() {
        return Ok(());
    }
    // The conversion of another bucket may have just changed the layout.
    wait_for(node, || is_ring_settled(node)).await;
    commit::change_strict_buckets(node, Quorum::Voting, async |head| {
        check_cluster(node, head)?;
        strict_regions::check_conversion(node, head)?;
        let group = GroupId::new(head.strict_buckets().next_number(), new_incarnation(node));
        let founders = prepare(node, head.homes(node.strict_placement(name)), group).await?;
        Ok(head.strict_buckets().with(StrictBucket::new(name, group, founders)))
    })
    .await?;
    wait_for(node, || node.is_strict(name)).await;
    Ok(())
}

fn check_cluster(node: &Membership, head: &Layout) -> Result<(), String> {
    let strict = head.strict_buckets();
    Err(if strict.all().len() >= STRICT_BUCKETS_MAX {
        format!("{STRICT_BUCKETS_MAX} buckets are strict already, which is the maximum: use one of them")
    } else if strict.next_number() >= NUMBERS_MAX {
        format!(
            "buckets have been made strict {NUMBERS_MAX} times, which is the maximum: move to a new cluster"
        )
    } else if let Some(down) = head.members().iter().find(|member| node.health(member.id) == Health::Down) {
        format!("{} is down, and a conversion needs all members: start it, or replace it", down.name)
    } else if !is_ring_settled(node) {
        "the ring is changing: try again once `gramme transfers` shows nothing".to_owned()
    } else {
        return Ok(());
    })
}

fn is_ring_settled(node: &Membership) -> bool {
    let live = node.live();
    live.is_stable() && live.reads_decree() == stage::head(node).0
}

/// Aborts a conversion, or converts an empty bucket back.
pub(crate) async fn make_ordinary(node: &Membership, name: &str) -> Result<(), String> {
    let Some(bucket) = committed(node, name) else { return Ok(()) };
    strict::close(node, name).await.map_err(|failure| failure.to_string())?;
    let removed = match bucket.region() {
        Some(region) => Err(format!(
            "the bucket {name} is closed, and becomes ordinary here once it has in region {}: try again",
            node.region_name(region)
        )),
        // The group's leader may be doing the same.
        None => remove(node, bucket.group).await,
    };
    if wait_for(node, || !node.is_strict(name)).await { Ok(()) } else { removed }
}

async fn remove(node: &Membership, group: GroupId) -> Result<(), String> {
    commit::change_strict_buckets(node, Quorum::Voting, async |head| {
        let bucket = head.strict_buckets().all().iter().find(|bucket| bucket.group == group);
        Ok(head.strict_buckets().without(&bucket.ok_or("the bucket has changed meanwhile: try again")?.name))
    })
    .await
}

/// Finishes what [`make_ordinary`] has left undone, because its node has died or found no majority.
async fn remove_closed_loop(node: &Membership) {
    while !node.strict_buckets().is_empty() {
        node.sleep_with_jitter(CHECK_CLOSED_MS).await;
        for bucket in node.strict_buckets().all().to_vec() {
            let is_closed = strict::own_replica(node, bucket.group).await.is_some_and(|own| {
                own.leader == Some(own.id) && own.bucket.is_some_and(|row| row.stage == Stage::Closed)
            });
            if is_closed {
                // After a failure, the next turn tries again.
                let _ = remove(node, bucket.group).await;
            }
        }
    }
    node.ring_change.watches_strict_buckets.set(false);
}

/// Founds a new group from the best replica that is left. Returns the node that has it.
pub(crate) async fn recover(node: &Membership, name: &str) -> Result<NodeId, String> {
    let bucket = committed(node, name)
        .ok_or_else(|| format!("the bucket {name} is not strict, so it needs no recovery"))?;
    let survivor = strict::best_survivor(node, &bucket).await?;
    let surviving_index = strict::surviving_index(node, survivor, &bucket).await;
    let group = GroupId { incarnation: new_incarnation(node), ..bucket.group };
    commit::change_strict_buckets(node, Quorum::Reachable, async |head| {
        if head.strict_buckets().get(name) != Some(&bucket) {
            return Err("the bucket has changed meanwhile: see `gramme status`".to_owned());
        }
        let founders = prepare(node, &[survivor], group).await?;
        Ok(head.strict_buckets().with(bucket.recovered(group, founders[0])))
    })
    .await?;
    wait_for(node, || node.strict_buckets().get(name) != Some(&bucket)).await;
    let opening = node.task("open a recovered bucket", async move |node| {
        let has_won = has_won(node, group).await;
        if has_won {
            strict::mark_recovery(node, &bucket, surviving_index).await;
        }
        Ok(has_won)
    });
    let opened = within(node, node.env.now() + node.timeouts().scale(OPENING_TIMEOUT), opening).await;
    let current = node.strict_buckets().get(name).cloned();
    match (
        opened,
        current
            .as_ref()
            .and_then(|current| current.region().or_else(|| strict::unconfirmed_by(node, current))),
    ) {
        (Some(Ok(false)), Some(region)) => Err(format!(
            "region {} has recovered the bucket {name} at the same time, so it runs there",
            node.region_name(region)
        )),
        (Some(Ok(false)), None) => Err("the bucket has changed meanwhile: see `gramme status`".to_owned()),
        (None, Some(region)) => Err(format!(
            "the recovery has begun, but the bucket opens only once region {} has learned of it: see `gramme status`",
            node.region_name(region)
        )),
        _ => Ok(survivor),
    }
}

/// Waits until all regions have adopted a recovered group, or another has replaced it.
async fn has_won(node: &Membership, group: GroupId) -> bool {
    loop {
        match stage::head(node).1.strict_buckets().with_incarnation(group.incarnation) {
            None => return false,
            Some(bucket) if strict::unconfirmed_by(node, bucket).is_none() => return true,
            Some(_) => {}
        }
        node.sleep_with_jitter(ADOPTION_POLL_MS).await;
    }
}

/// Says what a plan does to the strict buckets.
pub(crate) async fn plan_warnings(node: &Membership, planned: &Planned) -> Vec<String> {
    let (before, after, mut warnings) = (stage::head(node).1, planned.plan.last(), Vec::new());
    for status in strict::statuses(node).await {
        let (name, partition) = (&status.name, node.strict_placement(&status.name));
        let new = after.homes(partition).iter().filter(|home| !before.homes(partition).contains(home));
        let names: Vec<&str> = new.filter_map(|&home| Some(&*after.member(home)?.name)).collect();
        if !names.is_empty() {
            let size =
                status.state.map(|row| format!(" ({} keys, {} MiB)", row.keys, row.bytes.div_ceil(1 << 20)));
            warnings.push(format!(
                "the whole strict bucket {name}{} is copied to {}",
                size.unwrap_or_default(),
                names.join(" and ")
            ));
        }
        let region = before.strict_buckets().get(name).and_then(StrictBucket::region);
        let is_linked = |layout: &Layout| {
            region.and_then(|region| layout.regions().state(region)) == Some(LinkState::Linked)
        };
        if is_linked(&before) && !is_linked(after) {
            warnings.push(format!(
                "the strict bucket {name} runs in that region, and is unavailable here until the region returns or you run `gramme bucket recover {name}`"
            ));
        }
        if region.is_none() && after.n() < 3 && after.n() != before.n() {
            warnings.push(format!(
                "with N={}, the strict bucket {name} is unavailable while any of its homes is down",
                after.n()
            ));
        }
    }
    warnings
}

async fn prepare(node: &Membership, founders: &[NodeId], group: GroupId) -> Result<Vec<ReplicaId>, String> {
    let prepare = async |&founder: &NodeId| {
        strict::prepare_founder(node, founder, group).await.ok_or_else(|| {
            format!(
                "{} cannot create a replica, so nothing has changed: see `gramme status`, and try again",
                node.name_of(founder)
            )
        })
    };
    try_join_all(founders.iter().map(prepare)).await
}

fn committed(node: &Membership, name: &str) -> Option<StrictBucket> {
    stage::head(node).1.strict_buckets().get(name).cloned()
}

fn new_incarnation(node: &Membership) -> Incarnation {
    Incarnation(node.env.random().max(1))
}

/// Returns whether the condition has become true in time.
async fn wait_for(node: &Membership, condition: impl Fn() -> bool) -> bool {
    let until = node.env.now() + Duration::from_millis(STAGE_MS);
    node.wait_until(until, &node.ring_change.news, || condition().then_some(())).await.is_some()
}

const ADOPTION_POLL_MS: u64 = 100;
const OPENING_TIMEOUT: Duration = Duration::from_secs(20);
const CHECK_CLOSED_MS: u64 = 2000;
