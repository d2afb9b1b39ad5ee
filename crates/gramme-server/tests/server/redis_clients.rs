//! Tests of Redis connections: who may send commands, the client list, and introspection commands.

use crate::cluster::{Cluster, ClusterConfig, ONE, THREE};
use crate::resp::transcript;
use gramme_testing::{Redis, until};

#[test]
fn a_request_over_http_runs_no_command() {
    let cluster = Cluster::start(&ONE);
    for request in [
        "POST / HTTP/1.1\r\nHost: x\r\n\r\nSET k 1\r\n",
        "PUT /k HTTP/1.0\r\n\r\nSET k 1\r\n",
        "GET / HTTP/1.1\r\n\r\nSET k 1\r\n",
        "GET /\r\nHost: x\r\n\r\nSET k 1\r\n",
        "SET k HTTP/1.1\r\nHost: x\r\n\r\n",
        "post\r\nSET k 1\r\n",
    ] {
        let mut redis = Redis::connect(cluster.resp(0));
        redis.send(request.as_bytes());
        let mut replies: Vec<String> = std::iter::repeat_with(|| redis.read_reply()).take(3).collect();
        replies.retain(|reply| reply != "(closed)");
        let last = replies.last().map_or("", |last| last);
        assert!(last.starts_with("-ERR this is the Redis port: HTTP is served at 127.0.0.1:"), "{replies:?}");
    }
    let mut redis = Redis::connect(cluster.resp(0));
    transcript(&mut redis, &[("GET k", "(nil)"), ("SET k HTTP/1.1", "+OK"), ("GET k", "HTTP/1.1")]);
}

#[test]
fn a_node_that_cannot_serve_yet_says_so_to_those_who_ping() {
    let mut cluster = Cluster::start(&ClusterConfig { engine: "log", ..THREE });
    let mut redis = Redis::connect(cluster.resp(0));
    until(|| redis.call("PING") == "+PONG").unwrap();
    (0..3).for_each(|node| cluster.stop(node));
    cluster.restart(0);
    let mut redis = Redis::connect(cluster.resp(0));
    let refused = redis.call("PING");
    assert!(refused.starts_with("-LOADING this node cannot serve yet: "), "{refused}");
    assert!(redis.call("INFO persistence").contains("loading:1"));
    cluster.restart(1);
    until(|| redis.call("PING") == "+PONG").unwrap();
    assert!(redis.call("INFO persistence").contains("loading:0"));
}

#[test]
fn clients_are_listed_and_sent_away() {
    let cluster = Cluster::start(&ONE);
    let (mut redis, mut other) = (Redis::connect(cluster.resp(0)), Redis::connect(cluster.resp(0)));
    transcript(
        &mut other,
        &[("CLIENT SETNAME other", "+OK"), ("CLIENT SETINFO LIB-NAME test", "+OK"), ("SELECT 3", "+OK")],
    );
    assert_eq!(other.call("MULTI"), "+OK");
    let own = redis.call("CLIENT INFO");
    assert!(own.contains(" name= ") && own.contains(" cmd=client "), "{own}");
    let list = redis.call("CLIENT LIST");
    let line = list.lines().find(|line| line.contains(" name=other ")).unwrap();
    for part in ["db=3", "cmd=multi", "user=default", "resp=2", "lib-name=test"] {
        assert!(line.split(' ').any(|field| field == part), "{part} in {line}");
    }
    let id = line.split(['=', ' ']).nth(1).unwrap();
    assert_eq!(redis.call(&format!("CLIENT LIST ID {id}")).lines().count(), 1);
    assert_eq!(redis.call("CLIENT LIST TYPE pubsub"), "");
    // The connection that waited for the node to start may still be closing.
    until(|| redis.call("CLIENT LIST").lines().count() == 2).unwrap();
    transcript(
        &mut redis,
        &[
            ("CLIENT KILL 1.2.3.4:5", "-ERR No such client"),
            ("CLIENT KILL TYPE BANANA", "-ERR Unknown client type 'BANANA'"),
            ("CLIENT KILL USER default TYPE pubsub", ":0"),
            ("CLIENT KILL ID x", "-ERR client-id should be greater than 0"),
            ("CLIENT KILL", "-ERR wrong number of arguments for 'client|kill' command"),
            ("CLIENT NO-EVICT on", "+OK"),
            ("CLIENT NO-EVICT x", "-ERR syntax error"),
            ("CLIENT KILL TYPE normal", ":1"),
        ],
    );
    assert_eq!(other.read_reply(), "(closed)");
    // The killed client may still be listed for a moment.
    until(|| redis.call("CLIENT LIST").lines().count() == 1).unwrap();
    assert_eq!(redis.call("CLIENT KILL SKIPME no"), ":1");
    assert_eq!(redis.read_reply(), "(closed)");
}

#[test]
fn commands_tell_of_themselves() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    for command in ["CLIENT", "COMMAND", "CONFIG", "LATENCY", "MEMORY", "OBJECT", "SENTINEL", "SLOWLOG"] {
        let help = redis.call(&format!("{command} HELP"));
        assert!(help.starts_with(&format!("[{command} <subcommand>")), "{help}");
    }
    transcript(
        &mut redis,
        &[
            ("COMMAND LIST FILTERBY PATTERN ge*t", "[geodist get getbit getset]"),
            ("COMMAND LIST FILTERBY MODULE x", "[]"),
            ("COMMAND LIST FILTERBY ACLCAT transaction", "[discard exec multi unwatch watch]"),
            ("COMMAND LIST FILTERBY BANANA x", "-ERR syntax error"),
            ("COMMAND GETKEYS MSET a b c d", "[a c]"),
            ("COMMAND GETKEYS MEMORY USAGE a", "[a]"),
            ("COMMAND GETKEYS PING", "-ERR The command has no key arguments"),
            ("COMMAND GETKEYS BANANA", "-ERR Invalid command specified"),
            ("COMMAND GETKEYS GET", "-ERR Invalid number of arguments specified for command"),
            ("SLOWLOG GET -2", "-ERR count should be greater than or equal to -1"),
            ("SLOWLOG RESET", "+OK"),
            ("SLOWLOG BANANA", "-ERR unknown subcommand 'BANANA'. Try SLOWLOG HELP."),
            ("LATENCY HISTORY BANANA", "[]"),
        ],
    );
}

#[test]
fn dashboards_made_for_redis_find_their_figures() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    transcript(
        &mut redis,
        &[
            ("SET a 1", "+OK"),
            ("SETEX b 1000 1", "+OK"),
            ("GET a", "1"),
            ("GET c", "(nil)"),
            ("SELECT 3", "+OK"),
            ("SET a 1", "+OK"),
        ],
    );
    let info = redis.call("INFO");
    let field = |name: &str| -> u64 {
        let line = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        line.and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("no {name} in {info}"))
    };
    assert!(info.contains("\r\n# Keyspace\r\ndb0:keys=2,expires=1,avg_ttl="), "{info}");
    assert!(info.contains("\r\ndb3:keys=1,expires=0,avg_ttl=0\r\n"), "{info}");
    assert!(field("total_commands_processed") >= 6 && field("total_connections_received") >= 1);
    assert_eq!((field("keyspace_hits"), field("keyspace_misses")), (1, 1));
    assert_eq!(field("rejected_connections"), 0);
    assert!(info.contains("\r\n# CPU\r\nused_cpu_user:"), "{info}");
    assert!(field("used_memory") > 1 << 20 && field("used_memory_rss") > 1 << 20);
}

#[test]
fn channels_and_patterns_are_left_apart() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    transcript(
        &mut redis,
        &[
            ("SUBSCRIBE +sdown", "[subscribe +sdown :1]"),
            ("PSUBSCRIBE +odown", "[psubscribe +odown :2]"),
            ("UNSUBSCRIBE", "[unsubscribe +sdown :1]"),
            ("UNSUBSCRIBE", "[unsubscribe (nil) :1]"),
            ("SUBSCRIBE +sdown", "[subscribe +sdown :2]"),
            ("PUNSUBSCRIBE", "[punsubscribe +odown :1]"),
            ("PING", "[pong ]"),
            ("UNSUBSCRIBE", "[unsubscribe +sdown :0]"),
            ("PING", "+PONG"),
        ],
    );
}

#[test]
fn clients_in_cluster_mode_see_one_shard_and_follow_its_master() {
    let mut cluster = Cluster::start(&THREE);
    let mut redis: Vec<Redis> = (0..3).map(|node| Redis::connect(cluster.resp(node))).collect();
    let ports = [0, 1, 2].map(|node| cluster.resp(node).port());
    let id = |node: usize| format!("{:040x}", 0xa1 + node);
    let endpoint = |node: usize| format!("[127.0.0.1 :{} {}]", ports[node], id(node));
    let slots = |nodes: &[usize]| {
        format!("[[:0 :16383 {}]]", nodes.iter().map(|&node| endpoint(node)).collect::<Vec<_>>().join(" "))
    };
    let mut order = [0, 1, 2];
    until(|| (0..3).all(|node| redis[0].call("CLUSTER SLOTS").contains(&endpoint(node)))).unwrap();
    order.sort_by_key(|&node| redis[0].call("CLUSTER SLOTS").find(&endpoint(node)));
    let [master, second, third] = order;
    for redis in &mut redis {
        until(|| redis.call("CLUSTER SLOTS") == slots(&order)).unwrap();
        assert!(
            redis.call("CLUSTER INFO").starts_with("cluster_state:ok\r\ncluster_slots_assigned:16384\r\n")
        );
    }
    let nodes = redis[second].call("CLUSTER NODES");
    let lines: Vec<&str> = nodes.lines().collect();
    assert_eq!(
        lines[0],
        format!("{} 127.0.0.1:{}@0 master - 0 0 0 connected 0-16383", id(master), ports[master])
    );
    assert!(lines[1].ends_with(&format!(" myself,slave {} 0 0 0 connected", id(master))), "{nodes}");
    let shards = redis[0].call("CLUSTER SHARDS");
    let first = format!(
        "[[slots [:0 :16383] nodes [[id {} port :{} ip 127.0.0.1 endpoint 127.0.0.1 role master replication-offset :0 health online]",
        id(master),
        ports[master]
    );
    assert!(shards.starts_with(&first), "{shards}");
    transcript(
        &mut redis[0],
        &[
            ("SET {a}b 1", "+OK"),
            ("MSET a 1 b 2 c 3", "+OK"),
            ("MGET a b c", "[1 2 3]"),
            ("CLUSTER KEYSLOT {a}b", ":15495"),
            ("CLUSTER COUNTKEYSINSLOT 15495", ":2"),
            ("CLUSTER COUNTKEYSINSLOT 16384", "-ERR Invalid slot"),
            ("CLUSTER MYID", &id(0)),
            ("CLUSTER REPLICAS x", "[]"),
            ("CLUSTER KEYSLOT", "-ERR wrong number of arguments for 'cluster|keyslot' command"),
            ("CLUSTER BANANA", "-ERR unknown subcommand 'BANANA'. Try CLUSTER HELP."),
            ("READONLY", "+OK"),
            ("ASKING", "+OK"),
            ("READWRITE", "+OK"),
            ("SELECT 3", "+OK"),
        ],
    );
    let refused = redis[0].call("CLUSTER MEET 127.0.0.1 1");
    assert!(
        refused.starts_with("-ERR CLUSTER MEET is not supported: nodes join and leave with gramme "),
        "{refused}"
    );

    cluster.stop(master);
    for node in [second, third] {
        until(|| redis[node].call("CLUSTER SLOTS") == slots(&[second, third])).unwrap();
    }

    cluster.stop(third);
    until(|| redis[second].call("CLUSTER SLOTS").starts_with("-CLUSTERDOWN this node cannot serve: "))
        .unwrap();
    assert!(redis[second].call("CLUSTER INFO").starts_with("cluster_state:fail\r\n"));
}

#[test]
fn an_explicit_role_gives_every_way_of_detecting_the_mode_the_same_answer() {
    for (role, is_cluster) in [("standalone", false), ("cluster", true)] {
        let cluster =
            Cluster::start(&ClusterConfig { flags: vec![("server.redis_role", role.into())], ..ONE });
        let mut redis = Redis::connect(cluster.resp(0));
        let info = redis.call("INFO");
        assert!(info.contains(&format!("redis_mode:{role}\r")), "{info}");
        assert!(info.contains(&format!("cluster_enabled:{}\r", u8::from(is_cluster))), "{info}");
        assert!(redis.call("HELLO 2").contains(&format!(" mode {role} ")));
        assert!(
            redis.call("HELLO 2").starts_with("[server redis version 7.4.0 "),
            "redis-py caches only then"
        );
        for command in ["CLUSTER SLOTS", "READONLY"] {
            assert_eq!(redis.call(command) != "-ERR This instance has cluster support disabled", is_cluster);
        }
    }
}

#[test]
fn rueidis_takes_a_node_in_the_default_role_for_a_single_server() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    until(|| redis.call("CLUSTER SLOTS").starts_with("[[:0 :16383 ")).unwrap();
    assert_eq!(redis.call("CLIENT SETINFO LIB-NAME rueidis"), "+OK");
    assert!(redis.call("CLUSTER SLOTS").starts_with("-ERR This instance has cluster support disabled"));
}
