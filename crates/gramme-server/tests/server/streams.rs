//! Tests of streams.

use crate::cluster::{Cluster, ONE, THREE};
use crate::resp::transcript;
use gramme_testing::Redis;

/// The expected replies are those of redis-server.
#[test]
pub(crate) fn entries_are_added_read_and_removed_by_their_ids() {
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("XADD s 5-1 name ann", "5-1"),
            ("XADD s 5-* name bob age 7", "5-2"),
            (
                "XADD s 5-2 name eve",
                "-ERR The ID specified in XADD is equal or smaller than the target stream top item",
            ),
            ("XADD s 0-0 name eve", "-ERR The ID specified in XADD must be greater than 0-0"),
            ("XADD s 7 x y", "7-0"),
            ("XADD s 7-* x z", "7-1"),
            ("XLEN s", ":4"),
            ("TYPE s", "+stream"),
            ("XRANGE s - +", "[[5-1 [name ann]] [5-2 [name bob age 7]] [7-0 [x y]] [7-1 [x z]]]"),
            ("XRANGE s (5-1 7 COUNT 2", "[[5-2 [name bob age 7]] [7-0 [x y]]]"),
            ("XREVRANGE s + - COUNT 1", "[[7-1 [x z]]]"),
            ("XREAD COUNT 2 STREAMS s none 5-1 0", "[[s [[5-2 [name bob age 7]] [7-0 [x y]]]]]"),
            ("XREAD STREAMS s $", "(nil)"),
            ("COMMAND GETKEYS XREAD COUNT 2 STREAMS a b 0 0", "[a b]"),
            ("XDEL s 5-2 9-9", ":1"),
            ("XTRIM s MAXLEN = 1", ":2"),
            ("XRANGE s - +", "[[7-1 [x z]]]"),
            ("XADD s MAXLEN 1 8-0 x a", "8-0"),
            ("XTRIM s MINID 9", ":1"),
            ("XLEN s", ":0"),
            ("EXISTS s", ":1"),
            (
                "XADD s 8-0 x b",
                "-ERR The ID specified in XADD is equal or smaller than the target stream top item",
            ),
            ("XADD s 8-* x b", "8-1"),
            ("XADD none NOMKSTREAM * x y", "(nil)"),
            (
                "XADD s MAXLEN 1 LIMIT 1 * x y",
                "-ERR syntax error, LIMIT cannot be used without the special ~ option",
            ),
        ],
    );
    let read = cluster.get(0, "/v1/kv/default/s").is(200);
    assert_eq!(read.text(), r#"[["8-1",["x","b"]]]"#);
}

/// This is how a job queue keeps a job's latest results, in a transaction with other commands.
#[test]
fn a_stream_keeps_its_last_entries() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    for result in 0..15 {
        transcript(&mut redis, &[("MULTI", "+OK"), ("SET job done", "+QUEUED")]);
        assert_eq!(redis.call(&format!("XADD results MAXLEN ~ 10 * value {result}")), "+QUEUED");
        assert!(redis.call("EXEC").starts_with("[+OK "));
    }
    assert_eq!(redis.call("XLEN results"), ":10");
    assert!(redis.call("XREVRANGE results + - COUNT 1").ends_with("[value 14]]]"));
}

/// Otherwise a reader that continues from its last id would miss an entry with a lower one.
#[test]
fn entries_of_many_clients_get_ascending_ids() {
    let cluster = Cluster::start(&THREE);
    let add = |client: usize| {
        let mut redis = Redis::connect(cluster.resp(client % 3));
        (0..20).for_each(|at| {
            let reply = redis.call(&format!("XADD log * client {client} at {at}"));
            assert!(!reply.starts_with('-'), "{reply}");
        });
    };
    let mut redis = Redis::connect(cluster.resp(0));
    let (mut seen, mut last) = (0, "0".to_owned());
    std::thread::scope(|scope| {
        let add = &add;
        (0..6).for_each(|client| _ = scope.spawn(move || add(client)));
        while seen < 120 {
            let found = redis.call(&format!("XREAD COUNT 1 STREAMS log {last}"));
            if let Some(entry) = found.strip_prefix("[[log [[") {
                last = entry.split(' ').next().unwrap_or_default().to_owned();
                seen += 1;
            }
        }
    });
    assert_eq!(
        (redis.call("XLEN log"), redis.call(&format!("XREAD STREAMS log {last}"))),
        (":120".into(), "(nil)".into())
    );
}
