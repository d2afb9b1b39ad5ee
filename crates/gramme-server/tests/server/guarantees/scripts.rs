//! Scripts from clients at different nodes are serializable.

use super::{RACES, call, eventually, healthy_and_with_a_node_down, race, receive, send, sorted};
use gramme_testing::Redis;

/// Widens the gap between a script's read and its write.
const PAUSE: &str = "for i = 1, 20000 do end";

/// Returns the usual script that changes a lock only for its holder.
fn if_holder(change: &str, key: &str, holder: &str) -> String {
    let script = format!(
        "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end {} return {change}",
        [PAUSE; 10].join(" ")
    );
    format!("EVAL \"{script}\" 1 {key} {holder}")
}

fn unlock(key: &str, holder: &str) -> String {
    if_holder("redis.call('DEL', KEYS[1])", key, holder)
}

/// Gives Ann a lease, and returns when it is about to expire.
fn expiring_lease(ann: &mut Redis, key: &str) {
    assert_eq!(call(ann, &format!("SET {key} ann PX 30")), "+OK");
    while call(ann, &format!("PTTL {key}"))[1..].parse::<i64>().unwrap() > 3 {}
}

#[test]
fn only_one_client_wins_the_unlock_script() {
    healthy_and_with_a_node_down(|clients| {
        for key in (0..RACES).map(|race| format!("lock{race}")) {
            assert_eq!(call(&mut clients[0], &format!("SET {key} token NX")), "+OK");
            assert_eq!(sorted(race(clients, [&unlock(&key, "token"); 3])), [":0", ":0", ":1"]);
        }
    });
}

#[test]
fn a_script_that_deletes_a_key_does_not_hide_a_later_set() {
    healthy_and_with_a_node_down(|clients| {
        for key in (0..RACES).map(|race| format!("lock{race}")) {
            call(&mut clients[0], &format!("SET {key} ann"));
            race(clients, [unlock(&key, "ann"), format!("SET {key} bob")]);
            assert_eq!(call(&mut clients[2], &format!("GET {key}")), "bob");
        }
    });
}

#[test]
fn the_holder_of_an_ending_lease_does_not_touch_the_next_holders_lock() {
    healthy_and_with_a_node_down(|[ann, bob, _]| {
        for race in 0..RACES {
            let key = format!("lease{race}");
            let extends = race % 2 == 0;
            let extension = if_holder("redis.call('PEXPIRE', KEYS[1], 600000)", &key, "ann");
            let script = if extends { extension } else { unlock(&key, "ann") };
            expiring_lease(ann, &key);
            send(ann, &script);
            let bob_has_lock = (0..6).any(|_| call(bob, &format!("SET {key} bob NX")) == "+OK");
            let is_extended = receive(ann, &script) == ":1" && extends;
            assert!(!(is_extended && bob_has_lock), "{key} has two holders");
            let holder = call(bob, &format!("GET {key}"));
            assert_eq!(holder == "bob", bob_has_lock, "{key} is {holder}");
        }
    });
}

#[test]
fn a_script_that_loses_a_race_leaves_no_write_behind() {
    let buy = format!(
        "if redis.call('GET', KEYS[1]) == '0' then return 0 end {PAUSE}
         redis.call('SET', KEYS[1], 0) redis.call('INCR', KEYS[2]) return 1"
    );
    healthy_and_with_a_node_down(|clients| {
        for (stock, sold) in (0..RACES).map(|race| (format!("stock{race}"), format!("sold{race}"))) {
            call(&mut clients[0], &format!("SET {stock} 1"));
            let replies = race(clients, [&format!("EVAL \"{buy}\" 2 {stock} {sold}"); 3]);
            assert_eq!(sorted(replies), [":0", ":0", ":1"]);
            assert_eq!(call(&mut clients[1], &format!("MGET {stock} {sold}")), "[0 1]");
        }
    });
}

#[test]
fn keys_that_a_script_only_reads_allow_no_write_skew() {
    let script = format!(
        "if redis.call('EXISTS', KEYS[2]) == 1 then return 0 end {PAUSE} redis.call('SET', KEYS[1], 1) return 1"
    );
    healthy_and_with_a_node_down(|clients| {
        for n in 0..RACES {
            let scripts =
                [format!("EVAL \"{script}\" 2 ann{n} bob{n}"), format!("EVAL \"{script}\" 2 bob{n} ann{n}")];
            assert_eq!(sorted(race(clients, scripts)), [":0", ":1"]);
        }
    });
}

#[test]
fn undeclared_keys_are_as_isolated_as_declared_ones() {
    let add_job =
        "local id = redis.call('INCR', 'ids') redis.call('HSET', 'job' .. id, 'from', ARGV[1]) return id";
    healthy_and_with_a_node_down(|clients| {
        let producers = ["ann", "bob", "cat"];
        for _ in 0..RACES / 2 {
            let ids = race(clients, producers.map(|producer| format!("EVAL \"{add_job}\" 0 {producer}")));
            for (id, producer) in ids.iter().zip(producers) {
                assert_eq!(call(&mut clients[0], &format!("HGET job{} from", &id[1..])), producer);
            }
        }
    });
}

#[test]
pub(crate) fn a_script_follows_a_long_chain_of_undeclared_keys() {
    let links: Vec<String> = (0..150).map(|link| format!("link{link} link{}", link + 1)).collect();
    let follow = "local key = 'link0' while redis.call('EXISTS', key) == 1 do key = redis.call('GET', key) end return key";
    healthy_and_with_a_node_down(|[ann, bob, _]| {
        eventually(ann, &format!("MSET {}", links.join(" ")), "+OK");
        assert_eq!(call(bob, &format!("EVAL \"{follow}\" 0")), "link150");
    });
}

#[test]
fn scripts_on_one_key_lose_no_update() {
    let count = "local n = (redis.call('GET', KEYS[1]) or 0) + 1 redis.call('SET', KEYS[1], n) return n";
    healthy_and_with_a_node_down(|clients| {
        for before in (100..).step_by(3).take(RACES) {
            call(&mut clients[0], "SET count 100 NX");
            let replies = race(clients, [&format!("EVAL \"{count}\" 1 count"); 3]);
            assert_eq!(sorted(replies), [1, 2, 3].map(|more| format!(":{}", before + more)));
        }
    });
}

#[test]
pub(crate) fn a_script_publishes_once_and_after_its_writes() {
    let announce =
        format!("local n = redis.call('INCR', KEYS[1]) {PAUSE} redis.call('PUBLISH', 'news', n) return n");
    healthy_and_with_a_node_down(|[ann, bob, subscriber]| {
        assert_eq!(call(subscriber, "SUBSCRIBE news"), "[subscribe news :1]");
        let script = format!("EVAL \"{announce}\" 1 count");
        for before in (0..RACES).step_by(2) {
            send(ann, &script);
            send(bob, &script);
            for client in [&mut *ann, &mut *bob] {
                assert!(receive(client, &script).starts_with(':'));
            }
            let mut expected = [1, 2].map(|more| format!("[message news {}]", before + more));
            expected.sort();
            assert_eq!(sorted([subscriber.read_reply(), subscriber.read_reply()]), expected);
        }
        send(ann, &script);
        assert_eq!(subscriber.read_reply(), format!("[message news {}]", RACES + 1));
        assert_eq!(call(bob, "GET count"), (RACES + 1).to_string());
        receive(ann, &script);
    });
}
