//! Which keyspace notifications each command causes, as in Redis 7.2. A new command that writes needs a line in [`Rule::for_command`].
//!
//! A rule compares the command's keys before and after it runs. The same comparison yields the `new` event, and the `del` event for a
//! collection that has lost its last element.

use crate::table::Entry;
use crate::types::strings::expires_and_reads;
use crate::{Action, Expiry};
use bytes::Bytes;
use gramme_core::notifications::Event::{self, *};
use gramme_wire::resp::Reply;

/// How the events of a command follow from what it does to its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// The command causes no events, or only those that it [raises](crate::Draft::raise) itself.
    Silent,
    /// The command only reads.
    Reads,
    /// Each key that the command writes gets this event.
    Writes(Event),
    /// Like `Writes`, but a missing key also causes a `keymiss` event.
    ReadsAndWrites(Event),
    /// The key gets this event if it exists, even if nothing changes.
    Touches(Event),
    Set {
        expires: bool,
        reads: bool,
    },
    /// MSETEX with a TTL, whose events come in another order than those of SET.
    ExpireAndSet,
    /// The command deletes keys, or changes their TTL.
    Lifetime {
        reads: bool,
    },
    /// The key at this position is replaced with the command's result, or deleted if the result is empty. The other keys are read.
    Stores(usize, Event),
    Sadd,
    Smove,
    Lmove {
        pop: Event,
        push: Event,
    },
    Rename,
    Copy,
}

/// What a command has done to one of its keys.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Effect {
    pub(crate) is_written: bool,
    /// How many elements the key had before, and has now; `None` if it has no value.
    pub(crate) before: Option<usize>,
    pub(crate) after: Option<usize>,
    pub(crate) expires: bool,
}

impl Rule {
    /// Returns the rule for a command. `args` must be valid, and `action` must be the result of parsing them.
    pub(crate) fn for_command(entry: &Entry, args: &[Bytes], action: &Action) -> Rule {
        use Rule::{Lifetime, ReadsAndWrites, Stores, Writes};
        match action {
            Action::Get => return Rule::Reads,
            Action::Set(_, expiry) => {
                return Rule::Set { expires: *expiry != Expiry::ByBucket, reads: false };
            }
            _ => {}
        }
        let is = |position: usize, word: &str| args[position].eq_ignore_ascii_case(word.as_bytes());
        // Whether `word` follows the keys whose count is at `position`.
        let follows_keys = |position: usize, word: &str| {
            crate::numbers::integer(&args[position])
                .is_ok_and(|count| is(position + 1 + count as usize, word))
        };
        let either = |is_first, first, second| if is_first { first } else { second };
        match entry.name {
            "set" => {
                let (expires, reads) = expires_and_reads(&args[3..]);
                Rule::Set { expires, reads }
            }
            "msetex" if expires_and_reads(&args[2 + 2 * entry.keys_among(args).count()..]).0 => {
                Rule::ExpireAndSet
            }
            "setnx" | "mset" | "msetnx" | "msetex" => Writes(Set),
            "getset" => ReadsAndWrites(Set),
            "append" => Writes(Append),
            "setrange" => Writes(Setrange),
            "incr" | "decr" | "incrby" | "decrby" => Writes(Incrby),
            "incrbyfloat" => Writes(Incrbyfloat),
            "bitop" => Stores(0, Set),
            "pfadd" => Writes(Pfadd),
            "pfmerge" => Stores(0, Pfadd),

            "del" | "unlink" | "expire" | "pexpire" | "expireat" | "pexpireat" | "persist" => {
                Lifetime { reads: false }
            }
            "delex" => Lifetime { reads: args.len() > 2 },
            "getdel" | "getex" => Lifetime { reads: true },
            "rename" | "renamenx" => Rule::Rename,
            "copy" => Rule::Copy,
            "restore" => Stores(0, Restore),
            "sort" => Stores(1, Sortstore),
            "object" | "memory" => Rule::Silent,

            "hset" | "hmset" | "hsetnx" => Writes(Hset),
            "hdel" | "hgetdel" => Writes(Hdel),
            "hincrby" => Writes(Hincrby),
            "hincrbyfloat" => Writes(Hincrbyfloat),

            "sadd" => Rule::Sadd,
            "srem" => Writes(Srem),
            "spop" => Writes(Spop),
            "smove" => Rule::Smove,
            "sinterstore" => Stores(0, Sinterstore),
            "sunionstore" => Stores(0, Sunionstore),
            "sdiffstore" => Stores(0, Sdiffstore),

            // These raise their own events: they write a score or a bit even if it has not changed, so a write does not imply an event.
            "zadd" | "zincrby" | "geoadd" | "setbit" | "bitfield" => Rule::Silent,
            "zrem" => Writes(Zrem),
            "zpopmin" | "bzpopmin" => Writes(Zpopmin),
            "zpopmax" | "bzpopmax" => Writes(Zpopmax),
            "zmpop" => Writes(either(follows_keys(1, "min"), Zpopmin, Zpopmax)),
            "bzmpop" => Writes(either(follows_keys(2, "min"), Zpopmin, Zpopmax)),
            "zremrangebyrank" => Writes(Zremrangebyrank),
            "zremrangebyscore" => Writes(Zremrangebyscore),
            "zremrangebylex" => Writes(Zremrangebylex),
            "zrangestore" => Stores(0, Zrangestore),
            "zunionstore" => Stores(0, Zunionstore),
            "zinterstore" => Stores(0, Zinterstore),
            "zdiffstore" => Stores(0, Zdiffstore),
            "geosearchstore" => Stores(0, Geosearchstore),
            "georadius" | "georadiusbymember" => Stores(1, Georadiusstore),

            "lpush" | "lpushx" => Writes(Lpush),
            "rpush" | "rpushx" => Writes(Rpush),
            "lpop" | "blpop" => Writes(Lpop),
            "rpop" | "brpop" => Writes(Rpop),
            "lmpop" => Writes(either(follows_keys(1, "left"), Lpop, Rpop)),
            "blmpop" => Writes(either(follows_keys(2, "left"), Lpop, Rpop)),
            "lset" => Writes(Lset),
            "linsert" => Writes(Linsert),
            "lrem" => Writes(Lrem),
            "ltrim" => Rule::Touches(Ltrim),
            "rpoplpush" | "brpoplpush" => Rule::Lmove { pop: Rpop, push: Lpush },
            "lmove" | "blmove" => Rule::Lmove {
                pop: either(is(3, "left"), Lpop, Rpop),
                push: either(is(4, "left"), Lpush, Rpush),
            },

            "xadd" => Writes(Xadd),
            "xtrim" => Writes(Xtrim),
            "xdel" => Writes(Xdel),
            "xsetid" => Writes(Xsetid),
            "xgroup" if is(1, "create") => Writes(XgroupCreate),
            "xgroup" if is(1, "setid") => Writes(XgroupSetid),
            "xgroup" if is(1, "destroy") => Writes(XgroupDestroy),
            "xgroup" if is(1, "createconsumer") => Writes(XgroupCreateconsumer),
            "xgroup" if is(1, "delconsumer") => Writes(XgroupDelconsumer),

            _ if entry.writes() => Rule::Silent,
            _ => Rule::Reads,
        }
    }

    /// Whether the command reads the key at this position, so that a missing key is a miss.
    pub(crate) fn reads(self, position: usize) -> bool {
        match self {
            Rule::Reads | Rule::ReadsAndWrites(_) => true,
            Rule::Set { reads, .. } | Rule::Lifetime { reads } => reads,
            Rule::Stores(destination, _) => position != destination,
            Rule::Copy => position == 0,
            _ => false,
        }
    }

    /// Returns the events for the key at `position`, except `keymiss`. `raised` has those that the command raised itself.
    pub(crate) fn events(
        self,
        position: usize,
        effect: Effect,
        raised: &[Event],
        reply: &Reply,
    ) -> Vec<Event> {
        let Effect { is_written, before, after, expires } = effect;
        let is_touched =
            matches!(self, Rule::Touches(_)) && before.is_some() && !matches!(reply, Reply::Error(_));
        if !is_written && !is_touched && raised.is_empty() {
            return Vec::new();
        }
        let own: &[Event] = match (self, position) {
            (Rule::Silent | Rule::Reads, _) => &[],
            // PFADD also writes when no register has changed.
            (Rule::Writes(Pfadd), _) if *reply == Reply::Integer(0) => &[],
            (Rule::Writes(event) | Rule::ReadsAndWrites(event) | Rule::Touches(event), _) => &[event],
            (Rule::Set { .. } | Rule::ExpireAndSet, _) if after.is_none() => {
                return before.is_none().then_some(New).into_iter().chain([Set, Expire, Expired]).collect();
            }
            (Rule::Set { expires: true, .. }, _) => &[Set, Expire],
            (Rule::Set { .. }, _) => &[Set],
            (Rule::ExpireAndSet, _) => &[Expire, Set],
            (Rule::Lifetime { .. } | Rule::Stores(..), _) if after.is_none() => &[],
            (Rule::Lifetime { .. }, _) => &[if expires { Expire } else { Persist }],
            (Rule::Stores(_, event), _) => &[event],
            (Rule::Smove, 0) => &[Srem],
            (Rule::Sadd | Rule::Smove, _) if after == before => &[],
            (Rule::Sadd | Rule::Smove, _) => &[Sadd],
            // The list is its own destination.
            (Rule::Lmove { pop, push }, 0) if after == before => &[push, pop],
            (Rule::Lmove { pop, .. }, 0) => &[pop],
            (Rule::Lmove { push, .. }, _) => &[push],
            (Rule::Rename, 0) => return vec![RenameFrom],
            (Rule::Rename, _) => return vec![New, RenameTo],
            (Rule::Copy, _) => return vec![New, CopyTo],
        };
        // With a time that has passed, HSETEX creates a hash and deletes it again.
        let has_existed = before.is_some() || after.is_some() || raised.contains(&Hset);
        let new = (has_existed && before.is_none()).then_some(New);
        let deleted = (has_existed && after.is_none()).then_some(Del);
        new.into_iter().chain(own.iter().chain(raised).copied()).chain(deleted).collect()
    }
}
