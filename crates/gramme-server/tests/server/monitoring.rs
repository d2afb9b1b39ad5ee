//! Tests of what operators see of their applications: MONITOR, the statistics of INFO, and hot keys.

use crate::cluster::{Cluster, ONE};
use crate::resp::transcript;
use crate::users::add;
use gramme_testing::{Redis, until};

#[test]
fn only_an_admin_monitors_and_sees_no_password() {
    let cluster = Cluster::start(&ONE);
    let admin = add(&cluster, "", "ada", &["admin"]);
    let shop = add(&cluster, &admin, "shop", &["read", "write"]);
    let [mut monitor, mut redis] = [0, 0].map(|node| Redis::connect(cluster.resp(node)));
    transcript(&mut monitor, &[(&format!("AUTH ada {admin}"), "+OK"), ("MONITOR", "+OK")]);
    redis.call(&format!("AUTH shop {shop}"));
    redis.call(&format!("HELLO 2 AUTH shop {shop}"));
    assert!(redis.call("MONITOR").starts_with("-NOPERM"));
    redis.call("SELECT 2");
    redis.call_raw(&[b"set", b"k", b"it's \"x\"\r\n\xff"]);
    let mut lines = Vec::new();
    while !lines.last().is_some_and(|line: &String| line.contains("\"set\"") || line == "(closed)") {
        lines.push(monitor.read_reply());
    }
    assert!(lines[0].ends_with(r#"] "AUTH" "(redacted)" "(redacted)""#), "{lines:?}");
    assert!(!lines.concat().contains(&shop), "{lines:?}");
    let last = lines.last().unwrap();
    assert!(
        last.contains(" [2 127.0.0.1:") && last.ends_with(r#"] "set" "k" "it's \"x\"\r\n\xff""#),
        "{last}"
    );
}

#[test]
fn a_monitor_that_does_not_read_is_disconnected_and_delays_nobody() {
    let cluster = Cluster::start(&ONE);
    let [mut monitor, mut redis] = [0, 0].map(|node| Redis::connect(cluster.resp(node)));
    assert_eq!(monitor.call("MONITOR"), "+OK");
    let text = "x".repeat(4000);
    let batch = vec![[vec!["EXISTS"], vec![&text[..1000]; 60]].concat(); 50];
    until(|| {
        assert!(redis.pipeline(&batch).iter().all(|reply| reply == ":0"));
        !redis.call("CLIENT LIST").contains("flags=O")
    })
    .unwrap();
}

#[test]
fn info_counts_commands_and_errors_until_they_are_reset() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    // With this event, a key is removed as soon as it expires.
    redis.call("CONFIG SET notify-keyspace-events Ex");
    for command in [
        "SET k v",
        "GET k",
        "GET k",
        "GET",
        "LPUSH k a",
        "BANANA",
        "MULTI",
        "INCR n",
        "EXEC",
        "SET gone 1 PX 200",
    ] {
        redis.call(command);
    }
    let mut info = String::new();
    until(|| {
        info = redis.call("INFO everything");
        info.contains("\nexpired_keys:1\r")
    })
    .unwrap();
    let field =
        |name: &str| info.lines().find_map(|line| line.strip_prefix(&format!("{name}:"))).unwrap_or_default();
    for (name, start, end) in [
        ("cmdstat_get", "calls=2,usec=", "rejected_calls=1,failed_calls=0"),
        ("cmdstat_lpush", "calls=1,", "rejected_calls=0,failed_calls=1"),
        ("cmdstat_incr", "calls=1,", "failed_calls=0"),
        ("errorstat_ERR", "count=2", "2"),
        ("errorstat_WRONGTYPE", "count=1", "1"),
        ("total_error_replies", "3", "3"),
    ] {
        assert!(field(name).starts_with(start) && field(name).ends_with(end), "{name}: {info}");
    }
    assert!(field("total_net_input_bytes").parse::<u64>().unwrap() > 200);
    assert_eq!(redis.call("CONFIG RESETSTAT"), "+OK");
    let info = redis.call("INFO everything");
    assert!(
        !info.contains("cmdstat_get") && !info.contains("errorstat_") && info.contains("keyspace_hits:0"),
        "{info}"
    );
}

#[test]
fn the_load_names_the_hottest_key() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    let keys: Vec<String> =
        (0..2000).map(|number| if number % 2 == 0 { "hot".into() } else { number.to_string() }).collect();
    redis.pipeline(&keys.iter().map(|key| vec!["GET", key]).collect::<Vec<_>>());
    let load = cluster.get(0, "/v1/cluster/load").is(200).json();
    let [hot] = &load["hot_keys"].as_array().unwrap()[..] else { panic!("{load}") };
    assert!(hot["key"] == "hot" && (600..1400).contains(&hot["requests"].as_u64().unwrap()), "{hot}");
}

#[test]
fn a_monitor_sees_the_commands_of_a_transaction_only_if_they_run() {
    let cluster = Cluster::start(&ONE);
    let [mut monitor, mut redis] = [0, 0].map(|node| Redis::connect(cluster.resp(node)));
    assert_eq!(monitor.call("MONITOR"), "+OK");
    let commands = "MULTI; SET discarded 1; DISCARD; WATCH k; INCR k; MULTI; SET aborted 1; EXEC; MULTI; SET run 1; EXEC; GET end";
    commands.split("; ").for_each(|command| _ = redis.call(command));
    let lines = std::iter::repeat_with(|| monitor.read_reply().split_once("] ").unwrap().1.replace('"', ""));
    let seen = Vec::from_iter(lines.take_while(|command| command != "GET end")).join("; ");
    assert_eq!(seen, "MULTI; DISCARD; WATCH k; INCR k; MULTI; EXEC; MULTI; SET run 1; EXEC");
}

#[test]
fn an_error_code_with_an_underscore_is_counted_under_its_name() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    redis.call_words(&["EVAL", "return redis.error_reply('OUT_OF_STOCK no pens')", "0"]);
    assert!(redis.call("INFO errorstats").contains("errorstat_OUT_OF_STOCK:count=1"));
}
