//! Coordinates a put on the general path. The coordinator assigns the write's dot, then syncs the record locally while it sends it to the
//! other homes. It replies once W distinct nodes, including itself, have the record on disk. It then continues until every home that did
//! not accept the record has a fallback that keeps it as a hint (sections 4.5 and 4.6 of the paper).
//!
//! The coordinator is normally a home of the key. If no home is reachable it is a fallback, which takes the dot from its hint store's
//! incarnation and keeps the record for all homes (`docs/protocol/repair.md#hints`).
//!
//! Invariant: once the record is appended, the coordinator does not abandon the put, and a failure is `maybe_applied`.

mod origin;
mod pending;
mod writing;

use crate::coordinate::explain::Explain;
use crate::coordinate::get::get;
use crate::coordinate::quorums::Need;
use crate::coordinate::{Coordinator, condition, within};
use crate::env::Mono;
use crate::peers::Arrival;
use crate::probe::Operation;
use crate::replica::{CommitInfo, HintGuard, Replica, StoredAttempt, StoredWrite};
use crate::request::{Get, Health};
use crate::shard::Layer;
use crate::store::{LimitCheck, StoredRecord};
use gramme_core::bucket::{BUCKETS_OF_DATABASES, BucketSettings, Evict, Level, Mode};
use gramme_core::limits::{CONTENT_TYPE_BYTES_MAX, HINT_OVERHEAD_BYTES, META_BYTES_MAX, META_ENTRIES_MAX};
use gramme_core::{
    Context, Frontier, Key, Layout, NodeId, Outcome, PartitionId, Record, RequestId, collection,
};
use gramme_wire::{Done, Failure, Op, Put, Reason};
pub(crate) use origin::Origin;
pub(super) use pending::{Client, PendingPut, Results};
use std::rc::Rc;
pub(super) use writing::Writing;

/// Coordinates a put on this node. Returns the result, and the work that remains after the reply.
pub(crate) async fn put_here(
    node: &Coordinator,
    partition: PartitionId,
    put: &Put,
    arrival: Arrival,
    deadline: Mono,
) -> (Result<Done, Failure>, Remainder) {
    coordinate(node, partition, put, Origin::Client(arrival), deadline).await
}

pub(super) async fn coordinate(
    node: &Coordinator,
    partition: PartitionId,
    put: &Put,
    origin: Origin,
    deadline: Mono,
) -> (Result<Done, Failure>, Remainder) {
    let began = node.env.now();
    let (result, remainder) = match begin(node, partition, put, origin, deadline).await {
        Ok(mut writing) => (writing.until_reached().await, Remainder(Some(writing))),
        Err(failure) => (Err(failure), Remainder::default()),
    };
    let elapsed = node.env.now().since(began);
    node.coordinated(Operation::Put, elapsed, result.is_ok());
    (result, remainder)
}

/// The work that remains of a put after the client has its reply.
#[derive(Default)]
pub(crate) struct Remainder(Option<Writing>);

impl Remainder {
    pub(crate) fn attempt(&self) -> Option<StoredAttempt> {
        self.0.as_ref()?.attempt()
    }

    /// Collects late replies, and sends hints to fallbacks for the homes that have not replied by the deadline.
    pub(crate) async fn finish(self) {
        if let Some(mut writing) = self.0 {
            writing.collect_late().await;
        }
    }
}

/// Finishes a put in its own task. Without a client, it only collects the late replies.
pub(super) fn spawn(node: &Coordinator, mut writing: Writing, began: Mono, client: Option<Client>) {
    node.spawn("put", async move |node| {
        if let Some(client) = client {
            let result = writing.until_reached().await;
            node.coordinated(Operation::Put, node.env.now().since(began), result.is_ok());
            client.reply(result);
        }
        writing.collect_late().await;
    });
}

/// Checks a put, appends its record here and sends it to the other homes. If this fails, nothing was written.
pub(super) async fn begin(
    node: &Coordinator,
    partition: PartitionId,
    put: &Put,
    origin: Origin,
    deadline: Mono,
) -> Result<Writing, Failure> {
    let refuse = Failure::not_applied;
    let settings = origin.settings(node, put);
    origin.in_time(node, deadline).map_err(refuse)?;
    let is_from_client = origin.decided().is_none();
    if is_from_client {
        let need = check(node, put, &settings).map_err(refuse)?;
        check_reachable(node, partition, need, put.pw.into()).map_err(refuse)?;
    }
    let own =
        OwnCopy::open(node, partition, put, CommitInfo::standing(origin.decided())).await.map_err(refuse)?;
    let mut explain = Explain::new(node, put.explain);
    let found = match put.reads_first() && is_from_client {
        true => Some(read_and_check(node, &own, put, origin, deadline, &mut explain).await?),
        false => prepare(node, &own, put, settings.mode, deadline, &mut explain).await?,
    };
    let minting = async {
        // A write that depends on the key's state must not come between a round's read and its commit.
        let needs_lock = is_from_client
            && put.needs_first_home()
            && (settings.mode == Mode::Lww || BUCKETS_OF_DATABASES.contains(&put.key.bucket()));
        let _lock = if needs_lock {
            Some(node.lock_for_client(partition, &put.key, origin.ticket()).await)
        } else {
            None
        };
        if needs_lock && origin.is_conditional_in_term(put) && !node.has_all_changes(partition, &put.key) {
            return Err(Reason::Locked);
        }
        // A round has passed the barrier at its executor.
        let _write = if is_from_client { Some(node.barrier.enter(deadline).await) } else { None };
        let is_sloppy = settings.mode == Mode::Lww
            && node.needs_majority(&settings, put.w.unwrap_or(settings.w))
            && !node.reaches_majority(partition);
        let sloppy = is_sloppy.then(|| put.as_sloppy()).flatten();
        let put = sloppy.as_ref().unwrap_or(put);
        own.replica
            .put(put, found, &settings, &own.hint_for, origin.decided(), || origin.in_time(node, deadline))
            .await
    };
    let minted = within(node, deadline, minting).await.unwrap_or(Err(Reason::TooLate)).map_err(refuse)?;
    explain.line(|| format!("minted {} here, {} sibling(s)", minted.dot, minted.siblings));
    let need = Need { nodes: put.w.unwrap_or(settings.w), homes: put.pw as usize };
    // If a fallback coordinates, the record is a hint, and no node acknowledges a hint before it is durable.
    let buffered = put.buffered.unwrap_or(settings.buffered) && own.hint_for.is_empty();
    let writing = Writing::start(node, put.key.clone(), partition, minted, need, buffered, deadline, explain);
    Ok(writing.with_majority(origin.majority(node, put, &settings)))
}

/// The replica in which this coordinator stores the put: its home data, or, if it is a fallback, its hint store.
struct OwnCopy {
    replica: Rc<Replica>,
    /// The homes that a fallback stands in for; empty if this node is a home.
    hint_for: Vec<NodeId>,
    /// Keeps the hint store from being destroyed while the put is in progress.
    _kept: Option<HintGuard>,
    standing: LimitCheck,
}

impl OwnCopy {
    async fn open(
        node: &Coordinator,
        partition: PartitionId,
        put: &Put,
        standing: LimitCheck,
    ) -> Result<OwnCopy, Reason> {
        if let Some(replica) = node.home(partition) {
            return Ok(OwnCopy { replica, hint_for: Vec::new(), _kept: None, standing });
        }
        let bytes = put.key.as_bytes().len() + put.op.value_len() + HINT_OVERHEAD_BYTES;
        let keeping = node.hints.reserve(partition, bytes, standing).await?;
        let hint_for = node.live().homes(partition);
        keeping.wanted_by(hint_for.iter().copied());
        Ok(OwnCopy { replica: keeping.replica().clone(), hint_for, _kept: Some(keeping), standing })
    }

    /// Merges the record that a read of the key has found into this replica.
    async fn merge(
        &self,
        node: &Coordinator,
        put: &Put,
        found: &Record,
        deadline: Mono,
    ) -> Result<(), Failure> {
        let (found, stamp) = (StoredRecord::new(found), Frontier::none());
        let merging = self.replica.merge(self.standing, &put.key, found, &stamp, &self.hint_for, || Ok(()));
        let merged = within(node, deadline, merging).await.unwrap_or(Err(Reason::TooLate));
        merged.map(drop).map_err(Failure::not_applied)
    }
}

/// Replaces the expired values of a key with a tombstone; `false` if nothing has expired.
pub(crate) async fn tombstone_expired(
    node: &Coordinator,
    key: &Key,
    now_ms: u64,
    deadline: Mono,
) -> Result<bool, Failure> {
    finish_own(begin_burial(node, key, now_ms, deadline).await?).await
}

/// Appends the tombstone of [`tombstone_expired`] here, and sends it to the other homes.
pub(super) async fn begin_burial(
    node: &Coordinator,
    key: &Key,
    now_ms: u64,
    deadline: Mono,
) -> Result<Option<Writing>, Failure> {
    let (began, mode) = (Arrival::from_here(node.env.now()), node.settings(key.bucket()).mode);
    let check_in_time = || in_time(node, began, deadline);
    begin_own(node, key, deadline, async |replica, request| {
        replica.tombstone_expired(key, mode, now_ms, request, check_in_time).await
    })
    .await
}

/// Replaces the siblings of a collection with one; `false` if there is nothing to merge.
pub(crate) async fn merge_siblings(node: &Coordinator, key: &Key, deadline: Mono) -> Result<bool, Failure> {
    finish_own(
        begin_own(node, key, deadline, async |replica, request| replica.merge_siblings(key, request).await)
            .await?,
    )
    .await
}

/// Starts a write that this home makes on its own initiative. It is replicated like a client's put, with the W of the key's bucket. `mint`
/// assigns the dot and appends the record. Returns `None` if `mint` writes nothing.
async fn begin_own(
    node: &Coordinator,
    key: &Key,
    deadline: Mono,
    mint: impl AsyncFnOnce(&Replica, RequestId) -> Result<Option<StoredWrite>, Reason>,
) -> Result<Option<Writing>, Failure> {
    let refuse = Failure::not_applied;
    let partition = node.partition_of(key);
    let Some(replica) = node.home(partition) else { return Err(refuse(Reason::WrongNode)) };
    let request = node.env.new_request_id();
    let minted = within(node, deadline, mint(&replica, request)).await;
    let Some(minted) = minted.unwrap_or(Err(Reason::TooLate)).map_err(refuse)? else { return Ok(None) };
    let explain = Explain::new(node, false);
    let need = Need { nodes: node.settings(key.bucket()).w, homes: 0 };
    Ok(Some(Writing::start(node, key.clone(), partition, minted, need, false, deadline, explain)))
}

async fn finish_own(writing: Option<Writing>) -> Result<bool, Failure> {
    let Some(mut writing) = writing else { return Ok(false) };
    let result = writing.until_reached().await;
    writing.collect_late().await;
    result.map(|_| true)
}

/// Refuses a write that is past its deadline, or may have waited while this node was frozen. Applying it now could overwrite what its
/// client has since written through another node.
pub(super) fn in_time(node: &Coordinator, arrival: Arrival, deadline: Mono) -> Result<(), Reason> {
    if node.may_have_waited(arrival) {
        Err(Reason::Frozen)
    } else if node.env.now() >= deadline {
        Err(Reason::TooLate)
    } else {
        Ok(())
    }
}

/// Checks a put regardless of the key's record. Returns how many nodes must acknowledge it.
pub(crate) fn check(node: &Coordinator, put: &Put, settings: &BucketSettings) -> Result<usize, Reason> {
    let n = node.layout().n();
    let need = put.w.unwrap_or(settings.w).resolve(n).map_err(|e| Reason::Invalid(format!("w: {e}")))?;
    if put.pw as usize > n {
        return Err(Reason::Invalid(format!("pw is {}, but this cluster keeps N={n} copies", put.pw)));
    }
    // A conditional put needs no context, since it overwrites only what its client expects.
    if settings.require_context && put.context.is_none() && put.expect.is_none() {
        return Err(Reason::ContextRequired);
    }
    let value_bytes = put.op.value_len() as u64;
    if value_bytes > settings.value_bytes_max {
        return Err(Reason::ValueTooLarge { bytes: value_bytes, max: settings.value_bytes_max });
    }
    let meta_bytes: usize = put.meta.iter().map(|(name, value)| name.len() + value.len()).sum();
    if put.meta.len() > META_ENTRIES_MAX || meta_bytes > META_BYTES_MAX {
        return Err(Reason::Invalid(format!(
            "the metadata has {} entries of {meta_bytes} bytes: at most {META_ENTRIES_MAX} of {META_BYTES_MAX} bytes in total are allowed",
            put.meta.len()
        )));
    }
    if put.content_type.len() > CONTENT_TYPE_BYTES_MAX {
        return Err(Reason::Invalid(format!(
            "the content type has {} bytes: at most {CONTENT_TYPE_BYTES_MAX} are allowed",
            put.content_type.len()
        )));
    }
    if settings.evict != Evict::None && put.op.may_grow() {
        node.check_cache_room(&put.key)?;
    }
    Ok(need)
}

/// Refuses a write if too few nodes are reachable. Otherwise this node alone would store it while the client retries at another node. After
/// the network partition heals, this second copy would appear as a sibling of whatever has replaced the write.
pub(super) fn check_reachable(
    node: &Coordinator,
    partition: PartitionId,
    need: usize,
    homes: usize,
) -> Result<(), Reason> {
    let is_reachable = |id: &&NodeId| node.health(**id) != Health::Down;
    let live = node.live();
    let reachable = live.members().iter().filter(is_reachable).take(need).count();
    let reachable_homes = |layout: &Layout| layout.homes(partition).iter().filter(is_reachable).count();
    let fewest = live.layouts().map(|(_, layout)| reachable_homes(layout)).min().unwrap_or(0);
    if reachable < need || fewest < homes { Err(Reason::Unavailable) } else { Ok(()) }
}

/// Returns the put's context if its coordinator must first have everything that the client has read. That applies to changes of a
/// collection or of a TTL. In an `lww` bucket it also applies to every put at a home, because the key may be a counter or a collection, and
/// a write to those replaces only the increments and elements that its coordinator has.
pub(super) fn builds_on(put: &Put, mode: Mode, is_home: bool) -> Option<&Context> {
    let needs_all = match put.op {
        Op::Set(_) | Op::AddRegisters(_) | Op::Delete { collection: None } => false,
        Op::Add { sets_ttl, .. } => sets_ttl,
        Op::Delete { collection: Some(_) } | Op::SetTtl { .. } | Op::Expire { .. } | Op::Edit { .. } => true,
    };
    put.context.as_ref().filter(|_| needs_all || is_home && mode == Mode::Lww)
}

/// Reads the key before three kinds of writes:
///
/// - A delete without a context: returns the context of what was read, which the delete then replaces.
/// - A retry: looks for the earlier attempt at the other replicas, so that the retry adopts its dot.
/// - A write that [builds on](builds_on) what its client has read: fetches whatever the client has read and this node lacks. If the write
///   removes elements and has no context, a read at R takes the place of the client's read.
async fn prepare(
    node: &Coordinator,
    own: &OwnCopy,
    put: &Put,
    mode: Mode,
    deadline: Mono,
    explain: &mut Explain,
) -> Result<Option<Context>, Failure> {
    let blind_delete = (put.op.is_delete() || put.op.removes_elements()) && put.context.is_none();
    let builds_on = builds_on(put, mode, own.hint_for.is_empty());
    let is_behind = match builds_on {
        Some(context) => {
            let has_seen = within(node, deadline, own.replica.has_seen(&put.key, context)).await;
            !has_seen.ok_or(Failure::not_applied(Reason::TooLate))?
        }
        None => false,
    };
    if !blind_delete && !put.retry && !is_behind {
        return Ok(None);
    }
    // A retry must not spend all its time looking for its earlier attempt.
    let remaining = deadline.since(node.env.now());
    let read_deadline = if blind_delete { deadline } else { node.env.now() + remaining / 2 };
    let read = match blind_delete || put.retry {
        true => Get::new(put.key.clone()),
        // Any home that has what the client has seen will do.
        false => Get { r: Some(Level::One), min: builds_on.cloned(), ..Get::new(put.key.clone()) },
    };
    match get(node, own.replica.partition(), read, None, read_deadline).await {
        Ok(got) => {
            explain.line(|| format!("read first: {} sibling(s)", got.record.siblings().len()));
            // A write of a collection removes only the elements that its coordinator has.
            let is_collection = collection::has_history(&got.record);
            // If the record may contain an earlier attempt at this write, merge it locally, so that the write adopts that attempt. A delete
            // with a new dot would also cover what was written after the earlier attempt.
            let is_known = put.find_in(&got.record).is_some();
            if (put.retry || is_behind || is_collection) && !got.record.is_empty() || is_known {
                own.merge(node, put, &got.record, deadline).await?;
            }
            Ok((blind_delete && !put.op.is_for_collection()).then_some(got.context))
        }
        Err(failure) if blind_delete => Err(Failure { outcome: Outcome::NotApplied, ..failure }),
        // The read failed, so an earlier attempt may stay unnoticed. If the write then gets a second dot, the homes
        // remove one of the two copies later.
        Err(_) => Ok(None),
    }
}

/// Checks the put's condition, if it has one, and returns the context of what was read. The record is merged locally, so that a retry finds
/// its first attempt, and an increment finds all earlier increments.
async fn read_and_check(
    node: &Coordinator,
    own: &OwnCopy,
    put: &Put,
    origin: Origin,
    deadline: Mono,
    explain: &mut Explain,
) -> Result<Context, Failure> {
    let is_in_term = matches!(origin, Origin::Term { .. });
    let got = condition::check(node, own.replica.partition(), put, is_in_term, deadline).await?;
    explain.line(|| format!("the key is as expected: {} sibling(s)", got.record.siblings().len()));
    if !got.record.is_empty() && !own.replica.has(&put.key, &got.record) {
        own.merge(node, put, &got.record, deadline).await?;
    }
    Ok(got.context)
}
