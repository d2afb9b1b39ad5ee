//! Tests of pub/sub, with clients at any nodes.

use crate::cluster::{Cluster, ONE, THREE, until};
use crate::resp::transcript;
use crate::wire::Redis;

#[test]
fn subscribers_at_all_nodes_hear_what_a_client_publishes() {
    let cluster = Cluster::start(&THREE);
    let mut clients: Vec<Redis> = (0..4).map(|client| Redis::connect(cluster.resp(client % 3))).collect();
    let [publisher, second, third, of_slot] = &mut clients[..] else { unreachable!() };
    assert!(third.ask("HELLO 3").contains("proto :3"));
    transcript(second, &[("SUBSCRIBE news weather", "[subscribe news :1]")]);
    assert_eq!(second.hear(), "[subscribe weather :2]");
    transcript(third, &[("SUBSCRIBE news", "[subscribe news :1]"), ("PSUBSCRIBE n*", "[psubscribe n* :2]")]);
    transcript(of_slot, &[("SSUBSCRIBE news", "[ssubscribe news :1]")]);

    // On an overloaded machine, a node may reply too late to be counted.
    until(|| publisher.ask("PUBSUB NUMSUB news weather none") == "[news :2 weather :1 none :0]").unwrap();
    until(|| publisher.ask("PUBSUB CHANNELS") == "[news weather]").unwrap();
    until(|| publisher.ask("PUBSUB CHANNELS w*") == "[weather]").unwrap();
    until(|| publisher.ask("PUBSUB NUMPAT") == ":1").unwrap();
    until(|| publisher.ask("PUBSUB SHARDNUMSUB news") == "[news :1]").unwrap();

    for number in 0..200 {
        publisher.ask(&format!("PUBLISH news {number}"));
    }
    for number in 0..200 {
        assert_eq!(second.hear(), format!("[message news {number}]"));
        assert_eq!(third.hear(), format!("[message news {number}]"));
        assert_eq!(third.hear(), format!("[pmessage n* news {number}]"));
    }
    publisher.ask("SPUBLISH news hello");
    assert_eq!(of_slot.hear(), "[smessage news hello]");
    transcript(third, &[("SET k v", "+OK"), ("GET k", "v"), ("UNSUBSCRIBE", "[unsubscribe news :1]")]);
    until(|| publisher.ask("PUBLISH news again") == ":2").unwrap();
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
    assert!(other.ask("CLIENT LIST TYPE pubsub").contains(" sub=1 psub=0 ssub=0 "));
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
    assert_eq!(redis.hear(), "[message news done]");
    assert!(
        other.ask("PUBLISH +switch-master x").starts_with("-ERR clients take messages of this channel for ")
    );
    other.ask("PUBLISH news last");
    assert_eq!(redis.ask("UNSUBSCRIBE news"), "[message news last]");
    assert_eq!(redis.hear(), "[unsubscribe news :0]");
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
        let clients = publisher.ask(&format!("PUBLISH news {message}"));
        assert_eq!(reader.hear().len(), message.len() + "[message news ]".len());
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
    until(|| publisher.ask("PUBSUB NUMSUB news") == "[news :2]").unwrap();
    cluster.stop(2);
    until(|| publisher.ask("PUBSUB NUMSUB news") == "[news :1]").unwrap();
    publisher.ask("PUBLISH news hello");
    assert_eq!(second.hear(), "[message news hello]");
    cluster.restart(2);
    cluster.wait_met(&[0, 1, 2]);
    let mut third = Redis::connect(cluster.resp(2));
    until(|| third.ask("PING") == "+PONG").unwrap();
    transcript(&mut third, &[("SUBSCRIBE news", "[subscribe news :1]")]);
    until(|| publisher.ask("PUBSUB NUMSUB news") == "[news :2]").unwrap();
    publisher.ask("PUBLISH news back");
    assert_eq!(third.hear(), "[message news back]");
}
