//! Dispatches the calls that concern strict buckets, and keeps ordinary requests away from them.

use super::properties::{LONG_POLL, Properties, Scope};
use crate::env::Mono;
use crate::front::Node;
use crate::peers::Arrival;
use crate::request::{BucketSize, Call, PartitionSizes, Request, Response};
use crate::ring::startup;
use crate::shard::Layer;
use crate::{coordinate, strict, transact};
use futures_util::stream::{self, StreamExt};
use gramme_core::strict::StrictBuckets;
use gramme_core::{Key, Outcome, PartitionId};
use gramme_wire::transact::{FirstAttempt, Ran, Run};
use gramme_wire::{Failure, Put};
use std::rc::Rc;

pub(super) async fn dispatch(
    node: &Node,
    call: Call,
    arrival: Arrival,
    deadline: Mono,
) -> Result<Response, Failure> {
    let _in_flight = (!Properties::of_call(&call.request).has(LONG_POLL)).then(|| node.track_in_flight());
    let regions = call.regions;
    let run = async |key: &Key, run| Ok(strict::run(node, key.bucket(), run, arrival).await?.0);
    Ok(match call.request {
        Request::Get(get) => Response::Got(Box::new(strict::get(node, get, deadline).await?)),
        Request::Put(put) => {
            Response::Done(Box::new(strict::put(node, *put, regions, arrival, deadline).await?))
        }
        Request::GetString(get) => Response::Reply(
            transact::get_in_run(&get.key, get.r, async |commands| run(&get.key, commands).await).await?,
        ),
        Request::SetString(put) => {
            let key = put.key.clone();
            Response::Stored(transact::set_in_run(*put, async |commands| run(&key, commands).await).await?)
        }
        Request::Watch(key, tag) => Response::Watched(strict::watch(node, key, tag, deadline).await?),
        Request::Locate(key) => Response::Located(strict::locate(node, &key, deadline).await?),
        // The bucket has just become strict. The caller tries again, with `RestoreStrict`.
        Request::Restore(restore) => {
            return Err(Failure::not_applied(strict::being_converted(restore.key.bucket())));
        }
        Request::RestoreNew(records) => Response::RestoredNew(vec![Outcome::NotApplied; records.len()]),
        Request::Create(puts) => Response::Created(create(node, puts, regions, arrival, deadline).await?),
        Request::Feed(call) => {
            Response::Fed(Box::new(crate::feed::read_strict(node, *call, deadline).await?))
        }
        Request::List(page) => Response::Listed(strict::list(node, page, deadline).await?),
        Request::Copy(page) => Response::Copied(
            node.task("copy", async move |node| strict::copy(node, page, deadline).await).await?,
        ),
        // The caller then deletes the keys one by one, or picks one from a listing.
        Request::Flush(..) => Response::Flushed(None),
        Request::RandomKey(..) => Response::RandomKey(None),
        Request::Confirm(receipt, _) => Response::Confirmed(strict::confirm(node, receipt, deadline).await?),
        Request::Sizes(partition) => Response::Sizes(sizes(node, partition).await),
        Request::Run(_)
        | Request::Replicate(..)
        | Request::Snapshot(_)
        | Request::RestoreStrict(_)
        | Request::MarkRestored(..)
        | Request::Bucket(_)
        | Request::Admin(_) => Box::pin(node.dispatch(call, arrival, deadline)).await?,
    })
}

/// Stores the puts of strict buckets one by one, and the others together.
async fn create(
    node: &Node,
    puts: Vec<Put>,
    regions: Option<u8>,
    arrival: Arrival,
    deadline: Mono,
) -> Result<Vec<Outcome>, Failure> {
    let buckets = node.strict_buckets();
    let is_strict = |put: &Put| buckets.get(put.key.bucket()).is_some();
    let kinds: Vec<bool> = puts.iter().map(is_strict).collect();
    let (strict, others): (Vec<Put>, Vec<Put>) = puts.into_iter().partition(is_strict);
    let others = match others.is_empty() {
        true => Vec::new(),
        false => {
            node.task(
                "batch",
                async move |node| Ok(coordinate::create(node, others, arrival, deadline).await),
            )
            .await?
        }
    };
    let outcome = async |put| match strict::put(node, put, regions, arrival, deadline).await {
        Ok(_) => Outcome::Applied,
        Err(failure) => failure.outcome,
    };
    let strict: Vec<Outcome> = stream::iter(strict).map(outcome).buffered(CONCURRENT_WRITES).collect().await;
    let mut outcomes = [others.into_iter(), strict.into_iter()];
    Ok(kinds.into_iter().filter_map(|is_strict| outcomes[usize::from(is_strict)].next()).collect())
}

/// A strict bucket counts as a whole in the partition whose homes it has.
async fn sizes(node: &Node, partition: PartitionId) -> PartitionSizes {
    let (mut sizes, strict) = (node.partition_sizes(partition), node.strict_buckets());
    let PartitionSizes::Counted { buckets, .. } = &mut sizes else { return sizes };
    buckets.retain(|size| strict.get(&size.bucket).is_none());
    for bucket in strict.all().iter().filter(|bucket| node.strict_placement(&bucket.name) == partition) {
        let own = strict::own_replica(node, bucket.group).await;
        let own = own.filter(|own| own.is_voter || bucket.remote.is_some() && own.applied.last.is_some());
        let Some(row) = own.and_then(|own| own.bucket) else { return PartitionSizes::Unknown };
        buckets.extend((row.keys > 0).then(|| BucketSize {
            bucket: bucket.name.clone(),
            keys: row.keys,
            bytes: row.bytes,
        }));
    }
    sizes
}

/// Where a request goes.
pub(super) enum Route {
    /// To the leader of this bucket, which refuses the keys of any other.
    Strict(String),
    /// A conversion waits until this is dropped.
    Ordinary(Rc<StrictBuckets>),
}

pub(super) fn route(node: &Node, scope: Scope<'_>) -> Route {
    let strict = node.strict_buckets();
    let bucket = match scope {
        _ if strict.is_empty() => None,
        Scope::AllBuckets => strict.all().first().map(|bucket| &*bucket.name),
        Scope::Receipt(receipt) => strict.with_incarnation(receipt.incarnation).map(|bucket| &*bucket.name),
        _ => scope.find_bucket(|bucket| strict.get(bucket).is_some()),
    };
    bucket.map(str::to_owned).map_or(Route::Ordinary(strict), Route::Strict)
}

pub(super) async fn submit_put_back(node: &Node, run: Run) -> Result<Ran, Failure> {
    let arrival = Arrival::from_here(node.env.now());
    match route(node, Scope::Run(&run)) {
        Route::Strict(bucket) => Ok(Box::pin(strict::run(node, &bucket, run, arrival)).await?.0),
        Route::Ordinary(_ordinary) => {
            transact::submit_here(node, FirstAttempt::NONE, run, arrival, None).await
        }
    }
}

/// Whether a peer serves a client as if a strict bucket were an ordinary one. It has then started on an empty or old directory, and has yet
/// to learn the layouts.
pub(super) fn takes_for_ordinary(node: &Node, scope: Scope<'_>) -> bool {
    let live = node.live.borrow();
    let is_strict = |bucket: &str| live.is_strict_everywhere(bucket) || startup::has_forgotten(node, bucket);
    (!live.strict_buckets().is_empty() || startup::has_forgotten_any(node))
        && scope.find_bucket(is_strict).is_some()
}

/// Enough to fill a round.
const CONCURRENT_WRITES: usize = gramme_core::limits::ROUND_RUNS_MAX;
