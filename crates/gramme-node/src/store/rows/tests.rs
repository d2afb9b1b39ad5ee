use super::*;
use gramme_core::Dot;
use gramme_core::codec::{checksum32, encode_record};
use gramme_core::size::Size;
use gramme_damage::Samples;
use std::fmt::Debug;

fn bytes(hex: &str) -> Bytes {
    let digits: Vec<u8> = hex.bytes().filter(u8::is_ascii_hexdigit).collect();
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).expect("ascii"), 16).expect("hex");
    digits.chunks(2).map(byte).collect::<Vec<u8>>().into()
}

/// Rows as the first release wrote them. Every later release must read them.
const SEEN: &str = "01 0700000000000000 02 00 05 09 01 CHECKSUM";
const GOSSIP: &str = "01 03 0300000000000000 0700000000000000 0900000000000000 04 73616964 CHECKSUM";
const BOOKMARK: &str = "01 efcdab8967452301 01 CHECKSUM";
const ELEMENT: &str = "01 01 efcdab8967452301 ac02 0700000000000000 01 02 2d35 CHECKSUM";
const ELEMENT_OF_SIBLINGS: &str = "01 00 01 efcdab8967452301 ac02 0700000000000000 01 02 2d35 CHECKSUM";
const SIZES: &str = "01 07000000000000000000000000000000 02 01 62 01 00 04 05 6361727473 02 01 ac02 CHECKSUM";
const CACHE_FRONTIERS: &str = "01 01 05 7061676573 e807 01 efcdab8967452301 ac02 CHECKSUM";
const HINT_HOLDERS: &str = "01 02 0400000000000000 0500000000000000 CHECKSUM";
const INCARNATION: &str = "01 efcdab8967452301 CHECKSUM";

fn golden(text: &str, sum: &str) -> Bytes {
    bytes(&text.replace("CHECKSUM", sum))
}

#[test]
fn a_stored_seen_row_opens_for_ever() {
    let stored = golden(SEEN, SEEN_SUM);
    let row = SeenRow::from_ranges([(0, 5), (9, 10)]);
    assert_eq!(decode_seen(&stored), Ok((row.clone(), Stamp(7))));
    assert_eq!(encode_seen(&row, Stamp(7)), stored);
}

#[test]
fn a_stored_element_opens_for_ever() {
    let versions = vec![Version {
        dot: Dot::new(Incarnation(0x0123_4567_89ab_cdef), 300),
        stamp: Stamp(7),
        adds: true,
        value: Bytes::from_static(b"-5"),
    }];
    let key = key_row(PartitionId(3), KIND_DATA, &Key::new("b", b"k").expect("a sound key"));
    let assert_round_trip = |name: &[u8], entries: &[&[Version]], row: &str, value: Bytes| {
        assert_eq!((element_row(&key, name), encode_element(name, entries)), (bytes(row), value.clone()));
        let entries = entries.iter().map(|versions| versions.to_vec()).collect();
        assert_eq!(decode_element(&bytes(row), &value), Ok((Bytes::copy_from_slice(name), entries)));
    };
    let row = "0003 22 0003 01 62 6b 6e616d65";
    assert_round_trip(b"name", &[&versions], row, golden(ELEMENT, ELEMENT_SUM));
    assert_round_trip(b"name", &[&[], &versions], row, golden(ELEMENT_OF_SIBLINGS, ELEMENT_OF_SIBLINGS_SUM));
    let row = format!("0003 22 0003 01 62 6b {} {LONG_NAME_HASH}", "6e".repeat(512));
    let value = format!("01 8104 {} {}", "6e".repeat(513), &ELEMENT[3..]);
    assert_round_trip(&[b'n'; 513], &[&versions], &row, golden(&value, LONG_NAME_SUM));
}

#[test]
fn stored_sizes_open_for_ever() {
    let mut sizes = BucketSizes::default();
    sizes.change(b"\x05cartsk", Size::default(), Size { keys: 2, deleted_last: 1, bytes: 300 });
    sizes.change(b"\x01bk", Size::default(), Size { keys: 1, deleted_last: 0, bytes: 4 });
    assert_eq!(encode_sizes(7, &sizes), golden(SIZES, SIZES_SUM));
    assert_eq!(decode_sizes(&golden(SIZES, SIZES_SUM)), Ok((7, sizes)));
}

#[test]
fn stored_hint_holders_keep_their_bytes() {
    let (stored, holders) = (golden(HINT_HOLDERS, HINT_HOLDERS_SUM), vec![NodeId(4), NodeId(5)]);
    assert_eq!(encode_hint_holders(&holders), stored);
    assert_eq!(decode_hint_holders(&stored), Ok(holders));
    damage(stored, |b| decode_hint_holders(b), |holders| encode_hint_holders(holders));
}

#[test]
fn stored_cache_frontiers_keep_their_bytes() {
    let (stored, mut frontiers) = (golden(CACHE_FRONTIERS, CACHE_FRONTIERS_SUM), CacheFrontiers::default());
    let frontier = Frontier::from_bases([(Incarnation(0x0123_4567_89ab_cdef), 300)]);
    frontiers.advance("pages", &gramme_core::cache::CacheFrontier { frontier, cutoff_ms: 1000 });
    assert_eq!(encode_cache_frontiers(&frontiers), stored);
    assert_eq!(decode_cache_frontiers(&stored), Ok(frontiers));
    damage(stored, |b| decode_cache_frontiers(b), encode_cache_frontiers);
}

#[test]
fn a_stored_incarnation_is_written_as_it_always_was() {
    assert_eq!(encode_incarnation(Incarnation(0x0123_4567_89ab_cdef)), golden(INCARNATION, INCARNATION_SUM));
}

/// The state of a home's copy is the byte after the two integers, with the values that the first release wrote.
#[test]
fn a_stored_copy_opens_for_ever() {
    let copy = |state, pulled_from: &[u64]| HomeCopy {
        generation: 7,
        state,
        pulled_from: pulled_from.iter().copied().map(NodeId).collect(),
    };
    for (rest, expected) in [
        ("00 00", copy(DataState::Complete, &[])),
        ("01 00", copy(DataState::Refilling, &[])),
        ("02 01 0300000000000000", copy(DataState::Complete, &[3])),
        ("03 01 0300000000000000", copy(DataState::Filling, &[3])),
    ] {
        let mut stored = Writer::new();
        stored.raw(&bytes(&format!("02 0900000000000000 0700000000000000 {rest}")));
        let stored = finish_sealed(stored);
        assert_eq!(encode_replica(Incarnation(9), &expected), stored);
        assert_eq!(decode_replica(&stored), Ok((Incarnation(9), expected)));
    }
}

#[test]
fn every_altered_byte_and_every_cut_of_a_seen_row_is_refused() {
    let stored = golden(SEEN, SEEN_SUM);
    for at in 0..stored.len() {
        let mut altered = stored.to_vec();
        altered[at] ^= 0x40;
        assert!(decode_seen(&altered).is_err(), "byte {at}");
        assert!(decode_seen(&stored[..at]).is_err(), "cut at {at}");
    }
}

#[test]
fn a_checkpoint_is_its_tree_or_nothing() {
    let mut tree = Tree::new(2);
    tree.change(b"\x01bk", 0, 7);
    let stored = encode_tree(&tree);
    assert_eq!(decode_tree(&stored), Ok(tree.clone()));
    assert!(decode_tree(&tree_with_flags(&tree, 2)).is_err(), "it counts tombstones");
    assert!(decode_tree(&[]).is_err(), "emptied by a later write");
    for at in 0..stored.len() {
        let mut altered = stored.to_vec();
        altered[at] ^= 0x40;
        assert!(decode_tree(&altered).is_err(), "byte {at}");
        assert!(decode_tree(&stored[..at]).is_err(), "cut at {at}");
    }
}

#[test]
fn the_list_of_records_that_may_go_is_in_order_of_time_and_names_its_incarnation() {
    let entry = |at_s| due_row(PartitionId(0x0102), at_s, b"\x01bk");
    assert_eq!(&entry(0x0a0b_0c0d)[..], b"\x01\x02\x1c\x0a\x0b\x0c\x0d\x01bk");
    assert_eq!(
        parse_due_row(&entry(7)),
        Some((7, Key::from_joined(Bytes::from_static(b"\x01bk")).expect("a key")))
    );
    assert!(entry(7) < entry(256));
    let bookmark = row(0x0102, KIND_DUE, &[]);
    assert_eq!(parse_due_row(&bookmark), None);
    let stored = encode_bookmark(Incarnation(0x0123_4567_89ab_cdef));
    assert_eq!(stored, golden(BOOKMARK, BOOKMARK_SUM));
    assert_eq!(decode_bookmark(&stored), Ok(Incarnation(0x0123_4567_89ab_cdef)));
    let mut without_tombstones = Writer::new();
    without_tombstones.u8(VERSION);
    without_tombstones.u64(0x0123_4567_89ab_cdef);
    without_tombstones.u8(0);
    assert!(decode_bookmark(&finish_sealed(without_tombstones)).is_err(), "the list lacks tombstones");
    for cut in 0..stored.len() {
        assert!(decode_bookmark(&stored[..cut]).is_err(), "cut at {cut}");
    }
}

#[test]
fn a_hint_names_its_homes_and_carries_its_record() {
    let encoded = gramme_core::codec::encode_record(&Record::new());
    let stored = encode_hint(&[NodeId(3), NodeId(9)], &encoded);
    let (homes, record, again) = decode_hint(&stored).expect("what was encoded decodes");
    assert_eq!((homes, record, again), (vec![NodeId(3), NodeId(9)], Record::new(), encoded));
    for cut in 0..stored.len() {
        assert!(decode_hint(&stored.slice(..cut)).is_err(), "cut at {cut}");
    }
}

#[test]
fn an_end_is_read_as_it_was_written_or_not_at_all() {
    let end = End { closed: true, set: SeenRow::from_ranges([(0, 5), (9, 10)]) };
    let stored = encode_end(&end);
    assert_eq!(decode_end(&stored), Ok(end));
    for at in 0..stored.len() {
        let mut altered = stored.to_vec();
        altered[at] ^= 0x40;
        assert!(decode_end(&altered).is_err(), "byte {at}");
        assert!(decode_end(&stored[..at]).is_err(), "cut at {at}");
    }
}

#[test]
fn what_is_known_of_a_node_is_read_as_it_was_written_or_not_at_all() {
    let entry = Entry { stamp: Stamp(7), tie: 9, bytes: Bytes::from_static(b"said") };
    let stored = encode_gossip(&Name::Node(NodeId(3)), &entry);
    assert_eq!(stored, golden(GOSSIP, GOSSIP_SUM));
    assert_eq!(decode_gossip(&stored), Ok((Name::Node(NodeId(3)), entry)));
    for at in 0..stored.len() {
        let mut altered = stored.to_vec();
        altered[at] ^= 0x40;
        assert!(decode_gossip(&altered).is_err(), "byte {at}");
        assert!(decode_gossip(&stored[..at]).is_err(), "cut at {at}");
    }
}

#[test]
fn a_hint_store_remembers_since_when_it_is() {
    let stored = encode_since(7);
    assert_eq!(decode_since(&stored), Ok(7));
    for cut in 0..stored.len() {
        assert!(decode_since(&stored[..cut]).is_err(), "cut at {cut}");
    }
}

#[test]
fn rows_of_a_partition_stand_together_in_order_of_kind() {
    let key = Key::new("b", b"k").expect("a sound key");
    let data = key_row(PartitionId(0x0102), KIND_DATA, &key);
    assert_eq!(&data[..], b"\x01\x02\x11\x01bk");
    assert_eq!(&rest(&data)[..], b"\x01bk");
    assert!(key_row(PartitionId(0x0102), KIND_HINT, &key) > data);
    assert!(
        key_row(PartitionId(0x0103), KIND_DATA, &key) > key_row(PartitionId(0x0102), KIND_HINTS_SINCE, &key)
    );
}

/// Feeds corrupted rows of one kind to their decoder. Any row that it accepts must survive a round trip.
fn damage<T: Debug + PartialEq>(
    stored: Bytes,
    decode: impl Fn(&Bytes) -> Result<T, BadBytes>,
    encode: impl Fn(&T) -> Bytes,
) {
    let reseal = |bytes: &mut [u8]| {
        if let Some(body) = bytes.len().checked_sub(4) {
            let sum = checksum32(&bytes[..body]).to_le_bytes();
            bytes[body..].copy_from_slice(&sum);
        }
    };
    let allocated = |work: &mut dyn FnMut()| allocation_counter::measure(work).bytes_total;
    let valid = [stored.to_vec()];
    Samples { reseal, allocated, ..Samples::new(&valid) }.damage(|input| {
        let Ok(value) = decode(&Bytes::copy_from_slice(input)) else { return false };
        assert_eq!(decode(&encode(&value)).as_ref(), Ok(&value), "what was read and written reads again");
        true
    });
}

#[test]
fn damaged_rows_are_refused_or_mean_something_that_can_be_stored() {
    let row = SeenRow::from_ranges([(0, 5), (9, 10)]);
    let bases = Frontier::from_bases([(Incarnation(1), 5), (Incarnation(2), 7)]);
    damage(encode_seen(&row, Stamp(7)), |b| decode_seen(b), |(row, stamp)| encode_seen(row, *stamp));
    damage(encode_end(&End { closed: true, set: row }), |b| decode_end(b), encode_end);
    damage(encode_frontier(&bases), |b| decode_frontier(b), encode_frontier);
    let members = BTreeMap::from([(NodeId(3), Remembered { generation: 7, bases })]);
    damage(encode_members(&members), |b| decode_members(b), encode_members);
    let copy = HomeCopy { pulled_from: [NodeId(3)].into(), ..HomeCopy::begin(7, DataState::Complete) };
    damage(
        encode_replica(Incarnation(9), &copy),
        |b| decode_replica(b),
        |(i, copy)| encode_replica(*i, copy),
    );
    let known = golden(GOSSIP, GOSSIP_SUM);
    damage(known, |b| decode_gossip(b), |(name, entry)| encode_gossip(name, entry));
    damage(encode_bookmark(Incarnation(9)), |b| decode_bookmark(b), |i| encode_bookmark(*i));
    damage(encode_since(7), |b| decode_since(b), |since| encode_since(*since));
    let hint = encode_hint(&[NodeId(3), NodeId(9)], &encode_record(&Record::new()));
    damage(hint, decode_hint, |(homes, _, encoded)| encode_hint(homes, encoded));
    let mut tree = Tree::new(2);
    tree.change(b"\x01bk", 0, 7);
    damage(encode_tree(&tree), |b| decode_tree(b), encode_tree);
    damage(golden(SIZES, SIZES_SUM), |b| decode_sizes(b), |(root, sizes)| encode_sizes(*root, sizes));
}

fn tree_with_flags(tree: &Tree, flags: u8) -> Bytes {
    let mut w = Writer::new();
    w.u8(VERSION);
    w.u8(flags);
    write_tree(&mut w, tree);
    finish_sealed(w)
}

const CACHE_FRONTIERS_SUM: &str = "8a431cd1";
const HINT_HOLDERS_SUM: &str = "21091c19";
const SIZES_SUM: &str = "9f72f40e";
const SEEN_SUM: &str = "75936371";
const GOSSIP_SUM: &str = "262b9aeb";
const BOOKMARK_SUM: &str = "f2a0f983";
const INCARNATION_SUM: &str = "734b7a5f";
const ELEMENT_OF_SIBLINGS_SUM: &str = "e2da137f";
const LONG_NAME_HASH: &str = "636bf3d9072152e8bbdf88b217414060";
const LONG_NAME_SUM: &str = "6f45b1e5";
const ELEMENT_SUM: &str = "2e2279ed";
