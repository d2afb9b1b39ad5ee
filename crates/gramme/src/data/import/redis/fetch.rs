//! Reads keys from one server. Every key gets a result, so no error reply is lost.

use super::copy::{self, Value};
use super::keyspace::FieldTtls;
use super::report::Difference;
use super::source::{Answer, Command, Source};
use super::stream;
use super::topology::Redirect;
use crate::support::clock::now_ms;
use crate::support::failure::Failure;
use bytes::Bytes;
use gramme_core::record::Content;

/// Why a key has no value.
pub(super) enum Missing {
    Gone,
    Redirected(Redirect),
    Failed(String),
}

impl Missing {
    fn unexpected(reply: &Answer, command: &[u8]) -> Missing {
        match reply.refusal().and_then(Redirect::parse) {
            Some(redirect) => Missing::Redirected(redirect),
            None => Missing::Failed(reply.complaint(&String::from_utf8_lossy(command))),
        }
    }
}

/// A key whose type is known, and supported by Gramme.
pub(super) struct Typed {
    pub(super) key: Bytes,
    kind: Bytes,
    /// The key's memory usage on the server, or why it is unknown.
    pub(super) size: Result<i64, String>,
}

impl Typed {
    /// Reads the content and the TTL in one transaction, since the key may change in between.
    fn transaction(&self) -> Vec<Command<'_>> {
        let mut commands = vec![vec![&b"MULTI"[..]], vec![b"PTTL", &self.key]];
        commands.extend(copy::reads(&self.kind, &self.key));
        if self.kind == "stream" {
            commands.push(vec![b"XINFO", b"STREAM", &self.key]);
        }
        commands.push(vec![b"EXEC"]);
        commands
    }

    /// Interprets the reply to EXEC.
    fn value(&self, exec: Answer, read_ms: u64) -> Result<Value, Missing> {
        let replies = match exec {
            Answer::List(replies) => replies,
            Answer::TooLarge => return Err(Missing::Failed(copy::TOO_LARGE.to_owned())),
            other => return Err(Missing::unexpected(&other, b"EXEC")),
        };
        let mut replies = replies.into_iter();
        let mut next = || replies.next().unwrap_or(Answer::Nothing);
        let (ttl, content, info) = (next(), next(), next());
        let ttl_ms = match ttl.number() {
            Some(-1) => None,
            Some(ms @ 1..) => Some(ms.unsigned_abs()),
            // In its last millisecond, a key has a PTTL of 0 but still returns its value.
            Some(0 | -2) => return Err(Missing::Gone),
            _ => return Err(Missing::unexpected(&ttl, b"PTTL")),
        };
        match content.refusal() {
            Some(why) if why.starts_with("WRONGTYPE") => {
                return Err(Missing::Failed("its type changed during the import: import again".to_owned()));
            }
            Some(_) => return Err(Missing::unexpected(&content, b"to read it")),
            None => {}
        }
        if self.kind == "stream" && info.field("last-generated-id").is_none() {
            return Err(Missing::unexpected(&info, b"XINFO"));
        }
        let content = copy::content(&self.kind, content, &info).map_err(Missing::Failed)?;
        let losses = Vec::from_iter(stream::omits_groups(&info).then_some(Difference::Groups));
        Ok(Value { content: content.ok_or(Missing::Gone)?, read_ms, ttl_ms, losses })
    }
}

/// Reads from one database of one server.
pub(super) struct Fetcher<'s> {
    pub(super) source: &'s mut Source,
    /// Whether to send ASKING, because the keys' slots are still migrating to this server.
    pub(super) is_asking: bool,
    pub(super) field_ttls: FieldTtls,
}

impl Fetcher<'_> {
    /// Returns the type and size of each key, in order.
    pub(super) async fn inspect(&mut self, keys: &[Bytes]) -> Result<Vec<Result<Typed, Missing>>, Failure> {
        let questions = |key| [vec![vec![&b"TYPE"[..], key]], vec![vec![b"MEMORY", b"USAGE", key]]];
        let groups: Vec<_> = keys.iter().flat_map(|key| questions(&key[..])).collect();
        let replies = self.ask_groups(&groups).await?.concat();
        let typed = |(key, replies): (&Bytes, &[Answer])| {
            let kind = match &replies[0] {
                Answer::Text(kind) if kind == "none" => return Err(Missing::Gone),
                Answer::Text(kind) => kind.clone(),
                other => return Err(Missing::unexpected(other, b"TYPE")),
            };
            copy::check_type(&kind).map_err(Missing::Failed)?;
            let size = match &replies[1] {
                Answer::Number(bytes) if *bytes > KEY_MEMORY_MAX => {
                    return Err(Missing::Failed(copy::TOO_LARGE.to_owned()));
                }
                Answer::Number(bytes) => Ok(*bytes),
                // The key was deleted or moved after TYPE. The transaction will report that too.
                Answer::Nothing => Ok(0),
                other if other.refusal().and_then(Redirect::parse).is_some() => Ok(0),
                other => Err(other.complaint("MEMORY USAGE")),
            };
            Ok(Typed { key: key.clone(), kind, size })
        };
        Ok(keys.iter().zip(replies.chunks_exact(2)).map(typed).collect())
    }

    /// Returns the value of each key, in order.
    pub(super) async fn read(&mut self, keys: &[Typed]) -> Result<Vec<Result<Value, Missing>>, Failure> {
        let transactions: Vec<_> = keys.iter().map(Typed::transaction).collect();
        let read_ms = now_ms();
        let all_replies = self.ask_groups(&transactions).await?;
        let mut values = Vec::with_capacity(keys.len());
        for ((key, commands), mut replies) in keys.iter().zip(&transactions).zip(all_replies) {
            let exec = replies.pop().unwrap_or(Answer::Nothing);
            values.push(match replies.iter().position(|reply| reply.refusal().is_some()) {
                Some(0) => return Err(self.source.cannot_go_on(&replies[0], "MULTI")),
                Some(at) => Err(Missing::unexpected(&replies[at], commands[at][0])),
                None => key.value(exec, read_ms),
            });
        }
        self.add_groups(keys, &mut values).await?;
        if self.field_ttls != FieldTtls::Absent {
            self.find_field_ttls(keys, &mut values).await?;
        }
        Ok(values)
    }

    /// Rereads the streams that have consumer groups, with one command that returns a consistent view of entries and groups. A stream is
    /// imported without its groups if the server lacks that command, or if the total is too large.
    async fn add_groups(
        &mut self,
        keys: &[Typed],
        values: &mut [Result<Value, Missing>],
    ) -> Result<(), Failure> {
        for (key, value) in keys.iter().zip(values) {
            let Some(value) = value.as_mut().ok().filter(|value| value.losses == [Difference::Groups]) else {
                continue;
            };
            let command: Command<'_> = vec![b"XINFO", b"STREAM", &key.key, b"FULL", b"COUNT", b"0"];
            for info in self.ask_groups(&[vec![command]]).await?.into_iter().flatten() {
                let entries = info.field("entries").cloned().unwrap_or(Answer::Nothing);
                if let Ok(Some(content)) = copy::content(&key.kind, entries, &info) {
                    (value.content, value.losses) = (content, Vec::new());
                }
            }
        }
        Ok(())
    }

    /// Marks the hashes that have fields with a TTL.
    async fn find_field_ttls(
        &mut self,
        keys: &[Typed],
        values: &mut [Result<Value, Missing>],
    ) -> Result<(), Failure> {
        // For each HPTTL: the index of its hash, the field count as text, and the fields.
        let mut questions: Vec<(usize, String, Vec<Bytes>)> = Vec::new();
        for (at, value) in values.iter().enumerate().filter(|(at, _)| keys[*at].kind == "hash") {
            if let Ok(Value { content: Content::Elements(hash), .. }) = value {
                let fields: Vec<Bytes> = hash.names().cloned().collect();
                questions.extend(
                    fields.chunks(FIELDS_PER_COMMAND).map(|some| (at, some.len().to_string(), some.to_vec())),
                );
            }
        }
        let mut groups = Vec::new();
        for (at, count, fields) in &questions {
            let mut command: Command<'_> = vec![b"HPTTL", &keys[*at].key, b"FIELDS", count.as_bytes()];
            command.extend(fields.iter().map(|field| &field[..]));
            groups.push(vec![command]);
        }
        let replies = self.ask_groups(&groups).await?.into_iter().flatten();
        for ((at, ..), reply) in questions.iter().zip(replies) {
            match (&reply, &mut values[*at]) {
                (Answer::List(ttls), Ok(value)) => {
                    // -1 means no TTL. A field that no longer exists (-2) may have had one.
                    let is_expiring = |ttl: &Answer| match ttl.number() {
                        Some(-1) => false,
                        Some(-2) => self.field_ttls == FieldTtls::Present,
                        _ => true,
                    };
                    if ttls.iter().any(is_expiring) {
                        value.losses = vec![Difference::FieldTtls];
                    }
                }
                (Answer::Refused(why), _)
                    if self.field_ttls == FieldTtls::Unknown && why.contains("unknown command") =>
                {
                    // The server predates field TTLs.
                    self.field_ttls = FieldTtls::Absent;
                    break;
                }
                (_, value @ Ok(_)) => *value = Err(Missing::unexpected(&reply, b"HPTTL")),
                (_, Err(_)) => {}
            }
        }
        Ok(())
    }

    /// Sends groups of commands in one pipeline, and returns each group's replies. A group is one command or one transaction, which is the
    /// scope of an ASKING.
    async fn ask_groups(&mut self, groups: &[Vec<Command<'_>>]) -> Result<Vec<Vec<Answer>>, Failure> {
        let asking = self.is_asking.then(|| vec![&b"ASKING"[..]]);
        let commands: Vec<_> = groups.iter().flat_map(|group| asking.iter().chain(group).cloned()).collect();
        let mut replies = self.source.ask_all(&commands).await?.into_iter();
        let mut grouped = Vec::with_capacity(groups.len());
        for group in groups {
            if self.is_asking
                && let Some(refused @ Answer::Refused(_)) = replies.next()
            {
                return Err(self.source.cannot_go_on(&refused, "ASKING"));
            }
            grouped.push(replies.by_ref().take(group.len()).collect());
        }
        Ok(grouped)
    }
}

/// Keys that use more memory than this on the server are not read.
const KEY_MEMORY_MAX: i64 = 1 << 29;
const FIELDS_PER_COMMAND: usize = 1000;
