//! The row formats in which a node stores its state. `docs/format/rows.md` has the byte tables.
//!
//! Every row key is `partition u16 big-endian, kind u8, rest`. A partition's rows are contiguous in key order, so the partition can be
//! scanned, moved and dropped as a unit (the paper, 6.2 strategy 3).

mod deliveries;
mod journals;

pub(crate) use deliveries::*;
pub(crate) use journals::*;

use crate::data_state::{DataState, HomeCopy};
use bytes::Bytes;
use gramme_core::cache::{CacheFrontiers, read_cache_frontiers, write_cache_frontiers};
use gramme_core::closed::{End, read_end, write_end};
use gramme_core::codec::{BadBytes, Reader, Writer, decode_record, seal, unseal};
use gramme_core::collection::rows::{Row, shortened};
use gramme_core::collection::{Version, read_versions, write_versions};
use gramme_core::frontier::{read_frontier, write_frontier};
use gramme_core::gossip::{Entry, Name, read_entry, write_entry};
use gramme_core::limits::ELEMENT_ROW_NAME_BYTES_MAX;
use gramme_core::merkle::{Item, Tree, read_tree, write_tree};
use gramme_core::seen::SeenRow;
use gramme_core::size::BucketSizes;
use gramme_core::strict::FIRST_STRICT_PARTITION;
use gramme_core::{Frontier, Incarnation, Key, NodeId, PartitionId, Record, SmallBytes, Stamp, concat_bytes};
use gramme_storage::NODE_ROWS;
use gramme_wire::Remembered;
use std::collections::BTreeMap;

/// The store's identity; written by the server, `rest` empty.
pub const KIND_IDENTITY: u8 = 0x01;
/// What this node remembers of a peer; written by the server, `rest` = node id.
pub const KIND_PEER: u8 = 0x02;
/// A bucket's settings; node-wide, `rest` = its name.
pub const KIND_BUCKET: u8 = 0x03;
/// A home's record of a key: `rest` = the key, prefixed with its bucket name.
pub const KIND_DATA: u8 = 0x11;
/// A hint: a fallback's record of a key, and the homes that it is meant for.
pub const KIND_HINT: u8 = 0x12;
/// A row of a replica's seen clock: `rest` = incarnation.
pub const KIND_SEEN: u8 = 0x13;
/// A home's current incarnation, and the state of its replica; `rest` empty.
pub const KIND_REPLICA: u8 = 0x14;
/// A hint store's current incarnation: `rest` empty.
pub const KIND_HINT_STORE: u8 = 0x15;
/// The writes that the other homes have reported as durably seen: `rest` empty.
pub const KIND_MEMBERS: u8 = 0x17;
/// The time of a hint store's first hint: `rest` empty.
pub const KIND_HINTS_SINCE: u8 = 0x1a;

/// The checkpoint of a home's Merkle tree, emptied as soon as the tree changes unless there is a journal: `rest` empty.
pub const KIND_TREE: u8 = 0x1b;
/// An entry in the due list (the reclaim queue), which orders by time the records that a home may eventually reclaim: `rest` = when to
/// check the record, in Unix seconds as u32 big-endian, then its key. The row with an empty `rest` is the bookmark: it names the last
/// incarnation for which the list is complete.
pub const KIND_DUE: u8 = 0x1c;
/// A home's reclaim frontier: `rest` empty.
pub const KIND_FRONTIER: u8 = 0x1d;
/// The set of writes that remain valid from a dead incarnation. Every node stores it: `rest` = incarnation.
pub const KIND_END: u8 = 0x1e;
/// Records the last data loss that the partition has handled, as a copy of the value of [`gramme_storage::LOSS_ROW`]; `rest` empty. The
/// node-wide row of this kind records the last loss that the Paxos acceptor has handled.
pub const KIND_LOSS_NOTED: u8 = 0x1f;
/// A gossip entry about the cluster; node-wide, `rest` = the bytes of its name.
pub const KIND_CLUSTER: u8 = 0x20;
/// The Paxos acceptor's promise and accepted value for the next layout; node-wide, `rest` empty.
pub const KIND_ACCEPTOR: u8 = 0x21;

/// One element of a large collection; the home's record holds only the collection's summary. `rest` = the key's length as u16 big-endian,
/// the key prefixed with its bucket name, and the element's name.
pub const KIND_ELEMENT: u8 = 0x22;
/// Like [`KIND_ELEMENT`], for a hint.
pub const KIND_HINT_ELEMENT: u8 = 0x23;
/// The sizes of a home's buckets, valid while the checkpoint in [`KIND_TREE`] has the root that this row names: `rest` empty.
pub const KIND_SIZES: u8 = 0x24;
/// A home's cache frontiers, if it has any: `rest` empty.
pub const KIND_CACHE_FRONTIERS: u8 = 0x25;
/// The fallbacks that may have hints of a home's partition, if there are any: `rest` empty.
pub const KIND_HINT_HOLDERS: u8 = 0x26;
/// The horizons of a home's change feeds, if there are any: `rest` empty.
pub const KIND_HORIZONS: u8 = 0x29;
/// Says that the checkpoint in [`KIND_TREE`] needs the entries of a journal: `rest` empty.
pub const KIND_TREE_LINK: u8 = 0x2a;
/// The journal of a shard's Merkle trees; node-wide. `rest` = the shard as u16, and except in its anchor a number as u64, both big-endian.
pub const KIND_TREE_JOURNAL: u8 = 0x2b;
/// Keys that another node may have missed; node-wide. `rest` = the partition as u16, and a number as u32, both big-endian.
pub const KIND_MISSED: u8 = 0x2c;
/// The value that a row had in a snapshot; node-wide. `rest` = the shard as u16 and the snapshot's id as u64, both big-endian, and that row.
pub const KIND_PRESERVED: u8 = 0x2d;
/// A keeper's copy of what a silent door has popped; node-wide. `rest` = the door's boot and the copy's number, each as u64 big-endian.
pub const KIND_DELIVERY: u8 = 0x2e;
/// A home's promised term and ledger; node-wide. `rest` = the partition as u16 big-endian.
pub const KIND_LEDGER: u8 = 0x2f;
/// An entry to which such a ledger refers: `rest` is the partition and the transaction's owner.
pub const KIND_LARGE_ENTRY: u8 = 0x34;

// The partition of a strict bucket has the kinds below, and also `KIND_DATA`, `KIND_ELEMENT`, `KIND_DUE` and `KIND_LOSS_NOTED`.

/// The results of one session's runs in one round: `rest` = the session, and the index of the round's entry, each as u64 big-endian.
pub const KIND_SESSION: u8 = 0x27;
/// A strict bucket's stage and size: `rest` empty.
pub const KIND_STRICT_BUCKET: u8 = 0x28;
/// A Raft replica's id and vote: `rest` empty.
pub const KIND_RAFT_REPLICA: u8 = 0x30;
/// How far a Raft replica has applied its log: `rest` empty.
pub const KIND_RAFT_APPLIED: u8 = 0x31;
/// An entry of the Raft log: `rest` = its index as u64 big-endian.
pub const KIND_RAFT_LOG: u8 = 0x32;
/// The permission to found a group; node-wide. `rest` = the partition as u16, and the replica's number as u64, both big-endian.
pub const KIND_RAFT_FOUNDER: u8 = 0x33;

/// The row key of an element of the record in `row`.
pub fn element_row(row: &[u8], name: &[u8]) -> Bytes {
    let (head, key) = row.split_at(3.min(row.len()));
    let kind = if head.get(2) == Some(&KIND_HINT) { KIND_HINT_ELEMENT } else { KIND_ELEMENT };
    let mut bytes = Vec::with_capacity(row.len() + 2 + name.len());
    bytes.extend_from_slice(&head[..2.min(head.len())]);
    bytes.push(kind);
    bytes.extend_from_slice(&(key.len() as u16).to_be_bytes());
    bytes.extend_from_slice(key);
    bytes.extend_from_slice(shortened(name).as_deref().unwrap_or(name));
    bytes.into()
}

/// Extracts the element's name from a row key built by [`element_row`]. A long name is returned in its shortened form.
pub fn name_in(row: &[u8]) -> &[u8] {
    let rest = &row[3.min(row.len())..];
    let key = rest.first_chunk::<2>().map_or(0, |len| u16::from_be_bytes(*len) as usize);
    rest.get(2 + key..).unwrap_or_default()
}

/// Returns the row key of the record to which an element's row belongs, or `None` if it is not an element's row.
pub fn record_row(element: &[u8]) -> Option<Bytes> {
    let (&[high, low, kind, len_high, len_low], rest) = element.split_first_chunk()?;
    let kind = match kind {
        KIND_ELEMENT => KIND_DATA,
        KIND_HINT_ELEMENT => KIND_HINT,
        _ => return None,
    };
    Some(concat_bytes(&[&[high, low, kind], rest.get(..u16::from_be_bytes([len_high, len_low]).into())?]))
}

/// The row key of a key's record or hint.
pub fn key_row(partition: PartitionId, kind: u8, key: &Key) -> Bytes {
    row(partition.0, kind, key.as_bytes())
}

/// The prefix of the rows of a bucket's records at a home.
pub fn bucket_row(partition: PartitionId, bucket: &str) -> Bytes {
    row(partition.0, KIND_DATA, &[&[bucket.len() as u8], bucket.as_bytes()].concat())
}

/// The row key of one incarnation's part of a seen clock.
pub fn seen_row(partition: PartitionId, kind: u8, incarnation: Incarnation) -> Bytes {
    row(partition.0, kind, &incarnation.0.to_be_bytes())
}

/// The row key of state that belongs to the whole node and not to a partition.
pub fn node_row(kind: u8, rest: &[u8]) -> Bytes {
    row(NODE_ROWS, kind, rest)
}

/// Builds the row key of a [`KIND_DUE`] entry. `at_s` is when to check the record, and `key` includes the bucket name.
pub fn due_row(partition: PartitionId, at_s: u32, key: &[u8]) -> Bytes {
    row(partition.0, KIND_DUE, &[&at_s.to_be_bytes()[..], key].concat())
}

/// Returns the time and key of a [`KIND_DUE`] entry, or `None` if the row is not one.
pub fn parse_due_row(entry: &Bytes) -> Option<(u32, Key)> {
    let rest = rest(entry);
    let at_s = rest.first_chunk::<4>()?;
    Some((u32::from_be_bytes(*at_s), Key::from_joined(rest.slice(4..)).ok()?))
}

/// Joins `partition, kind, rest` into a row key.
pub fn row(partition: u16, kind: u8, rest: &[u8]) -> Bytes {
    concat_bytes(&[&head(partition, kind), rest])
}

/// Returns the row key of a home's record, without an allocation if it is short.
pub(crate) fn small_data_row(partition: PartitionId, key: &Key) -> SmallBytes {
    SmallBytes::concat(&[&head(partition.0, KIND_DATA), key.as_bytes()])
}

fn head(partition: u16, kind: u8) -> [u8; 3] {
    let [high, low] = partition.to_be_bytes();
    [high, low, kind]
}

/// Returns the partition of a [`KIND_DATA`] row key or key prefix, and `None` for other kinds.
pub fn partition_of_home_data(row: &[u8]) -> Option<PartitionId> {
    match row {
        [high, low, KIND_DATA, ..] => Some(PartitionId(u16::from_be_bytes([*high, *low])))
            .filter(|partition| partition.0 < FIRST_STRICT_PARTITION),
        _ => None,
    }
}

/// The `rest` of a row key.
pub fn rest(row: &Bytes) -> Bytes {
    row.slice(3.min(row.len())..)
}

/// Encodes one incarnation's part of a seen clock as ranges of sequence numbers, along with the latest timestamp from the shard's hybrid
/// logical clock. The node reloads the timestamp on restart, so that new timestamps are greater than any on disk.
pub fn encode_seen(row: &SeenRow, last_stamp: Stamp) -> Bytes {
    let mut w = Writer::with_capacity(32);
    w.u8(VERSION);
    w.u64(last_stamp.0);
    w.varint(row.ranges().len() as u64);
    for &(lo, hi) in row.ranges() {
        w.varint(lo);
        w.varint(hi - lo);
    }
    finish_sealed(w)
}

/// Decodes the output of [`encode_seen`].
pub fn decode_seen(bytes: &[u8]) -> Result<(SeenRow, Stamp), BadBytes> {
    let mut r = unseal(bytes, VERSION)?;
    let last_stamp = Stamp(r.u64()?);
    let count = r.count_of(2)?;
    let mut runs = Vec::with_capacity(count);
    for _ in 0..count {
        let lo = r.varint()?;
        runs.push((lo, lo.checked_add(r.varint()?).ok_or(BadBytes::Malformed)?));
    }
    r.end()?;
    Ok((SeenRow::from_ranges(runs), last_stamp))
}

/// Encodes a home's incarnation and the state of its copy of the partition.
pub(crate) fn encode_replica(incarnation: Incarnation, copy: &HomeCopy) -> Bytes {
    let mut w = Writer::new();
    w.u8(REPLICA_VERSION);
    w.u64(incarnation.0);
    w.u64(copy.generation);
    w.u8(match copy.state {
        DataState::Complete if copy.never_lost_anything() => 0,
        DataState::Refilling | DataState::Unverified => 1,
        DataState::Complete => 2,
        DataState::Filling => 3,
    });
    w.varint(copy.pulled_from.len() as u64);
    copy.pulled_from.iter().for_each(|home| w.u64(home.0));
    finish_sealed(w)
}

/// Decodes the output of [`encode_replica`]. A home takes a new incarnation after a restart.
pub(crate) fn decode_replica(bytes: &[u8]) -> Result<(Incarnation, HomeCopy), BadBytes> {
    let mut r = unseal(bytes, REPLICA_VERSION)?;
    let (incarnation, generation) = (Incarnation(r.u64()?), r.u64()?);
    let state = match r.u8()? {
        0 | 2 => DataState::Complete,
        1 => DataState::Refilling,
        3 => DataState::Filling,
        _ => return Err(BadBytes::Malformed),
    };
    let pulled_from = (0..r.count_of(8)?).map(|_| r.u64().map(NodeId)).collect::<Result<_, _>>()?;
    r.end()?;
    Ok((incarnation, HomeCopy { generation, state, pulled_from }))
}

/// Encodes what the other homes have reported as durably seen.
pub(crate) fn encode_members(members: &BTreeMap<NodeId, Remembered>) -> Bytes {
    let mut w = Writer::new();
    w.u8(VERSION);
    w.varint(members.len() as u64);
    for (member, remembered) in members {
        w.u64(member.0);
        w.u64(remembered.generation);
        write_frontier(&mut w, &remembered.bases);
    }
    finish_sealed(w)
}

/// Decodes the output of [`encode_members`].
pub(crate) fn decode_members(bytes: &[u8]) -> Result<BTreeMap<NodeId, Remembered>, BadBytes> {
    let mut r = unseal(bytes, VERSION)?;
    let mut members = BTreeMap::new();
    for _ in 0..r.count_of(17)? {
        let member = NodeId(r.u64()?);
        members.insert(member, Remembered { generation: r.u64()?, bases: read_frontier(&mut r)? });
    }
    r.end()?;
    Ok(members)
}

pub(crate) fn encode_frontier(frontier: &Frontier) -> Bytes {
    encode_sealed(|w| write_frontier(w, frontier))
}

/// Decodes the output of [`encode_frontier`].
pub(crate) fn decode_frontier(bytes: &[u8]) -> Result<Frontier, BadBytes> {
    decode_sealed(bytes, read_frontier)
}

pub fn encode_cache_frontiers(frontiers: &CacheFrontiers) -> Bytes {
    encode_sealed(|w| write_cache_frontiers(w, frontiers))
}

/// Decodes the output of [`encode_cache_frontiers`].
pub(crate) fn decode_cache_frontiers(bytes: &[u8]) -> Result<CacheFrontiers, BadBytes> {
    decode_sealed(bytes, read_cache_frontiers)
}

/// Encodes the set of a dead incarnation's valid writes, and whether that set is final.
pub fn encode_end(end: &End) -> Bytes {
    encode_sealed(|w| write_end(w, end))
}

/// Decodes the output of [`encode_end`].
pub fn decode_end(bytes: &[u8]) -> Result<End, BadBytes> {
    decode_sealed(bytes, read_end)
}

/// Encodes a gossip entry about the cluster, with its name.
pub(crate) fn encode_gossip(name: &Name, entry: &Entry) -> Bytes {
    encode_sealed(|w| write_entry(w, name, entry))
}

/// Decodes the output of `encode_gossip`.
pub fn decode_gossip(bytes: &[u8]) -> Result<(Name, Entry), BadBytes> {
    decode_sealed(bytes, read_entry)
}

pub fn encode_incarnation(incarnation: Incarnation) -> Bytes {
    let mut w = Writer::new();
    w.u8(VERSION);
    w.u64(incarnation.0);
    finish_sealed(w)
}

/// Encodes the due list's bookmark: the home's last incarnation for which the list is complete.
pub fn encode_bookmark(incarnation: Incarnation) -> Bytes {
    let mut w = Writer::new();
    w.u8(VERSION);
    w.u64(incarnation.0);
    w.u8(LISTS_TOMBSTONES);
    finish_sealed(w)
}

/// Decodes the output of [`encode_bookmark`]. Rejects the bookmark of a list that omits tombstones (`LISTS_TOMBSTONES`), so that the home
/// rebuilds the list.
pub fn decode_bookmark(bytes: &[u8]) -> Result<Incarnation, BadBytes> {
    let mut r = unseal(bytes, VERSION)?;
    let incarnation = Incarnation(r.u64()?);
    if r.u8()? != LISTS_TOMBSTONES {
        return Err(BadBytes::Malformed);
    }
    r.end()?;
    Ok(incarnation)
}

/// Encodes the wall-clock time of a hint store's first hint, in milliseconds.
pub fn encode_since(since_ms: u64) -> Bytes {
    let mut w = Writer::new();
    w.u8(VERSION);
    w.u64(since_ms);
    finish_sealed(w)
}

/// Decodes the output of [`encode_since`].
pub fn decode_since(bytes: &[u8]) -> Result<u64, BadBytes> {
    let mut r = unseal(bytes, VERSION)?;
    let since_ms = r.u64()?;
    r.end()?;
    Ok(since_ms)
}

/// Encodes a hint: the homes that it is for, then the encoded record.
pub fn encode_hint(homes: &[NodeId], record: &[u8]) -> Bytes {
    let mut w = Writer::with_capacity(record.len() + 8 * homes.len() + 8);
    w.u8(VERSION);
    w.varint(homes.len() as u64);
    for home in homes {
        w.u64(home.0);
    }
    w.raw(record);
    w.into_bytes()
}

/// Decodes the output of [`encode_hint`]. The record carries its own checksum.
pub fn decode_hint(bytes: &Bytes) -> Result<(Vec<NodeId>, Record, Bytes), BadBytes> {
    let mut r = Reader::new(bytes);
    match r.u8()? {
        VERSION => {}
        newer => return Err(BadBytes::Version(newer)),
    }
    let count = r.count(gramme_core::limits::MEMBERS_MAX)?;
    let mut homes = Vec::with_capacity(count);
    for _ in 0..count {
        homes.push(NodeId(r.u64()?));
    }
    let encoded = bytes.slice(r.position()..);
    Ok((homes, decode_record(&encoded)?, encoded))
}

/// Encodes the fallbacks that may have hints of a partition.
pub fn encode_hint_holders(holders: &[NodeId]) -> Bytes {
    encode_sealed(|w| {
        w.varint(holders.len() as u64);
        holders.iter().for_each(|holder| w.u64(holder.0));
    })
}

/// Decodes the output of [`encode_hint_holders`].
pub fn decode_hint_holders(bytes: &[u8]) -> Result<Vec<NodeId>, BadBytes> {
    decode_sealed(bytes, |r| {
        (0..r.count(gramme_core::limits::MEMBERS_MAX)?).map(|_| r.u64().map(NodeId)).collect()
    })
}

/// Encodes the checkpoint of a partition's Merkle tree.
pub fn encode_tree(tree: &Tree) -> Bytes {
    let mut w = Writer::with_capacity(64);
    w.u8(VERSION);
    w.u8(SKIPS_TOMBSTONES);
    write_tree(&mut w, tree);
    finish_sealed(w)
}

/// Decodes the output of [`encode_tree`]. Rejects a tree with other flags, so that the home rebuilds it.
pub fn decode_tree(bytes: &[u8]) -> Result<Tree, BadBytes> {
    let mut r = unseal(bytes, VERSION)?;
    if r.u8()? != SKIPS_TOMBSTONES {
        return Err(BadBytes::Malformed);
    }
    let tree = read_tree(&mut r)?;
    r.end()?;
    Ok(tree)
}

/// Encodes the sizes of a partition's buckets, and the root of its Merkle tree at that moment.
pub fn encode_sizes(root: Item, sizes: &BucketSizes) -> Bytes {
    let mut w = Writer::with_capacity(64);
    w.u8(VERSION);
    w.u128(root);
    sizes.write(&mut w);
    finish_sealed(w)
}

/// Decodes the output of [`encode_sizes`].
pub fn decode_sizes(bytes: &[u8]) -> Result<(Item, BucketSizes), BadBytes> {
    let mut r = unseal(bytes, VERSION)?;
    let decoded = (r.u128()?, BucketSizes::read(&mut r)?);
    r.end()?;
    Ok(decoded)
}

/// Encodes an element's row: the element's versions in each sibling that is a large collection. See [`gramme_core::collection::rows`].
pub fn encode_element(name: &[u8], entries: &[&[Version]]) -> Bytes {
    let versions = entries.iter().copied().flatten();
    let mut w = Writer::with_capacity(8 + versions.map(|version| version.value.len() + 32).sum::<usize>());
    w.u8(VERSION);
    if name.len() > ELEMENT_ROW_NAME_BYTES_MAX {
        w.slice(name);
    }
    entries.iter().for_each(|versions| write_versions(&mut w, versions));
    finish_sealed(w)
}

/// Decodes the output of [`encode_element`]. Also returns the element's name.
pub fn decode_element(row: &[u8], bytes: &Bytes) -> Result<(Bytes, Row), BadBytes> {
    let (mut r, mut entries) = (unseal(bytes, VERSION)?, Vec::with_capacity(1));
    let name = if name_in(row).len() > ELEMENT_ROW_NAME_BYTES_MAX { r.slice()? } else { name_in(row) };
    while r.remaining() > 0 {
        entries.push(read_versions(&mut r)?);
    }
    if entries.iter().all(Vec::is_empty) {
        Err(BadBytes::Malformed)
    } else {
        Ok((Bytes::copy_from_slice(name), entries))
    }
}

/// Returns the version, what `write` writes, and a checksum.
fn encode_sealed(write: impl FnOnce(&mut Writer)) -> Bytes {
    let mut w = Writer::new();
    w.u8(VERSION);
    write(&mut w);
    finish_sealed(w)
}

/// Decodes the output of [`encode_sealed`].
fn decode_sealed<T>(bytes: &[u8], read: fn(&mut Reader<'_>) -> Result<T, BadBytes>) -> Result<T, BadBytes> {
    let mut r = unseal(bytes, VERSION)?;
    let decoded = read(&mut r)?;
    r.end()?;
    Ok(decoded)
}

fn finish_sealed(mut w: Writer) -> Bytes {
    seal(&mut w, 0);
    w.into_stored()
}

const VERSION: u8 = 1;
/// The flags byte of [`encode_tree`]: the tree excludes tombstones.
const SKIPS_TOMBSTONES: u8 = 3;
/// The flag of [`encode_bookmark`]: the list has tombstones too.
const LISTS_TOMBSTONES: u8 = 1;
/// The version of [`encode_replica`]. Version 1 had only the incarnation.
const REPLICA_VERSION: u8 = 2;

#[cfg(test)]
mod tests;
