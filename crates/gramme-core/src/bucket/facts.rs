//! Every node keeps a map from bucket name to a *fact*: (settings, stamp, author). Of two facts, the one with the larger (stamp, author)
//! wins, so nodes can exchange them in any order. A node that lost its disk may give two facts the same stamp. The larger encoded settings
//! then win, so that all nodes choose the same fact. Byte table: `docs/format/bucket.md`.

use super::{BucketSettings, Evict, Level, Mode};
use crate::codec::{BadBytes, Reader, Writer};
use crate::hlc::Stamp;
use crate::id::{NodeId, RegionId};
use crate::limits::BUCKETS_MAX;
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

/// A bucket's settings, with the stamp and the author that decide which of two versions wins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketFact {
    pub settings: BucketSettings,
    /// The hybrid time at which the author received the settings.
    pub stamp: Stamp,
    /// The node that received the settings from an administrator.
    pub author: NodeId,
}

/// The settings of all buckets that have their own. Merging two maps is commutative, associative and idempotent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Buckets {
    facts: BTreeMap<String, BucketFact>,
}

impl Buckets {
    /// Returns a map in which no bucket has settings of its own.
    pub const fn new() -> Buckets {
        Buckets { facts: BTreeMap::new() }
    }

    pub fn settings(&self, bucket: &str) -> BucketSettings {
        self.facts
            .get(bucket)
            .map_or_else(|| BucketSettings::default_for(bucket), |fact| fact.settings.clone())
    }

    pub fn is_configured(&self, bucket: &str) -> bool {
        self.facts.contains_key(bucket)
    }

    /// Stores a fact if it wins over the current one, and returns whether it did.
    pub fn merge_one(&mut self, bucket: &str, fact: BucketFact) -> bool {
        match self.facts.get(bucket) {
            Some(mine) if rank(mine) >= rank(&fact) => false,
            _ => {
                self.facts.insert(bucket.to_string(), fact);
                true
            }
        }
    }

    /// Merges all facts of `other`, and returns whether any of them won.
    pub fn merge(&mut self, other: &Buckets) -> bool {
        other
            .facts
            .iter()
            .fold(false, |changed, (bucket, fact)| self.merge_one(bucket, fact.clone()) | changed)
    }

    /// Returns all facts in order of bucket name.
    pub fn facts(&self) -> impl Iterator<Item = (&str, &BucketFact)> {
        self.facts.iter().map(|(name, fact)| (name.as_str(), fact))
    }

    /// Whether this bucket can be given its own settings: either it already has them, or fewer than [`BUCKETS_MAX`] buckets do.
    pub fn has_capacity_for(&self, bucket: &str) -> bool {
        self.facts.len() < BUCKETS_MAX || self.is_configured(bucket)
    }

    /// Returns a hash of the whole map. Peers whose hashes are equal need not send each other their maps.
    pub fn digest(&self) -> u64 {
        let mut w = Writer::new();
        for (name, fact) in &self.facts {
            write_bucket_fact(&mut w, name, fact);
        }
        xxhash_rust::xxh3::xxh3_64(w.as_slice())
    }
}

pub fn write_bucket_fact(w: &mut Writer, name: &str, fact: &BucketFact) {
    w.slice(name.as_bytes());
    w.u64(fact.stamp.0);
    w.u64(fact.author.0);
    write_settings(w, &fact.settings);
}

fn write_settings(w: &mut Writer, settings: &BucketSettings) {
    w.u8(settings.r.to_byte());
    w.u8(settings.w.to_byte());
    w.u8(u8::from(settings.mode == Mode::Lww));
    w.varint(settings.ttl_ms);
    let flags =
        u8::from(settings.require_context) | u8::from(settings.buffered) << 1 | (settings.evict as u8) << 2;
    let flags = if settings.feed_s > 0 { flags | HAS_FEED } else { flags };
    let flags = if settings.uses_quotas() { flags | USES_QUOTAS } else { flags };
    w.u8(if settings.uses_regions() { flags | USES_REGIONS } else { flags });
    w.varint(settings.value_bytes_max);
    w.varint(settings.siblings_max);
    if settings.uses_regions() {
        w.u8(settings.regions);
        w.u64(settings.commands_in.map_or(0, |region| region.0));
    }
    if settings.feed_s > 0 {
        w.varint(settings.feed_s.into());
    }
    if settings.uses_quotas() {
        w.varint(settings.bytes_max);
        w.varint(settings.keys_max);
        w.varint(settings.shares.into());
    }
}

fn rank(fact: &BucketFact) -> (Stamp, NodeId, Vec<u8>) {
    let mut w = Writer::new();
    write_settings(&mut w, &fact.settings);
    (fact.stamp, fact.author, w.into_vec())
}

/// Reads [`write_bucket_fact`] back.
pub fn read_bucket_fact(r: &mut Reader<'_>) -> Result<(String, BucketFact), BadBytes> {
    let name = r.text()?.to_string();
    let stamp = Stamp(r.u64()?);
    let author = NodeId(r.u64()?);
    let (r_level, w_level) = (Level::from_byte(r.u8()?)?, Level::from_byte(r.u8()?)?);
    let mode = if r.flag()? { Mode::Lww } else { Mode::Siblings };
    let ttl_ms = r.varint()?;
    let flags = r.u8()?;
    let mut settings = BucketSettings {
        r: r_level,
        w: w_level,
        mode,
        ttl_ms,
        require_context: flags & 1 != 0,
        buffered: flags & 2 != 0,
        evict: *Evict::ALL
            .get(usize::from((flags & !USES_REGIONS & !HAS_FEED & !USES_QUOTAS) >> 2))
            .ok_or(BadBytes::Malformed)?,
        value_bytes_max: r.varint()?,
        siblings_max: r.varint()?,
        regions: 0,
        commands_in: None,
        feed_s: 0,
        bytes_max: 0,
        keys_max: 0,
        shares: 1,
    };
    if flags & USES_REGIONS != 0 {
        settings.regions = r.u8()?;
        settings.commands_in = Some(r.u64()?).filter(|&id| id != 0).map(RegionId);
        settings.uses_regions().then_some(()).ok_or(BadBytes::Malformed)?;
    }
    if flags & HAS_FEED != 0 {
        settings.feed_s =
            r.varint()?.try_into().ok().filter(|&seconds| seconds > 0).ok_or(BadBytes::Malformed)?;
    }
    if flags & USES_QUOTAS != 0 {
        (settings.bytes_max, settings.keys_max) = (r.varint()?, r.varint()?);
        settings.shares = r.varint()?.try_into().map_err(|_| BadBytes::Malformed)?;
        settings.uses_quotas().then_some(()).ok_or(BadBytes::Malformed)?;
    }
    crate::id::check_bucket(&name).map_err(|_| BadBytes::Malformed)?;
    Ok((name, BucketFact { settings, stamp, author }))
}

/// The flag that says that the settings for regions follow.
const USES_REGIONS: u8 = 16;
/// The flag that says that the retention of the feed follows.
const HAS_FEED: u8 = 32;
/// The flag that says that the quota and the shares follow.
const USES_QUOTAS: u8 = 64;
