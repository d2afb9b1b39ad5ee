//! `gramme import redis://`: exit code 0 means that both sides are equal, and every other exit code names what differs.

mod cluster;
mod moving_back;
mod servers;

use crate::local::{Local, output_text};
use serde_json::{Value as Json, json};
use servers::{Connection, RedisServer, Scripted, skips_without_redis_server};

/// Runs an import that must exit with this code, and returns its report.
fn import(gramme: &Local, arguments: &[&str], code: i32) -> Json {
    let output = gramme.run(0, &[&["import", "--json"], arguments].concat(), b"");
    assert_eq!(output.status.code(), Some(code), "{}", output_text(&output));
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", output_text(&output)))
}

/// Runs an import that must fail, and returns what it prints to stderr.
fn import_errors(gramme: &Local, arguments: &[&str]) -> String {
    let output = gramme.run(0, &[&["import"], arguments].concat(), b"");
    assert!(!output.status.success(), "{}", output_text(&output));
    String::from_utf8(output.stderr).unwrap()
}

fn keys(list: &Json) -> Vec<&str> {
    let mut keys: Vec<&str> =
        list.as_array().unwrap().iter().map(|key| key["key"].as_str().unwrap()).collect();
    keys.sort_unstable();
    keys
}

fn connect(gramme: &Local, node: u16) -> Connection {
    Connection::open(gramme.port + 10 * node + 1)
}

/// The ACL rules that the manual recommends.
fn documented_permissions() -> &'static str {
    let manual = include_str!("../../../../docs/moving-from-redis.md");
    manual.lines().find_map(|line| line.strip_prefix("ACL SETUSER import on >PASSWORD ")).unwrap()
}

#[test]
fn a_refused_command_is_either_not_needed_or_reported_in_the_words_of_the_server() {
    if skips_without_redis_server() {
        return;
    }
    let (gramme, mut redis) = (Local::start(1), RedisServer::start(&[]));
    redis.client.run("SELECT 9; SET text 1; HSET hash f v; XADD stream 1-1 f v");
    let url = redis.url().replace("//", "//import:pw@");
    let mut allow = |rules: &str| {
        redis.client.run(&format!("ACL SETUSER import reset on >pw {} {rules}", documented_permissions()));
    };
    allow("-info -memory");
    let report = import(&gramme, &[&url], 0);
    assert_eq!((&report["brought"], &report["equal"]), (&json!(3), &json!(true)), "{report:#}");
    assert!(report["remarks"][0].as_str().unwrap().contains("refuses MEMORY USAGE (NOPERM"), "{report:#}");
    let url = format!("{url}/9");
    for (rules, expected) in [
        ("-ping", "NOPERM"),
        ("-select", "refuses SELECT 9 (NOPERM"),
        ("-info -select", "refuses SELECT 9 (NOPERM"),
        ("-scan", "refuses SCAN (NOPERM"),
        ("-type", "text (database 9): the server refuses TYPE (NOPERM"),
        ("resetkeys ~h*", "text (database 9): the server refuses TYPE (NOPERM"),
        ("-multi", documented_permissions()),
        ("-exec", "refuses EXEC (EXECABORT"),
        ("-pttl", "hash (database 9): the server refuses PTTL (NOPERM"),
        ("-hgetall", "hash (database 9): the server refuses HGETALL (NOPERM"),
        ("-xinfo", "stream (database 9): the server refuses XINFO (NOPERM"),
    ] {
        allow(rules);
        let errors = import_errors(&gramme, &[&url]);
        assert!(errors.contains(expected), "{rules}: {errors}");
    }
    allow("");
    assert_eq!(import(&gramme, &[&url], 0)["same"], 3, "no refusal has deleted a key");
}

#[test]
fn databases_that_gramme_lacks_are_reported_also_without_info() {
    if skips_without_redis_server() {
        return;
    }
    let gramme = Local::start(1);
    let mut redis = RedisServer::start(&["--databases", "20", "--rename-command", "INFO", ""]);
    redis.client.run("SET near 1; SELECT 18; SET far 1; CONFIG SET requirepass a/b=");
    let report = import(&gramme, &[&redis.url().replace("redis://", "valkey://a/b=@")], 1);
    assert_eq!(report["brought"], 1);
    assert_eq!(report["reasons"], json!(["database 18: Gramme has only the databases 0 to 15"]));
    assert!(import_errors(&gramme, &[&redis.url()["redis://".len()..]]).contains("write redis://HOST:PORT"));
}

const ONE_KEY: [(&str, &str); 3] =
    [("SCAN", "*2|+0|*1|+k"), ("MEMORY", ":50"), ("INFO", "$24|# Keyspace|db0:keys=1|")];

#[test]
fn a_key_in_its_last_millisecond_is_gone_and_so_is_its_earlier_copy() {
    let (gramme, source) = (Local::start(1), Scripted::new());
    let with_ttl =
        |ttl| source.serve(&[&ONE_KEY[..], &[("TYPE", "+string"), ("GET", "+v"), ("PTTL", ttl)]].concat());
    assert_eq!(import(&gramme, &[&with_ttl(":0")], 0)["brought"], 0);
    assert_eq!(import(&gramme, &[&with_ttl(":-1")], 0)["brought"], 1);
    assert_eq!(import(&gramme, &[&with_ttl(":0"), "--allow-empty"], 0)["deleted"], 1);
    assert_eq!(connect(&gramme, 0).call("EXISTS k"), 0);
}

#[test]
fn the_fields_of_a_hash_keep_their_ttls() {
    let (gramme, source) = (Local::start(1), Scripted::new());
    let hash = [("TYPE", "+hash"), ("HGETALL", "*4|+a|+1|+b|+2"), ("PTTL", ":-1")];
    let with_ttls =
        |ttls| source.serve(&[&ONE_KEY[..], &hash, &[("HPEXPIRETIME k FIELDS 2 a b", ttls)]].concat());
    import(&gramme, &[&with_ttls("*2|:-1|:-1")], 0);
    for brought in [1, 0] {
        assert_eq!(import(&gramme, &[&with_ttls("*2|:-1|:4070908830000")], 0)["brought"], brought);
    }
    assert_eq!(connect(&gramme, 0).call("HPEXPIRETIME k FIELDS 2 a b"), json!([-1, 4070908830000_i64]));
    assert!(
        import_errors(&gramme, &[&with_ttls("-NOPERM no")])
            .contains("k: the server refuses HPEXPIRETIME (NOPERM no)")
    );
}

#[test]
fn a_repeated_import_updates_a_hash_whose_field_has_expired() {
    let (gramme, source) = (Local::start(1), Scripted::new());
    let serve = |fields, ttls| {
        source
            .serve(&[&ONE_KEY[..], &[("TYPE", "+hash"), ("HGETALL", fields), ("PTTL", ":-1"), ttls]].concat())
    };
    let mut redis = connect(&gramme, 0);
    redis.run("CONFIG SET notify-keyspace-events Ehx");
    let ttls = format!("*2|:-1|:{}", gramme_cli::clock::now_ms() + 3_000).leak();
    import(&gramme, &[&serve("*4|+a|+old|+b|+2", ("HPEXPIRETIME k FIELDS 2 a b", ttls))], 0);
    let context = || gramme.ok(0, &["get", "default", "k", "--json"], b"");
    let context = || serde_json::from_str::<Json>(&context()).unwrap()["context"].clone();
    let imported = context();
    gramme_testing::until(|| redis.call("HLEN k") == 1 && context() != imported).unwrap();
    import(&gramme, &[&serve("*2|+a|+new", ("HPEXPIRETIME k FIELDS 1 a", "*1|:-1"))], 0);
    assert_eq!(redis.call("HGET k a"), "new");
}

#[test]
fn keys_that_are_too_large_are_named_and_the_others_come() {
    if skips_without_redis_server() {
        return;
    }
    let (gramme, mut redis) = (Local::start(1), RedisServer::start(&[]));
    redis.client.run(&format!("SETBIT bitmap 600000000 1; SET {} 1; MSET a 1 b 2 c 3", "k".repeat(5000)));
    let errors = import_errors(&gramme, &[&redis.url()]);
    assert!(errors.contains("bitmap: it exceeds") && errors.contains("this one has 5000"), "{errors}");
    assert!(errors.len() < 500, "{errors}");
    assert_eq!(connect(&gramme, 0).call("MGET a b c"), json!(["1", "2", "3"]));
}

#[test]
fn streams_keep_their_last_id_and_their_groups_from_a_server_and_from_its_dump() {
    if skips_without_redis_server() {
        return;
    }
    let mut redis = RedisServer::start(&[]);
    redis.client.run("XADD cut 5-0 f 1; XADD cut 9-0 f 2; XDEL cut 9-0; XADD empty MAXLEN 0 9-0 f 1");
    redis
        .client
        .run("XGROUP CREATE new workers $ MKSTREAM; XADD jobs 1 f 1; XADD jobs 2 f 2; XADD jobs 3 f 3");
    redis
        .client
        .run("XGROUP CREATE jobs a 0; XGROUP CREATE jobs b $; XREADGROUP GROUP a bob COUNT 2 STREAMS jobs >");
    redis.client.run("XCLAIM jobs a ann 0 2; XDEL jobs 1; SAVE");
    let (url, dump) = (format!("{}/0", redis.url()), redis.dir.path().join("dump.rdb"));
    for source in [&*url, dump.to_str().unwrap()] {
        let gramme = Local::start(1);
        import(&gramme, &[source], 0);
        assert_eq!(import(&gramme, &[&url, "--accept", "groups"], 0)["same"], 4);
        let mut here = connect(&gramme, 0);
        for command in ["XINFO GROUPS new", "XINFO GROUPS jobs", "XPENDING jobs a"] {
            assert_eq!(here.call(command), redis.client.call(command), "{command}");
        }
        assert_eq!(here.call("XPENDING jobs a - + 1 ann")[0][3], 2);
        for (stream, length) in [("cut", 1), ("empty", 0)] {
            assert_eq!(here.call(&format!("XLEN {stream}")), length);
            assert!(here.text(&format!("XADD {stream} 6-0 f 3")).contains("equal or smaller"));
            assert_eq!(here.call(&format!("XADD {stream} 9-* f 3")), "9-1");
        }
        assert_eq!((here.call("TYPE new"), here.call("XLEN new")), (json!("stream"), json!(0)));
    }
}

#[test]
fn a_drained_database_and_keys_written_here_fail_the_import_until_the_user_decides() {
    if skips_without_redis_server() {
        return;
    }
    let (gramme, mut redis) = (Local::start(3), RedisServer::start(&[]));
    let url = redis.url();
    redis.client.run("SET shared there; SELECT 1; RPUSH jobs pay-1");
    import(&gramme, &[&url], 0);
    redis.client.run("LPOP jobs");
    let drained = import_errors(&gramme, &[&url]);
    assert!(drained.contains("  jobs (database 1)\n") && drained.contains("add --allow-empty"), "{drained}");
    let report = import(&gramme, &[&format!("{url}/1"), "--accept", "extra"], 1);
    assert_eq!(keys(&report["emptied_keys"]), ["jobs"], "accepting keys written here does not hide them");
    let gramme = gramme.restart();
    assert_eq!(import(&gramme, &[&format!("{url}/1"), "--allow-empty"], 0)["deleted"], 1);

    let url = format!("{url}/0");
    // More keys than a node lists in one response.
    let many: String = (0..150).map(|number| format!(" own-{number} 1")).collect();
    connect(&gramme, 1).run(&format!("MSET shared here{many}"));
    let report = import(&gramme, &[&url, "--allow-empty"], 1);
    assert_eq!((keys(&report["kept_keys"]), keys(&report["extra_keys"]).len()), (vec!["shared"], 150));
    assert!(import_errors(&gramme, &[&url]).ends_with("add --accept kept,extra\n"));
    import(&gramme, &[&url, "--accept", "kept,extra"], 0);
    assert_eq!(connect(&gramme, 2).call("MGET shared own-149"), json!(["here", "1"]));
}

#[test]
fn after_a_failover_the_earlier_address_hands_its_keys_on() {
    if skips_without_redis_server() {
        return;
    }
    let (gramme, mut old, mut new) = (Local::start(1), RedisServer::start(&[]), RedisServer::start(&[]));
    old.client.run("MSET changed old deleted old");
    new.client.run("SET changed new");
    let [old_url, new_url] = [&old, &new].map(|redis| format!("{}/0", redis.url()));
    import(&gramme, &[&old_url], 0);
    let report = import(&gramme, &[&new_url], 1);
    assert_eq!((keys(&report["kept_keys"]), keys(&report["extra_keys"])), (vec!["changed"], vec!["deleted"]));
    import(&gramme, &[&new_url, "--from", &old.url()], 0);
    assert_eq!(connect(&gramme, 0).call("MGET changed deleted"), json!(["new", null]));
}
