//! Bucket settings: quorums, conflict mode, TTL, eviction and limits.

mod facts;

pub use facts::{BucketFact, Buckets, SETTINGS, read_bucket_fact, write_bucket_fact};

use crate::codec::BadBytes;
use crate::history::RESTORED_BUCKET;
use crate::id::RegionId;
use crate::limits::{DATABASES, REGIONS_MAX, SIBLINGS_MAX, VALUE_BYTES_DEFAULT_MAX, VALUE_BYTES_MAX};
use crate::quota::Quota;
use crate::record::{Content, Record};
use alloc::string::String;
use core::fmt;

/// The bucket behind each Redis database number.
pub const BUCKETS_OF_DATABASES: [&str; DATABASES] = [
    "default",
    "redis-db-1",
    "redis-db-2",
    "redis-db-3",
    "redis-db-4",
    "redis-db-5",
    "redis-db-6",
    "redis-db-7",
    "redis-db-8",
    "redis-db-9",
    "redis-db-10",
    "redis-db-11",
    "redis-db-12",
    "redis-db-13",
    "redis-db-14",
    "redis-db-15",
];
/// How many nodes must reply. Its order only breaks ties in merges.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    One,
    /// More than half of N.
    Quorum,
    /// N nodes.
    All,
    /// This many nodes; at least 1.
    Count(u8),
}

impl Level {
    /// Returns the number of nodes for a replication factor of `n`. A count of 0 or of more than `n` is an error.
    pub fn resolve(self, n: usize) -> Result<usize, LevelTooHigh> {
        match self {
            Level::One => Ok(1),
            Level::Quorum => Ok(n / 2 + 1),
            Level::All => Ok(n),
            Level::Count(count) if count as usize <= n && count > 0 => Ok(count as usize),
            Level::Count(count) => Err(LevelTooHigh { asked: count as usize, n }),
        }
    }

    /// Returns the level that applies with `n` replicas. A count above `n`, which was set before N shrank, means all of them.
    pub fn within(self, n: usize) -> Level {
        match self {
            Level::Count(count) if usize::from(count) > n => Level::All,
            level => level,
        }
    }

    /// Returns the number of nodes for a replication factor of `n`, but at most `n`.
    pub fn count(self, n: usize) -> usize {
        self.resolve(n).unwrap_or(n)
    }

    /// Reads `one`, `quorum`, `all` or a number from 1.
    pub fn parse(text: &str) -> Option<Level> {
        match text {
            "one" => Some(Level::One),
            "quorum" => Some(Level::Quorum),
            "all" => Some(Level::All),
            number => number.parse().ok().filter(|&count| count > 0).map(Level::Count),
        }
    }

    /// Returns the level's encoding on disk and on the wire (`docs/format/bucket.md`).
    pub fn to_byte(self) -> u8 {
        match self {
            Level::One => 253,
            Level::Quorum => 254,
            Level::All => 255,
            Level::Count(count) => count.min(COUNT_MAX),
        }
    }

    /// Reads [`Level::to_byte`] back.
    pub fn from_byte(byte: u8) -> Result<Level, BadBytes> {
        match byte {
            0 => Err(BadBytes::Malformed),
            253 => Ok(Level::One),
            254 => Ok(Level::Quorum),
            255 => Ok(Level::All),
            count => Ok(Level::Count(count)),
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Level::One => f.write_str("one"),
            Level::Quorum => f.write_str("quorum"),
            Level::All => f.write_str("all"),
            Level::Count(count) => write!(f, "{count}"),
        }
    }
}

/// The error for a level that requires no replies, or more than there are replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LevelTooHigh {
    /// The number of replies requested.
    pub asked: usize,
    /// The replication factor.
    pub n: usize,
}

impl fmt::Display for LevelTooHigh {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} replies were requested, but this cluster keeps N={} copies: use 1 to {}",
            self.asked, self.n, self.n
        )
    }
}

impl core::error::Error for LevelTooHigh {}

/// Which siblings a reader sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mode {
    /// A reader sees all siblings, and the application reconciles them.
    Siblings,
    /// A reader sees only the last written sibling; see [`crate::record::Record::last_written`].
    Lww,
}

impl Mode {
    /// Returns `siblings` or `lww`.
    pub fn as_str(self) -> &'static str {
        match self {
            Mode::Siblings => "siblings",
            Mode::Lww => "lww",
        }
    }

    /// Reads what [`Mode::as_str`] returns.
    pub fn parse(text: &str) -> Option<Mode> {
        [Mode::Siblings, Mode::Lww].into_iter().find(|mode| mode.as_str() == text)
    }
}

/// What a side of a network partition may do with a key if it lacks a majority of the key's homes. Strict buckets are not set here, but in
/// the layout. Of two concurrent changes, `Safe` wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Consistency {
    /// It also reads and decides, from the nodes that it has.
    Eventual,
    /// It accepts only writes that need no old value.
    Safe,
}

/// Which keys of a bucket a node may evict when its memory or disk runs short (`docs/caches.md`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Evict {
    #[default]
    None,
    /// The least recently used keys.
    Lru,
    /// The least recently used of the keys that have a TTL.
    VolatileLru,
}

impl Evict {
    /// All policies, in the order of their encoding.
    pub const ALL: [Evict; 3] = [Evict::None, Evict::Lru, Evict::VolatileLru];

    /// Returns the value of the bucket setting `evict`.
    pub fn as_str(self) -> &'static str {
        match self {
            Evict::None => "none",
            Evict::Lru => "lru",
            Evict::VolatileLru => "volatile-lru",
        }
    }

    /// Returns the value of Redis's `maxmemory-policy`.
    pub fn redis_name(self) -> &'static str {
        match self {
            Evict::None => "noeviction",
            Evict::Lru => "allkeys-lru",
            Evict::VolatileLru => "volatile-lru",
        }
    }

    /// Whether this policy allows a key to be evicted.
    pub fn allows(self, has_ttl: impl FnOnce() -> bool) -> bool {
        self == Evict::Lru || self == Evict::VolatileLru && has_ttl()
    }

    /// Whether a record has a value, and this policy allows it to be evicted. Under `VolatileLru`, one sibling without a TTL protects it.
    pub fn applies_to(self, record: &Record) -> bool {
        let values = || record.siblings().iter().filter(|sibling| sibling.content != Content::Tombstone);
        let has_ttl = || match record.is_crdt() {
            true => record.expires_ms().is_some(),
            false => values().all(|value| value.ttl_ms > 0),
        };
        values().next().is_some() && self.allows(has_ttl)
    }
}

/// One bucket's settings. N is not among them: it is one number per cluster, part of the layout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketSettings {
    /// Replies that a read waits for.
    pub r: Level,
    /// Durable copies that a write waits for.
    pub w: Level,
    /// Which siblings a reader sees.
    pub mode: Mode,
    /// The TTL for puts that specify none, in milliseconds; 0 means no expiry.
    pub ttl_ms: u64,
    /// Whether coordinators refuse a put or delete without a context.
    pub require_context: bool,
    /// Whether a node acknowledges a write from memory, before the sync (section 6.1 of the Dynamo paper).
    pub buffered: bool,
    pub evict: Evict,
    /// The largest value, in bytes; at most [`VALUE_BYTES_MAX`].
    pub value_bytes_max: u64,
    /// The most siblings that a put may leave behind; at most [`SIBLINGS_MAX`]. A put that reduces their number is always allowed.
    pub siblings_max: u64,
    /// How many other regions must confirm a write, as far as that many are linked. [`ALL_REGIONS`] stands for all of them.
    pub regions: u8,
    /// The region that runs the bucket's Redis commands. With `None`, each region runs those of its own clients.
    pub commands_in: Option<RegionId>,
    /// For how many seconds the change feed keeps deletes; 0 if the bucket has no feed.
    pub feed_s: u32,
    /// The quota on the bytes of the bucket's keys and values; 0 for none.
    pub bytes_max: u64,
    /// The quota on the number of its keys; 0 for none.
    pub keys_max: u64,
    /// The bucket's weight when a shard is overloaded; from 1 to [`SHARES_MAX`].
    pub shares: u16,
    pub consistency: Consistency,
    /// Whether the audit log names who has deleted each key.
    pub audits_deletes: bool,
}

/// The value of [`BucketSettings::regions`] with which every linked region must confirm a write.
pub const ALL_REGIONS: u8 = u8::MAX;
/// The largest [`BucketSettings::shares`].
pub const SHARES_MAX: u16 = 1000;

impl BucketSettings {
    /// Returns the settings of an unconfigured bucket. The mode is `siblings`, except in the bucket `default`, where it is `lww`.
    pub fn default_for(bucket: &str) -> BucketSettings {
        BucketSettings {
            r: Level::Quorum,
            w: Level::Quorum,
            mode: if bucket == "default" { Mode::Lww } else { Mode::Siblings },
            ttl_ms: 0,
            require_context: false,
            buffered: false,
            evict: Evict::None,
            value_bytes_max: if bucket == RESTORED_BUCKET { VALUE_BYTES_MAX } else { VALUE_BYTES_DEFAULT_MAX }
                as u64,
            siblings_max: SIBLINGS_MAX as u64,
            regions: 0,
            commands_in: None,
            feed_s: 0,
            bytes_max: 0,
            keys_max: 0,
            shares: 1,
            consistency: Consistency::Safe,
            audits_deletes: false,
        }
    }

    #[inline]
    pub fn quota(&self) -> Quota {
        Quota { keys_max: self.keys_max, bytes_max: self.bytes_max }
    }

    /// Whether the bucket has a quota, or other shares than the default.
    pub fn uses_quotas(&self) -> bool {
        self.quota().is_set() || self.shares != 1
    }

    /// Whether a setting that concerns regions differs from its default.
    pub fn uses_regions(&self) -> bool {
        self.regions > 0 || self.commands_in.is_some()
    }

    /// Returns the settings that apply with `n` replicas; see [`Level::within`].
    pub fn within(self, n: usize) -> BucketSettings {
        BucketSettings { r: self.r.within(n), w: self.w.within(n), ..self }
    }

    /// Returns the settings without those that a strict bucket cannot have.
    pub fn for_strict_bucket(self) -> BucketSettings {
        BucketSettings { mode: Mode::Lww, buffered: false, evict: Evict::None, commands_in: None, ..self }
    }

    /// Checks that a strict bucket can have these settings. The error names the first that it cannot have.
    pub fn check_strict(&self) -> Result<(), &'static str> {
        Err(if self.mode != Mode::Lww {
            "a strict bucket has no siblings, so it needs mode=lww"
        } else if self.buffered {
            "a strict bucket acknowledges only what is on disk, so it needs buffered=false"
        } else if self.evict != Evict::None {
            "a strict bucket cannot be a cache, so it needs evict=none"
        } else {
            return Ok(());
        })
    }

    /// Whether every read quorum overlaps every write quorum, with `n` replicas.
    pub fn quorums_overlap(&self, n: usize) -> bool {
        self.r.count(n) + self.w.count(n) > n
    }

    /// Checks that all settings are within their limits for a replication factor of `n`. The error names the first invalid setting.
    pub fn check(&self, n: usize) -> Result<(), String> {
        self.r.resolve(n).map_err(|e| alloc::format!("r: {e}"))?;
        self.w.resolve(n).map_err(|e| alloc::format!("w: {e}"))?;
        if self.value_bytes_max == 0 || self.value_bytes_max > VALUE_BYTES_MAX as u64 {
            return Err(alloc::format!(
                "value_bytes_max is {}: use 1 to {VALUE_BYTES_MAX}",
                self.value_bytes_max
            ));
        }
        if self.siblings_max == 0 || self.siblings_max > SIBLINGS_MAX as u64 {
            return Err(alloc::format!("siblings_max is {}: use 1 to {SIBLINGS_MAX}", self.siblings_max));
        }
        if usize::from(self.regions) >= REGIONS_MAX && self.regions != ALL_REGIONS {
            return Err(alloc::format!("regions is {}: use 0 to {}, or all", self.regions, REGIONS_MAX - 1));
        }
        if !(1..=SHARES_MAX).contains(&self.shares) {
            return Err(alloc::format!("shares is {}: use 1 to {SHARES_MAX}", self.shares));
        }
        if self.commands_in.is_some() && self.mode != Mode::Lww {
            return Err(
                "commands_in needs mode lww, since GET and SET take no locks in a bucket with siblings: set mode=lww too".into()
            );
        }
        Ok(())
    }
}

/// The largest count that a level's one-byte encoding can hold. It is far above any replication factor.
const COUNT_MAX: u8 = 252;
