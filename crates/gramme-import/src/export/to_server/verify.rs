//! The last step of `gramme export --to`: compares the names, values and TTLs of all keys on both sides.

use super::{Copy, value_in};
use crate::export::redis::RedisValue;
use crate::export::sink::Outcome;
use crate::export::{REASONS_MAX, Totals};
use crate::import::redis::source::RespReply;
use bytes::Bytes;
use gramme_cli::clock::now_ms;
use gramme_cli::failure::Failure;
use gramme_cli::keys::readable;
use gramme_cli::output::counted;
use gramme_cli::progress::Progress;
use gramme_client::{Entry, Listing};
use gramme_core::Content;
use gramme_core::collection::Kind;
use gramme_rdb::Limits;
use std::collections::{BTreeMap, HashSet};
use std::time::Instant;
use xxhash_rust::xxh3::xxh3_128;

impl Copy<'_> {
    /// Compares all keys, and reports the result.
    pub(super) async fn verify(&mut self, began: Instant) -> Result<(), Failure> {
        self.remark("verifying the copy");
        let (mut totals, mut progress) = (Totals::default(), Progress::begin(None, self.export.json));
        let mut list = self.client.list_exact(&self.export.bucket, Listing::default())?;
        let (mut page, mut page_bytes, mut has_more, mut names) = (Vec::new(), 0, true, HashSet::new());
        while has_more {
            let entry = list.next().await?;
            has_more = entry.is_some();
            page_bytes += entry.as_ref().map_or(0, |entry| entry.line.len());
            page.extend(entry);
            if page_bytes >= COMPARED_BYTES_MAX || !has_more {
                totals.bytes += std::mem::take(&mut page_bytes) as u64;
                names.extend(page.iter().map(|entry| xxh3_128(&entry.key)));
                self.compare(&std::mem::take(&mut page), &mut totals).await?;
                progress.at(totals.keys, totals.bytes);
            }
        }
        progress.end();
        let (extra, examples) = self.extra_keys(names).await?;
        self.export.report(&totals, began.elapsed(), None);
        if extra > 0 {
            return Err(Failure::failed(format!(
                "{} has {} that the bucket lacks, such as {}: stop all writers, and delete them there or export again with --replace",
                self.target,
                counted(extra, "key", "keys"),
                examples.join(", ")
            )));
        }
        self.export.check_equal(&totals)
    }

    /// Compares keys with their copies. It writes the missing ones, because the feed will not bring them again.
    async fn compare(&mut self, entries: &[Entry], totals: &mut Totals) -> Result<(), Failure> {
        let copies = self.read_copies(entries.iter().map(|entry| &entry.key)).await?;
        let (mut outcomes, mut missing) = (Vec::new(), Vec::new());
        for (entry, copy) in entries.iter().zip(copies) {
            outcomes.push(match value_in(&entry.line) {
                Err(outcome) => outcome,
                Ok(value) if copy.equals(&value) && self.decodes(&entry.key, &value, &copy).await? => {
                    value.outcome()
                }
                Ok(value) if copy.payload.is_none() => {
                    missing.push((entry.key.clone(), None, value));
                    Outcome::Refused(MISSING.to_owned())
                }
                Ok(_) if self.ledger.owns(&entry.key) => Outcome::Refused(DIFFERS.to_owned()),
                Ok(_) => Outcome::Refused(super::NotWritten::ForeignKey.to_string()),
            });
        }
        let refused = BTreeMap::from_iter(self.write(missing).await?);
        for (entry, outcome) in entries.iter().zip(outcomes) {
            totals.keys += 1;
            totals.add(
                entry,
                refused.get(&entry.key).map_or(outcome, |reason| Outcome::Refused(reason.to_string())),
            );
        }
        Ok(())
    }

    async fn read_copies(&mut self, keys: impl Iterator<Item = &Bytes>) -> Result<Vec<KeyCopy>, Failure> {
        let reads = |key: &Bytes| ["DUMP", "PEXPIRETIME"].map(|name| vec![name.into(), key.clone()]);
        let replies = self.target.run_all(&Vec::from_iter(keys.flat_map(reads))).await?;
        let copy = |replies: &[RespReply; 2]| KeyCopy {
            payload: (replies[0] != RespReply::Null).then(|| replies[0].clone().text().unwrap_or_default()),
            expires: replies[1].number().unwrap_or(0),
        };
        Ok(replies.as_chunks().0.iter().map(copy).collect())
    }

    /// A server parses most types as it restores them. But it keeps a stream's bytes as they are, and DUMP returns those.
    async fn decodes(&mut self, key: &Bytes, value: &RedisValue, copy: &KeyCopy) -> Result<bool, Failure> {
        let Content::Elements(stream) = &value.content else { return Ok(true) };
        if stream.kind() != Kind::Stream || copy.payload.is_none() {
            return Ok(true);
        }
        let decoded = self.target.request(&[b"XRANGE", key, b"-", b"+"]).await?.list().unwrap_or_default();
        let entry = |(id, fields): (_, Vec<Bytes>)| {
            let fields = RespReply::List(fields.into_iter().map(RespReply::Text).collect());
            RespReply::List(vec![RespReply::Text(format!("{id}").into()), fields])
        };
        Ok(gramme_rdb::stream_entries(stream).map(entry).eq(decoded) || value.expires_soon())
    }

    /// Returns how many keys only the target has, and the first names. `names` has the hashes of the bucket's.
    async fn extra_keys(&mut self, mut names: HashSet<u128>) -> Result<(u64, Vec<String>), Failure> {
        let (mut position, mut count, mut examples) = (Some(Bytes::from("0")), 0, Vec::new());
        while let Some(mut scanned) = self.target.scan(&mut position).await? {
            scanned.retain(|name| names.insert(xxh3_128(name)));
            let (own, mut extra): (Vec<_>, Vec<_>) =
                scanned.into_iter().partition(|name| self.ledger.owns(name));
            for own in own.chunks(EXTRA_KEYS_READ_MAX) {
                let copies = own.iter().zip(self.read_copies(own.iter()).await?);
                extra.extend(copies.filter(|(_, copy)| !copy.expires_soon()).map(|(name, _)| name.clone()));
            }
            count += extra.len() as u64;
            examples.extend(extra.iter().take(REASONS_MAX - examples.len()).map(|name| readable(name)));
        }
        Ok((count, examples))
    }
}

/// The server's replies to DUMP and PEXPIRETIME. What expires at this moment may be gone on either side.
struct KeyCopy {
    payload: Option<Bytes>,
    expires: i64,
}

impl KeyCopy {
    fn equals(&self, value: &RedisValue) -> bool {
        let (own, soon_ms) = (gramme_rdb::dump(&value.content), soon_ms());
        let canonical = |payload: &Bytes| canonical(payload, soon_ms);
        let Some(theirs) = &self.payload else {
            return value.expires_soon() || canonical(&own) == Some(None);
        };
        let is_same =
            *theirs == own || canonical(theirs).is_some_and(|theirs| Some(theirs) == canonical(&own));
        is_same && [value.expires_ms.map_or(-1, u64::cast_signed), GONE].contains(&self.expires)
    }

    fn expires_soon(&self) -> bool {
        self.expires == GONE
            || (1..=soon_ms().cast_signed()).contains(&self.expires)
            || self.payload.as_ref().is_none_or(|payload| canonical(payload, soon_ms()) == Some(None))
    }
}

impl RedisValue {
    fn expires_soon(&self) -> bool {
        self.expires_ms.is_some_and(|at_ms| at_ms <= soon_ms())
    }
}

/// Returns a payload in which equal values are alike, without the fields that expire soon. `Some(None)` if no others are left.
fn canonical(payload: &Bytes, soon_ms: u64) -> Option<Option<Bytes>> {
    Some(match gramme_rdb::restore(payload, Limits::NONE, soon_ms).ok()? {
        Content::Tombstone => None,
        // Redis's PFCOUNT caches its result in the header of a HyperLogLog.
        Content::Value(text) if text.starts_with(b"HYLL") && text.len() >= 16 => {
            Some([&text[..8], &text[16..]].concat().into())
        }
        content => Some(gramme_rdb::dump(&content)),
    })
}

fn soon_ms() -> u64 {
    now_ms() + CLOCK_ERROR_MS
}

const MISSING: &str = "its copy was missing, and is written now: stop all writers, and export again";
const DIFFERS: &str = "its copy is missing or differs: stop all writers, and export again, with --replace if something else has changed it there";
const COMPARED_BYTES_MAX: usize = 256 << 10;
const EXTRA_KEYS_READ_MAX: usize = 100;
const CLOCK_ERROR_MS: u64 = 1_000;
/// The reply to PEXPIRETIME for a key that does not exist.
const GONE: i64 = -2;
