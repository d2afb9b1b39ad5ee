//! Commits a round: sends its changes to their primaries, and replies to the doors.

use super::reply::job_result;
use super::transaction::Path;
use super::{Attempt, Placement, Round, keys_per_step};
use crate::env::Mono;
use crate::transact::executor::coalesce::key_of;
use crate::transact::executor::committer::{Committer, Receipts, ResultsByKey};
use crate::transact::executor::queue;
use crate::transact::executor::state::ClaimState;
use crate::transact::next::Next;
use crate::transact::primary::apply::bulk_ms;
use crate::transact::primary::refusals::needs_majority;
use crate::transact::send::is_long_work;
use crate::transact::{Transactor, announce_work};
use gramme_commands::Replaces;
use gramme_commands::round::{Executed, Outcome as Ending};
use gramme_core::collection::elements_of;
use gramme_core::limits::{BULK_FROM, COMMIT_BYTES_MAX, SPENT_MAX, elements_ms};
use gramme_core::locks::Address;
use gramme_core::record::Spent;
use gramme_core::{Clock, Key, Outcome, RequestId, Stamp};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Change, Commit, FirstAttempt, Transaction};
use gramme_wire::{Op, Reason};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The changes of an attempt, ready to be committed.
pub(super) struct Plan {
    pub(super) commit: Commit,
    /// Set if the changes are committed through entries.
    pub(super) transaction: Option<Arc<Transaction>>,
    /// Whether the round must first confirm that its locks have lasted. Entries prove that by themselves.
    pub(super) needs_confirmation: bool,
    pub(super) unsynced_reads: Vec<(Key, Clock)>,
    /// How many milliseconds of work the changes may cause a node.
    pub(super) work_ms: u64,
}

impl Round {
    /// Fails if the round has a transaction that it cannot commit as it is.
    pub(super) fn plan(&self, executed: &mut Executed, now_ms: u64) -> Result<Plan, Reason> {
        let Attempt { locks, unsynced, .. } = &self.attempt;
        let only_read = locks.iter().filter(|(key, locked)| {
            unsynced.contains_key(&locked.primary) && !executed.changes.contains_key(*key)
        });
        let unsynced_reads = only_read
            .filter_map(|(key, locked)| Some((key.clone(), locked.grant.as_ref().ok()?.clock.clone())))
            .collect();
        let (owner, stamp) = (self.owner, self.node.next_stamp());
        let (mut changes, work_ms) = self.changes(executed);
        self.replace_first_attempts(&mut changes, stamp);
        let mut commit = Commit { owner, stamp, now_ms, changes, again: None, is_last: false, batch: 0 };
        let (transaction, needs_confirmation) =
            match self.choose_path(&commit, !executed.transaction_keys.is_empty(), work_ms) {
                Path::Entries(transaction) => (Some(transaction), false),
                Path::Direct if !self.needs_confirmation() => (None, false),
                Path::Direct if self.has_ledgers() => (None, true),
                // Some key lacks a majority, so a command that is alone has been refused.
                Path::Direct if !self.is_divisible() => (None, false),
                Path::Direct => return Err(Reason::Minority),
                Path::Neither(reason) => return Err(reason),
            };
        choose_request_ids(&self.node, &mut commit.changes, transaction.is_some());
        Ok(Plan { commit, transaction, needs_confirmation, unsynced_reads, work_ms })
    }

    /// `decided` is when the round had its plan.
    pub(super) async fn commit(mut self, executed: Executed, plan: Plan, decided: Mono) {
        let writes = !plan.commit.changes.is_empty();
        // The bulk blocks no shard for long, so it is announced only if doors and locks might not wait for it.
        let bulk_ms =
            Some(bulk_ms(&plan.commit.changes)).filter(|&ms| is_long_work(&self.node, ms)).unwrap_or(0);
        announce_work(&self.node, plan.work_ms + bulk_ms).await;
        let publishing = (!executed.messages.is_empty()).then(|| self.line_up_to_publish());
        let (mut result, mut by_key) = match plan.transaction.clone() {
            Some(transaction) => (Box::pin(self.commit_entries(transaction, plan)).await, None),
            None => self.store(plan).await,
        };
        // As long as a door can finish the proposal, the changes may yet be applied.
        if let Err(next) = &mut result
            && next.outcome() == Outcome::NotApplied
            && !self.withdraw().await
        {
            *next = next.with_outcome(Outcome::MaybeApplied);
        }
        if let Some((earlier, _done)) = publishing {
            if let Some(earlier) = earlier {
                _ = earlier.await;
            }
            if result.is_ok() {
                let runs = self.jobs.iter().map(|job| &**job.program.run());
                crate::transact::door::regions::publish(&self.node, runs, &executed.messages);
            }
        }
        let is_shared = self.jobs.len() > 1;
        if let (Ok(receipts), true) = (&mut result, is_shared) {
            receipts.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        }
        let now = self.node.env.now();
        self.waits += self.node.disk_and_peers(decided, now, writes);
        let steps = self.jobs.iter().any(|job| job.program.run().explain).then(|| self.steps());
        for (job, ending) in std::mem::take(&mut self.jobs).into_iter().zip(executed.outcomes) {
            let Ending::Finished(finished) = ending else {
                unreachable!("the other jobs have left the round")
            };
            assert!(
                finished.writers.is_empty() || job.claim != ClaimState::None,
                "a run writes only with its door's consent"
            );
            let own = by_key.as_mut().map(|results| self.own_result(&job, results));
            let mut reply =
                job_result(&self.node, &job, finished, own.as_ref().unwrap_or(&result), is_shared);
            if let (Ok(ran), Some(steps), true) = (&mut reply, &steps, job.program.run().explain) {
                ran.steps.clone_from(steps);
            }
            if let Ok(ran) = &mut reply {
                ran.waits = self.node.waits_to_send(job.arrived, now, self.waits);
            }
            let bytes: usize = reply.iter().flat_map(|ran| &ran.replies).map(Reply::size).sum();
            announce_work(
                &self.node,
                if job.door.node == self.node.id() { 0 } else { bytes as u64 / REPLY_BYTES_PER_MS },
            )
            .await;
            queue::finish_job(&self.node, job, reply);
        }
        self.end();
    }

    /// Turns each change into a put. Also returns how many milliseconds of work they may cause a node.
    fn changes(&self, executed: &mut Executed) -> (Vec<Arc<Change>>, u64) {
        let (env, mut work_ms) = (&self.node.env, 0);
        let w = self.jobs.first().and_then(|job| job.program.run().w);
        let has_hidden_reads = self.has_hidden_reads();
        let mut changes = Vec::with_capacity(executed.changes.len());
        for (key, change) in std::mem::take(&mut executed.changes) {
            let locked = &self.attempt.locks[&key];
            let grant =
                locked.grant.as_ref().expect("a command does not change a key that could not be read");
            let is_alone = !has_hidden_reads && !executed.transaction_keys.contains(&key);
            let is_blind = change.replaces == Replaces::Anything && is_alone;
            let drafted =
                elements_of(&change.sibling).filter(|_| self.placement != Placement::Shard).cloned();
            let mut put = change.into_put(key, RequestId::for_blind_set(env.random()), grant.clock.clone());
            drafted
                .into_iter()
                .filter(|elements| elements.len() >= BULK_FROM)
                .for_each(|elements| env.discard(elements));
            if !(is_blind && matches!(put.op, Op::Set(_))) {
                put.request = env.new_request_id();
            }
            if grant.lacks_majority && !self.node.keeps_siblings(put.key.bucket()) {
                put = put.as_sloppy().unwrap_or(put);
            }
            put.w = w;
            put.events =
                executed.events.as_mut().map(|events| events.remove(&put.key).unwrap_or_default().into());
            let replaces = put.op.edits().is_none_or(|edits| edits.clears);
            let replaced = grant
                .value
                .as_ref()
                .and_then(elements_of)
                .filter(|_| replaces && put.op.kept_stamp().is_none());
            work_ms += put.work_ms() + replaced.map_or(0, |elements| elements_ms(elements.len(), 0));
            changes.push(Arc::new(Change {
                partition: locked.partition,
                put,
                primary: locked.primary,
                needs_majority: needs_majority(grant),
                id: grant.id,
            }));
        }
        (changes, work_ms)
    }

    /// Has the change of each repeated SET replace its first attempt, whichever dot and timestamp that has got.
    fn replace_first_attempts(&self, changes: &mut [Arc<Change>], stamp: Stamp) {
        for job in &self.jobs {
            if let FirstAttempt(Some((request, checksum))) = job.first_attempt
                && let Some(change) = changes.iter_mut().find(|change| Some(&change.put.key) == key_of(job))
                && let Some(context) = &mut Arc::make_mut(change).put.context
                && context.requests.len() < SPENT_MAX
            {
                context.requests.push(Spent { request, checksum, stamp, sequence: 0, was_read: true });
            }
        }
    }

    /// Returns a receiver that resolves once the previous round has published, and a sender that this round drops once it has.
    fn line_up_to_publish(&self) -> (Option<oneshot::Receiver<()>>, oneshot::Sender<()>) {
        let (done, next) = oneshot::channel();
        (self.node.executor.last_publisher.replace(Some(next)), done)
    }

    /// Waits until W nodes have each change, and the primaries have synced everything that the replies show. If a coalesced round has
    /// failed in part, also returns the result of each change.
    async fn store(
        &mut self,
        Plan { mut commit, unsynced_reads, work_ms, .. }: Plan,
    ) -> (Result<Receipts, Next>, Option<ResultsByKey>) {
        let changes = std::mem::take(&mut commit.changes);
        let parts = split_into_parts(&changes);
        let part_ms = work_ms + parts.iter().map(|part| bulk_ms(part)).max().unwrap_or(0);
        let mut committer = Committer::new(&self.node, commit, part_ms, std::mem::take(&mut self.avoided));
        for (nth, part) in parts.iter().enumerate() {
            let is_last = nth + 1 == parts.len();
            self.send_part(&mut committer, part, is_last);
            if is_last {
                self.leave_queue();
            }
            committer.wait(&self.mailbox).await;
        }
        committer.wait_for_batches(&self.mailbox, &unsynced_reads).await;
        let result = committer.finish(&unsynced_reads).await;
        if self.placement != Placement::Shard {
            self.node.env.discard(changes);
        }
        let is_partial = result.as_ref().is_err_and(|next| next.outcome() != Outcome::NotApplied);
        (result, (self.is_coalesced && is_partial).then(|| committer.into_results_by_key()))
    }

    fn send_part(&mut self, committer: &mut Committer, part: &[Arc<Change>], is_last: bool) {
        let mut messages: BTreeMap<Address, Vec<Arc<Change>>> = BTreeMap::new();
        part.iter().for_each(|change| messages.entry(change.primary).or_default().push(change.clone()));
        let unsynced = if is_last { std::mem::take(&mut self.attempt.unsynced) } else { BTreeMap::new() };
        unsynced.keys().for_each(|&primary| _ = messages.entry(primary).or_default());
        committer.expect(part, unsynced.keys().copied().collect());
        if is_last {
            self.attempt.contacts.retain(|contact| !messages.contains_key(contact));
            self.release();
        }
        // The remote messages go out first, since this shard handles its own at once.
        let (own, remote): (Vec<_>, Vec<_>) =
            messages.into_iter().partition(|(to, _)| to.node == self.node.id());
        for (to, changes) in remote.into_iter().chain(own) {
            committer.send(to, changes, is_last, unsynced.get(&to).copied().unwrap_or_default());
        }
    }

    /// Describes the round for GRAMME.EXPLAIN.
    fn steps(&self) -> Vec<String> {
        let node = &self.node;
        let executor = node.name_of(node.id());
        let first = format!(
            "{executor} ran the command in a round of {}, at attempt {}",
            self.jobs.len(),
            self.owner.attempt + 1
        );
        let locked = self.attempt.locks.iter().map(|(key, locked)| {
            format!(
                "{}: locked at its primary {}",
                String::from_utf8_lossy(key.key()),
                node.name_of(locked.primary.node)
            )
        });
        std::iter::once(first).chain(locked).take(gramme_core::limits::EXPLAIN_LINES_MAX).collect()
    }
}

/// A record need not remember the request of a change that has an id, and so stays small. The change of an entry must leave a trace that
/// neither compaction nor another SET removes.
fn choose_request_ids(node: &Transactor, changes: &mut [Arc<Change>], has_entries: bool) {
    for change in changes {
        let request = match (change.id, &change.put.op) {
            _ if has_entries && change.put.request.is_blind_set() => node.env.new_request_id(),
            (Some(id), Op::Add { .. } | Op::Edit { .. }) if !has_entries => RequestId::for_change(id.dot),
            _ => continue,
        };
        Arc::make_mut(change).put.request = request;
    }
}

/// Splits the changes into parts that fit the send queues between nodes. Returns at least one part.
fn split_into_parts(changes: &[Arc<Change>]) -> Vec<&[Arc<Change>]> {
    let (mut parts, mut start, mut bytes) = (Vec::new(), 0, 0);
    for (at, change) in changes.iter().enumerate() {
        bytes += change.put.bytes();
        if at > start && (at - start == keys_per_step(changes.len()) || bytes > COMMIT_BYTES_MAX) {
            parts.push(&changes[start..at]);
            (start, bytes) = (at, change.put.bytes());
        }
    }
    parts.push(&changes[start..]);
    parts
}

/// How fast a slow node encodes and decodes a reply.
const REPLY_BYTES_PER_MS: u64 = 8 << 10;
