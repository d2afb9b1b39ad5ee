//! `gramme export --to`: keeps a Redis server current from the change feed, and verifies the copy in the end.
//!
//! Invariant: without `--replace`, the export changes and deletes only keys that it has written itself.

mod ledger;
mod target;
mod verify;

use super::Export;
use super::redis::{RedisValue, database_of};
use super::sink::Outcome;
use crate::feed::consumer::{Consumer, CursorFile, line_of};
use crate::import::redis::Address;
use crate::rows::entry_values;
use bytes::Bytes;
use gramme_cli::failure::Failure;
use gramme_cli::keys::readable;
use gramme_cli::output::remark;
use gramme_cli::progress::Progress;
use gramme_client::{Client, Event, FeedRequest};
use ledger::Ledger;
use std::collections::BTreeMap;
use std::pin::pin;
use std::time::{Duration, Instant};
use target::{NotWritten, Target, Write};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

pub(super) async fn run(export: &Export, client: &Client, server: &str) -> Result<(), Failure> {
    let (began, address) = (Instant::now(), Address::parse(server)?);
    let database = address.database.unwrap_or(database_of(&export.bucket));
    let target = Target::connect(address, database).await?;
    let cursors = CursorFile::open(export.cursor.as_deref())?;
    // Nothing is deleted before it is certain that the feed can be read.
    let no_partitions = FeedRequest { partitions: Some(Vec::new()), ..FeedRequest::default() };
    client.feed(&export.bucket, no_partitions)?.next().await?;
    let ledger = Ledger::open(export.cursor.as_deref())?;
    let mut copy = Copy { export, client, target, cursors, ledger, remarks: 0 };
    copy.begin().await?;
    copy.keep_current(false).await?;
    if !export.follow {
        return copy.verify(began).await;
    }
    let mut first_signal = pin!(interrupted()?);
    copy.remark("the copy has caught up, and follows: stop the writers, and then press Ctrl-C to verify it");
    tokio::select! {
        result = copy.keep_current(true) => result?,
        () = &mut first_signal => {}
    }
    tokio::select! {
        result = async { copy.keep_current(false).await?; copy.verify(began).await } => result,
        () = interrupted()? => Err(Failure::failed("interrupted before the copy was verified")),
    }
}

fn interrupted() -> std::io::Result<impl Future<Output = ()>> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}

struct Copy<'c> {
    export: &'c Export,
    client: &'c Client,
    target: Target,
    cursors: CursorFile,
    ledger: Ledger,
    /// How many keys were named as left out so far.
    remarks: usize,
}

/// Why the export has stopped reading the feed.
enum FeedEnd {
    CaughtUp,
    Gap,
    TargetEmptied,
}

impl Copy<'_> {
    async fn begin(&mut self) -> Result<(), Failure> {
        if self.export.replace {
            self.cursors.change(BTreeMap::clear)?;
            self.target.request(&[b"FLUSHDB"]).await?;
        } else if self.cursors.is_new() && !self.target.is_empty().await? {
            return Err(Failure::failed(format!(
                "{} has keys: --replace deletes them, and --cursor continues an export",
                self.target
            )));
        }
        Ok(())
    }

    /// Applies the feed until it has caught up or, if it `follows`, forever.
    async fn keep_current(&mut self, follows: bool) -> Result<(), Failure> {
        loop {
            match async {
                self.resume().await?;
                self.apply_feed(follows).await
            }
            .await
            {
                Ok(FeedEnd::CaughtUp) => return Ok(()),
                Ok(FeedEnd::TargetEmptied) => {}
                Ok(FeedEnd::Gap) if self.ledger.tie().is_none() => return Err(self.untied_refusal()),
                Ok(FeedEnd::Gap) => {
                    self.remark(
                        "the feed lacks some deletes, as after a flush or a long pause: the copy starts over",
                    );
                    self.cursors.change(BTreeMap::clear)?;
                }
                Err(failure) if self.export.follow && !self.target.is_connected => {
                    self.remark(&format!("{}: trying again", failure.message()));
                }
                Err(failure) => return Err(failure),
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Makes sure that the target has the copy which the cursors describe, and nothing of the partitions that begin anew.
    async fn resume(&mut self) -> Result<(), Failure> {
        self.target.reconnect_if_lost().await?;
        let tie = self.target.tie(&self.export.bucket).await?;
        if self.target.is_empty().await? {
            if self.ledger.tie() == Some(&tie) && self.ledger.is_empty() && !self.cursors.is_new() {
                return self.remove_partial_copies().await;
            }
            if !self.cursors.is_empty() {
                self.remark(&format!("{} is empty: the copy starts over", self.target));
            }
            self.cursors.change(BTreeMap::clear)?;
            return self.ledger.begin(tie);
        }
        match self.ledger.tie().map(|saved| saved.difference(&tie)) {
            Some(Some(difference)) => Err(Failure::failed(format!(
                "{} has keys, and {difference}: --replace deletes them",
                self.target
            ))),
            Some(None) => self.remove_partial_copies().await,
            None if self.cursors.is_empty() => Err(self.untied_refusal()),
            None => Ok(()),
        }
    }

    fn untied_refusal(&self) -> Failure {
        Failure::failed(format!(
            "the copy must start over, but the cursor file does not say which keys of {} are the export's: --replace deletes them all",
            self.target
        ))
    }

    /// Deletes the export's keys of the partitions that have no cursor.
    async fn remove_partial_copies(&mut self) -> Result<(), Failure> {
        let cursors = self.cursors.clone();
        let is_partial =
            |partition: Option<u16>| partition.map_or(cursors.is_empty(), |own| !cursors.has(own));
        if !self.ledger.partitions().any(is_partial) {
            return Ok(());
        }
        let mut position = Some(Bytes::from("0"));
        while let Some(names) = self.target.scan(&mut position).await? {
            let is_outdated = |name: &Bytes| self.ledger.partition_of(name).is_some_and(is_partial);
            self.target.unlink(&Vec::from_iter(names.into_iter().filter(is_outdated))).await?;
        }
        self.ledger.remove_partitions(is_partial)
    }

    async fn apply_feed(&mut self, follows: bool) -> Result<FeedEnd, Failure> {
        let Export { bucket, json, .. } = self.export;
        let request = FeedRequest { follow: follows, whole: true, ..FeedRequest::default() };
        let mut consumer = Consumer::new(self.client, bucket, request, self.cursors.clone(), *json)?;
        let (mut progress, mut changes, mut bytes) = (Progress::begin(None, *json || follows), 0, 0);
        let end = loop {
            let batch = {
                let mut next_batch = pin!(consumer.next_batch());
                loop {
                    // This also keeps an idle connection open.
                    if !self.ledger.is_empty() && self.target.is_empty().await? {
                        return Ok(FeedEnd::TargetEmptied);
                    }
                    tokio::select! {
                        batch = &mut next_batch => break batch?,
                        () = sleep(CHECK_PERIOD) => drop(self.target.request(&[b"PING"]).await?),
                    }
                }
            };
            let Some(batch) = batch else { break FeedEnd::CaughtUp };
            let Some(latest) = self.latest_changes(&batch) else { break FeedEnd::Gap };
            changes += latest.len() as u64;
            bytes += batch.iter().map(|event| line_of(event).len() as u64).sum::<u64>();
            self.apply(latest).await?;
            consumer.save()?;
            self.cursors = consumer.cursors().clone();
            progress.at(changes, bytes);
        };
        progress.end();
        Ok(end)
    }

    /// Returns each key's partition and last line, which a delete lacks. `None` if the batch resets a partition that the target has.
    fn latest_changes<'b>(&self, batch: &'b [Event]) -> Option<Changes<'b>> {
        let mut latest = Changes::new();
        for event in batch {
            match event {
                Event::Put { partition, key, line, .. } => _ = latest.insert(key, (*partition, Some(line))),
                Event::Delete { partition, key, .. } => _ = latest.insert(key, (*partition, None)),
                Event::Reset { partition, .. } if self.ledger.may_have(*partition, &self.cursors) => {
                    return None;
                }
                Event::Reset { partition, .. } if !latest.is_empty() => {
                    latest.retain(|_, (other, _)| other != partition)
                }
                _ => {}
            }
        }
        Some(latest)
    }

    async fn apply(&mut self, changes: Changes<'_>) -> Result<(), Failure> {
        let (mut values, mut removed) = (Vec::new(), Vec::new());
        for (key, (partition, line)) in changes {
            match line.map(|line| value_in(line)) {
                Some(Ok(value)) => values.push((key.clone(), Some(partition), value)),
                Some(Err(_)) => {
                    self.name_left_out(key, "it has siblings, or a value that Redis cannot hold");
                    removed.push(key.clone());
                }
                None => removed.push(key.clone()),
            }
        }
        for (key, reason) in self.write(values).await? {
            self.name_left_out(&key, &reason.to_string());
            removed.push(key);
        }
        removed.retain(|key| self.ledger.owns(key));
        self.target.unlink(&removed).await?;
        self.ledger.remove(&removed)
    }

    /// Writes values, each with its partition if that is known. Returns the keys that the target has not taken.
    async fn write(
        &mut self,
        values: Vec<(Bytes, Option<u16>, RedisValue)>,
    ) -> Result<Vec<(Bytes, NotWritten)>, Failure> {
        let writes = Vec::from_iter(values.iter().map(|(key, _, value)| Write {
            key,
            value,
            replaces: self.ledger.owns(key),
        }));
        self.ledger.add(values.iter().map(|(key, partition, _)| (key, *partition)))?;
        let refused = self.target.write(&writes).await?;
        let never_written = refused.iter().map(|(write, _)| write).filter(|write| !write.replaces);
        self.ledger.remove(never_written.map(|write| write.key))?;
        Ok(refused.into_iter().map(|(write, reason)| (write.key.clone(), reason)).collect())
    }

    fn name_left_out(&mut self, key: &Bytes, reason: &str) {
        self.remarks += 1;
        if self.export.follow && self.remarks <= REMARKS_MAX {
            self.remark(&format!("{} is left out: {reason}", readable(key)));
        }
    }

    fn remark(&self, text: &str) {
        (!self.export.json).then(|| remark(text));
    }
}

type Changes<'b> = BTreeMap<&'b Bytes, (u16, Option<&'b Bytes>)>;

fn value_in(line: &[u8]) -> Result<RedisValue, Outcome> {
    RedisValue::new(&entry_values(line).map_err(Outcome::Refused)?)
}

const CHECK_PERIOD: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How many keys are named while the export follows. The verification names some again.
const REMARKS_MAX: usize = 100;
