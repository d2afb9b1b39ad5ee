//! The command table: how each command is parsed and run, how COMMAND describes it, and what docs/redis.md says about it. A new command
//! needs a row in `table/rows.rs` and a function.

#[cfg(test)]
mod manual;
mod places;
mod refused;
mod rows;

use crate::Action;
use bytes::Bytes;
use gramme_core::gossip::user::Right;
use gramme_wire::resp::Reply;
use places::KeySpec;
use std::sync::LazyLock;

pub struct Entry {
    /// The name, in lower case.
    pub name: &'static str,
    /// The number of arguments, including the name. A negative number means at least that many.
    arity: i64,
    flags: &'static [&'static str],
    keys: KeySpec,
    /// The permissions that the command requires.
    pub needs: Needs,
    group: &'static str,
    since: &'static str,
    summary: &'static str,
    /// The differences from Redis; may be empty.
    differs: &'static str,
    pub run: Run,
}

/// The permissions that a command requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// None, beyond being authenticated.
    Nothing,
    Keys(&'static [Right]),
    Database(Right),
    All(Right),
    /// The permissions depend on the arguments, and the door checks them.
    Arguments,
}

/// Parses a command's arguments other than keys. The error is the reply for the client.
pub type Parse = fn(&[Bytes]) -> Result<Action, Reply>;

/// The ways in which commands run.
#[derive(Clone, Copy)]
pub enum Run {
    /// Runs on keys of the connection's database.
    Keys(Parse),
    /// Like `Keys`, but replies WRONGTYPE if a key holds a collection.
    Strings(Parse),
    /// Runs a script, which names its keys among its arguments.
    Script,
    /// Runs at the door, because the command concerns the connection, the node or a whole database.
    Door,
}

/// Returns all commands, sorted by name.
pub fn all() -> &'static [&'static Entry] {
    static SORTED: LazyLock<Vec<&'static Entry>> = LazyLock::new(|| {
        let mut all: Vec<&Entry> = rows::ROWS.iter().collect();
        all.sort_unstable_by_key(|entry| entry.name);
        all
    });
    &SORTED
}

/// Returns the command with this name, in upper or lower case.
pub fn find(name: &[u8]) -> Option<&'static Entry> {
    position(name).map(|position| all()[position])
}

/// Returns the position of a command in [`all`].
pub fn position(name: &[u8]) -> Option<usize> {
    /// The first eight bytes of each name, in the order of [`all`]. Searching these numbers touches little memory.
    static PREFIXES: LazyLock<Vec<u64>> =
        LazyLock::new(|| all().iter().map(|entry| prefix(entry.name.as_bytes())).collect());
    let wanted = prefix(name);
    let first = PREFIXES.partition_point(|&other| other < wanted);
    let mut candidates = (first..PREFIXES.len()).take_while(|&position| PREFIXES[position] == wanted);
    candidates.find(|&position| all()[position].name.as_bytes().eq_ignore_ascii_case(name))
}

fn prefix(name: &[u8]) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| name.get(at).map_or(0, u8::to_ascii_lowercase)))
}

/// Returns what to use instead of a Redis command that Gramme does not support.
pub fn alternative_to(name: &str) -> Option<&'static str> {
    let named = |names: &&str| names.split(' ').any(|one| one.eq_ignore_ascii_case(name));
    refused::REFUSED.iter().find(|(names, _)| named(names)).map(|(_, instead)| *instead)
}

impl Entry {
    /// Returns whether the command accepts this many arguments.
    pub fn accepts_arity(&self, args: usize) -> bool {
        let args = args as i64;
        if self.arity < 0 { args >= -self.arity } else { args == self.arity }
    }

    /// Returns whether a client may use the command before it has authenticated.
    pub fn needs_no_auth(&self) -> bool {
        self.flags.contains(&"no_auth")
    }

    /// Returns whether the arguments may hold a password, which no log may show.
    pub fn may_hold_password(&self) -> bool {
        self.needs_no_auth() || matches!(self.name, "acl" | "config")
    }

    /// Returns whether Redis would put the command into this category.
    pub fn is_in_category(&self, category: &str) -> bool {
        match category {
            "read" => self.flags.contains(&"readonly"),
            "write" => self.writes(),
            "fast" => self.flags.contains(&"fast"),
            "slow" => !self.flags.contains(&"fast"),
            "keyspace" => self.group == "generic",
            "transaction" => self.group == "transactions",
            "sortedset" => self.group == "sorted-set",
            group => self.group == group,
        }
    }

    /// Returns whether the command may change stored data.
    pub fn writes(&self) -> bool {
        self.flags.contains(&"write")
    }

    /// Returns whether a key may have no value after the command. One that needs memory can only empty the source of a move, or store an
    /// empty result. A stream stays when it is empty.
    pub fn may_delete(&self) -> bool {
        let only_adds = self.flags.contains(&"denyoom")
            && matches!(self.keys, KeySpec::At(1, 1, 1) | KeySpec::At(1, -1, 2));
        self.writes() && !only_adds && self.group != "stream"
    }

    /// Returns whether the command only reads or deletes, so that an invalid key counts as missing and is not an error.
    pub fn reads_or_deletes(&self) -> bool {
        self.flags.contains(&"readonly") || matches!(self.name, "del" | "unlink")
    }

    pub fn has_keys(&self) -> bool {
        self.keys != KeySpec::NoKeys
    }

    /// Returns whether the command uses the database of its connection.
    pub fn needs_database(&self) -> bool {
        self.has_keys()
            || matches!(self.run, Run::Script)
            || matches!(self.group, "generic" | "gramme") && !self.name.starts_with("wait")
            || matches!(self.name, "dbsize" | "flushdb" | "exec")
    }

    /// Returns whether the command lists, counts or deletes all keys of a database.
    pub fn spans_database(&self) -> bool {
        matches!(self.name, "keys" | "scan" | "randomkey" | "dbsize" | "flushdb" | "flushall")
    }

    /// Returns whether the command is refused between MULTI and EXEC.
    pub fn is_refused_in_multi(&self) -> bool {
        self.flags.contains(&"no_multi")
    }

    /// Returns the arguments that are keys, in their order.
    pub fn keys_among<'a>(&self, args: &'a [Bytes]) -> impl Iterator<Item = &'a Bytes> {
        self.keys.among(args)
    }

    /// Returns the description that COMMAND and COMMAND INFO give.
    pub fn info_reply(&self) -> Reply {
        let (first, last, step) = self.keys.first_last_step();
        let flags = self.flags.iter().map(|&flag| Reply::Simple(flag)).collect();
        Reply::Array(vec![
            Reply::Text(self.name.into()),
            Reply::Integer(self.arity),
            Reply::Set(flags),
            Reply::Integer(first),
            Reply::Integer(last),
            Reply::Integer(step),
            Reply::Set(Vec::new()),
            Reply::Array(Vec::new()),
            Reply::Array(Vec::new()),
            Reply::Array(Vec::new()),
        ])
    }

    /// Returns the description that COMMAND DOCS gives. Fields that Redis does not have come last.
    pub fn docs_reply(&self) -> (Reply, Reply) {
        let pair = |name: &str, value: &str| (Reply::Text(name.into()), Reply::Text(value.into()));
        let mut docs =
            vec![pair("summary", self.summary), pair("since", self.since), pair("group", self.group)];
        if !self.differs.is_empty() {
            docs.push(pair("differs", self.differs));
        }
        (Reply::Text(self.name.into()), Reply::Map(docs))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: only DEL and its like had an audit line when their outcome was unknown.
    #[test]
    fn scripts_moves_pops_and_stores_may_delete_a_key() {
        let may_delete = |name: &&str| find(name.as_bytes()).expect("a command").may_delete();
        let deleting =
            ["del", "gramme.del", "evalsha", "rename", "blpop", "lmove", "hdel", "expire", "zinterstore"];
        assert!(deleting.iter().all(may_delete));
        assert!(!["get", "eval_ro", "set", "mset", "hset", "rpush", "xack"].iter().any(may_delete));
    }
}
