//! Ids and keys, each with its own type. They are constructed where bytes enter the system, so that later code cannot confuse a node with a
//! partition, or an unchecked string with a key.

use crate::limits::{BUCKET_NAME_BYTES_MAX, KEY_BYTES_MAX};
use crate::small_bytes::{SmallBytes, concat_bytes};
use alloc::string::String;
use bytes::Bytes;
use core::fmt;
use core::str::FromStr;

macro_rules! hex_id {
    ($(#[$doc:meta])* $name:ident, $inner:ty, $digits:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!("{:0", $digits, "x}"), self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({:x})"), self.0)
            }
        }

        impl FromStr for $name {
            type Err = BadId;
            /// Reads what `Display` writes, in lower or upper case.
            fn from_str(text: &str) -> Result<Self, BadId> {
                if text.len() != $digits || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
                    return Err(BadId { kind: stringify!($name), digits: $digits });
                }
                <$inner>::from_str_radix(text, 16).map($name).map_err(|_| BadId { kind: stringify!($name), digits: $digits })
            }
        }
    };
}

hex_id!(
    /// Identifies a node: a random number, made once and kept in the node's settings. The node keeps it when its
    /// address changes or its disk is lost.
    NodeId,
    u64,
    16
);
hex_id!(
    /// Identifies a cluster: a random number, made by `gramme cluster init`. Nodes of two clusters refuse each other.
    ClusterId,
    u128,
    32
);
hex_id!(
    /// Identifies a data directory: a random number, generated when the directory is first written. If a member reports a different store
    /// id than its peers remember, it has lost its disk or runs on another node's directory.
    StoreId,
    u64,
    16
);
hex_id!(
    /// Identifies a node's replica of a partition, or its hint store, since the last start or data loss: 64 random bits. A node generates a
    /// new one at every start, when it creates or wipes the store, and when it detects data loss. The id is synced to disk before its first
    /// use.
    Incarnation,
    u64,
    16
);
hex_id!(
    /// Identifies one client write, with all its retries. The client generates it, or the door if the client sends none. Retries carry the
    /// same id, so that coordinators recognise them and reuse the first attempt's dot.
    RequestId,
    u128,
    32
);
hex_id!(LayoutHash, u128, 32);
hex_id!(
    /// Identifies a cluster among the regions that it is linked with: the smallest node id in its first layout.
    RegionId,
    u64,
    16
);

impl RequestId {
    /// The high half of the id of every blind SET.
    const BLIND_SET: u64 = 0xb11d_5e70_9c3a_41f7;
    /// The high half of the id of every write from [`RequestId::for_change`].
    const CHANGE: u64 = 0xc4a9_6e1d_37b0_82f5;
    /// The high half of the id of every tombstone that sends the `expired` event.
    const EXPIRY: u64 = 0xe8b1_4ed0_5a27_c963;

    /// The high half of the id of other tombstones that no client has asked for.
    const REMOVAL: u64 = 0x4e30_7a1d_86f2_0b59;

    /// Returns an id for a *blind SET*: a Redis SET that does not depend on anything it has read. No client can retry it under the same id,
    /// so a record need not remember it once another blind SET has overwritten it (`docs/protocol.md#retries`).
    pub const fn for_blind_set(random: u64) -> RequestId {
        RequestId((RequestId::BLIND_SET as u128) << 64 | random as u128)
    }

    pub const fn is_blind_set(self) -> bool {
        (self.0 >> 64) as u64 == RequestId::BLIND_SET
    }

    /// Returns an id for a round's change of a counter or a collection, which records `change` in its own metadata. So a record need not
    /// remember the write once it is overwritten (`docs/rounds.md#resent-changes`).
    pub fn for_change(change: Dot) -> RequestId {
        let hash = xxhash_rust::xxh3::xxh3_64_with_seed(&change.n.to_le_bytes(), change.incarnation.0);
        RequestId((RequestId::CHANGE as u128) << 64 | u128::from(hash))
    }

    pub const fn is_change(self) -> bool {
        (self.0 >> 64) as u64 == RequestId::CHANGE
    }

    /// Returns an id for the tombstone of an expiry or an eviction. Such a tombstone has the stamp of its value, so the id says when it was
    /// written. If it `sends_expired`, the id tells a region that never had the value to send that event too.
    pub const fn for_removal(sends_expired: bool, now_ms: u64, random: u32) -> RequestId {
        let high = if sends_expired { RequestId::EXPIRY } else { RequestId::REMOVAL };
        RequestId((high as u128) << 64 | (now_ms.div_ceil(1000) as u32 as u128) << 32 | random as u128)
    }

    /// Returns the time in an id from [`RequestId::for_removal`]. A tombstone of release 0.3.0 has random bits there.
    pub fn removed_ms(self) -> Option<u64> {
        let is_removal = self.is_expiry() || (self.0 >> 64) as u64 == RequestId::REMOVAL;
        is_removal.then_some((self.0 as u64 >> 32) * 1000)
    }

    /// Returns an id with the high half of `owner`, which says who has written a key.
    pub const fn on_behalf_of(self, owner: RequestId) -> RequestId {
        RequestId(owner.0 >> 64 << 64 | self.0 as u64 as u128)
    }

    pub const fn is_expiry(self) -> bool {
        (self.0 >> 64) as u64 == RequestId::EXPIRY
    }
}

/// The error for a text that does not have the form of an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadId {
    kind: &'static str,
    digits: usize,
}

impl fmt::Display for BadId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a {} is written as {} hexadecimal digits", self.kind, self.digits)
    }
}

impl core::error::Error for BadId {}

/// One of the Q equal slices of the ring (the paper, 6.2 strategy 3).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionId(pub u16);

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The unique id of a write: the `n`-th event of an incarnation. `n` counts from 1.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dot {
    /// The incarnation that made the write.
    pub incarnation: Incarnation,
    /// The write's number, from that incarnation's own counter; never derived from a stored clock.
    pub n: u64,
}

impl Dot {
    pub const fn new(incarnation: Incarnation, n: u64) -> Dot {
        Dot { incarnation, n }
    }
}

impl fmt::Display for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.incarnation, self.n)
    }
}

impl fmt::Debug for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}.{}", self.incarnation.0, self.n)
    }
}

/// A validated bucket and key, as one byte string: `len(bucket), bucket, key`. Its MD5 is its position on the ring. Prefixed with the
/// partition, it is the row's key in the storage engine.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(SmallBytes);

impl Key {
    /// Sorts before all keys. It is only a bound for ranges, and has no bucket.
    pub(crate) const LOWEST: Key = Key(SmallBytes::EMPTY);

    /// Returns the key `key` of bucket `bucket`.
    pub fn new(bucket: &str, key: &[u8]) -> Result<Key, BadKey> {
        check_bucket(bucket)?;
        check_key(key)?;
        Ok(Key(SmallBytes::concat(&[&[bucket.len() as u8], bucket.as_bytes(), key])))
    }

    /// Parses the output of [`Key::as_bytes`], read from a disk or a peer.
    pub fn from_joined(joined: impl AsRef<[u8]>) -> Result<Key, BadKey> {
        let joined = joined.as_ref();
        let bucket_len = *joined.first().ok_or(BadKey::Empty)? as usize;
        if joined.len() < 1 + bucket_len {
            return Err(BadKey::Empty);
        }
        check_bucket(core::str::from_utf8(&joined[1..1 + bucket_len]).map_err(|_| BadKey::BucketName)?)?;
        check_key(&joined[1 + bucket_len..])?;
        Ok(Key(SmallBytes::new(joined)))
    }

    /// Returns `len(bucket) u8, bucket, key`: the bytes that nodes hash, store and send.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns a copy of [`Key::as_bytes`].
    pub fn joined(&self) -> Bytes {
        concat_bytes(&[&self.0])
    }

    #[inline]
    pub fn bucket(&self) -> &str {
        core::str::from_utf8(&self.0[1..1 + self.0[0] as usize]).expect("checked when the key was made")
    }

    /// Returns the key within its bucket.
    #[inline]
    pub fn key(&self) -> &[u8] {
        &self.0[1 + self.0[0] as usize..]
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.bucket(), String::from_utf8_lossy(self.key()).escape_debug())
    }
}

/// Why a bucket and key were refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadKey {
    /// The key has no bytes.
    Empty,
    /// The key is longer than [`KEY_BYTES_MAX`]; carries its length.
    TooLong(usize),
    /// The bucket's name is not 1 to 64 of `a-z A-Z 0-9 _ - .`, or begins with a dot.
    BucketName,
}

impl fmt::Display for BadKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BadKey::Empty => write!(f, "the key is empty: a key has 1 to {KEY_BYTES_MAX} bytes"),
            BadKey::TooLong(len) => write!(f, "the key has {len} bytes: at most {KEY_BYTES_MAX} are allowed"),
            BadKey::BucketName => write!(
                f,
                "the bucket name is not valid: use 1 to {BUCKET_NAME_BYTES_MAX} of a-z A-Z 0-9 _ - . and do not begin with a dot"
            ),
        }
    }
}

impl core::error::Error for BadKey {}

/// Checks whether a bucket may have this name.
pub fn check_bucket(name: &str) -> Result<(), BadKey> {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.');
    let ok = !name.is_empty()
        && name.len() <= BUCKET_NAME_BYTES_MAX
        && !name.starts_with('.')
        && name.bytes().all(allowed);
    if ok { Ok(()) } else { Err(BadKey::BucketName) }
}

fn check_key(key: &[u8]) -> Result<(), BadKey> {
    match key.len() {
        0 => Err(BadKey::Empty),
        len if len > KEY_BYTES_MAX => Err(BadKey::TooLong(len)),
        _ => Ok(()),
    }
}
