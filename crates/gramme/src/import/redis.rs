//! `gramme import redis://HOST:PORT`: copies the keys of a running Redis, Valkey or KeyDB. The user repeats it until the
//! applications switch over: each run brings what has changed, and deletes what the server no longer has.
//!
//! The cluster knows by the names of the writes which keys an import of the same server has written last. It leaves all others as
//! they are, so nothing that somebody has written here is lost.

mod copy;
mod count;
pub(super) mod dump;
pub(super) mod parser;
mod source;

use super::Seen;
use super::store::Waits;
use crate::backup::retryable;
use crate::clock::now_ms;
use crate::failure::Failure;
use crate::keys::readable;
use crate::progress::Progress;
use bytes::Bytes;
use copy::{add_row, content, reads};
use count::Count;
use gramme_client::{Client, Error, Listing, Restoring};
use gramme_core::Key;
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use gramme_core::codec::Writer;
use gramme_core::limits::{DATABASES, KEY_BYTES_MAX};
use gramme_core::record::Content;
use serde_json::{Value as Json, json};
pub(super) use source::Address;
use source::Source;
use std::collections::BTreeSet;
use tokio::task::JoinSet;

/// Copies the keys of a server, and prints what came of it.
pub(super) async fn import(client: &Client, address: &Address, is_json: bool) -> Result<(), Failure> {
    let mut source = Source::connect(address).await?;
    let name = address.shown();
    let mut run = Run::begin(client, &name, is_json)?;
    let databases = run.databases(&mut source, address.database).await?;
    for number in databases {
        run.copy(&mut source, number).await?;
    }
    run.end(&format!("at {name}"), is_json)
}

/// Returns the name of a server, which begins the names of all writes of its imports.
fn store_of(name: &str) -> u64 {
    gramme_core::backup::file_checksum(format!("redis://{name}").as_bytes())
}

struct Run<'c> {
    client: &'c Client,
    restoring: Restoring,
    progress: Progress,
    /// The number of the last row.
    number: u64,
    /// Whether the rows now delete keys.
    deletes: bool,
    rows: Rows,
    /// The answers of the cluster that are still to come.
    under_way: JoinSet<Sent>,
    count: Count,
}

/// What the cluster has answered to rows.
struct Sent {
    told: Result<Json, Error>,
    count: u64,
    deletes: bool,
}

/// Rows that go to the cluster together.
#[derive(Default)]
struct Rows {
    encoded: Option<Writer>,
    count: u64,
}

/// A key that is about to be read.
struct Asked<'k> {
    key: &'k [u8],
    name: Key,
    kind: Bytes,
    read: Vec<&'k [u8]>,
}

impl<'k> Asked<'k> {
    /// Content and time to live are read at the same moment, since the key may change meanwhile.
    fn commands(&self) -> [Vec<&'k [u8]>; 4] {
        [vec![b"MULTI"], vec![b"PTTL", self.key], self.read.clone(), vec![b"EXEC"]]
    }
}

impl<'c> Run<'c> {
    fn begin(client: &'c Client, server: &str, is_json: bool) -> Result<Run<'c>, Failure> {
        Ok(Run {
            client,
            restoring: Restoring::of(store_of(server))?,
            progress: Progress::begin(None, is_json),
            number: 0,
            deletes: false,
            rows: Rows::default(),
            under_way: JoinSet::new(),
            count: Count::default(),
        })
    }

    /// Prints what came of the keys at this place.
    fn end(mut self, place: &str, is_json: bool) -> Result<(), Failure> {
        if self.count.has_streams {
            let remark = "streams come without their consumer groups, which Gramme does not have, and empty ones do not come";
            self.count.remarks.push(remark.to_owned());
        }
        self.count.tell(place, self.progress.end().as_secs_f64(), is_json)
    }

    fn count_key(&mut self) {
        self.count.keys += 1;
        self.progress.at(self.count.keys, 0);
    }

    /// Returns the name that a key has here, or notes why it cannot come.
    fn name_of(&mut self, bucket: &str, key: &[u8], kind: &[u8]) -> Option<Key> {
        self.count.has_streams |= kind == b"stream";
        let why = match Key::new(bucket, key) {
            _ if reads(kind, key).is_none() => format!("Gramme has no type {}", readable(kind)),
            Ok(name) => return Some(name),
            Err(_) => format!("a key has 1 to {KEY_BYTES_MAX} bytes, and this one has {}", key.len()),
        };
        self.count.fail(format!("{}: {why}", readable(key)));
        None
    }

    /// Returns the databases to copy, and remarks on what of the server cannot come along.
    async fn databases(&mut self, source: &mut Source, only: Option<u64>) -> Result<Vec<usize>, Failure> {
        let keyspace = source.ask(&[b"INFO"]).await?.text().unwrap_or_default();
        let keyspace = String::from_utf8_lossy(&keyspace).into_owned();
        if keyspace.lines().any(|line| line == "cluster_enabled:1") {
            self.count
                .remarks
                .push("the server is one of a Redis Cluster: import each of its masters".to_owned());
        }
        let mut found = BTreeSet::new();
        for line in keyspace.lines() {
            let Some((number, figures)) = line.strip_prefix("db").and_then(|line| line.split_once(':'))
            else {
                continue;
            };
            let Ok(number) = number.parse::<u64>() else { continue };
            if only.is_some_and(|only| only != number) {
                continue;
            }
            let fields = figures.split(',').find_map(|figure| figure.strip_prefix("subexpiry="));
            if let Some(count) = fields.filter(|count| *count != "0") {
                self.count.remarks.push(format!(
                    "database {number} has {count} hashes with fields that expire: here they stay"
                ));
            }
            match usize::try_from(number) {
                Ok(number) if number < DATABASES => _ = found.insert(number),
                _ => {
                    self.count.fail(format!("database {number}: Gramme has databases 0 to {}", DATABASES - 1))
                }
            }
        }
        Ok(found.into_iter().collect())
    }

    /// Copies one database, and then deletes what it no longer has.
    async fn copy(&mut self, source: &mut Source, number: usize) -> Result<(), Failure> {
        let bucket = bucket_of(self.client, number).await?;
        let selected = source.ask(&[b"SELECT", number.to_string().as_bytes()]).await?;
        if let source::Answer::Refused(why) = selected {
            return Err(Failure::failed(format!("database {number} cannot be read: {why}")));
        }
        let (mut seen, mut cursor) = (Seen::default(), Bytes::from_static(b"0"));
        loop {
            let page = source.ask(&[b"SCAN", &cursor, b"COUNT", SCANNED]).await?.list().unwrap_or_default();
            let Ok([next, keys]) = <[source::Answer; 2]>::try_from(page) else {
                return Err(Failure::failed(
                    "the server does not answer SCAN as Redis does: it may not let this user list keys",
                ));
            };
            let keys: Vec<Bytes> =
                keys.texts().unwrap_or_default().into_iter().filter(|key| seen.insert(key)).collect();
            for some in keys.chunks(TOGETHER) {
                self.copy_keys(source, bucket, some).await?;
            }
            cursor = next.text().unwrap_or_default();
            if *cursor == *b"0" {
                break;
            }
        }
        self.finish().await?;
        self.delete(source, bucket, &seen).await
    }

    async fn copy_keys(&mut self, source: &mut Source, bucket: &str, keys: &[Bytes]) -> Result<(), Failure> {
        let questions = |key| [vec![&b"TYPE"[..], key], vec![b"MEMORY", b"USAGE", key]];
        let commands: Vec<Vec<&[u8]>> = keys.iter().flat_map(|key| questions(&key[..])).collect();
        let mut answers = source.ask_all(&commands).await?.into_iter();
        let (mut asked, mut bytes) = (Vec::new(), 0);
        for key in keys {
            let (Some(kind), Some(size)) = (answers.next(), answers.next()) else { break };
            self.count_key();
            let kind = kind.text().unwrap_or_default();
            if *kind == *b"none" {
                continue;
            }
            let Some((name, read)) = self.name_of(bucket, key, &kind).zip(reads(&kind, key)) else {
                continue;
            };
            let size = size.number().unwrap_or(0);
            if size > SIZE_MAX {
                self.count.fail(format!("{}: it is too large", readable(key)));
                continue;
            }
            if bytes > READ_BYTES {
                self.read(source, &mut asked).await?;
                bytes = 0;
            }
            bytes += size;
            asked.push(Asked { key, name, kind, read });
        }
        self.read(source, &mut asked).await
    }

    /// Reads keys, and adds them to the rows.
    async fn read(&mut self, source: &mut Source, asked: &mut Vec<Asked<'_>>) -> Result<(), Failure> {
        let commands: Vec<Vec<&[u8]>> = asked.iter().flat_map(Asked::commands).collect();
        let answers = source.ask_all(&commands).await?;
        for (Asked { key, name, kind, .. }, answer) in
            asked.drain(..).zip(answers.into_iter().skip(3).step_by(4))
        {
            let answer = answer.list().unwrap_or_default();
            let Ok([ttl, held]) = <[source::Answer; 2]>::try_from(answer) else {
                self.count.fail(format!("{}: the server does not let this user read it", readable(key)));
                continue;
            };
            let ttl_ms = ttl.number().filter(|ttl| *ttl > 0).unwrap_or(0) as u64;
            self.bring(&name, content(&kind, held), ttl_ms).await?;
        }
        Ok(())
    }

    /// Adds a key to the rows if it holds something, or notes why it cannot come.
    async fn bring(
        &mut self,
        key: &Key,
        held: Result<Option<Content>, String>,
        ttl_ms: u64,
    ) -> Result<(), Failure> {
        match held {
            Ok(None) => {}
            Ok(held) => self.add(key, held, ttl_ms).await?,
            Err(why) => self.count.fail(format!("{}: {why}", readable(key.key()))),
        }
        Ok(())
    }

    async fn add(&mut self, key: &Key, held: Option<Content>, ttl_ms: u64) -> Result<(), Failure> {
        self.number += 1;
        let rows = self.rows.encoded.get_or_insert_with(|| Writer::with_capacity(ROWS_BYTES));
        add_row(rows, key, held, ttl_ms, now_ms(), self.number);
        self.rows.count += 1;
        if self.rows.count >= ROWS || rows.len() >= ROWS_BYTES { self.send().await } else { Ok(()) }
    }

    /// Sends the rows so far to the cluster.
    async fn send(&mut self) -> Result<(), Failure> {
        let Rows { encoded: Some(encoded), count } = std::mem::take(&mut self.rows) else { return Ok(()) };
        let deletes = self.deletes;
        while self.under_way.len() >= SENT_TOGETHER {
            self.end_one().await?;
        }
        let (client, restoring, rows) = (self.client.clone(), self.restoring.clone(), encoded.into_bytes());
        self.under_way.spawn(async move {
            let (mut waits, mut changed) = (Waits::new(), 0);
            loop {
                let mut told = client.give_back(rows.clone(), &restoring).await;
                if let Ok(told) = &mut told {
                    // A further attempt finds the keys unchanged that this one has written.
                    changed += told["changed"].as_u64().unwrap_or(0);
                    told["changed"] = changed.into();
                }
                let may_pass =
                    told.as_ref().map_or_else(Error::is_retryable, |told| retryable(told).is_some());
                if !may_pass || !waits.pause().await {
                    return Sent { told, count, deletes };
                }
            }
        });
        Ok(())
    }

    /// Sends the rows so far, and waits until the cluster has all.
    async fn finish(&mut self) -> Result<(), Failure> {
        self.send().await?;
        while !self.under_way.is_empty() {
            self.end_one().await?;
        }
        Ok(())
    }

    async fn end_one(&mut self) -> Result<(), Failure> {
        let stopped = |why: String| Failure::failed(format!("{why}; import again to go on"));
        if let Some(sent) = self.under_way.join_next().await {
            let Sent { told, count, deletes } = sent.map_err(|e| stopped(e.to_string()))?;
            self.count.take(&told.map_err(|e| stopped(e.to_string()))?, count, deletes);
        }
        Ok(())
    }

    /// Deletes the keys that the server no longer has. The cluster spares those that an import of this server has not written.
    async fn delete(&mut self, source: &mut Source, bucket: &str, seen: &Seen) -> Result<(), Failure> {
        let mut list = self.client.list(bucket, Listing::default())?;
        let mut gone = Vec::new();
        self.deletes = true;
        loop {
            let entry = list.next().await?;
            let is_last = entry.is_none();
            gone.extend(entry.map(|entry| entry.key).filter(|key| !seen.contains(key)));
            if gone.len() >= TOGETHER || is_last {
                // The scan may have missed a key that was renamed meanwhile.
                let asked: Vec<Vec<&[u8]>> = gone.iter().map(|key| vec![&b"EXISTS"[..], &key[..]]).collect();
                let there = source.ask_all(&asked).await?;
                for (key, there) in gone.iter().zip(there) {
                    if let (Some(0), Ok(key)) = (there.number(), Key::new(bucket, key)) {
                        self.add(&key, None, 0).await?;
                    }
                }
                gone.clear();
            }
            if is_last {
                self.finish().await?;
                self.deletes = false;
                return Ok(());
            }
        }
    }
}

/// Returns the bucket of a database. A new one gets the mode that Redis clients expect.
async fn bucket_of(client: &Client, number: usize) -> Result<&'static str, Failure> {
    let bucket = BUCKETS_OF_DATABASES[number];
    let settings = client.bucket(bucket).await?;
    if settings["mode"] != "lww" {
        if client.list(bucket, Listing::default())?.next().await?.is_some() {
            return Err(Failure::failed(format!(
                "bucket {bucket} keeps siblings and has keys, so Redis clients cannot use it as database {number}: empty it first"
            )));
        }
        client.set_bucket(bucket, &json!({ "mode": "lww" })).await?;
    }
    Ok(bucket)
}

/// How many keys the server lists at a time.
const SCANNED: &[u8] = b"1000";
/// How many keys are looked at together.
const TOGETHER: usize = 100;
/// Keys with this much memory at the server are read together.
const READ_BYTES: i64 = 8 << 20;
/// How many rows and bytes go to the cluster at a time.
const ROWS: u64 = 500;
const ROWS_BYTES: usize = 1 << 20;
/// How many times that much is on its way.
const SENT_TOGETHER: usize = 4;
/// A key that takes more memory at the server is not read.
const SIZE_MAX: i64 = 1 << 29;
