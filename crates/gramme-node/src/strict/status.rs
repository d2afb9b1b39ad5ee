//! Asks the replicas of a strict bucket for their state, on behalf of administrators.

use super::calls::decode;
use super::records::data_row;
use super::remote::describe_region;
use super::{Group, ask, describe, describe_timeout, is_responsive};
use crate::env::Mono;
use crate::request::{Health, Located, Role, StrictReplica, StrictStatus, Voters};
use crate::strict::Strict;
use futures_util::future::{join, join_all};
use gramme_core::limits::REQUEST_MS;
use gramme_core::paxos::majority;
use gramme_core::strict::{GroupId, StrictBucket};
use gramme_core::{Key, NodeId, RegionId};
use gramme_wire::strict::{Description, LogId, ReplicaId, StrictReply, StrictRequest};
use gramme_wire::{Failure, Reason};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Describes this node's replica, if one is running.
pub(crate) async fn own_replica(node: &Strict, group: GroupId) -> Option<Description> {
    describe(node, node.id(), group).await.flatten()
}

/// Returns the node that a majority follows, if the voters are in this region. It does not wait for homes that are silent.
pub(super) async fn leader(node: &Strict, bucket: &StrictBucket) -> Option<NodeId> {
    let mut replies = Replies::default();
    let homes = node
        .strict_homes(&bucket.name)
        .into_iter()
        .filter(|&home| bucket.remote.is_none() && is_responsive(node, home));
    replies.ask(node, bucket, homes).await;
    replies.leader(bucket).map(|leader| leader.node)
}

pub(crate) async fn statuses(node: &Strict) -> Vec<StrictStatus> {
    let buckets = node.strict_buckets().all().to_vec();
    join_all(buckets.iter().map(|bucket| status(node, bucket))).await
}

async fn status(node: &Strict, bucket: &StrictBucket) -> StrictStatus {
    let regions = bucket.region().map_or_else(|| node.linked_regions(), |region| vec![region]);
    let ((local, committed), remote) = join(observe(node, bucket), ask_regions(node, bucket, regions)).await;
    let voters = bucket.region().map_or(&local, |region| &remote[&region]);
    let (longest, leader) = (voters.longest().max(local.longest()), voters.leader(bucket));
    let lag = |last: Option<LogId>| {
        longest.zip(last).map(|(longest, last)| longest.index.saturating_sub(last.index))
    };
    let sets = if bucket.remote.is_none() { local.voters(bucket) } else { Vec::new() };
    let is_voter =
        |replica: &Description| replica.is_voter && sets.iter().any(|set| set.contains(&replica.id));
    let replica = |(&node, reply): (&NodeId, &Option<StrictReply>)| {
        let (role, replica) = match reply {
            Some(StrictReply::Described(Some(replica))) if Some(replica.id) == leader => {
                (Role::Leader, Some(replica))
            }
            Some(StrictReply::Described(Some(replica))) => {
                (if is_voter(replica) { Role::Voter } else { Role::Learner }, Some(replica))
            }
            Some(_) => (Role::Missing, None),
            None => (Role::Unreachable, None),
        };
        let is_behind = replica.is_some_and(|replica| is_voter(replica) && replica.applied.last < committed);
        StrictReplica { node, role, lag: lag(replica.and_then(|replica| replica.last)), is_behind }
    };
    let current = |set: &Vec<ReplicaId>| {
        let current = local.among(set).filter(|voter| voter.is_voter && voter.applied.last >= committed);
        Voters { count: set.len(), current: current.map(|voter| voter.id.node).collect() }
    };
    let following = remote.iter().filter(|_| bucket.remote.is_none());
    StrictStatus {
        name: bucket.name.clone(),
        state: voters.most_applied().or(local.most_applied()).and_then(|replica| replica.bucket.clone()),
        has_majority: voters.has_majority(bucket),
        has_leader: leader.is_some(),
        voters: sets.iter().map(current).collect(),
        replicas: local.0.iter().map(replica).collect(),
        region: bucket.region().map(|region| node.region_name(region)),
        regions: following
            .map(|(&region, replies)| (node.region_name(region), lag(replies.longest())))
            .collect(),
    }
}

/// Asks the replicas in this region, and returns their replies and the last entry that was applied anywhere at the first look.
///
/// A lag in entries does not say how long a voter needs for them: they may be large, or come as a copy of all rows. So this asks again
/// until the voters have applied that entry and have a leader, but only for [`SETTLING`]. Under steady load, that takes one heartbeat.
async fn observe(node: &Strict, bucket: &StrictBucket) -> (Replies, Option<LogId>) {
    let (env, until) = (&node.env, node.env.now() + SETTLING);
    let mut replies = Replies::from_group(node, bucket).await;
    let committed = replies.most_applied().and_then(|replica| replica.applied.last);
    while bucket.remote.is_none() && env.now() < until && replies.may_settle(node, bucket, committed) {
        env.sleep_until(env.now() + SETTLING_POLL).await;
        replies.update(Replies::from_group(node, bucket).await);
    }
    (replies, committed)
}

/// Returns the node with the longest log. Fails if the group can still do without a recovery, or a longer log may be elsewhere.
pub(crate) async fn best_survivor(node: &Strict, bucket: &StrictBucket) -> Result<NodeId, String> {
    let name = &bucket.name;
    if let Some(region) = bucket.region().filter(|region| {
        node.current_regions().contains(region) && !node.connected_regions().contains(region)
    }) {
        let region = node.region_name(region);
        return Err(format!(
            "region {region} may still serve the strict bucket {name}: if that region is gone for good, first run `gramme cluster region remove {region} --lost`"
        ));
    }
    if let Some(&region) =
        node.linked_regions().iter().find(|region| !node.connected_regions().contains(region))
    {
        let region = node.region_name(region);
        return Err(format!(
            "region {region} is not connected, and could recover the strict bucket {name} too: restore the link, or first run `gramme cluster region park {region}`"
        ));
    }
    let local = find_survivors(node, bucket).await;
    let remote = ask_regions(node, bucket, node.connected_regions()).await;
    let voters = bucket.region().map_or(Some(&local), |region| remote.get(&region));
    if voters.is_some_and(|voters| voters.longest().is_some() && voters.has_majority(bucket)) {
        return Err(format!(
            "the strict bucket {name} still has a majority of its voters, so nothing was done"
        ));
    }
    if let Some(region) = bucket
        .region()
        .filter(|_| bucket.recovery.is_some() && voters.is_some_and(|voters| voters.longest().is_none()))
    {
        return Err(format!(
            "region {} is recovering the strict bucket {name}: if that does not end, run this command at one of its nodes",
            node.region_name(region)
        ));
    }
    let best = remote.iter().map(|(&region, replies)| (replies.longest(), region)).max();
    if let Some((_, region)) = best.filter(|(longest, _)| *longest > local.longest()) {
        return Err(format!(
            "region {} has later writes of the strict bucket {name}: run this command at one of its nodes",
            node.region_name(region)
        ));
    }
    // A leader without a majority may have passed its log to a learner, which has not applied all of it.
    let with_log = local.running().filter(|replica| replica.last.is_some());
    let running = with_log.max_by_key(|replica| (replica.last, replica.is_voter));
    // The recovery deletes all other replicas, so it overlooks a member only if that is down and another has a log.
    let is_needed = |peer| running.is_none() || node.health(peer) != Health::Down;
    if let Some(silent) =
        local.silent().find(|&peer| node.live().reads().member(peer).is_some() && is_needed(peer))
    {
        return Err(format!(
            "{} has not answered, and may have the best replica of the strict bucket {name}, so nothing was done: try again once it is up, or replace it if it is gone for good",
            node.name_of(silent)
        ));
    }
    // A replica whose log is damaged does not run, but has rows.
    let stopped =
        local.0.iter().find(|(_, reply)| **reply == Some(StrictReply::Stopped)).map(|(&node, _)| node);
    let home = node.strict_homes(name).into_iter().find(|home| matches!(local.0.get(home), Some(Some(_))));
    running.map(|replica| replica.id.node).or(stopped).or(home).ok_or_else(|| {
        format!("none of the nodes that store the strict bucket {name} is up: start one, or replace them to go on with an empty bucket")
    })
}

/// Asks all nodes of this region. Those that have just started get a moment to connect, and to open their replicas.
async fn find_survivors(node: &Strict, bucket: &StrictBucket) -> Replies {
    let (env, until) = (&node.env, node.env.now() + SURVIVORS_WAIT);
    loop {
        let mut replies = Replies::default();
        replies.ask(node, bucket, node.peers().chain([node.id()])).await;
        if env.now() >= until
            || replies.0.values().all(|reply| matches!(reply, Some(StrictReply::Described(_))))
        {
            return replies;
        }
        env.sleep_until(env.now() + SETTLING_POLL).await;
    }
}

/// Returns the replies of the running replicas in each of these regions.
async fn ask_regions(
    node: &Strict,
    bucket: &StrictBucket,
    regions: Vec<RegionId>,
) -> BTreeMap<RegionId, Replies> {
    let ask = async |region| {
        let running =
            describe_region(node, bucket, region).await.into_iter().filter_map(|(_, replica)| replica);
        let replies = running.map(|replica| (replica.id.node, Some(StrictReply::Described(Some(replica)))));
        (region, Replies(replies.collect()))
    };
    join_all(regions.into_iter().map(ask)).await.into_iter().collect()
}

/// Each node's reply to [`StrictRequest::Describe`].
#[derive(Default)]
struct Replies(BTreeMap<NodeId, Option<StrictReply>>);

impl Replies {
    /// Asks the bucket's homes, and the voters that are no longer homes.
    async fn from_group(node: &Strict, bucket: &StrictBucket) -> Replies {
        let mut replies = Replies::default();
        replies.ask(node, bucket, node.strict_homes(&bucket.name).into_iter()).await;
        let voters = replies.voters(bucket).into_iter().flatten().map(|voter| voter.node);
        replies.ask(node, bucket, voters.filter(|_| bucket.remote.is_none())).await;
        replies
    }

    /// Asks those of the nodes that have not been asked yet.
    async fn ask(&mut self, node: &Strict, bucket: &StrictBucket, nodes: impl Iterator<Item = NodeId>) {
        let new: BTreeSet<NodeId> = nodes.filter(|peer| !self.0.contains_key(peer)).collect();
        let ask = async |peer| {
            (peer, ask(node, peer, bucket.group, StrictRequest::Describe, describe_timeout(node)).await)
        };
        self.0.extend(join_all(new.into_iter().map(ask)).await);
    }

    /// Takes over newer replies. A node that has missed only the newer request is busy rather than unreachable.
    fn update(&mut self, mut newer: Replies) {
        for (peer, reply) in newer.0.iter_mut().filter(|(_, reply)| reply.is_none()) {
            *reply = self.0.remove(peer).flatten();
        }
        *self = newer;
    }

    fn silent(&self) -> impl Iterator<Item = NodeId> {
        self.0.iter().filter(|(_, reply)| reply.is_none()).map(|(&peer, _)| peer)
    }

    fn longest(&self) -> Option<LogId> {
        self.running().filter_map(|replica| replica.last).max()
    }

    fn running(&self) -> impl Iterator<Item = &Description> {
        self.0.values().filter_map(|reply| {
            if let Some(StrictReply::Described(replica)) = reply { replica.as_ref() } else { None }
        })
    }

    fn most_applied(&self) -> Option<&Description> {
        self.running().max_by_key(|replica| replica.applied.last)
    }

    /// One set, or two during a change.
    fn voters(&self, bucket: &StrictBucket) -> Vec<Vec<ReplicaId>> {
        let applied = self.most_applied().map(|replica| replica.applied.membership.voters.clone());
        applied.filter(|voters| !voters.is_empty()).unwrap_or_else(|| vec![bucket.founders.clone()])
    }

    fn among<'a>(&'a self, voters: &'a [ReplicaId]) -> impl Iterator<Item = &'a Description> {
        self.running().filter(|replica| voters.contains(&replica.id))
    }

    /// Whether something holds for a majority of each set of voters.
    fn is_majority(&self, bucket: &StrictBucket, holds: impl Fn(&Description) -> bool) -> bool {
        let is_majority = |voters: &Vec<ReplicaId>| {
            self.among(voters).filter(|voter| holds(voter)).count() >= majority(voters.len())
        };
        self.voters(bucket).iter().all(is_majority)
    }

    fn has_majority(&self, bucket: &StrictBucket) -> bool {
        self.is_majority(bucket, |_| true)
    }

    /// The replica that a majority follows. It serves clients only once it has applied an entry of its own term.
    fn leader(&self, bucket: &StrictBucket) -> Option<ReplicaId> {
        let term = |entry: Option<LogId>| entry.map(|entry| entry.term);
        let leads = |replica: &&Description| {
            replica.leader == Some(replica.id)
                && term(replica.applied.last) == term(replica.last)
                && self.is_majority(bucket, |voter| voter.leader == Some(replica.id))
        };
        self.running().find(leads).map(|leader| leader.id)
    }

    /// Whether a moment may improve the replies: an election is due, a voter is behind, or a node that is up was too busy to reply.
    fn may_settle(&self, node: &Strict, bucket: &StrictBucket, committed: Option<LogId>) -> bool {
        self.has_majority(bucket) && self.leader(bucket).is_none()
            || self.running().any(|replica| replica.is_voter && replica.applied.last < committed)
            || self.silent().any(|peer| is_responsive(node, peer))
    }
}

/// Reads a key's record at each of its bucket's homes.
pub(crate) async fn locate(node: &Strict, key: &Key, deadline: Mono) -> Result<Located, Failure> {
    let id = Group::named(node, key.bucket()).ok_or(Failure::not_applied(Reason::Unavailable))?.bucket.group;
    let (row, timeout) = (data_row(node, id, key), deadline.since(node.env.now()));
    let read = async |home: NodeId| {
        let fetch = StrictRequest::Fetch { prefix: row.clone(), after: None, rows_max: 1 };
        let Some(StrictReply::Fetched { page, .. }) = ask(node, home, id, fetch, timeout).await else {
            return (home, Err("it did not answer in time, or has no replica".to_owned()));
        };
        let record = page.rows.first().filter(|(found, _)| *found == row).map(|(_, record)| decode(record));
        (home, record.transpose().map_err(|_| "its record is damaged".to_owned()))
    };
    let homes = join_all(node.strict_homes(key.bucket()).into_iter().map(read)).await;
    Ok(Located {
        now_ms: node.reading_ms(),
        partition: node.strict_placement(key.bucket()),
        homes,
        fallbacks: Vec::new(),
    })
}

const SURVIVORS_WAIT: Duration = Duration::from_secs(3);
/// Half the default timeout of a request, which leaves the other half for an election after the next failure.
const SETTLING: Duration = Duration::from_millis(REQUEST_MS / 2);
/// A little more than the time between two heartbeats, from which followers learn of a commit.
const SETTLING_POLL: Duration = Duration::from_millis(60);
