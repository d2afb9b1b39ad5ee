//! Tests of WAIT and WAITAOF.

use super::{call, send, stop_and_wait};
use crate::cluster::{Cluster, ClusterConfig, ONE, THREE};
use crate::resp::transcript;
use gramme_testing::{Redis, until};

const WRITES: [&str; 7] = [
    "SET a 1",
    "MSET b 1 c 2 d 3",
    "INCR n; RPUSH l x",
    "MULTI; HSET h f 1; SELECT 0; EXEC",
    r#"EVAL "redis.call('set','undeclared',1)" 0"#,
    "GRAMME.PUT k v BUCKET carts",
    "FLUSHDB",
];

#[test]
pub(crate) fn wait_counts_only_the_nodes_that_have_the_writes() {
    let mut cluster = Cluster::start(&ClusterConfig { engine: "fjall", ..THREE });
    let mut earlier = Redis::connect(cluster.resp(1));
    until(|| earlier.call("WAIT 0 0") == ":2").unwrap();
    for write in WRITES {
        assert_eq!(call(&mut earlier, &format!("{write}; WAIT 2 0")), ":2", "{write}");
    }

    stop_and_wait(&mut cluster, 0);
    assert_eq!(call(&mut earlier, "WAIT 2 0"), ":2", "all three have confirmed these writes");
    assert_eq!(Redis::connect(cluster.resp(1)).call("WAIT 2 10"), ":1");
    let mut clients = WRITES.map(|write| {
        let mut client = Redis::connect(cluster.resp(2));
        call(&mut client, write);
        assert_eq!(call(&mut client, "MULTI; WAIT 2 0; WAITAOF 1 2 0; EXEC"), "[:1 [:1 :1]]", "{write}");
        assert_eq!(call(&mut client, "WAIT 2 20"), ":1", "{write}");
        send(&mut client, "WAIT 2 0; PING");
        client
    });
    until(|| Redis::connect(cluster.resp(2)).call("INFO clients").contains("blocked_clients:7")).unwrap();

    cluster.restart(0);
    for client in &mut clients {
        assert_eq!([client.read_reply(), client.read_reply()], [":2", "+PONG"]);
    }
}

#[test]
fn waitaof_counts_a_buffered_write_once_it_is_on_disk() {
    let cluster = Cluster::start(&ClusterConfig { engine: "fjall", ..THREE });
    let mut redis = Redis::connect(cluster.resp(0));
    call(&mut redis, "GRAMME.PUT k v BUFFERED true W 2");
    assert_eq!(call(&mut redis, "MULTI; WAITAOF 1 1 0; EXEC"), "[[:0 :0]]");
    assert_ne!(call(&mut redis, "MULTI; WAIT 1 0; EXEC"), "[:0]");
    assert_eq!(call(&mut redis, "WAITAOF 1 2 0"), "[:1 :2]");
}

#[test]
fn wait_for_more_copies_than_there_are_ends_by_timeout_or_client_unblock() {
    let cluster = Cluster::start(&ONE);
    let (mut redis, mut admin) = (Redis::connect(cluster.resp(0)), Redis::connect(cluster.resp(0)));
    transcript(
        &mut redis,
        &[
            ("SET k v", "+OK"),
            ("WAIT -1 0", ":0"),
            ("WAIT 1 10", ":0"),
            ("WAIT 1 -1", "-ERR timeout is negative"),
            ("WAIT 1 9223372036854775807", "-ERR timeout is out of range"),
            ("WAITAOF 2 0 0", "-ERR value is out of range, value must between 0 and 1"),
            ("WAITAOF 1 0 0", "-ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled."),
            ("WAITAOF 0 0 0", "[:0 :0]"),
        ],
    );
    let id = redis.call("CLIENT ID").split_off(1);
    send(&mut redis, "WAIT 1 0");
    until(|| admin.call(&format!("CLIENT UNBLOCK {id}")) == ":1").unwrap();
    assert_eq!(redis.read_reply(), ":0");
}
