//! Reports the strict buckets of a shard for the metrics. It asks no other node, so only a leader has much to say.

use super::own_groups;
use super::raft::enter;
use super::replica::Replica;
use crate::request::StrictGauges;
use crate::strict::Strict;
use gramme_core::paxos::majority;
use gramme_core::quota::Usage;
use gramme_wire::strict::ReplicaId;
use std::time::Duration;

pub(crate) fn gauges(node: &Strict) -> Vec<StrictGauges> {
    let groups = own_groups(node).into_iter().filter(|group| group.bucket.remote.is_none());
    let gauges = groups.map(|group| {
        let leading =
            group.replica().and_then(|replica| enter(&group.scope, || leader_gauges(node, &replica)));
        leading
            .unwrap_or_else(|| StrictGauges { bucket: group.bucket.name.clone(), ..StrictGauges::default() })
    });
    gauges.collect()
}

/// Returns the size of a bucket, if this shard leads it.
pub(crate) fn usage_at_leader(node: &Strict, bucket: &str) -> Option<Usage> {
    own_groups(node).into_iter().find(|group| group.bucket.name == bucket)?.replica()?.usage.get()
}

/// Returns `None` unless the replica leads, and a majority follows it.
fn leader_gauges(node: &Strict, replica: &Replica) -> Option<StrictGauges> {
    let Replica { consensus, parts, bucket, .. } = replica;
    consensus.leading_term()?;
    let (voters, lately) = (consensus.voters(), node.env.now() - node.timeouts().scale(SILENCE));
    let is_up =
        |voter: &&ReplicaId| **voter == replica.id() || parts.contacts.has_accepted_since(**voter, lately);
    let voters_up = voters.iter().filter(is_up).count();
    let last = parts.log.last().map_or(0, |last| last.index);
    let lags = replica
        .other_voters()
        .into_iter()
        .map(|voter| last.saturating_sub(consensus.matched_index(voter).unwrap_or(0)));
    (voters_up >= majority(voters.len())).then(|| StrictGauges {
        bucket: bucket.name.clone(),
        is_leader: true,
        voters: voters.len().max(node.strict_homes(&bucket.name).len()),
        voters_up,
        lag: lags.max().unwrap_or(0),
    })
}

const SILENCE: Duration = Duration::from_secs(3);
