//! Tests of Redis clients with heavy demands: each gets its replies, or an error and a closed connection.

use crate::cluster::{Cluster, ONE, THREE};
use crate::resp::transcript;
use gramme_testing::{Redis, until};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

#[test]
fn a_client_may_write_a_whole_pipeline_before_it_reads() {
    let cluster = Cluster::start(&ONE);
    let text = "x".repeat(1000);
    let (command, reply) = (format!("ECHO {text}\r\n"), format!("$1000\r\n{text}\r\n"));
    // More commands and replies than the node buffers, and more than fit in the sockets.
    let count = 30_000;
    let mut socket = TcpStream::connect(cluster.resp(0)).unwrap();
    socket.set_write_timeout(Some(Duration::from_secs(60))).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    socket.write_all(command.repeat(count).as_bytes()).expect("the node takes the commands meanwhile");
    socket.shutdown(Shutdown::Write).unwrap();
    let mut replies = String::new();
    socket.read_to_string(&mut replies).unwrap();
    assert!(replies == reply.repeat(count), "{} bytes of {}", replies.len(), count * reply.len());
}

#[test]
fn a_value_that_no_bucket_takes_is_refused_with_a_sentence() {
    let cluster = Cluster::start(&ONE);
    let value = vec![b'x'; 40 << 20];
    let mut redis = Redis::connect(cluster.resp(0));
    let refused = redis.call_raw(&[b"SET", b"k", &value]);
    assert_eq!(
        refused,
        "-ERR the command has an argument of 41943040 bytes, but a value may have at most 16777216: nothing was written"
    );
    assert_eq!(redis.read_reply(), "(closed)");
}

#[test]
fn many_clients_choose_a_new_database_at_once() {
    let cluster = Cluster::start(&ONE);
    let mut clients: Vec<Redis> = (0..600).map(|_| Redis::connect(cluster.resp(0))).collect();
    clients.iter_mut().for_each(|client| client.send(b"SELECT 9\r\n"));
    for (number, client) in clients.iter_mut().enumerate() {
        assert_eq!(client.read_reply(), "+OK", "client {number}");
        assert_eq!(client.call(&format!("SET u:{number} x")), "+OK");
    }
    assert_eq!(clients[0].call("DBSIZE"), ":600");
    assert_eq!(clients[0].call("SELECT 0"), "+OK");
    assert_eq!(clients[0].call("DBSIZE"), ":0", "nothing has gone to the database that they had before");
}

#[test]
fn a_database_that_cannot_be_opened_yet_takes_its_writes_later_and_no_other_does() {
    let mut cluster = Cluster::start(&THREE);
    let mut redis = Redis::connect(cluster.resp(0));
    until(|| redis.call("PING") == "+PONG").unwrap();
    [1, 2].into_iter().for_each(|node| cluster.stop(node));
    assert_eq!(redis.call("SELECT 7"), "+OK", "the client goes on, whatever it makes of an error");
    let refused = redis.call("SET k v");
    assert!(refused.starts_with("-TRYAGAIN "), "{refused}");
    transcript(&mut redis, &[("MULTI", "+OK"), ("SET k v", "+QUEUED")]);
    let refused = redis.call("EXEC");
    assert!(refused.starts_with("-TRYAGAIN "), "{refused}");
    assert_eq!(redis.call("EXEC"), "-ERR EXEC without MULTI");
    [1, 2].into_iter().for_each(|node| cluster.restart(node));
    until(|| redis.call("SET k v") == "+OK").unwrap();
    transcript(&mut redis, &[("GET k", "v"), ("SELECT 0", "+OK"), ("GET k", "(nil)")]);
}

#[test]
fn a_pattern_longer_than_any_key_needs_is_refused() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    let long = [b"*[", &[b'a'; 1 << 20][..], b"]"].concat();
    let expected = "-ERR the pattern has 1048579 bytes: at most 65536 are allowed";
    for command in [&[b"KEYS", &long[..]][..], &[b"SCAN", b"0", b"MATCH", &long], &[b"CONFIG", b"GET", &long]]
    {
        assert_eq!(redis.call_raw(command), expected);
    }
}

#[test]
fn a_database_whose_bucket_was_taken_meanwhile_is_closed_to_every_command_with_keys() {
    let mut cluster = Cluster::start(&THREE);
    let mut redis = Redis::connect(cluster.resp(0));
    until(|| redis.call("PING") == "+PONG").unwrap();
    [1, 2].into_iter().for_each(|node| cluster.stop(node));
    assert_eq!(redis.call("SELECT 7"), "+OK");
    [1, 2].into_iter().for_each(|node| cluster.restart(node));
    until(|| cluster.put(0, "/v1/kv/redis-db-7/k", b"a").status == 204).unwrap();
    let is_closed = |reply: &str| reply.contains("which is in use and keeps siblings");
    until(|| is_closed(&redis.call("GET k"))).unwrap();
    let replies = ["GETBIT k 0", "MEMORY USAGE k"].map(|command| redis.call(command));
    assert!(replies.iter().all(|reply| is_closed(reply)), "{replies:?}");
}
