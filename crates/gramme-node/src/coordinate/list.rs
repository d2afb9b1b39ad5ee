//! Lists one page of a partition's keys, merged from the pages of R replicas. If any of those pages were truncated, the merged page ends at
//! the smallest of their last keys, because later keys would not have been read from all R replicas. The next page starts after that key.

use crate::coordinate::outdated::{is_outdated, may_repeat};
use crate::coordinate::{Coordinator, OVERDUE, acks};
use crate::env::Mono;
use crate::live::LiveLayouts;
use crate::peers::{PeerOutcome, Step};
use crate::probe::Operation;
use crate::request::{ListPage, Listed};
use crate::shard::{fetch, local};
use bytes::Bytes;
use gramme_core::bucket::Level;
use gramme_core::cache::CacheFrontiers;
use gramme_core::codec::decode_record;
use gramme_core::id::BadKey;
use gramme_core::limits::LIST_PAGE_KEYS_MAX;
use gramme_core::reclaim::{Reply, fill};
use gramme_core::{Frontier, Key, NodeId, PartitionId, Quorum, Record, Verdict};
use gramme_wire::{Failure, PeerReply, PeerRequest, Reason};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Lists one page of a partition's keys.
pub(crate) async fn list(node: &Coordinator, page: ListPage, deadline: Mono) -> Result<Listed, Failure> {
    let began = node.env.now();
    let result = list_page(node, &page, deadline).await;
    let elapsed = node.env.now().since(began);
    node.coordinated(Operation::List, elapsed, result.is_ok());
    let settings = node.settings(&page.bucket);
    let ((mut joined, next_after), stored_keys) = result?;
    let now_ms = node.reading_ms();
    joined.retain(|_, record| record.has_visible_value(settings.mode, now_ms));
    Ok(Listed { entries: joined.into_iter().collect(), next_after, mode: settings.mode, now_ms, stored_keys })
}

/// Records by key, and the key after which the next page starts.
pub(crate) type RecordPage = (BTreeMap<Bytes, Record>, Option<Bytes>);

/// Returns a page, and [`Listed::stored_keys`].
async fn list_page(
    node: &Coordinator,
    page: &ListPage,
    deadline: Mono,
) -> Result<(RecordPage, Option<u64>), Failure> {
    let need = page.r.unwrap_or(node.settings(&page.bucket).r);
    need.resolve(node.layout().n()).map_err(|e| Failure::invalid(format!("r: {e}")))?;
    gramme_core::id::check_bucket(&page.bucket).map_err(Failure::invalid)?;
    let keys_max = page.keys_max.clamp(1, LIST_PAGE_KEYS_MAX as u32);
    let body = PeerRequest::List {
        bucket: page.bucket.clone(),
        prefix: page.prefix.clone(),
        after: page.after.clone(),
        keys_max,
        values: page.values,
    };
    let joined = gather_page(node, page.partition, &body, need, deadline).await?;
    let key_of = |name: &Bytes| Key::new(&page.bucket, name);
    let stored_keys = joined.stored_keys;
    Ok((joined.finish(node, page.partition, keys_max as usize, key_of).await?, stored_keys))
}

/// Requests a page of a partition's rows from its homes, until `need` of them have replied.
pub(super) async fn gather_page(
    node: &Coordinator,
    partition: PartitionId,
    request: &PeerRequest,
    need: Level,
    deadline: Mono,
) -> Result<MergedPages, Failure> {
    if partition.0 as usize >= node.layout().partitions() {
        return Err(Failure::invalid(format!("there is no partition {partition}")));
    }
    loop {
        // Hold `live` until the end: a switch to another layout waits for the requests that read from the old one.
        let (live, mut joined) =
            (node.live(), MergedPages { past_ms: node.past_ms(), ..MergedPages::default() });
        let result = ask_homes(node, (&live, partition), request, need, deadline, &mut joined).await;
        if !is_outdated(node, &live, partition, joined.is_refused) {
            return result.map(|()| joined);
        }
        if !may_repeat(node, joined.is_refused, deadline).await {
            return Err(result.err().unwrap_or_else(|| Failure::not_applied(Reason::Unavailable)));
        }
    }
}

async fn ask_homes(
    node: &Coordinator,
    (live, partition): (&LiveLayouts, PartitionId),
    request: &PeerRequest,
    need: Level,
    deadline: Mono,
    joined: &mut MergedPages,
) -> Result<(), Failure> {
    let need = need.count(live.reads().n());
    let mut quorum = Quorum::new(need, 0);
    let mut gather = node.routes.open(partition, deadline);
    gather.watch_silence(true);
    let mut not_asked: VecDeque<NodeId> = best_homes(node, live, partition);
    let mut overdue = false;
    // Two homes that were away can form a quorum, although a fallback has acknowledged writes in their place.
    let mut asks_all = 2 * need > live.reads().n()
        && live.members().len() > live.reads().n()
        && node.reach.borrow().has_recent_return(node.env.now());
    loop {
        while (overdue
            || asks_all && not_asked.front().is_some_and(|&home| node.reaches(home) && !node.is_silent(home))
            || quorum.verdict() == Verdict::Impossible)
            && let Some(next) = not_asked.pop_front()
        {
            overdue = false;
            quorum.asked(next, true);
            if next == node.id() {
                local::page_here(node, partition, request, gather.ask_here(next));
            } else {
                gather.ask(next, request.clone());
            }
        }
        if quorum.verdict() == Verdict::Reached && !(asks_all && gather.is_waiting()) {
            return Ok(());
        }
        let wait_until = if not_asked.is_empty() { deadline } else { node.env.now() + OVERDUE };
        match gather.next(wait_until).await {
            Step::Outcome(peer, reply) => joined.take(&mut quorum, peer, reply),
            Step::Timeout if quorum.verdict() == Verdict::Reached => asks_all = false,
            Step::Timeout if node.env.now() < deadline => overdue = true,
            Step::Timeout | Step::Exhausted => {
                let acks = acks(&quorum);
                let reason = match joined.incomplete {
                    _ if joined.damaged => Reason::Damaged,
                    0 => Reason::Unavailable,
                    nodes => Reason::Unproven(nodes),
                };
                return Err(Failure { acks, needed: need as u8, ..Failure::not_applied(reason) });
            }
        }
    }
}

fn best_homes(node: &Coordinator, live: &LiveLayouts, partition: PartitionId) -> VecDeque<NodeId> {
    let mut homes = live.reads().homes(partition).to_vec();
    homes.sort_by_key(|&home| (node.health(home), node.is_silent(home), home != node.id()));
    homes.into()
}

/// The pages of several homes, to be merged into one.
#[derive(Default)]
pub(crate) struct MergedPages {
    /// The time up to which expired values count as deleted.
    pub(super) past_ms: u64,
    pages: Vec<HomePage>,
    /// The smallest last key of all truncated pages; `None` if none was truncated.
    horizon: Option<Bytes>,
    /// The largest count of keys from a complete replica.
    stored_keys: Option<u64>,
    /// For a backup: one hash from each home, of the writes that it had seen.
    seen: Vec<u64>,
    /// Whether a home has refused, because this node may be using an old layout.
    is_refused: bool,
    /// Whether the partition's only home said that it cannot read all its rows.
    damaged: bool,
    /// The number of homes whose replies do not count, because their replicas are incomplete.
    incomplete: u32,
}

/// The records in one reply.
struct HomePage {
    records: BTreeMap<Bytes, Record>,
    home: NodeId,
    frontier: Frontier,
    /// Empty except for a backup.
    caches: CacheFrontiers,
}

impl MergedPages {
    fn take(&mut self, quorum: &mut Quorum, from: NodeId, reply: PeerOutcome) {
        let is_complete = match reply {
            PeerOutcome::Replied(reply) => self.add(from, reply),
            PeerOutcome::Lost | PeerOutcome::Unsent => None,
        };
        self.incomplete += u32::from(is_complete == Some(false));
        if is_complete == Some(true) { quorum.ack(from, true) } else { quorum.fail(from) }
    }

    /// Adds a reply. Returns whether its replica is complete, or `None` if it has no page.
    pub(crate) fn add(&mut self, home: NodeId, reply: PeerReply) -> Option<bool> {
        let (complete, entries, more, frontier, caches) = match reply {
            PeerReply::List { complete, entries, more, frontier, stored_keys } => {
                self.stored_keys = self.stored_keys.max(stored_keys.filter(|_| complete));
                (complete, entries, more, frontier, CacheFrontiers::default())
            }
            PeerReply::Copy { complete, entries, more, frontier, seen, caches } => {
                self.seen.push(seen);
                (complete, entries, more, frontier, caches)
            }
            PeerReply::Refused { failure } => {
                self.damaged |= failure.reason == Reason::Damaged;
                self.is_refused |= failure.reason == Reason::StaleLayout;
                return None;
            }
            _ => return None,
        };
        let (frontier, caches) = if complete { (frontier, caches) } else { Default::default() };
        let last = entries.last().map(|entry| entry.key.clone());
        let records =
            entries.into_iter().map(|entry| decode_record(&entry.record).map(|record| (entry.key, record)));
        let records = records.collect::<Result<_, _>>().ok()?;
        self.pages.push(HomePage { records, home, frontier, caches });
        self.horizon = self.horizon.take().into_iter().chain(last.filter(|_| more)).min();
        Some(complete)
    }

    /// Returns the hash of the writes that the homes had seen, if all replies agree on it.
    pub(crate) fn seen(&self) -> Option<u64> {
        let first = *self.seen.first()?;
        self.seen.iter().all(|&seen| seen == first).then_some(first)
    }

    /// Merges the pages' records of one key. The key must not be past the end of a truncated page.
    fn merge_key(&self, node: &Coordinator, key: &Bytes) -> Record {
        let frontier_of = |HomePage { frontier, caches, .. }: &HomePage| {
            let key = (!caches.is_empty()).then(|| Key::from_joined(key).ok()).flatten();
            let Some(key) = key else { return frontier.clone() };
            caches.joined_with(key.bucket(), frontier, || node.settings(key.bucket()).evict)
        };
        let (nothing, frontiers) = (Record::new(), Vec::from_iter(self.pages.iter().map(frontier_of)));
        let records = self.pages.iter().map(|page| page.records.get(key).unwrap_or(&nothing));
        let replies =
            Vec::from_iter(records.zip(&frontiers).map(|(record, frontier)| Reply { record, frontier }));
        fill(&replies, self.past_ms).record
    }

    /// Returns at most `keys_max` keys with their records, and the key after which the next page starts. The elements of large collections
    /// are fetched without a deadline. That work is bounded, since a home's page holds little more than one such collection.
    pub(crate) async fn finish(
        mut self,
        node: &Coordinator,
        partition: PartitionId,
        keys_max: usize,
        key_of: impl Fn(&Bytes) -> Result<Key, BadKey>,
    ) -> Result<RecordPage, Failure> {
        let mut keys: BTreeSet<&Bytes> = self.pages.iter().flat_map(|page| page.records.keys()).collect();
        // Pages with different keys may together have more than `keys_max` keys. Then the joined page ends earlier.
        let last = keys.iter().nth(keys_max - 1).filter(|_| keys.len() > keys_max).map(|&key| key.clone());
        self.horizon = self.horizon.take().into_iter().chain(last).min();
        if let Some(horizon) = &self.horizon {
            keys.retain(|key| *key <= horizon);
        }
        let mut records = BTreeMap::new();
        for name in keys {
            let mut record = self.merge_key(node, name);
            if record.summaries().next().is_some() {
                let key = key_of(name).map_err(Failure::invalid)?;
                let replies = self.pages.iter().filter_map(|page| Some((page.home, page.records.get(name)?)));
                let completed = fetch::complete_joined(node, partition, &key, &mut record, replies).await;
                completed.map_err(Failure::not_applied)?;
            }
            records.insert(name.clone(), record);
        }
        Ok((records, self.horizon))
    }
}
