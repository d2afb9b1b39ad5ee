//! The journal of a shard's Merkle trees: how each write has changed a leaf and a bucket's size since the tree's checkpoint. With it, a
//! restart after a crash reads no records (`docs/format/rows.md#the-journal-of-merkle-trees`).
//!
//! Invariant: a checkpoint that has a *link* row is out of date. It is used only with the journal that the link names, and only if that has
//! all its rows, from the entry that is marked as the first after the checkpoint.

use super::tree_state::Footprint;
use crate::env::Env;
use crate::store::Pages;
use crate::store::rows::{self, JournalAnchor};
use bytes::Bytes;
use gramme_core::PartitionId;
use gramme_core::codec::{BadBytes, Reader, Writer};
use gramme_core::merkle::{DEPTH_MAX, Item, Tree, leaf_of};
use gramme_core::size::{BucketSizes, Size};
use gramme_storage::EngineError;
use std::collections::BTreeMap;
use std::ops::Range;

const IS_FIRST: u8 = 1;
const ADDS_KEY: u8 = 2;
const REMOVES_KEY: u8 = 4;
const CHANGES_SIZE: u8 = 8;

/// Writes the entry for a change of a key, which is in the form of [`gramme_core::Key::as_bytes`].
pub(super) fn write_entry(
    w: &mut Writer,
    (partition, key): (PartitionId, &[u8]),
    (before, after): (Footprint, Footprint),
    is_first: bool,
) {
    let flag = |flag: u8, is_set: bool| if is_set { flag } else { 0 };
    let keys = flag(ADDS_KEY, before.item == 0) | flag(REMOVES_KEY, after.item == 0);
    w.u8(flag(IS_FIRST, is_first) | keys | flag(CHANGES_SIZE, before.size != after.size));
    w.u32(u32::from(partition.0) << 16 | leaf_of(key, DEPTH_MAX));
    w.u128(before.item ^ after.item);
    if before.size != after.size {
        w.raw(&key[..=usize::from(key[0])]);
        for size in [before.size, after.size] {
            [size.keys, size.deleted_last, size.bytes].into_iter().for_each(|number| w.varint(number));
        }
    }
}

struct Entry<'a> {
    flags: u8,
    partition: PartitionId,
    leaf: u16,
    difference: Item,
    /// The bucket's name after its length, and the key's size before and after.
    size: Option<(&'a [u8], Size, Size)>,
}

fn read_entry<'a>(r: &mut Reader<'a>, entries: &'a [u8]) -> Result<Entry<'a>, BadBytes> {
    let (flags, place, difference) = (r.u8()?, r.u32()?, r.u128()?);
    let mut entry = Entry {
        flags,
        partition: PartitionId((place >> 16) as u16),
        leaf: place as u16,
        difference,
        size: None,
    };
    if flags & CHANGES_SIZE != 0 {
        let (start, len) = (r.position(), r.u8()?);
        let name = str::from_utf8(r.raw(len.into())?).map_err(|_| BadBytes::Malformed)?;
        gramme_core::id::check_bucket(name).map_err(|_| BadBytes::Malformed)?;
        let bucket = &entries[start..r.position()];
        let mut size =
            || Ok::<_, BadBytes>(Size { keys: r.varint()?, deleted_last: r.varint()?, bytes: r.varint()? });
        entry.size = Some((bucket, size()?, size()?));
    }
    Ok(entry)
}

/// The entries of one partition since its last checkpoint.
pub(super) struct Changes {
    /// The number of the row with the first entry.
    pub(super) first_row: u64,
    entries: Vec<u8>,
}

impl Changes {
    pub(super) fn apply(&self, tree: &mut Tree, mut sizes: Option<&mut BucketSizes>) {
        let mut r = Reader::new(&self.entries);
        while r.remaining() > 0 {
            let entry = read_entry(&mut r, &self.entries).expect("the entries were read before");
            let keys = i64::from(entry.flags & ADDS_KEY != 0) - i64::from(entry.flags & REMOVES_KEY != 0);
            tree.change_leaf(entry.leaf, entry.difference, keys);
            if let (Some(sizes), Some((bucket, before, after))) = (&mut sizes, entry.size) {
                sizes.change(bucket, before, after);
            }
        }
    }
}

/// What a shard finds of its journal at startup.
#[derive(Default)]
pub(super) struct Loaded {
    /// `None` if the journal cannot be used: there is none, it lacks rows, or it was written with another number of shards.
    pub(super) anchor: Option<JournalAnchor>,
    /// The numbers of the rows that are stored, usable or not.
    pub(super) rows: Range<u64>,
    pub(super) bytes: u64,
    pub(super) changes: BTreeMap<PartitionId, Changes>,
}

impl Loaded {
    pub(super) async fn read(env: &Env, shard: usize, shards: usize) -> Result<Loaded, EngineError> {
        let (mut loaded, anchor_row) = (Loaded::default(), rows::journal_anchor_row(shard));
        let (mut pages, mut is_intact) = (Pages::new(anchor_row.clone(), 1024, 1 << 20), true);
        loop {
            let page = match pages.next(|scan| env.engine().scan(scan)).await {
                Ok(Some(page)) => page,
                Ok(None) => break,
                Err(EngineError::Corrupt(_)) => gramme_storage::Page { damaged: true, ..Default::default() },
                Err(cause) => return Err(cause),
            };
            is_intact &= !page.damaged;
            // Damaged rows count too, so that they are removed later.
            let mut all = page.rows;
            all.extend(page.damaged_keys.into_iter().map(|row| (row, Bytes::new())));
            all.sort();
            for (row, value) in &all {
                match row[anchor_row.len()..].try_into().map(u64::from_be_bytes) {
                    Ok(number) => is_intact &= loaded.add_row(number, value).is_ok(),
                    Err(_) => loaded.anchor = rows::decode_journal_anchor(value).ok(),
                }
            }
        }
        loaded.anchor = loaded.anchor.filter(|anchor| is_intact && anchor.shards == shards as u64);
        Ok(loaded)
    }

    fn add_row(&mut self, number: u64, value: &Bytes) -> Result<(), BadBytes> {
        let is_next = self.rows.is_empty() || number == self.rows.end;
        self.rows = if self.rows.is_empty() { number } else { self.rows.start }..number.saturating_add(1);
        self.bytes += rows::journal_cost(value);
        if !is_next {
            // The entries before a gap are of no use, and so are those after it until a partition's next first one.
            self.changes.clear();
        }
        let entries = rows::decode_journal(value)?;
        let mut r = Reader::new(entries);
        while r.remaining() > 0 {
            let (start, entry) = (r.position(), read_entry(&mut r, entries)?);
            if entry.flags & IS_FIRST != 0 {
                self.changes.insert(entry.partition, Changes { first_row: number, entries: Vec::new() });
            }
            if let Some(changes) = self.changes.get_mut(&entry.partition) {
                changes.entries.extend_from_slice(&entries[start..r.position()]);
            }
        }
        Ok(())
    }
}
