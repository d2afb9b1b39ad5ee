//! Merges the settings of buckets one by one. Every node keeps a map from bucket name to a *fact*: the settings, each with the stamp of its
//! last change. Of two versions of a setting the later wins, or else the greater, so nodes can exchange facts in any order. Byte table:
//! `docs/format/bucket.md`.

use super::{BucketSettings, Consistency, Evict, Level, Mode};
use crate::codec::{BadBytes, Reader, Writer};
use crate::hlc::Stamp;
use crate::id::{NodeId, RegionId};
use crate::limits::BUCKETS_MAX;
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use core::array;

/// Defines [`SETTINGS`], and the functions that treat all settings alike.
macro_rules! settings {
    ($($index:literal $name:literal $field:ident,)*) => {
        /// The names of the settings in the API.
        pub const SETTINGS: [&str; 17] = [$($name),*];

        impl BucketSettings {
            fn compare(&self, other: &BucketSettings) -> [core::cmp::Ordering; SETTINGS.len()] {
                [$(self.$field.cmp(&other.$field)),*]
            }

            /// Returns these settings, with those of `other` whose index is taken.
            fn with(&self, other: &BucketSettings, is_taken: impl Fn(usize) -> bool) -> BucketSettings {
                BucketSettings { $($field: if is_taken($index) { other.$field } else { self.$field }),* }
            }
        }
    };
}

// This is also the order in which their stamps are stored.
settings! {
    0 "r" r, 1 "w" w, 2 "mode" mode, 3 "ttl" ttl_ms, 4 "require_context" require_context, 5 "buffered" buffered, 6 "evict" evict,
    7 "value_bytes_max" value_bytes_max, 8 "siblings_max" siblings_max, 9 "regions" regions, 10 "commands_in" commands_in,
    11 "feed" feed_s, 12 "bytes_max" bytes_max, 13 "keys_max" keys_max, 14 "shares" shares, 15 "consistency" consistency,
    16 "audit" audits_deletes,
}

/// A bucket's settings, with the stamps that decide which of two versions of each wins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketFact {
    /// After a merge these may contradict each other; see [`BucketFact::effective`].
    pub settings: BucketSettings,
    /// When each of the [`SETTINGS`] was last set; 0 if no administrator has set it.
    stamps: [Stamp; SETTINGS.len()],
    /// The node that has made the latest change.
    author: NodeId,
}

impl BucketFact {
    /// Returns a fact that sets all settings.
    pub fn new(settings: BucketSettings, stamp: Stamp, author: NodeId) -> BucketFact {
        BucketFact { settings, stamps: [stamp; SETTINGS.len()], author }
    }

    /// Returns the stamp of the latest change.
    pub fn stamp(&self) -> Stamp {
        self.stamps.into_iter().max().unwrap_or_default()
    }

    /// Returns the settings that apply. If one change has set `commands_in` and a concurrent one `mode=siblings`, the mode wins, since it
    /// hides no value.
    pub fn effective(&self) -> BucketSettings {
        let commands_in = self.settings.commands_in.filter(|_| self.settings.mode == Mode::Lww);
        BucketSettings { commands_in, ..self.settings }
    }

    /// Returns the fact after the settings in `names` were set as in `wanted`. `stamp` must be later than [`BucketFact::stamp`].
    pub fn changed(
        &self,
        wanted: &BucketSettings,
        names: &[&str],
        stamp: Stamp,
        author: NodeId,
    ) -> BucketFact {
        let is_named = |index: usize| names.contains(&SETTINGS[index]);
        // A setting that a merge has overruled must not come into force with this change.
        let settings = self.effective().with(wanted, is_named);
        let order = settings.compare(&self.settings);
        let stamps =
            array::from_fn(
                |index| if is_named(index) || order[index].is_ne() { stamp } else { self.stamps[index] },
            );
        BucketFact { settings, stamps, author }
    }

    fn join(&self, other: &BucketFact) -> BucketFact {
        let order = other.settings.compare(&self.settings);
        let wins = |index: usize| other.stamps[index].cmp(&self.stamps[index]).then(order[index]).is_gt();
        BucketFact {
            settings: self.settings.with(&other.settings, wins),
            stamps: array::from_fn(|index| self.stamps[index].max(other.stamps[index])),
            author: (self.stamp(), self.author).max((other.stamp(), other.author)).1,
        }
    }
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
        self.get(bucket).map_or_else(|| BucketSettings::default_for(bucket), BucketFact::effective)
    }

    pub fn get(&self, bucket: &str) -> Option<&BucketFact> {
        self.facts.get(bucket)
    }

    pub fn is_configured(&self, bucket: &str) -> bool {
        self.facts.contains_key(bucket)
    }

    /// Whether merging a fact would change nothing.
    pub fn includes(&self, bucket: &str, fact: &BucketFact) -> bool {
        self.get(bucket).is_some_and(|mine| mine.join(fact) == *mine)
    }

    /// Merges a fact, and returns whether that has changed anything.
    pub fn merge_one(&mut self, bucket: &str, fact: BucketFact) -> bool {
        let joined = self.get(bucket).map(|mine| mine.join(&fact)).unwrap_or(fact);
        self.facts.insert(bucket.to_string(), joined.clone()) != Some(joined)
    }

    /// Merges all facts of `other`, and returns whether that has changed anything.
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
    w.u64(fact.stamp().0);
    w.u64(fact.author.0);
    let (settings, has_stamps) = (&fact.settings, fact.stamps != [fact.stamp(); SETTINGS.len()]);
    w.u8(settings.r.to_byte());
    w.u8(settings.w.to_byte());
    let is_eventual = settings.consistency == Consistency::Eventual;
    w.u8(u8::from(settings.mode == Mode::Lww)
        | u8::from(is_eventual) << 1
        | u8::from(settings.audits_deletes) << 2);
    w.varint(settings.ttl_ms);
    let flags =
        u8::from(settings.require_context) | u8::from(settings.buffered) << 1 | (settings.evict as u8) << 2;
    let flags = if settings.feed_s > 0 { flags | HAS_FEED } else { flags };
    let flags = if settings.uses_quotas() { flags | USES_QUOTAS } else { flags };
    let flags = if has_stamps { flags | HAS_STAMPS } else { flags };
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
    if has_stamps {
        fact.stamps.iter().for_each(|stamp| w.varint(stamp.0));
    }
}

/// Reads [`write_bucket_fact`] back.
pub fn read_bucket_fact(r: &mut Reader<'_>) -> Result<(String, BucketFact), BadBytes> {
    let name = r.text()?.to_string();
    let stamp = Stamp(r.u64()?);
    let author = NodeId(r.u64()?);
    let (r_level, w_level) = (Level::from_byte(r.u8()?)?, Level::from_byte(r.u8()?)?);
    let modes = r.u8()?;
    let mode = if modes & 1 != 0 { Mode::Lww } else { Mode::Siblings };
    let consistency = if modes & 2 != 0 { Consistency::Eventual } else { Consistency::Safe };
    let audits_deletes = *[false, true].get(usize::from(modes >> 2)).ok_or(BadBytes::Malformed)?;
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
            .get(usize::from((flags & !USES_REGIONS & !HAS_FEED & !USES_QUOTAS & !HAS_STAMPS) >> 2))
            .ok_or(BadBytes::Malformed)?,
        value_bytes_max: r.varint()?,
        siblings_max: r.varint()?,
        regions: 0,
        commands_in: None,
        feed_s: 0,
        bytes_max: 0,
        keys_max: 0,
        shares: 1,
        consistency,
        audits_deletes,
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
    let mut fact = BucketFact::new(settings, stamp, author);
    if flags & HAS_STAMPS != 0 {
        for stamp in &mut fact.stamps {
            *stamp = Stamp(r.varint()?);
        }
    }
    if fact.stamp() == stamp { Ok((name, fact)) } else { Err(BadBytes::Malformed) }
}

/// The flag that says that the settings for regions follow.
const USES_REGIONS: u8 = 16;
/// The flag that says that the retention of the feed follows.
const HAS_FEED: u8 = 32;
/// The flag that says that the quota and the shares follow.
const USES_QUOTAS: u8 = 64;
/// The flag that says that a stamp for each setting follows. Without it, all have the same.
const HAS_STAMPS: u8 = 128;
