//! Coordinates client requests across the replicas, with one short flow per kind of request.
//!
//! [`fast_path`] serves gets and puts when nothing is unusual. Otherwise [`get`](get::get) reads from the R best replicas, and
//! [`put`](put::put) writes locally and to all homes. [`list`](list::list) merges pages from R replicas. None of them retries on behalf of
//! a client: only clients retry, once, with the same request id.

mod barrier;
mod batch;
mod choose;
mod condition;
mod confirm;
mod copy;
mod create;
mod evicted;
mod explain;
mod fast_path;
mod flush;
mod forward;
mod get;
mod holders;
mod latest;
mod list;
mod locate;
mod lost_replies;
mod outdated;
mod primary;
mod put;
mod quorums;
mod repair;
mod restore;
mod seats;
mod spread;
mod watch;

pub(crate) use crate::shard::within;
pub(crate) use condition::is_met;
pub(crate) use confirm::{confirm, confirm_here};
pub(crate) use copy::{CopyFor, copy};
pub(crate) use create::{create, create_here};
pub(crate) use evicted::newest_evicted_here;
pub(crate) use fast_path::{confirmed_record, get, get_string, on_peer_lost, on_reply, timeout_loop};
pub(crate) use flush::{delete_below, flush, flush_below, flush_bound, flush_here};
pub(crate) use latest::{ask_latest, latest, latest_in};
pub(crate) use list::{MergedPages, RecordPage, list};
pub(crate) use locate::locate;
pub(crate) use primary::{
    PendingWrite, begin_as_primary, can_reach_w, fetch_into_own_copy, put_in_term, read_into_own_copy,
    responsive_homes, tombstone_expired_as_primary,
};
pub(crate) use put::{Origin, Remainder, check as check_put, merge_siblings, put_here, tombstone_expired};
pub(crate) use restore::{restore, restore_batch, restore_new, restore_saved};
pub(crate) use watch::{watch, watch_here};

use crate::env::Mono;
use crate::peers::Arrival;
use crate::request::{Get, Got};
use crate::shard::{Layer, Shard, layer};
use barrier::Barrier;
use fast_path::OpenBatch;
use fast_path::state::FastPath;
use gramme_core::bucket::Mode;
use gramme_core::limits::FALLBACK_AFTER_MS_MAX;
use gramme_core::{PartitionId, Quorum};
use gramme_wire::{Acks, Done, Failure, Put, Reason};
use put::Results;
use repair::budget::Repairs;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

layer! {
    /// A shard that runs gets, puts and listings across the replicas.
    pub struct Coordinator(CoordinatorState {
        below: Shard,
        fast_path: FastPath,
        open_batch: RefCell<OpenBatch>,
        /// The budget for hedged reads.
        hedges: Cell<u64>,
        holders: holders::Holders,
        repairs: RefCell<Repairs>,
        sent_replies: RefCell<VecDeque<lost_replies::SentReply>>,
        pub(crate) barrier: Rc<Barrier>,
    });
}

impl Coordinator {
    pub(crate) fn new(below: Shard) -> Coordinator {
        let fast_path = FastPath::new(below.options.shard, below.env.random());
        Coordinator(Rc::new(CoordinatorState {
            barrier: Barrier::new(below.env.clone()),
            below,
            fast_path,
            open_batch: RefCell::default(),
            hedges: Cell::new(0),
            holders: Default::default(),
            repairs: RefCell::default(),
            sent_replies: RefCell::default(),
        }))
    }
}

/// If a replica has not replied after this time, the coordinator also asks the next one.
const OVERDUE: Duration = Duration::from_millis(FALLBACK_AFTER_MS_MAX);

/// Converts a quorum's counts into those reported to clients.
fn acks(quorum: &Quorum) -> Acks {
    Acks { homes: quorum.homes() as u8, fallbacks: quorum.fallbacks() as u8 }
}

/// Runs a client's get. In a safe `lww` bucket, only a majority of the homes can answer it.
pub(crate) async fn get_for_client(
    node: &Coordinator,
    partition: PartitionId,
    mut get: Get,
    read: impl AsyncFnOnce(Get) -> Result<Got, Failure>,
) -> Result<Got, Failure> {
    let settings = node.settings(get.key.bucket());
    if settings.mode == Mode::Siblings || !node.needs_majority(&settings, get.r.unwrap_or(settings.r)) {
        return read(get).await;
    }
    let majority = node.majority(partition) as u8;
    get.pr = get.pr.max(majority);
    read(get).await.map_err(|failure| match failure.reason {
        Reason::Unavailable if failure.acks.homes < majority => {
            Failure { reason: Reason::Minority, ..failure }
        }
        _ => failure,
    })
}

/// Writes a key. The put finishes even if the caller drops the future.
pub(crate) async fn put(
    node: &Coordinator,
    partition: PartitionId,
    put: Put,
    arrival: Arrival,
    deadline: Mono,
) -> Result<Done, Failure> {
    if let Some(pending) =
        fast_path::begin_put(node, partition, &put, (Origin::Client(arrival), false), deadline)
    {
        let _in_flight = node.track_in_flight();
        return pending.finish().await;
    }
    let (client, pending) = Results::default().add();
    node.enter();
    node.spawn("put", async move |node| {
        let (result, remainder) = forward::put_or_forward(&node, partition, put, arrival, deadline).await;
        client.reply(result);
        node.leave();
        remainder.finish().await;
    });
    pending.finish().await
}
