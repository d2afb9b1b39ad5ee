//! Tests of SORT.

use crate::cluster::{Cluster, ONE};
use crate::resp::transcript;
use gramme_testing::Redis;

#[test]
pub(crate) fn elements_are_sorted_by_themselves_and_by_what_other_keys_hold() {
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("RPUSH l 3 1 2 10", ":4"),
            ("SORT l", "[1 2 3 10]"),
            ("SORT l DESC LIMIT 1 2", "[3 2]"),
            ("SORT l ALPHA", "[1 10 2 3]"),
            ("SORT l LIMIT -5 2", "[1 2]"),
            ("SORT l LIMIT 2 0", "[]"),
            ("SORT_RO l LIMIT 3 -1", "[10]"),
            ("SORT l BY nosort", "[3 1 2 10]"),
            ("SORT l BY # BY missing*", "[3 1 2 10]"),
            ("SORT l BY nosort DESC LIMIT 1 2", "[2 1]"),
            ("MSET weight_3 1 weight_1 9 weight_2 5", "+OK"),
            ("HSET job:3 name build", ":1"),
            ("SORT l BY weight_*", "[10 3 2 1]"),
            ("SORT l BY weight_* ALPHA DESC", "[1 2 3 10]"),
            (
                "SORT l BY weight_* LIMIT 1 2 GET # GET job:*->name GET weight_* GET x",
                "[3 build 1 (nil) 2 (nil) 5 (nil)]",
            ),
            ("SORT l GET job:*->name STORE names", ":4"),
            ("LRANGE names 0 -1", "[  build ]"),
            ("SORT l STORE l", ":4"),
            ("LRANGE l 0 -1", "[1 2 3 10]"),
            ("SORT none STORE l", ":0"),
            ("EXISTS l", ":0"),
            ("SORT none", "[]"),
            ("ZADD z 1 c 2 b 3 a", ":3"),
            ("SORT z BY nosort DESC", "[a b c]"),
            ("SORT z ALPHA", "[a b c]"),
            ("SORT z", "-ERR One or more scores can't be converted into double"),
            ("SADD s 10 9", ":2"),
            ("SORT s", "[9 10]"),
            ("SORT job:3", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
            ("SORT s LIMIT 1", "-ERR syntax error"),
            ("SORT s LIMIT a 1", "-ERR value is not an integer or out of range"),
            ("SORT_RO s STORE t", "-ERR syntax error"),
            ("COMMAND GETKEYS SORT s GET store STORE t", "[s t]"),
            ("MULTI", "+OK"),
            ("SET weight_10 0", "+QUEUED"),
            ("SORT s BY weight_* GET weight_*", "+QUEUED"),
            ("EXEC", "[+OK [0 (nil)]]"),
        ],
    );
}
