//! How groups merge. `gramme-sim walk --sets` tries such histories at random.

use super::*;
use crate::collection::entries::Header;
use crate::collection::sorted::steps;
use crate::collection::{self, Change, Edits, Kind};
use crate::record::{Content, Sibling};
use crate::{Context, Dot, Incarnation, NodeId, Record, RequestId, Stamp};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// One side of a network partition.
#[derive(Clone)]
struct Side {
    record: Record,
    dot: Dot,
}

fn id(ms: u64) -> Id {
    Id { ms, number: 0 }
}

impl Side {
    /// Starts with these entries, and a group that has read none.
    fn with(entries: impl IntoIterator<Item = u64>) -> Side {
        let mut side = Side { record: Record::default(), dot: Dot { incarnation: Incarnation(1), n: 0 } };
        side.write(Group { name: "g".into(), ..Group::default() }.reset().into());
        side.add(entries);
        side
    }

    fn fork(&self) -> Side {
        Side { record: self.record.clone(), dot: Dot { incarnation: Incarnation(2), n: 0 } }
    }

    fn heal(&mut self, other: &Side) {
        self.record = self.record.join(&other.record);
    }

    fn stream(&self) -> Arc<Elements> {
        collection::visible(&self.record, 0).expect("the stream exists")
    }

    fn group(&self) -> Group {
        Group::find(&self.stream(), b"g").expect("the group exists")
    }

    fn write(&mut self, list: Vec<Edit>) {
        self.dot.n += 1;
        let mut sibling = Sibling {
            dot: self.dot,
            checksum: 0,
            content: Content::Tombstone,
            stamp: Stamp::from_ms(self.dot.n),
            request: RequestId(u128::from(self.dot.incarnation.0) << 64 | u128::from(self.dot.n)),
            author: NodeId(1),
            ttl_ms: 0,
            content_type: Bytes::new(),
            meta: Vec::new(),
        };
        let edits = Edits { kind: Kind::Stream, clears: false, list };
        let change = Change::Edit { edits: &edits, first: 0, expiry: None };
        assert_eq!(collection::write(&self.record, &mut sibling, change, Default::default(), 0), Ok(true));
        self.record = self.record.put(&Context::from_record(&self.record, None), sibling);
    }

    fn add(&mut self, entries: impl IntoIterator<Item = u64>) {
        self.write(
            entries
                .into_iter()
                .map(|ms| Edit { name: id(ms).name(), to: EditOp::Value("".into()) })
                .collect(),
        );
    }

    fn edits_of_read(&self, consumer: &'static str, count: usize) -> Vec<Edit> {
        let (stream, mut group) = (self.stream(), self.group());
        let ids: Vec<Id> = group.unread(&stream).take(count).collect();
        let pending = Pending { consumer: consumer.into(), ..Pending::default() };
        let mut edits = group.deliver(&stream, &ids);
        edits.extend(ids.iter().map(|&id| group.set_pending(id, Some(&pending))));
        edits
    }

    fn read(&mut self, consumer: &'static str, count: usize) {
        self.write(self.edits_of_read(consumer, count));
    }

    fn unread(&self) -> Vec<u64> {
        self.group().unread(&self.stream()).map(|id| id.ms).collect()
    }

    fn owners(&self) -> Vec<(Bytes, usize)> {
        self.group().owners(&self.stream()).collect()
    }
}

#[test]
fn entries_of_the_other_side_are_delivered_though_they_lie_before_the_position() {
    let mut a = Side::with([1]);
    let mut b = a.fork();
    a.add([3, 5]);
    a.read("ann", 3);
    b.add([2, 4, 6]);
    a.heal(&b);
    assert_eq!((a.unread(), a.group().lag(&a.stream())), ([2, 4, 6].into(), Some(3)));
    a.read("ann", 1);
    // The other side writes once more before it learns of the merge.
    b.add([7]);
    a.heal(&b);
    assert_eq!(a.unread(), [4, 6, 7]);
    a.read("ann", 9);
    assert_eq!((a.unread(), a.group().entries_read), ([].into(), Some(7)));
}

#[test]
fn what_either_side_has_delivered_is_not_delivered_again() {
    let mut a = Side::with([1, 2]);
    let mut b = a.fork();
    a.add([10, 30]);
    a.read("ann", 4);
    b.add([20, 25]);
    b.read("bob", 3);
    a.heal(&b);
    assert_eq!((a.unread(), a.group().entries_read), ([25].into(), Some(5)));
    assert_eq!(
        a.owners(),
        [("ann".into(), 4), ("bob".into(), 1)],
        "1 and 2 went to both, and have one owner now"
    );
}

#[test]
fn a_write_that_two_nodes_have_taken_leaves_the_group_as_it_was_written() {
    let mut a = Side::with([1, 2]);
    let (mut b, group) = (a.fork(), Group { position: id(1), ..a.group() });
    a.write(group.reset().into());
    b.write(group.reset().into());
    a.heal(&b);
    assert_eq!(a.group(), group);
}

#[test]
fn a_claim_survives_an_acknowledgement_that_has_not_seen_it() {
    let mut a = Side::with([1, 2]);
    a.read("ann", 2);
    let (mut b, group) = (a.fork(), a.group());
    a.write([1, 2].map(|ms| group.set_pending(id(ms), None)).into());
    b.write(
        [group.set_pending(id(2), Some(&Pending { consumer: "bob".into(), ..Pending::default() }))].into(),
    );
    a.heal(&b);
    assert_eq!(a.owners(), [("bob".into(), 1)]);
}

#[test]
fn a_replay_survives_reads_on_the_other_side() {
    let mut a = Side::with([1, 2, 3]);
    a.read("ann", 2);
    let mut b = a.fork();
    a.write(Group { position: Id::ZERO, epoch: 7, ..a.group() }.reset().into());
    b.read("bob", 1);
    a.heal(&b);
    assert_eq!(a.unread(), [1, 2, 3]);
}

#[test]
fn a_destroyed_group_leaves_nothing_unless_the_other_side_has_read() {
    let mut a = Side::with([1, 2]);
    a.read("ann", 1);
    let (mut claims, mut reads, group) = (a.fork(), a.fork(), a.group());
    a.write(group.clear(&a.stream()).chain([group.remove()]).collect());
    claims.write([group.set_pending(id(1), Some(&Pending::default()))].into());
    claims.heal(&a);
    assert!(!exist_in(&claims.stream()));
    reads.read("bob", 1);
    reads.heal(&a);
    assert_eq!(reads.owners(), [("bob".into(), 1)]);
}

#[test]
fn a_read_does_not_skip_an_entry_that_arrives_before_its_write() {
    let mut a = Side::with([1, 3]);
    let mut b = a.fork();
    b.add([2]);
    let read = a.edits_of_read("ann", 2);
    a.heal(&b);
    a.write(read);
    assert_eq!(a.unread(), [2]);
}

#[test]
fn an_entry_is_not_skipped_by_a_position_that_arrives_before_its_write() {
    let mut a = Side::with([1]);
    let mut b = a.fork();
    b.add([3]);
    b.read("bob", 2);
    a.heal(&b);
    a.add([2]);
    assert_eq!(a.unread(), [2]);
}

#[test]
fn the_work_of_reading_writing_and_merging_does_not_grow_with_the_pending_entries() {
    let work = |size: u64| {
        let mut a = Side::with(1..=size);
        a.read("ann", size as usize);
        let (mut b, before) = (a.fork(), steps::taken());
        a.add([size + 2]);
        a.read("bob", 1);
        b.add([size + 1]);
        a.heal(&b);
        a.read("bob", 1);
        let (stream, group) = (a.stream(), a.group());
        assert_eq!(a.owners(), [("ann".into(), size as usize), ("bob".into(), 2)]);
        assert_eq!(group.pending_at(&stream, &"bob".into(), Id::ZERO).count(), 2);
        assert_eq!((group.last_pending(&stream), group.lag(&stream)), (Some(id(size + 2)), Some(0)));
        steps::taken() - before
    };
    let (few, many) = (work(10), work(100_000));
    // Only the depth of the tree grows, from 5 to 18.
    assert!(few > 0 && many <= 4 * few, "{few} steps, and {many}");
}

#[test]
fn the_elements_of_a_group_keep_their_bytes() {
    let hex = |edit: Edit| {
        let EditOp::Value(value) = edit.to else { panic!("the edit stores a value") };
        let name = edit.name.strip_prefix(&[0; 16]).unwrap_or_default();
        [name, &value]
            .map(|bytes| bytes.iter().map(|byte| alloc::format!("{byte:02x}")).collect::<Vec<_>>().concat())
    };
    let (id, id_name) = (Id { ms: 300, number: 2 }, "000000000000012c0000000000000002");
    let group = Group { name: "g".into(), position: id, entries_read: Some(4), epoch: 9 };
    let pending = Pending { consumer: "c".into(), delivered_ms: 128, deliveries: 3 };
    assert_eq!(hex(group.put()), ["6767", "ac02020509000000"]);
    assert_eq!(
        hex(group.set_consumer(b"c", Some(Consumer { seen_ms: 5, active_ms: None }))),
        ["63016763", "0500"]
    );
    assert_eq!(hex(group.set_pending(id, Some(&pending))), [&["700167", id_name].concat(), "0163800103"]);
    assert_eq!(hex(group.set_late(id, true)), [&["6c0167", id_name].concat(), ""]);
    assert_eq!(hex(Header { last_id: id, ..Header::default() }.put()), ["", id_name]);
    assert_eq!(
        hex(Header { last_id: id, max_deleted: id, removed: 7 }.put()),
        ["", &[id_name, "ac020207"].concat()]
    );
}
