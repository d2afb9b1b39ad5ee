//! Runs the commands of a round, and reads the keys that they turn out to need.

use super::records::Records;
use crate::strict::Strict;
use crate::transact::executor::thread;
use crate::transact::executor::thread::Call;
use crate::transact::{GUESSING_EXECUTIONS_MAX, conditions, empty_grant, execute_on_shard};
use bytes::Bytes;
use gramme_commands::round::{Conditions, Executed, Outcome, Outside, Program};
use gramme_commands::script::KillSwitch;
use gramme_core::Key;
use gramme_core::bucket::Mode;
use gramme_wire::pubsub::Subject;
use gramme_wire::transact::{Grant, Read};
use gramme_wire::{Failure, Reason};
use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Why a round has no result.
pub(super) enum Unfinished {
    /// The scripts at these positions keep discovering keys that are not in memory, so they must wait for them on a thread.
    Searching(Vec<usize>),
    Failed(Reason),
}

/// Runs the programs on the shard. An undeclared key that is not in memory is assumed to be missing, and if it is not, they run again.
pub(super) async fn on_shard(
    node: &Strict,
    records: &mut Records<'_>,
    programs: &[&Program],
) -> Result<Executed, Unfinished> {
    let conditions = prepare(node, records, programs, false).await?;
    let mut executions = 0;
    loop {
        let executed =
            execute_on_shard(node, programs, &records.locks, &conditions, &mut Guesses { node, records })
                .await;
        if confirm(records, &executed).await? {
            return Ok(executed);
        }
        executions += 1;
        let is_searching = |&position: &usize| matches!(&executed.outcomes[position], Outcome::Finished(finished) if finished.has_new_keys);
        let searching: Vec<usize> = (0..programs.len()).filter(is_searching).collect();
        if executions >= GUESSING_EXECUTIONS_MAX && !searching.is_empty() {
            return Err(Unfinished::Searching(searching));
        }
    }
}

/// Runs the programs on a thread of their own, which waits for each key that it needs. The shard goes on sending heartbeats meanwhile.
pub(super) async fn on_thread(
    node: &Strict,
    records: &mut Records<'_>,
    programs: &[&Program],
    kill_switch: Option<KillSwitch>,
) -> Result<Executed, Unfinished> {
    let conditions = prepare(node, records, programs, true).await?;
    let slot = match node.env.thread_slots() {
        Some(slots) => slots.acquire_owned().await.ok().map(Arc::new),
        None => None,
    };
    loop {
        let mut calls = thread::spawn(
            node,
            programs,
            records.locks.clone(),
            conditions.clone(),
            true,
            slot.clone(),
            kill_switch.clone(),
        );
        let executed = loop {
            match thread::next_call(node, &mut calls).await {
                Some(Call::Done(executed)) => break *executed,
                Some(Call::Subscribers(subject, channel, reply)) => {
                    _ = reply.send(node.env.subscribers(subject, &channel))
                }
                Some(Call::Lock(key, reply)) => {
                    records.load(&[&key]).await.map_err(Unfinished::Failed)?;
                    _ = reply.send(records.locks[&key].grant.clone());
                }
                None => return Err(Unfinished::Failed(Reason::Overloaded)),
            }
        };
        if confirm(records, &executed).await? {
            return Ok(executed);
        }
    }
}

/// Reads the declared keys.
async fn prepare(
    node: &Strict,
    records: &mut Records<'_>,
    programs: &[&Program],
    is_on_thread: bool,
) -> Result<Conditions, Unfinished> {
    let declared: Vec<&Key> =
        programs.iter().flat_map(|program| program.keys()).map(|(key, _)| key).collect();
    let has_scripts = programs.iter().any(|program| program.may_use_any_key());
    let read_values = LazyCell::new(|| {
        let keys = programs.iter().flat_map(|program| program.keys());
        BTreeSet::from_iter(keys.filter(|(_, read)| *read == Read::Value).map(|(key, _)| key))
    });
    records
        .load_for(&declared, |key| has_scripts || read_values.contains(key))
        .await
        .map_err(Unfinished::Failed)?;
    let mut conditions = conditions(node, programs, records.now_ms, is_on_thread);
    conditions.settings.values_mut().for_each(|settings| settings.mode = Mode::Lww);
    Ok(conditions)
}

/// Reads the other keys that the commands have used, and returns whether their result stands.
async fn confirm(records: &mut Records<'_>, executed: &Executed) -> Result<bool, Unfinished> {
    let used: Vec<&Key> = executed.looked_up.keys().chain(&executed.unchecked).collect();
    records.load(&used).await.map_err(Unfinished::Failed)?;
    let is_as_guessed = |key: &&Key| {
        let (locked, guess) = (&records.locks[*key], executed.looked_up.get(*key));
        let is_right = |grant: &Grant| {
            guess.is_none_or(|guess| guess.value.is_none() && grant.value.is_none() || guess.tag == grant.tag)
        };
        locked.grant.as_ref().is_ok_and(is_right)
            && !executed.changes.get(*key).is_some_and(|change| locked.may_refuse(change))
    };
    Ok(used.iter().all(is_as_guessed))
}

struct Guesses<'g> {
    node: &'g Strict,
    records: &'g Records<'g>,
}

impl Outside for Guesses<'_> {
    fn look_up(&mut self, key: &Key) -> Result<Grant, Box<Failure>> {
        Ok(self.records.peek(key).unwrap_or_else(empty_grant))
    }

    fn subscribers(&mut self, subject: Subject, channel: &Bytes) -> u64 {
        self.node.env.subscribers(subject, channel)
    }
}
