//! Tests of the questions about clients that any node answers for the whole cluster: top, slow requests, the monitor and deletes.

use crate::cluster::{Cluster, ClusterConfig, ONE, THREE, with_strict_default};
use crate::resp::transcript;
use crate::users::{add, request_as};
use gramme_testing::{Redis, until};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

fn ask(cluster: &Cluster, node: usize, question: &str) -> Value {
    cluster.get(node, &format!("/v1/cluster/{question}")).is(200).json()
}

/// Returns these fields of each item, as text with spaces between.
fn columns(items: &Value, pointers: &[&str]) -> Vec<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let row = |item: &Value| {
        Vec::from_iter(pointers.iter().map(|pointer| item.pointer(pointer).map_or("-".to_owned(), text)))
            .join(" ")
    };
    items.as_array().unwrap().iter().map(row).collect()
}

#[test]
fn top_adds_up_all_nodes_and_both_doors_and_names_a_node_that_is_away() {
    let mut cluster = Cluster::start(&THREE);
    let large = "x".repeat(100_000);
    cluster.put(0, "/v1/kv/files/large", large.as_bytes()).is(204);
    cluster.request(1, "GET", "/v1/kv/files/large", &[("user-agent", "fetcher")], b"").is(200);
    for node in 0..3 {
        let mut redis = Redis::connect(cluster.resp(node));
        transcript(
            &mut redis,
            &[("GET hot", "(nil)"), ("MULTI", "+OK"), ("INCR hot", "+QUEUED"), ("DEL hot", "+QUEUED")],
        );
        redis.call("EXEC");
        cluster.get(node, "/v1/kv/default/hot").is(404);
    }
    let keys = ask(&cluster, 2, "top?by=key");
    assert_eq!(
        columns(&keys["rows"], &["/bucket", "/key", "/requests"]),
        ["default hot 12", "files large 2"]
    );
    assert_eq!(keys["rows"][0]["nodes"].as_array().unwrap().len(), 3);
    let buckets = ask(&cluster, 2, "top?by=bucket&sort=bytes&limit=1");
    assert_eq!(columns(&buckets["rows"], &["/bucket", "/sent_bytes"]), ["files 100000"]);
    let clients = columns(
        &ask(&cluster, 2, "top?by=client")["rows"],
        &["/client", "/client_name", "/door", "/sent_bytes"],
    );
    assert!(clients.contains(&"127.0.0.1 fetcher http 100000".to_owned()), "{clients:?}");

    let away = keys["rows"][0]["nodes"][0].clone();
    cluster.stop(0);
    assert_eq!(ask(&cluster, 2, "top?by=user")["missing"], json!([away]));
    let refusal = cluster.put(2, "/v1/cluster/settings", br#"{"log.slow_ms": 7}"#).problem(503);
    assert!(refusal.contains(away.as_str().unwrap()), "{refusal}");
    for question in ["top?by=node", "top?last=1h", "slow?limit=0", "deletes?bucket=.x", "monitor?last=1"] {
        cluster.get(1, &format!("/v1/cluster/{question}")).problem(400);
    }
}

#[test]
fn nobody_learns_a_key_that_they_may_not_read() {
    let cluster = Cluster::start(&ONE);
    let admin = add(&cluster, "", "ada", &["admin"]);
    let watcher = add(&cluster, &admin, "watcher", &["metrics", "read:b/open"]);
    let shop = add(&cluster, &admin, "shop", &["read", "write"]);
    let restricted = add(&cluster, &admin, "restricted", &["admin", "no-config"]);
    let get = |token: &str, path: &str| request_as(&cluster, 0, token, "GET", path, &Value::Null);
    for key in ["open", "secret"] {
        get(&shop, &format!("/v1/kv/b/{key}")).is(404);
    }
    get("wrong", "/v1/kv/invented/k").is(401);
    let keys = |token| columns(&get(token, "/v1/cluster/top?by=key").is(200).json()["rows"], &["/key"]);
    assert_eq!((keys(&watcher), keys(&admin).len()), (vec!["open".to_owned()], 2));
    for question in ["top?by=user", "top?by=client", "slow", "deletes", "monitor"] {
        assert!(get(&watcher, &format!("/v1/cluster/{question}")).problem(403).contains("admin"));
    }
    get(&shop, "/v1/cluster/top").problem(403);
    for token in [&watcher, &restricted] {
        request_as(&cluster, 0, token, "PUT", "/v1/cluster/settings", &json!({ "log.slow_ms": 0 }))
            .problem(403);
    }
    let users = columns(&get(&admin, "/v1/cluster/top?by=user").json()["rows"], &["/user", "/errors"]);
    assert!(users.contains(&"nobody 1".to_owned()), "{users:?}");
    assert!(!get(&admin, "/metrics").text().contains("invented"));

    request_as(&cluster, 0, &admin, "PUT", "/v1/cluster/settings", &json!({ "log.slow_ms": 0 })).is(200);
    let mut redis = Redis::connect(cluster.resp(0));
    for command in [
        format!("AUTH shop {shop}"),
        format!("AUTH {shop}x"),
        shop.clone(),
        format!("CONFIG SET requirepass {shop}"),
    ] {
        redis.call(&command);
    }
    let slow = get(&admin, "/v1/cluster/slow").text();
    assert!(slow.contains("AUTH") && !slow.contains(&shop), "{slow}");
}

#[test]
fn slowlog_shows_the_whole_name_of_a_client_and_never_its_library() {
    let cluster = Cluster::start(&THREE);
    let mut redis = Redis::connect(cluster.resp(0));
    transcript(
        &mut redis,
        &[
            ("CLIENT SETINFO LIB-NAME redis-py", "+OK"),
            ("CONFIG SET slowlog-log-slower-than 0", "+OK"),
            ("SET k v", "+OK"),
        ],
    );
    let unnamed = redis.call("SLOWLOG GET 1");
    assert!(unnamed.contains("127.0.0.1") && !unnamed.contains("redis-py"), "{unnamed}");
    let name = "n".repeat(200);
    transcript(&mut redis, &[(&format!("CLIENT SETNAME {name}"), "+OK"), ("SET k v", "+OK")]);
    assert!(redis.call("SLOWLOG GET 1").contains(&name));
}

#[test]
fn a_slow_script_has_run_and_its_victim_has_waited_for_the_lock() {
    let cluster =
        Cluster::start(&ClusterConfig { flags: vec![("server.script_ms", "1000".to_owned())], ..THREE });
    let settings = cluster.put(0, "/v1/cluster/settings", br#"{"log.slow_ms": "1h"}"#).is(200).json();
    assert_eq!(columns(&settings["nodes"], &["/log.slow_ms"]), ["3600000.0"; 3]);
    let [mut culprit, mut victim] = [1, 2].map(|node| Redis::connect(cluster.resp(node)));
    culprit.call("CLIENT SETNAME report");
    culprit.call("INCR k");
    assert_eq!(ask(&cluster, 0, "slow?bucket=nothing")["requests"], json!([]));
    for redis in [&mut culprit, &mut victim] {
        transcript(
            redis,
            &[("SLOWLOG RESET", "+OK"), ("CONFIG SET slowlog-log-slower-than 0 loglevel warning", "+OK")],
        );
    }
    assert!(culprit.call("CONFIG GET loglevel").contains("warning"));
    let script = "redis.call('incr', KEYS[1]) for i = 1, 1e12 do end";
    std::thread::scope(|scope| {
        let running = scope.spawn(|| culprit.call_words(&["EVAL", script, "1", "k"]));
        while !running.is_finished() {
            victim.call("INCR k");
        }
    });
    let slowest = ask(&cluster, 0, "slow?key=k&limit=100");
    let find = |name: &str| {
        slowest["requests"].as_array().unwrap().iter().find(|request| request["words"][0] == name).unwrap()
    };
    let longest =
        |name| find(name)["waits"].as_object().unwrap().iter().max_by_key(|(_, us)| us.as_u64()).unwrap().0;
    assert_eq!([longest("EVAL"), longest("INCR")], ["run_us", "lock_us"], "{slowest}");
    assert_eq!(
        columns(&json!([find("EVAL")]), &["/client_name", "/bucket", "/keys/0/key"]),
        ["report default k"]
    );
    assert!(culprit.call("SLOWLOG GET").contains(script));
    transcript(
        &mut culprit,
        &[("CONFIG SET slowlog-log-slower-than -1", "+OK"), ("SLOWLOG RESET", "+OK"), ("SLOWLOG LEN", ":0")],
    );
}

/// Opens a monitor. HTTP/1.0 has no chunks.
fn watch(cluster: &Cluster, node: usize, query: &str) -> impl Iterator<Item = Value> + use<> {
    let mut socket = TcpStream::connect(cluster.http(node)).unwrap();
    write!(socket, "GET /v1/cluster/monitor?{query} HTTP/1.0\r\n\r\n").unwrap();
    let mut lines = BufReader::new(socket).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().contains(" 200 "));
    lines.skip_while(|line| !line.is_empty()).skip(1).map(|line| serde_json::from_str(&line).unwrap())
}

#[test]
fn a_watcher_sees_what_matches_at_all_nodes_and_both_doors() {
    let mut cluster = Cluster::start(&THREE);
    let mut lines = watch(&cluster, 0, "bucket=default&key=a*");
    let mut next = || {
        let request = lines.find(|line| line["type"] == "request").unwrap();
        columns(&json!([request]), &["/door", "/words/0", "/keys/0/key", "/key_count", "/outcome"]).remove(0)
    };
    let mut redis = Redis::connect(cluster.resp(1));
    transcript(&mut redis, &[("SET b 1", "+OK"), ("MSET b 1 a1 2", "+OK")]);
    assert_eq!(next(), "resp MSET a1 2 ok");
    cluster.get(2, "/v1/kv/other/a2").is(404);
    cluster.get(2, "/v1/kv/default/a2").is(404);
    assert_eq!(next(), "http GET a2 1 not_found");
    "SELECT 1; MULTI; SET a3 1; SELECT 0; SET a4 1; EXEC"
        .split("; ")
        .for_each(|command| _ = redis.call(command));
    assert_eq!(next(), "resp EXEC a4 2 ok");

    cluster.stop(2);
    assert!(lines.any(|line| line["missing"].as_array().is_some_and(|missing| missing.len() == 1)));
    cluster.restart(2);
    cluster.wait_connected(&[0, 1, 2]);
    assert!(lines.any(|line| line["missing"] == json!([])));
    cluster.get(2, "/v1/kv/default/a5");
    assert!(lines.any(|line| line["keys"][0]["key"] == "a5"));
}

#[test]
fn a_watcher_that_reads_nothing_is_dropped_and_told_why() {
    let cluster = Cluster::start(&ONE);
    let mut lines = watch(&cluster, 0, "");
    let (mut redis, word) = (Redis::connect(cluster.resp(0)), "w".repeat(128));
    // More than the sockets and the node's buffers hold.
    let command = [vec!["COMMAND", "INFO"], vec![&*word; 30]].concat();
    (0..80).for_each(|_| assert_eq!(redis.pipeline(&vec![command.clone(); 100]).len(), 100));
    let last = lines.find(|line| line["type"] == "problem").unwrap();
    assert!(last["problem"]["detail"].as_str().unwrap().contains("narrow it"), "{last}");
    assert!(lines.next().is_none());
}

fn deletes_name_their_keys_and_clients() {
    let cluster = Cluster::start(&THREE);
    cluster.put(0, "/v1/buckets/default", br#"{"audit": "deletes"}"#).is(200);
    until(|| (0..3).all(|node| cluster.get(node, "/v1/buckets/default").json()["audit"] == "deletes"))
        .unwrap();
    let mut redis = Redis::connect(cluster.resp(1));
    let commands = "CLIENT SETNAME cleaner; MSET a 1 b 1 c 1 d 1 e 1 f 1 g 1 h 1 kept 1; RPUSH list x; DEL a missing; GETDEL b; \
        RENAME c renamed; LPOP list; EXPIRE d -1; MULTI; UNLINK e; EXEC; GRAMME.DEL f; GRAMME.DEL missing; EXPIRE kept 100; \
        SELECT 1; SET a 1; DEL a; SELECT 0";
    commands.split("; ").for_each(|command| assert!(!redis.call(command).starts_with('-'), "{command}"));
    redis.call_words(&["EVAL", "redis.call('del', 'g', 'missing')", "0"]);
    assert!(redis.call_words(&["EVAL", "return redis.call('lpop', 'kept')", "0"]).starts_with("-"));
    cluster.request(2, "DELETE", "/v1/kv/default/h", &[("user-agent", "curl")], b"").is(204);
    cluster.request(2, "DELETE", "/v1/kv/default/missing", &[], b"").is(404);
    let mut deletes =
        columns(&ask(&cluster, 0, "deletes")["requests"], &["/keys/0/key", "/words/0", "/client_name"]);
    deletes.sort();
    let by_cleaner = ["a DEL", "b GETDEL", "c RENAME", "d EXPIRE", "e EXEC", "f GRAMME.DEL", "g EVALSHA"]
        .map(|delete| format!("{delete} cleaner"));
    assert_eq!(
        deletes,
        [&by_cleaner[..], &["h DELETE curl".to_owned(), "list LPOP cleaner".to_owned()]].concat()
    );

    let keys = Vec::from_iter((0..1000).map(|number| format!("many-{number}")));
    let keys = || keys.iter().map(String::as_str);
    redis.call_words(&Vec::from_iter(["MSET"].into_iter().chain(keys().flat_map(|key| [key, "1"]))));
    assert_eq!(redis.call_words(&Vec::from_iter(["DEL"].into_iter().chain(keys()))), ":1000");
    assert_eq!(
        ask(&cluster, 0, "deletes?key=many-%3F%3F0&limit=100")["requests"].as_array().unwrap().len(),
        90
    );

    assert_eq!(redis.call("FLUSHDB"), "+OK");
    assert_eq!(
        columns(&ask(&cluster, 2, "deletes?bucket=default&key=kept")["requests"], &["/words/0"]),
        ["FLUSHDB"]
    );
}

#[test]
fn the_deletes_of_an_audited_bucket_name_their_keys_and_clients() {
    deletes_name_their_keys_and_clients();
}

#[test]
fn so_do_those_of_a_strict_bucket() {
    with_strict_default(deletes_name_their_keys_and_clients);
}

#[test]
fn object_freq_knows_the_hot_keys_of_other_nodes() {
    let cluster = Cluster::start(&ClusterConfig { nodes: 2, n: 2, ..THREE });
    let [mut application, mut operator] = [0, 1].map(|node| Redis::connect(cluster.resp(node)));
    application.call("MSET hot 1 cold 1");
    application.pipeline(&vec![vec!["GET", "hot"]; 2000]);
    let [hot, cold] =
        ["hot", "cold"].map(|key| operator.call(&format!("OBJECT FREQ {key}"))[1..].parse::<u8>().unwrap());
    assert!(hot > 15 && cold <= 5, "{hot} {cold}");
    transcript(&mut operator, &[("OBJECT FREQ missing", "(nil)"), ("MULTI", "+OK")]);
    assert!(operator.call("OBJECT FREQ hot").contains("not allowed inside a transaction"));
}
