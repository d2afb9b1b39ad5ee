//! Tests of pub/sub, with clients at any nodes.

use crate::cluster::{Cluster, ClusterConfig, ONE, THREE};
use crate::resp::transcript;
use gramme_testing::{Redis, until};

#[test]
fn subscribers_at_all_nodes_hear_what_a_client_publishes() {
    let cluster = Cluster::start(&THREE);
    let mut clients: Vec<Redis> = (0..4).map(|client| Redis::connect(cluster.resp(client % 3))).collect();
    let [publisher, second, third, sharded] = &mut clients[..] else { unreachable!() };
    assert!(third.call("HELLO 3").contains("proto :3"));
    transcript(second, &[("SUBSCRIBE news weather", "[subscribe news :1]")]);
    assert_eq!(second.read_reply(), "[subscribe weather :2]");
    transcript(third, &[("SUBSCRIBE news", "[subscribe news :1]"), ("PSUBSCRIBE n*", "[psubscribe n* :2]")]);
    transcript(sharded, &[("SSUBSCRIBE news", "[ssubscribe news :1]")]);

    transcript(
        publisher,
        &[
            ("PUBSUB NUMSUB news weather none", "[news :2 weather :1 none :0]"),
            ("PUBSUB CHANNELS", "[news weather]"),
            ("PUBSUB CHANNELS w*", "[weather]"),
            ("PUBSUB NUMPAT", ":1"),
            ("PUBSUB SHARDNUMSUB news", "[news :1]"),
        ],
    );

    for number in 0..200 {
        publisher.call(&format!("PUBLISH news {number}"));
    }
    for number in 0..200 {
        assert_eq!(second.read_reply(), format!("[message news {number}]"));
        assert_eq!(third.read_reply(), format!("[message news {number}]"));
        assert_eq!(third.read_reply(), format!("[pmessage n* news {number}]"));
    }
    publisher.call("SPUBLISH news hello");
    assert_eq!(sharded.read_reply(), "[smessage news hello]");
    transcript(third, &[("SET k v", "+OK"), ("GET k", "v"), ("UNSUBSCRIBE", "[unsubscribe news :1]")]);
    until(|| publisher.call("PUBLISH news again") == ":2").unwrap();
}

#[test]
fn a_subscriber_is_told_as_redis_tells() {
    let cluster = Cluster::start(&ONE);
    let (mut redis, mut other) = (Redis::connect(cluster.resp(0)), Redis::connect(cluster.resp(0)));
    transcript(
        &mut redis,
        &[
            ("PUBLISH news nobody", ":0"),
            ("SUBSCRIBE news", "[subscribe news :1]"),
            ("SUBSCRIBE news", "[subscribe news :1]"),
            (
                "GET k",
                "-ERR Can't execute 'get': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
            ),
            ("PING", "[pong ]"),
        ],
    );
    assert!(other.call("CLIENT LIST TYPE pubsub").contains(" sub=1 psub=0 ssub=0 "));
    transcript(
        &mut other,
        &[
            ("MULTI", "+OK"),
            ("SET result 1", "+QUEUED"),
            ("PUBLISH news done", "+QUEUED"),
            ("EXEC", "[+OK :1]"),
            ("MULTI", "+OK"),
            ("SUBSCRIBE news", "-ERR Command not allowed inside a transaction"),
            ("DISCARD", "+OK"),
            ("MULTI", "+OK"),
            ("UNSUBSCRIBE news", "+QUEUED"),
            ("GET result", "+QUEUED"),
            ("EXEC", "[[unsubscribe news :0] 1]"),
        ],
    );
    assert_eq!(redis.read_reply(), "[message news done]");
    assert!(other.call("PUBLISH +switch-master x").starts_with("-ERR this channel is reserved for "));
    other.call("PUBLISH news last");
    assert_eq!(redis.call("UNSUBSCRIBE news"), "[message news last]");
    assert_eq!(redis.read_reply(), "[unsubscribe news :0]");
    transcript(&mut redis, &[("GET result", "1"), ("PUBSUB CHANNELS", "[]")]);
    drop(redis);
}

#[test]
fn a_subscriber_that_stops_reading_is_disconnected_and_others_miss_nothing() {
    let cluster = Cluster::start(&ONE);
    let connect = || Redis::connect(cluster.resp(0));
    let (mut publisher, mut reader, mut idler) = (connect(), connect(), connect());
    for subscriber in [&mut reader, &mut idler] {
        transcript(subscriber, &[("SUBSCRIBE news", "[subscribe news :1]")]);
    }
    let message = "x".repeat(1 << 20);
    let mut published = 0;
    until(|| {
        published += 1;
        let clients = publisher.call(&format!("PUBLISH news {message}"));
        assert_eq!(reader.read_reply().len(), message.len() + "[message news ]".len());
        clients == ":1"
    })
    .unwrap();
    // The kernel's socket buffers absorb some of the messages.
    assert!((32..100).contains(&published), "{published} MiB");
    let metrics = cluster.get(0, "/metrics").text();
    let counted = metrics.lines().filter(|line| line.contains("event=\"messages_unread\""));
    assert_eq!(counted.filter(|line| line.ends_with(" 1")).count(), 1, "{metrics}");
}

#[test]
fn messages_go_on_while_a_node_is_down() {
    let mut cluster = Cluster::start(&THREE);
    let (mut publisher, mut second) = (Redis::connect(cluster.resp(0)), Redis::connect(cluster.resp(1)));
    let mut third = Redis::connect(cluster.resp(2));
    transcript(&mut second, &[("SUBSCRIBE news", "[subscribe news :1]")]);
    transcript(&mut third, &[("SUBSCRIBE news", "[subscribe news :1]")]);
    until(|| publisher.call("PUBSUB NUMSUB news") == "[news :2]").unwrap();
    cluster.stop(2);
    until(|| publisher.call("PUBSUB NUMSUB news") == "[news :1]").unwrap();
    publisher.call("PUBLISH news hello");
    assert_eq!(second.read_reply(), "[message news hello]");
    cluster.restart(2);
    cluster.wait_connected(&[0, 1, 2]);
    let mut third = Redis::connect(cluster.resp(2));
    until(|| third.call("PING") == "+PONG").unwrap();
    transcript(&mut third, &[("SUBSCRIBE news", "[subscribe news :1]")]);
    until(|| publisher.call("PUBSUB NUMSUB news") == "[news :2]").unwrap();
    publisher.call("PUBLISH news back");
    assert_eq!(third.read_reply(), "[message news back]");
}

/// Runs a command, and returns how many messages its node has sent to other nodes meanwhile.
pub(crate) fn relayed_by(cluster: &Cluster, node: usize, client: &mut Redis, command: &str) -> u64 {
    let relayed = || -> u64 {
        let metrics = cluster.get(node, "/metrics").text();
        let shards = metrics.lines().filter(|line| line.starts_with("gramme_pubsub_relayed_total{"));
        shards.map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap()).sum()
    };
    let before = relayed();
    let reply = client.call(command);
    assert!(reply.starts_with(':'), "{command}: {reply}");
    relayed() - before
}

#[test]
fn a_message_goes_only_to_nodes_that_have_a_subscriber() {
    let cluster = Cluster::start(&ClusterConfig { shards: &[1], ..THREE });
    let [mut publisher, mut second, mut third] = [0, 1, 2].map(|node| Redis::connect(cluster.resp(node)));
    let mut relayed = |command: &str| relayed_by(&cluster, 0, &mut publisher, command);
    assert_eq!(relayed("PUBLISH news first"), 2, "the peers' interests are not known yet");
    until(|| relayed("PUBLISH news unheard") == 0).unwrap();

    transcript(&mut second, &[("SUBSCRIBE news", "[subscribe news :1]")]);
    transcript(&mut third, &[("PSUBSCRIBE ne*", "[psubscribe ne* :1]")]);
    transcript(&mut third, &[("SSUBSCRIBE orders", "[ssubscribe orders :1]")]);
    let commands =
        ["PUBLISH weather 1", "PUBLISH news 2", "PUBLISH next 3", "SPUBLISH next 4", "SPUBLISH orders 5"];
    assert_eq!(commands.map(&mut relayed), [0, 2, 1, 0, 1]);
    assert_eq!(second.read_reply(), "[message news 2]");
    for message in ["[pmessage ne* news 2]", "[pmessage ne* next 3]", "[smessage orders 5]"] {
        assert_eq!(third.read_reply(), message);
    }
}

#[test]
fn a_confirmed_subscription_misses_no_message() {
    let mut cluster = Cluster::start(&ClusterConfig { shards: &[1, 2, 3], ..THREE });
    subscribe_and_publish_at_once(&cluster, "before");
    cluster.stop(1);
    cluster.restart(1);
    cluster.wait_connected(&[0, 1, 2]);
    subscribe_and_publish_at_once(&cluster, "after");
}

/// Clients of all nodes subscribe to new channels concurrently. After each confirmation, clients of the other nodes publish.
fn subscribe_and_publish_at_once(cluster: &Cluster, prefix: &str) {
    let doors = [0, 1, 2].map(|node| cluster.resp(node));
    let run = |client: usize| {
        let [mut subscriber, mut direct, mut scripted] =
            [0, 1, 2].map(|next| Redis::connect(doors[(client + next) % 3]));
        until(|| scripted.call("PING") == "+PONG").unwrap();
        for round in 0..30 {
            let channel = format!("{prefix}{client}:{round}:");
            let (kind, name, publish, heard) = match round % 3 {
                0 => ("subscribe", channel.clone(), "PUBLISH", "message".to_owned()),
                1 => ("psubscribe", format!("{channel}*"), "PUBLISH", format!("pmessage {channel}*")),
                _ => ("ssubscribe", channel.clone(), "SPUBLISH", "smessage".to_owned()),
            };
            assert!(subscriber.call(&format!("{kind} {name}")).starts_with(&format!("[{kind} {name} :")));
            direct.call(&format!("{publish} {channel} direct"));
            assert_eq!(subscriber.read_reply(), format!("[{heard} {channel} direct]"));
            scripted.call(&format!("EVAL return(redis.call('{publish}',ARGV[1],'script')) 0 {channel}"));
            assert_eq!(subscriber.read_reply(), format!("[{heard} {channel} script]"));
        }
    };
    std::thread::scope(|scope| {
        for client in 0..6 {
            scope.spawn(move || run(client));
        }
    });
}

#[test]
fn publish_in_a_script_counts_the_subscribers_of_all_nodes() {
    let cluster = Cluster::start(&THREE);
    let mut subscribers = [0, 1, 2].map(|node| Redis::connect(cluster.resp(node)));
    subscribers.iter_mut().for_each(|subscriber| _ = subscriber.call("SUBSCRIBE news"));
    let script = "return redis.call('publish', 'news', redis.call('incr', KEYS[1]))";
    for node in 0..3 {
        assert_eq!(Redis::connect(cluster.resp(node)).call_words(&["EVAL", script, "1", "n"]), ":3");
        for subscriber in &mut subscribers {
            assert_eq!(subscriber.read_reply(), format!("[message news {}]", node + 1));
        }
    }
}
