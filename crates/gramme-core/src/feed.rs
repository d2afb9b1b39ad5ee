//! The cursors and horizons of the change feed (`docs/feed-design.md`). Byte tables: `docs/format/feed.md`.
//!
//! Invariant: a consumer has the effects of all writes in its cursor's `done`, and has seen none that `shown` lacks.

use crate::bucket::Mode;
use crate::clock::Clock;
use crate::codec::{BadBytes, Reader, Writer, seal, unseal};
use crate::frontier::{Frontier, read_frontier, write_frontier};
use crate::id::{Incarnation, Key, PartitionId, RegionId};
use crate::lifetime;
use crate::record::Record;
use crate::seen::{Seen, read_seen, write_seen};
use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::string::String;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// How far a consumer has read one partition of a bucket. It names no node. The default is that of a consumer without any keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    /// The group of the strict bucket that the cursor belongs to; `None` in an ordinary bucket.
    pub group: Option<Incarnation>,
    /// The writes that were delivered; `None` during the first pass.
    pub done: Option<Seen>,
    pub pass: Option<Pass>,
    /// What the home had seen after it read the last page. It includes `done` and the pass's target.
    pub shown: Seen,
}

/// A walk through a partition's keys that has begun.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pass {
    /// What the home had seen before the first page. It becomes `done` after the last.
    pub target: Seen,
    pub after: Key,
}

/// What a client keeps besides the cursor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The time up to which the consumer was current.
    pub current_ms: u64,
    /// The mode in which it has got the keys. A cursor of release 0.3.0 does not say.
    pub mode: Option<Mode>,
}

/// The feed that a cursor is valid for.
#[derive(Clone, Copy)]
pub struct FeedId<'f> {
    pub region: RegionId,
    pub bucket: &'f str,
    pub partition: PartitionId,
}

impl Cursor {
    /// Whether the consumer has yet to read its first page.
    pub fn is_new(&self) -> bool {
        self.done.is_none() && self.pass.is_none()
    }

    /// Whether the next page has this record.
    pub fn wants(&self, record: &Record) -> bool {
        match &self.done {
            Some(done) => record.is_new_to(done),
            // The consumer has no key that a tombstone could delete.
            None => record.siblings().len() > 1 || record.values(0).next().is_some(),
        }
    }

    /// Returns the target of the next page, at a home that has `seen` this much before it reads the page.
    pub fn target<'c>(&'c self, seen: &'c Seen) -> &'c Seen {
        self.pass.as_ref().map_or(seen, |pass| &pass.target)
    }

    /// Returns the cursor after a page. `next` is the page's last key, unless the pass has ended.
    pub fn advance(&self, target: &Seen, next: Option<Key>, mut shown: Seen) -> Cursor {
        shown.join(target);
        shown.join(&self.shown);
        let done = if next.is_some() { self.done.clone() } else { Some(target.clone()) };
        Cursor {
            group: self.group,
            done,
            pass: next.map(|after| Pass { target: target.clone(), after }),
            shown,
        }
    }

    /// Encodes the cursor for a client.
    pub fn to_token(&self, feed: FeedId<'_>, Position { current_ms, mode }: Position) -> String {
        let mut w = Writer::new();
        w.u8(VERSION);
        w.u64(feed.hash());
        w.varint(current_ms);
        w.u8(u8::from(self.group.is_some())
            | u8::from(self.done.is_some()) << 1
            | u8::from(self.pass.is_some()) << 2
            | mode.map_or(0, |mode| if mode == Mode::Lww { LWW_FLAG } else { SIBLINGS_FLAG }));
        self.group.iter().for_each(|group| w.u64(group.0));
        write_seen(&mut w, &self.shown);
        for part in self.done.iter().chain(self.pass.as_ref().map(|pass| &pass.target)) {
            write_seen(&mut w, &difference(&self.shown, part));
        }
        self.pass.iter().for_each(|pass| w.slice(pass.after.as_bytes()));
        seal(&mut w, 0);
        URL_SAFE_NO_PAD.encode(w.as_slice())
    }

    /// Reads [`Cursor::to_token`] back. The error completes the sentence "the cursor ...".
    pub fn from_token(token: &str, feed: FeedId<'_>) -> Result<(Cursor, Position), &'static str> {
        let bytes = URL_SAFE_NO_PAD.decode(token).map_err(|_| "is corrupt")?;
        match Cursor::read(&bytes) {
            Ok((hash, ..)) if hash != feed.hash() => {
                Err("belongs to another bucket, partition, cluster or region")
            }
            Ok((_, position, cursor)) => Ok((cursor, position)),
            Err(BadBytes::Version(_)) => Err("comes from a newer release"),
            Err(_) => Err("is corrupt"),
        }
    }

    fn read(bytes: &[u8]) -> Result<(u64, Position, Cursor), BadBytes> {
        let mut r = unseal(bytes, VERSION)?;
        let (hash, current_ms, flags) = (r.u64()?, r.varint()?, r.u8()?);
        let group = (flags & 1 != 0).then(|| r.u64().map(Incarnation)).transpose()?;
        let shown = read_seen(&mut r)?;
        let mut part =
            |flag: u8| (flags & flag != 0).then(|| Ok(difference(&shown, &read_seen(&mut r)?))).transpose();
        let (done, target): (Option<Seen>, Option<Seen>) = (part(2)?, part(4)?);
        let mut key = || Key::from_joined(r.slice()?).map_err(|_| BadBytes::Malformed);
        let pass = target.map(|target| key().map(|after| Pass { target, after })).transpose()?;
        r.end()?;
        let modes = [(LWW_FLAG, Mode::Lww), (SIBLINGS_FLAG, Mode::Siblings)];
        let mode = modes.into_iter().find(|(flag, _)| flags & flag != 0).map(|(_, mode)| mode);
        Ok((hash, Position { current_ms, mode }, Cursor { group, done, pass, shown }))
    }
}

impl FeedId<'_> {
    fn hash(self) -> u64 {
        let bucket = xxh3_64_with_seed(self.bucket.as_bytes(), self.region.0);
        xxh3_64_with_seed(&self.partition.0.to_le_bytes(), bucket)
    }
}

fn difference(all: &Seen, part: &Seen) -> Seen {
    let mut rest = Seen::new();
    for (incarnation, row) in all.rows() {
        let ranges = part.row(incarnation).cloned().unwrap_or_default();
        let lacking = crate::seen::SeenRow::from_ranges(ranges.lacking(row));
        if lacking.top() > 0 {
            rest.set_row(incarnation, lacking);
        }
    }
    rest
}

/// For each bucket with a feed, the deletes whose tombstones a home no longer has. A consumer that lacks one of them must start over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Horizons(pub BTreeMap<String, Frontier>);

impl Horizons {
    /// Advances a bucket's horizon, if it has one. Returns whether that is a change.
    pub fn advance(&mut self, bucket: &str, to: &Frontier) -> bool {
        let behind = self.0.get_mut(bucket).filter(|horizon| !horizon.reaches(to));
        behind.map(|horizon| *horizon = horizon.join(to)).is_some()
    }

    /// Notes that a record with this clock is removed. Returns whether that is a change.
    pub fn note_removal(&mut self, bucket: &str, clock: &Clock) -> bool {
        let tops = clock.intervals().iter().map(|interval| (interval.incarnation, interval.hi));
        self.0.contains_key(bucket) && self.advance(bucket, &Frontier::from_bases(tops))
    }

    pub fn encode(&self) -> bytes::Bytes {
        let mut w = Writer::new();
        w.u8(VERSION);
        w.varint(self.0.len() as u64);
        for (bucket, horizon) in &self.0 {
            w.slice(bucket.as_bytes());
            write_frontier(&mut w, horizon);
        }
        seal(&mut w, 0);
        w.into_bytes()
    }

    pub fn decode(bytes: &[u8]) -> Result<Horizons, BadBytes> {
        let mut r = unseal(bytes, VERSION)?;
        let count = r.count_of(2)?;
        let all = r.list(count, |r: &mut Reader<'_>| Ok((r.text()?.to_owned(), read_frontier(r)?)))?;
        r.end()?;
        Ok(Horizons(all.into_iter().collect()))
    }
}

/// When the last tombstone of a record was written.
pub fn deleted_ms(record: &Record, now_ms: u64) -> u64 {
    let written = record.siblings().iter().filter_map(|tombstone| tombstone.request.removed_ms());
    let plausible = written.filter(|&at_ms| at_ms <= now_ms + CLOCK_ERROR_MS_MAX);
    record.siblings().iter().map(lifetime::ended_ms).chain(plausible).max().unwrap_or(0)
}

const CLOCK_ERROR_MS_MAX: u64 = 3_600_000;
const SIBLINGS_FLAG: u8 = 8;
const LWW_FLAG: u8 = 16;
const VERSION: u8 = 1;
