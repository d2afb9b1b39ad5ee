//! Tests of MULTI, EXEC and WATCH.

use crate::cluster::{Cluster, ClusterConfig, ONE, THREE};
use crate::resp::transcript;
use gramme_testing::{Redis, until};

#[test]
pub(crate) fn a_transaction_that_is_refused_has_applied_nothing() {
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("MULTI", "+OK"),
            ("SET a 1", "+QUEUED"),
            ("BANANA a", "-ERR unknown command 'BANANA', with args beginning with: 'a'"),
            ("EXEC", "-EXECABORT Transaction discarded because of previous errors."),
            ("GET a", "(nil)"),
        ],
    );
}

#[test]
pub(crate) fn commands_are_queued_and_answered_as_in_redis() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    transcript(
        &mut redis,
        &[
            ("EXEC", "-ERR EXEC without MULTI"),
            (
                "EXEC x",
                "-EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command",
            ),
            ("MULTI", "+OK"),
            ("OBJECT ENCODING", "-ERR wrong number of arguments for 'object|encoding' command"),
            ("EXEC", "-EXECABORT Transaction discarded because of previous errors."),
            ("DISCARD", "-ERR DISCARD without MULTI"),
            ("MULTI", "+OK"),
            ("MULTI", "-ERR MULTI calls can not be nested"),
            ("SET a 1", "+QUEUED"),
            ("APPEND a 2", "+QUEUED"),
            ("GET a", "+QUEUED"),
            ("SET a x BANANA", "+QUEUED"),
            ("ECHO hi", "+QUEUED"),
            ("MGET a b", "+QUEUED"),
            ("DEL a a b", "+QUEUED"),
            ("EXISTS a", "+QUEUED"),
            ("SETNX b 3", "+QUEUED"),
            ("MSETNX b 4 c 4", "+QUEUED"),
            ("DBSIZE", "+QUEUED"),
            ("EXEC", "[+OK :2 12 -ERR syntax error hi [12 (nil)] :1 :0 :1 :0 :1]"),
            ("MULTI", "+OK"),
            ("EXEC", "[]"),
            ("MULTI", "+OK"),
            ("DEL b", "+QUEUED"),
            ("DISCARD", "+OK"),
            ("MULTI", "+OK"),
            ("DEL", "-ERR wrong number of arguments for 'del' command"),
            ("DEL b", "+QUEUED"),
            ("EXEC", "-EXECABORT Transaction discarded because of previous errors."),
            ("MULTI", "+OK"),
            ("SUBSCRIBE +switch-master", "-ERR Command not allowed inside a transaction"),
            ("DISCARD", "+OK"),
            ("MULTI", "+OK"),
            (
                "EXEC x",
                "-EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command",
            ),
            ("MULTI", "+OK"),
            ("RESET", "+RESET"),
            ("GET b", "3"),
            ("MULTI", "+OK"),
            ("QUIT", "+OK"),
        ],
    );
    assert_eq!(redis.read_reply(), "(closed)");
}

#[test]
pub(crate) fn a_watched_key_that_has_changed_calls_the_transaction_off() {
    let cluster = Cluster::start(&ONE);
    let (mut redis, mut other) = (Redis::connect(cluster.resp(0)), Redis::connect(cluster.resp(0)));
    // What is watched, what the other client does meanwhile, and whether EXEC runs.
    for (watched, meanwhile, runs) in [
        ("k", "GET k", true),
        ("k", "SET k 1", false),
        ("k", "SET k 1", false),
        ("none k", "SET none 1", false),
        ("none", "DEL none", false),
        ("none", "GET none", true),
        ("k", "SETEX k 1000 1", false),
    ] {
        assert_eq!(redis.call(&format!("WATCH {watched}")), "+OK");
        assert!(!other.call(meanwhile).starts_with('-'));
        let expected = if runs { "[+OK]" } else { "(nil)" };
        transcript(&mut redis, &[("MULTI", "+OK"), ("SET seen 1", "+QUEUED"), ("EXEC", expected)]);
        assert_eq!(redis.call("DEL seen"), format!(":{}", i32::from(runs)), "{watched}, {meanwhile}");
    }
    transcript(
        &mut redis,
        &[
            ("WATCH k", "+OK"),
            ("MULTI", "+OK"),
            ("WATCH k", "-ERR WATCH inside MULTI is not allowed"),
            ("SET k 2", "+QUEUED"),
            ("EXEC", "[+OK]"),
            ("WATCH k", "+OK"),
            ("SET k 3", "+OK"),
            ("UNWATCH", "+OK"),
            ("MULTI", "+OK"),
            ("GET k", "+QUEUED"),
            ("EXEC", "[3]"),
        ],
    );
}

#[test]
fn clients_that_watch_a_number_count_every_step() {
    let cluster = Cluster::start(&ONE);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let mut redis = Redis::connect(cluster.resp(0));
                for _ in 0..25 {
                    loop {
                        assert_eq!(redis.call("WATCH n"), "+OK");
                        let n: u32 = redis.call("GET n").parse().unwrap_or(0);
                        assert_eq!(redis.call("MULTI"), "+OK");
                        assert_eq!(redis.call(&format!("SET n {}", n + 1)), "+QUEUED");
                        match &*redis.call("EXEC") {
                            "[+OK]" => break,
                            reply => assert_eq!(reply, "(nil)"),
                        }
                    }
                }
            });
        }
    });
    assert_eq!(Redis::connect(cluster.resp(0)).call("GET n"), "100");
}

#[test]
fn a_transaction_sets_how_long_values_live() {
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("MSET old 1 gone 2", "+OK"),
            ("MULTI", "+OK"),
            ("SET new 3", "+QUEUED"),
            ("EXPIRE new 1000", "+QUEUED"),
            ("EXPIRE old 1000", "+QUEUED"),
            ("EXPIRE old 2000 LT", "+QUEUED"),
            ("EXPIRE gone 0", "+QUEUED"),
            ("EXPIRE none 1000", "+QUEUED"),
            ("TTL old", "+QUEUED"),
            ("EXEC", "[+OK :1 :1 :0 :1 :0 :1000]"),
            ("MGET new old gone", "[3 1 (nil)]"),
            ("EXPIRE new 5000 GT", ":1"),
            ("MULTI", "+OK"),
            ("PERSIST new", "+QUEUED"),
            ("TTL new", "+QUEUED"),
            ("EXEC", "[:1 :-1]"),
            ("TTL new", ":-1"),
            ("GET new", "3"),
        ],
    );
}

/// Returns the sequence number of a key's last write, which counts all writes in its partition.
fn last_write(redis: &mut Redis, key: &str) -> u64 {
    let reply = redis.call(&format!("GRAMME.GET {key}"));
    let dot = reply.split(' ').skip_while(|word| *word != "[[id").nth(1);
    let number = dot.and_then(|dot| dot.split_once('.')).map(|(_, number)| number.parse());
    number.unwrap_or_else(|| panic!("no write in {reply}")).unwrap()
}

#[test]
fn what_a_transaction_does_to_one_key_is_one_write() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    assert_eq!(redis.call("SET k 1"), "+OK");
    let before = last_write(&mut redis, "k");
    transcript(
        &mut redis,
        &[
            ("MULTI", "+OK"),
            ("SET k ab EX 1000", "+QUEUED"),
            ("APPEND k cd", "+QUEUED"),
            ("SETRANGE k 1 X", "+QUEUED"),
            ("TTL k", "+QUEUED"),
            ("EXEC", "[+OK :4 :4 :1000]"),
            ("GET k", "aXcd"),
        ],
    );
    assert!(redis.call("PTTL k").len() > 6, "it lives for less than 1000 s, and for more than 100");
    assert_eq!(last_write(&mut redis, "k"), before + 1);
}

#[test]
fn a_transaction_that_cannot_be_written_leaves_nothing() {
    let mut cluster = Cluster::start(&THREE);
    let mut redis = Redis::connect(cluster.resp(0));
    let large = vec![b'x'; (1 << 20) + 1];
    transcript(&mut redis, &[("MULTI", "+OK"), ("SET a 1", "+QUEUED")]);
    assert_eq!(redis.call_raw(&[b"SET", b"b", &large]), "+QUEUED");
    let refused = redis.call("EXEC");
    assert!(refused.starts_with("-ERR the value has 1048577 bytes"), "{refused}");
    assert!(refused.ends_with("(outcome=not_applied)"), "{refused}");
    assert_eq!(redis.call("GET a"), "(nil)");

    cluster.stop(1);
    cluster.stop(2);
    until(|| redis.call("SET c 1").ends_with("(outcome=not_applied)")).unwrap();
    transcript(&mut redis, &[("MULTI", "+OK"), ("SET a 1", "+QUEUED"), ("SET b 1", "+QUEUED")]);
    let refused = redis.call("EXEC");
    assert!(refused.starts_with("-TRYAGAIN ") && refused.ends_with("(outcome=not_applied)"), "{refused}");
}

#[test]
fn a_transaction_that_writes_too_much_to_one_partition_is_refused() {
    let cluster = Cluster::start(&ClusterConfig { partitions: 1, shards: &[1], ..ONE });
    let mut redis = Redis::connect(cluster.resp(0));
    transcript(&mut redis, &[("SETRANGE large 1048575 x", ":1048576"), ("MULTI", "+OK")]);
    (1..=81).for_each(|key| assert_eq!(redis.call(&format!("COPY large {key}")), "+QUEUED"));
    let refused = redis.call("EXEC");
    assert!(refused.starts_with("-ERR the writes to the keys of one partition exceed"), "{refused}");
    assert!(refused.ends_with("(outcome=not_applied)"), "{refused}");
    transcript(&mut redis, &[("EXISTS 1 81", ":0"), ("MSET 1 a 81 b", "+OK")]);
}

/// Regression test: the old value used to come back, or its type caused an error.
#[test]
fn a_key_that_expires_at_once_can_be_written_again_in_the_same_transaction() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    for (setup, first, second, replies, read, expected) in [
        ("SADD s a", "EXPIRE s 0", "SADD s b", "[:1 :1]", "SMEMBERS s", "[b]"),
        ("HSET h 1 x", "EXPIRE h 0", "HSET h 10 5", "[:1 :1]", "HGETALL h", "[10 5]"),
        ("SET n 5", "EXPIRE n 0", "INCR n", "[:1 :1]", "GET n", "1"),
        ("SADD m 5", "PEXPIREAT m 1", "INCR m", "[:1 :1]", "GET m", "1"),
        ("SET t v", "EXPIRE t 0", "SADD t a", "[:1 :1]", "SMEMBERS t", "[a]"),
        ("SET k v", "EXPIRE k 0", "GET k", "[:1 (nil)]", "GET k", "(nil)"),
    ] {
        assert!(!redis.call(setup).starts_with('-'));
        transcript(
            &mut redis,
            &[("MULTI", "+OK"), (first, "+QUEUED"), (second, "+QUEUED"), ("EXEC", replies), (read, expected)],
        );
    }
}

/// Regression test: SETNX used to overwrite a watched key if it came after a refused command.
#[test]
fn each_command_of_a_transaction_sees_what_the_watched_key_holds() {
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("SET a 1", "+OK"),
            ("WATCH a", "+OK"),
            ("MULTI", "+OK"),
            ("GET a", "+QUEUED"),
            ("SETEX b 0 x", "+QUEUED"),
            ("SETNX a 3.5", "+QUEUED"),
            ("EXEC", "[1 -ERR invalid expire time in 'setex' command :0]"),
            ("WATCH a", "+OK"),
            ("MULTI", "+OK"),
            ("FLUSHALL", "+QUEUED"),
            ("GET a", "+QUEUED"),
            ("SETNX a 2", "+QUEUED"),
            ("PING", "+QUEUED"),
            ("GET a", "+QUEUED"),
            ("EXEC", "[+OK (nil) :1 +PONG 2]"),
        ],
    );
}

/// Regression test: DBSIZE used to consume the WATCH, so updates were lost.
#[test]
fn watch_protects_a_write_behind_a_listing() {
    let cluster = Cluster::start(&THREE);
    until(|| Redis::connect(cluster.resp(0)).call("SET count 0") == "+OK").expect("the nodes have met");
    let count_ten = |node| {
        let mut redis = Redis::connect(cluster.resp(node));
        let mut counted = 0;
        while counted < 10 {
            let (watch, seen) = (redis.call("WATCH count"), redis.call("GET count"));
            let (true, Ok(seen)) = (watch == "+OK", seen.parse::<u32>()) else { continue };
            for command in ["MULTI", "DBSIZE", &format!("SET count {}", seen + 1)] {
                redis.call(command);
            }
            counted += usize::from(redis.call("EXEC").ends_with("+OK]"));
        }
    };
    std::thread::scope(|scope| (0..3).for_each(|node| _ = scope.spawn(move || count_ten(node))));
    assert_eq!(Redis::connect(cluster.resp(0)).call("GET count"), "30");
}

#[test]
pub(crate) fn watch_ignores_a_command_that_changes_nothing() {
    let cluster = Cluster::start(&THREE);
    let [mut watcher, mut writer] = [0, 1].map(|node| Redis::connect(cluster.resp(node)));
    for (key, write, change) in [
        ("s", "SADD s a", "SADD s a b"),
        ("z", "ZADD z 1 a", "ZADD z 2 a"),
        ("p", "PFADD p a", "PFADD p b"),
        ("b", "SETBIT b 9 1", "SETBIT b 9 0"),
        ("f", "BITFIELD f SET u8 0 7", "BITFIELD f SET u8 8 0"),
    ] {
        writer.call(write);
        for (commands, reply) in [(&[write, write][..], "[+PONG]"), (&[change, change], "(nil)")] {
            watcher.call(&format!("WATCH {key}"));
            commands.iter().for_each(|command| _ = writer.call(command));
            watcher.pipeline(&[vec!["MULTI"], vec!["PING"]]);
            assert_eq!(watcher.call("EXEC"), reply, "{commands:?}");
        }
    }
    assert!(!format!("{:?}", cluster.get(2, "/v1/kv/default/b").is(200).headers).contains("same"));
}

#[test]
fn watch_notices_a_key_that_was_created_and_then_flushed() {
    let cluster = Cluster::start(&THREE);
    let [mut redis, mut other] = [0, 1].map(|node| Redis::connect(cluster.resp(node)));
    // So many keys are flushed without tombstones.
    let pairs: String = (0..1000).map(|number| format!(" key:{number} 1")).collect();
    for (watched, expected) in [("untouched", "[+OK]"), ("created", "(nil)")] {
        assert_eq!(redis.call(&format!("WATCH {watched}")), "+OK");
        transcript(
            &mut other,
            &[("SET created 1", "+OK"), (&format!("MSET{pairs}"), "+OK"), ("FLUSHDB", "+OK")],
        );
        transcript(&mut redis, &[("MULTI", "+OK"), ("SET seen 1", "+QUEUED"), ("EXEC", expected)]);
    }
}

/// Returns the reply to EXEC.
fn exec(redis: &mut Redis, commands: &[&str]) -> String {
    ["MULTI"].iter().chain(commands).for_each(|command| _ = redis.call(command));
    redis.call("EXEC")
}

#[test]
pub(crate) fn listings_and_flushes_see_the_changes_of_their_transaction() {
    let cluster = Cluster::start(&ONE);
    let redis = &mut Redis::connect(cluster.resp(0));
    redis.call("MSET old 1 gone 2");
    let replies = exec(
        redis,
        &["DEL gone", "SET new 3", "DBSIZE", "KEYS n*", "FLUSHDB", "RANDOMKEY", "SET a 4", "SCAN 0"],
    );
    assert_eq!(replies, "[:1 +OK :2 [new] +OK (nil) +OK [0 [a]]]");
    assert_eq!(exec(redis, &["KEYS *", "DBSIZE"]), "[[a] :1]");
    assert_eq!(exec(redis, &["FLUSHDB now", "GET a"]), "[-ERR syntax error 4]");
    assert_eq!(exec(redis, &["FLUSHDB"]), "[+OK]");
    assert_eq!(redis.call("DBSIZE"), ":0");
}

#[test]
fn a_flush_does_not_happen_if_the_rest_of_its_transaction_is_refused() {
    let cluster = Cluster::start(&ONE);
    let redis = &mut Redis::connect(cluster.resp(0));
    redis.call("SET a 1");
    for (commands, refusal) in [
        (&["FLUSHDB", "GRAMME.PUT b 2"][..], "a GRAMME command cannot be atomic"),
        (&["FLUSHDB", "GRAMME.EXPLAIN SET b 2"], "a GRAMME command cannot be atomic"),
        (&["FLUSHDB", "GRAMME.CONSISTENCY one", "SET b 2"], "need the same GRAMME.CONSISTENCY"),
        (&["FLUSHDB", "HELLO 2"], "previous errors"),
        (&["FLUSHDB", "AUTH secret"], "previous errors"),
        (&["FLUSHDB"; 257], "at most 256 commands like KEYS and FLUSHDB"),
    ] {
        let reply = exec(redis, commands);
        assert!(reply.starts_with("-EXECABORT") && reply.contains(refusal), "{reply}");
        assert_eq!(redis.call("MGET a b"), "[1 (nil)]");
    }
    assert_eq!(redis.call("GRAMME.CONSISTENCY"), "default");
    let too_large = format!("SET b {}", "x".repeat((1 << 20) + 1));
    assert!(exec(redis, &["FLUSHDB", &too_large]).ends_with("(outcome=not_applied)"));
    assert_eq!(redis.call("MGET a b"), "[1 (nil)]");
    assert!(exec(redis, &["GRAMME.CONSISTENCY all", "GRAMME.DEL a"]).starts_with("[all "));
    assert_eq!(redis.call("DBSIZE"), ":0");
}
