//! Clients that stall in the middle of a request must not affect other clients.

use crate::cluster::{Cluster, ONE};
use gramme_testing::{Redis, until};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};

/// `MANY` requests that each declare a length of `LARGE` add up to more than the node has memory for.
const MANY: usize = 17;
const LARGE: usize = 16 << 20;

fn stall_after(at: SocketAddr, prefix: &str) -> Vec<TcpStream> {
    let stalled = (0..MANY).map(|_| TcpStream::connect(at).unwrap());
    let begin = |mut socket: TcpStream| {
        socket.write_all(prefix.as_bytes()).unwrap();
        socket
    };
    stalled.map(begin).collect()
}

/// Returns the first line that any stalled client receives. A client that holds memory which another request is waiting for times out
/// early; the rest get their error only after the full stall timeout.
fn first_reply(stalled: &[TcpStream]) -> String {
    let mut answered = None;
    until(|| {
        answered = stalled.iter().find(|socket| {
            socket.set_nonblocking(true).unwrap();
            socket.peek(&mut [0]).is_ok()
        });
        answered.is_some()
    })
    .expect("one of them is in the way");
    let mut line = String::new();
    BufReader::new(answered.unwrap()).read_line(&mut line).unwrap();
    line
}

#[test]
fn uploads_that_stop_hold_up_no_write_and_are_answered() {
    let cluster = Cluster::start(&ONE);
    let prefix =
        format!("PUT /v1/kv/b/half HTTP/1.1\r\nhost: localhost\r\ncontent-length: {LARGE}\r\n\r\nhalf");
    let stalled = stall_after(cluster.http(0), &prefix);
    cluster.put(0, "/v1/kv/b/small", b"apples").is(204);
    cluster.put(0, "/v1/kv/b/large", &vec![b'x'; 1 << 20]).is(204);
    assert_eq!(first_reply(&stalled), "HTTP/1.1 408 Request Timeout\r\n");
    cluster.get(0, "/v1/kv/b/half").is(404);
}

/// Regression test: its connection held a lock on the server's phase, and the node never stopped.
#[test]
fn an_upload_that_stops_does_not_keep_a_node_from_stopping() {
    let mut cluster = Cluster::start(&ONE);
    let mut socket = TcpStream::connect(cluster.http(0)).unwrap();
    let head =
        "PUT /v1/kv/b/k HTTP/1.1\r\nhost: localhost\r\nexpect: 100-continue\r\ncontent-length: 9\r\n\r\n";
    socket.write_all(head.as_bytes()).unwrap();
    let mut lines = BufReader::new(socket).lines().map_while(Result::ok).filter(|line| !line.is_empty());
    assert_eq!(lines.next().unwrap(), "HTTP/1.1 100 Continue");
    cluster.stop(0);
    assert_eq!(lines.next(), None, "it has waited until the upload timed out");
}

#[test]
fn half_commands_hold_up_no_other_and_are_answered() {
    let cluster = Cluster::start(&ONE);
    let prefix = format!("*3\r\n$3\r\nSET\r\n$4\r\nhalf\r\n${LARGE}\r\nhalf");
    let stalled = stall_after(cluster.resp(0), &prefix);
    let mut redis = Redis::connect(cluster.resp(0));
    assert_eq!(redis.call("SET small apples"), "+OK");
    assert_eq!(redis.call_raw(&[b"SET", b"large", &vec![b'x'; 1 << 20]]), "+OK");
    let expected = "-ERR timed out waiting for the rest of the command, so the connection is closed\r\n";
    assert_eq!(first_reply(&stalled), expected);
    assert_eq!(redis.call("GET half"), "(nil)");
}
