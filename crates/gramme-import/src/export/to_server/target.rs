//! The database of a Redis server to which an export writes.

use super::ledger::Tie;
use crate::export::redis::RedisValue;
use crate::import::redis::Address;
use crate::import::redis::source::{RespReply, Source};
use bytes::Bytes;
use gramme_cli::failure::Failure;
use gramme_rdb::Dialect;
use std::fmt;

pub(super) struct Target {
    address: Address,
    database: usize,
    server: Source,
    /// False after an error, and while a reply is outstanding.
    pub(super) is_connected: bool,
    /// What is known of the server on this connection.
    is_valkey: bool,
    has_short_back_references: Option<bool>,
}

pub(super) struct Write<'w> {
    pub(super) key: &'w Bytes,
    pub(super) value: &'w RedisValue,
    pub(super) replaces: bool,
}

/// Why the server has not taken a key.
pub(super) enum NotWritten {
    ForeignKey,
    FieldTtls,
    Refused(String),
}

impl fmt::Display for NotWritten {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NotWritten::ForeignKey => f.write_str(
                "the server has a key of this name that the export has not written: delete it there",
            ),
            NotWritten::FieldTtls => {
                f.write_str("its fields have TTLs, which need Redis 7.4 or Valkey 9: upgrade the server")
            }
            NotWritten::Refused(error) => write!(f, "the server refuses its value ({error})"),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the database {} of {}", self.database, self.server.name)
    }
}

impl Target {
    pub(super) async fn connect(address: Address, database: usize) -> Result<Target, Failure> {
        let server = Source::connect(&address).await?;
        let mut target = Target {
            address,
            database,
            server,
            is_connected: true,
            is_valkey: false,
            has_short_back_references: None,
        };
        target.prepare().await?;
        Ok(target)
    }

    pub(super) async fn reconnect_if_lost(&mut self) -> Result<(), Failure> {
        if !self.is_connected {
            // The user may interrupt this, so the old connection is replaced only by one that is ready.
            *self = Target::connect(self.address.clone(), self.database).await?;
        }
        Ok(())
    }

    async fn prepare(&mut self) -> Result<(), Failure> {
        let name = self.server.name.clone();
        // A node of Gramme may belong to the source, or to a region that is linked to it. Emptying its database would destroy the bucket.
        if let RespReply::List(commands) = self.request(&[b"COMMAND", b"INFO", b"GRAMME.GET"]).await?
            && matches!(commands[..], [RespReply::List(_)])
        {
            return Err(Failure::failed(format!(
                "{name} is a node of Gramme: name a Redis server, or copy between clusters with --format entries"
            )));
        }
        if !self.server.select(self.database).await? {
            return Err(Failure::failed(format!(
                "{name} has no database {}: name another, as in redis://HOST:PORT/0",
                self.database
            )));
        }
        self.is_valkey = self.info_field("valkey_version").await?.is_some();
        Ok(())
    }

    pub(super) async fn tie(&mut self, bucket: &str) -> Result<Tie, Failure> {
        let run_id = self.info_field("run_id").await?.unwrap_or_default();
        Ok(Tie { bucket: bucket.to_owned(), target: self.to_string(), run_id })
    }

    async fn info_field(&mut self, name: &str) -> Result<Option<String>, Failure> {
        let info = self.pipeline(&[vec!["INFO".into(), "server".into()]]).await?.remove(0).text();
        let info = String::from_utf8_lossy(info.as_deref().unwrap_or_default());
        Ok(info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::to_owned))
    }

    pub(super) async fn is_empty(&mut self) -> Result<bool, Failure> {
        Ok(self.request(&[b"DBSIZE"]).await? == RespReply::Number(0))
    }

    /// Returns the next names, and advances `position`, which is `None` at the end. A scan leaves out the keys that have expired.
    pub(super) async fn scan(&mut self, position: &mut Option<Bytes>) -> Result<Option<Vec<Bytes>>, Failure> {
        let Some(cursor) = position.take() else { return Ok(None) };
        let reply = self.request(&[b"SCAN", &cursor, b"COUNT", b"10000"]).await?;
        let RespReply::List(parts) = &reply else { return Err(self.refusal(&reply, b"SCAN")) };
        let [RespReply::Text(next), names] = &parts[..] else { return Err(self.refusal(&reply, b"SCAN")) };
        *position = Some(next.clone()).filter(|next| next != "0");
        names.clone().texts().map(Some).ok_or_else(|| self.refusal(&reply, b"SCAN"))
    }

    pub(super) async fn unlink(&mut self, keys: &[Bytes]) -> Result<(), Failure> {
        self.run_all(&Vec::from_iter(keys.iter().map(|key| vec!["UNLINK".into(), key.clone()])))
            .await
            .map(drop)
    }

    /// Returns the writes that the server has not taken.
    pub(super) async fn write<'w>(
        &mut self,
        writes: &'w [Write<'w>],
    ) -> Result<Vec<(&'w Write<'w>, NotWritten)>, Failure> {
        if self.has_short_back_references.is_none()
            && writes.iter().any(|write| Dialect::has_disputed_length(&write.value.content))
        {
            self.has_short_back_references = Some(self.probe_back_references().await?);
        }
        let has_short_back_references = self.has_short_back_references == Some(true);
        let dialect = Dialect { has_short_back_references, is_valkey: self.is_valkey };
        let restore = |Write { key, value, replaces }: &Write<'_>| {
            let at_ms = value.expires_ms.unwrap_or(0).to_string();
            let payload = gramme_rdb::dump_in(dialect, &value.content);
            let words = ["RESTORE".into(), (*key).clone(), at_ms.into(), payload, "ABSTTL".into()];
            Vec::from_iter(words.into_iter().chain(replaces.then(|| "REPLACE".into())))
        };
        let (replies, mut refused) =
            (self.pipeline(&Vec::from_iter(writes.iter().map(restore))).await?, Vec::new());
        for (write, reply) in writes.iter().zip(&replies) {
            let reason = match reply.error() {
                None => continue,
                Some(error) if error.starts_with("BUSYKEY") => NotWritten::ForeignKey,
                Some(error) if !error.contains("payload") && !error.contains("Bad data format") => {
                    return Err(self.refusal(reply, b"RESTORE"));
                }
                Some(_) if write.value.field_expiry_ms().is_some() => NotWritten::FieldTtls,
                Some(error) => NotWritten::Refused(error.to_owned()),
            };
            refused.push((write, reason));
        }
        Ok(refused)
    }

    /// Lets the server encode a stream, which nobody else sees.
    async fn probe_back_references(&mut self) -> Result<bool, Failure> {
        let key = Bytes::from(format!("gramme-probe-{:032x}", fastrand::u128(..)));
        let commands = [
            vec!["MULTI".into()],
            vec!["XADD".into(), key.clone(), "1-1".into(), "value".into(), Dialect::PROBE.into()],
            vec!["DUMP".into(), key.clone()],
            vec!["UNLINK".into(), key],
            vec!["EXEC".into()],
        ];
        let reply = self.run_all(&commands).await?.remove(commands.len() - 1);
        let payload = reply.clone().list().and_then(|replies| replies.into_iter().nth(1)?.text());
        payload
            .and_then(|payload| Dialect::is_short_in(&payload))
            .ok_or_else(|| self.refusal(&reply, b"DUMP"))
    }

    pub(super) async fn request(&mut self, command: &[&[u8]]) -> Result<RespReply, Failure> {
        let command = command.iter().map(|part| Bytes::copy_from_slice(part)).collect();
        Ok(self.run_all(&[command]).await?.remove(0))
    }

    /// Sends commands of which none may fail.
    pub(super) async fn run_all(&mut self, commands: &[Vec<Bytes>]) -> Result<Vec<RespReply>, Failure> {
        let replies = self.pipeline(commands).await?;
        match commands.iter().zip(&replies).find(|(_, reply)| reply.error().is_some()) {
            Some((command, reply)) => Err(self.refusal(reply, &command[0])),
            None => Ok(replies),
        }
    }

    async fn pipeline(&mut self, commands: &[Vec<Bytes>]) -> Result<Vec<RespReply>, Failure> {
        let commands =
            Vec::from_iter(commands.iter().map(|command| command.iter().map(|part| &part[..]).collect()));
        self.is_connected = false;
        let replies = self.server.connection.exchange(&commands).await;
        self.is_connected = replies.is_ok();
        replies.map_err(|error| {
            Failure::failed(format!("the connection to {} was lost ({error})", self.server.name))
        })
    }

    fn refusal(&self, reply: &RespReply, command: &[u8]) -> Failure {
        let advice = match reply.error().and_then(|error| error.split(' ').next()) {
            Some("OOM") => "raise its maxmemory, and export again",
            Some("READONLY") => "name the primary",
            Some("NOPERM") => "the copy needs a user who may read and write all keys",
            Some("BUSY" | "LOADING" | "MISCONF" | "NOREPLICAS") => "export again when it takes writes",
            _ => "the copy needs a single Redis 7.0 or later",
        };
        let what = reply.describe_unexpected(&String::from_utf8_lossy(command));
        Failure::failed(format!("{}: {what}: {advice}", self.server.name))
    }
}
