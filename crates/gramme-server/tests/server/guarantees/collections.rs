//! Collections and queues, with clients at different nodes.

use super::{RACES, call, eventually, healthy_and_with_a_node_down, race, send, sorted};
use crate::cluster::{Cluster, THREE};
use gramme_testing::{Redis, until};

fn push_jobs(client: &mut Redis, count: usize) -> Vec<String> {
    let jobs: Vec<String> = (0..count).map(|job| format!("job{job:03}")).collect();
    assert_eq!(call(client, &format!("RPUSH waiting {}", jobs.join(" "))), format!(":{count}"));
    jobs
}

/// Returns a client that is blocked in this command.
pub(super) fn blocked(cluster: &Cluster, node: usize, command: &str) -> Redis {
    let mut observer = Redis::connect(cluster.resp(node));
    let mut count =
        || observer.call("INFO clients").lines().find(|line| line.starts_with("blocked")).map(str::to_owned);
    let before = count();
    let mut client = Redis::connect(cluster.resp(node));
    send(&mut client, command);
    until(|| count() != before).unwrap();
    client
}

#[test]
fn only_one_client_is_told_that_it_added_or_removed_something() {
    healthy_and_with_a_node_down(|clients| {
        for n in 0..RACES / 3 {
            call(&mut clients[0], &format!("SET flag{n} 1"));
            for (command, key, args) in [
                ("SADD", "set", " x"),
                ("SREM", "set", " x"),
                ("ZADD", "sorted", " 1 x"),
                ("ZREM", "sorted", " x"),
                ("HSET", "hash", " x 1"),
                ("HDEL", "hash", " x"),
                ("DEL", "flag", ""),
            ] {
                let command = format!("{command} {key}{n}{args}");
                assert_eq!(sorted(race(clients, [&command; 3])), [":0", ":0", ":1"], "{command}");
            }
        }
    });
}

#[test]
fn clients_that_pop_from_one_list_get_each_item_once_and_in_order() {
    healthy_and_with_a_node_down(|clients| {
        for next_jobs in push_jobs(&mut clients[0], 3 * RACES).chunks(3) {
            assert_eq!(sorted(race(clients, ["LPOP waiting"; 3])), next_jobs);
        }
    });
}

#[test]
pub(crate) fn lmove_neither_doubles_nor_loses_a_job() {
    const TAKE: &str = "LMOVE waiting active LEFT RIGHT";
    healthy_and_with_a_node_down(|clients| {
        let jobs = push_jobs(&mut clients[0], 2 * RACES);
        let mut finished = Vec::new();
        while finished.len() < jobs.len() {
            let [_, _, job] = race(clients, [TAKE, TAKE, "LPOP active"]);
            finished.extend(Some(job).filter(|job| job != "(nil)"));
        }
        assert_eq!(finished, jobs);
        assert_eq!(call(&mut clients[0], "EXISTS waiting active"), ":0");
    });
}

#[test]
pub(crate) fn each_item_goes_to_one_of_the_clients_blocked_at_different_nodes() {
    healthy_and_with_a_node_down(|clients| {
        for _ in 0..RACES / 2 {
            let [first, second, _] = race(clients, ["BLPOP jobs 0", "BLPOP jobs 0", "RPUSH jobs a b c"]);
            assert_eq!(sorted([first, second]), ["[jobs a]", "[jobs b]"]);
            assert_eq!(call(&mut clients[2], "LPOP jobs 9"), "[c]");
        }
    });
}

#[test]
pub(crate) fn clients_blocked_at_one_node_are_served_in_order_from_their_first_key() {
    let cluster = Cluster::start(&THREE);
    let mut workers = [(); 3].map(|()| blocked(&cluster, 1, "BLMPOP 0 2 high low LEFT"));
    let mut producer = Redis::connect(cluster.resp(0));
    assert_eq!(call(&mut producer, "MULTI; RPUSH high a b; RPUSH low c; EXEC"), "[:2 :1]");
    assert_eq!(workers.each_mut().map(Redis::read_reply), ["[high [a]]", "[high [b]]", "[low [c]]"]);
}

#[test]
fn a_blocked_client_keeps_waiting_while_its_key_has_another_type() {
    let cluster = Cluster::start(&THREE);
    let mut worker = blocked(&cluster, 1, "BLPOP jobs 0");
    let mut producer = Redis::connect(cluster.resp(0));
    assert_eq!(call(&mut producer, "SET jobs text PX 200"), "+OK");
    eventually(&mut producer, "EXISTS jobs", ":0");
    assert_eq!(call(&mut producer, "RPUSH jobs a"), ":1");
    assert_eq!(worker.read_reply(), "[jobs a]");
}

#[test]
fn a_blocked_client_is_not_overtaken_by_a_later_one_at_its_node() {
    let cluster = Cluster::start(&THREE);
    let mut producer = Redis::connect(cluster.resp(1));
    let mut first = blocked(&cluster, 1, "BLPOP a 0");
    assert_eq!(call(&mut producer, "RPUSH a 3 4; BLPOP a 0"), "[a 4]");
    assert_eq!(first.read_reply(), "[a 3]");
}

#[test]
fn clients_that_wait_for_something_else_hold_up_no_other() {
    let cluster = Cluster::start(&THREE);
    let mut producer = Redis::connect(cluster.resp(0));
    call(&mut producer, "SET text 1; XADD news 1-1 a b");
    let _others = ["BZPOPMIN second 0", "BLMOVE none second LEFT LEFT 0", "XREAD BLOCK 0 STREAMS news 9-0"]
        .map(|command| blocked(&cluster, 1, command));
    let mut clients = [
        "BLMOVE first text LEFT LEFT 0",
        "BLMOVE first second LEFT LEFT 0",
        "BLPOP second 0",
        "XREAD BLOCK 0 STREAMS news $",
    ]
    .map(|command| blocked(&cluster, 1, command));
    call(&mut producer, "RPUSH first job; XADD news 2-1 c d");
    let [misdirected, others @ ..] = clients.each_mut().map(Redis::read_reply);
    assert!(misdirected.starts_with("-WRONGTYPE"), "{misdirected}");
    assert_eq!(others, ["job", "[second job]", "[[news [[2-1 [c d]]]]]"]);
}
