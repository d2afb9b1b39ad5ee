//! Tests of Lua scripts and their limits.

mod bounds;
mod commands;
mod loaded;

use crate::cluster::{Cluster, ClusterConfig, ONE};
use crate::users::add;
use gramme_testing::{Redis, until};

fn call_args(redis: &mut Redis, words: &[&str]) -> String {
    redis.call_words(words)
}

const RELEASE: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";
const LIMIT: &str =
    "local n = redis.call('incr', KEYS[1]) if n == 1 then redis.call('pexpire', KEYS[1], 60000) end return n";

#[test]
pub(crate) fn scripts_run_as_one_command() {
    let cluster = Cluster::start(&ClusterConfig { flags: vec![("server.script_ms", "200".into())], ..ONE });
    let mut redis = Redis::connect(cluster.resp(0));
    let mut eval = |script: &str, args: &[&str]| call_args(&mut redis, &[&["EVAL", script], args].concat());
    assert_eq!(eval("return {1, 'a', false, {ok='FINE'}, 3.9, nil, 7}", &["0"]), "[:1 a (nil) +FINE :3]");
    assert_eq!(eval("return redis.call('set', KEYS[1], ARGV[1], 'nx')", &["1", "lock", "mine"]), "+OK");
    assert_eq!(eval(RELEASE, &["1", "lock", "other"]), ":0");
    assert_eq!(eval(RELEASE, &["1", "lock", "mine"]), ":1");
    assert_eq!(eval(LIMIT, &["1", "ann"]), ":1");
    assert_eq!(eval(LIMIT, &["1", "ann"]), ":2");
    assert_eq!(eval("return redis.call('pttl', KEYS[1]) > 50000", &["1", "ann"]), ":1");
    assert_eq!(
        eval("redis.call('set', 'no' .. 'where', 5) return redis.call('incr', 'nowhere')", &["0"]),
        ":6"
    );
    eval("return redis.call('mset', 'page:1', 1, 'page:2', 2)", &["0"]);
    let clear = "for _, key in ipairs(redis.call('keys', ARGV[1])) do redis.call('del', key) end return redis.call('keys', '*')";
    assert_eq!(eval(clear, &["0", "page:*"]).matches("page").count(), 0);
    for (script, expected) in [
        ("redis.call('set', 'late', 1) while true do pcall(error) end", "took more than 200 ms"),
        ("while true do xpcall(error, function() while true do end end) end", "took more than 200 ms"),
        ("local s = 'x' while true do s = s .. s end", "changed nothing"),
        ("return redis.call('incr', 'text')", "value is not an integer"),
        ("return redis.call('move', 'l', 1)", "does not support this command"),
        ("return nothing.at.all", "nonexistent global variable 'nothing'"),
        ("\x1bLua", "Error compiling script"),
    ] {
        eval("return redis.call('set', 'text', 'x')", &["0"]);
        let refused = eval(script, &["0"]);
        assert!(refused.starts_with("-ERR") && refused.contains(expected), "{script}: {refused}");
    }
    assert_eq!(
        eval("return redis.call('get', 'late')", &["0"]),
        "(nil)",
        "a script that is ended changes nothing"
    );
    let name = call_args(&mut redis, &["SCRIPT", "LOAD", "return ARGV[1] * 2"]);
    assert_eq!(call_args(&mut redis, &["EVALSHA", &name, "0", "21"]), ":42");
    assert_eq!(call_args(&mut redis, &["SCRIPT", "EXISTS", &name, "x"]), "[:1 :0]");
    assert_eq!(call_args(&mut redis, &["SCRIPT", "FLUSH"]), "+OK");
    assert!(call_args(&mut redis, &["EVALSHA", &name, "0", "21"]).starts_with("-NOSCRIPT"));
    assert!(
        call_args(&mut redis, &["EVAL_RO", "return redis.call('del', 'ann')", "0"]).contains("read-only")
    );
}

/// Otherwise a job that was popped before the failure would be lost.
#[test]
fn a_script_that_needs_what_gramme_lacks_changes_nothing() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    assert_eq!(call_args(&mut redis, &["RPUSH", "jobs", "a", "b"]), ":2");
    let after_pop = |rest: &str| format!("local job = redis.call('lpop', KEYS[1]) {rest}");
    for (rest, name) in [
        ("return pcall(function() return getfenv(1) end)", "support getfenv"),
        ("return pcall(redis.call, 'move', job, 1)", "MOVE"),
        ("return redis.pcall('object', 'freq', job)", "OBJECT FREQ"),
        ("return redis.pcall('copy', 'a', 'b', 'db', 1)", "option DB"),
        ("return redis.pcall('set', string.rep('k', 2000), job)", "1024"),
        ("return redis.pcall('set', 'k', job, 'ex', 1e12)", "8,900 years"),
        ("return string.rep(job, 2e7)", "16 MiB"),
    ] {
        let script = after_pop(rest);
        let alone = call_args(&mut redis, &["EVAL", &script, "1", "jobs"]);
        assert_eq!(call_args(&mut redis, &["MULTI"]), "+OK");
        call_args(&mut redis, &["EVAL", &script, "1", "jobs"]);
        call_args(&mut redis, &["LLEN", "jobs"]);
        let in_transaction = call_args(&mut redis, &["EXEC"]);
        assert!(alone.contains(name) && alone.contains("changed nothing"), "{rest}: {alone}");
        assert_eq!(in_transaction, format!("[{alone} :2]"));
    }
    for large in ["redis.pcall('set', 'k', large)", "redis.pcall('hset', 'h', 'f', large)"] {
        let script = after_pop(&format!("local large = ARGV[1] {large}"));
        let refused = call_args(&mut redis, &["EVAL", &script, "1", "jobs", &"x".repeat(1100 << 10)]);
        assert!(refused.starts_with("-ERR") && refused.contains("not_applied"), "{refused}");
    }
    assert_eq!(call_args(&mut redis, &["LRANGE", "jobs", "0", "-1"]), "[a b]");

    // As in Redis 7.2, a script can find out what a later release would have.
    let probes = "return {pcall(function() return os.clock() end) or 0, pcall(function() return server end) or 0, \
        redis.pcall('vadd', 'k').err and 0}";
    assert_eq!(call_args(&mut redis, &["EVAL", probes, "0"]), "[:0 :0 :0]");

    // As in Redis, other errors keep the earlier writes.
    for rest in ["error('no')", "redis.call('nonsense')"] {
        let failed = call_args(&mut redis, &["EVAL", &after_pop(rest), "1", "jobs"]);
        assert!(failed.starts_with("-ERR") && !failed.contains("changed nothing"), "{failed}");
    }
    assert_eq!(call_args(&mut redis, &["LLEN", "jobs"]), ":0");
}

#[test]
fn each_call_of_a_script_gets_other_random_numbers() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    for _ in 0..10 {
        assert_eq!(
            call_args(&mut redis, &["EVAL", "return redis.call('sadd', KEYS[1], math.random())", "1", "s"]),
            ":1"
        );
    }
}

#[test]
fn a_user_with_permissions_on_a_prefix_may_not_flush_scripts() {
    let cluster = Cluster::start(&ONE);
    let admin = add(&cluster, "", "ada", &["admin"]);
    let shop = add(&cluster, &admin, "shop", &["read:default/shop:", "write:default/shop:"]);
    let mut redis = Redis::connect(cluster.resp(0));
    until(|| redis.call(&format!("AUTH shop {shop}")) == "+OK").expect("the node knows the user");
    let name = call_args(&mut redis, &["SCRIPT", "LOAD", "return 1"]);
    assert!(redis.call("SCRIPT FLUSH").starts_with("-NOPERM"));
    assert_eq!(call_args(&mut redis, &["EVALSHA", &name, "0"]), ":1");
    assert_eq!(redis.call(&format!("AUTH ada {admin}")), "+OK");
    assert_eq!(redis.call("SCRIPT FLUSH"), "+OK");
}

/// Regression test: commands that read one key used to give up under contention.
#[test]
fn many_clients_change_one_key() {
    let cluster = Cluster::start(&ONE);
    let add = || {
        let mut redis = Redis::connect(cluster.resp(0));
        for _ in 0..20 {
            let reply = call_args(&mut redis, &["EVAL", LIMIT, "1", "busy"]);
            assert!(reply.starts_with(':'), "{reply}");
        }
    };
    std::thread::scope(|scope| (0..16).for_each(|_| _ = scope.spawn(add)));
    assert_eq!(Redis::connect(cluster.resp(0)).call("GET busy"), "320");
}

#[test]
fn hostile_scripts_end_within_their_bounds_while_the_node_serves_other_keys() {
    let cluster = Cluster::start(&ClusterConfig { flags: vec![("server.script_ms", "300".into())], ..ONE });
    let (mut hostile, mut other) = (Redis::connect(cluster.resp(0)), Redis::connect(cluster.resp(0)));
    for (script, expected, is_slow) in [
        ("while true do end", "took more than 300 ms", true),
        ("string.rep('a', 60):match(string.rep('a?', 60) .. 'b')", "took more than 300 ms", true),
        ("local t = {} for i = 1, 1e9 do t[i] = string.rep('x', 1e5) .. i end", "16 MiB", false),
        ("cjson.decode(string.rep('[', 1e5))", "too many nested", false),
        ("cjson.decode_max_depth(1e9) cjson.decode(string.rep('{\"a\":', 1e5))", "too many nested", false),
        ("cmsgpack.unpack(string.rep('\\145', 1e5))", "stack overflow", false),
    ] {
        let (reply, served) = std::thread::scope(|scope| {
            let running = scope.spawn(|| call_args(&mut hostile, &["EVAL", script, "1", "locked"]));
            let mut served = 0;
            while !running.is_finished() {
                assert_eq!(
                    call_args(&mut other, &["EVAL", "return redis.call('exists', KEYS[1])", "1", "free"]),
                    ":0"
                );
                served += 1;
            }
            (running.join().unwrap(), served)
        });
        assert!(reply.starts_with("-ERR") && reply.contains(expected), "{script}: {reply}");
        assert!(!is_slow || served > 10, "{script}: {served} commands ran meanwhile");
    }
}
