//! Tests of gossip: the laws of its merge, and that an exchange sends only what differs.

use bytes::Bytes;
use gramme_core::codec::{Reader, Writer};
use gramme_core::gossip::user::{Grant, Right, Scope, User, is_user_name};
use gramme_core::gossip::{Entry, Gossip, Line, Name, NodeFact, entry_bytes, read_entry, write_entry};
use gramme_core::limits::{
    CHAIN_MAX, FACT_BYTES_MAX, MEMBER_TEXT_BYTES_MAX, MEMBERS_MAX, STAGED_MAX, USER_NAME_BYTES_MAX,
};
use gramme_core::paxos::Decree;
use gramme_core::{LayoutHash, NodeId, Stamp};
use proptest::prelude::*;

fn entry(stamp: u64, tie: u64, text: &str) -> Entry {
    Entry { stamp: Stamp(stamp), tie, bytes: Bytes::copy_from_slice(text.as_bytes()) }
}

fn layout(version: u64, hash: u128) -> Name {
    Name::Layout(Decree { lineage: 0, version }, LayoutHash(hash))
}

fn gossip_of(entries: &[(Name, Entry)]) -> Gossip {
    let mut gossip = Gossip::new();
    entries.iter().for_each(|(name, entry)| _ = gossip.merge_one(name, entry));
    gossip
}

fn joined(a: &Gossip, b: &Gossip) -> Gossip {
    let mut both = a.clone();
    both.merge(b);
    both
}

/// Runs a full exchange between two nodes, and returns how many entries were sent.
pub(crate) fn exchange(from: &mut Gossip, to: &mut Gossip) -> usize {
    if from.digest() == to.digest() {
        return 0;
    }
    let parts = from.differing(&to.sums());
    let listing: Vec<Line> = from.listing(parts);
    let difference = to.difference(parts, &listing);
    let requested = from.wanted(&difference.want);
    difference.send.iter().for_each(|(name, entry)| _ = from.merge_one(name, entry));
    requested.iter().for_each(|(name, entry)| _ = to.merge_one(name, entry));
    difference.send.len() + requested.len()
}

fn entries() -> impl Strategy<Value = Vec<(Name, Entry)>> {
    let name = prop_oneof![
        (0..2u64, 1..6u64, 1..3u128)
            .prop_map(|(lineage, version, hash)| Name::Layout(Decree { lineage, version }, LayoutHash(hash))),
        "[a-c]".prop_map(|key| Name::Staged(key.into())),
        (1..5u64).prop_map(|node| Name::Node(NodeId(node))),
        "[a-c]".prop_map(|user| Name::User(user.into())),
    ];
    let entry = (0..4u64, 0..3u64, "[x-z]{0,2}").prop_map(|(stamp, tie, text)| entry(stamp, tie, &text));
    proptest::collection::vec((name, entry), 0..24)
}

proptest! {
    #[test]
    fn merging_is_commutative_associative_and_idempotent(a in entries(), b in entries(), c in entries()) {
        let (a, b, c) = (gossip_of(&a), gossip_of(&b), gossip_of(&c));
        prop_assert_eq!(joined(&a, &b), joined(&b, &a));
        prop_assert_eq!(joined(&joined(&a, &b), &c), joined(&a, &joined(&b, &c)));
        prop_assert_eq!(joined(&a, &a), a.clone());
        prop_assert!(!joined(&a, &b).clone().merge(&a), "nothing of it is news");
    }

    #[test]
    fn an_exchange_leaves_both_with_all_of_both(a in entries(), b in entries()) {
        let (mut a, mut b) = (gossip_of(&a), gossip_of(&b));
        let all = joined(&a, &b);
        let differing = all.entries().filter(|(name, _)| a.get(name) != b.get(name)).count();
        let sent = exchange(&mut a, &mut b);
        prop_assert_eq!(&a, &all);
        prop_assert_eq!(&b, &all);
        prop_assert!(sent <= 2 * differing, "{} sent for {} that differed", sent, differing);
        prop_assert_eq!(exchange(&mut a, &mut b), 0);
        prop_assert_eq!(a.digest(), b.digest());
    }

    #[test]
    fn entries_are_read_as_they_were_written(all in entries()) {
        for (name, entry) in all {
            let mut w = Writer::new();
            write_entry(&mut w, &name, &entry);
            prop_assert_eq!(w.len(), entry_bytes(&name, &entry));
            let mut r = Reader::new(w.as_slice());
            prop_assert_eq!(read_entry(&mut r), Ok((name, entry)));
            prop_assert_eq!(r.end(), Ok(()));
        }
    }

    #[test]
    fn any_bytes_are_an_entry_or_an_error(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
        let _ = read_entry(&mut Reader::new(&bytes));
    }
}

#[test]
fn two_layouts_of_one_number_both_stay() {
    let mut here = gossip_of(&[(layout(1, 1), entry(0, 0, "first")), (layout(2, 7), entry(0, 0, "seven"))]);
    let mut there = gossip_of(&[(layout(1, 1), entry(0, 0, "first")), (layout(2, 8), entry(0, 0, "eight"))]);
    exchange(&mut here, &mut there);
    for side in [&here, &there] {
        let names: Vec<&Name> = side.entries().map(|(name, _)| name).collect();
        assert_eq!(
            names,
            [&layout(1, 1), &layout(2, 7), &layout(2, 8)],
            "who adds them to a chain is alarmed"
        );
    }
}

#[test]
fn a_node_that_forgot_how_late_it_was_is_heard_all_the_same() {
    let name = Name::Node(NodeId(1));
    let mut here = gossip_of(&[(name.clone(), entry(500, 1, "the old address"))]);
    let stamp = here.next_stamp(&name, Stamp(20));
    assert_eq!(stamp, Stamp(501));
    assert!(here.merge_one(&name, &entry(stamp.0, 2, "the new address")));
    assert_eq!(here.next_stamp(&name, Stamp(9_000)), Stamp(9_000));
}

#[test]
fn nothing_grows_beyond_its_limit() {
    let mut gossip = Gossip::new();
    for number in 0..2 * STAGED_MAX as u64 {
        gossip.merge_one(&Name::Staged(number.to_string().into()), &entry(1, 1, "staged"));
        gossip.merge_one(&Name::Node(NodeId(number)), &entry(1, 1, "node"));
        gossip.merge_one(&layout(number + 1, 1), &entry(0, 0, "layout"));
    }
    let count =
        |matches_kind: fn(&Name) -> bool| gossip.entries().filter(|(name, _)| matches_kind(name)).count();
    assert_eq!(count(|name| matches!(name, Name::Staged(_))), STAGED_MAX);
    assert_eq!(count(|name| matches!(name, Name::Node(_))), 2 * MEMBERS_MAX);
    assert_eq!(count(|name| matches!(name, Name::Layout(..))), CHAIN_MAX);
    assert!(gossip.get(&layout(2 * STAGED_MAX as u64, 1)).is_some(), "the latest are kept");
    assert!(!gossip.merge_one(&layout(1, 1), &entry(0, 0, "layout")), "an old one is not taken again");
    let long = "x".repeat(FACT_BYTES_MAX + 1);
    assert!(!gossip.merge_one(&Name::Node(NodeId(1)), &entry(9, 9, &long)));
}

#[test]
fn a_node_s_facts_are_read_back_and_later_ones_win() {
    let mut fact = NodeFact {
        name: "ada".into(),
        address: "ada.example:7402".into(),
        http: "ada.example:7400".into(),
        zone: "north".into(),
        release: "0.1.0".into(),
    };
    let (name, first) = fact.entry(NodeId(7), Stamp(10), 1);
    assert_eq!(NodeFact::read(&first), Ok(fact.clone()));
    fact.address = "10.0.0.9:7402".into();
    let (_, second) = fact.entry(NodeId(7), Stamp(11), 1);
    let gossip = gossip_of(&[(name.clone(), second.clone()), (name.clone(), first.clone())]);
    assert_eq!(gossip.get(&name), Some(&second), "whichever came last");
    let cut = Entry { bytes: first.bytes.slice(..9), ..first };
    assert!(NodeFact::read(&cut).is_err());
    for zone in ["x".repeat(MEMBER_TEXT_BYTES_MAX + 1), "a\u{1b}[2Jb".to_string()] {
        let (_, strange) = NodeFact { zone, ..fact.clone() }.entry(NodeId(7), Stamp(12), 1);
        assert!(NodeFact::read(&strange).is_err(), "it would be shown to people");
    }
}

#[test]
fn a_user_is_read_back_and_a_removed_one_stays_removed() {
    let grants = [
        Grant { right: Right::Read, scope: Scope::Everything },
        Grant { right: Right::Write, scope: Scope::Bucket("carts".into()) },
        Grant { right: Right::Read, scope: Scope::Keys("carts".into(), Bytes::from_static(b"u\xff")) },
    ];
    let user = User { is_off: true, tokens: [[7; 32], [9; 32]].into(), grants: grants.into() };
    let (name, present) = User::entry("ada", Some(&user), Stamp(5), NodeId(1));
    assert_eq!(User::read(&present), Ok(Some(user)));
    let (_, removed) = User::entry("ada", None, Stamp(6), NodeId(1));
    assert_eq!(User::read(&removed), Ok(None));
    let gossip = gossip_of(&[(name.clone(), removed.clone()), (name.clone(), present.clone())]);
    assert_eq!(gossip.get(&name), Some(&removed), "a node that was away does not bring the user back");
    for end in 1..present.bytes.len() {
        let cut = Entry { bytes: present.bytes.slice(..end), ..present.clone() };
        assert!(User::read(&cut).is_err(), "cut at {end}");
    }
}

#[test]
fn a_right_covers_the_keys_that_it_names_and_no_others() {
    let user = |right, scope| User { grants: [Grant { right, scope }].into(), ..User::default() };
    let some = user(Right::Read, Scope::Keys("carts".into(), Bytes::from_static(b"u4")));
    for (bucket, prefix, may) in [
        ("carts", "u4", true),
        ("carts", "u42", true),
        ("carts", "u", false),
        ("carts", "", false),
        ("b", "u4", false),
    ] {
        assert_eq!(some.may_with(Right::Read, bucket, prefix.as_bytes()), may, "{bucket}/{prefix}");
        assert!(!some.may_with(Right::Write, bucket, prefix.as_bytes()));
    }
    assert!(!some.may(Right::Read));
    let admin = user(Right::Admin, Scope::Everything);
    assert!(Right::ALL.into_iter().all(|right| admin.may(right) && admin.may_with(right, "b", b"k")));
    assert!(!User { is_off: true, ..admin }.may(Right::Read), "locked out");
}

#[test]
fn names_of_users_are_plain() {
    for (name, is_valid) in
        [("ada", true), ("shop.eu-1@x", true), ("", false), ("a b", false), ("a:b", false), ("ädä", false)]
    {
        assert_eq!(is_user_name(name), is_valid, "{name}");
    }
    assert!(!is_user_name(&"x".repeat(USER_NAME_BYTES_MAX + 1)));
}
