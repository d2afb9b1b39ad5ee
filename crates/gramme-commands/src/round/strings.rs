//! Runs a round that consists only of GETs and plain SETs, as most pipelines do. None of them can fail, so it needs no draft and no undo.

use super::program::Step;
use super::{Conditions, Executed, Finished, Locks, Outcome, Program};
use crate::{Action, Change, Current, Replaces, get_reply, new_sibling};
use bytes::Bytes;
use gramme_core::limits::ROUND_OUTPUT_BYTES;
use gramme_core::{Content, Key};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{End, Ran};
use std::collections::BTreeMap;

/// The last SET of a key.
struct LastSet<'p> {
    value: &'p Bytes,
    ttl_ms: u64,
}

/// Returns `None` if any command is of another kind, or would be refused.
pub(super) fn execute(programs: &[&Program], locks: &Locks, conditions: &Conditions) -> Option<Executed> {
    if conditions.notifications.is_on()
        || conditions.has_siblings()
        || !programs.iter().all(|program| has_only_strings(program))
    {
        return None;
    }
    let (now_ms, mut output_bytes) = (conditions.now_ms, 0);
    let mut written: BTreeMap<&Key, LastSet<'_>> = BTreeMap::new();
    let mut outcomes = Vec::with_capacity(programs.len());
    for program in programs {
        let run = program.run();
        let (mut replies, mut writers) = (Vec::with_capacity(program.steps.len()), Vec::new());
        for (position, (step, sent)) in program.steps.iter().zip(&run.commands).enumerate() {
            let (key, action) = as_string_command(step)?;
            let locked = locks.get(key)?;
            let grant = locked.grant.as_ref().ok()?;
            let reply = match (action, written.get(key)) {
                (Action::Set(value, expiry), _) => {
                    let settings = conditions.settings.get(&sent.database)?;
                    let is_refused = grant.refusal.is_some()
                        || locked.limits.reached.is_set()
                        || settings.require_context
                        || value.len() as u64 > settings.value_bytes_max;
                    if is_refused || expiry.at(now_ms).is_some_and(|at| at <= now_ms) {
                        return None;
                    }
                    written.insert(
                        key,
                        LastSet { value, ttl_ms: expiry.ttl_ms(now_ms).unwrap_or(settings.ttl_ms) },
                    );
                    writers.push(position);
                    output_bytes += value.len();
                    Reply::Ok
                }
                _ if grant.lacks_majority => return None,
                (_, Some(last)) => Reply::Value(last.value.clone()),
                (_, None) => get_reply(Current::new(grant.value.as_ref(), now_ms)),
            };
            output_bytes += reply.size();
            replies.push(reply);
        }
        if output_bytes > ROUND_OUTPUT_BYTES.min(run.buffer_bytes_max as usize / 2) {
            return None;
        }
        let result = Ok(Ran::new(replies, End::Complete));
        outcomes.push(Outcome::Finished(Finished {
            result,
            writers,
            taken: None,
            has_new_keys: false,
            has_published: false,
        }));
    }
    let changes = written.into_iter().map(|(key, last)| (key.clone(), last.into_change(now_ms))).collect();
    Some(Executed { outcomes, changes, ..Executed::default() })
}

fn has_only_strings(program: &Program) -> bool {
    let run = program.run();
    !(run.is_multi || run.is_blocking || program.is_truncated)
        && run.watched.is_empty()
        && run.replied_bytes == 0
        && program.steps.iter().all(|step| as_string_command(step).is_some())
}

/// Returns the key and the action of a GET or a plain SET.
fn as_string_command(step: &Step) -> Option<(&Key, &Action)> {
    let Step::Keys(command) = step else { return None };
    match (&command.keys[..], &command.action, command.wants_strings) {
        ([Some(key)], Action::Get, true) | ([Some(key)], Action::Set(..), false) => {
            Some((key, &command.action))
        }
        _ => None,
    }
}

impl LastSet<'_> {
    /// The change is blind even if a GET came first, since the SET does not depend on it.
    fn into_change(self, now_ms: u64) -> Change {
        Change {
            sibling: new_sibling(Content::Value(self.value.clone()), now_ms, self.ttl_ms),
            replaces: Replaces::Anything,
            sum: None,
            edits: None,
            is_no_op: false,
        }
    }
}
