//! `gramme export --to`: keeps a Redis server current from the change feed, and verifies the copy in the end.

use super::redis::{RedisValue, database_of};
use super::sink::Outcome;
use super::{Export, Totals};
use crate::feed::consumer::{Consumer, CursorFile};
use crate::import::redis::Address;
use crate::import::redis::source::{RespReply, Source};
use crate::rows::entry_values;
use bytes::Bytes;
use gramme_cli::clock::now_ms;
use gramme_cli::failure::Failure;
use gramme_cli::keys::readable;
use gramme_cli::output::{counted, remark};
use gramme_cli::progress::Progress;
use gramme_client::{Client, Entry, Event, FeedRequest, Listing};
use gramme_core::Content;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};

pub(super) async fn run(export: &Export, client: &Client, server: &str) -> Result<(), Failure> {
    let (began, address) = (Instant::now(), Address::parse(server)?);
    let mut copy = Copy { export, client, redis: Source::connect(&address).await?, remarks: 0 };
    copy.refuse_gramme().await?;
    let database = address.database.unwrap_or(database_of(&export.bucket));
    if !copy.redis.select(database).await? {
        return Err(Failure::failed(format!(
            "{} has no database {database}: name another, as in redis://HOST:PORT/0",
            copy.redis.name
        )));
    }
    let mut cursors = CursorFile::open(export.cursor.as_deref())?;
    // Nothing is deleted before it is certain that the feed can be read.
    client
        .feed(&export.bucket, FeedRequest { partitions: Some(Vec::new()), ..FeedRequest::default() })?
        .next()
        .await?;
    // An export that was interrupted before its first cursor may have left keys.
    if export.replace || !cursors.is_new() && cursors.is_empty() {
        copy.start_over(&mut cursors).await?;
    } else if cursors.is_new() && copy.request(&[b"DBSIZE"]).await? != RespReply::Number(0) {
        let name = &copy.redis.name;
        return Err(Failure::failed(format!(
            "the database {database} of {name} has keys: --replace deletes them, and --cursor continues an export"
        )));
    }
    cursors = copy.apply_feed(cursors, false).await?;
    if export.follow {
        (!export.json).then(|| {
            remark(
                "the copy has caught up, and follows: stop the writers, and then press Ctrl-C to verify it",
            )
        });
        cursors = copy.apply_feed(cursors, true).await?;
        tokio::select! {
            result = copy.finish(Some(cursors), began) => return result,
            _ = interrupted() => return Err(Failure::failed("interrupted before the copy was verified")),
        }
    }
    copy.finish(None, began).await
}

async fn interrupted() -> std::io::Result<()> {
    let mut terminated = signal(SignalKind::terminate())?;
    tokio::select! {
        result = tokio::signal::ctrl_c() => result,
        _ = terminated.recv() => Ok(()),
    }
}

struct Copy<'c> {
    export: &'c Export,
    client: &'c Client,
    redis: Source,
    /// How many keys were named as left out so far.
    remarks: usize,
}

impl Copy<'_> {
    /// Applies the feed until it has caught up or, if it `follows`, until a signal arrives.
    async fn apply_feed(&mut self, mut cursors: CursorFile, follows: bool) -> Result<CursorFile, Failure> {
        let request = FeedRequest { follow: follows, whole: true, ..FeedRequest::default() };
        let (mut progress, mut changes, mut bytes) =
            (Progress::begin(None, self.export.json || follows), 0, 0);
        let mut signal = std::pin::pin!(async {
            if follows { interrupted().await } else { std::future::pending().await }
        });
        loop {
            // The partitions of which the server may have keys. After a restart, that is any.
            let mut copied: Option<BTreeSet<u16>> = cursors.is_empty().then(BTreeSet::new);
            let mut consumer =
                Consumer::new(self.client, &self.export.bucket, request.clone(), cursors, self.export.json)?;
            let has_gap = loop {
                let batch = tokio::select! {
                    batch = consumer.next_batch() => batch?,
                    result = &mut signal => result.map(|()| None)?,
                };
                let Some(batch) = batch else { break false };
                if has_gap(&batch, &mut copied) {
                    break true;
                }
                self.apply(&batch).await?;
                consumer.save()?;
                changes += batch.iter().filter(|event| !matches!(event, Event::Reset { .. })).count() as u64;
                bytes +=
                    batch.iter().map(|event| crate::feed::consumer::line_of(event).len() as u64).sum::<u64>();
                progress.at(changes, bytes);
            };
            cursors = consumer.into_cursors();
            if !has_gap {
                progress.end();
                return Ok(cursors);
            }
            progress.remark(
                "the feed lacks some deletes, as after a flush or a long pause: the copy starts over",
            );
            self.start_over(&mut cursors).await?;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// A node of Gramme may belong to the source, or to a region that is linked to it. Emptying its database would destroy the bucket.
    async fn refuse_gramme(&mut self) -> Result<(), Failure> {
        match self.request(&[b"COMMAND", b"INFO", b"GRAMME.GET"]).await? {
            RespReply::List(commands) if matches!(commands[..], [RespReply::List(_)]) => {
                Err(Failure::failed(format!(
                    "{} is a node of Gramme: name a Redis server, or copy between clusters with --format entries",
                    self.redis.name
                )))
            }
            _ => Ok(()),
        }
    }

    async fn start_over(&mut self, cursors: &mut CursorFile) -> Result<(), Failure> {
        cursors.change(|saved| saved.clear())?;
        self.request(&[b"FLUSHDB"]).await.map(drop)
    }

    async fn apply(&mut self, batch: &[Event]) -> Result<(), Failure> {
        let mut commands: Vec<Vec<Bytes>> = Vec::new();
        for event in batch {
            match event {
                Event::Put { key, line, .. } => commands.push(match value_in(line) {
                    Ok(RedisValue { content, expires_ms, .. }) => {
                        let (at_ms, payload) =
                            (expires_ms.unwrap_or(0).to_string(), gramme_rdb::dump(&content));
                        vec![
                            "RESTORE".into(),
                            key.clone(),
                            at_ms.into(),
                            payload,
                            "REPLACE".into(),
                            "ABSTTL".into(),
                        ]
                    }
                    Err(_) => self.leave_out(key, "it has siblings, or a value that Redis cannot hold"),
                }),
                Event::Delete { key, .. } => commands.push(vec!["UNLINK".into(), key.clone()]),
                _ => {}
            }
        }
        while !commands.is_empty() {
            let (replies, sent) = (self.pipeline(&commands).await?, std::mem::take(&mut commands));
            for (command, reply) in sent.iter().zip(replies) {
                match reply.error() {
                    // An older server lacks the TTLs of fields.
                    Some(error) if error.contains("payload") => {
                        commands.push(self.leave_out(&command[1], error))
                    }
                    Some(_) => return Err(self.refusal(&reply, &command[0])),
                    None => {}
                }
            }
        }
        Ok(())
    }

    /// Names a key that the copy lacks, and returns the command that removes its outdated value.
    fn leave_out(&mut self, key: &Bytes, reason: &str) -> Vec<Bytes> {
        self.remarks += 1;
        if self.export.follow && !self.export.json && self.remarks <= REMARKS_MAX {
            remark(&format!("{} is left out: {reason}", readable(key)));
        }
        vec!["UNLINK".into(), key.clone()]
    }

    /// Applies the last changes, compares all keys, and reports the result.
    async fn finish(&mut self, cursors: Option<CursorFile>, began: Instant) -> Result<(), Failure> {
        if let Some(cursors) = cursors {
            self.apply_feed(cursors, false).await?;
        }
        (!self.export.json).then(|| remark("verifying the copy"));
        let (mut totals, mut progress, mut present) =
            (Totals::default(), Progress::begin(None, self.export.json), 0);
        let (mut list, mut page) =
            (self.client.list_exact(&self.export.bucket, Listing::default())?, Vec::new());
        let (mut page_bytes, mut has_more) = (0, true);
        while has_more {
            let entry = list.next().await?;
            has_more = entry.is_some();
            page_bytes += entry.as_ref().map_or(0, |entry| entry.line.len());
            page.extend(entry);
            if page_bytes >= COMPARED_BYTES_MAX || !has_more {
                totals.bytes += std::mem::take(&mut page_bytes) as u64;
                present += self.compare(&std::mem::take(&mut page), &mut totals).await?;
                progress.at(totals.keys, totals.bytes);
            }
        }
        progress.end();
        let extra = self.count_keys().await?.saturating_sub(present);
        self.export.report(&totals, began.elapsed());
        if extra > 0 {
            let keys = counted(extra, "key", "keys");
            return Err(Failure::failed(format!(
                "{} has {keys} that the bucket lacks: stop all writers, and export again with --replace",
                self.redis.name
            )));
        }
        self.export.check_equal(&totals)
    }

    /// Compares keys with their copies. Returns how many of them the server has.
    async fn compare(&mut self, entries: &[Entry], totals: &mut Totals) -> Result<u64, Failure> {
        let reads = |entry: &Entry| ["DUMP", "PEXPIRETIME"].map(|name| vec![name.into(), entry.key.clone()]);
        let replies = self.pipeline(&Vec::from_iter(entries.iter().flat_map(reads))).await?;
        if let Some(refused) = replies.iter().find(|reply| reply.error().is_some()) {
            return Err(self.refusal(refused, b"DUMP or PEXPIRETIME"));
        }
        for (entry, replies) in entries.iter().zip(replies.chunks_exact(2)) {
            let outcome =
                value_in(&entry.line).map(|value| match is_equal(&value, &replies[0], &replies[1]) {
                    true => value.outcome(),
                    false => Outcome::Refused(
                        "its copy is missing or differs: stop all writers, and export again".to_owned(),
                    ),
                });
            totals.keys += 1;
            totals.add(entry, outcome.unwrap_or_else(|outcome| outcome));
        }
        Ok(replies.iter().step_by(2).filter(|&payload| *payload != RespReply::Null).count() as u64)
    }

    /// Unlike DBSIZE, a scan leaves out the keys that have expired.
    async fn count_keys(&mut self) -> Result<u64, Failure> {
        let (mut cursor, mut count) = (Bytes::from("0"), 0);
        loop {
            let reply = self.request(&[b"SCAN", &cursor, b"COUNT", b"10000"]).await?;
            let RespReply::List(parts) = &reply else { return Err(self.refusal(&reply, b"SCAN")) };
            let [RespReply::Text(next), RespReply::List(keys)] = &parts[..] else {
                return Err(self.refusal(&reply, b"SCAN"));
            };
            (cursor, count) = (next.clone(), count + keys.len() as u64);
            if cursor == "0" {
                return Ok(count);
            }
        }
    }

    async fn request(&mut self, command: &[&[u8]]) -> Result<RespReply, Failure> {
        let reply = self
            .pipeline(&[command.iter().map(|part| Bytes::copy_from_slice(part)).collect()])
            .await?
            .remove(0);
        if reply.error().is_some() { Err(self.refusal(&reply, command[0])) } else { Ok(reply) }
    }

    async fn pipeline(&mut self, commands: &[Vec<Bytes>]) -> Result<Vec<RespReply>, Failure> {
        let commands =
            Vec::from_iter(commands.iter().map(|command| command.iter().map(|part| &part[..]).collect()));
        let replies = self.redis.connection.exchange(&commands).await;
        replies.map_err(|error| {
            Failure::failed(format!(
                "the connection to {} was lost: {error}; export again to continue",
                self.redis.name
            ))
        })
    }

    fn refusal(&self, reply: &RespReply, command: &[u8]) -> Failure {
        let what = reply.describe_unexpected(&String::from_utf8_lossy(command));
        Failure::failed(format!(
            "{}: {what}: the copy needs a single Redis 7.0 or later, and a user who may write all keys",
            self.redis.name
        ))
    }
}

/// Whether a batch resets a partition of which the server may have keys. `copied` has those partitions; `None` stands for all.
fn has_gap(batch: &[Event], copied: &mut Option<BTreeSet<u16>>) -> bool {
    batch.iter().any(|event| match (event, &mut *copied) {
        (Event::Reset { partition, .. }, copied) => {
            copied.as_ref().is_none_or(|copied| copied.contains(partition))
        }
        (Event::Put { partition, .. }, Some(copied)) => {
            copied.insert(*partition);
            false
        }
        _ => false,
    })
}

fn value_in(line: &[u8]) -> Result<RedisValue, Outcome> {
    RedisValue::new(&entry_values(line).map_err(Outcome::Refused)?)
}

/// Compares a value with the server's replies to DUMP and PEXPIRETIME. What expires at this moment may be gone on either side.
fn is_equal(value: &RedisValue, payload: &RespReply, expires: &RespReply) -> bool {
    let soon_ms = now_ms() + CLOCK_ERROR_MS;
    // Both go through the parser, which leaves out such fields, and stores equal values alike.
    let canonical = |payload: &Bytes| {
        Some(match gramme_rdb::restore(payload, usize::MAX, soon_ms).ok()? {
            Content::Tombstone => None,
            // Redis's PFCOUNT caches its result in the header of a HyperLogLog.
            Content::Value(text) if text.starts_with(b"HYLL") && text.len() >= 16 => {
                Some([&text[..8], &text[16..]].concat().into())
            }
            content => Some(gramme_rdb::dump(&content)),
        })
    };
    let own = gramme_rdb::dump(&value.content);
    match payload {
        RespReply::Text(theirs) => {
            let is_same =
                *theirs == own || canonical(theirs).is_some_and(|theirs| Some(theirs) == canonical(&own));
            is_same
                && (expires.number() == Some(value.expires_ms.map_or(-1, u64::cast_signed))
                    || expires.number() == Some(-2))
        }
        RespReply::Null => {
            value.expires_ms.is_some_and(|at_ms| at_ms <= soon_ms) || canonical(&own) == Some(None)
        }
        _ => false,
    }
}

const COMPARED_BYTES_MAX: usize = 256 << 10;
const CLOCK_ERROR_MS: u64 = 1_000;
/// How many keys are named while the export follows. The verification names some again.
const REMARKS_MAX: usize = 100;
