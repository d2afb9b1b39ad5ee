//! Golden files for every format so far (`docs/format/`): each must still decode to the same value. A format that changes gets a new
//! version and a new file.
//!
//! `GRAMME_GOLDEN=write cargo test -p gramme-core --test all golden` writes missing files; it never changes an existing one.

use crate::common::{dot, joined, key};
use bytes::Bytes;
use gramme_core::bucket::{
    BucketFact, BucketSettings, Evict, Level, Mode, read_bucket_fact, write_bucket_fact,
};
use gramme_core::change::Progress;
use gramme_core::codec::{BadBytes, Reader, Writer, decode_record, encode_record};
use gramme_core::collection::fetch::{Wanted, reply};
use gramme_core::collection::{Changes, Elements, Kind, Version};
use gramme_core::layout::plan::plan;
use gramme_core::layout::staged::{CLUSTER, Change, Staged};
use gramme_core::paxos::{Acceptor, Ballot, Decree, Proposal, Request, Settled};
use gramme_core::record::{Spent, checksum};
use gramme_core::region::{Description, LinkState};
use gramme_core::{
    Clock, Content, Context, Dot, Incarnation, Layout, LayoutHash, Member, NodeId, PartitionId, Record,
    RequestId, Sibling, Stamp,
};
use std::path::PathBuf;
use std::sync::Arc;

const SECRET: [u8; 16] = *b"0123456789abcdef";

/// A record with every feature: two intervals of one incarnation, four siblings (one a tombstone, one with every field set), a write that
/// was overwritten by a client that had read it, and one overwritten without a read.
fn record() -> Record {
    let sibling = |incarnation, n, content: Content| Sibling {
        dot: dot(incarnation, n),
        checksum: checksum(&content),
        content,
        stamp: Stamp(Stamp::from_ms(1_760_000_000_000 + n).0 + 5),
        request: RequestId(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f00 + u128::from(n)),
        author: NodeId(0x1111_1111_1111_1111),
        ttl_ms: 0,
        content_type: Bytes::new(),
        meta: Vec::new(),
    };
    let value = |text: &'static str| Content::Value(Bytes::from_static(text.as_bytes()));
    let full = Sibling {
        author: NodeId(0x9999_9999_9999_9999),
        ttl_ms: 86_400_000,
        content_type: Bytes::from_static(b"text/plain; charset=utf-8"),
        meta: vec![
            (Bytes::from_static(b"colour"), Bytes::from_static("grün".as_bytes())),
            (Bytes::from_static(b"empty"), Bytes::new()),
        ],
        ..sibling(0xfeed_0000_0000_0001, 300, value("a value with every field"))
    };
    let first = Record::new().put(&Context::blind(), sibling(0xfeed_0000_0000_0001, 7, value("overwritten")));
    let left = first.put(&Context::from_record(&first, None), full);
    let right = Record::new().put(&Context::blind(), sibling(0x0bee_0000_0000_0002, 1, Content::Tombstone));
    let third = Record::new().put(&Context::blind(), sibling(0xfeed_0000_0000_0001, 1_000, value("")));
    let found = Record::new().put(&Context::blind(), sibling(0x0bee_0000_0000_0002, 2, value("found")));
    let fourth = found.put_without_read(
        &Context::from_record(&found, None),
        sibling(0x0bee_0000_0000_0002, 4, value("over it")),
    );
    let made = joined([&left, &right, &third, &fourth]);
    let spent = made.spent().iter().map(|s| Spent { sequence: 1, ..s }).collect();
    Record::from_parts(made.clock.clone(), made.siblings().to_vec(), spent).expect("sound parts")
}

/// The record behind the golden context: the same, without one sibling.
fn record_of_context() -> Record {
    let left_out = dot(0x0bee_0000_0000_0002, 4);
    let siblings: Vec<Sibling> = record().siblings().iter().filter(|s| s.dot != left_out).cloned().collect();
    let mut clock = Clock::new();
    clock.add(Incarnation(0x0bee_0000_0000_0002), 0, 1);
    clock.add(Incarnation(0xfeed_0000_0000_0001), 6, 300);
    clock.add(Incarnation(0xfeed_0000_0000_0001), 999, 1_000);
    let spent = Spent {
        request: RequestId(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f07),
        checksum: checksum(&Content::Value(Bytes::from_static(b"overwritten"))),
        stamp: Stamp(Stamp::from_ms(1_760_000_000_007).0 + 5),
        sequence: 0,
        was_read: true,
    };
    Record::from_parts(clock, siblings, vec![spent]).expect("sound parts")
}

fn member(id: u64, name: &str, zone: &str, weight: u32) -> Member {
    Member {
        id: NodeId(id),
        name: name.into(),
        address: format!("{name}.example:7402"),
        http: format!("{name}.example:7400"),
        zone: zone.into(),
        weight,
    }
}

fn layout() -> Layout {
    let members = vec![
        member(0x1111_1111_1111_1111, "ada", "north", 2),
        member(0x9999_9999_9999_9999, "bob", "north", 1),
        member(0x3333_3333_3333_3333, "cyd", "south", 1),
        member(0xffff_ffff_ffff_fffe, "dee", "west", 1),
        member(0x0000_0000_0000_0007, "eve", "süd", 3),
    ];
    Layout::first(members, 3, 16).expect("five members keep three copies")
}

fn acceptor() -> Acceptor {
    let parent =
        Settled { decree: Decree { lineage: 1, version: 300 }, hash: LayoutHash(0x0102_0304_0506_0708) };
    let ballot = Ballot { round: 200, node: NodeId(0x1111_1111_1111_1111), attempt: 0x7777_0000_0000_0001 };
    let proposal = Proposal { hash: LayoutHash(u128::MAX / 5), bytes: Bytes::from_static(b"a layout") };
    let mut acceptor = Acceptor::new(parent);
    let decree = Decree { lineage: 1, version: 301 };
    acceptor.handle(&Request::Accept { decree, parent: parent.hash, ballot, proposal });
    let higher = Ballot { round: 201, ..ballot };
    acceptor.handle(&Request::Prepare { decree, parent: parent.hash, ballot: higher });
    acceptor
}

/// One of each kind of change, and one that was withdrawn.
fn staged() -> Staged {
    let mut staged = Staged::new();
    let mut stage = |node, stamp, change| {
        let stamp = Stamp(Stamp::from_ms(1_760_000_000_000).0 + stamp);
        staged.stage(&layout(), NodeId(node), change, stamp, NodeId(7)).expect("a sound change");
    };
    stage(0x0000_0000_0000_0007, 1, Change::Weight(9));
    stage(0x4444_4444_4444_4444, 2, Change::Join(member(0x4444_4444_4444_4444, "fay", "west", 2)));
    let all = Stamp(Stamp::from_ms(1_760_000_000_000).0 + 3);
    staged.clear(&layout(), all, NodeId(7)).expect("later than all");
    let mut stage = |node, stamp, change| {
        let stamp = Stamp(Stamp::from_ms(1_760_000_000_000).0 + stamp);
        staged.stage(&layout(), NodeId(node), change, stamp, NodeId(7)).expect("a sound change");
    };
    stage(0x4444_4444_4444_4444, 4, Change::Join(member(0x4444_4444_4444_4444, "fay", "west", 2)));
    stage(0x9999_9999_9999_9999, 5, Change::Leave);
    stage(0x3333_3333_3333_3333, 6, Change::Replace(member(0x5555_5555_5555_5555, "gus", "south", 1)));
    stage(0x1111_1111_1111_1111, 7, Change::Weight(300));
    stage(0xffff_ffff_ffff_fffe, 8, Change::Zone("est".into()));
    staged
}

fn context() -> Context {
    Context::from_record(&record_of_context(), Some(NodeId(0x1111_1111_1111_1111)))
}

fn bucket_fact() -> (&'static str, BucketFact) {
    let settings = BucketSettings {
        r: Level::Count(2),
        w: Level::All,
        mode: Mode::Lww,
        ttl_ms: 3_600_000,
        require_context: true,
        buffered: false,
        evict: Evict::None,
        value_bytes_max: 1 << 20,
        siblings_max: 50,
        regions: 0,
        commands_in: None,
        feed_s: 0,
        bytes_max: 0,
        keys_max: 0,
        shares: 1,
        consistency: gramme_core::bucket::Consistency::Safe,
        audits_deletes: false,
    };
    let stamp = Stamp(Stamp::from_ms(1_760_000_000_000).0 + 3);
    ("carts.v2", BucketFact::new(settings, stamp, NodeId(0x9999_9999_9999_9999)))
}

fn bucket_bytes() -> Vec<u8> {
    let (name, fact) = bucket_fact();
    let mut w = Writer::new();
    write_bucket_fact(&mut w, name, &fact);
    w.into_vec()
}

/// Returns the golden file's bytes. With GRAMME_GOLDEN=write, it first creates a missing file from `bytes`.
fn golden(name: &str, bytes: &[u8]) -> Vec<u8> {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../gramme-core/tests/golden").join(name);
    if std::env::var("GRAMME_GOLDEN").as_deref() == Ok("write") && !path.exists() {
        std::fs::write(&path, bytes).expect("the golden directory can be written");
    }
    std::fs::read(&path).unwrap_or_else(|e| panic!("golden file {name}: {e}"))
}

#[test]
fn the_acceptor_of_format_1_opens_and_is_written_alike() {
    let bytes = golden("acceptor_v1.bin", &acceptor().encode());
    assert_eq!(Acceptor::decode(&bytes), Ok(acceptor()));
    assert_eq!(acceptor().encode(), bytes);
}

#[test]
fn the_record_of_format_3_opens_and_is_written_alike() {
    let bytes = Bytes::from(golden("record_v3.bin", &encode_record(&record())));
    assert_eq!(decode_record(&bytes), Ok(record()));
    assert_eq!(encode_record(&record()), bytes);
    assert!(record().siblings().iter().all(Sibling::verifies), "values bear the checksums they always had");
}

/// A sorted set in which two nodes have concurrently set one member, and incremented another.
fn collection() -> Elements {
    let version = |incarnation, n, ms, adds, value: &'static str| Version {
        dot: Dot::new(Incarnation(incarnation), n),
        stamp: Stamp::from_ms(ms),
        adds,
        value: Bytes::from_static(value.as_bytes()),
    };
    let mut elements = Elements::new(Kind::Sorted);
    let both = vec![version(2, 9, 2000, false, "1.5"), version(1, 4, 1000, false, "-7")];
    elements.put(&Bytes::from_static(b"ann"), both);
    let sum = vec![version(1, 5, 3000, false, "40"), version(2, 9, 3000, true, "2")];
    elements.put(&Bytes::from_static(b"bob"), sum);
    elements
}

#[test]
fn the_collection_of_format_1_opens_and_is_written_alike() {
    let mut clock = Clock::new();
    clock.add_dot(record().siblings()[0].dot);
    let with = |elements: Elements| {
        let content = Content::Elements(Arc::new(elements));
        let sibling = Sibling { checksum: checksum(&content), content, ..record().siblings()[0].clone() };
        Record::from_parts(clock.clone(), vec![sibling], Vec::new()).expect("a sound record")
    };
    for (name, record) in [
        ("collection_v1.bin", with(collection())),
        ("collection_summary_v1.bin", with(collection().summary())),
    ] {
        let bytes = Bytes::from(golden(name, &encode_record(&record)));
        let opened = decode_record(&bytes).expect("a golden record opens");
        assert_eq!((&opened, encode_record(&opened)), (&record, bytes));
        assert!(opened.siblings()[0].verifies());
    }
    let elements = collection();
    assert_eq!((elements.score(b"ann"), elements.get(b"bob")), (Some(1.5), Some(Bytes::from_static(b"42"))));
}

#[test]
fn changes_and_ranges_of_a_collection_open_and_are_written_alike() {
    let (mut before, mut w) = (Elements::new(Kind::Sorted), Writer::new());
    let versions = collection().versions().next().expect("it has two members").1.to_vec();
    (b'a'..=b'j').for_each(|letter| before.put(&vec![letter].into(), versions.clone()));
    Changes::write(&mut w, &before, &collection(), usize::MAX);
    let bytes = golden("collection_changes_v1.bin", w.as_slice());
    let opened = Changes::read(&bytes).next().map(|changes| changes.apply(&before, &collection().summary()));
    assert_eq!((opened, w.as_slice()), (Some(Ok(collection())), &bytes[..]));

    let wanted = [(0, 10), (8, 2)].map(|(first, count)| Wanted { first, count, is_missing: false });
    let page = reply(&before, &wanted).expect("it has ten members");
    assert_eq!(golden("collection_ranges_v1.bin", &page), page);
}

#[test]
fn the_golden_record_cut_short_or_altered_anywhere_is_refused() {
    let bytes = golden("record_v3.bin", &encode_record(&record()));
    for len in 0..bytes.len() {
        assert!(decode_record(&Bytes::copy_from_slice(&bytes[..len])).is_err(), "cut to {len}");
    }
    for bit in 0..bytes.len() * 8 {
        let mut altered = bytes.clone();
        altered[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(decode_record(&altered.into()), Err(BadBytes::Checksum), "bit {bit}");
    }
}

#[test]
fn the_layout_of_format_1_opens_and_is_written_alike() {
    let bytes = golden("layout_v1.bin", &layout().encode());
    let opened = Layout::decode(&bytes).expect("a golden layout opens");
    assert_eq!(opened, layout(), "placement gives the same homes as ever");
    assert_eq!(opened.encode(), bytes);
    assert_eq!(opened.hash().to_string(), LAYOUT_HASH, "nodes of two releases agree on the hash");
    let orders: Vec<String> = (0..16)
        .map(|p| {
            let names = opened.preference_list(PartitionId(p)).into_iter();
            names.map(|id| opened.member(id).expect("a member").name.as_str()).collect::<Vec<_>>().join(" ")
        })
        .collect();
    let orders = orders.join("\n") + "\n";
    let kept = golden("layout_v1.preferences", orders.as_bytes());
    assert_eq!(orders, String::from_utf8(kept).expect("text"), "fallbacks are the same as ever");
}

#[test]
fn a_layout_with_more_than_256_members_opens_and_is_written_alike() {
    let members = (1..=257).map(|id| crate::rings::member(id, "z", 1)).collect();
    let large = Layout::first(members, 3, 128).expect("within every limit");
    let bytes = golden("layout_v1_large.bin", &large.encode());
    assert_eq!(bytes, large.encode(), "placement gives the same homes as ever");
    assert_eq!(Layout::decode(&bytes), Ok(large));
}

#[test]
fn the_staged_changes_of_format_1_open_and_are_written_alike() {
    let bytes = golden("staged_v1.bin", &staged().encode());
    assert_eq!(Staged::decode(&bytes), Ok(staged()));
    assert_eq!(staged().encode(), bytes);
}

#[test]
fn a_staged_change_of_n_opens_and_is_written_alike() {
    let mut staged = Staged::new();
    staged.stage(&layout(), CLUSTER, Change::Copies(2), Stamp::from_ms(9), NodeId(7)).expect("staged");
    let bytes = golden("staged_v1_copies.bin", &staged.encode());
    assert_eq!(staged.encode(), bytes);
    assert_eq!(Staged::decode(&bytes), Ok(staged));
}

#[test]
fn a_layout_with_strict_buckets_opens_and_is_written_alike() {
    let strict = crate::strict::sample_buckets();
    assert_eq!(Vec::from_iter(strict.former_partitions()), [gramme_core::PartitionId(0x8001)]);
    let next = layout().next_with_strict_buckets(strict.clone()).expect("a layout");
    let bytes = golden("layout_v5.bin", &next.encode());
    assert_eq!((bytes[0], Layout::decode(&bytes).as_ref(), &next.encode()), (5, Ok(&next), &bytes));
    assert_eq!(next.revert_to(&layout()).strict_buckets(), &strict, "an abort leaves them as they are");
}

#[test]
fn the_formats_of_regions_open_and_are_written_alike() {
    let eu = crate::regions::region(0xe0, "eu", LinkState::Linked);
    let mut staged = Staged::new();
    let change = Change::Region { own_name: "us".to_owned(), region: eu };
    staged.stage(&layout(), NodeId(0xe0), change, Stamp::from_ms(9), NodeId(7)).expect("staged");
    let bytes = golden("staged_v1_region.bin", &staged.encode());
    assert_eq!((staged.encode(), Staged::decode(&bytes)), (bytes, Ok(staged.clone())));

    let linked = plan(&layout(), &staged).expect("a plan").last().clone();
    let bytes = golden("layout_v4.bin", &linked.encode());
    assert_eq!((bytes[0], Layout::decode(&bytes).as_ref()), (4, Ok(&linked)));
    assert_eq!(linked.encode(), bytes);

    let (own, regions) =
        ((layout().region_id(), Decree { lineage: 0, version: 2 }), linked.regions().clone());
    let mut description = Description::new(own, &linked, regions, |member| member.address.clone());
    for stored in ["region_description_v1.bin", "region_description_v1_levels.bin"] {
        assert_eq!(Description::decode(&golden(stored, &[])), Ok(description.clone()), "{stored}");
    }
    description.strict = crate::strict::sample_buckets();
    assert_eq!(
        Description::decode(&golden("region_description_v1_strict.bin", &[])),
        Ok(description.clone())
    );
    let bytes = Bytes::from(golden("region_description_v1_zeros.bin", &description.encode()));
    assert_eq!((description.encode(), Description::decode(&bytes)), (bytes, Ok(description)));

    let (name, mut fact) = bucket_fact();
    (fact.settings.regions, fact.settings.commands_in) = (1, Some(gramme_core::RegionId(0xe0)));
    let mut w = Writer::new();
    write_bucket_fact(&mut w, name, &fact);
    let bytes = golden("bucket_v1_regions.bin", w.as_slice());
    assert_eq!(w.as_slice(), bytes);
    assert_eq!(read_bucket_fact(&mut Reader::new(&bytes)), Ok((name.to_owned(), fact)));
}

#[test]
fn lifetimes_and_removed_totals_keep_their_bytes() {
    let names = ["lifetime_v1_hash.bin", "lifetime_v1_counter.bin"];
    for (name, record) in names.into_iter().zip(crate::merges::records_with_all_fields()) {
        let bytes = Bytes::from(golden(name, &encode_record(&record)));
        let stored = decode_record(&bytes).unwrap();
        assert_eq!((encode_record(&stored), &stored.clock), (bytes, &record.clock), "{name}");
        let ([mut sibling], [stored]) = ([record.siblings()[0].clone()], stored.siblings()) else {
            panic!("{name}")
        };
        // Today's hash has the mark of its delete too, before the total.
        let entries = |sibling: &Sibling| {
            sibling
                .meta
                .iter()
                .find(|(name, _)| name == "\0sums")
                .map(|(_, sums)| sums[2..sums.len() - 4].to_vec())
        };
        assert!(
            entries(&sibling).unwrap_or_default().ends_with(&entries(stored).unwrap_or_default()),
            "{name}"
        );
        sibling
            .meta
            .iter_mut()
            .zip(&stored.meta)
            .filter(|(own, _)| own.0 == "\0sums")
            .for_each(|(own, old)| *own = old.clone());
        assert_eq!(&sibling, stored, "{name}");
    }
}

#[test]
fn the_ttls_of_fields_keep_their_bytes() {
    let record = crate::merges::field_ttls::record_with_ttls();
    let bytes = Bytes::from(golden("field_ttls_v1.bin", &encode_record(&record)));
    assert_eq!((encode_record(&record), decode_record(&bytes)), (bytes, Ok(record)));
}

#[test]
fn the_marks_of_a_collection_keep_their_bytes() {
    let record = crate::merges::attempts::record_with_marks();
    let bytes = Bytes::from(golden("marks_v2.bin", &encode_record(&record)));
    assert_eq!((encode_record(&record), decode_record(&bytes)), (bytes, Ok(record)));
}

#[test]
fn the_tag_that_a_write_inherits_keeps_its_bytes() {
    let mut sibling = crate::merges::field_ttls::record_with_ttls().siblings()[0].clone();
    let entry = [1, 7, 0, 0, 0, 0, 0, 0, 0, 9, 1, 0, 0, 0, 0, 0, 0];
    sibling.meta = vec![("\0same".into(), Bytes::copy_from_slice(&entry))];
    assert_eq!([7, 8].map(|tag| gramme_core::watch::tag(tag, Some(&sibling))), [0x109, 8]);
}

#[test]
fn progress_ends_with_two_more_layouts_only_if_a_member_was_skipped() {
    let at = |version| Decree { lineage: 0, version };
    let plain = Progress { emptied: at(2), ..Progress::at(at(3)) };
    let skipping = Progress { fenced: at(3), retired: at(2), ..plain };
    for (progress, bytes) in
        [(plain, &[0, 3, 0, 3, 0, 3, 0, 2][..]), (skipping, &[0, 3, 0, 3, 0, 3, 0, 2, 0, 3, 0, 2])]
    {
        let (_, entry) = progress.entry(NodeId(1), Stamp(1), 1);
        assert_eq!((&entry.bytes[..], Progress::read(&entry)), (bytes, Ok(progress)));
    }
}

#[test]
fn the_layout_of_format_2_opens_and_is_planned_alike() {
    let plan = plan(&layout(), &staged()).expect("a plan");
    let bytes = golden("layout_v2.bin", &plan.last().encode());
    let opened = Layout::decode(&bytes).expect("a golden layout opens");
    assert_eq!(opened.encode(), bytes);
    assert_eq!(&opened, plan.last(), "the same changes have the same plan as ever");
    assert_eq!(opened.hash().to_string(), PLAN_HASH, "nodes of two releases agree on what a plan is called");
    assert_eq!(
        opened.removed().iter().map(|id| id.0).collect::<Vec<_>>(),
        [0x3333_3333_3333_3333, 0x9999_9999_9999_9999]
    );
    for bit in 0..bytes.len() * 8 {
        let mut altered = bytes.clone();
        altered[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(Layout::decode(&altered), Err(BadBytes::Checksum), "bit {bit}");
    }
}

#[test]
fn the_layout_of_format_3_opens_with_who_is_lost_and_what_it_returns_to() {
    let mut staged = Staged::new();
    let lost_node = layout().members()[0].id;
    staged.stage(&layout(), lost_node, Change::Lost, Stamp::from_ms(9), lost_node).expect("staged");
    let lost = plan(&layout(), &staged).expect("a plan").chain()[0].clone();
    let back = lost.revert_to(&layout());
    let both = [lost.encode(), back.encode()].concat();
    let bytes = golden("layout_v3.bin", &both);
    let opened = Layout::decode(&bytes[..lost.encode().len()]).expect("a golden layout opens");
    assert_eq!((&opened, opened.lost().contains(&lost_node)), (&lost, true));
    let opened = Layout::decode(&bytes[lost.encode().len()..]).expect("a golden layout opens");
    assert_eq!((&opened, opened.back_to()), (&back, 1));
    assert_eq!(opened.members(), layout().members(), "who was to go is a member again");
    assert_eq!(both, bytes);
}

#[test]
fn the_history_of_a_hyperloglog_of_format_1_opens_and_is_written_alike() {
    let record = crate::hyperloglogs::added_on_two_sides();
    let bytes = golden("hyperloglog_v1.bin", &encode_record(&record));
    assert_eq!(decode_record(&bytes.clone().into()), Ok(record.clone()));
    assert_eq!(encode_record(&record), bytes);
}

#[test]
fn the_context_of_format_1_opens_and_is_written_alike() {
    let token = context().to_token(&key("golden"), &SECRET);
    let kept = String::from_utf8(golden("context_v1.txt", token.as_bytes())).expect("text");
    assert_eq!(Context::from_token(&kept, &key("golden"), &SECRET), Ok(context()));
    assert_eq!(token, kept);
}

#[test]
fn the_entry_of_an_edited_user_opens_in_both_forms_and_is_written_alike() {
    let (user, entry) = crate::users::edited();
    assert_eq!(entry.bytes, golden("user_changes.bin", &entry.bytes));
    let older = gramme_core::gossip::Entry { bytes: golden("user_edit.bin", &[]).into(), ..entry };
    for entry in [&entry, &older] {
        assert_eq!(gramme_core::gossip::user::User::read(entry), Ok(Some(user.clone())));
    }
}

#[test]
fn the_fact_of_a_bucket_with_a_stamp_for_each_setting_opens_and_is_written_alike() {
    let (name, fact) = bucket_fact();
    let wanted = BucketSettings { audits_deletes: true, ..BucketSettings::default_for(name) };
    let fact = fact.changed(&wanted, &["ttl", "audit"], Stamp(fact.stamp().0 + 1), NodeId(1));
    let mut w = Writer::new();
    write_bucket_fact(&mut w, name, &fact);
    let bytes = golden("bucket_v1_stamps.bin", w.as_slice());
    assert_eq!(read_bucket_fact(&mut Reader::new(&bytes)), Ok((name.to_string(), fact)));
    assert_eq!(w.into_vec(), bytes);
}

#[test]
fn the_bucket_fact_of_format_1_opens_and_is_written_alike() {
    let bytes = golden("bucket_v1.bin", &bucket_bytes());
    let mut r = Reader::new(&bytes);
    let (name, fact) = bucket_fact();
    assert_eq!(read_bucket_fact(&mut r), Ok((name.to_string(), fact)));
    assert_eq!(r.end(), Ok(()));
    assert_eq!(bucket_bytes(), bytes);
}

#[test]
fn the_fact_of_a_bucket_that_evicts_opens_and_is_written_alike() {
    let (name, mut fact) = bucket_fact();
    fact.settings.evict = Evict::VolatileLru;
    let mut w = Writer::new();
    write_bucket_fact(&mut w, name, &fact);
    let bytes = golden("bucket_v1_evict.bin", w.as_slice());
    assert_eq!(read_bucket_fact(&mut Reader::new(&bytes)), Ok((name.to_string(), fact)));
    assert_eq!(w.into_vec(), bytes);
}

#[test]
fn the_fact_of_a_bucket_with_a_quota_opens_and_is_written_alike() {
    let (name, mut fact) = bucket_fact();
    fact.settings = BucketSettings { bytes_max: 1 << 30, keys_max: 300, shares: 5, ..fact.settings };
    let mut w = Writer::new();
    write_bucket_fact(&mut w, name, &fact);
    let bytes = golden("bucket_v1_quota.bin", w.as_slice());
    assert_eq!(read_bucket_fact(&mut Reader::new(&bytes)), Ok((name.to_string(), fact)));
    assert_eq!(w.into_vec(), bytes);
}

#[test]
fn the_formats_of_the_change_feed_open_and_are_written_alike() {
    use crate::feed::{FEED, cursor, horizons};
    let (name, mut fact) = bucket_fact();
    fact.settings.feed_s = 86_400;
    let mut w = Writer::new();
    write_bucket_fact(&mut w, name, &fact);
    let bytes = golden("bucket_v1_feed.bin", w.as_slice());
    assert_eq!(read_bucket_fact(&mut Reader::new(&bytes)), Ok((name.to_string(), fact)));
    assert_eq!(w.into_vec(), bytes);

    let position = gramme_core::feed::Position { current_ms: 1_760_000_000_000, mode: None };
    let token = cursor().to_token(FEED, position);
    assert_eq!(golden("cursor_v1.txt", token.as_bytes()), token.as_bytes());
    assert_eq!(gramme_core::feed::Cursor::from_token(&token, FEED), Ok((cursor(), position)));

    let bytes = golden("horizons_v1.bin", &horizons().encode());
    assert_eq!(horizons().encode(), bytes);
    assert_eq!(gramme_core::feed::Horizons::decode(&bytes), Ok(horizons()));
}

const LAYOUT_HASH: &str = "b8ec49ffc1d745def64d83390e48650a";
const PLAN_HASH: &str = "6ed1ee8454e416cc1759e8a336511c54";
