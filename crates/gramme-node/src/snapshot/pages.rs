//! Reads a snapshot page by page. A page is merged from all views that have rows of its partition, not from a quorum: a write that was
//! still being replicated is in only some of them, and others may depend on it. Only a view that is damaged is left out, like
//! a node that is down.

use super::steps::{IDLE_MAX, UNKNOWN};
use super::{Snapshots, ask, source, take};
use crate::coordinate::{MergedPages, RecordPage};
use crate::env::Mono;
use crate::request::{Copied, CopyPage, ListPage, Listed};
use crate::shard::Layer;
use crate::strict::{self, KeyRange};
use bytes::Bytes;
use futures_util::future::try_join_all;
use gramme_core::bucket::Mode;
use gramme_core::limits::LIST_PAGE_KEYS_MAX;
use gramme_core::paxos::majority;
use gramme_core::{Dot, Key, NodeId, PartitionId, Record};
use gramme_wire::snapshot::{Plan, Role, SnapshotReply, SnapshotRequest, Step, StrictSource, ViewRange};
use gramme_wire::{Failure, PeerReply, Reason};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Reads a page of a partition for a backup. With `only_changes`, a key that is gone has an empty record.
pub(super) async fn copy(
    node: &Snapshots,
    id: u64,
    CopyPage { partition, after, keys_max }: CopyPage,
    only_changes: bool,
    deadline: Mono,
) -> Result<Copied, Failure> {
    let reader = &Reader::open(node, id, keys_max, only_changes, deadline)?;
    let (plan, is_first) = (&reader.plan, after.is_none());
    let read_ordinary = async |after| {
        let ((records, next_after), seen) = reader.ordinary(partition, Bytes::new(), after).await?;
        let entries = records.into_iter().filter(|(_, record)| only_changes || !record.is_empty());
        let entries =
            entries.map(|(key, record)| Ok((Key::from_joined(key).map_err(Failure::invalid)?, record)));
        Ok(Copied { entries: entries.collect::<Result<_, Failure>>()?, next_after, seen })
    };
    let read_strict = async |bucket: &str, after| {
        let source = reader.strict_source(bucket).expect("the bucket is in the plan");
        reader.strict(source, partition, &[], after).await
    };
    let buckets = plan.strict.iter().map(|source| &*source.bucket);
    let copied = strict::copy_in_order(buckets, after, read_ordinary, read_strict).await?;
    let versions = plan.strict.iter().map(|source| Dot::new(source.incarnation, source.index));
    Ok(Copied {
        seen: copied.seen.filter(|_| is_first).map(|seen| strict::seen_with(versions, seen)),
        ..copied
    })
}

/// Lists a page of a bucket's keys, with their values.
pub(super) async fn list(
    node: &Snapshots,
    id: u64,
    page: ListPage,
    deadline: Mono,
) -> Result<Listed, Failure> {
    let ListPage { partition, bucket, prefix, after, keys_max, .. } = page;
    gramme_core::id::check_bucket(&bucket).map_err(Failure::invalid)?;
    let reader = Reader::open(node, id, keys_max, false, deadline)?;
    let ((mut entries, next_after), mode) = match reader.strict_source(&bucket) {
        Some(source) => (reader.strict(source, partition, &prefix, after).await?, Mode::Lww),
        None => {
            let start = KeyRange::new(&bucket).start;
            let (prefix, after) = (joined(&start, &prefix), after.map(|after| joined(&start, &after)));
            (
                without_start(&start, reader.ordinary(partition, prefix, after).await?.0),
                node.settings(&bucket).mode,
            )
        }
    };
    let now_ms = node.reading_ms();
    entries.retain(|(_, record)| record.has_visible_value(mode, now_ms));
    Ok(Listed { entries, next_after, mode, now_ms, stored_keys: None })
}

/// Records by their keys within a bucket, and the key after which the next page starts.
type BucketPage = (Vec<(Bytes, Record)>, Option<Bytes>);

struct Reader<'n> {
    node: &'n Snapshots,
    id: u64,
    plan: Arc<Plan>,
    keys_max: u32,
    only_changes: bool,
    deadline: Mono,
}

impl<'n> Reader<'n> {
    /// Also keeps the snapshot open at all its nodes, since some may not be asked for a page for long.
    fn open(
        node: &'n Snapshots,
        id: u64,
        keys_max: u32,
        only_changes: bool,
        deadline: Mono,
    ) -> Result<Self, Failure> {
        let frozen = source::find(node, id).map_err(Failure::not_applied)?;
        let plan =
            frozen.plan.get().cloned().ok_or_else(|| Failure::not_applied(source::lost(node, UNKNOWN)))?;
        if only_changes && !plan.has_changes {
            return Err(Failure::invalid("the changes of this snapshot are not known: read all of it"));
        }
        if node.env.now().since(frozen.renewed_at.get()) >= IDLE_MAX / 8 {
            frozen.renewed_at.set(node.env.now());
            let plan = plan.clone();
            node.spawn("renew", async move |node| {
                _ = take::at_all_nodes(&node, &plan.nodes, id, Step::Renew).await
            });
        }
        let keys_max = keys_max.clamp(1, LIST_PAGE_KEYS_MAX as u32);
        Ok(Reader { node, id, plan, keys_max, only_changes, deadline })
    }

    fn strict_source(&self, bucket: &str) -> Option<&StrictSource> {
        self.plan.strict.iter().find(|source| source.bucket == bucket)
    }

    fn sources(&self, partition: PartitionId) -> Result<&[(NodeId, Role)], Failure> {
        let sources = self.plan.sources.get(usize::from(partition.0)).map(Vec::as_slice);
        sources.ok_or_else(|| Failure::invalid(format!("there is no partition {partition}")))
    }

    /// Also returns the hash of the writes that the sources had seen, if they agree on it.
    async fn ordinary(
        &self,
        partition: PartitionId,
        prefix: Bytes,
        after: Option<Bytes>,
    ) -> Result<(RecordPage, Option<u64>), Failure> {
        self.merge(partition, self.sources(partition)?, prefix, after).await
    }

    /// It has no tombstones. Values that seem expired stay, since the snapshot's time may be wrong, and their rows would not change again.
    async fn strict(
        &self,
        source: &StrictSource,
        partition: PartitionId,
        prefix: &[u8],
        after: Option<Bytes>,
    ) -> Result<BucketPage, Failure> {
        self.sources(partition)?;
        let start = strict::stored_prefix(partition);
        let (prefix, after) = (joined(&start, prefix), after.map(|after| joined(&start, &after)));
        let Reader { id, keys_max, only_changes, deadline, .. } = *self;
        let (plan, rows, replica) = (self.plan.clone(), source.partition, [(source.node, Role::PartialHome)]);
        // Only the shard that has the replica's rows finds their large collections.
        let merging = self.node.on_shard(self.node.shard_of(rows), async move |node| {
            Reader { node: &node, id, plan, keys_max, only_changes, deadline }
                .merge(rows, &replica, prefix, after)
                .await
        });
        let (page, _) = Box::pin(merging).await.ok_or_else(unavailable)??;
        let (mut entries, next_after) = without_start(&start, page);
        for (_, record) in entries.iter_mut().filter(|(_, record)| !record.has_visible_value(Mode::Lww, 0)) {
            *record = Record::new();
        }
        entries.retain(|(_, record)| only_changes || !record.is_empty());
        Ok((entries, next_after))
    }

    async fn merge(
        &self,
        partition: PartitionId,
        sources: &[(NodeId, Role)],
        prefix: Bytes,
        after: Option<Bytes>,
    ) -> Result<(RecordPage, Option<u64>), Failure> {
        let range = |role| ViewRange {
            snapshot: self.id,
            role,
            prefix: prefix.clone(),
            after: after.clone(),
            keys_max: self.keys_max,
        };
        let (mut keys, mut last_key) = (None, None);
        if self.only_changes {
            let replies =
                self.ask_all(partition, sources, |role| SnapshotRequest::ChangedKeys(range(role))).await?;
            let changed;
            (changed, last_key) = join_keys(replies, self.keys_max as usize).ok_or_else(unavailable)?;
            if changed.is_empty() {
                return Ok(Default::default());
            }
            keys = Some(changed);
        }
        let replies = self
            .ask_all(partition, sources, |role| SnapshotRequest::Records(range(role), keys.clone()))
            .await?;
        let mut pages = MergedPages::default();
        for (from, reply) in replies {
            pages.add(from, reply).ok_or_else(unavailable)?;
        }
        let (seen, key_of) = (pages.seen(), |key: &Bytes| Key::from_joined(key.clone()));
        let (mut records, next_after) =
            pages.finish(self.node, partition, self.keys_max as usize, key_of).await?;
        for key in keys.into_iter().flatten().filter(|key| next_after.as_ref().is_none_or(|last| key <= last))
        {
            records.entry(key).or_default();
        }
        Ok(((records, next_after.or(last_key)), seen))
    }

    /// Returns the replies of all sources but those whose page is damaged. A majority of the partition's homes must remain.
    async fn ask_all(
        &self,
        partition: PartitionId,
        sources: &[(NodeId, Role)],
        request: impl Fn(Role) -> SnapshotRequest,
    ) -> Result<Vec<(NodeId, PeerReply)>, Failure> {
        let ask_one = async |&(peer, role): &(NodeId, Role)| match ask(
            self.node,
            peer,
            partition,
            request(role),
            self.deadline,
        )
        .await
        .ok_or_else(unavailable)?
        {
            PeerReply::Refused { failure } if failure.reason == Reason::Damaged => Ok(None),
            PeerReply::Refused { failure } => Err(*failure),
            reply => Ok(Some(reply)),
        };
        let replies = try_join_all(sources.iter().map(ask_one)).await?;
        if let Some(damaged) = replies.iter().position(Option::is_none) {
            let sound = sources
                .iter()
                .zip(&replies)
                .filter(|((_, role), reply)| *role == Role::CompleteHome && reply.is_some());
            if sound.count() < majority(self.node.layout().n()) {
                let name = self.node.name_of(sources[damaged].0);
                return Err(Failure::invalid(format!(
                    "the snapshot cannot be read: {name} has a damaged row in it"
                )));
            }
        }
        Ok(sources.iter().zip(replies).filter_map(|(&(peer, _), reply)| Some((peer, reply?))).collect())
    }
}

/// Joins the sources' lists of changed keys, as far as all of them reach. Also returns the last key if more follow.
fn join_keys(replies: Vec<(NodeId, PeerReply)>, keys_max: usize) -> Option<(Vec<Bytes>, Option<Bytes>)> {
    let (mut all, mut ends) = (BTreeSet::new(), Vec::new());
    for (_, reply) in replies {
        let PeerReply::Snapshot(reply) = reply else { return None };
        let SnapshotReply::Keys(keys, has_more) = *reply else { return None };
        ends.extend(keys.last().filter(|_| has_more).cloned());
        all.extend(keys);
    }
    ends.extend(all.iter().nth(keys_max - 1).filter(|_| all.len() > keys_max).cloned());
    let last = ends.into_iter().min();
    all.retain(|key| last.as_ref().is_none_or(|last| key <= last));
    Some((all.into_iter().collect(), last))
}

fn joined(start: &[u8], key: &[u8]) -> Bytes {
    [start, key].concat().into()
}

fn without_start(start: &[u8], (records, next_after): RecordPage) -> BucketPage {
    let rest = |key: Bytes| key.slice(start.len().min(key.len())..);
    (records.into_iter().map(|(key, record)| (rest(key), record)).collect(), next_after.map(rest))
}

fn unavailable() -> Failure {
    Failure::not_applied(Reason::Unavailable)
}
