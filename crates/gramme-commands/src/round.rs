//! Runs the commands of a round on the values that its executor has locked (`docs/rounds.md#rounds`).
//!
//! All runs of a round share one draft, so a hundred INCRs become one addition. A key that is not locked yet is looked up through
//! [`Outside`], where the executor guesses its value or waits for its lock. Nothing here has side effects, so the executor may discard the
//! result.

mod keys;
mod limits;
mod program;
mod put_back;
mod quota;
mod removed;
mod siblings;
mod strings;
mod values;

pub use keys::check_key_count;
pub use limits::{OMITTED_LENGTH, StoreLimits, collection_memory, collection_too_large};
pub use program::{Program, Route, route};
pub use put_back::{is_put_back, put_back_run};
pub use values::{Locked, Locks, Outside};

use crate::{Budget, Change, Draft, Exceeded, Interrupt, Replaces, command_seed, script};
use bytes::Bytes;
use gramme_core::bucket::{BUCKETS_OF_DATABASES, BucketSettings, Mode};
use gramme_core::limits::ROUND_OUTPUT_BYTES;
use gramme_core::notifications::{Event, Flags};
use gramme_core::{Key, Sibling};
use gramme_wire::pubsub::Subject;
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Deleted, End, Grant, Ran, Taken};
use gramme_wire::{Failure, Reason};
use limits::{Effect, Transition};
use program::Step;
use quota::Tally;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use values::Values;

/// What the commands of a round depend on, besides their keys.
#[derive(Clone)]
pub struct Conditions {
    /// The settings of each database that the commands use.
    pub settings: BTreeMap<u8, BucketSettings>,
    pub now_ms: u64,
    pub script_limits: script::Limits,
    /// How many elements a command may visit.
    pub visits_max: usize,
    /// Whether a command that exceeds these limits gets an error. Otherwise its outcome is [`Outcome::Slow`].
    pub are_limits_final: bool,
    /// Which keyspace notifications are enabled.
    pub notifications: Flags,
}

impl Conditions {
    fn settings_for(&self, key: &Key) -> &BucketSettings {
        let database = BUCKETS_OF_DATABASES.iter().position(|bucket| *bucket == key.bucket());
        &self.settings[&(database.expect("commands use only keys of databases") as u8)]
    }
}

/// The result of running all programs once.
#[derive(Default)]
pub struct Executed {
    /// One for each program.
    pub outcomes: Vec<Outcome>,
    pub changes: BTreeMap<Key, Change>,
    /// The keys of all transactions, meaning atomic groups of commands that use several keys and write at least one.
    pub transaction_keys: BTreeSet<Key>,
    /// The keys that were looked up through [`Outside`], with the results.
    pub looked_up: BTreeMap<Key, Grant>,
    /// The keys that were changed before they were locked, so that their limits are not checked yet.
    pub unchecked: BTreeSet<Key>,
    /// What scripts have published: channels and messages.
    pub messages: Vec<(Subject, Bytes, Bytes)>,
    /// The keyspace notifications of the changes; `None` if they are off. Those for unchanged keys are in `messages`.
    pub events: Option<BTreeMap<Key, Vec<Event>>>,
}

#[allow(clippy::large_enum_variant, reason = "nearly every program finishes")]
pub enum Outcome {
    Finished(Finished),
    /// The program must run in another round, usually because this one has reached its limit on replies and writes.
    Deferred,
    /// The program needs more time than the conditions allow. It has changed nothing.
    Slow,
}

pub struct Finished {
    pub result: Result<Ran, Box<Failure>>,
    /// The positions of the commands that have changed something. A MULTI is represented by its first command.
    pub writers: Vec<usize>,
    /// The elements that a blocking command pops.
    pub taken: Option<Taken>,
    /// Whether the program has used a key that was not locked.
    pub has_new_keys: bool,
    pub has_published: bool,
}

/// Runs the programs in order. Calls `pause` between two commands.
pub async fn execute(
    programs: &[&Program],
    locks: &Locks,
    conditions: &Conditions,
    outside: &mut dyn Outside,
    pause: impl AsyncFnMut(),
) -> Executed {
    if let Some(executed) = strings::execute(programs, locks, conditions) {
        return executed;
    }
    let values = Values::new(locks, outside);
    let mut source = &values;
    let mut draft = Draft::new(&mut source, conditions.now_ms, conditions.script_limits);
    draft.want_events(conditions.notifications);
    let mut round = Round {
        draft,
        values: &values,
        conditions,
        pause,
        output_bytes: 0,
        transaction_keys: BTreeSet::new(),
    };
    let mut outcomes = Vec::with_capacity(programs.len());
    for program in programs {
        outcomes.push(round.run(program).await);
    }
    let Round { mut draft, transaction_keys, .. } = round;
    let (flags, mut events) = (conditions.notifications, draft.take_events());
    let (mut changes, mut messages) = draft.finish();
    if conditions.has_siblings() {
        let with_siblings = changes.iter_mut().filter(|(key, _)| conditions.keeps_siblings(key));
        with_siblings.for_each(|(_, change)| siblings::make_plain(change));
    }
    for (key, events) in events.extract_if(.., |key, _| !changes.contains_key(key)) {
        let notifications = events.into_iter().flat_map(|event| flags.messages(&key, event));
        messages.extend(notifications.map(|(channel, message)| (Subject::Channel, channel, message)));
    }
    let events = flags.is_on().then_some(events);
    let unchecked = changes.keys().filter(|key| !locks.contains_key(*key)).cloned().collect();
    Executed {
        outcomes,
        changes,
        transaction_keys,
        looked_up: values.into_looked_up(),
        unchecked,
        messages,
        events,
    }
}

struct Round<'r, 'v, P> {
    draft: Draft<'r>,
    values: &'r Values<'v>,
    conditions: &'r Conditions,
    pause: P,
    /// The size of the replies and writes so far.
    output_bytes: usize,
    transaction_keys: BTreeSet<Key>,
}

/// Why an atomic group of commands has changed nothing.
enum Stop {
    Failed(Box<Failure>),
    Ended(End),
    /// The commands must run in a later round.
    Deferred,
    Slow,
}

impl<P: AsyncFnMut()> Round<'_, '_, P> {
    async fn run(&mut self, program: &Program) -> Outcome {
        let (run, count) = (program.run(), program.steps.len());
        let (mut ran, mut writers) = (Ran::new(Vec::with_capacity(count), End::Complete), Vec::new());
        let before = self.blocked_on(program);
        let (mut failure, messages) = (None, self.draft.message_count());
        let (units, length) = if run.is_multi { (1, count) } else { (count, 1) };
        for position in 0..units {
            match self.run_atomically(program, position..position + length, &mut ran).await {
                Ok(has_written) => writers.extend(has_written.then_some(position)),
                Err(Stop::Failed(error)) if run.is_multi => failure = Some(error),
                Err(Stop::Failed(error)) => ran.replies.push(Reply::Failed(error)),
                Err(Stop::Slow) if position == 0 => return Outcome::Slow,
                Err(Stop::Deferred) if position == 0 => return Outcome::Deferred,
                Err(Stop::Slow | Stop::Deferred) => ran.end = End::Paused,
                Err(Stop::Ended(end)) => ran.end = end,
            }
            if ran.end != End::Complete {
                break;
            }
        }
        if program.is_truncated && ran.end == End::Complete {
            ran.end = End::Paused;
        }
        let (taken, has_new_keys) = (self.taken(before), self.values.take_has_new_keys(program));
        let has_published = self.draft.message_count() > messages;
        Outcome::Finished(Finished {
            result: failure.map_or(Ok(ran), Err),
            writers,
            taken,
            has_new_keys,
            has_published,
        })
    }

    /// Runs commands atomically, and appends their replies. Returns whether they have changed something.
    async fn run_atomically(
        &mut self,
        program: &Program,
        positions: Range<usize>,
        Ran { replies, has_taken, deleted, .. }: &mut Ran,
    ) -> Result<bool, Stop> {
        if self.output_bytes > ROUND_OUTPUT_BYTES || !self.values.begin(program.is_blind_set(positions.start))
        {
            return Err(Stop::Deferred);
        }
        let (run, replied) = (program.run(), replies.len());
        let budget = Budget::new(run.buffer_bytes_max as usize, run.replied_bytes as usize);
        self.draft.begin_with_budget(budget.with_visits_max(self.conditions.visits_max));
        if self.conditions.has_siblings() {
            self.draft.forget_reads(|key| self.conditions.keeps_siblings(key));
            // A client that watches a key has read it.
            let watched = run.watched.iter().map(|watched| &watched.key);
            let declared: BTreeSet<&Key> =
                program.steps[positions.clone()].iter().flat_map(Step::keys).collect();
            watched.filter(|key| declared.contains(key)).for_each(|key| _ = self.draft.load(key));
            self.values.take_failure();
        }
        let mut result = self.check_watched(program);
        for position in positions.clone() {
            if result.is_err() {
                break;
            }
            result = self.run_step(program, position).map(|reply| replies.push(reply));
            (self.pause)().await;
        }
        // Scripts and flushes change keys that no door has counted.
        let count = check_key_count(self.draft.changed_count(), run.buffer_bytes_max as usize);
        let result = result.and(count.map_err(Stop::Failed));
        if let Err(stop) = result.and_then(|()| self.check_changes(program, has_taken)) {
            self.draft.undo();
            replies.truncate(replied);
            return Err(stop);
        }
        self.output_bytes += self.draft.budget.replied() + self.draft.pending_bytes();
        // A command such as EXPIRE copies a collection's pending edits, so that it can be undone. Counting those copies as output bounds
        // this quadratic work.
        self.output_bytes += self.draft.take_copied_edits() * COPIED_EDIT_BYTES;
        let written = self.draft.changed_since_checkpoint().count();
        let declared = || program.steps[positions.clone()].iter().flat_map(Step::keys);
        let changed = || self.draft.changed_since_checkpoint().map(|(key, _)| key);
        if changed().next().is_some_and(|first| written > 1 || declared().any(|key| key != first)) {
            self.transaction_keys.extend(changed().chain(declared()).cloned());
        }
        if written > 0 && self.conditions.settings.values().any(|settings| settings.audits_deletes) {
            let name = if run.is_multi { b"EXEC" } else { &run.commands[positions.start].words[0][..] };
            let command = Bytes::copy_from_slice(name);
            deleted.extend(
                self.audited_deletes().map(|key| Deleted { key: key.clone(), command: command.clone() }),
            );
        }
        let has_written = written > 0 || self.draft.has_published_since_checkpoint();
        self.draft.keep_changes();
        Ok(has_written)
    }

    fn run_step(&mut self, program: &Program, position: usize) -> Result<Reply, Stop> {
        let (run, draft) = (program.run(), &mut self.draft);
        let reply = match &program.steps[position] {
            Step::Refused(reply) => reply.clone(),
            Step::Watch(keys) => {
                let states =
                    keys.iter().map(|key| Ok(self.values.watched(key, self.conditions.now_ms)?.to_reply()));
                Reply::Array(states.collect::<Result<_, _>>().map_err(Stop::Failed)?)
            }
            Step::Keys(command) => {
                let sent = &run.commands[position];
                draft.ttl_ms = self.conditions.settings[&sent.database].ttl_ms;
                draft.query_replies.clone_from(&sent.query_replies);
                draft.may_publish = sent.may_publish;
                draft.run(command, command_seed(run.seed, position))
            }
        };
        let (interrupt, exceeded) = (draft.take_interrupt(), draft.budget.exceeded());
        if let Some(failure) = self.values.take_failure() {
            return Err(Stop::Failed(failure));
        }
        match (interrupt, exceeded) {
            (Some(Interrupt::NeedsQuery(query)), _) => {
                Err(Stop::Ended(End::NeedsQuery(position as u32, query)))
            }
            (Some(Interrupt::Failed(reason)), _) => Err(Stop::Failed(Box::new(Failure::invalid(reason)))),
            (Some(Interrupt::ScriptLimit), _) | (_, Some(Exceeded::Visits(_)))
                if !self.conditions.are_limits_final =>
            {
                Err(Stop::Slow)
            }
            (_, Some(limit)) => Err(Stop::Failed(Box::new(Failure::invalid(limit)))),
            _ => Ok(reply),
        }
    }

    fn check_watched(&self, program: &Program) -> Result<(), Stop> {
        for watched in &program.run().watched {
            let current = self.values.watched(&watched.key, self.conditions.now_ms).map_err(Stop::Failed)?;
            if watched.differs_from(&current)
                || self.draft.change_of(&watched.key).is_some_and(|change| !change.is_no_op)
            {
                return Err(Stop::Ended(End::Aborted));
            }
        }
        Ok(())
    }

    /// Refuses all changes since the checkpoint if a primary would refuse any of them. Otherwise the commit would store only the rest, and
    /// break atomicity. Keeps [`Ran::has_taken`] up to date.
    fn check_changes(&self, program: &Program, has_taken: &mut bool) -> Result<(), Stop> {
        let refuse = |reason| Stop::Failed(Box::new(Failure::not_applied(reason)));
        let transition = |key, change| {
            if self.conditions.keeps_siblings(key) && siblings::adds_sibling(change) {
                return Transition { before: None, change, adds_sibling: true };
            }
            Transition { before: self.value_at_checkpoint(key), change, adds_sibling: false }
        };
        let effect = LazyCell::new(|| {
            let changes = self.draft.changed_since_checkpoint();
            match changes.map(|(key, change)| transition(key, change).growth()).sum::<i64>() {
                ..=0 => Effect::Moves,
                _ => Effect::Grows,
            }
        });
        // A quota concerns the sum of a bucket's changes, so that data can still move between its keys.
        let mut tallies: BTreeMap<&str, Tally> = BTreeMap::new();
        let puts_back = is_put_back(program.run());
        for (key, change) in self.draft.changed_since_checkpoint() {
            let settings = self.conditions.settings_for(key);
            if settings.mode == Mode::Siblings {
                // A round writes each key once, so the earlier write would not become a sibling.
                if self.draft.change_at_checkpoint(key).is_some() {
                    return Err(Stop::Deferred);
                }
                siblings::check(change).map_err(refuse)?;
            }
            if !puts_back {
                change.check_size(settings.value_bytes_max).map_err(refuse)?;
            }
            if settings.require_context && change.replaces == Replaces::Anything && change.edits.is_none() {
                return Err(refuse(Reason::ContextRequired));
            }
            let locked = self.values.lock_for_change(key).map_err(Stop::Failed)?;
            if let Some(locked) = locked.filter(|locked| locked.may_refuse(change)) {
                let effect = if puts_back { Effect::PutsBack } else { *effect };
                locked.admit(&transition(key, change), effect).map_err(refuse)?;
            }
            if settings.quota().is_set() && !puts_back {
                let (current, limits) = (self.value_at_checkpoint(key), locked.map(|locked| &locked.limits));
                let tally = tallies.entry(key.bucket()).or_default();
                tally.add(&transition(key, change), current, limits, self.conditions.now_ms);
            }
        }
        let follows_take = *has_taken || program.run().follows_take;
        tallies.iter().try_for_each(|(bucket, tally)| tally.check(bucket, follows_take)).map_err(refuse)?;
        *has_taken |= tallies.values().any(|tally| tally.takes);
        Ok(())
    }

    /// Returns the value that a locked key had before the present group of commands.
    fn value_at_checkpoint(&self, key: &Key) -> Option<&Sibling> {
        let earlier = self.draft.change_at_checkpoint(key).map(|earlier| &earlier.sibling);
        earlier.or_else(|| self.values.locked_value(key))
    }
}

/// How many bytes of a round's output each copied edit is counted as.
const COPIED_EDIT_BYTES: usize = 16;

#[cfg(test)]
mod tests;
