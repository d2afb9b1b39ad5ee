//! Tests what a bucket at its quota refuses and accepts, and how a cache meets its quota.

use crate::refusals::command;
use crate::rounds::{exchange, wall_ms};
use crate::world::*;
use gramme_core::bucket::{BucketFact, BucketSettings, Evict, Mode};
use gramme_core::codec::encode_record;
use gramme_core::collection::{Edit, EditOp, Edits, Kind};
use gramme_core::quota::Usage;
use gramme_core::{Content, Key, Outcome, RequestId, Stamp};
use gramme_node::Probe;
use gramme_node::request::{AdminRequest, Request, Response, Restore};
use gramme_storage::memory::MemoryEngine;
use gramme_wire::resp::Reply;
use gramme_wire::transact::{BucketUsage, Command, Run, Transact};
use gramme_wire::{Expect, Failure, Op, PeerRequest, Put, Reason};

fn call(harness: &Harness, request: Request) -> Result<Response, Failure> {
    let pending = harness.request_fresh(request);
    while pending.is_pending() {
        harness.pass_ms(1);
    }
    match pending.response() {
        Response::Failed(failure) => Err(*failure),
        response => Ok(response),
    }
}

/// Runs a command, or a transaction of several that `;` separates. Returns the last reply.
fn run(harness: &Harness, lines: &str) -> Result<Reply, Failure> {
    let commands: Vec<Command> = lines.split("; ").map(command).collect();
    let run = if commands.len() == 1 { Run::pipeline(commands) } else { Run::multi(commands, Vec::new()) };
    let Response::Ran(mut ran) = call(harness, Request::Run(Box::new(run)))? else { panic!("{lines}") };
    match ran.replies.pop().unwrap() {
        Reply::Failed(failure) => Err(*failure),
        Reply::Error(text) => panic!("{lines}: {text}"),
        reply => Ok(reply),
    }
}

fn accept_all(harness: &Harness, commands: &[&str]) {
    for command in commands {
        run(harness, command).unwrap_or_else(|failure| panic!("{command}: {failure}"));
    }
}

fn assert_refused<T: std::fmt::Debug>(result: Result<T, Failure>, setting: &str, case: &str) {
    let failure = result.expect_err(case);
    assert!(matches!(&failure.reason, Reason::Quota(text) if text.contains(setting)), "{case}: {failure}");
    assert_eq!(failure.outcome, Outcome::NotApplied, "{case}");
}

fn configure(harness: &Harness, change: impl FnOnce(&mut BucketSettings)) {
    let mut settings = harness.node.settings("default");
    change(&mut settings);
    call(harness, AdminRequest::SetBucket("default".to_owned(), settings).into()).unwrap();
    harness.pass_ms(300);
}

fn used(harness: &Harness) -> Usage {
    harness.node.status().quotas[0].used
}

fn started() -> Harness {
    let harness = Harness::only_member(MemoryEngine::new());
    harness.pass_ms(3_000);
    harness
}

/// An ordinary and a strict database, each with three keys.
fn databases() -> [Harness; 2] {
    let both = [started(), started()];
    call(&both[1], AdminRequest::MakeStrict("default".to_owned()).into()).unwrap();
    both[1].pass_ms(3_000);
    both.iter()
        .for_each(|harness| accept_all(harness, &["SET text paper", "RPUSH jobs a b c", "HSET cart pen 1"]));
    both
}

fn string(name: &str, value: &'static str, request: u128) -> Put {
    Put::new(Key::new("default", name.as_bytes()).unwrap(), Content::Value(value.into()), RequestId(request))
}

const SCRIPT: &str = "EVAL return(redis.call('SET',ARGV[1],'v')) 0 undeclared";

#[test]
fn at_bytes_max_every_path_refuses_growth_and_the_bucket_can_be_drained() {
    for harness in databases() {
        configure(&harness, |settings| settings.bytes_max = 1);
        let before = used(&harness);
        let growing = [
            "SET new v",
            "SET text longer",
            "RPUSH jobs d",
            "HSET cart ink 1",
            "DEL text; SET new JOB",
            SCRIPT,
        ];
        growing.iter().for_each(|command| assert_refused(run(&harness, command), "bytes_max", command));
        assert_refused(call(&harness, write(string("new", "v", 1))), "bytes_max", "a put");
        assert_refused(
            call(&harness, Request::SetString(Box::new(string("new", "v", 2)))),
            "bytes_max",
            "a SET",
        );
        harness.pass_ms(300);
        assert_eq!((used(&harness), harness.world.probed(Probe::QuotaRefused)), (before, 8));

        call(&harness, write(string("text", "ruler", 3))).unwrap();
        call(&harness, Request::SetString(Box::new(string("text", "tape", 4)))).unwrap();
        accept_all(
            &harness,
            &["SET text ink", "EXPIRE text 100", "RENAME text note", "LPOP jobs", "HDEL cart pen"],
        );
        accept_all(&harness, &["DEL note jobs"]);
        harness.pass_ms(300);
        accept_all(&harness, &["SET new v"]);
    }
}

#[test]
fn at_keys_max_only_new_keys_are_refused_until_the_quota_is_raised() {
    for harness in databases() {
        configure(&harness, |settings| settings.keys_max = 3);
        let creating = ["SET new v", "INCR new", "APPEND text s; SADD new a", SCRIPT];
        creating.iter().for_each(|command| assert_refused(run(&harness, command), "keys_max", command));
        assert_refused(call(&harness, write(string("new", "v", 1))), "keys_max", "a put");
        call(&harness, write(string("text", "a longer value", 2))).unwrap();
        accept_all(&harness, &["SET text JOB", "RPUSH jobs d", "RENAME cart basket"]);
        configure(&harness, |settings| settings.keys_max = 4);
        accept_all(&harness, &["SET new v"]);
    }
}

/// Each limit's name, with a function that sets it.
type Limit = (&'static str, fn(&mut BucketSettings, u64));
const LIMITS: [Limit; 2] = [
    ("keys_max", |settings, max| settings.keys_max = max),
    ("bytes_max", |settings, max| settings.bytes_max = max),
];

#[test]
fn at_either_limit_a_worker_drains_a_queue_and_producers_are_refused() {
    let producers = [
        "HSET job:d to ann; RPUSH jobs d",
        "HSET job:d to ann; EXPIRE job:d 60; SADD queues jobs; RPUSH jobs d",
        "HSET job:d to ann; XADD events MAXLEN 1 * added d",
        "SET session v EX 60",
        "SET receipt v NX EX 90000",
        "HSET session user ann; EXPIRE session 600",
        "INCR rate; EXPIRE rate 60",
    ];
    for (setting, set) in LIMITS {
        for harness in databases() {
            accept_all(&harness, &["XADD events * added a", "XADD events * added b"]);
            configure(&harness, |settings| set(settings, 1));
            accept_all(
                &harness,
                &["SET lock me NX EX 86400", "HSET worker born now; SADD workers me; EXPIRE worker 480"],
            );
            accept_all(&harness, &["HSET scheduler born now; EXPIRE scheduler 61"]);
            for job in ["a", "b", "c"] {
                producers.iter().for_each(|command| assert_refused(run(&harness, command), setting, command));
                let steps = [
                    "LMOVE jobs active LEFT LEFT".to_owned(),
                    format!("HSET worker job:{job} started; ZADD started 1 {job}"),
                    format!("LREM active 1 {job}; XADD result:{job} * value 1; ZADD done 1 {job}"),
                ];
                accept_all(&harness, &steps.each_ref().map(String::as_str));
                harness.pass_ms(500);
            }
            assert_eq!(run(&harness, "EXISTS jobs active").unwrap(), Reply::Integer(0));
        }
    }
}

/// Regression test: BullMQ delays a failed job and takes a due one in one script, after which no collection is shorter.
#[test]
fn a_worker_may_exchange_one_job_for_another() {
    for harness in databases() {
        accept_all(&harness, &["ZADD delayed 1 a"]);
        configure(&harness, |settings| settings.bytes_max = 1);
        accept_all(&harness, &["ZREM delayed a; ZADD delayed 2 b; HSET job:b failed once"]);
    }
}

#[test]
fn the_reserve_for_consumers_is_the_limit_and_a_thousand_keys() {
    for harness in databases() {
        configure(&harness, |settings| settings.keys_max = 2);
        harness.pass_ms(2_000);
        let pairs: String = (0..1000).map(|number| format!(" k{number} v")).collect();
        accept_all(&harness, &[&format!("LPOP jobs; MSET{pairs}")]);
        for lock in ["first", "second"] {
            harness.pass_ms(300);
            accept_all(&harness, &[&format!("SET {lock} me NX EX 60")]);
        }
        harness.pass_ms(300);
        for command in ["SET third me NX EX 60", "LMOVE jobs active LEFT LEFT"] {
            assert_refused(run(&harness, command), "keys_max", command);
        }
        accept_all(&harness, &["LPOP jobs", "DEL first"]);
        harness.pass_ms(300);
        accept_all(&harness, &["SET third me NX EX 60"]);
    }
}

#[test]
fn at_bytes_max_existing_values_take_increments_and_ttls() {
    for harness in databases() {
        accept_all(&harness, &["SET count 9", "ZADD scores 1 ann"]);
        configure(&harness, |settings| settings.bytes_max = 1);
        let of_fields =
            ["HEXPIRE cart 100 FIELDS 1 pen", "HPERSIST cart FIELDS 1 pen", "HINCRBY cart pen 99"];
        accept_all(&harness, &of_fields);
        accept_all(
            &harness,
            &["HINCRBYFLOAT cart pen 0.5", "ZINCRBY scores 2 ann", "INCR count", "EXPIRE jobs 100"],
        );
        for command in ["HINCRBY cart ink 1", "ZINCRBY scores 1 bob", "HSET cart pen fountain", "INCR new"] {
            assert_refused(run(&harness, command), "bytes_max", command);
        }
        let over_http = |name: &str, op, request| {
            let key = Key::new("default", name.as_bytes()).unwrap();
            call(&harness, write(Put::with_op(key, op, RequestId(request))))
        };
        let edit = |name: &'static str, to| {
            Op::edit(Edits { kind: Kind::Hash, clears: false, list: vec![Edit { name: name.into(), to }] })
        };
        over_http("count", Op::add(1000), 1).unwrap();
        over_http("cart", edit("pen", EditOp::Value("1000000".into())), 2).unwrap();
        assert_refused(over_http("cart", edit("ink", EditOp::Sum(1)), 3), "bytes_max", "a new field");
    }
}

/// Its keys used to count as new, because their values were not known yet.
#[test]
fn a_script_may_shrink_a_key_that_it_has_not_declared() {
    for harness in databases() {
        configure(&harness, |settings| (settings.keys_max, settings.bytes_max) = (1, 1));
        accept_all(
            &harness,
            &["EVAL redis.call('SET','text','p');redis.call('HSET',KEYS[1],'pen',2) 1 cart"],
        );
    }
}

#[test]
fn expired_keys_hold_neither_limit_even_if_they_expired_before_it_was_set() {
    for (setting, set) in LIMITS {
        for harness in databases() {
            accept_all(&harness, &["PEXPIRE text 10", "PEXPIRE cart 10"]);
            harness.pass_ms(20_000);
            configure(&harness, |settings| set(settings, 1));
            accept_all(&harness, &["PEXPIRE jobs 1000"]);
            assert_refused(run(&harness, "SET new v"), setting, "the list is still there");
            harness.pass_ms(3_500);
            assert_eq!(used(&harness), Usage::default());
            accept_all(&harness, &["SET new v"]);
        }
    }
}

#[test]
fn expired_keys_hold_no_quota_in_a_bucket_that_is_no_database() {
    let harness = started();
    let settings = BucketSettings { keys_max: 1, ..BucketSettings::default_for("b") };
    call(&harness, AdminRequest::SetBucket("b".to_owned(), settings).into()).unwrap();
    call(&harness, write(Put { ttl_ms: Some(1_000), ..put("old", "v", 1) })).unwrap();
    harness.pass_ms(500);
    assert_refused(call(&harness, write(put("new", "v", 2))), "keys_max", "a put");
    harness.pass_ms(1_000);
    call(&harness, write(put("new", "v", 3))).unwrap();
}

#[test]
fn a_cache_at_either_limit_drops_expired_keys_before_older_live_ones() {
    for evict in [Evict::Lru, Evict::VolatileLru] {
        for ((_, set), max) in LIMITS.into_iter().zip([30, 30 * 4]) {
            let harness = started();
            configure(&harness, |settings| settings.evict = evict);
            let fill = |prefix: &str, count: usize, ttl_ms: u64| {
                (10..10 + count)
                    .for_each(|n| accept_all(&harness, &[&format!("SET {prefix}{n} v PX {ttl_ms}")]));
                harness.pass_ms(1_000);
            };
            fill("p", 10, 1_000_000);
            fill("a", 40, 500);
            configure(&harness, |settings| set(settings, max));
            ["b", "c", "d"].into_iter().for_each(|prefix| fill(prefix, 15, 500));
            assert_eq!((used(&harness).keys, harness.world.probed(Probe::Evicted)), (10, 0), "{evict:?}");
        }
    }
}

#[test]
fn a_batch_of_new_keys_is_refused_but_a_restored_record_is_not() {
    let harness = started();
    accept_all(&harness, &["SET text paper"]);
    configure(&harness, |settings| settings.keys_max = 1);
    let puts =
        [string("a", "v", 1), string("b", "v", 2)].map(|put| Put { expect: Some(Expect::Absent), ..put });
    let created = call(&harness, Request::Create(puts.to_vec())).unwrap();
    assert!(matches!(&created, Response::Created(all) if *all == [Outcome::NotApplied; 2]), "{created:?}");
    let restore = Restore { key: Key::new("default", b"saved").unwrap(), record: foreign(7, 1, "v") };
    call(&harness, Request::Restore(Box::new(restore))).unwrap();
    harness.pass_ms(300);
    assert_eq!(used(&harness).keys, 2);
}

#[test]
fn a_cache_evicts_its_least_recently_used_keys_down_to_its_quota() {
    let harness = started();
    configure(&harness, |settings| settings.evict = Evict::Lru);
    for number in 0..40 {
        accept_all(&harness, &[&format!("SET k{number} v")]);
        harness.pass_ms(2);
    }
    accept_all(&harness, &["GET k0"]);
    configure(&harness, |settings| settings.keys_max = 20);
    harness.pass_ms(3_000);
    assert_eq!(used(&harness).keys, 20);
    let exists = ["k0", "k1", "k39"].map(|key| run(&harness, &format!("EXISTS {key}")).unwrap());
    assert_eq!(exists, [1, 0, 1].map(Reply::Integer));
    accept_all(&harness, &["SET new v"]);
}

#[test]
fn a_volatile_cache_refuses_growth_once_keys_without_a_ttl_fill_its_quota() {
    let harness = started();
    configure(&harness, |settings| (settings.evict, settings.keys_max) = (Evict::VolatileLru, 2));
    accept_all(&harness, &["SET a v", "SET passing v EX 1000"]);
    harness.pass_ms(300);
    accept_all(&harness, &["SET b v"]);
    harness.pass_ms(2_000);
    assert_eq!(run(&harness, "EXISTS a b passing").unwrap(), Reply::Integer(2));
    assert_refused(run(&harness, "SET c v"), "keys_max", "nothing is left to evict");
}

#[test]
fn a_home_refuses_clients_on_the_report_of_a_peer_but_never_replication() {
    let harness = Harness::at_second_home();
    let settings = BucketSettings { mode: Mode::Lww, keys_max: 5, ..BucketSettings::default_for("b") };
    let fact = BucketFact::new(settings, Stamp::from_ms(wall_ms(&harness)), harness.list[0]);
    let gossip = PeerRequest::Buckets { facts: vec![("b".into(), fact)], reply: false };
    harness.receive(harness.list[0], 0, 500_000, gossip);
    let used = Usage { keys: 5, bytes: 50 };
    let usage = BucketUsage { bucket: "b".to_owned(), partitions: 1, used, evictable: Usage::default() };
    exchange(&harness, harness.list[0], Transact::Usage(vec![usage]));
    harness.pass_ms(150);
    assert_refused(call(&harness, write(put("new", "v", 1))), "keys_max", "a put");
    harness.receive(harness.list[0], 9, 500_000, merge("new", encode_record(&foreign(7, 1, "replicated"))));
    assert_eq!(values_of(&harness.peer_read("new").1), ["replicated"]);
}
