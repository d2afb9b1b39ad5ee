//! Keyspace notifications. `scripts/beside-redis.py` compares the events of all commands with those of Redis.

use super::{call, race, stop_and_wait};
use crate::cluster::{Cluster, ClusterConfig, ONE, THREE};
use gramme_testing::{Redis, until};
use std::collections::BTreeMap;

/// A client that has subscribed to all `__keyevent` channels.
struct Subscriber(Redis);

impl Subscriber {
    fn at(cluster: &Cluster, node: usize) -> Subscriber {
        let mut redis = Redis::connect(cluster.resp(node));
        assert_eq!(redis.call("PSUBSCRIBE __keyevent@*"), "[psubscribe __keyevent@* :1]");
        Subscriber(redis)
    }

    /// Returns the next key and event. A key outside database 0 is prefixed with its database number.
    fn next(&mut self) -> (String, String) {
        let message = self.0.read_reply();
        let rest =
            message.strip_prefix("[pmessage __keyevent@* __keyevent@").unwrap_or_else(|| panic!("{message}"));
        let (database, rest) = rest.trim_end_matches(']').split_once("__:").unwrap();
        let (event, key) = rest.split_once(' ').unwrap();
        (if database == "0" { key.into() } else { format!("{database}/{key}") }, event.into())
    }

    /// Reads and checks the expected events, given as `key: event event; key: event` and sorted by key.
    #[track_caller]
    fn expect(&mut self, expected: &str) {
        let mut by_key: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for _ in expected.split(' ').filter(|word| !word.ends_with(':')) {
            let (key, event) = self.next();
            by_key.entry(key).or_default().push(event);
        }
        let found: Vec<String> =
            by_key.iter().map(|(key, events)| format!("{key}: {}", events.join(" "))).collect();
        assert_eq!(found.join("; "), expected);
    }

    /// Checks that no more events are pending, by waiting for a sentinel key that expires a few timer ticks from now.
    #[track_caller]
    fn expect_no_more(&mut self, client: &mut Redis) {
        call(client, "SET last 1 PX 400");
        loop {
            let (key, event) = self.next();
            assert_eq!(key, "last", "{event}");
            if event == "expired" {
                return;
            }
        }
    }
}

fn start(shape: &ClusterConfig, flags: &str) -> (Cluster, [Redis; 3]) {
    let cluster = Cluster::start(shape);
    cluster.wait_connected(&Vec::from_iter(0..shape.nodes));
    let mut clients = [0, 1, 2].map(|node| Redis::connect(cluster.resp(node % shape.nodes)));
    assert_eq!(call(&mut clients[0], &format!("CONFIG SET notify-keyspace-events {flags}")), "+OK");
    (cluster, clients)
}

/// Returns `key: events` for 20 keys with this prefix, whose primaries are spread over all nodes.
fn for_many(prefix: &str, events: &str) -> String {
    (10..30).map(|number| format!("{prefix}{number}: {events}")).collect::<Vec<_>>().join("; ")
}

fn call_for_many(clients: &mut [Redis], command: &str) {
    for number in 10..30 {
        let reply = call(&mut clients[number % clients.len()], &command.replace('#', &number.to_string()));
        assert!(!reply.starts_with('-'), "{command}: {reply}");
    }
}

#[test]
pub(crate) fn each_write_sends_its_events_once_whichever_node_it_comes_to() {
    let (cluster, mut clients) = start(&THREE, "EAnm");
    let mut subscriber = Subscriber::at(&cluster, 2);
    let steps = [
        ("SET a 1", "a: new set"),
        ("SET a 2 EX 100", "a: set expire"),
        ("SET a 3 NX; PERSIST a; PERSIST a; INCR a", "a: persist incrby"),
        ("GET none", "none: keymiss"),
        ("MSET a 1 b 2 b 3", "a: set; b: new set set"),
        ("RENAME b c", "b: rename_from; c: new rename_to"),
        ("DEL a b c c", "a: del; c: del"),
        (
            "MULTI; RPUSH l x; LTRIM l 0 5; LMOVE l m LEFT RIGHT; EXEC",
            "l: new rpush ltrim lpop del; m: new rpush",
        ),
        ("BRPOP m 0", "m: rpop del"),
        ("SETBIT i 1 0; SETBIT i 2 0; BITFIELD i SET u4 0 0; SETBIT i 2 1", "i: new setbit setbit"),
        ("SADD s x; SADD s x; ZADD z 1 x; ZADD z 1 x; ZADD z INCR 1 x", "s: new sadd; z: new zadd zincr"),
        (r#"EVAL "redis.call('hset','h','f',1) redis.call('pexpire','h',-1)" 0"#, "h: new hset del"),
        // This script is aborted at a key that is too long, and changes nothing.
        (r#"EVAL "redis.call('del','s') redis.call('set',string.rep('k',2000),1)" 0; SPOP s"#, "s: spop del"),
        ("WATCH z; ZREM z x; MULTI; SET never 1; EXEC", "z: zrem del"),
        ("SELECT 3; SET a 1; FLUSHDB; SELECT 0", "3/a: new set"),
    ];
    for (step, (commands, events)) in steps.into_iter().enumerate() {
        call(&mut clients[step % 3], commands);
        subscriber.expect(events);
    }
    cluster.put(0, "/v1/kv/default/web", b"1").is(204);
    cluster.put(0, "/v1/kv/carts/web", b"1").is(204);
    subscriber.expect("web: new set");
    cluster.request(1, "DELETE", "/v1/kv/default/web", &[], b"").is(204);
    subscriber.expect("web: del");
    subscriber.expect_no_more(&mut clients[0]);
}

#[test]
fn the_events_of_a_key_come_in_the_order_of_its_writes() {
    let (cluster, mut clients) = start(&THREE, "EAn");
    let mut subscribers = [0, 1].map(|node| Subscriber::at(&cluster, node));
    let mut deleted = 0;
    for round in 0..60 {
        let delete = format!("DEL other{round} k");
        let script = format!(r#"EVAL "return redis.call('append','k','x')" 1 queue{round}"#);
        deleted += usize::from(race(&mut clients, ["SET k 1", &delete, &script])[1] == ":1");
        clients.rotate_left(1);
    }
    for subscriber in &mut subscribers {
        let (mut exists, mut writes) = (false, 0);
        while writes < 120 + deleted {
            let (_, event) = subscriber.next();
            assert_eq!(exists, event != "new", "{event} after {writes} writes");
            (exists, writes) = (event != "del", writes + usize::from(event != "new"));
        }
    }
    subscribers[0].expect_no_more(&mut clients[0]);
}

#[test]
pub(crate) fn expired_comes_once_for_keys_that_nobody_touches_and_not_for_extended_ones() {
    let (cluster, mut clients) = start(&THREE, "Ex");
    let mut subscriber = Subscriber::at(&cluster, 1);
    call_for_many(
        &mut clients,
        "MULTI; SET kept# 1 PX 300; PERSIST kept#; SET gone# 1 PX 300; DEL gone#; EXEC",
    );
    call_for_many(&mut clients, "SET a# 1 PX 100");
    call_for_many(&mut clients, "MULTI; HSET b# f 1; PEXPIRE b# 100; INCR c#; PEXPIRE c# 100; EXEC");
    subscriber.expect(&["a", "b", "c"].map(|prefix| for_many(prefix, "expired")).join("; "));

    // The tombstones' entries are still in the expiry list on disk, and these keys get no new ones.
    let set_and_extend = |&number: &usize| {
        assert_eq!(call(&mut clients[number % 3], &format!("SET a{number} 1 PX 2000")), "+OK");
        call(&mut clients[0], &format!("PEXPIRE a{number} 100000")) == ":1"
    };
    let extended: Vec<usize> = (10..30).filter(set_and_extend).collect();
    call(&mut clients[1], "SET later 1 PX 2500");
    let mut expired = std::iter::repeat_with(|| subscriber.next().0).take_while(|key| key != "later");
    assert_eq!(expired.find(|key| extended.iter().any(|number| *key == format!("a{number}"))), None);
    assert!(!extended.is_empty());
}

#[test]
fn a_write_over_an_expired_value_sends_expired_first() {
    let (cluster, mut clients) = start(&THREE, "Ex$");
    let mut subscriber = Subscriber::at(&cluster, 0);
    for write in ["SET k 2", "SETNX k 2", "GETSET k 2"] {
        call(&mut clients[0], "SET k 1 PX 5");
        until(|| call(&mut clients[1], "EXISTS k") == ":0").unwrap();
        call(&mut clients[2], write);
        subscriber.expect("k: set expired set");
    }
    subscriber.expect_no_more(&mut clients[0]);
}

#[test]
fn expired_comes_with_a_node_down_and_the_setting_survives_restarts() {
    let (mut cluster, mut clients) = start(&ClusterConfig { engine: "fjall", ..THREE }, "Ex");
    let mut subscriber = Subscriber::at(&cluster, 2);
    call_for_many(&mut clients, "SET a# 1 EX 1000");
    stop_and_wait(&mut cluster, 0);
    call_for_many(&mut clients[1..], "PEXPIRE a# 200");
    subscriber.expect(&for_many("a", "expired"));

    // The node restarts with its old values, and sends no events for them.
    call_for_many(&mut clients[1..], "SET b# 1 PX 2000");
    cluster.restart(0);
    subscriber.expect(&for_many("b", "expired"));
    subscriber.expect_no_more(&mut clients[1]);

    (0..3).for_each(|node| cluster.stop(node));
    cluster.restart(0);
    let mut redis = Redis::connect(cluster.resp(0));
    assert_eq!(redis.call("CONFIG GET notify-keyspace-events"), "[notify-keyspace-events xE]");
}

#[test]
fn a_node_that_asks_to_join_learns_the_setting() {
    let (mut cluster, _clients) = start(&THREE, "KEA");
    let joiner = cluster.add(cluster.non_member(7, &[1]));
    // Its Redis port takes no clients yet.
    let setting = || cluster.request(joiner, "POST", "/v1/redis", &[], b"CONFIG GET notify-*").is(200).text();
    until(|| setting().contains("AKE")).unwrap();
}

#[test]
fn switching_on_sends_no_event_for_a_key_that_has_expired() {
    let (cluster, mut clients) = start(&ONE, "\"\"");
    let mut subscriber = Subscriber::at(&cluster, 0);
    call(&mut clients[0], "SET old 1 PX 1");
    until(|| call(&mut clients[0], "EXISTS old") == ":0").unwrap();
    assert!(call(&mut clients[0], "CONFIG SET notify-keyspace-events EQ").contains("Invalid event class"));
    assert_eq!(call(&mut clients[0], "CONFIG SET notify-keyspace-events Ex"), "+OK");
    subscriber.expect_no_more(&mut clients[0]);
}

/// Regression test: each flushed key used to get a `del`.
#[test]
fn a_flush_in_a_transaction_or_script_sends_no_events() {
    let (cluster, [mut client, ..]) = start(&ONE, "EA");
    let mut subscriber = Subscriber::at(&cluster, 0);
    call(&mut client, "SET a 1; MULTI; FLUSHDB; SET b 1; EXEC");
    assert_eq!(call(&mut client, "EVAL \"return redis.call('flushdb')\" 0"), "+OK");
    subscriber.expect("a: set; b: set");
    subscriber.expect_no_more(&mut client);
}
