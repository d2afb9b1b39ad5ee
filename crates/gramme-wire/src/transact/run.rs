//! A run, which is what a door submits to an executor as one unit, and its replies.

use super::{Receipt, Waits};
use crate::resp::Reply;
use bytes::Bytes;
use gramme_core::bucket::{BUCKETS_OF_DATABASES, Level};
use gramme_core::collection::Kind;
use gramme_core::limits::DRAFT_BYTES_MAX;
use gramme_core::{Dot, Key};
use std::sync::Arc;

/// A command, a MULTI block, or consecutive commands of a pipeline.
#[derive(Clone, Debug, PartialEq)]
pub struct Run {
    pub commands: Vec<Command>,
    /// Whether the commands are atomic. Otherwise each succeeds or fails separately.
    pub is_multi: bool,
    pub watched: Vec<Watched>,
    /// R and W; `None` uses the bucket's default.
    pub r: Option<Level>,
    pub w: Option<Level>,
    /// The seed for the commands' random choices, chosen by the door.
    pub seed: u64,
    /// The size limit for the replies, and for the writes.
    pub buffer_bytes_max: u64,
    /// How much of that limit is already used by the replies to the transaction's other commands.
    pub replied_bytes: u64,
    /// Whether the only command is a blocking pop, whose elements must be restored if they cannot be delivered.
    pub is_blocking: bool,
    /// Whether the client wants a trace of the steps.
    pub explain: bool,
    /// Whether one of the client's last few runs [has taken](Ran::has_taken) an element, which it may now push elsewhere despite a quota.
    pub follows_take: bool,
}

/// A command whose permissions the door has checked.
#[derive(Clone, Debug, PartialEq)]
pub struct Command {
    /// The database number, below [`gramme_core::limits::DATABASES`].
    pub database: u8,
    /// The command's name and arguments; never empty.
    pub words: Arc<[Bytes]>,
    /// The source of the script that EVALSHA names. Without it, the executor must already have the script in its cache.
    pub script: Option<Bytes>,
    /// Whether a script may use only the keys that it declares.
    pub declared_only: bool,
    /// Whether a script may publish. This covers all channels or none.
    pub may_publish: bool,
    /// The door's replies to a script's queries, such as SCAN.
    pub query_replies: Vec<(Bytes, Reply)>,
}

/// What a client saw of a key that it watches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watched {
    pub key: Key,
    pub has_value: bool,
    /// The tag of the record; `None` if it has no siblings.
    pub tag: Option<u64>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Ran {
    /// One for each command that has run, in order.
    pub replies: Vec<Reply>,
    pub end: End,
    /// The steps of the round, if the client wants them.
    pub steps: Vec<String>,
    /// The writes of these commands, for WAIT.
    pub receipts: Vec<Receipt>,
    /// Those of the writes that other regions must confirm before the door replies.
    pub unconfirmed: Vec<(Key, Dot)>,
    /// Whether the writes may include those of other runs.
    pub is_shared: bool,
    /// Whether the commands have taken an element out of a collection, in a bucket with a quota.
    pub has_taken: bool,
    /// Where the time at the executor has gone, if the run was slow there.
    pub waits: Option<Waits>,
    /// The keys that the commands have deleted from buckets with `audit=deletes`.
    pub deleted: Vec<Deleted>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deleted {
    pub key: Key,
    /// The name of the command, as the executor has got it; `EXEC` for a transaction.
    pub command: Bytes,
}

/// Why the run stopped. If some commands did not run, the door may send those again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    Complete,
    /// A watched key has changed.
    Aborted,
    /// The rest of a pipeline needs another round.
    Paused,
    /// The executor lacks the text of a script.
    NeedsScripts,
    /// The script at this position needs the door's reply to a query.
    NeedsQuery(u32, Bytes),
}

/// The elements (name and value) that are popped from a collection for a blocked client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Taken {
    pub key: Key,
    pub kind: Kind,
    pub elements: Vec<(Bytes, Bytes)>,
}

impl Taken {
    pub fn bytes(&self) -> usize {
        self.key.as_bytes().len()
            + self.elements.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
    }

    /// Copies the elements out of the buffer that they arrived in.
    pub fn detached(self) -> Taken {
        let copy = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
        let elements = self.elements.into_iter().map(|(name, value)| (copy(name), copy(value))).collect();
        Taken { elements, ..self }
    }
}

impl Run {
    pub fn pipeline(commands: Vec<Command>) -> Run {
        Run {
            commands,
            is_multi: false,
            watched: Vec::new(),
            r: None,
            w: None,
            seed: 0,
            buffer_bytes_max: DRAFT_BYTES_MAX as u64,
            replied_bytes: 0,
            is_blocking: false,
            explain: false,
            follows_take: false,
        }
    }

    pub fn multi(commands: Vec<Command>, watched: Vec<Watched>) -> Run {
        Run { is_multi: true, watched, ..Run::pipeline(commands) }
    }

    /// Returns how many words the commands have, and how many bytes.
    pub fn size(&self) -> (usize, usize) {
        let words = self.commands.iter().flat_map(|command| command.words.iter());
        words.fold((0, 0), |(count, bytes), word| (count + 1, bytes + word.len()))
    }
}

impl Command {
    pub fn new(database: u8, words: Vec<Bytes>) -> Command {
        Command::sharing(database, words.into())
    }

    /// Like [`Command::new`], for words that the caller also keeps.
    pub fn sharing(database: u8, words: Arc<[Bytes]>) -> Command {
        Command {
            database,
            words,
            script: None,
            declared_only: false,
            may_publish: true,
            query_replies: Vec::new(),
        }
    }

    pub fn bucket(&self) -> &'static str {
        BUCKETS_OF_DATABASES[usize::from(self.database)]
    }
}

impl Ran {
    pub fn new(replies: Vec<Reply>, end: End) -> Ran {
        Ran {
            replies,
            end,
            steps: Vec::new(),
            receipts: Vec::new(),
            unconfirmed: Vec::new(),
            is_shared: false,
            has_taken: false,
            waits: None,
            deleted: Vec::new(),
        }
    }

    pub fn is_aborted(&self) -> bool {
        self.end == End::Aborted
    }
}

impl Watched {
    /// Returns whether the key has been written since WATCH, or its value has expired.
    pub fn differs_from(&self, now: &Watched) -> bool {
        // Homes remove a tombstone after a while. This does not count as a change.
        let is_forgotten = !self.has_value && now.tag.is_none();
        self != now && !is_forgotten
    }

    /// Encodes this state as one item of an executor's reply to WATCH.
    pub fn to_reply(&self) -> Reply {
        let tag = self.tag.map_or(Reply::Null, |tag| Reply::Integer(tag as i64));
        Reply::Array(vec![Reply::Boolean(self.has_value), tag])
    }

    /// Decodes an executor's reply to a WATCH of these keys. Returns `None` if the reply is an error.
    pub fn from_reply(keys: &[Key], reply: &Reply) -> Option<Vec<Watched>> {
        let Reply::Array(items) = reply else { return None };
        let parse_item = |(key, item): (&Key, &Reply)| {
            let Reply::Array(pair) = item else { return None };
            let [Reply::Boolean(has_value), tag] = &pair[..] else { return None };
            let tag = if let Reply::Integer(tag) = tag { Some(*tag as u64) } else { None };
            Some(Watched { key: key.clone(), has_value: *has_value, tag })
        };
        keys.iter()
            .zip(items)
            .map(parse_item)
            .collect::<Option<Vec<_>>>()
            .filter(|all| all.len() == keys.len())
    }
}
