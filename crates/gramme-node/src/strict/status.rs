//! Asks the replicas of a strict bucket for their state, on behalf of administrators.

use super::calls::decode;
use super::records::data_row;
use super::{DESCRIBE_TIMEOUT, Group, ask, describe};
use crate::env::Mono;
use crate::request::{Located, Role, StrictReplica, StrictStatus};
use crate::shard::Node;
use futures_util::future::join_all;
use gramme_core::paxos::majority;
use gramme_core::strict::{GroupId, StrictBucket};
use gramme_core::{Key, NodeId};
use gramme_wire::strict::{Description, StrictReply, StrictRequest};
use gramme_wire::{Failure, Reason};
use std::collections::{BTreeMap, BTreeSet};

/// Describes this node's replica, if one is running.
pub(crate) async fn own_replica(node: &Node, group: GroupId) -> Option<Description> {
    describe(node, node.id(), group).await.flatten()
}

pub(crate) async fn statuses(node: &Node) -> Vec<StrictStatus> {
    let buckets = node.strict_buckets().all().to_vec();
    join_all(buckets.iter().map(|bucket| status(node, bucket))).await
}

async fn status(node: &Node, bucket: &StrictBucket) -> StrictStatus {
    let mut replies = Replies::default();
    let homes = node.strict_homes(&bucket.name);
    replies.ask(node, bucket, homes.iter().copied()).await;
    let members = replies.voters(bucket).into_iter().flatten().map(|voter| voter.node);
    replies.ask(node, bucket, members).await;
    let longest = replies.running().filter_map(|replica| replica.last).map(|last| last.index).max();
    let leaders = replies.running().filter(|replica| replica.leader == Some(replica.id));
    let (leader, has_majority) =
        (leaders.max_by_key(|replica| replica.last).map(|replica| replica.id), replies.has_majority(bucket));
    let replica = |(&node, reply): (&NodeId, &Option<StrictReply>)| {
        let (role, last) = match reply {
            Some(StrictReply::Described(Some(replica))) if Some(replica.id) == leader && has_majority => {
                (Role::Leader, replica.last)
            }
            Some(StrictReply::Described(Some(replica))) => {
                (if replica.is_voter { Role::Voter } else { Role::Learner }, replica.last)
            }
            Some(_) => (Role::Missing, None),
            None => (Role::Unreachable, None),
        };
        StrictReplica { node, role, lag: longest.zip(last).map(|(longest, last)| longest - last.index) }
    };
    let state = replies.most_applied().and_then(|replica| replica.bucket.clone());
    StrictStatus {
        name: bucket.name.clone(),
        state,
        has_majority,
        replicas: replies.0.iter().map(replica).collect(),
    }
}

/// Returns the node with the longest log. Fails if the group can still do without a recovery.
pub(crate) async fn best_survivor(node: &Node, bucket: &StrictBucket) -> Result<NodeId, String> {
    let (mut replies, name) = (Replies::default(), &bucket.name);
    replies.ask(node, bucket, node.peers().chain([node.id()])).await;
    let has_log = replies.running().any(|replica| replica.last.is_some());
    if has_log && replies.has_majority(bucket) {
        return Err(format!(
            "the strict bucket {name} still has a majority of its voters, so nothing was done"
        ));
    }
    let running =
        replies.running().filter(|replica| replica.last.is_some()).max_by_key(|replica| replica.last);
    // A replica whose log is damaged does not run, but has rows.
    let stopped =
        replies.0.iter().find(|(_, reply)| **reply == Some(StrictReply::Stopped)).map(|(&node, _)| node);
    let home = node.strict_homes(name).into_iter().find(|home| matches!(replies.0.get(home), Some(Some(_))));
    running.map(|replica| replica.id.node).or(stopped).or(home).ok_or_else(|| {
        format!("none of the nodes that store the strict bucket {name} is up: start one, or replace them to go on with an empty bucket")
    })
}

/// Each node's reply to [`StrictRequest::Describe`].
#[derive(Default)]
struct Replies(BTreeMap<NodeId, Option<StrictReply>>);

impl Replies {
    /// Asks those of the nodes that have not been asked yet.
    async fn ask(&mut self, node: &Node, bucket: &StrictBucket, nodes: impl Iterator<Item = NodeId>) {
        let new: BTreeSet<NodeId> = nodes.filter(|peer| !self.0.contains_key(peer)).collect();
        let ask = async |peer| {
            (peer, ask(node, peer, bucket.group, StrictRequest::Describe, DESCRIBE_TIMEOUT).await)
        };
        self.0.extend(join_all(new.into_iter().map(ask)).await);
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
    fn voters(&self, bucket: &StrictBucket) -> Vec<Vec<gramme_wire::strict::ReplicaId>> {
        let applied = self.most_applied().map(|replica| replica.applied.membership.voters.clone());
        applied.filter(|voters| !voters.is_empty()).unwrap_or_else(|| vec![bucket.founders.clone()])
    }

    fn has_majority(&self, bucket: &StrictBucket) -> bool {
        self.voters(bucket).iter().all(|voters| {
            self.running().filter(|replica| voters.contains(&replica.id)).count() >= majority(voters.len())
        })
    }
}

/// Reads a key's record at each of its bucket's homes.
pub(crate) async fn locate(node: &Node, key: &Key, deadline: Mono) -> Result<Located, Failure> {
    let id = Group::named(node, key.bucket()).ok_or(Failure::not_applied(Reason::Unavailable))?.bucket.group;
    let (row, timeout) = (data_row(node, id, key), deadline.since(node.0.env.now()));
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
