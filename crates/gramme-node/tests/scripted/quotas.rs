//! Tests what a bucket at its quota refuses and accepts, and how a cache meets its quota.

use crate::refusals::command;
use crate::rounds::{exchange, wall_ms};
use crate::world::*;
use gramme_core::bucket::{BucketFact, BucketSettings, Evict, Mode};
use gramme_core::codec::encode_record;
use gramme_core::quota::Usage;
use gramme_core::{Content, Key, Outcome, RequestId, Stamp};
use gramme_node::Probe;
use gramme_node::request::{AdminRequest, Request, Response, Restore};
use gramme_storage::memory::MemoryEngine;
use gramme_wire::resp::Reply;
use gramme_wire::transact::{BucketUsage, Command, Run, Transact};
use gramme_wire::{Expect, Failure, PeerRequest, Put, Reason};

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
            "LPOP jobs; SET new JOB",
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
    let fact = BucketFact { settings, stamp: Stamp::from_ms(wall_ms(&harness)), author: harness.list[0] };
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
