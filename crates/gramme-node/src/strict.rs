//! Strict buckets, each of which is one Raft group (`docs/strict-design.md`). Its leader runs the commands, and the log carries the rows
//! that they change. So far only the simulator has such buckets.
//!
//! ```text
//! as a door     door           resends a run until a leader replies
//! as a leader   queue          holds the runs that wait for a round
//!               leader         runs rounds (`execute`: their commands; `records`: their reads and rows)
//!               sessions       recognises resent runs
//!               members        makes the voters follow the ring
//!               handover       gives up leading
//! as a replica  replica        creates, runs and deletes the node's replica
//!               serve          serves the requests of other nodes
//!               startup        guards against an old copy of the disk
//!               copy           copies all rows to a replica that is far behind
//!               repair         replaces damaged rows (`ranges`: the pages of both)
//!               state_machine  applies committed entries
//!               log, disk      store the log, and all rows
//!               raft           adapts the Raft library
//! ```

mod copy;
mod disk;
mod door;
mod execute;
mod handover;
mod leader;
mod log;
mod members;
mod queue;
mod raft;
mod ranges;
mod records;
mod repair;
mod replica;
mod serve;
mod sessions;
mod startup;
mod state_machine;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

use crate::env::{Env, Mono};
use crate::peers::{Arrival, refused};
use crate::request::{Request, Response};
use crate::shard::{Node, StrictBucket, now_or_later};
use crate::transact;
use futures_util::future::join_all;
use gramme_core::{NodeId, PartitionId};
use gramme_wire::strict::{Description, StrictReply, StrictRequest};
use gramme_wire::transact::{Ran, Run};
use gramme_wire::{Failure, PeerReply, PeerRequest, Reason};
use raft::Scoped;
use replica::Replica;
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// A strict bucket at the shard that owns its partition. Every node has one, even without a replica.
struct Group {
    bucket: StrictBucket,
    env: Rc<Env>,
    door: door::Door,
    replica: RefCell<Option<Rc<Replica>>>,
    /// Whether the node's disk may have a replica, even if that is not running.
    has_rows: Cell<bool>,
}

impl Group {
    fn find(node: &Node, partition: PartitionId) -> Option<Rc<Group>> {
        node.0.strict_groups.borrow().get(&partition)?.upgrade()?.downcast().ok()
    }

    fn replica(&self) -> Option<Rc<Replica>> {
        self.replica.borrow().clone()
    }
}

/// Starts the groups of this shard.
pub(crate) fn start(node: &Node) {
    let options = &node.0.options;
    for bucket in options.strict_buckets.iter().filter(|bucket| bucket.shard(options.shards) == options.shard)
    {
        let (env, door, replica) = (Rc::new(node.0.env.clone()), Default::default(), RefCell::default());
        let group = Rc::new(Group {
            bucket: bucket.clone(),
            env: env.clone(),
            door,
            replica,
            has_rows: Cell::new(true),
        });
        node.0
            .strict_groups
            .borrow_mut()
            .insert(bucket.partition(), Rc::downgrade(&(group.clone() as Rc<dyn Any>)));
        let node = node.clone();
        env.spawn("strict bucket", Scoped::new(&env, async move { replica::run_loop(&node, &group).await }));
    }
}

/// Returns the partition of the strict bucket that a run uses, if any.
pub(crate) fn partition_of(node: &Node, run: &Run) -> Option<PartitionId> {
    let is_used = |bucket: &&StrictBucket| run.commands.iter().any(|command| command.bucket() == bucket.name);
    node.0.options.strict_buckets.iter().find(is_used).map(StrictBucket::partition)
}

/// Submits a client's run. Only the shard that owns the bucket's partition can do that.
pub(crate) async fn submit(
    node: &Node,
    partition: PartitionId,
    run: Run,
    arrival: Arrival,
) -> Result<Ran, Failure> {
    let (group, node) =
        (Group::find(node, partition).ok_or(Failure::not_applied(Reason::Unsuitable))?, node.clone());
    Scoped::new(&group.env.clone(), async move { door::submit(&node, &group, run, arrival).await }).await
}

/// Returns the partition of the strict bucket that a GET or SET uses, if any.
pub(crate) fn partition_of_string(node: &Node, request: &Request) -> Option<PartitionId> {
    let key = match request {
        Request::GetString(get) => &get.key,
        Request::SetString(put) => &put.key,
        _ => return None,
    };
    node.0
        .options
        .strict_buckets
        .iter()
        .find(|bucket| bucket.name == key.bucket())
        .map(StrictBucket::partition)
}

/// Serves a GET or SET as a run.
pub(crate) async fn call_string(
    node: &Node,
    partition: PartitionId,
    request: Request,
    arrival: Arrival,
) -> Result<Response, Failure> {
    let submit = async |run| submit(node, partition, run, arrival).await;
    match request {
        Request::GetString(get) => transact::get_in_run(&get.key, get.r, submit).await.map(Response::Reply),
        Request::SetString(put) => transact::set_in_run(*put, submit).await.map(Response::Stored),
        _ => unreachable!("only these have a partition"),
    }
}

/// Hands over the groups that this shard leads, before it stops.
pub(crate) async fn hand_over_all(node: &Node) {
    let hand_over = |group: Rc<Group>| {
        let (node, replica) = (node.clone(), group.replica()?);
        Some(Scoped::new(&group.env, async move { handover::hand_over(&node, &replica).await }))
    };
    join_all(groups(node).into_iter().filter_map(hand_over)).await;
}

/// Serves a peer's request.
pub(crate) fn receive(
    node: &Node,
    partition: PartitionId,
    request: StrictRequest,
    deadline: Mono,
    respond: impl FnOnce(PeerReply) + 'static,
) {
    let Some(group) = Group::find(node, partition) else { return respond(refused(Reason::Unsuitable)) };
    now_or_later(node, "strict request", async move |node| {
        let reply =
            Scoped::new(
                &group.env.clone(),
                async move { serve::serve(&node, &group, request, deadline).await },
            )
            .await;
        respond(
            reply.map_or_else(|| refused(Reason::Unsuitable), |reply| PeerReply::Strict(Box::new(reply))),
        );
    });
}

/// Whether this shard votes in every group of which its node is a home, together with the other homes. A ring change waits for that.
pub(crate) fn has_joined_all(node: &Node) -> bool {
    let has_joined = |group: Rc<Group>| {
        !group.bucket.homes(node).contains(&node.id())
            || group.replica().is_some_and(|replica| members::is_settled(node, &replica))
    };
    groups(node).into_iter().all(has_joined)
}

/// Whether this shard has no replica of a strict bucket at a node that is not its home.
pub(crate) fn has_left_all(node: &Node) -> bool {
    groups(node).iter().all(|group| !group.has_rows.get() || group.bucket.homes(node).contains(&node.id()))
}

fn groups(node: &Node) -> Vec<Rc<Group>> {
    node.0.strict_groups.borrow().keys().filter_map(|&partition| Group::find(node, partition)).collect()
}

/// Returns `None` after a refusal or a timeout.
async fn ask(
    node: &Node,
    peer: NodeId,
    partition: PartitionId,
    request: StrictRequest,
    timeout: Duration,
) -> Option<StrictReply> {
    match node.0.routes.ask(peer, partition, PeerRequest::Strict(Box::new(request)), timeout).await? {
        PeerReply::Strict(reply) => Some(*reply),
        _ => None,
    }
}

/// Returns `None` if the peer does not reply, and `Some(None)` if it has no replica.
async fn describe(node: &Node, peer: NodeId, partition: PartitionId) -> Option<Option<Description>> {
    match ask(node, peer, partition, StrictRequest::Describe, DESCRIBE_TIMEOUT).await? {
        StrictReply::Described(description) => Some(description),
        _ => None,
    }
}

const DESCRIBE_TIMEOUT: Duration = Duration::from_millis(300);
