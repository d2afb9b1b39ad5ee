//! Commits a round: sends its changes to their primaries, resends them if a primary is lost, and replies to the doors.

use super::Round;
use super::reply::job_result;
use crate::env::Mono;
use crate::peers::REDIAL;
use crate::probe::Probe;
use crate::shard::state::Mail;
use crate::transact::apply::quorum_timeout;
use crate::transact::watch::PROBE_AFTER;
use crate::transact::{announce_work, queue, send_to_partition};
use gramme_commands::Precondition;
use gramme_commands::round::{Executed, Outcome as Ending};
use gramme_core::collection::elements_of;
use gramme_core::limits::{COMMIT_BYTES_MAX, KEPT_COMMIT_BYTES_MAX, LOCK_KEYS_MAX, REQUEST_MS, elements_ms};
use gramme_core::locks::Address;
use gramme_core::{Key, NodeId, Outcome, RequestId};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Change, Commit, Insist, Receipt, Transact};
use gramme_wire::{Failure, Op, Reason};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// A commit in progress.
struct Progress {
    /// The template for its messages, without changes.
    template: Commit,
    pending: BTreeMap<Key, Sent>,
    /// The primaries whose batches are not durable yet.
    unsynced: BTreeSet<Address>,
    began: Mono,
    /// How long a primary may take.
    timeout: Duration,
    failure: Option<Box<Failure>>,
    /// Whether some change has been stored, or may be.
    may_be_applied: bool,
    receipts: Receipts,
}

/// The stored changes, by key.
pub(super) type Receipts = Vec<(Key, Receipt)>;

/// A change whose primary has not replied yet.
struct Sent {
    change: Arc<Change>,
    to: NodeId,
    at: Mono,
    attempts: u32,
    /// Whether it is certain that no earlier attempt stored the change.
    is_fresh: bool,
    /// When the change's primary was lost.
    lost_at: Option<Mono>,
}

impl Round {
    pub(super) async fn commit(mut self, mut executed: Executed, now_ms: u64) {
        let (changes, work_ms) = self.changes(&mut executed);
        announce_work(&self.node, work_ms).await;
        let publishing = (!executed.messages.is_empty()).then(|| self.line_up_to_publish());
        let mut result = self.store(changes, now_ms, work_ms).await;
        if let Some((earlier, _done)) = publishing {
            if let Some(earlier) = earlier {
                _ = earlier.await;
            }
            if result.is_ok() {
                let runs = self.jobs.iter().map(|job| &**job.program.run());
                crate::transact::regions::publish(&self.node, runs, &executed.messages);
            }
        }
        let is_shared = self.jobs.len() > 1;
        if let (Ok(receipts), true) = (&mut result, is_shared) {
            receipts.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        }
        let steps = self.jobs.iter().any(|job| job.program.run().explain).then(|| self.steps());
        for (job, ending) in std::mem::take(&mut self.jobs).into_iter().zip(executed.outcomes) {
            let Ending::Finished(finished) = ending else {
                unreachable!("the other jobs have left the round")
            };
            let mut reply = job_result(&self.node, &job, finished, &result, is_shared);
            if let (Ok(ran), Some(steps), true) = (&mut reply, &steps, job.program.run().explain) {
                ran.steps.clone_from(steps);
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
        let (env, mut work_ms, mut kept_bytes) = (&self.node.0.env, 0, 0);
        let w = self.jobs.first().and_then(|job| job.program.run().w);
        // A SET in a script or after WATCH may depend on values that its change does not name.
        let has_hidden_reads = self
            .jobs
            .iter()
            .any(|job| job.program.may_use_any_key() || !job.program.run().watched.is_empty());
        let mut changes = Vec::with_capacity(executed.changes.len());
        for (key, change) in std::mem::take(&mut executed.changes) {
            let locked = &self.attempt.locks[&key];
            let grant =
                locked.grant.as_ref().expect("a command does not change a key that could not be read");
            let is_kept = executed.transaction_keys.contains(&key);
            let is_blind = change.precondition == Precondition::Anything && !is_kept && !has_hidden_reads;
            let mut put = change.into_put(key, RequestId::for_blind_set(env.random()), grant.clock.clone());
            if !(is_blind && matches!(put.op, Op::Set(_))) {
                put.request = env.new_request_id();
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
            kept_bytes += if is_kept { put.bytes() } else { 0 };
            changes.push(Arc::new(Change {
                partition: locked.partition,
                put,
                primary: locked.primary,
                is_kept,
            }));
        }
        if kept_bytes > KEPT_COMMIT_BYTES_MAX || changes.iter().filter(|change| change.is_kept).count() == 1 {
            changes.iter_mut().for_each(|change| Arc::make_mut(change).is_kept = false);
        }
        (changes, work_ms)
    }

    /// Returns a receiver that resolves once the previous round has published, and a sender that this round drops once it has.
    fn line_up_to_publish(&self) -> (Option<oneshot::Receiver<()>>, oneshot::Sender<()>) {
        let (done, next) = oneshot::channel();
        (self.node.0.rounds.last_publisher.replace(Some(next)), done)
    }

    /// Waits until W nodes have each change, and the primaries have synced everything that the replies show.
    async fn store(
        &mut self,
        changes: Vec<Arc<Change>>,
        now_ms: u64,
        work_ms: u64,
    ) -> Result<Receipts, Box<Failure>> {
        let ended_below = self.node.0.rounds.mailboxes.borrow().keys().next().copied().unwrap_or_default();
        let (owner, stamp) = (self.owner, self.node.next_stamp());
        let template = Commit {
            owner,
            stamp,
            now_ms,
            changes: Vec::new(),
            again: None,
            is_last: false,
            batch: 0,
            ended_below,
        };
        let mut progress = Progress {
            template,
            pending: BTreeMap::new(),
            unsynced: BTreeSet::new(),
            began: self.node.0.env.now(),
            timeout: quorum_timeout(work_ms),
            failure: None,
            may_be_applied: changes.iter().any(|change| change.is_kept),
            receipts: Vec::with_capacity(changes.len()),
        };
        let parts = split_into_parts(&changes);
        for (nth, part) in parts.iter().enumerate() {
            let is_last = nth + 1 == parts.len();
            self.send_part(&mut progress, part, is_last).await;
            if is_last {
                self.leave_queue();
            }
            while !progress.pending.is_empty() || !progress.unsynced.is_empty() {
                let mail = self.mailbox.next().await;
                self.handle_commit_reply(&mut progress, mail);
            }
        }
        let outcome = if progress.may_be_applied { Outcome::MaybeApplied } else { Outcome::NotApplied };
        progress
            .failure
            .map_or(Ok(progress.receipts), |failure| Err(Box::new(Failure { outcome, ..*failure })))
    }

    async fn send_part(&mut self, progress: &mut Progress, part: &[Arc<Change>], is_last: bool) {
        let (node, now) = (self.node.clone(), self.node.0.env.now());
        let mut messages: BTreeMap<Address, Vec<Arc<Change>>> = BTreeMap::new();
        for change in part {
            messages.entry(change.primary).or_default().push(change.clone());
            let sent = Sent {
                change: change.clone(),
                to: change.primary.node,
                at: now,
                attempts: 1,
                is_fresh: true,
                lost_at: None,
            };
            progress.pending.insert(change.put.key.clone(), sent);
        }
        let keepers = self.keepers(part);
        for &keeper in &keepers {
            let others = part.iter().filter(|change| change.is_kept && change.primary != keeper);
            messages.entry(keeper).or_default().extend(others.cloned());
        }
        let unsynced = if is_last { std::mem::take(&mut self.attempt.unsynced) } else { BTreeMap::new() };
        unsynced.keys().for_each(|&primary| _ = messages.entry(primary).or_default());
        (progress.unsynced, progress.began) = (unsynced.keys().copied().collect(), now);
        if is_last {
            self.attempt.contacts.retain(|contact| !messages.contains_key(contact));
            self.release();
        }
        let (own, remote): (Vec<_>, Vec<_>) = messages.into_iter().partition(|(to, _)| to.node == node.id());
        for (nth, (to, changes)) in remote.iter().chain(&own).enumerate() {
            // Let the remote messages go out first. If this node then dies, either another node has all changes, or none is stored.
            if nth == remote.len() && !keepers.is_empty() {
                node.0.env.yield_now().await;
            }
            let batch = unsynced.get(to).copied().unwrap_or_default();
            let commit = Commit { changes: changes.clone(), is_last, batch, ..progress.template.clone() };
            if !send_to_partition(
                &node,
                to.node,
                gramme_core::PartitionId(to.shard.into()),
                Transact::Commit(commit),
                now + progress.timeout,
            ) {
                self.attempt.contacts.insert(*to);
                let unsent = Failure::not_applied(Reason::Unsuitable);
                let own_keys = changes.iter().filter(|change| change.primary == *to);
                own_keys.for_each(|change| {
                    self.handle_failure(progress, &change.put.key, Box::new(unsent.clone()))
                });
            }
        }
    }

    /// Returns the remote shards that keep a copy of the transactions' changes: every shard that stores one of them.
    fn keepers(&self, changes: &[Arc<Change>]) -> BTreeSet<Address> {
        let (node, mut keepers) = (&self.node, BTreeSet::new());
        for change in changes.iter().filter(|change| change.is_kept) {
            if change.primary.node != node.id() {
                keepers.insert(change.primary);
                continue;
            }
            let homes = node.co_homes(change.partition);
            keepers.extend(homes.into_iter().map(|home| Address { node: home, ..change.primary }));
        }
        keepers.retain(|keeper| node.reaches(keeper.node));
        keepers
    }

    fn handle_commit_reply(&mut self, progress: &mut Progress, mail: Mail) {
        let now = self.node.0.env.now();
        match mail {
            Mail::Message(from, Transact::Committed { results, .. }) => {
                if results.is_empty() {
                    progress.unsynced.remove(&from);
                }
                for (key, result) in results {
                    match result {
                        Ok(receipt) => {
                            progress.may_be_applied |= progress.pending.remove(&key).is_some();
                            progress.receipts.push((key, receipt));
                        }
                        Err(failure)
                            if progress.pending.get(&key).is_some_and(|sent| sent.to == from.node) =>
                        {
                            self.handle_failure(progress, &key, failure);
                        }
                        Err(_) => {}
                    }
                }
            }
            Mail::Message(from, Transact::Granted(_)) => _ = self.attempt.contacts.insert(from),
            Mail::Message(..) => {}
            Mail::Lost(peer) => {
                progress
                    .pending
                    .values_mut()
                    .filter(|sent| sent.to == peer)
                    .for_each(|sent| _ = sent.lost_at.get_or_insert(now));
                self.give_up_batches(progress, |primary| primary == peer);
                self.watch_changes(progress, now);
            }
            Mail::Tick => self.watch_changes(progress, now),
        }
    }

    /// Stops waiting for some primaries to sync. The round fails if it read a key at such a primary without writing it, because its replies
    /// may show a value that the primary then loses.
    fn give_up_batches(&self, progress: &mut Progress, is_given_up: impl Fn(NodeId) -> bool) {
        for primary in
            progress.unsynced.extract_if(.., |primary| is_given_up(primary.node)).collect::<Vec<_>>()
        {
            let is_only_read = |(key, locked): (&Key, &gramme_commands::round::Locked)| {
                locked.primary == primary && !progress.pending.contains_key(key)
            };
            if self.attempt.locks.iter().any(is_only_read) {
                progress.failure.get_or_insert(Box::new(Failure::not_applied(Reason::Locked)));
            }
        }
    }

    fn watch_changes(&mut self, progress: &mut Progress, now: Mono) {
        let (node, timeout) = (self.node.clone(), progress.timeout + REPLY_GRACE);
        let mut timed_out = Vec::new();
        for (key, sent) in &progress.pending {
            if now.since(sent.at) >= PROBE_AFTER {
                node.probe(sent.to);
            }
            // An increment may be resent only if the primary's process has exited, so wait to find out.
            let may_stop = !self.may_resend(sent) && sent.change.is_kept;
            if sent.lost_at.map_or(now.since(sent.at) >= timeout, |at| !may_stop || now.since(at) >= REDIAL) {
                timed_out.push(key.clone());
            }
        }
        timed_out.iter().for_each(|key| {
            self.handle_failure(progress, key, Box::new(Failure::maybe_applied(Reason::Unsuitable)))
        });
        if now.since(progress.began) >= PROBE_AFTER {
            progress.unsynced.iter().for_each(|primary| node.probe(primary.node));
        }
        let is_overdue = now.since(progress.began) >= timeout;
        self.give_up_batches(progress, |primary| is_overdue || !node.reaches(primary));
    }

    /// Whether a change that one primary may have stored can be resent to another. An increment would count twice if the first primary
    /// still has it. So it is resent only to complete a transaction, and only if that primary's process has exited.
    fn may_resend(&self, sent: &Sent) -> bool {
        sent.change.put.op.is_repeatable()
            || sent.change.is_kept && self.node.0.reach.borrow().has_stopped(sent.to)
    }

    /// Resends a failed change to the next primary, if the last one was at fault. Otherwise fails the round.
    fn handle_failure(&mut self, progress: &mut Progress, key: &Key, mut failure: Box<Failure>) {
        let Some(mut sent) = progress.pending.remove(key) else { return };
        let is_refused = failure.outcome == Outcome::NotApplied;
        let is_at_fault = match failure.reason {
            // The other homes have the write, so it is the primary's own disk that has timed out.
            Reason::Unavailable => failure.needed > 0 && failure.acks.total() >= failure.needed,
            ref reason => reason.retryable(),
        };
        let may_retry = is_at_fault && sent.attempts < ATTEMPTS_MAX && (is_refused || self.may_resend(&sent));
        sent.is_fresh &= is_refused;
        progress.may_be_applied |= !sent.is_fresh;
        if !matches!(failure.reason, Reason::Locked | Reason::Stale) {
            self.avoid(sent.to);
        }
        let partition = self.node.partition_of(key);
        let (to, insist) = self.choose_primary(partition);
        let again = Commit {
            changes: vec![sent.change.clone()],
            again: Some(insist.max(Insist::IfFit)),
            ..progress.template.clone()
        };
        let now = self.node.0.env.now();
        progress
            .pending
            .insert(key.clone(), Sent { to, at: now, attempts: sent.attempts + 1, lost_at: None, ..sent });
        if may_retry
            && send_to_partition(&self.node, to, partition, Transact::Commit(again), now + progress.timeout)
        {
            return self.node.0.env.probe(Probe::ChangeSentAgain);
        }
        progress.pending.remove(key);
        if matches!(failure.reason, Reason::Unsuitable | Reason::Locked | Reason::Unexpected) {
            failure.reason = Reason::Unavailable;
        }
        progress.failure = Some(failure);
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

/// Splits the changes into parts that fit the send queues between nodes. Returns at least one part.
fn split_into_parts(changes: &[Arc<Change>]) -> Vec<&[Arc<Change>]> {
    let (mut parts, mut start, mut bytes) = (Vec::new(), 0, 0);
    for (at, change) in changes.iter().enumerate() {
        bytes += change.put.bytes();
        if at > start && (at - start == LOCK_KEYS_MAX || bytes > COMMIT_BYTES_MAX) {
            parts.push(&changes[start..at]);
            (start, bytes) = (at, change.put.bytes());
        }
    }
    parts.push(&changes[start..]);
    parts
}

/// The maximum number of primaries to try for one change.
const ATTEMPTS_MAX: u32 = 3;
/// The time allowed for a primary's reply to arrive, beyond its own timeout.
const REPLY_GRACE: Duration = Duration::from_millis(REQUEST_MS / 4);
/// How fast a slow node encodes and decodes a reply.
const REPLY_BYTES_PER_MS: u64 = 8 << 10;
