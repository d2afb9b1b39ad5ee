//! Strict buckets, each of which is one Raft group (`docs/strict-design.md`). Its leader runs the commands, and the log carries the rows
//! that they change.
//!
//! ```text
//! as a door     calls          turns clients' requests into work for the leader (`pages`: listings and backups)
//!               door           resends work until a leader replies
//!               pops           confirms or withdraws what a blocking pop has taken
//!               scripts        asks what keeps the leader busy, and kills scripts
//!               restore        writes the values of a backup that the bucket has lost
//!               status         asks the replicas for their state (`gauges`: this node's own view)
//!               remote         reaches the group's nodes in other regions
//! as a leader   queue          holds the work that waits for a round
//!               leader         runs rounds
//!               draft          does a round's work (`execute`: commands; `direct`: the rest; `records`: their reads and rows)
//!               time           decides which time a round may rely on
//!               sessions       recognises resent work
//!               convert        moves the bucket's ordinary records into the group
//!               members        makes the voters follow the ring
//!               learners       finds the replicas in other regions
//!               handover       gives up leading (`rebalance`: to spread the leaders)
//! as a replica  replica        creates, runs and deletes the node's replica
//!               found          creates the first replicas of a group
//!               serve          serves the requests of other nodes
//!               snapshot       offers its rows to a snapshot of the cluster
//!               startup        guards against an old copy of the disk
//!               copy           copies all rows to a replica that is far behind
//!               repair         replaces damaged rows (`ranges`: the pages of both)
//!               compare        finds out whether this replica has diverged
//!               state_machine  applies committed entries
//!               log, disk      store the log, and all rows
//!               raft           adapts the Raft library
//! ```

mod calls;
mod compare;
mod convert;
mod copy;
mod direct;
mod disk;
mod door;
mod draft;
mod execute;
mod feed;
mod found;
mod gauges;
mod handover;
mod leader;
mod learners;
mod log;
mod members;
mod pages;
mod pops;
mod queue;
mod raft;
mod ranges;
mod rebalance;
mod records;
mod remote;
mod repair;
mod replica;
mod restore;
mod scripts;
mod serve;
mod sessions;
mod snapshot;
mod startup;
mod state_machine;
mod status;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod time;

pub(crate) use calls::{close, confirm, get, inspect, put, run, watch};
pub(crate) use convert::{has_ordinary_values, list_hidden, remove_hidden};
pub(crate) use door::{is_closed, wait_until_open};
pub(crate) use draft::being_converted;
pub(crate) use feed::feed_page;
pub(crate) use found::{prepare_founder, unconfirmed_by};
pub(crate) use gauges::{gauges, usage_at_leader};
pub(crate) use pages::{KeyRange, copy, copy_in_order, list, seen_with};
pub(crate) use remote::serve_region;
pub(crate) use restore::{
    closed_groups, former_groups, mark_recovery, mark_restored, restore, surviving_index,
};
pub(crate) use scripts::kill_script;
pub(crate) use snapshot::{confirm_replicas, stored_prefix};
pub(crate) use status::{best_survivor, locate, own_replica, statuses};

use crate::env::Mono;
use crate::peers::refused;
use crate::request::Findings;
use crate::shard::{Layer, layer, now_or_later};
use crate::signal::Signal;
use crate::transact::Transactor;
use disk::Disk;
use futures_util::future::{Either, join_all, select};
use gramme_core::strict::{GroupId, StrictBucket};
use gramme_core::{NodeId, PartitionId};
use gramme_wire::strict::{Description, StrictCall, StrictReply, StrictRequest};
use gramme_wire::{PeerReply, PeerRequest, Reason};
use raft::{Scope, Scoped};
use replica::Replica;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::time::Duration;
use tokio::sync::Mutex;

layer! {
    /// A shard that serves strict buckets.
    pub struct Strict(StrictState {
        below: Transactor,
        /// By partition. Their own tasks keep them alive.
        groups: RefCell<BTreeMap<PartitionId, Weak<Group>>>,
        pub(crate) opened_at: Mono,
    });
}

impl Strict {
    pub(crate) fn new(below: Transactor) -> Strict {
        Strict(Rc::new(StrictState { opened_at: below.env.now(), below, groups: RefCell::default() }))
    }
}

/// A strict bucket at one shard. Every shard has a door, and the one that owns the bucket's partition may have a replica.
struct Group {
    bucket: StrictBucket,
    scope: Rc<Scope>,
    door: door::Door,
    replica: RefCell<Option<Rc<Replica>>>,
    /// Whether this shard may have a replica on disk, even if that is not running.
    has_rows: Cell<bool>,
    /// Whether those rows have yet to be opened, and so may be the group's best replica.
    is_opening: Cell<bool>,
    /// Locked by whoever uses the partition's rows. A recovered group inherits it.
    rows_lock: Rc<Mutex<()>>,
    /// Whether the layout no longer has this group.
    is_retired: Cell<bool>,
    retired: Signal,
}

impl Group {
    fn find(node: &Strict, id: GroupId) -> Option<Rc<Group>> {
        Group::last_in(node, id.partition).filter(|group| group.bucket.group == id && !group.is_retired.get())
    }

    fn named(node: &Strict, name: &str) -> Option<Rc<Group>> {
        Group::find(node, node.strict_buckets().get(name)?.group)
    }

    fn last_in(node: &Strict, partition: PartitionId) -> Option<Rc<Group>> {
        node.groups.borrow().get(&partition)?.upgrade()
    }

    fn all(node: &Strict) -> Vec<Rc<Group>> {
        let partitions = Vec::from_iter(node.groups.borrow().keys().copied());
        partitions.into_iter().filter_map(|partition| Group::last_in(node, partition)).collect()
    }

    fn replica(&self) -> Option<Rc<Replica>> {
        self.replica.borrow().clone()
    }

    /// Runs `work`, but gives up once the group is retired.
    async fn unless_retired<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let retired = self.retired.wait_for(|| self.is_retired.get().then_some(()));
        match select(pin!(retired), pin!(work)).await {
            Either::Left(_) => None,
            Either::Right((done, _)) => Some(done),
        }
    }
}

/// Makes this shard's groups those of the layout, and removes the rows of former strict buckets.
pub(crate) fn follow_layouts(node: &Strict) {
    let strict = node.strict_buckets();
    for group in Group::all(node).iter().filter(|group| !strict.all().contains(&group.bucket)) {
        group.is_retired.set(true);
        group.retired.notify();
    }
    for bucket in strict.all().iter().filter(|bucket| Group::find(node, bucket.group).is_none()) {
        start(node, bucket.clone());
    }
    for partition in strict.former_partitions().filter(|&partition| is_own(node, partition)) {
        let rows_lock = rows_lock(node, partition);
        node.spawn("remove a strict bucket", async move |node| {
            let _locked = rows_lock.lock().await;
            Disk::at(&node, GroupId { partition, incarnation: Default::default() }).wipe().await;
        });
    }
}

fn start(node: &Strict, bucket: StrictBucket) {
    let (scope, partition) = (Scope::new(node.env.clone(), node.timeouts()), bucket.group.partition);
    let (has_rows, rows_lock) = (Cell::new(is_own(node, partition)), rows_lock(node, partition));
    let (door, replica, is_retired, retired) = Default::default();
    let group = Rc::new(Group {
        bucket,
        scope: scope.clone(),
        door,
        replica,
        is_opening: has_rows.clone(),
        has_rows,
        rows_lock,
        is_retired,
        retired,
    });
    node.groups.borrow_mut().insert(partition, Rc::downgrade(&group));
    let node = node.clone();
    let keep = async move {
        if is_own(&node, partition) {
            let _locked = group.rows_lock.lock().await;
            replica::run_loop(&node, &group).await;
        } else {
            group.unless_retired(std::future::pending::<()>()).await;
        }
    };
    scope.env.spawn("strict bucket", Scoped::new(&scope, keep));
}

fn is_own(node: &Strict, partition: PartitionId) -> bool {
    node.shard_of(partition) == node.options.shard
}

fn rows_lock(node: &Strict, partition: PartitionId) -> Rc<Mutex<()>> {
    Group::last_in(node, partition).map(|last| last.rows_lock.clone()).unwrap_or_default()
}

/// Hands over the groups that this shard leads, before it stops.
pub(crate) async fn hand_over_all(node: &Strict) {
    let hand_over = |group: Rc<Group>| {
        let (node, replica) = (node.clone(), group.replica()?);
        Some(Scoped::new(&group.scope, async move { handover::hand_over(&node, &replica).await }))
    };
    join_all(Group::all(node).into_iter().filter_map(hand_over)).await;
}

/// Returns the names of the buckets of which this shard has a running replica.
pub(crate) fn replicated_here(node: &Strict) -> Vec<String> {
    Group::all(node)
        .iter()
        .filter(|group| group.replica().is_some())
        .map(|group| group.bucket.name.clone())
        .collect()
}

/// Rereads this shard's replica of a bucket, and repairs it. Also returns whether it got to the end.
pub(crate) async fn verify(node: &Strict, name: &str) -> (Findings, bool) {
    let Some(group) = Group::named(node, name) else { return Default::default() };
    let node = node.clone();
    let scrub = Scoped::new(&group.scope.clone(), async move {
        let Some(replica) = group.replica() else { return Default::default() };
        let mut findings = Findings::default();
        let is_complete =
            group.unless_retired(repair::scrub(&node, &replica, &mut findings)).await.flatten().is_some();
        if !is_complete {
            replica.parts.disk.has_damaged_rows.set(true);
        }
        (findings, is_complete)
    });
    scrub.await
}

/// Serves a peer's request.
pub(crate) fn receive(
    node: &Strict,
    partition: PartitionId,
    StrictCall { incarnation, request }: StrictCall,
    deadline: Mono,
    respond: impl FnOnce(PeerReply) + 'static,
) {
    now_or_later(node, "strict request", async move |node| {
        let reply = serve_here(node, GroupId { partition, incarnation }, request, deadline).await;
        respond(reply.map_or_else(|| refused(Reason::WrongNode), |reply| PeerReply::Strict(Box::new(reply))));
    });
}

async fn serve_here(
    node: Strict,
    id: GroupId,
    request: StrictRequest,
    deadline: Mono,
) -> Option<StrictReply> {
    if request == StrictRequest::Prepare {
        return found::prepare_here(&node, id).await;
    }
    let group = Group::find(&node, id)?;
    Scoped::new(&group.scope.clone(), async move { serve::serve(&node, &group, request, deadline).await })
        .await
}

/// Whether this shard votes in every group of which its node is a home, together with the other homes. A ring change waits for that,
/// unless it declares members lost: a group may then have lost its majority, and must not hold up the ordinary buckets. Nor must a group in
/// another region, or a recovery that waits for one: the next layout may be the one that removes that region.
pub(crate) fn has_joined_all(node: &Strict) -> bool {
    let has_joined = |group: &Rc<Group>| {
        group.bucket.remote.is_some()
            || !is_home(node, group)
            || match group.replica() {
                Some(replica) => members::is_settled(node, &replica),
                None => group.bucket.recovery.is_some() && unconfirmed_by(node, &group.bucket).is_some(),
            }
    };
    own_groups(node).iter().all(has_joined) || node.live().has_lost_member()
}

/// Whether this shard has no replica of a strict bucket at a node that is not its home.
pub(crate) fn has_left_all(node: &Strict) -> bool {
    own_groups(node).iter().all(|group| !group.has_rows.get() || is_home(node, group))
}

fn own_groups(node: &Strict) -> Vec<Rc<Group>> {
    let is_current =
        |group: &Rc<Group>| !group.is_retired.get() && is_own(node, group.bucket.group.partition);
    Group::all(node).into_iter().filter(is_current).collect()
}

fn is_home(node: &Strict, group: &Group) -> bool {
    node.strict_homes(&group.bucket.name).contains(&node.id())
}

fn is_responsive(node: &Strict, peer: NodeId) -> bool {
    node.reaches(peer) && !node.is_silent(peer)
}

/// Asks a peer, or this node itself. Returns `None` after a refusal or a timeout.
async fn ask(
    node: &Strict,
    peer: NodeId,
    id: GroupId,
    request: StrictRequest,
    timeout: Duration,
) -> Option<StrictReply> {
    if peer == node.id() {
        let deadline = node.env.now() + timeout;
        let serve = async move |node| serve_here(node, id, request, deadline).await;
        return node.on_shard(node.shard_of(id.partition), serve).await?;
    }
    ask_peer(node, peer, id, request, timeout).await
}

async fn ask_peer(
    node: &Strict,
    peer: NodeId,
    id: GroupId,
    request: StrictRequest,
    timeout: Duration,
) -> Option<StrictReply> {
    let call = Box::new(StrictCall { incarnation: id.incarnation, request });
    match node.routes.ask(peer, id.partition, PeerRequest::Strict(call), timeout).await? {
        PeerReply::Strict(reply) => Some(*reply),
        _ => None,
    }
}

/// Returns `None` if the node does not reply or its replica is not running, and `Some(None)` if it has none.
async fn describe(node: &Strict, peer: NodeId, id: GroupId) -> Option<Option<Description>> {
    match ask(node, peer, id, StrictRequest::Describe, describe_timeout(node)).await? {
        StrictReply::Described(description) => Some(description),
        _ => None,
    }
}

fn describe_timeout(node: &Strict) -> Duration {
    node.timeouts().silence()
}
