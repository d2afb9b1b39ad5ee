//! Strings, counters and their time to live, with clients at different nodes.

use super::{RACES, call, eventually, healthy_and_with_a_node_down, race, sorted, stop_and_wait};
use crate::cluster::{Cluster, ClusterConfig, THREE};
use gramme_testing::{Redis, until};

#[test]
fn a_get_at_any_node_sees_the_last_set() {
    healthy_and_with_a_node_down(|clients| {
        for value in 0..RACES {
            assert_eq!(call(&mut clients[value % 3], &format!("SET k {value}")), "+OK");
            assert_eq!(race(clients, ["GET k"; 3]), [value; 3].map(|value| value.to_string()));
        }
    });
}

#[test]
fn only_one_client_wins_set_nx() {
    healthy_and_with_a_node_down(|clients| {
        for n in 0..RACES {
            assert_eq!(sorted(race(clients, [&format!("SET lock{n} me NX"); 3])), ["(nil)", "(nil)", "+OK"]);
        }
    });
}

#[test]
fn each_incr_gets_a_number_of_its_own() {
    healthy_and_with_a_node_down(|clients| {
        call(&mut clients[0], "SET id 100");
        for before in (100..).step_by(3).take(RACES) {
            assert_eq!(
                sorted(race(clients, ["INCR id"; 3])),
                [1, 2, 3].map(|more| format!(":{}", before + more))
            );
        }
    });
}

#[test]
fn a_counter_expires_though_incr_raced_with_expire() {
    healthy_and_with_a_node_down(|clients| {
        let mut expiring = Vec::new();
        for key in (0..3 * RACES).map(|race| format!("hits{race}")) {
            call(&mut clients[0], &format!("INCR {key}"));
            // On a slow machine the key may expire before the INCR, which then starts a new counter.
            if race(clients, [format!("PEXPIRE {key} 300"), format!("INCR {key}")]) == [":1", ":2"] {
                expiring.push(format!("PTTL {key}"));
            }
        }
        assert!(!expiring.is_empty());
        for pttl in expiring {
            until(|| call(&mut clients[2], &pttl).starts_with(":-")).unwrap();
            assert_eq!(race(clients, [&pttl; 3]), [":-2"; 3], "{pttl}");
        }
    });
}

#[test]
fn incr_that_races_with_del_comes_before_it_or_after_it() {
    healthy_and_with_a_node_down(|clients| {
        for key in (0..2 * RACES).map(|race| format!("hits{race}")) {
            call(&mut clients[0], &format!("INCRBY {key} 5; EXPIRE {key} 1000"));
            let [deleted, count] = race(clients, [format!("DEL {key}"), format!("INCR {key}")]);
            let value = call(&mut clients[2], &format!("GET {key}"));
            assert!(
                matches!((&*deleted, &*count, &*value), (":1", ":6", "(nil)") | (":1", ":1", "1")),
                "{deleted} {count} {value}"
            );
        }
    });
}

#[test]
fn set_at_a_restarted_node_replaces_what_the_node_has_missed() {
    let mut cluster = Cluster::start(&ClusterConfig { engine: "log", ..THREE });
    stop_and_wait(&mut cluster, 2);
    let mut ann = Redis::connect(cluster.resp(0));
    for n in 0..RACES {
        assert_eq!(call(&mut ann, &format!("INCRBY number{n} 57")), ":57");
        assert_eq!(call(&mut ann, &format!("SADD set{n} old")), ":1");
    }
    cluster.restart(2);
    let mut bob = Redis::connect(cluster.resp(2));
    for n in 0..RACES {
        assert_eq!(call(&mut bob, &format!("SET number{n} 0")), "+OK");
        assert_eq!(call(&mut bob, &format!("SET set{n} text PX 100")), "+OK");
    }
    for n in 0..RACES {
        assert_eq!(call(&mut ann, &format!("GET number{n}")), "0");
        eventually(&mut ann, &format!("PTTL set{n}"), ":-2");
        assert_eq!(call(&mut bob, &format!("SMEMBERS set{n}")), "[]");
    }
}
