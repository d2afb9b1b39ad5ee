//! Commits a round through entries, if it has a transaction (`docs/rounds.md#transactions`).

use super::Round;
use super::commit::Plan;
use crate::transact::executor::committer::Receipts;
use crate::transact::executor::queue;
use crate::transact::ledger::Resolver;
use crate::transact::next::Next;
use gramme_commands::round::Locked;
use gramme_core::limits::{LEDGER_BYTES_MAX, SMALL_TRANSACTION_BYTES_MAX, elements_ms};
use gramme_core::locks::Address;
use gramme_core::{Key, Outcome, PartitionId};
use gramme_wire::Reason;
use gramme_wire::transact::{Commit, Entry, Grant, Transaction};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How a round's changes get into the records.
pub(super) enum Path {
    Entries(Arc<Transaction>),
    Direct,
    /// It needs entries, and cannot have them as it is.
    Neither(Reason),
}

impl Round {
    /// Whether a change may depend on values that it does not name.
    pub(super) fn has_hidden_reads(&self) -> bool {
        self.jobs.iter().any(|job| job.program.may_use_any_key() || !job.program.run().watched.is_empty())
    }

    /// `spans_keys` says whether some atomic group of commands uses several keys. `work_ms` is for the elements of collections.
    pub(super) fn choose_path(&self, commit: &Commit, spans_keys: bool, work_ms: u64) -> Path {
        if commit.changes.is_empty() || !spans_keys && !self.has_hidden_reads() {
            return Path::Direct;
        }
        let (node, w) = (&self.node, self.jobs.first().and_then(|job| job.program.run().w));
        let buckets = BTreeSet::from_iter(commit.changes.iter().map(|change| change.put.key.bucket()));
        let settings = Vec::from_iter(buckets.into_iter().map(|bucket| node.settings(bucket)));
        let n = node.layout().n();
        let is_safe = settings.iter().any(|settings| node.is_safe(settings, w.unwrap_or(settings.w)));
        let has_majority_w = settings.iter().any(|settings| w.unwrap_or(settings.w).count(n) > n / 2);
        if !(is_safe || spans_keys && has_majority_w) {
            return Path::Direct;
        }
        let sizes = self.entry_sizes(commit);
        let (keys, bytes) = (self.attempt.locks.len(), sizes.values().sum::<usize>());
        let is_large = bytes > SMALL_TRANSACTION_BYTES_MAX || keys >= node.options.large_from_keys;
        if is_large && self.is_divisible() || sizes.values().any(|&bytes| bytes > LEDGER_BYTES_MAX) {
            let message = format!(
                "the writes to the keys of one partition exceed {LEDGER_BYTES_MAX} bytes: write less at once"
            );
            return Path::Neither(Reason::Invalid(message));
        }
        if !self.has_ledgers() || self.has_split_partition() {
            return if is_safe { Path::Neither(Reason::Minority) } else { Path::Direct };
        }
        let Commit { owner, stamp, now_ms, .. } = *commit;
        let (partitions, is_buffered) =
            (Vec::from_iter(sizes.into_keys()), settings.iter().all(|settings| settings.buffered));
        Path::Entries(Arc::new(Transaction {
            owner,
            stamp,
            now_ms,
            partitions,
            is_buffered,
            is_eventual: !is_safe,
            is_large,
            work_ms: work_ms + elements_ms(keys, bytes as u64),
        }))
    }

    /// Returns what [`Entry::bytes`] will be for each partition.
    fn entry_sizes(&self, commit: &Commit) -> BTreeMap<PartitionId, usize> {
        let mut sizes: BTreeMap<PartitionId, usize> = BTreeMap::new();
        let bases = self
            .granted()
            .map(|(key, locked, grant)| (locked.partition, Entry::base_bytes(key, &grant.clock)));
        let changes = commit.changes.iter().map(|change| (change.partition, change.put.bytes()));
        bases.chain(changes).for_each(|(partition, bytes)| *sizes.entry(partition).or_default() += bytes);
        let partitions = size_of::<PartitionId>() * sizes.len();
        sizes.values_mut().for_each(|bytes| *bytes += partitions);
        sizes
    }

    pub(super) fn has_ledgers(&self) -> bool {
        self.attempt.grants.values().all(Option::is_some)
    }

    pub(super) fn is_divisible(&self) -> bool {
        self.jobs.len() > 1 || self.jobs.iter().any(|job| job.program.first_part(2).is_some())
    }

    /// Whether two nodes have granted keys of one partition, because its primary has changed in between.
    fn has_split_partition(&self) -> bool {
        let mut primaries = BTreeMap::new();
        self.granted().any(|(_, locked, _)| {
            *primaries.entry(locked.partition).or_insert(locked.primary) != locked.primary
        })
    }

    /// Continues after [`Path::Neither`] with fewer commands, so that a transaction holds up no other. A lone one waits for a majority.
    pub(super) async fn separate_transactions(&mut self, reason: Reason) {
        let (node, now) = (self.node.clone(), self.node.env.now());
        if self.is_divisible() {
            self.divide();
        } else if reason == Reason::Minority && now.since(self.began) < node.timeouts().unavailable_retry() {
            node.env.sleep_until(now + super::UNAVAILABLE_PAUSE).await;
        } else {
            self.jobs.drain(..).for_each(|job| queue::refuse(&node, job, reason.clone()));
        }
    }

    pub(super) fn granted(&self) -> impl Iterator<Item = (&Key, &Locked, &Grant)> {
        self.attempt.locks.iter().filter_map(|(key, locked)| Some((key, locked, locked.grant.as_ref().ok()?)))
    }

    /// Sends each partition its entry, and waits until all have applied theirs.
    pub(super) async fn commit_entries(
        &mut self,
        transaction: Arc<Transaction>,
        plan: Plan,
    ) -> Result<Receipts, Next> {
        let mut resolver = Resolver::new(&self.node, transaction.clone(), self.owner.round);
        let mut parts = Vec::from_iter(self.entries(&transaction, &plan.commit));
        // The remote messages go out first, since this shard handles its own at once.
        parts.sort_by_key(|(primary, _)| primary.node == self.node.id());
        for (primary, entries) in parts {
            self.attempt.contacts.remove(&primary);
            let grant = self.attempt.grants[&primary].expect("each primary has its ledgers");
            let entries = entries.into_iter().map(|(partition, entry)| (partition, Arc::new(entry)));
            resolver.prepare(primary, grant, entries.collect());
        }
        self.release();
        self.leave_queue();
        match resolver.run(&self.mailbox).await.into_receipts(&self.node, &plan.commit.changes) {
            Some(result) => result.map_err(Next::Fail),
            None => Err(Next::Retry(Outcome::NotApplied)),
        }
    }

    /// Also a partition that the round has only read gets an entry, since a takeover loses its locks.
    fn entries(
        &self,
        transaction: &Arc<Transaction>,
        commit: &Commit,
    ) -> BTreeMap<Address, BTreeMap<PartitionId, Entry>> {
        let mut entries: BTreeMap<Address, BTreeMap<PartitionId, Entry>> = BTreeMap::new();
        let empty = || Entry {
            transaction: transaction.clone(),
            bases: Vec::new(),
            changes: Vec::new(),
            applied: None,
        };
        let mut changes = commit.changes.iter().peekable();
        for (key, locked, grant) in self.granted() {
            let entry =
                entries.entry(locked.primary).or_default().entry(locked.partition).or_insert_with(empty);
            entry.bases.push((key.clone(), grant.clock.clone()));
            entry.changes.extend(changes.next_if(|change| change.put.key == *key).cloned());
        }
        assert!(changes.next().is_none(), "the changes are sorted by key, and each has a grant");
        entries
    }
}
