//! Tests of client-side caching: CLIENT TRACKING and its modes.

use crate::cluster::{Cluster, ONE, THREE};
use crate::resp::transcript;
use crate::users::add;
use gramme_testing::{Redis, until};
use std::collections::BTreeMap;

/// A client that caches replies until the server invalidates their keys.
struct Cache {
    redis: Redis,
    replies: BTreeMap<String, String>,
    flushes: usize,
}

impl Cache {
    fn connect(cluster: &Cluster, node: usize) -> Cache {
        Cache { redis: tracking(cluster, node, ""), replies: BTreeMap::new(), flushes: 0 }
    }

    fn call(&mut self, command: &str) -> String {
        let mut reply = self.redis.call(command);
        while let Some(keys) = reply.strip_prefix("[invalidate ") {
            if self.replies.remove(keys.trim_matches(['[', ']'])).is_none() && keys == "(nil)]" {
                self.replies.clear();
                self.flushes += 1;
            }
            reply = self.redis.read_reply();
        }
        reply
    }

    /// Waits until a read, whose key is its second word, gives this reply from the cache.
    #[track_caller]
    fn wait_for(&mut self, read: &str, expected: &str) {
        let key = read.split(' ').nth(1).unwrap();
        let is_cached = || {
            assert_eq!(self.call("PING"), "+PONG");
            let Some(reply) = self.replies.get(key) else {
                let reply = self.call(read);
                self.replies.insert(key.to_owned(), reply);
                return false;
            };
            reply == expected
        };
        assert!(until(is_cached).is_ok(), "{read} stays {:?}", self.replies.get(key));
    }
}

fn tracking(cluster: &Cluster, node: usize, options: &str) -> Redis {
    let mut redis = Redis::connect(cluster.resp(node));
    redis.call("HELLO 3");
    assert_eq!(redis.call(format!("CLIENT TRACKING ON {options}").trim_end()), "+OK");
    redis
}

/// Returns the messages up to the invalidation of a key.
fn messages_before(redis: &mut Redis, key: &str) -> Vec<String> {
    let messages =
        std::iter::repeat_with(|| redis.read_reply()).inspect(|message| assert_ne!(message, "(closed)"));
    messages.take_while(|message| *message != format!("[invalidate [{key}]]")).collect()
}

#[test]
pub(crate) fn a_cache_follows_every_kind_of_change_at_any_node() {
    let cluster = Cluster::start(&THREE);
    let (mut cache, mut writer) = (Cache::connect(&cluster, 0), Redis::connect(cluster.resp(1)));
    let members: String = (0..3000).map(|member| format!(" m{member}")).collect();
    cache.wait_for("GET k", "(nil)");
    cache.wait_for("HGETALL h", "[]");
    cache.wait_for("SCARD s", ":0");
    for (write, read, reply) in [
        ("SET k 1", "GET k", "1"),
        ("INCR k", "GET k", "2"),
        ("EVAL return(redis.call('append',KEYS[1],0)) 1 k", "GET k", "20"),
        ("DEL k", "GET k", "(nil)"),
        ("HSET h a 1 b 2", "HGETALL h", "[a 1 b 2]"),
        ("HPEXPIRE h 300 FIELDS 1 a", "HGETALL h", "[b 2]"),
        ("PEXPIRE h 300", "HGETALL h", "[]"),
        (&format!("SADD s{members}"), "SCARD s", ":3000"),
        ("SREM s m7", "SCARD s", ":2999"),
        ("FLUSHDB", "SCARD s", ":0"),
    ] {
        assert!(!writer.call(write).starts_with('-'), "{write}");
        cache.wait_for(read, reply);
    }
    cache.wait_for("GET k", "(nil)");
    cluster.put(2, "/v1/kv/default/k", b"http").is(204);
    cache.wait_for("GET k", "http");
    assert_eq!(cache.call("SET k own"), "+OK");
    cache.wait_for("GET k", "own");
}

#[test]
fn a_cache_drops_everything_when_a_node_goes_or_returns_and_follows_the_rest() {
    let mut cluster = Cluster::start(&THREE);
    let (mut cache, mut writer) = (Cache::connect(&cluster, 0), Redis::connect(cluster.resp(1)));
    for (step, value) in [(Cluster::stop as fn(&mut Cluster, usize), "without"), (Cluster::restart, "with")] {
        let flushes = cache.flushes;
        step(&mut cluster, 2);
        until(|| cache.call("PING") == "+PONG" && cache.flushes > flushes).unwrap();
        cache.wait_for(&format!("GET {value}"), "(nil)");
        until(|| writer.call(&format!("SET {value} 1")) == "+OK").unwrap();
        cache.wait_for(&format!("GET {value}"), "1");
    }
}

#[test]
fn each_mode_tracks_only_its_keys() {
    let cluster = Cluster::start(&ONE);
    let mut writer = Redis::connect(cluster.resp(0));
    for (round, (options, commands)) in [
        ("OPTIN", &["GET a#", "CLIENT CACHING YES", "GET b#"][..]),
        ("OPTIN", &["CLIENT CACHING YES", "MULTI", "GET c#", "GET b#", "EXEC", "GET a#"]),
        ("OPTOUT", &["CLIENT CACHING NO", "GET a#", "GET b#"]),
        ("BCAST PREFIX b4 PREFIX x", &["GET a#"]),
        ("NOLOOP", &["GET own#", "SET own# 1", "GET b#"]),
        ("", &["GET a#", "CLIENT TRACKING OFF", "CLIENT TRACKING ON BCAST PREFIX b6"]),
    ]
    .into_iter()
    .enumerate()
    {
        let (mut redis, round) = (tracking(&cluster, 0, options), (round + 1).to_string());
        for command in commands {
            assert!(!redis.call(&command.replace('#', &round)).starts_with(['-']), "{command}");
        }
        ["a", "b"].iter().for_each(|key| _ = writer.call(&format!("SET {key}{round} 1")));
        assert_eq!(messages_before(&mut redis, &format!("b{round}")), [""; 0], "{options}");
    }
}

#[test]
fn a_resp2_client_gets_invalidations_on_another_connection() {
    let cluster = Cluster::start(&THREE);
    let [mut listener, mut reader, mut writer] = [0, 0, 1].map(|node| Redis::connect(cluster.resp(node)));
    let id = listener.call("CLIENT ID");
    listener.call("SUBSCRIBE __redis__:invalidate");
    transcript(
        &mut reader,
        &[
            ("CLIENT TRACKING ON REDIRECT 999999", "-ERR The client ID you want redirect to does not exist"),
            ("CLIENT TRACKING ON PREFIX a", "-ERR PREFIX option requires BCAST mode to be enabled"),
            ("CLIENT GETREDIR", ":-1"),
            (&format!("CLIENT TRACKING ON REDIRECT {}", &id[1..]), "+OK"),
            ("CLIENT TRACKINGINFO", &format!("[flags [on] redirect {id} prefixes []]")),
            ("GET k", "(nil)"),
        ],
    );
    writer.call("SET k 1");
    assert_eq!(listener.read_reply(), "[message __redis__:invalidate [k]]");
    assert_eq!(reader.call("GET k"), "1");
    writer.call("FLUSHALL");
    assert_eq!(listener.read_reply(), "[message __redis__:invalidate [k]]");
}

#[test]
fn a_broadcast_names_only_keys_that_the_user_may_read() {
    let cluster = Cluster::start(&ONE);
    let admin = add(&cluster, "", "ada", &["admin"]);
    let shop = add(&cluster, &admin, "shop", &["read:default/shop"]);
    let [mut reader, mut writer] = [0, 0].map(|node| Redis::connect(cluster.resp(node)));
    reader.call(&format!("HELLO 3 AUTH shop {shop}"));
    assert_eq!(reader.call("CLIENT TRACKING ON BCAST"), "+OK");
    transcript(
        &mut writer,
        &[(&format!("AUTH ada {admin}"), "+OK"), ("SET secret 1", "+OK"), ("SET shop1 1", "+OK")],
    );
    assert_eq!(messages_before(&mut reader, "shop1"), [""; 0]);
}

#[test]
fn a_key_that_a_script_reads_without_declaring_it_is_tracked() {
    let cluster = Cluster::start(&THREE);
    let (mut reader, mut writer) = (tracking(&cluster, 0, ""), Redis::connect(cluster.resp(1)));
    assert_eq!(writer.call("MSET pointer price price 5"), "+OK");
    let script = "redis.call('INCR', 'reads') return redis.call('GET', redis.call('GET', KEYS[1]))";
    let mut reply = reader.call_words(&["EVAL", script, "1", "pointer"]);
    while reply.starts_with("[invalidate ") {
        reply = reader.read_reply();
    }
    assert_eq!(reply, "5");
    transcript(&mut writer, &[("GET reads", "1"), ("SET price 6", "+OK")]);
    messages_before(&mut reader, "price");
}
