//! Infers what a command did to its keys from its arguments and its reply. The checker for runs with faults reasons from these effects,
//! because it cannot assume any order.

use super::history::{Operation, Reply, Request};
use super::model::{LONG_TTL, integer};
use super::scripts::{Call, FOLLOWED_KEYS, Script};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Collection {
    List,
    Set,
    SortedSet,
    Hash,
    /// A stream, whose elements are the jobs that its consumer group has yet to finish.
    Stream,
    HyperLogLog,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change<'a> {
    /// Replaces the value of a string.
    Store(&'a str),
    Add(i64),
    /// Adds an element, a member or a field.
    Insert(Collection, &'a str),
    /// Removes this element, or an unknown one.
    Remove(Option<&'a str>),
    /// Deletes the key, lets it expire, or overwrites it with an unknown value.
    Clear,
    /// Deletes an unknown key whose name starts with the effect's `key`.
    ClearByPrefix,
}

pub(super) struct Effect<'a> {
    pub(super) operation: &'a Operation,
    pub(super) key: String,
    pub(super) change: Change<'a>,
    /// Whether a reply has confirmed the change. If not, it may have happened.
    pub(super) is_acknowledged: bool,
    /// Whether the change belongs to a MULTI or a script that writes several keys.
    pub(super) is_in_transaction: bool,
}

/// Returns the changes that an operation has made or may have made.
pub(super) fn effects(operation: &Operation) -> Vec<Effect<'_>> {
    let mut effects = Vec::new();
    let is_multi = matches!(&operation.request, Request::Multi { commands, .. } if commands.len() > 1);
    for (words, reply) in operation.commands_with_replies() {
        if matches!(reply, Reply::NotApplied | Reply::Error(_)) {
            continue;
        }
        let call = Script::called_by(words);
        let changes =
            call.as_ref().map_or_else(|| command_changes(words, reply), |call| script_changes(call, reply));
        let is_in_transaction = is_multi || changes.len() > 1;
        // The reply of `Script::Follow` does not say which key the script wrote.
        let is_certain = call.is_none_or(|call| call.script != Script::Follow);
        let is_acknowledged = is_certain && *reply != Reply::MaybeApplied;
        for (key, change) in changes {
            effects.push(Effect { operation, key, change, is_acknowledged, is_in_transaction });
        }
    }
    effects
}

fn command_changes<'a>(words: &'a [String], reply: &'a Reply) -> Vec<(String, Change<'a>)> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let changes = match (&words[..], reply) {
        (["SET" | "LPOP" | "RPOP" | "LMOVE", ..], Reply::Nil)
        | (
            ["SETNX" | "DEL" | "SADD" | "SREM" | "ZREM" | "LREM" | "DELEX" | "HSETEX", ..],
            Reply::Integer(0),
        ) => Vec::new(),
        // Such a field must be gone in the end.
        (&["HSETEX", _, "PX", ttl, ..], _) if ttl != LONG_TTL => Vec::new(),
        (&["HSETEX", key, .., field, _], _) => vec![(key, Change::Insert(Collection::Hash, field))],
        (&["GEOADD", key, .., member], _) => vec![(key, Change::Insert(Collection::SortedSet, member))],
        (&["DELEX", key, ..], _) => vec![(key, Change::Clear)],
        (&["SET", key, value, .., "PX", _], _) => vec![(key, Change::Store(value)), (key, Change::Clear)],
        (&["SET" | "SETNX" | "GETSET", key, value, ..], _) => vec![(key, Change::Store(value))],
        (["MSET", pairs @ ..] | ["MSETEX", _, pairs @ .., _, _], _) => {
            pairs.as_chunks().0.iter().map(|&[key, value]| (key, Change::Store(value))).collect()
        }
        (["DEL" | "RENAME", keys @ ..], _) => keys.iter().map(|&key| (key, Change::Clear)).collect(),
        (&["INCR", key], _) => vec![(key, Change::Add(1))],
        (&["INCRBY", key, amount], _) => vec![(key, Change::Add(integer(amount)))],
        (&["DECRBY", key, amount], _) => vec![(key, Change::Add(-integer(amount)))],
        (&["RPUSH" | "LPUSH", key, element], _) => vec![(key, Change::Insert(Collection::List, element))],
        (&["SADD", key, member], _) => vec![(key, Change::Insert(Collection::Set, member))],
        (&["ZADD", key, _, member], _) => vec![(key, Change::Insert(Collection::SortedSet, member))],
        (&["PFADD", key, element], _) => vec![(key, Change::Insert(Collection::HyperLogLog, element))],
        (&["HSET", key, field, _], _) => vec![(key, Change::Insert(Collection::Hash, field))],
        (&["LMOVE", from, to, ..], Reply::Text(element)) => {
            vec![(from, Change::Remove(Some(element))), (to, Change::Insert(Collection::List, element))]
        }
        (&["LMOVE", from, to, ..], _) => vec![(from, Change::Remove(None)), (to, Change::Clear)],
        (&["LPOP" | "RPOP", key], _) => vec![(key, Change::Remove(reply.texts().first().copied()))],
        (&["SREM" | "ZREM" | "LREM" | "HGETDEL", key, .., element], _) => {
            vec![(key, Change::Remove(Some(element)))]
        }
        _ => Vec::new(),
    };
    changes.into_iter().map(|(key, change)| (key.to_owned(), change)).collect()
}

fn script_changes<'a>(call: &Call<'a>, reply: &'a Reply) -> Vec<(String, Change<'a>)> {
    match (call.script, call.keys, call.args) {
        (Script::Transfer | Script::Unlock | Script::Extend, ..) if *reply == Reply::Integer(0) => Vec::new(),
        (Script::Transfer, [from, to], [amount]) => {
            vec![(from.clone(), Change::Add(-integer(amount))), (to.clone(), Change::Add(integer(amount)))]
        }
        (Script::Unlock | Script::Extend, [key], _) => vec![(key.clone(), Change::Clear)],
        (Script::TakeJob, [queue], [prefix]) if *reply != Reply::Nil => match reply.texts().first() {
            Some(id) => {
                vec![(queue.clone(), Change::Remove(Some(id))), (format!("{prefix}{id}"), Change::Clear)]
            }
            None => vec![(queue.clone(), Change::Remove(None)), (prefix.clone(), Change::ClearByPrefix)],
        },
        (Script::Follow, _, [prefix, value]) => {
            (0..FOLLOWED_KEYS).map(|index| (format!("{prefix}{index}"), Change::Store(value))).collect()
        }
        (Script::ReadThenSet, [_, target], [value, _]) => vec![(target.clone(), Change::Store(value))],
        (Script::AddToAll, keys, [member]) => {
            keys.iter().map(|key| (key.clone(), Change::Insert(Collection::Set, member))).collect()
        }
        (Script::Produce, [key], [job]) => vec![(key.clone(), Change::Insert(Collection::Stream, job))],
        (Script::Finish, [key], _) if *reply != Reply::Nil => {
            vec![(key.clone(), Change::Remove(reply.texts().first().copied()))]
        }
        (Script::Announce, [key], _) => vec![(key.clone(), Change::Add(1))],
        (Script::RenameFrom, [to], [from]) => {
            vec![(from.clone(), Change::Clear), (to.clone(), Change::Clear)]
        }
        _ => Vec::new(),
    }
}
