//! One round of an executor: locks the keys that its runs name, runs them, locks the keys that they turn out to use, runs them again
//! if a guess was wrong, and commits.
//!
//! Invariant: nothing leaves the executor before it holds the locks of all keys that the commands have used, and the claims on all
//! runs that write. So there is no undo, and every failure before the commit is `not_applied`.

mod claim;
mod commit;
mod execute;
mod lock;
mod thread;

use super::{queue, send};
use crate::env::Mono;
use crate::probe::Probe;
use crate::shard::Node;
use crate::shard::state::{Job, Mail, Mailbox, QueueName};
use gramme_commands::round::{Executed, Finished, Locks, Outcome};
use gramme_core::locks::{Address, Owner};
use gramme_core::{Key, NodeId, Stamp};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Read, Transact};
use gramme_wire::{Failure, Reason};
use lock::Request;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

pub(super) struct Round {
    node: Node,
    owner: Owner,
    mailbox: Rc<Mailbox>,
    jobs: Vec<Job>,
    /// The queue that waits for this round.
    queue: Option<QueueName>,
    place: Place,
    began: Mono,
    /// The nodes that cannot take this attempt's writes.
    avoided: Vec<NodeId>,
    attempt: Attempt,
}

/// Where the commands run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Shard,
    /// On a thread of their own, with guesses for keys that are not locked, at first.
    Thread,
    /// On a thread that waits for the lock of each new key.
    WaitingThread,
}

/// What a round gives up when it begins again.
#[derive(Default)]
struct Attempt {
    is_exclusive: bool,
    locks: Locks,
    requests: BTreeMap<Key, Request>,
    /// The shards that may have locks or requests of this attempt.
    contacts: BTreeSet<Address>,
    /// For each primary that has shown a record before it was durable, the batch with that record.
    unsynced: BTreeMap<Address, u64>,
    /// The latest time at which a primary has looked at a value.
    now_ms: u64,
    value_bytes: usize,
    is_wounded: bool,
}

/// Why an attempt has ended without a commit.
enum Setback {
    /// It was wounded, has lost a primary, or has lost some of its jobs.
    Retry,
    /// The values are too many to be read at once.
    TooLarge,
    /// A command would fail for a reason that should pass soon.
    Unavailable,
}

impl Round {
    pub(super) fn new(node: &Node, jobs: Vec<Job>, queue: Option<QueueName>, age: Stamp) -> Round {
        let owner = Owner { age, executor: node.address(), round: node.0.rounds.next_number(), attempt: 0 };
        let mailbox = Rc::<Mailbox>::default();
        node.0.rounds.mailboxes.borrow_mut().insert(owner.round, mailbox.clone());
        node.0.rounds.keep_ticking();
        let (place, avoided, attempt) = (Place::Shard, Vec::new(), Attempt::default());
        let began = node.0.env.now();
        Round { node: node.clone(), owner, mailbox, jobs, queue, place, began, avoided, attempt }
    }

    pub(super) async fn run(mut self) {
        let node = self.node.clone();
        // A round that waited for a thread while it held locks could wait for a thread that waits for it.
        let _thread =
            if self.place == Place::Shard { None } else { node.0.rounds.threads.acquire().await.ok() };
        while self.drop_overdue_jobs() {
            match self.prepare().await {
                Ok((executed, now_ms)) => {
                    if let Some((None, ..)) = self.queue {
                        node.0.rounds.contention.note(self.owner.attempt > 0, node.0.env.now());
                    }
                    return self.commit(executed, now_ms).await;
                }
                Err(Setback::Retry) => self.begin_again(),
                Err(Setback::TooLarge) => {
                    self.begin_again();
                    self.divide();
                }
                Err(Setback::Unavailable) => {
                    self.begin_again();
                    node.0.env.sleep_until(node.0.env.now() + UNAVAILABLE_PAUSE).await;
                }
            }
        }
    }

    /// Returns a result that depends only on locked values, and the time at which it holds.
    async fn prepare(&mut self) -> Result<(Executed, u64), Setback> {
        self.attempt.is_exclusive = self.jobs.iter().any(|job| job.program.writes());
        self.ask_for_claims();
        self.lock(self.declared_keys()).await?;
        self.await_claims().await?;
        self.node.be_certain_of_time(self.deadline()).await;
        for runs in 1.. {
            let now_ms = self.now_ms();
            let mut executed = self.execute(now_ms, runs).await?;
            self.set_aside(&mut executed);
            let used = executed.looked_up.keys().chain(executed.changes.keys());
            let new: BTreeSet<Key> =
                used.filter(|key| !self.attempt.locks.contains_key(*key)).cloned().collect();
            // Locks come before the comparison. Otherwise a busy key would always have changed.
            self.lock(new.iter().map(|key| (key.clone(), Read::Value)).collect()).await?;
            let later_ms =
                if new.is_empty() && executed.looked_up.is_empty() { now_ms } else { self.now_ms() };
            if !self.is_current(&executed, &new, now_ms..later_ms) {
                self.node.0.env.probe(Probe::RoundRanAgain);
                if runs >= GUESSING_RUNS_MAX && self.place == Place::Shard {
                    self.move_searching_scripts(&executed);
                }
            } else if self.is_briefly_unavailable(&executed) {
                return Err(Setback::Unavailable);
            } else if self.confirm_claims(&executed).await? {
                return Ok((executed, later_ms));
            }
            if self.jobs.is_empty() || self.node.0.env.now() >= self.deadline() {
                break;
            }
        }
        Err(Setback::Retry)
    }

    /// Returns the keys that the jobs name, each with what the round must know of it.
    fn declared_keys(&self) -> Vec<(Key, Read)> {
        // A script may read any key that another command only overwrites.
        let has_scripts = self.jobs.iter().any(|job| job.program.may_use_any_key());
        let named = self.jobs.iter().flat_map(|job| job.program.keys());
        let mut keys: Vec<(&Key, Read)> =
            named.map(|(key, read)| (key, if has_scripts { Read::Value } else { read })).collect();
        keys.sort_unstable_by(|one, other| one.0.cmp(other.0).then(other.1.cmp(&one.1)));
        keys.dedup_by_key(|(key, _)| *key);
        keys.into_iter().map(|(key, read)| (key.clone(), read)).collect()
    }

    /// Whether the commands would do the same on the values that are locked now. They ran at the beginning of `time`.
    fn is_current(&self, executed: &Executed, new: &BTreeSet<Key>, time: std::ops::Range<u64>) -> bool {
        let locks = &self.attempt.locks;
        let is_as_guessed = |key: &Key| {
            let Some(grant) = locks[key].grant.as_ref().ok().filter(|grant| grant.refusal.is_none()) else {
                return false;
            };
            executed.looked_up.get(key).is_none_or(|guess| match (&guess.value, &grant.value) {
                (Some(_), Some(value)) => {
                    guess.tag == grant.tag && (value.stamp.ms() <= time.start || self.place != Place::Shard)
                }
                (guessed, value) => guessed.is_none() && value.is_none(),
            })
        };
        // Many keys expire during a slow script, and a new run would only meet others.
        let expires = |at: u64| time.start < at && at <= time.end && self.place == Place::Shard;
        let values = locks.values().filter_map(|locked| locked.grant.as_ref().ok()?.value.as_ref());
        new.iter().all(is_as_guessed)
            && (time.is_empty() || !values.filter_map(|value| value.expires_ms()).any(expires))
    }

    /// Whether a command has failed for lack of nodes, although all are in reach. A fetch may have failed, or the homes' disks have
    /// stalled and a fallback, which takes no additions, has stood in.
    fn is_briefly_unavailable(&self, executed: &Executed) -> bool {
        let is_unavailable = |failure: &Failure| failure.reason == Reason::Unavailable;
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
            && node.0.env.now().since(self.began) < UNAVAILABLE_RETRY
            && node.live().members().iter().all(|&member| node.reaches(member))
    }

    /// Gives the jobs that have not run in this round rounds of their own.
    fn set_aside(&mut self, executed: &mut Executed) {
        if executed.outcomes.iter().all(|outcome| matches!(outcome, Outcome::Finished(_))) {
            return;
        }
        let mut deferred = Vec::new();
        for (job, outcome) in std::mem::take(&mut self.jobs).into_iter().zip(&executed.outcomes) {
            match outcome {
                Outcome::Finished(_) => self.jobs.push(job),
                Outcome::Deferred => deferred.push(job),
                Outcome::Slow => self.split_off(vec![job], Place::Thread),
            }
        }
        self.split_off(deferred, Place::Shard);
        executed.outcomes.retain(|outcome| matches!(outcome, Outcome::Finished(_)));
    }

    /// Moves the scripts that still find new keys to threads. Running a script again for each key would take quadratic time.
    fn move_searching_scripts(&mut self, executed: &Executed) {
        for (job, outcome) in std::mem::take(&mut self.jobs).into_iter().zip(&executed.outcomes) {
            match outcome {
                Outcome::Finished(finished) if finished.has_new_keys => {
                    self.split_off(vec![job], Place::WaitingThread)
                }
                _ => self.jobs.push(job),
            }
        }
    }

    /// Starts another round for some of this one's jobs. It has the same age, and no queue waits for it.
    fn split_off(&self, mut jobs: Vec<Job>, place: Place) {
        if jobs.is_empty() {
            return;
        }
        self.node.0.env.probe(if place == Place::Shard { Probe::RoundSplit } else { Probe::RoundOnThread });
        claim::forget_requests(&mut jobs);
        let mut round = Round::new(&self.node, jobs, None, self.owner.age);
        round.place = place;
        self.node.0.env.spawn("round", Box::pin(round.run()) as crate::env::Task);
    }

    /// Goes on with fewer commands, since these read too much together.
    fn divide(&mut self) {
        if self.jobs.len() > 1 {
            let half = self.jobs.split_off(self.jobs.len() / 2);
            return self.split_off(half, self.place);
        }
        let Some(mut job) = self.jobs.pop() else { return };
        match job.program.first_half() {
            Some(half) => {
                job.program = half;
                self.jobs.push(job);
            }
            None => {
                let max = lock::value_bytes_max(job.program.run());
                let why = format!("the values have more than {max} bytes together: take fewer keys at once");
                queue::refuse(&self.node, job, Reason::Invalid(why));
            }
        }
    }

    /// Refuses the jobs whose time is over. Returns whether any are left.
    fn drop_overdue_jobs(&mut self) -> bool {
        let now = self.node.0.env.now();
        for job in self.jobs.extract_if(.., |job| now >= job.deadline) {
            queue::refuse(&self.node, job, Reason::Unavailable);
        }
        if self.jobs.is_empty() {
            self.end();
        }
        !self.jobs.is_empty()
    }

    /// Releases all locks, and begins the next attempt with the same age and claims.
    fn begin_again(&mut self) {
        self.note_late_grants();
        self.release();
        // Otherwise this round would go on making the next homes take over, and the other rounds the first ones.
        self.avoided.clear();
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
        if let Some(name) = self.queue.take() {
            queue::leave(&self.node, name);
        }
    }

    fn end(&mut self) {
        self.note_late_grants();
        self.release();
        self.leave_queue();
        self.node.0.rounds.mailboxes.borrow_mut().remove(&self.owner.round);
    }

    /// Drops the mail for this attempt, and notes the shards that have granted it something.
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

    /// The time at which commands run: none before a primary has looked at a value.
    fn now_ms(&self) -> u64 {
        self.node.reading_ms().max(self.attempt.now_ms)
    }
}

/// After so many runs with wrong guesses, a script waits for the lock of each new key.
const GUESSING_RUNS_MAX: usize = 3;
/// How long a round tries again while a command is briefly unavailable, and how long it pauses each time.
const UNAVAILABLE_RETRY: Duration = Duration::from_secs(3);
const UNAVAILABLE_PAUSE: Duration = Duration::from_millis(50);
