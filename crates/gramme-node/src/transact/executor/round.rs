//! One round at an executor: locks the declared keys of its runs, executes them, locks any other keys that they used, reruns them if a
//! guessed value was wrong, and commits.
//!
//! Invariant: a round has no effects until it holds the locks of all keys that its commands used, and the claims on all runs that write. So
//! nothing needs to be undone, and every failure before the commit is `not_applied`.

mod claim;
mod coalesced;
mod commit;
mod confirm;
mod execute;
mod lock;
mod propose;
mod reply;
mod slow;
mod thread;
mod transaction;

pub(in crate::transact) use execute::Guesses;

use super::avoided::Avoided;
use super::contention::Conflict;
use super::execute::GUESSING_EXECUTIONS_MAX;
use super::state::{Job, QueueName, Turn};
use super::{coalesce, queue};
use crate::env::Mono;
use crate::probe::Probe;
use crate::request::Health;
use crate::store::Hold;
use crate::transact::Transactor;
use crate::transact::mailbox::{Mail, Mailbox};
use crate::transact::send::send;
use gramme_commands::round::{Executed, Finished, Locks, Outcome};
use gramme_core::limits::{BULK_FROM, BULK_STEP_KEYS, LOCK_KEYS_MAX};
use gramme_core::locks::{Address, Owner};
use gramme_core::{Key, Stamp};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Grant, Proposal, Read, Transact, Waits};
use gramme_wire::{Failure, Reason};
use lock::Request;
use propose::Decision;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

pub(in crate::transact) struct Round {
    node: Transactor,
    owner: Owner,
    mailbox: Rc<Mailbox>,
    jobs: Vec<Job>,
    /// The queues that wait for this round. Only a coalesced round has several.
    queues: Vec<QueueName>,
    turn: Option<Turn>,
    /// Whether there are several jobs, each with a key of its own. They are sorted by that key.
    is_coalesced: bool,
    placement: Placement,
    /// Whether its values have been too many, alone or with those of other rounds.
    is_large: bool,
    /// The round's share of the node's memory for threads. Its thread holds it too, and may outlive an attempt.
    slot: Option<Arc<OwnedSemaphorePermit>>,
    began: Mono,
    /// Where the time of all attempts has gone. What its jobs have spent beyond that, they have spent behind other rounds.
    waits: Waits,
    /// The nodes that cannot take this attempt's writes.
    avoided: Avoided,
    attempt: Attempt,
}

/// Where the commands run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Placement {
    Shard,
    /// On a dedicated thread, which guesses the values of unlocked keys.
    Thread,
    /// On a dedicated thread, which waits for the lock of each new key.
    WaitingThread,
}

/// The state that a round discards when it restarts.
#[derive(Default)]
struct Attempt {
    began: Mono,
    is_exclusive: bool,
    locks: Locks,
    requests: BTreeMap<Key, Request>,
    /// The shards that may have locks or requests of this attempt.
    contacts: BTreeSet<Address>,
    /// For each primary that returned a record before it was durable, the batch that contains it.
    unsynced: BTreeMap<Address, u64>,
    /// For each primary, the number of its first grant; `None` if one has had none.
    grants: BTreeMap<Address, Option<u64>>,
    grant_messages: usize,
    /// The latest time at which a primary read a value.
    now_ms: u64,
    value_bytes: usize,
    /// Counts `value_bytes` among those of the shard's other rounds.
    hold: Option<Hold>,
    is_wounded: bool,
    /// Whether a primary could not grant a lock at once.
    has_waited: bool,
    /// Whether the changes and replies are too large for a proposal, so that all doors get plain claims.
    skips_proposal: bool,
    /// What the doors have been shown and could commit themselves, and when.
    proposal: Option<(Arc<Proposal>, Mono)>,
}

/// Why an attempt has ended without a commit.
enum Abort {
    /// The round was wounded, has lost a primary, or has lost some of its jobs.
    Retry,
    /// The values are too large to read at once.
    TooLarge,
    /// The keys of a pipeline take too long to read, so that a retry of all of it would fail too.
    TooSlow,
    /// Other rounds hold too many values.
    Crowded,
    /// A command would fail for a transient reason.
    Unavailable,
}

impl Round {
    pub(in crate::transact) fn new(
        node: &Transactor,
        jobs: Vec<Job>,
        queues: Vec<QueueName>,
        age: Stamp,
    ) -> Round {
        let (round, mailbox) = node.open_mailbox();
        let owner = Owner { age, executor: node.address(), round, attempt: 0 };
        let (placement, avoided, attempt) = (Placement::Shard, Avoided::default(), Attempt::default());
        let began = node.env.now();
        Round {
            node: node.clone(),
            owner,
            mailbox,
            jobs,
            queues,
            turn: None,
            is_coalesced: false,
            placement,
            is_large: false,
            slot: None,
            began,
            waits: Waits::default(),
            avoided,
            attempt,
        }
    }

    pub(in crate::transact) async fn run(mut self) {
        let node = self.node.clone();
        if self.placement == Placement::Shard {
            let has_many_keys = |job: &mut Job| job.program.keys().nth(BULK_FROM).is_some();
            for job in Vec::from_iter(self.jobs.extract_if(.., has_many_keys)) {
                self.split_off(vec![job], Placement::Thread);
            }
        }
        // Get the thread before any lock. Otherwise this round could deadlock with a thread that waits for one of its locks.
        let _thread = if self.placement == Placement::Shard {
            None
        } else {
            node.executor.threads.acquire().await.ok()
        };
        let mut large_turn = None;
        loop {
            if self.is_coalesced && self.owner.attempt > 0 {
                return self.dissolve();
            }
            if self.is_large && large_turn.is_none() && !self.jobs.is_empty() {
                // The round whose turn it is may be waiting for this slot.
                self.slot = None;
                large_turn = node.executor.large_rounds.acquire().await.ok();
            }
            self.await_slot().await;
            if self.placement != Placement::Shard && self.owner.attempt == 0 {
                self.waits +=
                    Waits { queue_us: Waits::us(node.env.now().since(self.began)), ..Waits::default() };
            }
            if node.barrier.is_holding() && self.jobs.iter().any(|job| job.program.writes()) {
                Box::pin(node.barrier.wait(self.deadline())).await;
            }
            if !self.drop_overdue_jobs() {
                return;
            }
            match self.prepare().await {
                // It waits without its locks, so that reads go on and its values cannot expire meanwhile.
                Ok((executed, _)) if node.barrier.is_holding() && !executed.changes.is_empty() => {
                    self.restart()
                }
                Ok((mut executed, now_ms)) => {
                    let _write = if executed.changes.is_empty() { None } else { node.barrier.try_enter() };
                    if let [(None, ..)] = self.queues[..] {
                        node.executor.contention.note(self.conflict(), node.env.now());
                    }
                    let plan = match self.plan(&mut executed, now_ms) {
                        Ok(plan) => plan,
                        Err(reason) => {
                            self.restart();
                            Box::pin(self.separate_transactions(reason)).await;
                            continue;
                        }
                    };
                    let decided = node.env.now();
                    let releases = plan.commit.changes.is_empty();
                    if plan.needs_confirmation && Box::pin(self.confirm(releases)).await.is_err() {
                        self.restart();
                        continue;
                    }
                    match self.propose(&executed, &plan).await {
                        Decision::Commit => return self.commit(executed, plan, decided).await,
                        Decision::Restart => self.restart(),
                        Decision::InDoubt => {
                            node.barrier.note_failover();
                            return self.leave_to_doors();
                        }
                    }
                }
                Err(Abort::Retry) => self.restart(),
                Err(_) if self.is_coalesced => self.restart(),
                Err(Abort::TooLarge) => {
                    self.is_large = true;
                    self.restart();
                    self.divide();
                }
                Err(Abort::TooSlow) => {
                    self.restart();
                    self.shorten_pipelines();
                }
                Err(abort @ (Abort::Crowded | Abort::Unavailable)) => {
                    self.is_large |= matches!(abort, Abort::Crowded);
                    self.restart();
                    node.env.sleep_until(node.env.now() + UNAVAILABLE_PAUSE).await;
                }
            }
        }
    }

    /// Locks keys and executes the commands until the result depends only on locked values. Returns it, and the time at which it is valid.
    async fn prepare(&mut self) -> Result<(Executed, u64), Abort> {
        self.attempt.began = self.node.env.now();
        self.attempt.is_exclusive = self.jobs.iter().any(|job| job.program.writes());
        self.request_claims();
        self.lock(self.declared_keys()).await?;
        self.await_claims().await?;
        self.node.confirm_time(self.deadline()).await;
        let mut began = self.node.env.now();
        if !self.attempt.has_waited {
            self.waits += self.node.disk_and_peers(self.attempt.began, began, false);
        }
        for executions in 1.. {
            let now_ms = self.now_ms();
            let mut executed = self.execute(now_ms, executions).await?;
            let ended = self.node.env.now();
            self.waits += Waits { run_us: Waits::us(ended.since(began)), ..Waits::default() };
            self.split_off_unfinished(&mut executed);
            let used = executed.looked_up.keys().chain(executed.changes.keys());
            let new: BTreeSet<Key> =
                used.filter(|key| !self.attempt.locks.contains_key(*key)).cloned().collect();
            // Lock the new keys before checking the guesses. Otherwise a busy key could keep changing, and the check would never pass.
            self.lock(new.iter().map(|key| (key.clone(), Read::Value)).collect()).await?;
            let later_ms =
                if new.is_empty() && executed.looked_up.is_empty() { now_ms } else { self.now_ms() };
            if !self.is_current(&executed, &new, now_ms..later_ms) {
                self.node.env.probe(Probe::RoundRanAgain);
                if executions >= GUESSING_EXECUTIONS_MAX && self.placement == Placement::Shard {
                    self.move_searching_scripts(&executed);
                }
            } else if self.is_briefly_unavailable(&executed) {
                return Err(Abort::Unavailable);
            } else if self.confirm_claims(&executed).await? {
                return Ok((executed, later_ms));
            }
            began = self.node.env.now();
            if self.jobs.is_empty() || began >= self.deadline() {
                break;
            }
        }
        Err(Abort::Retry)
    }

    fn conflict(&self) -> Conflict {
        match (self.owner.attempt, self.attempt.has_waited) {
            (0, false) => Conflict::None,
            (0, true) => Conflict::Waited,
            _ => Conflict::Restarted,
        }
    }

    /// Returns the keys that the jobs declare, each with how much of it the round must read.
    fn declared_keys(&self) -> Vec<(Key, Read)> {
        // A script may read any key that another command only overwrites.
        let has_scripts = self.jobs.iter().any(|job| job.program.may_use_any_key());
        let (node, has_fallbacks) = (&self.node, self.node.live.borrow().has_fallbacks());
        let declared = self.jobs.iter().flat_map(|Job { program, .. }| {
            // A primary that is cut off notices that only by reading. It would otherwise store its part of a transaction on the wrong side.
            let may_tear = has_fallbacks && !program.overwrites_only_singly();
            program.keys().map(move |(key, read)| {
                let is_confirmed = may_tear && node.writes_need_majority(key.bucket(), program.run().w);
                (key, if is_confirmed { read.max(Read::Presence) } else { read })
            })
        });
        let mut keys: Vec<(&Key, Read)> =
            declared.map(|(key, read)| (key, if has_scripts { Read::Value } else { read })).collect();
        keys.sort_unstable_by(|one, other| one.0.cmp(other.0).then(other.1.cmp(&one.1)));
        keys.dedup_by_key(|(key, _)| *key);
        keys.into_iter().map(|(key, read)| (key.clone(), read)).collect()
    }

    /// Whether the commands would have the same result on the values that are now locked. `time` runs from their execution until now.
    fn is_current(&self, executed: &Executed, new: &BTreeSet<Key>, time: std::ops::Range<u64>) -> bool {
        let locks = &self.attempt.locks;
        let is_as_guessed = |key: &Key| {
            let is_usable = |grant: &&Grant| grant.refusal.is_none() && !grant.lacks_majority;
            let Some(grant) = locks[key].grant.as_ref().ok().filter(is_usable) else { return false };
            executed.looked_up.get(key).is_none_or(|guess| match (&guess.value, &grant.value) {
                (Some(_), Some(value)) => {
                    guess.tag == grant.tag
                        && (value.stamp.ms() <= time.start || self.placement != Placement::Shard)
                }
                (guessed, value) => guessed.is_none() && value.is_none(),
            })
        };
        // Expiry is ignored on a thread: many keys expire during a slow script, and others would during a rerun.
        let expires = |at: u64| time.start < at && at <= time.end && self.placement == Placement::Shard;
        let values = locks.values().filter_map(|locked| locked.grant.as_ref().ok()?.value.as_ref());
        new.iter().all(is_as_guessed)
            && !executed.unchecked.iter().any(|key| locks[key].may_refuse(&executed.changes[key]))
            && (time.is_empty() || !values.filter_map(|value| value.expires_ms()).any(expires))
    }

    /// Whether a command has failed as unavailable although no node is down, so that a retry may succeed. A fetch has failed, links
    /// have stalled, or the homes' disks have stalled and the primary is a fallback, which accepts no increments.
    fn is_briefly_unavailable(&self, executed: &Executed) -> bool {
        let is_unavailable =
            |failure: &Failure| matches!(failure.reason, Reason::Unavailable | Reason::Minority);
        let has_failed = |outcome: &Outcome| match outcome {
            Outcome::Finished(Finished { result: Ok(ran), .. }) => ran
                .replies
                .iter()
                .any(|reply| matches!(reply, Reply::Failed(failure) if is_unavailable(failure))),
            Outcome::Finished(Finished { result: Err(failure), .. }) => is_unavailable(failure),
            Outcome::Deferred | Outcome::Slow => false,
        };
        let node = &self.node;
        executed.outcomes.iter().any(has_failed)
            && node.env.now().since(self.began) < node.timeouts().unavailable_retry()
            && node
                .live()
                .members()
                .iter()
                .all(|&member| node.reaches(member) || node.health(member) != Health::Down)
    }

    /// Moves the jobs that did not finish in this round into new rounds.
    fn split_off_unfinished(&mut self, executed: &mut Executed) {
        if executed.outcomes.iter().all(|outcome| matches!(outcome, Outcome::Finished(_))) {
            return;
        }
        let mut deferred = Vec::new();
        for (job, outcome) in std::mem::take(&mut self.jobs).into_iter().zip(&executed.outcomes) {
            match outcome {
                Outcome::Finished(_) => self.jobs.push(job),
                Outcome::Deferred => deferred.push(job),
                Outcome::Slow => self.split_off(vec![job], Placement::Thread),
            }
        }
        self.split_off(deferred, Placement::Shard);
        executed.outcomes.retain(|outcome| matches!(outcome, Outcome::Finished(_)));
    }

    /// Moves the scripts that still discover new keys to threads. A rerun for each key would take quadratic time.
    fn move_searching_scripts(&mut self, executed: &Executed) {
        for (job, outcome) in std::mem::take(&mut self.jobs).into_iter().zip(&executed.outcomes) {
            match outcome {
                Outcome::Finished(finished) if finished.has_new_keys => {
                    self.split_off(vec![job], Placement::WaitingThread)
                }
                _ => self.jobs.push(job),
            }
        }
    }

    /// Starts a new round for some of this round's jobs. The new round has the same age, and no queue waits for it.
    fn split_off(&self, mut jobs: Vec<Job>, placement: Placement) {
        if jobs.is_empty() {
            return;
        }
        self.node.env.probe(if placement == Placement::Shard {
            Probe::RoundSplit
        } else {
            Probe::RoundOnThread
        });
        claim::forget_requests(&mut jobs);
        let mut round = Round::new(&self.node, jobs, Vec::new(), self.owner.age);
        (round.placement, round.is_large, round.waits) = (placement, self.is_large, self.waits);
        self.node.env.spawn("round", Box::pin(round.run()) as crate::env::Task);
    }

    /// Halves the round, because its commands together read too many bytes.
    fn divide(&mut self) {
        if self.jobs.len() > 1 {
            let half = self.jobs.split_off(self.jobs.len() / 2);
            return self.split_off(half, self.placement);
        }
        let Some(mut job) = self.jobs.pop() else { return };
        match job.program.first_part(2) {
            Some(half) => {
                job.program = half;
                self.jobs.push(job);
            }
            None => {
                let max = lock::value_bytes_max(job.program.run());
                let message = format!("the values exceed {max} bytes in total: use fewer keys at once");
                queue::refuse(&self.node, job, Reason::Invalid(message));
            }
        }
    }

    /// Refuses the jobs that are past their deadline, or can no longer get their locks. Returns whether any are left.
    fn drop_overdue_jobs(&mut self) -> bool {
        let now = self.node.env.now();
        for job in self.jobs.extract_if(.., |job| now >= job.deadline) {
            queue::refuse(&self.node, job, Reason::Unavailable);
        }
        for job in self.jobs.extract_if(.., |job| lock::is_for_strict_bucket(&self.node, job)) {
            queue::refuse(
                &self.node,
                job,
                Reason::Strict("the bucket has become strict: try again".to_owned()),
            );
        }
        if self.jobs.is_empty() {
            self.end();
        }
        !self.jobs.is_empty()
    }

    /// Releases all locks, and begins the next attempt with the same age and claims.
    fn restart(&mut self) {
        self.note_late_grants();
        self.release();
        // Forget the avoided nodes. Otherwise this round would keep forcing the next homes to take over, while other rounds force the
        // partitions back to the first home.
        self.avoided = Avoided::default();
        self.discard_locks();
        self.attempt = Attempt::default();
        self.owner.attempt += 1;
        self.mailbox.attempt.set(self.owner.attempt);
    }

    fn release(&mut self) {
        for contact in std::mem::take(&mut self.attempt.contacts) {
            send(&self.node, contact, Transact::Release { owner: self.owner });
        }
    }

    fn leave_queue(&mut self) {
        self.queues.drain(..).for_each(|name| queue::leave(&self.node, name));
    }

    fn end(&mut self) {
        self.note_late_grants();
        self.release();
        self.leave_queue();
        self.turn.take().into_iter().for_each(|turn| coalesce::end_turn(&self.node, turn));
        self.node.mailboxes.borrow_mut().remove(&self.owner.round);
        self.discard_locks();
    }

    /// The grants of a large round may be many, or have the last reference to a large collection.
    fn discard_locks(&mut self) {
        if self.placement != Placement::Shard || self.attempt.locks.len() >= BULK_FROM {
            self.node.env.discard(std::mem::take(&mut self.attempt.locks));
        }
    }

    /// Discards this attempt's unread messages, except claims. Remembers which shards granted locks in them, so that those locks are
    /// released too.
    fn note_late_grants(&mut self) {
        self.mailbox.mail.borrow_mut().retain(|mail| {
            if let Mail::Message(from, Transact::Granted(_)) = mail {
                self.attempt.contacts.insert(*from);
            }
            matches!(mail, Mail::Message(_, Transact::Claimed { .. }))
        });
    }

    fn deadline(&self) -> Mono {
        self.jobs.iter().map(|job| job.deadline).min().unwrap_or_default()
    }

    /// The time that commands see, which is never earlier than a primary's read of a value.
    fn now_ms(&self) -> u64 {
        self.node.reading_ms().max(self.attempt.now_ms)
    }
}

/// Returns how many of a round's keys go into one step. The steps of a large round are short, so that other requests fit between them.
fn keys_per_step(keys: usize) -> usize {
    if keys >= BULK_FROM { BULK_STEP_KEYS } else { LOCK_KEYS_MAX }
}

/// The pause between retries while a command is briefly unavailable.
const UNAVAILABLE_PAUSE: Duration = Duration::from_millis(50);
