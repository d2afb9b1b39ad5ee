//! Tests of lists: compatibility with Redis, and clients at several nodes.

use crate::cluster::{Cluster, ONE, THREE};
use crate::resp::transcript;
use gramme_testing::Redis;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";
const NO_INTEGER: &str = "-ERR value is not an integer or out of range";

#[test]
pub(crate) fn items_are_pushed_read_and_popped_as_in_redis() {
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("RPUSH q b c d", ":3"),
            ("LPUSH q a z", ":5"),
            ("LRANGE q 0 -1", "[z a b c d]"),
            ("LRANGE q -2 -1", "[c d]"),
            ("LRANGE q 1 1", "[a]"),
            ("LRANGE q -100 100", "[z a b c d]"),
            ("LRANGE q 3 1", "[]"),
            ("LRANGE q 5 9", "[]"),
            ("LRANGE none 0 -1", "[]"),
            ("LRANGE q x 1", NO_INTEGER),
            ("TYPE q", "+list"),
            ("LLEN q", ":5"),
            ("LINDEX q 1", "a"),
            ("LINDEX q -1", "d"),
            ("LINDEX q 5", "(nil)"),
            ("LINDEX q x", NO_INTEGER),
            ("LINDEX none x", "(nil)"),
            ("LPOP q", "z"),
            ("RPOP q 2", "[d c]"),
            ("LPOP q 0", "[]"),
            ("LPOP q -1", "-ERR value is out of range, must be positive"),
            ("LPOP q 1 2", "-ERR wrong number of arguments for 'lpop' command"),
            ("EXPIRE q 1000", ":1"),
            ("LPOP q 9", "[a b]"),
            ("EXISTS q", ":0"),
            ("LPOP q", "(nil)"),
            ("RPOP q 1", "(nil)"),
            ("LPUSHX q a", ":0"),
            ("RPUSH q a", ":1"),
            ("TTL q", ":-1"),
            ("RPUSHX q b c", ":3"),
            ("LPUSHX q x y", ":5"),
            ("LRANGE q 0 -1", "[y x a b c]"),
            ("SET text 1", "+OK"),
            ("RPUSH text 1", WRONG_TYPE),
            ("LLEN text", WRONG_TYPE),
            ("LPOP text", WRONG_TYPE),
            ("GET q", WRONG_TYPE),
            ("SADD q x", WRONG_TYPE),
            ("RENAME q r", "+OK"),
            ("COPY r s", ":1"),
            ("LRANGE s 0 -1", "[y x a b c]"),
            ("LPUSH s first", ":6"),
            ("LLEN r", ":5"),
            ("SET s text", "+OK"),
            ("GET s", "text"),
        ],
    );
    assert_eq!(cluster.get(0, "/v1/kv/default/r").is(200).text(), "[\"y\",\"x\",\"a\",\"b\",\"c\"]");
}

#[test]
pub(crate) fn items_are_found_changed_and_removed_in_the_middle_of_a_list() {
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("RPUSH q a b a c a", ":5"),
            ("LPOS q a", ":0"),
            ("LPOS q a RANK 2", ":2"),
            ("LPOS q a RANK -1", ":4"),
            ("LPOS q a COUNT 2", "[:0 :2]"),
            ("LPOS q a COUNT 0 RANK -2", "[:2 :0]"),
            ("LPOS q a COUNT 0 MAXLEN 3", "[:0 :2]"),
            ("LPOS q z", "(nil)"),
            ("LPOS q z COUNT 1", "[]"),
            ("LPOS q a COUNT -1", "-ERR COUNT can't be negative"),
            ("LPOS q a MAXLEN x", "-ERR MAXLEN can't be negative"),
            ("LPOS q a RANK", "-ERR syntax error"),
            ("LINSERT q BEFORE b x", ":6"),
            ("LINSERT q after b y", ":7"),
            ("LINSERT q BEFORE a first", ":8"),
            ("LRANGE q 0 -1", "[first a x b y a c a]"),
            ("LINSERT q BEFORE none x", ":-1"),
            ("LINSERT none BEFORE a x", ":0"),
            ("LINSERT q UNDER a x", "-ERR syntax error"),
            ("LREM q -2 a", ":2"),
            ("LREM q 1 none", ":0"),
            ("LRANGE q 0 -1", "[first a x b y c]"),
            ("LINSERT q AFTER c last", ":7"),
            ("LSET q -1 end", "+OK"),
            ("LSET q 0 begin", "+OK"),
            ("LSET q 7 x", "-ERR index out of range"),
            ("LSET none 0 x", "-ERR no such key"),
            ("LTRIM q 1 -3", "+OK"),
            ("LRANGE q 0 -1", "[a x b y]"),
            ("RPUSH q x x", ":6"),
            ("LREM q 0 x", ":3"),
            ("LRANGE q 0 -1", "[a b y]"),
            ("LTRIM q 5 9", "+OK"),
            ("EXISTS q", ":0"),
            ("LTRIM q 0 1", "+OK"),
        ],
    );
}

#[test]
pub(crate) fn items_move_from_list_to_list() {
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("RPUSH q a b c", ":3"),
            ("LMOVE q r LEFT RIGHT", "a"),
            ("RPOPLPUSH q r", "c"),
            ("LRANGE r 0 -1", "[c a]"),
            ("LMOVE r r LEFT RIGHT", "c"),
            ("LRANGE r 0 -1", "[a c]"),
            ("EXPIRE q 1000", ":1"),
            ("LMOVE q q RIGHT LEFT", "b"),
            ("TTL q", ":1000"),
            ("LMOVE q r RIGHT LEFT", "b"),
            ("EXISTS q", ":0"),
            ("LMOVE q r RIGHT LEFT", "(nil)"),
            ("LMOVE r q UP LEFT", "-ERR syntax error"),
            ("SET text 1", "+OK"),
            ("LMOVE r text LEFT LEFT", WRONG_TYPE),
            ("LMOVE q text LEFT LEFT", "(nil)"),
            ("LMPOP 3 none q r LEFT COUNT 2", "[r [b a]]"),
            ("LMPOP 2 none r RIGHT", "[r [c]]"),
            ("LMPOP 2 none r RIGHT", "(nil)"),
            ("LMPOP 0 r LEFT", "-ERR numkeys should be greater than 0"),
            ("LMPOP 2 r LEFT", "-ERR syntax error"),
            ("LMPOP 9 r LEFT", "-ERR syntax error"),
            ("LMPOP 1 r LEFT COUNT 0", "-ERR count should be greater than 0"),
            ("LMPOP 1 text LEFT", WRONG_TYPE),
            ("COMMAND GETKEYS LMPOP 2 a b LEFT", "[a b]"),
        ],
    );
}

/// What rq, Celery and Sidekiq send.
#[test]
fn queues_change_in_transactions() {
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("MULTI", "+OK"),
            ("SADD queues q", "+QUEUED"),
            ("HSET job:1 status queued", "+QUEUED"),
            ("RPUSH q 1", "+QUEUED"),
            ("RPUSH q 2 3", "+QUEUED"),
            ("LPOP q", "+QUEUED"),
            ("EXEC", "[:1 :1 :1 :3 1]"),
            ("MULTI", "+OK"),
            ("LLEN q", "+QUEUED"),
            ("LLEN other", "+QUEUED"),
            ("RPOP other", "+QUEUED"),
            ("EXEC", "[:2 :0 (nil)]"),
            ("EXPIRE q 1000", ":1"),
            ("MULTI", "+OK"),
            ("LPOP q 2", "+QUEUED"),
            ("RPUSH q 4", "+QUEUED"),
            ("TTL q", "+QUEUED"),
            ("EXEC", "[[2 3] :1 :-1]"),
            ("TTL q", ":-1"),
            ("MULTI", "+OK"),
            ("DEL q", "+QUEUED"),
            ("RPUSH q 5", "+QUEUED"),
            ("LPUSH q 6", "+QUEUED"),
            ("LREM q 1 5", "+QUEUED"),
            ("EXEC", "[:1 :1 :2 :1]"),
            ("LRANGE q 0 -1", "[6]"),
        ],
    );
}

/// Three clients push through three nodes, while three others pop in different ways.
#[test]
fn each_item_goes_to_one_client() {
    let cluster = Cluster::start(&THREE);
    let (each, done) = (80, AtomicUsize::new(0));
    let push = &|node: usize| {
        let mut redis = Redis::connect(cluster.resp(node));
        for n in (0..each).step_by(2) {
            let reply = redis.call(&format!("RPUSH q {node}:{n} {node}:{}", n + 1));
            assert!(reply.starts_with(':'), "{reply}");
        }
        done.fetch_add(1, SeqCst);
    };
    let take = &|node: usize, pop: fn(&mut Redis) -> String| {
        let (mut redis, mut taken) = (Redis::connect(cluster.resp(node)), Vec::new());
        loop {
            let were_done = done.load(SeqCst);
            let reply = pop(&mut redis);
            let items = items(&reply);
            if items.is_empty() && were_done == 3 {
                return taken;
            }
            taken.extend(items);
        }
    };
    let taken = std::thread::scope(|scope| {
        (0..3).for_each(|node| _ = scope.spawn(move || push(node)));
        let takers = [
            scope.spawn(|| take(0, |redis| redis.call("LPOP q 3"))),
            scope.spawn(|| take(1, |redis| redis.call("LMPOP 2 none q LEFT"))),
            scope.spawn(|| take(2, all_at_once)),
        ];
        takers.map(|taker| taker.join().unwrap())
    });
    let mut times = BTreeMap::new();
    taken.iter().flatten().for_each(|item| *times.entry(item).or_insert(0) += 1);
    let wrong: Vec<_> = times.iter().filter(|(_, times)| **times != 1).collect();
    assert!(wrong.is_empty(), "{wrong:?}");
    assert_eq!(times.len(), 3 * each);
}

/// Takes all items of a list in a transaction, as many programs do.
fn all_at_once(redis: &mut Redis) -> String {
    for command in ["MULTI", "LRANGE q 0 -1", "DEL q"] {
        assert!(redis.call(command).starts_with('+'));
    }
    redis.call("EXEC")
}

/// Returns the items in a reply.
fn items(reply: &str) -> Vec<String> {
    assert!(!reply.starts_with('-'), "{reply}");
    let words = reply.split(['[', ' ', ']']);
    words.filter(|word| word.contains(':') && !word.starts_with(':')).map(str::to_owned).collect()
}

/// Workers at three nodes move jobs to an in-progress list, as in Redis's reliable queue pattern.
#[test]
fn a_job_that_moves_is_in_one_list_or_both() {
    let cluster = Cluster::start(&THREE);
    let jobs = 90;
    let names: String = (0..jobs).map(|job| format!(" j:{job}")).collect();
    assert_eq!(Redis::connect(cluster.resp(0)).call(&format!("RPUSH waiting{names}")), format!(":{jobs}"));
    let done = AtomicUsize::new(0);
    let worker = &|node: usize| {
        let (mut redis, mut moved) = (Redis::connect(cluster.resp(node)), Vec::new());
        loop {
            match redis.call("LMOVE waiting doing LEFT RIGHT") {
                job if job == "(nil)" => break,
                job => moved.extend(items(&job)),
            }
        }
        done.fetch_add(1, SeqCst);
        moved
    };
    let mut moved: Vec<String> = std::thread::scope(|scope| {
        let workers = [0, 1, 2].map(|node| scope.spawn(move || worker(node)));
        let mut redis = Redis::connect(cluster.resp(0));
        while done.load(SeqCst) < 3 {
            let mut len = |list: &str| redis.call(&format!("LLEN {list}"))[1..].parse::<usize>().unwrap();
            let (waiting, doing) = (len("waiting"), len("doing"));
            assert!(waiting + doing >= jobs, "{waiting} are waiting, {doing} under way");
        }
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    });
    let mut doing = items(&Redis::connect(cluster.resp(1)).call("LRANGE doing 0 -1"));
    moved.sort_unstable();
    doing.sort_unstable();
    assert_eq!(doing, moved, "what a worker was told is what the list has");
    doing.dedup();
    assert_eq!(doing.len(), jobs, "no job is lost");
}
