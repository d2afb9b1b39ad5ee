//! Transcript tests of the Redis door.

use crate::cluster::{Cluster, ClusterConfig, ONE, THREE};
use gramme_testing::{Redis, until};
use std::collections::BTreeSet;

/// Sends each `(command, expected reply)` in order on one connection, and checks the replies.
pub(crate) fn transcript(redis: &mut Redis, lines: &[(&str, &str)]) {
    for (command, expected) in lines {
        assert_eq!(redis.call(command), *expected, "{command}");
    }
}

#[test]
fn a_key_tells_how_long_it_lives() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    transcript(
        &mut redis,
        &[
            ("TTL k", ":-2"),
            ("SET k v", "+OK"),
            ("PTTL k", ":-1"),
            ("EXPIRETIME k", ":-1"),
            ("SET k v EXAT 4000000000", "+OK"),
            ("APPEND k w", ":2"),
            ("SET k x KEEPTTL", "+OK"),
        ],
    );
    // The expiry may be slightly later than requested, because the write happens after the TTL is computed.
    let end = redis.call("EXPIRETIME k");
    assert!(end.starts_with(":40000000"), "{end}");
    transcript(
        &mut redis,
        &[
            ("SET k y", "+OK"),
            ("PEXPIRETIME k", ":-1"),
            ("SETEX k 1000 z", "+OK"),
            ("SET k long-ago PXAT 1", "+OK"),
            ("GET k", "(nil)"),
        ],
    );
}

#[test]
pub(crate) fn a_key_is_given_more_or_less_time_and_keeps_its_value_and_type() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    transcript(
        &mut redis,
        &[
            ("EXPIRE none 10", ":0"),
            ("PERSIST none", ":0"),
            ("GETEX none EX 10", "(nil)"),
            ("SET k v", "+OK"),
            ("PERSIST k", ":0"),
            ("PEXPIREAT k 4000000000123", ":1"),
            ("PEXPIRETIME k", ":4000000000123"),
            ("EXPIREAT k 4000000001 NX", ":0"),
            ("EXPIREAT k 4000000000 GT", ":0"),
            ("EXPIREAT k 4000000001 LT", ":0"),
            ("EXPIREAT k 4000000001 XX GT", ":1"),
            ("PEXPIRETIME k", ":4000000001000"),
            ("PERSIST k", ":1"),
            ("TTL k", ":-1"),
            ("EXPIRE k 100 GT", ":0"),
            ("EXPIRE k 100 LT", ":1"),
            ("TTL k", ":100"),
            ("PEXPIRE k 200000", ":1"),
            ("TTL k", ":200"),
            ("GETEX k PERSIST", "v"),
            ("TTL k", ":-1"),
            ("GETEX k EX 300", "v"),
            ("TTL k", ":300"),
            ("EXPIRE k 10 NX XX", "-ERR NX and XX, GT or LT options at the same time are not compatible"),
            ("EXPIRE k 10 GT LT", "-ERR GT and LT options at the same time are not compatible"),
            ("EXPIRE k 10 EX", "-ERR Unsupported option EX"),
            ("EXPIRE k ten", "-ERR value is not an integer or out of range"),
            ("EXPIRE k 9223372036854775807", "-ERR invalid expire time in 'expire' command"),
            ("GETEX k EX 0", "-ERR invalid expire time in 'getex' command"),
            ("GETEX k EX", "-ERR syntax error"),
            ("EXPIRE k -1", ":1"),
            ("EXISTS k", ":0"),
        ],
    );
}

/// Regression test: without locks, 144 of 400 races at three nodes had two winners, and 61 of 600 appends were lost.
#[test]
fn clients_at_three_nodes_have_one_winner_and_lose_no_append() {
    let cluster = Cluster::start(&THREE);
    let mut nodes: Vec<Redis> = (0..3).map(|node| Redis::connect(cluster.resp(node))).collect();
    let mut at_once = |command: &str| -> Vec<String> {
        nodes.iter_mut().for_each(|node| node.send(format!("{command}\r\n").as_bytes()));
        nodes.iter_mut().map(Redis::read_reply).collect()
    };
    for race in 0..100 {
        let mut replies = at_once(&format!("SET race-{race} x NX"));
        replies.sort_unstable();
        assert_eq!(replies, ["(nil)", "(nil)", "+OK"], "race {race}");
        assert!(at_once("APPEND log x").iter().all(|reply| reply.starts_with(':')));
    }
    assert_eq!(at_once("STRLEN log"), [":300", ":300", ":300"]);
}

/// A session is set through one node while the others change its TTL. EXPIRE must never bring back an older value.
#[test]
fn a_session_that_is_touched_while_it_is_written_keeps_the_last_value() {
    let cluster = Cluster::start(&THREE);
    let mut nodes: Vec<Redis> = (0..3).map(|node| Redis::connect(cluster.resp(node))).collect();
    assert_eq!(nodes[0].call("SETEX session 1000 0"), "+OK");
    for round in 1..=60 {
        nodes[1].send(b"EXPIRE session 2000\r\n");
        nodes[2].send(b"PERSIST session\r\n");
        nodes[0].send(format!("SETEX session 1000 {round}\r\n").as_bytes());
        let replies: Vec<String> = nodes.iter_mut().map(Redis::read_reply).collect();
        assert!(replies.iter().all(|reply| !reply.starts_with('-')), "{replies:?}");
        assert_eq!(nodes[round % 3].call("GET session"), round.to_string());
    }
}

/// Returns the sorted keys of a full SCAN, and the number of calls. Each call goes to the next node.
fn scan(cluster: &Cluster, nodes: usize, options: &str) -> (Vec<String>, usize) {
    let (mut cursor, mut found, mut calls) = ("0".to_owned(), Vec::new(), 0);
    loop {
        let reply = Redis::connect(cluster.resp(calls % nodes)).call(&format!("SCAN {cursor}{options}"));
        let (next, keys) = reply[1..].split_once(' ').unwrap();
        found.extend(keys.split(['[', ' ', ']']).filter(|key| !key.is_empty()).map(str::to_owned));
        calls += 1;
        next.clone_into(&mut cursor);
        if cursor == "0" {
            found.sort();
            return (found, calls);
        }
    }
}

#[test]
pub(crate) fn keys_are_found_by_going_from_node_to_node() {
    let cluster = Cluster::start(&THREE);
    let mut redis = Redis::connect(cluster.resp(0));
    let named = |from: usize, to: usize| {
        let mut names: Vec<String> = (from..to).map(|i| format!("cart:{i}")).collect();
        names.sort();
        names
    };
    assert_eq!(redis.call("RANDOMKEY"), "(nil)");
    for name in named(0, 200) {
        assert_eq!(redis.call(&format!("SET {name} 1")), "+OK");
    }
    let (found, calls) = scan(&cluster, 3, "");
    assert_eq!(found, named(0, 200));
    assert!(calls > 1);
    assert_eq!(scan(&cluster, 3, " MATCH cart:1[0-4] COUNT 50 TYPE string").0, named(10, 15));
    assert_eq!(scan(&cluster, 3, " TYPE hash").0, Vec::<String>::new());
    let mut keys: Vec<String> = redis
        .call("KEYS cart:?")
        .split(['[', ' ', ']'])
        .filter(|key| !key.is_empty())
        .map(str::to_owned)
        .collect();
    keys.sort();
    assert_eq!(keys, named(0, 10));
    assert!(named(0, 200).contains(&redis.call("RANDOMKEY")));
    transcript(
        &mut redis,
        &[
            ("DBSIZE", ":200"),
            ("TYPE cart:1", "+string"),
            ("TYPE none", "+none"),
            ("OBJECT ENCODING cart:1", "int"),
            ("OBJECT ENCODING none", "(nil)"),
            ("OBJECT ENCODING", "-ERR wrong number of arguments for 'object|encoding' command"),
            ("OBJECT BANANA k", "-ERR unknown subcommand 'BANANA'. Try OBJECT HELP."),
            ("SCAN x", "-ERR invalid cursor"),
            ("SCAN 0 COUNT 0", "-ERR syntax error"),
            ("SCAN 0 MATCH", "-ERR syntax error"),
            ("SCAN 0 COUNT x", "-ERR value is not an integer or out of range"),
        ],
    );
    assert!(redis.call("TIME").starts_with('['));
}

#[test]
fn randomkey_reaches_the_last_keys_of_a_large_database_and_dbsize_is_exact_beyond_its_sample() {
    let cluster = Cluster::start(&ClusterConfig { partitions: 1, shards: &[1], ..ONE });
    let mut redis = Redis::connect(cluster.resp(0));
    let pairs = |prefix: &str| (0..6000).map(|n| format!(" {prefix}{n} x")).collect::<String>();
    assert_eq!(["a", "z"].map(|prefix| redis.call(&format!("MSET{}", pairs(prefix)))), ["+OK", "+OK"]);
    assert_eq!(redis.call("DBSIZE"), ":12000");
    let first_letters: BTreeSet<String> = (0..64).map(|_| redis.call("RANDOMKEY")[..1].to_owned()).collect();
    assert_eq!(Vec::from_iter(first_letters), ["a", "z"]);
}

#[test]
fn a_small_database_takes_one_scan_and_a_large_one_is_counted_exactly() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    let mut write = |from: usize, to: usize| {
        let command =
            format!("MSET {}", (from..to).map(|n| format!("cart:{n} 1")).collect::<Vec<_>>().join(" "));
        assert_eq!(redis.call(&command), "+OK");
    };
    write(0, 10);
    let (found, calls) = scan(&cluster, 1, "");
    assert_eq!((found.len(), calls), (10, 1));

    (0..24).for_each(|batch| write(batch * 500, batch * 500 + 501));
    assert_eq!(redis.call("DBSIZE"), ":12001");
    assert_eq!(scan(&cluster, 1, "").0.len(), 12_001);
}

/// After the rest of a partition, a call used to read eight more, and to return keys from the first of them only.
#[test]
fn a_scan_reads_each_large_partition_once() {
    let cluster = Cluster::start(&ClusterConfig { partitions: 8, shards: &[1], ..ONE });
    let mut redis = Redis::connect(cluster.resp(0));
    for batch in 0..12 {
        let pairs: String = (0..1000).map(|n| format!(" {batch}:{n} x")).collect();
        assert_eq!(redis.call(&format!("MSET{pairs}")), "+OK");
    }
    let pages_read = || -> f64 {
        let metrics = cluster.get(0, "/metrics").text();
        let is_count = |line: &&str| {
            line.starts_with("gramme_coordinated_duration_seconds_count") && line.contains("list")
        };
        metrics
            .lines()
            .filter(is_count)
            .map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
            .sum()
    };
    let before = pages_read();
    assert_eq!(scan(&cluster, 1, " COUNT 1000").0.len(), 12_000);
    let pages = pages_read() - before;
    assert!((24.0..=32.0).contains(&pages), "{pages} pages of 512 keys");
}

#[test]
fn clients_of_one_node_that_append_to_one_key_lose_nothing() {
    let cluster = Cluster::start(&ONE);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let mut redis = Redis::connect(cluster.resp(0));
                for _ in 0..25 {
                    assert!(redis.call("APPEND log x").starts_with(':'));
                }
            });
        }
    });
    assert_eq!(Redis::connect(cluster.resp(0)).call("STRLEN log"), ":100");
}

#[test]
fn errors_are_redis_errors_to_the_letter() {
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("FOO", "-ERR unknown command 'FOO', with args beginning with:"),
            ("foo a bc", "-ERR unknown command 'foo', with args beginning with: 'a' 'bc'"),
            ("GET", "-ERR wrong number of arguments for 'get' command"),
            ("SET k", "-ERR wrong number of arguments for 'set' command"),
            ("MSET a 1 b", "-ERR wrong number of arguments for 'mset' command"),
            ("PING a b", "-ERR wrong number of arguments for 'ping' command"),
            ("SET k v EX", "-ERR syntax error"),
            ("SET k v EX 1 PX 1", "-ERR syntax error"),
            ("SET k v BANANA", "-ERR syntax error"),
            ("SET k v EX x", "-ERR value is not an integer or out of range"),
            ("SET k v EX 0", "-ERR invalid expire time in 'set' command"),
            ("SET k v PX -1", "-ERR invalid expire time in 'set' command"),
            ("SELECT 0", "+OK"),
            ("SELECT 16", "-ERR DB index is out of range"),
            ("SELECT -1", "-ERR DB index is out of range"),
            ("SELECT x", "-ERR value is not an integer or out of range"),
            (
                "AUTH x",
                "-ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
            ),
            ("HELLO 4", "-NOPROTO unsupported protocol version"),
            ("HELLO x", "-ERR Protocol version is not an integer or out of range"),
            ("HELLO 2 BANANA", "-ERR Syntax error in HELLO option 'BANANA'"),
            ("CLIENT BANANA", "-ERR unknown subcommand 'BANANA'. Try CLIENT HELP."),
            ("CLIENT ID x", "-ERR wrong number of arguments for 'client|id' command"),
            (
                "CLIENT MAINT_NOTIFICATIONS ON",
                "-ERR unknown subcommand 'MAINT_NOTIFICATIONS'. Try CLIENT HELP.",
            ),
            ("CONFIG GET", "-ERR wrong number of arguments for 'config|get' command"),
            (
                "SWAPDB 0 1",
                "-ERR unknown command 'SWAPDB', with args beginning with: '0' '1' (instead: SELECT the database in each client; move a key with GET, SELECT, SET and DEL)",
            ),
            ("GET k", "(nil)"),
        ],
    );
    let mut redis = Redis::connect(cluster.resp(0));
    assert_eq!(redis.call("SET k v NX XX"), "-ERR syntax error");
    assert_eq!(redis.call("SET cond v XX"), "(nil)");
    assert_eq!(redis.call("SET cond v NX"), "+OK");
    assert_eq!(redis.call("SET cond w NX EX 10"), "(nil)");
    assert_eq!(redis.call("SET cond w XX"), "+OK");
    assert_eq!(redis.call_raw(&[b"SET", b"", b"v"]), "-ERR the key is empty: a key has 1 to 1024 bytes");
    let large = vec![b'x'; (1 << 20) + 1];
    assert_eq!(
        redis.call_raw(&[b"SET", b"k", &large]),
        "-ERR the value has 1048577 bytes, but its bucket allows 1048576: see value_bytes_max of the bucket (outcome=not_applied)"
    );
    assert_eq!(redis.call("GET k"), "(nil)", "nothing of it was kept, and the connection lives");
}

#[test]
fn clients_shake_hands_in_either_protocol() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    let hello = redis.call("HELLO 3 SETNAME me");
    assert!(hello.starts_with("[server gramme version 7.2.5 proto :3 id :"), "{hello}");
    assert!(hello.ends_with("mode standalone role master modules [] availability_zone z]"), "{hello}");
    transcript(
        &mut redis,
        &[
            ("GET none", "(nil)"),
            ("CLIENT GETNAME", "me"),
            ("CLIENT SETNAME you", "+OK"),
            ("CLIENT SETINFO LIB-NAME test", "+OK"),
            ("CLIENT SETINFO LIB-VER 1", "+OK"),
            ("CLIENT SETINFO LIB-X 1", "-ERR Unrecognized option 'LIB-X'"),
            ("CLIENT GETNAME", "you"),
            ("CONFIG GET save", "[save ]"),
            ("CONFIG GET appendonly", "[appendonly yes]"),
            ("CONFIG GET databases", "[databases 16]"),
            ("CONFIG GET nothing", "[]"),
            ("COMMAND INFO get none", "[[get :2 [+readonly +fast] :1 :1 :1 [] [] [] []] (nil)]"),
        ],
    );
    let commands = redis.call("COMMAND LIST").split(' ').count();
    assert_eq!(redis.call("COMMAND COUNT"), format!(":{commands}"));
    let docs = redis.call("COMMAND DOCS get");
    assert_eq!(docs, "[get [summary Returns the string value of a key. since 1.0.0 group string]]");
    let docs = redis.call("COMMAND DOCS gramme.get");
    let about = "[gramme.get [summary Returns all siblings of a key with their context. since";
    assert!(docs.starts_with(about) && docs.ends_with("group gramme]]"), "{docs}");
    let info = redis.call("INFO");
    for line in [
        "redis_version:7.2.5",
        "server_name:gramme",
        "loading:0",
        "role:master",
        "redis_mode:standalone",
        "cluster_enabled:0",
        "maxmemory_policy:noeviction",
    ] {
        assert!(info.contains(line), "INFO lacks {line}:\n{info}");
    }
    // Only clients that might be an old redis-py see `cluster_enabled:1`.
    let mut nameless = Redis::connect(cluster.resp(0));
    assert!(nameless.call("INFO").contains("cluster_enabled:1"));
    assert!(nameless.call("INFO all").contains("cluster_enabled:0"));
    redis.call("CLIENT SETINFO LIB-NAME redis-py");
    for (version, line) in [("5.0.3", "cluster_enabled:1"), ("5.1.0", "cluster_enabled:0")] {
        redis.call(&format!("CLIENT SETINFO LIB-VER {version}"));
        assert!(redis.call("INFO").contains(line), "{version}");
    }
    let server = redis.call("INFO server");
    assert!(server.contains("redis_version") && !server.contains("role:master"), "{server}");
    assert!(redis.call("HELLO 2").contains("proto :2"));
    assert_eq!(redis.call("QUIT"), "+OK");
    assert_eq!(redis.read_reply(), "(closed)");
}

#[test]
fn all_nodes_name_the_same_master_to_clients_that_ask_sentinels() {
    let cluster = Cluster::start(&THREE);
    for node in 0..3 {
        let (at, master) = (cluster.resp(node), cluster.resp(0));
        let address = format!("[{} {}]", master.ip(), master.port());
        let mut redis = Redis::connect(at);
        assert_eq!(redis.call("SENTINEL get-master-addr-by-name whatever"), address);
        let masters = redis.call("SENTINEL MASTERS");
        let named = |name| format!("[name {name} ip {} port {} ", master.ip(), master.port());
        assert!(masters.contains(&named("mymaster")) && masters.contains(&named("gramme")), "{masters}");
        assert!(redis.call("SENTINEL MASTER whatever").starts_with(&named("whatever")));
        assert!(!redis.call("SENTINEL SENTINELS whatever").contains(&format!("port {} ", at.port())));
        transcript(
            &mut redis,
            &[
                ("SENTINEL REPLICAS whatever", "[]"),
                ("SENTINEL MASTERS x", "-ERR wrong number of arguments for 'sentinel|masters' command"),
                ("SENTINEL BANANA", "-ERR unknown subcommand 'BANANA'. Try SENTINEL HELP."),
                ("ROLE", "[master :0 []]"),
                ("PSUBSCRIBE [-+]sdown +switch-master", "[psubscribe [-+]sdown :1]"),
            ],
        );
        assert_eq!(redis.read_reply(), "[psubscribe +switch-master :2]");
        transcript(
            &mut redis,
            &[
                ("PING", "[pong ]"),
                ("PUNSUBSCRIBE +switch-master", "[punsubscribe +switch-master :1]"),
                ("PUNSUBSCRIBE", "[punsubscribe [-+]sdown :0]"),
                ("PING", "+PONG"),
            ],
        );
    }
}

#[test]
fn a_node_that_is_cut_off_sends_clients_to_the_next() {
    let mut cluster = Cluster::start(&THREE);
    cluster.stop(1);
    cluster.stop(2);
    let mut redis = Redis::connect(cluster.resp(0));
    until(|| redis.call("SENTINEL MASTERS") == "[]").unwrap();
    transcript(
        &mut redis,
        &[
            ("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", "(nil)"),
            ("SENTINEL MASTER mymaster", "-ERR No such master with that name"),
        ],
    );
}

#[test]
pub(crate) fn a_pipeline_is_answered_in_order_and_sees_its_own_writes() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    let mut commands = String::new();
    for i in 0..200 {
        commands.push_str(&format!("SET k{} {i}\r\nGET k{}\r\nPING {i}\r\n", i % 7, i % 7));
    }
    redis.send(commands.as_bytes());
    for i in 0..200 {
        assert_eq!(
            (redis.read_reply(), redis.read_reply(), redis.read_reply()),
            ("+OK".into(), i.to_string(), i.to_string())
        );
    }
    redis.send(b"GET k1\r\n*1\r\n$4\r\nPING\r\n*1\r\n!\r\n");
    assert_eq!((&*redis.read_reply(), &*redis.read_reply()), ("197", "+PONG"));
    assert_eq!(redis.read_reply(), "-ERR Protocol error: expected '$', got '!'");
    assert_eq!(redis.read_reply(), "(closed)");
}

#[test]
fn a_token_is_the_password() {
    let flags = vec![("security.token", "correct-horse".to_owned())];
    let cluster = Cluster::start(&ClusterConfig { flags, ..ONE });
    let wrong = "-WRONGPASS invalid username-password pair or user is disabled.";
    let mut redis = Redis::connect(cluster.resp(0));
    transcript(
        &mut redis,
        &[
            ("GET k", "-NOAUTH Authentication required."),
            ("PING", "-NOAUTH Authentication required."),
            ("AUTH wrong", wrong),
            ("AUTH other correct-horse", wrong),
            ("HELLO 3 AUTH default wrong", wrong),
            ("GET k", "-NOAUTH Authentication required."),
            ("AUTH correct-horse", "+OK"),
            ("GET k", "(nil)"),
        ],
    );
    let mut redis = Redis::connect(cluster.resp(0));
    assert!(
        redis
            .call("HELLO 3")
            .starts_with("-NOAUTH HELLO must be called with the client already authenticated")
    );
    assert!(redis.call("HELLO 3 AUTH default correct-horse").contains("proto :3"));
    assert_eq!(redis.call("SET k v"), "+OK");
}

#[test]
pub(crate) fn what_one_door_writes_the_other_reads() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    assert_eq!(redis.call("SET k from-redis"), "+OK");
    assert_eq!(cluster.get(0, "/v1/kv/default/k").is(200).text(), "from-redis");
    cluster.put(0, "/v1/kv/default/k", b"from-http").is(204);
    assert_eq!(redis.call("GET k"), "from-http");
}

#[test]
fn an_mset_of_any_size_sets_no_key_if_one_value_is_refused() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    let large = vec![b'x'; (1 << 20) + 1];
    let refused = redis.call_raw(&[b"MSET", b"a", b"1", b"b", &large]);
    assert!(refused.starts_with("-ERR the value has 1048577 bytes"), "{refused}");
    assert!(refused.ends_with("(outcome=not_applied)"), "{refused}");
    assert_eq!(redis.call("EXISTS a"), ":0", "of several values none is set if one is too large");

    for (keys, at) in [(9000, 5000), (33_000, 32_999)] {
        let keys: Vec<String> = (0..keys).map(|key| format!("{at}:{key}")).collect();
        let mut long: Vec<&[u8]> = vec![b"MSET"];
        keys.iter().for_each(|key| long.extend([key.as_bytes(), b"1"]));
        long[2 * at + 2] = &large;
        let refused = redis.call_raw(&long);
        assert!(refused.ends_with("(outcome=not_applied)"), "{refused}");
        assert_eq!(redis.call(&format!("GET {at}:0")), "(nil)");
    }
}

#[test]
fn a_long_command_with_a_key_that_is_none_writes_nothing() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    let keys: Vec<String> = (0..33_000).map(|key| format!("k{key}")).collect();
    let mut long: Vec<&[u8]> = vec![b"MSET"];
    keys.iter().for_each(|key| long.extend([key.as_bytes(), b"1"]));
    long[9999] = b"";
    let refused = redis.call_raw(&long);
    assert!(refused.starts_with("-ERR "), "{refused}");
    assert_eq!(redis.call("GET k0"), "(nil)");
}

#[test]
fn a_command_may_have_a_million_arguments_and_some_that_are_no_keys() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    transcript(&mut redis, &[("SET a 1", "+OK"), ("SET b 2", "+OK")]);
    let long = vec![b'x'; 1025];
    assert_eq!(redis.call_raw(&[b"MGET", &long, b"a", b"", b"b", &long]), "[(nil) 1 (nil) 2 (nil)]");
    assert_eq!(redis.call_raw(&[b"EXISTS", &long, b"a", b""]), ":1");
    assert_eq!(redis.call_raw(&[b"GET", &long]), "(nil)");
    assert_eq!(redis.call_raw(&[b"TTL", b""]), ":-2");
    let mut command = b"*1048576\r\n$3\r\nDEL\r\n$1\r\nb\r\n".to_vec();
    (0..(1 << 20) - 2).for_each(|_| command.extend_from_slice(b"$1\r\na\r\n"));
    let deleted = until(|| {
        redis.call("MSET a 1 b 2");
        redis.send(&command);
        redis.read_reply() == ":2"
    });
    deleted.unwrap();
}
