//! Dispatches the calls that concern strict buckets, and keeps ordinary requests away from them.

use crate::env::Mono;
use crate::front::Node;
use crate::peers::Arrival;
use crate::request::{BucketSize, Call, PartitionSizes, Request, Response};
use crate::ring::startup;
use crate::shard::Layer;
use crate::{coordinate, strict, transact};
use futures_util::stream::{self, StreamExt};
use gramme_commands::script::Query;
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use gramme_core::strict::StrictBuckets;
use gramme_core::{Key, Outcome, PartitionId};
use gramme_wire::transact::{Ran, Run, Transact};
use gramme_wire::{Failure, PeerRequest, Put};
use std::rc::Rc;

/// Whether a call needs [`dispatch`]. Runs have their own [`route`].
pub(super) fn is_concerned(node: &Node, request: &Request) -> bool {
    let strict = node.strict_buckets.borrow();
    let is_strict = |key: &Key| strict.get(key.bucket()).is_some();
    !strict.is_empty()
        && match request {
            Request::Get(get) | Request::GetString(get) => is_strict(&get.key),
            Request::Put(put) | Request::SetString(put) => is_strict(&put.key),
            Request::Watch(key, _) | Request::Locate(key) => is_strict(key),
            Request::Restore(restore) => is_strict(&restore.key),
            Request::Create(puts) => puts.iter().any(|put| is_strict(&put.key)),
            Request::RestoreNew(records) => records.iter().any(|pulled| is_strict(&pulled.key)),
            Request::List(page) => strict.get(&page.bucket).is_some(),
            Request::Feed(call) => strict.get(&call.page.bucket).is_some(),
            Request::Flush(_, bucket) | Request::RandomKey(_, bucket) => strict.get(bucket).is_some(),
            Request::Confirm(receipt, _) => strict.with_incarnation(receipt.incarnation).is_some(),
            Request::Copy(_) | Request::Sizes(_) => true,
            _ => false,
        }
}

/// Makes a conversion wait for an ordinary call, until the result is dropped.
pub(super) fn delay_conversions(node: &Node, request: &Request) -> Option<Rc<StrictBuckets>> {
    let must_wait = request.accesses_data()
        && !matches!(request, Request::Watch(..) | Request::Run(_) | Request::Feed(_));
    must_wait.then(|| node.strict_buckets())
}

pub(super) async fn dispatch(
    node: &Node,
    Call { request, regions, .. }: Call,
    arrival: Arrival,
    deadline: Mono,
) -> Result<Response, Failure> {
    // A node that is stopping does not wait for watches.
    let _in_flight =
        (!matches!(request, Request::Watch(..) | Request::Feed(_))).then(|| node.track_in_flight());
    let run = async |key: &Key, run| Ok(strict::run(node, key.bucket(), run, arrival).await?.0);
    Ok(match request {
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
        request => unreachable!("{request:?} concerns no strict bucket"),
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

/// Where a run goes.
pub(super) enum Route {
    /// To the leader of this bucket, which refuses the keys of any other.
    Strict(&'static str),
    /// A conversion waits until this is dropped.
    Ordinary(Rc<StrictBuckets>),
}

pub(super) fn route(node: &Node, run: &Run) -> Route {
    let strict = node.strict_buckets();
    let used = (!strict.is_empty()).then(|| buckets_of(run).find(|bucket| strict.get(bucket).is_some()));
    used.flatten().map_or(Route::Ordinary(strict), Route::Strict)
}

pub(super) fn buckets_of(run: &Run) -> impl Iterator<Item = &'static str> {
    // A script queries its door before it selects another database.
    let queries = run.commands.iter().flat_map(|command| &command.query_replies);
    let selected = queries.filter_map(|(query, _)| {
        BUCKETS_OF_DATABASES.get(usize::from(Query::decode(query.clone())?.database))
    });
    let watched = run
        .watched
        .iter()
        .filter_map(|watched| BUCKETS_OF_DATABASES.iter().find(|bucket| **bucket == watched.key.bucket()));
    run.commands.iter().map(|command| command.bucket()).chain(selected.chain(watched).copied())
}

pub(super) async fn submit_put_back(node: &Node, run: Run) -> Result<Ran, Failure> {
    let arrival = Arrival::from_here(node.env.now());
    match route(node, &run) {
        Route::Strict(bucket) => Ok(Box::pin(strict::run(node, bucket, run, arrival)).await?.0),
        Route::Ordinary(_ordinary) => transact::submit_here(node, run, arrival, None).await,
    }
}

/// Whether a peer serves a client as if a strict bucket were an ordinary one. It has then started on an empty or old directory, and has yet
/// to learn the layouts.
pub(super) fn takes_for_ordinary(node: &Node, request: &PeerRequest) -> bool {
    let live = node.live.borrow();
    let is_strict_bucket =
        |bucket: &str| live.is_strict_everywhere(bucket) || startup::has_forgotten(node, bucket);
    let is_strict = |key: &Key| is_strict_bucket(key.bucket());
    (!live.strict_buckets().is_empty() || startup::has_forgotten_any(node))
        && match request {
            PeerRequest::Read { key, .. } | PeerRequest::ReadPrimary { key, .. } => is_strict(key),
            // Repairs have no fence.
            PeerRequest::Merge { key, fence, .. } | PeerRequest::MergeCommitted { key, fence, .. } => {
                *fence != 0 && is_strict(key)
            }
            PeerRequest::MergeBatch { records, .. } => records.iter().any(|record| is_strict(&record.key)),
            PeerRequest::Check { keys } => keys.iter().any(is_strict),
            PeerRequest::Forward { put } | PeerRequest::Set { put } => is_strict(&put.key),
            PeerRequest::Create { puts } => puts.iter().any(|put| is_strict(&put.key)),
            PeerRequest::List { bucket, .. } => is_strict_bucket(bucket),
            PeerRequest::Transact { message, .. } => match &**message {
                Transact::Run { run, .. } => buckets_of(run).any(is_strict_bucket),
                Transact::Lock(lock) => lock.keys.iter().any(|wanted| is_strict(&wanted.key)),
                _ => false,
            },
            _ => false,
        }
}

/// Enough to fill a round.
const CONCURRENT_WRITES: usize = gramme_core::limits::ROUND_RUNS_MAX;
