//! Reads keys from one server. Every key gets a result, so no error reply is lost.

use super::copy::{self, Value};
use super::keyspace::FieldTtls;
use super::report::Difference;
use super::source::{Command, RespReply, Source};
use super::stream;
use super::topology::Redirect;
use bytes::Bytes;
use gramme_cli::clock::now_ms;
use gramme_cli::failure::Failure;
use gramme_core::record::Content;

/// Why a key has no value.
pub(super) enum Missing {
    Gone,
    Redirected(Redirect),
    Failed(String),
}

impl Missing {
    fn unexpected(reply: &RespReply, command: &[u8]) -> Missing {
        match reply.error().and_then(Redirect::parse) {
            Some(redirect) => Missing::Redirected(redirect),
            None => Missing::Failed(reply.describe_unexpected(&String::from_utf8_lossy(command))),
        }
    }
}

/// A key whose type is known, and supported by Gramme.
pub(super) struct TypedKey {
    pub(super) key: Bytes,
    kind: Bytes,
    /// The key's memory usage on the server, or why it is unknown.
    pub(super) size: Result<i64, String>,
}

impl TypedKey {
    /// Reads the content and the TTL in one transaction, since the key may change in between.
    fn transaction(&self) -> Vec<Command<'_>> {
        let mut commands = vec![vec![&b"MULTI"[..]], vec![b"PTTL", &self.key]];
        commands.extend(copy::read_command(&self.kind, &self.key));
        if self.kind == "stream" {
            commands.push(vec![b"XINFO", b"STREAM", &self.key]);
        }
        commands.push(vec![b"EXEC"]);
        commands
    }

    /// Interprets the reply to EXEC.
    fn value(&self, exec: RespReply, read_ms: u64) -> Result<Value, Missing> {
        let replies = match exec {
            RespReply::List(replies) => replies,
            RespReply::TooLarge => return Err(Missing::Failed(copy::TOO_LARGE.to_owned())),
            other => return Err(Missing::unexpected(&other, b"EXEC")),
        };
        let mut replies = replies.into_iter();
        let mut next = || replies.next().unwrap_or(RespReply::Null);
        let (ttl, content, info) = (next(), next(), next());
        let ttl_ms = match ttl.number() {
            Some(-1) => None,
            Some(ms @ 1..) => Some(ms.unsigned_abs()),
            // In its last millisecond, a key has a PTTL of 0 but still returns its value.
            Some(0 | -2) => return Err(Missing::Gone),
            _ => return Err(Missing::unexpected(&ttl, b"PTTL")),
        };
        match content.error() {
            Some(error) if error.starts_with("WRONGTYPE") => {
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
    pub(super) async fn inspect(
        &mut self,
        keys: &[Bytes],
    ) -> Result<Vec<Result<TypedKey, Missing>>, Failure> {
        let queries = |key| [vec![vec![&b"TYPE"[..], key]], vec![vec![b"MEMORY", b"USAGE", key]]];
        let groups: Vec<_> = keys.iter().flat_map(|key| queries(&key[..])).collect();
        let replies = self.send_groups(&groups).await?.concat();
        let typed = |(key, replies): (&Bytes, &[RespReply; 2])| {
            let kind = match &replies[0] {
                RespReply::Text(kind) if kind == "none" => return Err(Missing::Gone),
                RespReply::Text(kind) => kind.clone(),
                other => return Err(Missing::unexpected(other, b"TYPE")),
            };
            copy::check_type(&kind).map_err(Missing::Failed)?;
            let size = match &replies[1] {
                RespReply::Number(bytes) if *bytes > KEY_MEMORY_MAX => {
                    return Err(Missing::Failed(copy::TOO_LARGE.to_owned()));
                }
                RespReply::Number(bytes) => Ok(*bytes),
                // The key was deleted or moved after TYPE. The transaction will report that too.
                RespReply::Null => Ok(0),
                other if other.error().and_then(Redirect::parse).is_some() => Ok(0),
                other => Err(other.describe_unexpected("MEMORY USAGE")),
            };
            Ok(TypedKey { key: key.clone(), kind, size })
        };
        Ok(keys.iter().zip(replies.as_chunks().0).map(typed).collect())
    }

    /// Returns the value of each key, in order.
    pub(super) async fn read(&mut self, keys: &[TypedKey]) -> Result<Vec<Result<Value, Missing>>, Failure> {
        let transactions: Vec<_> = keys.iter().map(TypedKey::transaction).collect();
        let read_ms = now_ms();
        let all_replies = self.send_groups(&transactions).await?;
        let mut values = Vec::with_capacity(keys.len());
        for ((key, commands), mut replies) in keys.iter().zip(&transactions).zip(all_replies) {
            let exec = replies.pop().unwrap_or(RespReply::Null);
            values.push(match replies.iter().position(|reply| reply.error().is_some()) {
                Some(0) => return Err(self.source.fatal_reply(&replies[0], "MULTI")),
                Some(index) => Err(Missing::unexpected(&replies[index], commands[index][0])),
                None => key.value(exec, read_ms),
            });
        }
        self.add_groups(keys, &mut values).await?;
        if self.field_ttls != FieldTtls::Absent {
            self.find_field_ttls(keys, &mut values).await?;
        }
        Ok(values)
    }

    /// Rereads the streams that have consumer groups, with XINFO STREAM FULL, which returns a consistent view of entries and groups. A
    /// stream is imported without its groups if the server lacks that command, or if the total is too large.
    async fn add_groups(
        &mut self,
        keys: &[TypedKey],
        values: &mut [Result<Value, Missing>],
    ) -> Result<(), Failure> {
        for (key, value) in keys.iter().zip(values) {
            let Some(value) = value.as_mut().ok().filter(|value| value.losses == [Difference::Groups]) else {
                continue;
            };
            let command: Command<'_> = vec![b"XINFO", b"STREAM", &key.key, b"FULL", b"COUNT", b"0"];
            for info in self.send_groups(&[vec![command]]).await?.into_iter().flatten() {
                let entries = info.field("entries").cloned().unwrap_or(RespReply::Null);
                if let Ok(Some(content)) = copy::content(&key.kind, entries, &info) {
                    (value.content, value.losses) = (content, Vec::new());
                }
            }
        }
        Ok(())
    }

    /// Adds the TTLs of fields to the hashes.
    async fn find_field_ttls(
        &mut self,
        keys: &[TypedKey],
        values: &mut [Result<Value, Missing>],
    ) -> Result<(), Failure> {
        // For each HPEXPIRETIME: the index of its hash, the field count as text, and the fields.
        let mut queries: Vec<(usize, String, Vec<Bytes>)> = Vec::new();
        for (index, value) in values.iter().enumerate().filter(|(index, _)| keys[*index].kind == "hash") {
            if let Ok(Value { content: Content::Elements(hash), .. }) = value {
                let fields: Vec<Bytes> = hash.names().cloned().collect();
                queries.extend(
                    fields
                        .chunks(FIELDS_PER_COMMAND)
                        .map(|chunk| (index, chunk.len().to_string(), chunk.to_vec())),
                );
            }
        }
        let mut groups = Vec::new();
        for (index, count, fields) in &queries {
            let mut command: Command<'_> =
                vec![b"HPEXPIRETIME", &keys[*index].key, b"FIELDS", count.as_bytes()];
            command.extend(fields.iter().map(|field| &field[..]));
            groups.push(vec![command]);
        }
        let replies = self.send_groups(&groups).await?.into_iter().flatten();
        for ((index, _, fields), reply) in queries.iter().zip(replies) {
            match (&reply, &mut values[*index]) {
                (RespReply::List(ttls), Ok(value)) => {
                    // -1 means no TTL. A field that is gone by now (-2) counts as expired.
                    let expiry = |(field, time): (&Bytes, &RespReply)| {
                        Some((field.clone(), time.number().filter(|&at_ms| at_ms != -1)?.max(1) as u64))
                    };
                    copy::expire_fields(&mut value.content, fields.iter().zip(ttls).filter_map(expiry));
                }
                (RespReply::Error(error), _)
                    if self.field_ttls == FieldTtls::Unknown && error.contains("unknown command") =>
                {
                    // The server predates field TTLs.
                    self.field_ttls = FieldTtls::Absent;
                    break;
                }
                (_, value @ Ok(_)) => *value = Err(Missing::unexpected(&reply, b"HPEXPIRETIME")),
                (_, Err(_)) => {}
            }
        }
        Ok(())
    }

    /// Sends groups of commands in one pipeline, and returns each group's replies. A group is one command or one transaction, because that
    /// is how far one ASKING applies.
    async fn send_groups(&mut self, groups: &[Vec<Command<'_>>]) -> Result<Vec<Vec<RespReply>>, Failure> {
        let asking = self.is_asking.then(|| vec![&b"ASKING"[..]]);
        let commands: Vec<_> = groups.iter().flat_map(|group| asking.iter().chain(group).cloned()).collect();
        let mut replies = self.source.pipeline(&commands).await?.into_iter();
        let mut grouped = Vec::with_capacity(groups.len());
        for group in groups {
            if self.is_asking
                && let Some(refused @ RespReply::Error(_)) = replies.next()
            {
                return Err(self.source.fatal_reply(&refused, "ASKING"));
            }
            grouped.push(replies.by_ref().take(group.len()).collect());
        }
        Ok(grouped)
    }
}

/// Keys that use more memory than this on the server are not read.
const KEY_MEMORY_MAX: i64 = 1 << 29;
const FIELDS_PER_COMMAND: usize = 1000;
