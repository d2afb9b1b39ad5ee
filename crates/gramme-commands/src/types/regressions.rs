//! Regression tests for replies that used to differ from those of redis-server 7.2.

use super::transcript::{call, expect, with_draft};

#[test]
fn a_time_in_the_distant_past_deletes_the_key() {
    with_draft(|draft| {
        for command in
            ["PEXPIREAT k -9223372036854775808", "PEXPIRE k -9999999999999999", "EXPIRE k -9223372036854775"]
        {
            expect(draft, &[("SET k v", "OK"), (command, "1"), ("EXISTS k", "0")]);
        }
        expect(draft, &[("EXPIRE k -9223372036854776", "ERR invalid expire time in 'expire' command")]);
    });
}

#[test]
fn a_huge_timeout_is_out_of_range() {
    with_draft(|draft| {
        for timeout in ["0x7FFFFFFFFFFFFF", "9223372036854775", "1e100", "inf"] {
            expect(draft, &[(&format!("BLPOP k {timeout}"), "ERR timeout is out of range")]);
        }
        expect(draft, &[("BLPOP k nan", "ERR timeout is not a float or out of range")]);
    });
}

#[test]
fn zscan_returns_a_small_sorted_set_by_score() {
    with_draft(|draft| {
        expect(draft, &[("ZADD z 3 a 1 c 1 b -2 d", "4"), ("ZSCAN z 0 COUNT 1", "[0 [d -2 b 1 c 1 a 3]]")]);
        // Redis returns up to this many members of this length in score order.
        (0..128).for_each(|rank| {
            _ = call(draft, ["ZADD", "long", &rank.to_string(), &format!("{:064}", 999 - rank)])
        });
        let pairs: Vec<String> = (0..128).map(|rank| format!("{:064} {rank}", 999 - rank)).collect();
        expect(draft, &[("ZSCAN long 0", &format!("[0 [{}]]", pairs.join(" ")))]);
    });
}
