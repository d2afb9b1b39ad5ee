//! The replies are those of redis-server 7.2.

use crate::types::transcript::{call, expect, with_draft};

#[test]
fn bits_are_set_counted_and_found() {
    with_draft(|draft| {
        expect(
            draft,
            &[
                ("BITCOUNT k no number", "0"),
                ("BITPOS k 0", "0"),
                ("BITPOS k 1", "-1"),
                ("SETBIT k 9 1", "0"),
                ("SETBIT k 9 1", "1"),
                ("SETBIT k 30 0", "0"),
                ("GET k", r"\x00@\x00\x00"),
                ("BITPOS k 1", "9"),
                ("BITPOS k 1 2", "-1"),
                ("BITPOS k 0 9 -1 BIT", "10"),
                ("SETBIT k 0 2", "ERR bit is not an integer or out of range"),
                ("SETBIT k 4294967296 1", "ERR bit offset is not an integer or out of range"),
                ("SET k foobar", "OK"),
                ("BITCOUNT k", "26"),
                ("BITCOUNT k 1 1", "6"),
                ("BITCOUNT k 5 30 BIT", "17"),
                ("BITCOUNT k 2 4 BIT", "1"),
                ("BITCOUNT k -7 -8", "0"),
                ("BITCOUNT k 1", "ERR syntax error"),
                ("BITFIELD ones SET i16 0 -1", "[0]"),
                ("BITPOS ones 0", "16"),
                ("BITPOS ones 0 0 -1", "-1"),
                ("BITPOS ones 0 2", "-1"),
            ],
        )
    });
}

#[test]
fn bitop_pads_with_zeros_and_replaces_its_destination() {
    with_draft(|draft| {
        expect(
            draft,
            &[
                ("MSET a foobar b abc", "OK"),
                ("RPUSH list item", "1"),
                ("BITOP OR k a list", "WRONGTYPE Operation against a key holding the wrong kind of value"),
                ("BITOP AND list a b", "6"),
                ("GET list", r"`bc\x00\x00\x00"),
                ("BITOP OR k a b missing", "6"),
                ("GET k", "goobar"),
                ("EXPIRE k 100", "1"),
                ("BITOP XOR k k a", "6"),
                ("GET k", r"\x01\x00\x00\x00\x00\x00"),
                ("TTL k", "-1"),
                ("BITOP NOT k b", "3"),
                ("GET k", r"\x9e\x9d\x9c"),
                ("BITOP NOT k a b", "ERR BITOP NOT must be called with a single source key."),
                ("BITOP OR k missing", "0"),
                ("EXISTS k", "0"),
            ],
        )
    });
}

#[test]
fn fields_wrap_saturate_or_fail() {
    with_draft(|draft| {
        expect(
            draft,
            &[
                ("BITFIELD k GET u8 0", "[0]"),
                ("EXISTS k", "0"),
                ("BITFIELD k OVERFLOW FAIL INCRBY u2 #4 4", "[(nil)]"),
                ("STRLEN k", "2"),
                ("EXPIRE k 100", "1"),
                ("BITFIELD k SET i5 3 -3 GET u8 0 INCRBY i5 3 20", "[0 29 -15]"),
                ("BITFIELD k OVERFLOW SAT INCRBY i5 3 -9 SET u4 20 -1 GET u4 20", "[-16 0 15]"),
                (
                    "BITFIELD k OVERFLOW SAT SET i5 3 -9223372036854775793 SET i5 3 -9223372036854775792 GET i5 3",
                    "[-16 15 -16]",
                ),
                ("BITFIELD k SET i64 #1 9223372036854775807 INCRBY i64 64 1", "[0 -9223372036854775808]"),
                ("BITFIELD_RO k GET u63 64 GET i1 64", "[4611686018427387904 -1]"),
                ("TTL k", "100"),
                ("BITFIELD_RO k SET u8 0 1", "ERR BITFIELD_RO only supports the GET subcommand"),
                ("BITFIELD k GET u8", "ERR syntax error"),
                ("BITFIELD k GET u8 #536870912", "ERR bit offset is not an integer or out of range"),
            ],
        )
    });
}

#[test]
fn a_bit_beyond_the_largest_value_is_refused_before_anything_is_allocated() {
    let refusal = "the value would have 536870912 bytes, but no bucket allows more than 16777216";
    with_draft(|draft| expect(draft, &[("SETBIT k 4294967295 1", refusal), ("EXISTS k", "0")]));
}

/// A Bloom filter sets thousands of bits in one transaction.
#[test]
fn a_transaction_copies_a_large_bitmap_only_once() {
    with_draft(|draft| {
        call(draft, ["SETBIT", "k", "8000000", "1"]);
        draft.begin_undo();
        let set_all = || (0..100).for_each(|bit| _ = call(draft, ["SETBIT", "k", &bit.to_string(), "1"]));
        let allocated = allocation_counter::measure(set_all).bytes_total;
        assert!(allocated < 2_000_000, "{allocated} bytes");
        assert_eq!(draft.pending_bytes(), 1_000_001);
        expect(draft, &[("BITCOUNT k", "101")]);
        draft.undo();
        expect(draft, &[("BITCOUNT k", "1")]);
    });
}
