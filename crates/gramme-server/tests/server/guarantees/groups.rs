//! Consumer groups, with consumers at different nodes.

use super::collections::blocked;
use super::network::Network;
use super::partitions::{clients, wait_replicated};
use super::{RACES, call, healthy_and_with_a_node_down, race, sorted};
use crate::cluster::{Cluster, ONE};
use gramme_testing::Redis;

fn read(consumer: &str, options: &str) -> String {
    format!("XREADGROUP GROUP workers {consumer} {options} STREAMS jobs >")
}

/// Returns the XREADGROUP reply for entries whose ids have these times.
fn delivery(times: &[usize]) -> String {
    let entries: Vec<String> = times.iter().map(|ms| format!("[{ms}-0 [f v]]")).collect();
    format!("[[jobs [{}]]]", entries.join(" "))
}

#[test]
pub(crate) fn each_entry_goes_to_one_consumer_of_a_group() {
    healthy_and_with_a_node_down(|clients| {
        call(&mut clients[0], "XGROUP CREATE jobs workers $ MKSTREAM");
        for ms in (10..).step_by(2).take(RACES) {
            let [ann, bob] = ["ann", "bob"].map(|consumer| read(consumer, "COUNT 1 BLOCK 0"));
            let add = format!("XADD jobs {ms} f v; XADD jobs {} f v", ms + 1);
            let [first, second, _] = race(clients, [ann, bob, add]);
            assert_eq!(sorted([first, second]), [delivery(&[ms]), delivery(&[ms + 1])]);
            assert_eq!(sorted(race(clients, [&format!("XACK jobs workers {ms}"); 3])), [":0", ":0", ":1"]);
        }
        assert!(call(&mut clients[1], "XPENDING jobs workers").starts_with(&format!("[:{RACES} 11-0 ")));
    });
}

#[test]
fn one_of_the_consumers_that_claim_an_idle_entry_gets_it() {
    healthy_and_with_a_node_down(|clients| {
        call(&mut clients[0], "XGROUP CREATE jobs workers $ MKSTREAM; XADD jobs 1 f v");
        for _ in 0..RACES {
            call(&mut clients[0], "XCLAIM jobs workers gone 0 1 FORCE IDLE 9000000");
            let claims =
                ["ann", "bob", "eve"].map(|name| format!("XCLAIM jobs workers {name} 5000000 1 JUSTID"));
            assert_eq!(sorted(race(clients, claims)), ["[1-0]", "[]", "[]"]);
        }
    });
}

#[test]
pub(crate) fn a_blocked_consumer_waits_for_its_own_group_until_that_is_gone() {
    let cluster = Cluster::start(&ONE);
    let mut producer = Redis::connect(cluster.resp(0));
    call(&mut producer, "XGROUP CREATE jobs workers $ MKSTREAM; XGROUP CREATE jobs audit $");
    let [mut ann, mut bob] = ["ann", "bob"].map(|name| blocked(&cluster, 0, &read(name, "BLOCK 0")));
    let mut auditor = blocked(&cluster, 0, "XREADGROUP GROUP audit eve BLOCK 0 STREAMS jobs >");
    call(&mut producer, "XADD jobs 1 f v");
    assert_eq!([ann.read_reply(), auditor.read_reply()], [delivery(&[1]), delivery(&[1])]);
    call(&mut producer, "XGROUP DESTROY jobs workers");
    assert!(bob.read_reply().starts_with("-NOGROUP"));
    let mut auditor = blocked(&cluster, 0, "XREADGROUP GROUP audit eve BLOCK 0 STREAMS jobs >");
    call(&mut producer, "SET jobs none");
    assert!(auditor.read_reply().starts_with("-WRONGTYPE"));
}

#[test]
fn after_a_partition_a_group_delivers_the_entries_that_lie_before_its_position() {
    let network = Network::eventual();
    let mut sides = clients(&network);
    call(&mut sides[0], "XGROUP CREATE jobs workers $ MKSTREAM; XADD jobs 1 f v");
    wait_replicated(&network, &["jobs"]);
    network.partition(&[0, 1]);

    assert_eq!(race(&mut sides, ["XADD jobs 5 f v", "XADD jobs 2 f v"]), ["5-0", "2-0"]);
    assert_eq!(race(&mut sides, [read("ann", ""), read("bob", "")]), [delivery(&[1, 5]), delivery(&[1, 2])]);
    assert_eq!(race(&mut sides, ["XACK jobs workers 1 5", "XADD jobs 3 f v"]), [":2", "3-0"]);

    network.heal();
    wait_replicated(&network, &["jobs"]);
    assert!(call(&mut sides[1], "XINFO GROUPS jobs").ends_with("entries-read :3 lag :1]]"));
    assert_eq!(call(&mut sides[0], &read("ann", "")), delivery(&[3]));
    assert_eq!(call(&mut sides[1], "XPENDING jobs workers"), "[:3 1-0 3-0 [[ann 1] [bob 2]]]");
}

#[test]
fn groups_go_with_their_stream_when_it_is_copied_renamed_or_expires() {
    let cluster = Cluster::start(&ONE);
    let client = &mut Redis::connect(cluster.resp(0));
    call(client, "XADD jobs MAXLEN 0 1 f v; XADD jobs 2 f v; XADD jobs 3 f v");
    let usage = |client: &mut Redis| call(client, "MEMORY USAGE jobs")[1..].parse::<u64>().unwrap();
    let before = usage(client);
    call(client, &format!("XGROUP CREATE jobs workers 0; {}", read("ann", "COUNT 1")));
    assert!(usage(client) > before);
    assert_eq!(cluster.get(0, "/v1/kv/default/jobs").text(), r#"[["2-0",["f","v"]],["3-0",["f","v"]]]"#);
    let info = call(client, "XINFO STREAM jobs FULL");
    assert_eq!(call(client, "COPY jobs copy; RENAME copy moved; XINFO STREAM moved FULL"), info);
    call(client, "PEXPIRE jobs 100000; XACK jobs workers 2");
    assert_ne!(call(client, "TTL jobs"), ":-1");
    assert_eq!(call(client, "PEXPIREAT jobs 1; XADD jobs 1 f v; XINFO GROUPS jobs"), "[]");
}
