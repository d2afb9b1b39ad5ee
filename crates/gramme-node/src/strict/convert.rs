//! The leader's part of a conversion: it copies the bucket's ordinary records through the log, opens the bucket, and then removes them
//! (`docs/strict-design.md#conversion`).
//!
//! Invariant: an entry holds both the rows of a step and the stage after it, so any later leader can resume.

mod clean;
mod copied;
mod empty;
mod hidden;

pub(crate) use empty::has_ordinary_values;
pub(super) use empty::is_empty_here;
pub(crate) use hidden::{list_hidden, remove_hidden};

use super::pages::KeyRange;
use super::queue::Task;
use super::records::{Changes, data_row, due_row};
use super::replica::Replica;
use super::time::RoundTime;
use crate::coordinate::{self, CopyFor};
use crate::probe::Probe;
use crate::replica::overwrite_alone;
use crate::request::{Copied, CopyPage};
use crate::shard::Layer;
use crate::shard::load::progress_of;
use crate::store::large::changed_elements;
use crate::store::rows::{self, KIND_STRICT_BUCKET};
use crate::store::{LimitCheck, StoredRecord};
use crate::strict::Strict;
use crate::transact::announce_work;
use bytes::Bytes;
use gramme_core::bucket::Mode;
use gramme_core::limits::{LIST_PAGE_KEYS_MAX, REQUEST_MS_MAX, elements_ms};
use gramme_core::size::Size;
use gramme_core::strict::{GroupId, StrictBucket};
use gramme_core::{Dot, Frontier, Key, PartitionId, Record, Stamp, View, collection};
use gramme_wire::strict::{BucketRow, Output, Served, Stage, Work};
use gramme_wire::{Op, Put};
use std::collections::BTreeMap;
use std::time::Duration;

/// A round of the conversion. It takes effect only at the stage `from`, and in the term of the leader that has prepared it.
pub(super) struct Step {
    pub(super) term: u64,
    pub(super) from: Stage,
    to: Stage,
    removed_prefix: Option<Bytes>,
    rows: Rows,
    size: Size,
}

type Rows = Vec<(Bytes, Option<Bytes>)>;

impl Step {
    pub(super) fn changes(&self) -> Changes {
        Changes {
            removed_prefixes: Vec::from_iter(self.removed_prefix.clone()),
            other_rows: self.rows.clone(),
            stage: Some(self.to.clone()),
            added: self.size,
            ..Changes::default()
        }
    }
}

/// Advances the conversion whenever this replica leads. Resolves once it is over.
pub(super) async fn run_loop(node: &Strict, replica: &Replica) {
    let is_over = |state: BucketRow| matches!(state.stage, Stage::Open | Stage::Closed);
    while !replica.parts.disk.get(KIND_STRICT_BUCKET).await.ok().flatten().is_some_and(is_over) {
        if let Some(term) = replica.consensus.leading_term() {
            replica.consensus.while_leader_stays(Conversion { node, replica, term }.advance()).await;
        }
        node.sleep_with_jitter(PAUSE_MS).await;
    }
}

struct Conversion<'c> {
    node: &'c Strict,
    replica: &'c Replica,
    term: u64,
}

impl Conversion<'_> {
    /// Takes steps until one has to wait.
    async fn advance(&self) -> Option<()> {
        let (mut stage, group) = (self.submit(Task::Direct(Work::Inspect)).await?, self.replica.bucket.group);
        loop {
            stage = match stage.clone() {
                Stage::Waiting if !self.node.current_regions().is_empty() => {
                    let is_empty = empty::is_empty_everywhere(self.node, &self.replica.bucket).await?;
                    let stage = self
                        .take(self.step(stage, if is_empty { Stage::Open } else { Stage::Closed }))
                        .await?;
                    self.node.env.probe(if is_empty { Probe::StrictOpened } else { Probe::StrictNotEmpty });
                    stage
                }
                Stage::Waiting => {
                    self.node
                        .on_shard(0, async move |node| is_adopted_by_all(&node, group).then_some(()))
                        .await??;
                    let to = Stage::Copying { partition: PartitionId(0), after: None, unfinished: None };
                    self.take(self.step(stage, to)).await?
                }
                Stage::Copying { partition, after, unfinished } => {
                    self.copy(stage, (partition, after), unfinished).await?
                }
                Stage::Cleaning(partition) => self.clean(partition).await?,
                Stage::Open | Stage::Closed => return Some(()),
            };
        }
    }

    /// Copies the next page that has records. After the last one, opens the bucket.
    async fn copy(
        &self,
        mut from: Stage,
        cursor: (PartitionId, Option<Bytes>),
        mut removed_prefix: Option<Bytes>,
    ) -> Option<Stage> {
        let (mut partition, mut after) = cursor.clone();
        // A step has only the last marker of each partition.
        let mut markers = BTreeMap::new();
        let mut copied = if after.is_some() { self.copied_writes(partition).await? } else { None };
        let page = loop {
            if usize::from(partition.0) >= self.node.layout().partitions() {
                // The copied rows have bypassed the cache, so reads find them only once they are durable.
                self.replica.parts.disk.sync().await;
                let opened = self
                    .take(Step {
                        removed_prefix,
                        rows: Vec::from_iter(markers),
                        ..self.step(from, Stage::Cleaning(PartitionId(0)))
                    })
                    .await?;
                self.node.env.probe(Probe::StrictOpened);
                return Some(opened);
            }
            let earlier = if after.is_some() { copied } else { Some(Frontier::none()) };
            let page = self
                .at(partition, async move |node, bucket| read_page(&node, &bucket, partition, after).await)
                .await?;
            copied = earlier.map(|earlier| earlier.join(&page.writes));
            markers.extend(copied.iter().map(|writes| self.mark_copied(partition, writes)));
            after = page.next_after.clone();
            partition.0 += u16::from(after.is_none());
            if !page.rows.is_empty() {
                break page;
            }
        };
        if let Some((prefix, elements)) = page.elements {
            let to = Stage::Copying { partition: cursor.0, after: cursor.1, unfinished: Some(prefix) };
            for rows in in_steps(elements) {
                from = self
                    .take(Step { removed_prefix: removed_prefix.take(), rows, ..self.step(from, to.clone()) })
                    .await?;
            }
        }
        let to = Stage::Copying { partition, after, unfinished: None };
        let rows = page.rows.into_iter().chain(markers).collect();
        self.take(Step { removed_prefix, rows, size: page.size, ..self.step(from, to) }).await
    }

    /// Runs work at the shard that owns a partition of the ring.
    async fn at<T: Send + 'static>(
        &self,
        partition: PartitionId,
        work: impl AsyncFnOnce(Strict, StrictBucket) -> Option<T> + Send + 'static,
    ) -> Option<T> {
        let bucket = self.replica.bucket.clone();
        self.node.on_shard(self.node.shard_of(partition), async move |node| work(node, bucket).await).await?
    }

    fn step(&self, from: Stage, to: Stage) -> Step {
        Step { term: self.term, from, to, removed_prefix: None, rows: Vec::new(), size: Size::default() }
    }

    async fn take(&self, step: Step) -> Option<Stage> {
        self.submit(Task::Convert(Box::new(step))).await
    }

    /// Returns the stage after the task.
    async fn submit(&self, task: Task) -> Option<Stage> {
        let now = self.node.env.now();
        match self.replica.queue.push(task, None, None, now, now + TIMEOUT)?.await.ok()? {
            Served::Done(Ok(Output::State(state, _))) => Some(state.stage),
            _ => None,
        }
    }
}

/// Whether every member has ended its ordinary requests for the bucket, and has then delivered all its hints. Only shard 0 knows.
fn is_adopted_by_all(node: &Strict, group: GroupId) -> bool {
    let (known, chain) = (node.cluster.known(), node.chain.borrow());
    node.live().participants().iter().all(|&member| {
        let emptied = progress_of(&known, member).and_then(|progress| chain.layout(progress.emptied));
        emptied.is_some_and(|layout| layout.strict_buckets().in_partition(group.partition).is_some())
    })
}

/// Ordinary records, as the rows of a strict bucket.
#[derive(Default)]
struct Page {
    rows: Rows,
    /// The prefix and the rows of the elements of one collection, if they need several entries.
    elements: Option<(Bytes, Rows)>,
    size: Size,
    /// Covers the records that the page was made of, also those without a value.
    writes: Frontier,
    /// The key after which the partition's next page begins.
    next_after: Option<Bytes>,
}

/// Reads from all homes, so that even a write with W=1 is found. The page ends with the bucket.
async fn read_ordinary(
    node: &Strict,
    bucket: &str,
    partition: PartitionId,
    after: Bytes,
    keys_max: usize,
) -> Option<Copied> {
    let page = CopyPage { partition, after: Some(after), keys_max: keys_max as u32 };
    let mut read =
        coordinate::copy(node, page, CopyFor::Conversion, node.env.now() + READ_TIMEOUT).await.ok()?;
    read.entries.retain(|(key, _)| key.bucket() == bucket);
    read.next_after.take_if(|next| !next.starts_with(&KeyRange::new(bucket).start));
    Some(read)
}

async fn has_records(node: &Strict, bucket: &StrictBucket, partition: PartitionId) -> Option<bool> {
    let first = read_ordinary(node, &bucket.name, partition, KeyRange::new(&bucket.name).start, 0).await?;
    Some(!first.entries.is_empty() || first.next_after.is_some())
}

async fn read_page(
    node: &Strict,
    bucket: &StrictBucket,
    partition: PartitionId,
    after: Option<Bytes>,
) -> Option<Page> {
    // Without this, each partition would cost a whole page of the next bucket.
    if after.is_none() && !has_records(node, bucket, partition).await? {
        return Some(Page::default());
    }
    let (start, keys_max) =
        (KeyRange::new(&bucket.name).start, LIST_PAGE_KEYS_MAX.min(node.options.upkeep.page_records_max));
    let read = read_ordinary(node, &bucket.name, partition, after.unwrap_or(start), keys_max).await?;
    let mut page = Page { next_after: read.next_after, ..Page::default() };
    let mut bytes = 0;
    for (key, record) in read.entries {
        let elements =
            record.large_collections().map(|elements| elements_ms(elements.len(), elements.bytes()));
        announce_work(node, elements.max().unwrap_or(0)).await;
        bytes += page.add(node, bucket, &key, record)?;
        if bytes >= STEP_BYTES {
            page.next_after = Some(key.joined());
            break;
        }
    }
    Some(page)
}

impl Page {
    /// Adds a record's value, if it has one. Returns the size of its rows.
    fn add(&mut self, node: &Strict, bucket: &StrictBucket, key: &Key, ordinary: Record) -> Option<usize> {
        self.writes = self.writes.join(&copied::writes_in(&ordinary));
        let time = RoundTime::read(node);
        // A value that still owes its `expired` event is copied as it was just before, and then expires in the strict bucket.
        let now_ms = node
            .env
            .notifications()
            .owed_expiry_ms(&ordinary, Mode::Lww, time.now_ms)
            .map_or(time.now_ms, |at_ms| at_ms - 1);
        let Some((put, stamp)) = put_of(key.clone(), ordinary, now_ms) else { return Some(0) };
        // No entry that a client writes has this index.
        let written = (
            Dot::new(bucket.group.incarnation, 1),
            stamp.unwrap_or_else(|| time.value_stamp(node)),
            node.id(),
        );
        let rules = (&node.settings(&bucket.name).for_strict_bucket(), LimitCheck::Committed);
        let record = Record::with_only(overwrite_alone(&Record::new(), &put, rules, written, now_ms).ok()?);
        let (row, stored) = (data_row(node, bucket.group, key), StoredRecord::new(&record));
        let (elements, size) = (
            changed_elements(&row, &StoredRecord::default(), &record),
            Size::from_record(key, &record, &stored.encoded),
        );
        let bytes = stored.encoded.len() + 2 * row.len() + elements.iter().map(row_bytes).sum::<usize>();
        match bytes >= STEP_BYTES && !elements.is_empty() {
            true => self.elements = Some((rows::element_row(&row, &[]), elements)),
            false => self.rows.extend(elements),
        }
        self.rows.extend(due_row(bucket.group, key, &record).map(|due| (due, Some(Bytes::new()))));
        self.rows.push((row, Some(stored.encoded)));
        (self.size.keys, self.size.bytes) = (self.size.keys + size.keys, self.size.bytes + size.bytes);
        Some(bytes)
    }
}

/// Returns the put that writes a record's visible value anew, if it has one. Also returns the value's stamp, if it can keep that.
pub(super) fn put_of(key: Key, mut record: Record, now_ms: u64) -> Option<(Put, Option<Stamp>)> {
    record.resolve(now_ms);
    let View::One(value) = record.view(Mode::Lww, now_ms) else { return None };
    let (put, stamp) = match collection::to_edits(value) {
        Some(edits) => (Put::with_op(key, Op::edit(edits), value.request), None),
        None => {
            let meta = value.meta.iter().filter(|(name, _)| !name.starts_with(b"\0")).cloned().collect();
            let put = Put {
                content_type: value.content_type.clone(),
                meta,
                ..Put::new(key, value.content.clone(), value.request)
            };
            (put, Some(value.stamp).filter(|stamp| (1..=now_ms).contains(&stamp.ms())))
        }
    };
    Some((Put { ttl_ms: Some(0), expires_ms: value.expires_ms(), ..put }, stamp))
}

fn row_bytes((row, value): &(Bytes, Option<Bytes>)) -> usize {
    row.len() + value.as_ref().map_or(0, Bytes::len)
}

fn in_steps(rows: Rows) -> Vec<Rows> {
    let (mut steps, mut bytes) = (Vec::<Rows>::new(), STEP_BYTES);
    for row in rows {
        if bytes >= STEP_BYTES {
            steps.push(Vec::new());
            bytes = 0;
        }
        bytes += row_bytes(&row);
        steps.last_mut().expect("a step was added").push(row);
    }
    steps
}

/// About how many bytes of rows one entry gets.
const STEP_BYTES: usize = 2 << 20;
const PAUSE_MS: u64 = 100;
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_millis(REQUEST_MS_MAX);
