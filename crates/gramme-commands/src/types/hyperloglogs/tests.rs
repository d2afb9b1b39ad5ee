//! The replies, bytes and digests are those of redis-server 7.2.

use crate::types::transcript::{call, expect, with_draft};
use crate::{Draft, Replaces};
use gramme_core::Key;
use gramme_wire::resp::Reply;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

fn add(draft: &mut Draft<'_>, key: &str, numbers: std::ops::Range<u32>) {
    let elements = numbers.map(|number| format!("element {number}"));
    call(draft, ["PFADD".to_owned(), key.to_owned()].into_iter().chain(elements));
}

#[test]
fn values_and_counts_are_those_of_redis_in_both_encodings() {
    for (elements, len, sha1, count) in [
        (1, 21, "23245351c6350eadfaa59d8b660ffeacaef2f4ef", 1),
        (100, 287, "d83bc2fd739d923b1438846fb99439f56cfb61ff", 100),
        (1500, 2709, "89981e5353bada6c040a86bb6161f6b8e9f7d5f1", 1499),
        (2000, 12304, "43a8caeaed153085e19ce42090ef315cf38c5a04", 1988),
        (100_000, 12304, "fc89e2dcc0b04d84b14703cea2214733afa633a9", 99652),
    ] {
        with_draft(|draft| {
            add(draft, "k", 0..elements);
            let Reply::Value(value) = call(draft, ["GET", "k"]) else { panic!("no string") };
            let sum = digest(&SHA1_FOR_LEGACY_USE_ONLY, &value);
            let hex = data_encoding::HEXLOWER.encode(sum.as_ref());
            assert_eq!((value.len(), &*hex), (len, sha1));
            assert_eq!(call(draft, ["PFCOUNT", "k"]), Reply::Integer(count));
        });
    }
}

#[test]
fn a_union_counts_as_if_all_elements_were_added_to_one_key() {
    with_draft(|draft| {
        add(draft, "dense", 0..1900);
        add(draft, "sparse", 1800..2000);
        add(draft, "small", 0..100);
        expect(
            draft,
            &[
                ("PFCOUNT dense sparse missing", "1988"),
                ("EXPIRE sparse 100", "1"),
                ("PFMERGE sparse dense", "OK"),
                ("PFCOUNT sparse", "1988"),
                ("TTL sparse", "100"),
                ("PFMERGE copy small missing", "OK"),
                ("STRLEN copy", "287"),
                ("PFMERGE empty", "OK"),
                ("GET empty", r"HYLL\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x80\x7f\xff"),
                ("PFADD empty", "0"),
                ("PFADD new", "1"),
                ("PFCOUNT new", "0"),
            ],
        );
    });
}

#[test]
fn a_cached_count_holds_until_a_register_changes() {
    with_draft(|draft| {
        call(draft, ["PFADD", "k", "a"]);
        call(draft, [&b"SETRANGE"[..], b"k", b"8", &7_u64.to_le_bytes()]);
        let lines = [("PFADD k a", "0"), ("PFCOUNT k", "7"), ("PFADD k b", "1"), ("PFCOUNT k", "2")];
        expect(draft, &lines);
    });
}

#[test]
fn other_and_corrupt_values_are_refused() {
    let (invalid, corrupt) = (
        "WRONGTYPE Key is not a valid HyperLogLog string value.",
        "INVALIDOBJ Corrupted HLL object detected",
    );
    with_draft(|draft| {
        expect(
            draft,
            &[
                ("SADD set a", "1"),
                ("PFADD set a", "WRONGTYPE Operation against a key holding the wrong kind of value"),
                ("SET text HYLL", "OK"),
                ("PFCOUNT text", invalid),
                ("PFADD long a b c", "1"),
                ("APPEND long hello", "32"),
                ("PFCOUNT long", corrupt),
                ("PFMERGE k long", corrupt),
                ("EXISTS k", "0"),
                ("SETRANGE long 4 \0", "32"),
                ("PFADD long a", invalid),
                ("PFADD short", "1"),
                ("SETRANGE short 16 @", "18"),
                ("PFADD short a", corrupt),
            ],
        )
    });
}

#[test]
fn only_a_key_that_nothing_has_replaced_merges_with_concurrent_additions() {
    let merges = |lines: &[&str]| {
        with_draft(|draft| {
            lines.iter().for_each(|line| _ = call(draft, line.split(' ')));
            draft.change_of(&Key::new("default", b"k").unwrap()).unwrap().replaces == Replaces::Registers
        })
    };
    assert!(merges(&["PFADD k a", "EXPIRE k 10", "PFMERGE k other"]));
    assert!(!merges(&["PFADD k a", "DEL k", "PFADD k b"]));
    assert!(!merges(&["PFADD k a", "EXPIRE k 0", "PFADD k b"]));
    assert!(!merges(&["PFADD other a", "RENAME other k", "PFADD k b"]));
    assert!(!merges(&["PFADD k a", "SETBIT k 0 0"]));
}
