//! The table of docs/operations.md: on five nodes, among ordinary traffic, one command names each culprit.

use crate::local::{Local, output_text};
use std::io::{BufRead, BufReader, Read};

#[test]
fn one_command_names_each_culprit() {
    let cluster = Local::start_with(5, &[("GRAMME_SERVER__SCRIPT_MS".to_owned(), "1000".to_owned())]);
    let admin = cluster.ok(0, &["user", "add", "ada", "admin"], b"").trim().to_owned();
    let gramme = |node, line: &str| {
        cluster.ok(node, &[&Vec::from_iter(line.split(' '))[..], &["--token", &admin]].concat(), b"")
    };
    let [shop, crawler] =
        ["shop", "crawler"].map(|name| gramme(0, &format!("user add {name} read write")).trim().to_owned());
    gramme(0, "bucket set default audit=deletes keys_max=1000000");
    let redis = |node, name: &str| {
        let mut redis = cluster.redis(node);
        gramme_testing::until(|| redis.call(&format!("AUTH shop {shop}")) == "+OK").unwrap();
        redis.call(&format!("CLIENT SETNAME {name}"));
        redis
    };
    for node in 0..5 {
        let mut ordinary = redis(node, "web");
        for number in 0..40 {
            ordinary.call(&format!("SET key-{node}-{number} value"));
            ordinary.call(if number % 2 == 0 { "GET banner" } else { "PING" });
        }
    }
    let first_row = |line: &str| gramme(4, line).lines().nth(2).unwrap_or_default().to_owned();
    let names = |row: String, culprit: &str| assert!(row.contains(culprit), "{culprit} in {row}");
    names(first_row("top --by key --last 2m"), "default/banner");

    let (mut reports, field) = (redis(1, "reports"), "x".repeat(17_000));
    (0..100).for_each(|number| _ = reports.call(&format!("HSET catalog {number} {field}")));
    reports.call("HGETALL catalog");
    names(first_row("top --by key --sort bytes --last 2m"), "default/catalog");

    let mut poller = redis(2, "poller");
    (0..1000).for_each(|number| _ = poller.call(&format!("EXISTS job-{number}")));
    names(first_row("top --by client --last 2m"), "(poller)");

    let (address, bearer) = (cluster.address(3).parse().unwrap(), format!("Bearer {crawler}"));
    for number in 0..3000 {
        gramme_testing::http(
            address,
            "GET",
            &format!("/v1/kv/pages/{number}"),
            &[("authorization", &bearer)],
            b"",
        );
    }
    names(first_row("top --by user --last 2m"), "crawler");

    names(gramme(0, "config set log.slow_ms=0 log.level=warn"), "warn");
    reports.call_words(&["EVAL", "for i = 1, 1e12 do end", "1", "catalog"]);
    // A busy disk may have made other requests slower still.
    let slowest = gramme(4, "slow").lines().find(|line| line.contains("EVAL")).unwrap().to_owned();
    ["EVAL for i", "run ", "default/catalog", "shop", "(reports)"]
        .into_iter()
        .for_each(|part| names(slowest.clone(), part));

    let mut monitor = cluster.begin(4, &["monitor", "--key", "key-0-*", "--count", "1", "--token", &admin]);
    let mut remarks = BufReader::new(monitor.stderr.take().unwrap());
    remarks.read_line(&mut String::new()).unwrap();
    redis(3, "cleaner").call("DEL key-1-7 key-0-7");
    let mut seen = String::new();
    monitor.stdout.take().unwrap().read_to_string(&mut seen).unwrap();
    assert!(monitor.wait().unwrap().success() && seen.ends_with("DEL key-1-7 key-0-7\n"), "{seen}");
    let deletes = gramme(4, "audit --bucket default --key key-0-7");
    ["DEL", "shop", "(cleaner)", "node-3"].into_iter().for_each(|part| names(deletes.clone(), part));
    names(output_text(&cluster.run(4, &["audit", "--token", &admin], b"")), "Searched back to 2");
    names(gramme(4, "bucket ls --sizes"), "lww   1,000,000 keys");
}
