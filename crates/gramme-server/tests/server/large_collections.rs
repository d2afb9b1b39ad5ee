//! Tests of large collections, which have one row per element, through the doors and on real disks.

use crate::cluster::{Cluster, ClusterConfig, ONE};
use crate::resp::transcript;
use gramme_testing::Redis;

/// Regression test: a member's name used to be part of its row's key, so a member over 64 KiB made the stores of all homes fail.
#[test]
pub(crate) fn a_member_may_be_as_large_as_a_value() {
    for engine in ["log", "fjall"] {
        let mut cluster = Cluster::start(&ClusterConfig { engine, ..ONE });
        let member = |len: usize, last: u8| [vec![b'm'; len], vec![last]].concat();
        let (one, other, gone) = (member(70_000, b'1'), member(70_000, b'2'), member(600, b'3'));
        let mut redis = Redis::connect(cluster.resp(0));
        assert_eq!(redis.call_raw(&[b"SADD", b"set", &one, &other, &gone, b"short"]), ":4");
        assert_eq!(redis.call_raw(&[b"SREM", b"set", &gone]), ":1");
        let refused = redis.call_raw(&[b"SADD", b"set", &member(1 << 20, b'4')]);
        assert!(refused.contains("1048577 bytes"), "{refused}");
        cluster.stop(0);
        cluster.restart(0);
        let mut redis = Redis::connect(cluster.resp(0));
        assert_eq!(redis.call_raw(&[b"SMISMEMBER", b"set", &one, &other, &gone]), "[:1 :1 :0]");
        transcript(&mut redis, &[("SCARD set", ":3")]);
    }
}
