//! The sizes of keys and buckets (`docs/sizing.md#the-size-of-a-bucket`).
//!
//! A key's size depends only on its name and its siblings, like its Merkle item, and not on its clock or on the time. So homes that have
//! the same Merkle root have the same sizes, and a value that has expired counts until it is removed.

use crate::bucket::Mode;
use crate::codec::{BadBytes, Reader, RecordPeek, Writer};
use crate::collection::elements_of;
use crate::id::{Key, check_bucket};
use crate::limits::SIZED_BUCKETS_MAX;
use crate::record::{Content, Record, Sibling};
use crate::small_bytes::SmallBytes;
use alloc::vec::Vec;

/// The size of one key, or the sum for several keys. A key that has only tombstones has size zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// The keys that have a value.
    pub keys: u64,
    /// Those of them whose last written sibling is a concurrent delete, which hides the value in an `lww` bucket.
    pub deleted_last: u64,
    /// The bytes of the keys and their values.
    pub bytes: u64,
}

impl Size {
    /// Returns the size of a key. `encoded` is `record` as it is stored.
    pub fn from_record(key: &Key, record: &Record, encoded: &[u8]) -> Size {
        if let Some(peek) = RecordPeek::parse(encoded).filter(|peek| !peek.is_summary()) {
            return Size::from_peek(key, &peek);
        }
        let is_tombstone = |sibling: &Sibling| sibling.content == Content::Tombstone;
        let siblings = record.siblings();
        if siblings.iter().all(is_tombstone) {
            return Size::default();
        }
        let strings = siblings.iter().map(|sibling| match &sibling.content {
            Content::Value(value) => value.len() as u64,
            Content::Tombstone | Content::Elements(_) => 0,
        });
        // The siblings of a collection share nearly all their elements.
        let elements = siblings.iter().filter_map(elements_of).map(|elements| elements.bytes()).max();
        Size {
            keys: 1,
            deleted_last: u64::from(record.last_written().is_some_and(is_tombstone) && !record.is_crdt()),
            bytes: key.key().len() as u64 + strings.sum::<u64>() + elements.unwrap_or(0),
        }
    }

    /// Returns the size of a key whose record has one sibling, which must not be a summary.
    #[inline]
    pub fn from_peek(key: &Key, record: &RecordPeek<'_>) -> Size {
        match record.value {
            Some(value) => Size { keys: 1, deleted_last: 0, bytes: (key.key().len() + value.len()) as u64 },
            None => Size::default(),
        }
    }

    /// Returns how many keys readers find in a bucket of this mode.
    pub fn visible_keys(&self, mode: Mode) -> u64 {
        match mode {
            Mode::Lww => self.keys.saturating_sub(self.deleted_last),
            Mode::Siblings => self.keys,
        }
    }

    /// Replaces one key's part of this sum. Saturates, because a disk can silently lose a row, or bring one back.
    #[inline]
    fn replace(&mut self, before: Size, after: Size) {
        let replace = |sum: u64, before: u64, after: u64| sum.saturating_sub(before).saturating_add(after);
        self.keys = replace(self.keys, before.keys, after.keys);
        self.deleted_last = replace(self.deleted_last, before.deleted_last, after.deleted_last);
        self.bytes = replace(self.bytes, before.bytes, after.bytes);
    }
}

/// The size of each bucket in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketSizes {
    /// The buckets that have keys, sorted by name.
    buckets: Vec<(SmallBytes, Size)>,
    /// Whether there were more than [`SIZED_BUCKETS_MAX`] buckets. Nothing is counted from then on.
    has_overflowed: bool,
}

impl BucketSizes {
    /// Updates the size of a key's bucket. `key` is in the form of [`Key::as_bytes`].
    #[inline]
    pub fn change(&mut self, key: &[u8], before: Size, after: Size) {
        if before == after || self.has_overflowed {
            return;
        }
        let name = &key[1..=usize::from(key[0])];
        match self.buckets.binary_search_by(|(bucket, _)| bucket[..].cmp(name)) {
            Ok(at) => {
                let size = &mut self.buckets[at].1;
                size.replace(before, after);
                if size.keys == 0 {
                    self.buckets.remove(at);
                }
            }
            Err(_) if after.keys == 0 => {}
            Err(at) => self.insert(at, name, after),
        }
    }

    #[cold]
    fn insert(&mut self, at: usize, name: &[u8], size: Size) {
        if self.buckets.len() < SIZED_BUCKETS_MAX {
            self.buckets.insert(at, (SmallBytes::new(name), size));
        } else {
            *self = BucketSizes { buckets: Vec::new(), has_overflowed: true };
        }
    }

    /// Whether the partition has had too many buckets to count them.
    pub fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }

    /// The size of one bucket. Zero after an overflow.
    pub fn get(&self, bucket: &str) -> Size {
        let found = self.buckets.binary_search_by(|(name, _)| name[..].cmp(bucket.as_bytes()));
        found.map_or(Size::default(), |at| self.buckets[at].1)
    }

    /// The buckets that have keys, sorted by name. Empty after an overflow.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Size)> {
        let buckets = self.buckets.iter();
        buckets.map(|(name, size)| (core::str::from_utf8(name).expect("bucket names are ASCII"), *size))
    }

    /// Appends the sizes, which must not have overflowed.
    pub fn write(&self, w: &mut Writer) {
        assert!(!self.has_overflowed, "sizes that have overflowed would read back as an empty partition");
        w.varint(self.buckets.len() as u64);
        for (name, size) in &self.buckets {
            w.slice(name);
            [size.keys, size.deleted_last, size.bytes].into_iter().for_each(|number| w.varint(number));
        }
    }

    /// Reads the output of [`BucketSizes::write`].
    pub fn read(r: &mut Reader<'_>) -> Result<BucketSizes, BadBytes> {
        let mut buckets: Vec<(SmallBytes, Size)> = Vec::new();
        for _ in 0..r.count(SIZED_BUCKETS_MAX)? {
            let name = r.slice()?;
            let size = Size { keys: r.varint()?, deleted_last: r.varint()?, bytes: r.varint()? };
            let is_valid_name = core::str::from_utf8(name).is_ok_and(|name| check_bucket(name).is_ok());
            let is_sorted = buckets.last().is_none_or(|(last, _)| last[..] < *name);
            if !is_valid_name || !is_sorted || size.keys == 0 {
                return Err(BadBytes::Malformed);
            }
            buckets.push((SmallBytes::new(name), size));
        }
        Ok(BucketSizes { buckets, has_overflowed: false })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test's unwrap is its assertion")]
mod tests {
    use super::*;
    use crate::codec::encode_record;
    use crate::record::checksum;
    use crate::{Context, Dot, Incarnation, NodeId, RequestId, Stamp};
    use alloc::format;
    use bytes::Bytes;

    /// Returns the size of the key `cart` after concurrent writes, the last of which is the newest. `None` is a delete.
    fn size_after(writes: &[Option<&'static str>]) -> Size {
        let mut record = Record::new();
        for (n, value) in (1..).zip(writes) {
            let content = value.map_or(Content::Tombstone, |value| Content::Value(Bytes::from(value)));
            let sibling = Sibling {
                dot: Dot::new(Incarnation(n), 1),
                checksum: checksum(&content),
                content,
                stamp: Stamp(n),
                request: RequestId(n.into()),
                author: NodeId(1),
                ttl_ms: 0,
                content_type: Bytes::new(),
                meta: Vec::new(),
            };
            record = record.put(&Context::blind(), sibling);
        }
        Size::from_record(&Key::new("b", b"cart").unwrap(), &record, &encode_record(&record))
    }

    fn joined(bucket: &str) -> Bytes {
        Key::new(bucket, b"cart").unwrap().joined()
    }

    #[test]
    fn a_key_counts_once_with_all_its_values_and_not_at_all_without_one() {
        assert_eq!(size_after(&[Some("pen")]), Size { keys: 1, deleted_last: 0, bytes: 7 });
        assert_eq!(size_after(&[Some("pen"), Some("paper")]), Size { keys: 1, deleted_last: 0, bytes: 12 });
        for writes in [&[][..], &[None], &[None, None]] {
            assert_eq!(size_after(writes), Size::default());
        }
    }

    #[test]
    fn a_concurrent_delete_hides_a_key_only_if_it_is_the_last_write_and_that_wins() {
        let visible = |writes| [Mode::Siblings, Mode::Lww].map(|mode| size_after(writes).visible_keys(mode));
        assert_eq!(visible(&[Some("pen"), None]), [1, 0]);
        assert_eq!(visible(&[None, Some("pen")]), [1, 1]);
    }

    #[test]
    fn a_bucket_is_listed_while_it_has_keys() {
        let (mut sizes, none, pen) = (BucketSizes::default(), Size::default(), size_after(&[Some("pen")]));
        ["carts", "b", "carts"].iter().for_each(|bucket| sizes.change(&joined(bucket), none, pen));
        let twice = Size { keys: 2, deleted_last: 0, bytes: 14 };
        assert_eq!(sizes.iter().collect::<Vec<_>>(), [("b", pen), ("carts", twice)]);
        ["b", "carts"].iter().for_each(|bucket| sizes.change(&joined(bucket), pen, none));
        assert_eq!(sizes.iter().collect::<Vec<_>>(), [("carts", pen)]);
    }

    #[test]
    fn with_one_bucket_too_many_nothing_is_counted() {
        let (mut sizes, none, pen) = (BucketSizes::default(), Size::default(), size_after(&[Some("pen")]));
        (0..SIZED_BUCKETS_MAX).for_each(|n| sizes.change(&joined(&format!("b{n}")), none, pen));
        assert_eq!((sizes.iter().count(), sizes.has_overflowed()), (SIZED_BUCKETS_MAX, false));
        ["one-more", "b0"].iter().for_each(|bucket| sizes.change(&joined(bucket), none, pen));
        assert_eq!((sizes.iter().count(), sizes.has_overflowed()), (0, true));
    }
}
