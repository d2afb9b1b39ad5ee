//! Snapshots: the state of the whole cluster at one moment, for backups and exports (`docs/snapshots.md`).
//!
//! ```text
//! take    leads all nodes through the steps of a snapshot
//! steps   carries out those steps at each shard
//! bases   remembers the snapshots from which followers want the changes
//! pages   reads a snapshot, by merging the views of its nodes
//! source  reads this shard's view
//! history finds out which writes the cluster has had
//! ```
//!
//! Invariant: no write begins anywhere between the opening of the first view and that of the last. So together they have exactly the writes
//! that had begun before.

mod bases;
mod history;
mod pages;
mod source;
mod steps;
mod take;

pub(crate) use steps::expire;

use crate::env::Mono;
use crate::peers::refused;
use crate::request::{Response, SnapshotCall};
use crate::shard::{Layer, layer, within};
use crate::strict::Strict;
use bases::Bases;
use gramme_core::{NodeId, PartitionId};
use gramme_wire::snapshot::{SnapshotReply, SnapshotRequest};
use gramme_wire::{Failure, PeerReply, PeerRequest, Reason};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use steps::{Frozen, Held};

layer! {
    /// A shard that takes part in snapshots.
    pub struct Snapshots(SnapshotsState {
        below: Strict,
        /// What the shard knew when its last hold began.
        held: RefCell<Option<Held>>,
        /// The snapshots that it has a view of, oldest first.
        frozen: RefCell<Vec<Rc<Frozen>>>,
        bases: RefCell<Bases>,
        /// Whether the rows of closed views are being removed.
        is_collecting: Cell<bool>,
    });
}

impl Snapshots {
    pub(crate) fn new(below: Strict) -> Snapshots {
        let (held, frozen, bases, is_collecting) = Default::default();
        Snapshots(Rc::new(SnapshotsState { below, held, frozen, bases, is_collecting }))
    }

    fn find(&self, id: u64) -> Option<Rc<Frozen>> {
        self.frozen.borrow().iter().find(|frozen| frozen.id == id).cloned()
    }
}

/// Serves a client's call.
pub(crate) async fn call(node: &Snapshots, call: SnapshotCall, deadline: Mono) -> Result<Response, Failure> {
    node.task("snapshot", async move |node| {
        Ok(match call {
            SnapshotCall::Take(follow) => {
                take::take(node, follow, deadline).await.map_or_else(Response::Declined, Response::Snapshot)
            }
            SnapshotCall::Copy(id, page) => {
                Response::Copied(pages::copy(node, id, page, false, deadline).await?)
            }
            SnapshotCall::CopyChanges(id, page) => {
                Response::Copied(pages::copy(node, id, page, true, deadline).await?)
            }
            SnapshotCall::List(id, page) => Response::Listed(pages::list(node, id, page, deadline).await?),
            SnapshotCall::History => {
                history::of_cluster(node, deadline).await.map_or_else(Response::Declined, Response::History)
            }
            SnapshotCall::Close(id) => {
                take::close(node, id).await;
                Response::SnapshotClosed
            }
        })
    })
    .await
}

/// Serves the request of a peer, or of this node itself.
pub(crate) async fn serve(node: &Snapshots, partition: PartitionId, request: SnapshotRequest) -> PeerReply {
    let served = match request {
        SnapshotRequest::Step(id, step) => {
            let reply = steps::at_all_shards(node, id, step).await;
            return PeerReply::Snapshot(Box::new(
                reply.map_or_else(SnapshotReply::Declined, SnapshotReply::Done),
            ));
        }
        SnapshotRequest::Records(range, keys) => source::records(node, partition, range, keys).await,
        SnapshotRequest::ChangedKeys(range) => source::changed_keys(node, partition, range).await,
        SnapshotRequest::History => {
            let reply = history::of_node(node).await.map(SnapshotReply::History);
            reply.map(|reply| PeerReply::Snapshot(Box::new(reply))).ok_or(Reason::Unavailable)
        }
    };
    served.unwrap_or_else(refused)
}

/// Asks a peer, or this node itself. Returns `None` if there is no reply in time.
async fn ask(
    node: &Snapshots,
    peer: NodeId,
    partition: PartitionId,
    request: SnapshotRequest,
    deadline: Mono,
) -> Option<PeerReply> {
    if peer == node.id() {
        let serving =
            node.on_shard(node.shard_of(partition), async move |node| serve(&node, partition, request).await);
        return within(node, deadline, Box::pin(serving)).await?;
    }
    let timeout = deadline.since(node.env.now());
    node.routes.ask(peer, partition, PeerRequest::Snapshot(Box::new(request)), timeout).await
}
