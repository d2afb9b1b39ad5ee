//! Tests of CLIENT UNBLOCK, CLIENT REPLY, and CONFIG SET for Redis's encoding parameters.

use crate::cluster::{Cluster, ONE};
use crate::resp::transcript;
use gramme_testing::{Redis, until};

#[test]
fn client_unblock_ends_a_wait_as_a_timeout_or_with_an_error() {
    let cluster = Cluster::start(&ONE);
    let (mut worker, mut admin) = (Redis::connect(cluster.resp(0)), Redis::connect(cluster.resp(0)));
    let id = worker.call("CLIENT ID").split_off(1);
    let error = "-UNBLOCKED client unblocked via CLIENT UNBLOCK";
    for (command, reason, reply) in [
        ("BLPOP jobs 0", "", "(nil)"),
        ("BLMOVE jobs done LEFT LEFT 0", " TIMEOUT", "(nil)"),
        ("XREAD BLOCK 0 STREAMS log $", " error", error),
    ] {
        worker.send(format!("{command}\r\nPING\r\n").as_bytes());
        until(|| admin.call(&format!("CLIENT LIST ID {id}")).contains("flags=b")).unwrap();
        assert_eq!(admin.call(&format!("CLIENT UNBLOCK {id}{reason}")), ":1");
        assert_eq!([worker.read_reply(), worker.read_reply()], [reply, "+PONG"]);
    }
    transcript(
        &mut admin,
        &[
            (&format!("CLIENT UNBLOCK {id}"), ":0"),
            ("CLIENT UNBLOCK 99999", ":0"),
            ("CLIENT UNBLOCK x", "-ERR value is not an integer or out of range"),
            ("CLIENT UNBLOCK 1 NOW", "-ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"),
            ("RPUSH jobs later", ":1"),
            ("LLEN jobs", ":1"),
        ],
    );
}

#[test]
fn a_client_that_is_unblocked_while_its_job_arrives_gets_one_of_both() {
    let cluster = Cluster::start(&ONE);
    let [mut worker, mut admin, mut producer] = [0; 3].map(|node| Redis::connect(cluster.resp(node)));
    let id = worker.call("CLIENT ID").split_off(1);
    for _ in 0..30 {
        worker.send(b"BLPOP jobs 0\r\n");
        until(|| admin.call(&format!("CLIENT LIST ID {id}")).contains("flags=b")).unwrap();
        producer.send(b"RPUSH jobs one\r\n");
        let unblocked = admin.call(&format!("CLIENT UNBLOCK {id}"));
        assert_eq!(producer.read_reply(), ":1");
        let outcome = [unblocked, worker.read_reply(), producer.call("LPOP jobs")];
        assert!(outcome == [":1", "(nil)", "one"] || outcome == [":0", "[jobs one]", "(nil)"], "{outcome:?}");
    }
}

#[test]
fn client_reply_leaves_out_replies_but_no_commands_and_no_messages() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    let mut replies = |commands: &str| {
        redis.send(format!("{}\r\nECHO end\r\n", commands.replace("; ", "\r\n")).as_bytes());
        std::iter::repeat_with(|| redis.read_reply())
            .take_while(|reply| reply != "end")
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(replies("INCR n; CLIENT REPLY SKIP; INCR n; INCR n"), ":1 :3");
    assert_eq!(replies("CLIENT REPLY SKIP; CLIENT REPLY SKIP; INCR n; GET n"), "4");
    assert_eq!(
        replies("CLIENT REPLY OFF; INCR n; BANANA; CLIENT REPLY SKIP; GET n; GET n; CLIENT REPLY ON; GET n"),
        "+OK 5"
    );
    assert_eq!(replies("CLIENT REPLY OFF; MULTI; INCR n; EXEC; BLPOP none 0.01; RESET; GET n"), "+RESET 6");
    assert_eq!(replies("CLIENT REPLY LATER"), "-ERR syntax error");
    assert_eq!(
        replies("MULTI; CLIENT REPLY OFF; DISCARD"),
        "+OK -ERR Command not allowed inside a transaction +OK"
    );

    redis.call("HELLO 3");
    redis.send(b"CLIENT REPLY OFF\r\nSUBSCRIBE news\r\nPUBLISH news hello\r\n");
    assert_eq!([redis.read_reply(), redis.read_reply()], ["[subscribe news :1]", "[message news hello]"]);
}

#[test]
fn config_set_takes_the_parameters_of_encodings_all_or_none() {
    let cluster = Cluster::start(&ONE);
    let failed =
        |name, reason| format!("-ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}");
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("CONFIG GET list-max-ziplist-size", "[list-max-ziplist-size -2]"),
            ("CONFIG SET hash-max-ziplist-value 1kb LIST-max-listpack-size 5", "+OK"),
            ("CONFIG GET hash-max-*-value", "[hash-max-listpack-value 1024 hash-max-ziplist-value 1024]"),
            (
                "CONFIG SET list-max-ziplist-size 1 appendonly no",
                &failed("appendonly", "can't set immutable config"),
            ),
            (
                "CONFIG SET list-compress-depth 1 list-compress-depth 2",
                &failed("list-compress-depth", "duplicate parameter"),
            ),
            (
                "CONFIG SET list-compress-depth -1",
                &failed("list-compress-depth", "argument must be between 0 and 2147483647 inclusive"),
            ),
            (
                "CONFIG SET stream-node-max-bytes 99999999999gb",
                &failed("stream-node-max-bytes", "argument must be a memory value"),
            ),
            ("CONFIG SET list-max-ziplist-size 1 save", "-ERR syntax error"),
            ("CONFIG GET list-max-ziplist-size", "[list-max-ziplist-size 5]"),
        ],
    );
}
