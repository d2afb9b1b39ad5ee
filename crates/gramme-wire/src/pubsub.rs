//! Messages that nodes exchange on behalf of Redis clients: pub/sub, delivery of blocking pops, the script cache, and changes of cached
//! keys. Operators' questions about requests travel with them. Byte table: `docs/format/wire.md`.

use crate::frame::{Kind, WireError};
use crate::outgoing::{FrameWriter, Outgoing};
use bytes::Bytes;
use gramme_core::codec::Reader;
use gramme_core::{Dot, Incarnation, Key};

/// What a client subscribes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// A channel: SUBSCRIBE and PUBLISH.
    Channel = 0,
    /// All channels whose names match a pattern: PSUBSCRIBE.
    Pattern = 1,
    /// A shard channel of Redis Cluster: SSUBSCRIBE and SPUBLISH.
    ShardChannel = 2,
}

/// A message between nodes on behalf of Redis clients. A reply echoes the `number` of its request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PubSub {
    /// A client has published a message. The receiver delivers it to its own subscribers, and replies `Received`.
    Publish {
        number: u64,
        subject: Subject,
        channel: Bytes,
        message: Bytes,
    },
    /// How many clients got the message.
    Received {
        number: u64,
        clients: u64,
    },
    /// Requests the subscriber counts of these names. The reply is `Subscribed`.
    Count {
        number: u64,
        subject: Subject,
        names: Vec<Bytes>,
    },
    /// Requests the names that match a pattern and have subscribers. The reply is `Subscribed`.
    List {
        number: u64,
        subject: Subject,
        pattern: Bytes,
    },
    /// Names, each with its number of subscribers.
    Subscribed {
        number: u64,
        names: Vec<(Bytes, u64)>,
    },
    /// A client has sent SCRIPT LOAD. The reply is `Received`.
    LoadScript {
        number: u64,
        flushed_ms: u64,
        source: Bytes,
    },
    /// A client has sent SCRIPT FLUSH at this time. The reply is `Received`. The other requests about scripts carry the time of the latest
    /// flush that their sender knows, for a receiver that has missed it.
    FlushScripts {
        number: u64,
        flushed_ms: u64,
    },
    /// Requests scripts that the sender lacks. The reply is `Scripts`.
    FindScripts {
        number: u64,
        flushed_ms: u64,
        names: Vec<Bytes>,
    },
    /// The sources of some of the requested scripts.
    Scripts {
        number: u64,
        sources: Vec<Bytes>,
    },
    /// Carries a digest of the sender's loaded scripts. If the receiver's digest differs, it sends a `LoadScript` for each of its own
    /// scripts.
    CompareScripts {
        number: u64,
        flushed_ms: u64,
        digest: u64,
    },
    /// The sender publishes on this connection, and asks for `Interests`: now, and whenever they change.
    WatchInterests {
        number: u64,
    },
    /// A filter of the channels that the sender's clients may have subscribed to, with its version as `number`. The receiver need not send
    /// messages of other channels on this connection. The reply is `InterestsApplied`.
    Interests {
        number: u64,
        filter: Bytes,
    },
    /// The sender uses this version of the filter from now on.
    InterestsApplied {
        number: u64,
    },
    /// The sender's clients cache keys, so it asks which have changed. The reply is `Changes`, at once if there are any.
    PollChanges {
        number: u64,
        after: ChangeCursor,
    },
    /// The changes up to `next`. They follow the request's cursor without a gap if `next` has the same epoch.
    Changes {
        number: u64,
        next: ChangeCursor,
        changes: Vec<KeyChange>,
    },
    /// An operator's question about the requests of the receiver's clients, in JSON. The reply is `Answer`.
    Question {
        number: u64,
        json: Bytes,
    },
    Answer {
        number: u64,
        json: Bytes,
    },
}

/// A position in a node's list of recent changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChangeCursor {
    /// Differs whenever changes may have been skipped. 0 is no epoch.
    pub epoch: u64,
    pub position: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyChange {
    pub key: Key,
    /// The only write that the key now holds. Its number is 0 if there is none, or several.
    pub dot: Dot,
}

impl PubSub {
    /// Appends the message as one frame, sharing large values. `Err(TooLarge)` appends nothing.
    pub fn queue(&self, out: &mut Outgoing) -> Result<(), WireError> {
        out.put_frame(Kind::PubSub, |w| self.write(w))
    }

    fn write(&self, w: &mut FrameWriter<'_>) {
        match self {
            PubSub::Publish { number, subject, channel, message } => {
                begin(w, PUBLISH, *number);
                w.u8(*subject as u8);
                w.bytes(channel);
                w.bytes(message);
            }
            PubSub::Received { number, clients } => {
                begin(w, RECEIVED, *number);
                w.varint(*clients);
            }
            PubSub::Count { number, subject, names } => {
                begin(w, COUNT, *number);
                w.u8(*subject as u8);
                write_slices(w, names);
            }
            PubSub::List { number, subject, pattern } => {
                begin(w, LIST, *number);
                w.u8(*subject as u8);
                w.bytes(pattern);
            }
            PubSub::Subscribed { number, names } => {
                begin(w, SUBSCRIBED, *number);
                w.varint(names.len() as u64);
                for (name, clients) in names {
                    w.bytes(name);
                    w.varint(*clients);
                }
            }
            PubSub::LoadScript { number, flushed_ms, source } => {
                begin(w, LOAD_SCRIPT, *number);
                w.varint(*flushed_ms);
                w.bytes(source);
            }
            PubSub::FlushScripts { number, flushed_ms } => {
                begin(w, FLUSH_SCRIPTS, *number);
                w.varint(*flushed_ms);
            }
            PubSub::FindScripts { number, flushed_ms, names } => {
                begin(w, FIND_SCRIPTS, *number);
                w.varint(*flushed_ms);
                write_slices(w, names);
            }
            PubSub::Scripts { number, sources } => {
                begin(w, SCRIPTS, *number);
                write_slices(w, sources);
            }
            PubSub::CompareScripts { number, flushed_ms, digest } => {
                begin(w, COMPARE_SCRIPTS, *number);
                w.varint(*flushed_ms);
                w.u64(*digest);
            }
            PubSub::WatchInterests { number } => begin(w, WATCH_INTERESTS, *number),
            PubSub::Interests { number, filter } => {
                begin(w, INTERESTS, *number);
                w.bytes(filter);
            }
            PubSub::InterestsApplied { number } => begin(w, INTERESTS_APPLIED, *number),
            PubSub::PollChanges { number, after } => {
                begin(w, POLL_CHANGES, *number);
                write_cursor(w, *after);
            }
            PubSub::Changes { number, next, changes } => {
                begin(w, CHANGES, *number);
                write_cursor(w, *next);
                w.varint(changes.len() as u64);
                for KeyChange { key, dot } in changes {
                    w.slice(key.as_bytes());
                    w.u64(dot.incarnation.0);
                    w.varint(dot.n);
                }
            }
            PubSub::Question { number, json } => {
                begin(w, QUESTION, *number);
                w.bytes(json);
            }
            PubSub::Answer { number, json } => {
                begin(w, ANSWER, *number);
                w.bytes(json);
            }
        }
    }

    /// Decodes the body of a frame of kind [`Kind::PubSub`]. Names and messages are slices of the body. Ignores any bytes after the last
    /// field.
    pub fn decode(body: &Bytes) -> Result<PubSub, WireError> {
        let mut r = Reader::new(body);
        let (tag, number) = (r.u8()?, r.u64()?);
        Ok(match tag {
            PUBLISH => PubSub::Publish {
                number,
                subject: read_subject(&mut r)?,
                channel: r.bytes_of(body)?,
                message: r.bytes_of(body)?,
            },
            RECEIVED => PubSub::Received { number, clients: r.varint()? },
            COUNT => {
                let subject = read_subject(&mut r)?;
                PubSub::Count { number, subject, names: read_slices(&mut r, body)? }
            }
            LIST => PubSub::List { number, subject: read_subject(&mut r)?, pattern: r.bytes_of(body)? },
            SUBSCRIBED => {
                let count = r.count_of(2)?;
                let names = (0..count).map(|_| Ok((r.bytes_of(body)?, r.varint()?)));
                PubSub::Subscribed { number, names: names.collect::<Result<_, WireError>>()? }
            }
            LOAD_SCRIPT => PubSub::LoadScript { number, flushed_ms: r.varint()?, source: r.bytes_of(body)? },
            FLUSH_SCRIPTS => PubSub::FlushScripts { number, flushed_ms: r.varint()? },
            FIND_SCRIPTS => {
                PubSub::FindScripts { number, flushed_ms: r.varint()?, names: read_slices(&mut r, body)? }
            }
            SCRIPTS => PubSub::Scripts { number, sources: read_slices(&mut r, body)? },
            COMPARE_SCRIPTS => PubSub::CompareScripts { number, flushed_ms: r.varint()?, digest: r.u64()? },
            WATCH_INTERESTS => PubSub::WatchInterests { number },
            INTERESTS => PubSub::Interests { number, filter: r.bytes_of(body)? },
            INTERESTS_APPLIED => PubSub::InterestsApplied { number },
            POLL_CHANGES => PubSub::PollChanges { number, after: read_cursor(&mut r)? },
            CHANGES => {
                let (next, count) = (read_cursor(&mut r)?, r.count_of(10)?);
                let changes = (0..count).map(|_| {
                    let key = Key::from_joined(r.bytes_of(body)?).map_err(|_| WireError::Malformed)?;
                    Ok(KeyChange { key, dot: Dot::new(Incarnation(r.u64()?), r.varint()?) })
                });
                PubSub::Changes { number, next, changes: changes.collect::<Result<_, WireError>>()? }
            }
            QUESTION => PubSub::Question { number, json: r.bytes_of(body)? },
            ANSWER => PubSub::Answer { number, json: r.bytes_of(body)? },
            unknown => return Err(WireError::UnknownMessage(unknown)),
        })
    }
}

fn begin(w: &mut FrameWriter<'_>, tag: u8, number: u64) {
    w.u8(tag);
    w.u64(number);
}

fn write_cursor(w: &mut FrameWriter<'_>, cursor: ChangeCursor) {
    w.u64(cursor.epoch);
    w.varint(cursor.position);
}

fn read_cursor(r: &mut Reader<'_>) -> Result<ChangeCursor, WireError> {
    Ok(ChangeCursor { epoch: r.u64()?, position: r.varint()? })
}

fn write_slices(w: &mut FrameWriter<'_>, slices: &[Bytes]) {
    w.varint(slices.len() as u64);
    slices.iter().for_each(|slice| w.bytes(slice));
}

fn read_slices(r: &mut Reader<'_>, body: &Bytes) -> Result<Vec<Bytes>, WireError> {
    (0..r.count_of(1)?).map(|_| Ok(r.bytes_of(body)?)).collect()
}

fn read_subject(r: &mut Reader<'_>) -> Result<Subject, WireError> {
    let byte = r.u8()?;
    let all = [Subject::Channel, Subject::Pattern, Subject::ShardChannel];
    all.into_iter().find(|subject| *subject as u8 == byte).ok_or(WireError::Malformed)
}

const PUBLISH: u8 = 1;
const RECEIVED: u8 = 2;
const COUNT: u8 = 3;
const LIST: u8 = 4;
const SUBSCRIBED: u8 = 5;
// 6 and 7 are retired.
const LOAD_SCRIPT: u8 = 20;
const FLUSH_SCRIPTS: u8 = 21;
const FIND_SCRIPTS: u8 = 22;
const SCRIPTS: u8 = 23;
const COMPARE_SCRIPTS: u8 = 24;
const WATCH_INTERESTS: u8 = 25;
const INTERESTS: u8 = 26;
const INTERESTS_APPLIED: u8 = 27;
const POLL_CHANGES: u8 = 28;
const CHANGES: u8 = 29;
const QUESTION: u8 = 30;
const ANSWER: u8 = 31;
