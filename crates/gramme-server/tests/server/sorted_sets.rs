//! Tests of sorted sets. The expected replies are those of redis-server.

use crate::cluster::{Cluster, ONE, THREE};
use crate::resp::transcript;
use gramme_testing::Redis;

#[test]
pub(crate) fn members_have_scores_that_clients_change() {
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("ZADD z 1 a 2.5 b 3 c", ":3"),
            ("ZADD z 2 a 4 d", ":1"),
            ("ZADD z CH 2 a 5 d 6 e", ":2"),
            ("ZADD z NX 9 a 7 f", ":1"),
            ("ZADD z XX 9 g", ":0"),
            ("ZADD z GT 1 a 8 f", ":0"),
            ("ZADD z LT CH 1 a 9 f", ":1"),
            ("ZADD z NX GT 1 a", "-ERR GT, LT, and/or NX options at the same time are not compatible"),
            ("ZADD z INCR 0.5 b", "3"),
            ("ZADD z x a", "-ERR value is not a valid float"),
            ("TYPE z", "+zset"),
            ("ZRANGE z 0 -1 WITHSCORES", "[a 1 b 3 c 3 d 5 e 6 f 8]"),
            ("ZMSCORE z a none", "[1 (nil)]"),
            ("ZRANK z b", ":1"),
            ("ZREVRANK z b", ":4"),
            ("ZRANK z b WITHSCORE", "[:1 3]"),
            ("ZREM z a none", ":1"),
            ("ZREMRANGEBYRANK z 0 -4", ":2"),
            ("ZREMRANGEBYSCORE z 0 5", ":1"),
            ("ZRANGE z 0 -1", "[e f]"),
            ("ZINCRBY z 2 e", "8"),
            ("ZINCRBY z 1.5 new", "1.5"),
            ("ZINCRBY z inf new", "inf"),
            ("ZINCRBY z -inf new", "-ERR resulting score is not a number (NaN)"),
            ("EXPIRE z 100", ":1"),
            ("ZADD z 10 e", ":0"),
            ("TTL z", ":100"),
            ("ZPOPMAX z", "[new inf]"),
            ("ZPOPMIN z 5", "[f 8 e 10]"),
            ("EXISTS z", ":0"),
            ("MULTI", "+OK"),
            ("ZADD m 1 a", "+QUEUED"),
            ("ZINCRBY m 4 a", "+QUEUED"),
            ("ZADD m 2 b", "+QUEUED"),
            ("ZREMRANGEBYSCORE m -inf 2", "+QUEUED"),
            ("ZRANGE m 0 -1 WITHSCORES", "+QUEUED"),
            ("EXEC", "[:1 5 :1 :1 [a 5]]"),
        ],
    );
}

#[test]
fn members_are_found_by_their_places_scores_and_names() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    transcript(
        &mut redis,
        &[
            ("ZADD z 1 a 3 b 3 c 5 d 6 e 8 f", ":6"),
            ("ZCOUNT z (1 5", ":3"),
            ("ZRANGE z (1 +inf BYSCORE LIMIT 1 2", "[c d]"),
            ("ZRANGE z 5 -inf BYSCORE REV LIMIT 0 2 WITHSCORES", "[d 5 c 3]"),
            ("ZRANGEBYSCORE z -inf 3.0 LIMIT 0 100", "[a b c]"),
            ("ZREVRANGEBYSCORE z 5 (3 WITHSCORES", "[d 5]"),
            ("ZRANGE z -2 -1", "[e f]"),
            ("ZREVRANGE z 0 1", "[f e]"),
            ("ZRANGE z (1 x BYSCORE", "-ERR min or max is not a float"),
            ("ZADD names 0 b 0 a 0 d 0 c", ":4"),
            ("ZRANGEBYLEX names [b +", "[b c d]"),
            ("ZREVRANGEBYLEX names (d - LIMIT 0 2", "[c b]"),
            ("ZLEXCOUNT names - (c", ":2"),
            ("ZREMRANGEBYLEX names [a (c", ":2"),
            ("ZRANGE names 0 -1", "[c d]"),
            ("ZSCAN names 0 MATCH c", "[0 [c 0]]"),
        ],
    );
    redis.call("HELLO 3");
    transcript(
        &mut redis,
        &[
            ("ZSCORE z a", ",1"),
            ("ZRANGE z 0 1 WITHSCORES", "[[a ,1] [b ,3]]"),
            ("ZPOPMIN z", "[a ,1]"),
            ("ZPOPMIN z 1", "[[b ,3]]"),
        ],
    );
}

#[test]
pub(crate) fn several_sorted_sets_become_one() {
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("ZADD one 1 a 2 b", ":2"),
            ("ZADD two 3 b 4 c", ":2"),
            ("SADD plain b c", ":2"),
            ("ZUNION 3 one two plain WITHSCORES", "[a 1 c 5 b 6]"),
            ("ZUNIONSTORE all 2 one two WEIGHTS 2 1 AGGREGATE MAX", ":3"),
            ("ZRANGE all 0 -1 WITHSCORES", "[a 2 b 4 c 4]"),
            ("ZINTER 3 one two plain WITHSCORES", "[b 6]"),
            ("ZINTERCARD 2 one two LIMIT 1", ":1"),
            ("SINTERCARD 2 plain plain", ":2"),
            ("ZDIFF 2 one two", "[a]"),
            ("ZDIFFSTORE all 2 one one", ":0"),
            ("EXISTS all", ":0"),
            ("ZRANGESTORE all one 0 0", ":1"),
            ("ZMPOP 2 none all MIN COUNT 2", "[all [[a 1]]]"),
            ("ZMPOP 1 all MIN", "(nil)"),
            ("COMMAND GETKEYS ZUNIONSTORE all 2 one two WITHSCORES", "[all one two]"),
        ],
    );
}

/// The increments go through three nodes, and no two get the same reply.
#[test]
fn additions_of_many_clients_all_count() {
    let cluster = Cluster::start(&THREE);
    let add = &|client: usize| {
        let mut redis = Redis::connect(cluster.resp(client % 3));
        let mut scores: Vec<u64> = Vec::new();
        while scores.len() < 20 {
            let reply = redis.call("ZINCRBY board 1 ann");
            scores.push(reply.parse().unwrap_or_else(|_| panic!("{reply}")));
        }
        scores
    };
    let mut scores: Vec<u64> = std::thread::scope(|scope| {
        let clients: Vec<_> = (0..9).map(|client| scope.spawn(move || add(client))).collect();
        clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
    });
    scores.sort_unstable();
    assert!(scores.iter().copied().eq(1..=180), "{scores:?}");
    assert_eq!(Redis::connect(cluster.resp(0)).call("ZSCORE board ann"), "180");
}
