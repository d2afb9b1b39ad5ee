//! A strict bucket with clients in two regions, with real processes.

use crate::local::{Local, free_ports};
use crate::regions::{http, redis, run, start_new_region, wait_for};
use serde_json::Value as Json;
use std::collections::BTreeSet;

#[test]
fn both_regions_share_a_strict_bucket_and_one_recovers_it_after_the_other_is_lost() {
    let cluster = Local::start_regions(2);
    let (us, eu) = (cluster.port, cluster.port + 20);
    wait_for(&["\"strict\""], || run(us, "bucket set default consistency=strict regions=1 --json"));
    wait_for(&["default", "open", "in us"], || run(eu, "status"));
    for port in [us + 10, eu, eu + 10] {
        wait_for(&["regions"], || run(port, "bucket get default"));
    }
    let take_tickets = |port| std::thread::spawn(move || [(); 10].map(|()| redis(port, "INCR tickets")));
    let clients = [us, us + 10, eu, eu + 10].map(take_tickets);
    let tickets: BTreeSet<String> = clients.into_iter().flat_map(|client| client.join().unwrap()).collect();
    assert_eq!(tickets, (1..=40).map(|number| format!(":{number}")).collect());
    let response = http(eu, "PUT /v1/kv/default/order", "paid");
    assert!(response.contains("; regions=1\r\n"), "{response}");
    assert_eq!([redis(us, "GET order"), redis(eu, "DBSIZE")], ["paid", ":2"]);

    for (port, command, refusal) in [
        (eu, "bucket set default commands_in=eu", "stays in the region"),
        (eu, "cluster region remove us", "the strict bucket default runs in region us"),
        (eu, "bucket recover default --yes-majority-is-lost", "still has a majority"),
    ] {
        let output = run(port, command);
        assert!(output.contains(refusal), "{command}: {output}");
    }

    cluster.control(&["cut"]);
    wait_for(&["too few of its voters in region us answer", "region us: it has been unreachable"], || {
        run(eu, "status")
    });
    wait_for(&["runs in region us", "not_applied"], || redis(eu, "SET lock eu NX"));
    wait_for(&["too few other regions", "maybe_applied"], || redis(us, "SET unconfirmed 1"));
    wait_for(&["a conversion needs all regions"], || run(eu, "bucket set other consistency=strict"));
    wait_for(&["region us may still serve"], || run(eu, "bucket recover default --yes-majority-is-lost"));

    cluster.ok(2, &["cluster", "region", "remove", "us", "--lost"], b"");
    let plan: Json = serde_json::from_str(&cluster.ok(2, &["cluster", "plan", "--json"], b"")).unwrap();
    cluster.ok(2, &["cluster", "commit", plan["hash"].as_str().unwrap(), "--wait"], b"");
    cluster.ok(2, &["bucket", "recover", "default", "--yes-majority-is-lost"], b"");
    assert_eq!([redis(eu, "INCR tickets"), redis(eu, "GET order")], [":41", "paid"]);
}

#[test]
fn with_regions_only_an_empty_bucket_is_converted_in_either_direction() {
    let cluster = Local::start_regions(1);
    let (us, eu) = (cluster.port, cluster.port + 10);
    assert_eq!(redis(us, "SET pen blue"), "+OK");
    wait_for(&["blue"], || redis(eu, "GET pen"));
    assert!(
        run(eu, "bucket set default consistency=strict").contains("only an empty bucket can become strict")
    );

    assert_eq!(redis(eu, "DEL pen"), ":1");
    wait_for(&["$-1"], || redis(us, "GET pen"));
    wait_for(&["\"strict\""], || run(eu, "bucket set default consistency=strict --json"));
    assert_eq!(
        [redis(us, "SET lock us NX"), redis(eu, "SET lock eu NX"), redis(eu, "DEL lock")],
        ["+OK", "$-1", ":1"]
    );

    wait_for(&["\"mode\""], || run(us, "bucket set default consistency=eventual --json"));
    assert!(!run(us, "status").contains("STRICT") && !run(eu, "status").contains("STRICT"));
    assert_eq!(redis(us, "SET pen red"), "+OK");
    wait_for(&["red"], || redis(eu, "GET pen"));
}

#[test]
fn a_new_region_keeps_its_own_keys_of_a_strict_bucket_and_is_not_linked_with_them() {
    let cluster = Local::start(1);
    let (us, eu) = (cluster.port, free_ports(1));
    let mut server = start_new_region(&cluster, eu);
    wait_for(&["region eu: it asks to be linked"], || run(us, "status"));
    wait_for(&["+OK"], || redis(eu, "SET pen blue"));
    wait_for(&["\"strict\""], || run(us, "bucket set default consistency=strict --json"));
    assert_eq!(redis(us, "SET lock us"), "+OK");
    cluster.ok(0, &["cluster", "region", "add", "eu"], b"");
    assert!(run(us, "cluster plan").contains("no keys of its own in a strict bucket"));
    assert_eq!([redis(eu, "GET pen"), redis(eu, "DEL pen")], ["blue", ":1"]);

    wait_for(&["links region eu"], || run(us, "cluster plan --json"));
    let plan: Json = serde_json::from_str(&cluster.ok(0, &["cluster", "plan", "--json"], b"")).unwrap();
    cluster.ok(0, &["cluster", "commit", plan["hash"].as_str().unwrap(), "--wait"], b"");
    wait_for(&["us"], || redis(eu, "GET lock"));
    server.kill().unwrap();
    server.wait().unwrap();
}
