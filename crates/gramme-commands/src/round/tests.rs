//! Tests the results of a round: the replies of its runs, and one write per key.

mod siblings;

use super::*;
use crate::new_sibling;
use gramme_core::Content;
use gramme_core::collection::EditOp;
use gramme_core::collection::{Edits, Kind};
use gramme_core::limits::SHARD_VISITS_MAX;
use gramme_core::locks::Address;
use gramme_core::{Clock, Dot, Incarnation, RequestId, Stamp};
use gramme_wire::transact::{Command, Read, Refused, Run, Watched};
use gramme_wire::{Op, Put};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

const WRITTEN_MS: u64 = 1000;
const NOW_MS: u64 = 2000;
const TAG: u64 = 7;

/// An executor that has locked its runs' declared keys, and assumes that all others are missing.
struct Executor {
    values: BTreeMap<Key, Sibling>,
    conditions: Conditions,
}

struct EmptyKeys;

impl Outside for EmptyKeys {
    fn look_up(&mut self, _: &Key) -> Result<Grant, Box<Failure>> {
        Ok(grant(None))
    }

    fn subscribers(&mut self, _: Subject, _: &Bytes) -> u64 {
        2
    }
}

impl Executor {
    /// Starts with the values that these commands leave.
    fn after(commands: &[&str]) -> Executor {
        let conditions = Conditions {
            settings: BTreeMap::from([(0, BucketSettings::default_for("default"))]),
            now_ms: WRITTEN_MS,
            script_limits: script::Limits {
                time_ms: 5,
                memory_bytes: 16 << 20,
                visits_max: 1000,
                meter: script::count_checks,
            },
            visits_max: SHARD_VISITS_MAX,
            are_limits_final: false,
            notifications: Default::default(),
        };
        let mut executor = Executor { values: BTreeMap::new(), conditions };
        for (key, change) in executor.run([pipeline(commands)]).changes {
            executor.values.insert(key, Sibling { dot: Dot::new(Incarnation(1), 1), ..change.sibling });
        }
        executor.conditions.now_ms = NOW_MS;
        executor
    }

    fn run(&self, runs: impl IntoIterator<Item = Run>) -> Executed {
        self.run_with_locks(runs, |_| {})
    }

    fn run_with_locks(&self, runs: impl IntoIterator<Item = Run>, alter: impl Fn(&mut Locks)) -> Executed {
        let programs: Vec<Program> = runs.into_iter().map(|run| Program::new(Arc::new(run))).collect();
        let lock = |(key, _): (&Key, Read)| {
            let grant = Ok(grant(self.values.get(key).cloned()));
            (
                key.clone(),
                Locked {
                    partition: Default::default(),
                    primary: Address::default(),
                    grant,
                    limits: StoreLimits::NONE,
                },
            )
        };
        let mut locks: Locks = programs.iter().flat_map(Program::keys).map(lock).collect();
        alter(&mut locks);
        let (programs, mut outside) = (programs.iter().collect::<Vec<_>>(), EmptyKeys);
        let round = pin!(execute(&programs, &locks, &self.conditions, &mut outside, async || ()));
        let Poll::Ready(executed) = round.poll(&mut Context::from_waker(Waker::noop())) else {
            panic!("nothing here yields")
        };
        executed
    }

    /// Returns the write that a round of these commands, each from its own client, makes for the key `k`.
    fn put(&self, commands: &[&str]) -> Put {
        let mut executed = self.run(commands.iter().map(|command| pipeline(&[command])));
        executed.changes.remove(&key("k")).unwrap().into_put(key("k"), RequestId(1), Clock::new())
    }
}

fn grant(value: Option<Sibling>) -> Grant {
    let tag = value.as_ref().map(|_| TAG);
    Grant {
        read: Read::Value,
        value,
        changes: Bytes::new(),
        tag,
        clock: Clock::new(),
        refusal: None,
        id: None,
        lacks_majority: false,
    }
}

fn key(name: &str) -> Key {
    Key::new("default", name.as_bytes()).unwrap()
}

/// Splits a command at its spaces, except inside single quotes.
fn command(line: &str) -> Command {
    let parts = line.split('\'').enumerate();
    let words = parts.flat_map(|(at, part)| match at % 2 {
        0 => part.split_whitespace().collect(),
        _ => vec![part],
    });
    Command::new(0, words.map(|word| Bytes::copy_from_slice(word.as_bytes())).collect())
}

fn pipeline(lines: &[&str]) -> Run {
    Run::pipeline(lines.iter().copied().map(command).collect())
}

fn multi(lines: &[&str]) -> Run {
    Run { is_multi: true, ..pipeline(lines) }
}

fn finished(executed: &Executed, position: usize) -> &Finished {
    let Outcome::Finished(finished) = &executed.outcomes[position] else { panic!("run {position} is open") };
    finished
}

fn ran(executed: &Executed, position: usize) -> &Ran {
    finished(executed, position).result.as_ref().unwrap()
}

fn changed(executed: &Executed) -> Vec<Key> {
    executed.changes.keys().cloned().collect()
}

#[test]
fn a_hundred_increments_become_one_addition() {
    let executor = Executor::after(&["SET k 5"]);
    let executed = executor.run(vec![pipeline(&["INCR k"]); 100]);
    for position in 0..100 {
        assert_eq!(ran(&executed, position).replies, [Reply::Integer(6 + position as i64)]);
    }
    assert!(executed.transaction_keys.is_empty());
    let sum = Op::Add { by: 100, named: false, sets_ttl: false, expected_sum: Some(105) };
    assert_eq!(executor.put(&["INCR k"; 100]).op, sum);
}

#[test]
fn a_failed_transaction_leaves_the_changes_of_other_runs() {
    let mut executor = Executor::after(&[]);
    executor.conditions.settings.get_mut(&0).unwrap().value_bytes_max = 4;
    let executed = executor.run([
        pipeline(&["INCR a"]),
        multi(&["INCR a", "SET b 1", "SET c large"]),
        pipeline(&["SET c large", "INCR a"]),
    ]);
    let refusal = Box::new(Failure::not_applied(Reason::ValueTooLarge { bytes: 5, max: 4 }));
    assert_eq!(finished(&executed, 1).result, Err(refusal.clone()));
    assert_eq!(ran(&executed, 2).replies, [Reply::Failed(refusal), Reply::Integer(2)]);
    assert_eq!([0, 1, 2].map(|run| finished(&executed, run).writers.clone()), [vec![0], vec![], vec![1]]);
    assert_eq!(changed(&executed), [key("a")]);
    assert_eq!(executed.changes[&key("a")].sum.unwrap().by, 2);
}

#[test]
fn a_transaction_changes_nothing_if_a_primary_would_refuse_a_part_of_it() {
    let executor = Executor::after(&["SET b 10"]);
    for (refused, second, is_applied) in [
        (Refused::All, "DEL b", false),
        (Refused::Growth, "APPEND b 0", false),
        (Refused::Growth, "DEL b", true),
        (Refused::Additions, "INCR b", false),
        (Refused::Additions, "SET b 11", true),
    ] {
        let executed = executor.run_with_locks([multi(&["SET a 1", second])], |locks| {
            let grant = locks.get_mut(&key("b")).unwrap().grant.as_mut().unwrap();
            grant.refusal = Some(Box::new((refused, Reason::Overloaded)));
        });
        let expected = if is_applied { vec![key("a"), key("b")] } else { Vec::new() };
        assert_eq!(finished(&executed, 0).result.is_ok(), is_applied, "{refused:?}, {second}");
        assert_eq!(changed(&executed), expected);
        assert_eq!(Vec::from_iter(executed.transaction_keys), expected);
    }
}

#[test]
fn only_a_blind_set_may_use_a_key_that_lacks_a_majority() {
    let run = |runs: Vec<Run>| {
        Executor::after(&["SET b 10"]).run_with_locks(runs, |locks| {
            locks.get_mut(&key("b")).unwrap().grant.as_mut().unwrap().lacks_majority = true
        })
    };
    let refusal = Box::new(Failure::not_applied(Reason::Minority));
    let script = "EVAL 'redis.call(\"SET\", KEYS[1], 1)' 1 b";
    for command in
        ["GET b", "SET b 1 NX", "SET b 1 KEEPTTL", "INCR b", "DEL b", "MSET a 1 b 1", "WATCH b", script]
    {
        let executed = run(vec![pipeline(&[command, "SET c 1"])]);
        assert_eq!(ran(&executed, 0).replies, [Reply::Failed(refusal.clone()), Reply::Ok], "{command}");
        assert_eq!(changed(&executed), [key("c")]);
    }
    assert_eq!(finished(&run(vec![multi(&["SET b 1"])]), 0).result, Err(refusal));

    let executed = run(vec![pipeline(&["SET b 1"]), pipeline(&["GET b"]), pipeline(&["SETEX b 9 2"])]);
    assert_eq!([0, 2].map(|run| ran(&executed, run).replies.clone()), [[Reply::Ok], [Reply::Ok]]);
    assert!(matches!(executed.outcomes[1], Outcome::Deferred), "the GET must not see the draft");
}

#[test]
fn exec_aborts_if_a_watched_key_has_changed_also_in_the_same_round() {
    let exec = |tag| {
        let watched = vec![Watched { key: key("k"), has_value: true, tag: Some(tag) }];
        Run::multi(vec![command("INCR k")], watched)
    };
    let executor = Executor::after(&["SET k 1"]);
    let executed = executor.run([exec(TAG + 1), exec(TAG), exec(TAG)]);
    let aborted = Ran::new(Vec::new(), End::Aborted);
    let applied = Ran::new(vec![Reply::Integer(2)], End::Complete);
    assert_eq!([0, 1, 2].map(|run| ran(&executed, run)), [&aborted, &applied, &aborted]);
    assert_eq!(executed.changes[&key("k")].sum.unwrap().by, 1);

    let expired = Executor::after(&["SET k 1 PX 500"]).run([exec(TAG)]);
    assert_eq!(ran(&expired, 0), &aborted);
}

const ENDLESS: &str =
    r#"EVAL 'redis.call("set", KEYS[1], 1) redis.call("publish", "c", "lost") while true do end' 1 k"#;

#[test]
fn a_script_that_changes_more_keys_than_memory_allows_changes_none() {
    let run = |keys: usize| {
        let line = format!("EVAL 'for i = 1, {keys} do redis.call(\"set\", i, 1) end' 0");
        Executor::after(&[]).run([Run { buffer_bytes_max: 4 << 10, ..multi(&[&line]) }])
    };
    assert_eq!(changed(&run(6)).len(), 6);
    let refused = run(7);
    assert!(
        finished(&refused, 0)
            .result
            .as_ref()
            .is_err_and(|failure| failure.to_string().contains("allows 6 keys"))
    );
    assert_eq!(changed(&refused), []);
}

#[test]
fn a_script_that_is_quick_but_needs_much_memory_leaves_its_shard() {
    let large = r#"EVAL 'local s = string.rep("x", 1500000) return #(s .. s .. s)' 0"#;
    let mut executor = Executor::after(&[]);
    executor.conditions.script_limits.time_ms = 5000;
    assert_eq!(ran(&executor.run([pipeline(&[large])]), 0).replies, [Reply::Integer(4_500_000)]);
    executor.conditions.script_limits.memory_bytes = gramme_core::limits::SHARD_SCRIPT_BYTES_MAX;
    assert!(matches!(executor.run([pipeline(&[large])]).outcomes[..], [Outcome::Slow]));
}

#[test]
fn an_aborted_script_writes_and_publishes_nothing() {
    let mut executor = Executor::after(&[]);
    executor.conditions.are_limits_final = true;
    let publish = r#"EVAL 'redis.call("publish", "c", "kept") return 2' 0"#;
    let executed = executor.run([pipeline(&[publish]), pipeline(&[ENDLESS])]);
    assert_eq!(ran(&executed, 0).replies, [Reply::Integer(2)]);
    assert!(
        matches!(&ran(&executed, 1).replies[..], [Reply::Error(text)] if text.contains("changed nothing"))
    );
    assert_eq!(executed.messages, [(Subject::Channel, "c".into(), "kept".into())]);
    assert_eq!(changed(&executed), []);
    // A message needs the door's claim, as a write does.
    assert_eq!([0, 1].map(|run| finished(&executed, run).writers.len()), [1, 0]);
}

#[test]
fn a_slow_script_leaves_the_round_and_pauses_its_pipeline() {
    let executed = Executor::after(&[]).run([
        pipeline(&[ENDLESS]),
        multi(&["SET a 1", ENDLESS]),
        pipeline(&["SET b 1", ENDLESS, "SET c 1"]),
    ]);
    assert!(matches!(executed.outcomes[..2], [Outcome::Slow, Outcome::Slow]));
    assert_eq!(ran(&executed, 2), &Ran::new(vec![Reply::Ok], End::Paused));
    assert_eq!(changed(&executed), [key("b")]);
    assert_eq!(executed.messages, []);
}

#[test]
fn a_script_reports_the_undeclared_keys_that_it_uses() {
    let executed = Executor::after(&[]).run([
        pipeline(&[r#"EVAL 'return redis.call("get", "read")' 0"#]),
        pipeline(&[r#"EVAL 'return redis.call("set", KEYS[1], 1)' 1 declared"#]),
        pipeline(&[r#"EVAL 'return redis.call("set", "written", 1)' 0"#]),
    ]);
    assert_eq!([0, 1, 2].map(|run| finished(&executed, run).has_new_keys), [true, false, true]);
    assert!(executed.looked_up.contains_key(&key("read")));
    assert_eq!(changed(&executed), [key("declared"), key("written")]);
}

#[test]
fn a_round_with_enough_output_pauses_a_pipeline_and_defers_later_runs() {
    let mut executor = Executor::after(&[]);
    let value = Content::Value(vec![0; ROUND_OUTPUT_BYTES / 2 + 1].into());
    executor.values.insert(key("k"), new_sibling(value, WRITTEN_MS, 0));
    let executed = executor.run([pipeline(&["GET k", "GET k", "SET a 1"]), pipeline(&["SET b 1"])]);
    assert_eq!((ran(&executed, 0).replies.len(), &ran(&executed, 0).end), (2, &End::Paused));
    assert!(matches!(executed.outcomes[1], Outcome::Deferred));
    assert_eq!(changed(&executed), []);

    let atomic = executor.run([multi(&["GET k", "GET k", "SET a 1"])]);
    assert_eq!((ran(&atomic, 0).replies.len(), &ran(&atomic, 0).end), (3, &End::Complete));
}

#[test]
fn only_elements_that_go_to_a_blocked_client_are_reported_as_taken() {
    let executor = Executor::after(&["RPUSH k first second"]);
    let blocking = |line| Run { is_blocking: true, ..pipeline(&[line]) };
    let taken = |executed: &Executed, run| {
        let Taken { key, kind, elements } = finished(executed, run).taken.clone()?;
        Some((key, kind, elements.into_iter().map(|(_, value)| value).collect::<Vec<Bytes>>()))
    };
    let executed = executor.run(["BLPOP empty k 0"; 3].map(blocking));
    assert_eq!(taken(&executed, 0), Some((key("k"), Kind::List, vec!["first".into()])));
    assert_eq!(taken(&executed, 1), Some((key("k"), Kind::List, vec!["second".into()])));
    assert_eq!(taken(&executed, 2), None);

    for run in
        [blocking("BLMOVE k other LEFT LEFT 0"), blocking("BLMOVE k k LEFT RIGHT 0"), multi(&["BLPOP k 0"])]
    {
        let executed = executor.run([run]);
        assert_eq!((finished(&executed, 0).writers.len(), taken(&executed, 0)), (1, None));
    }
}

#[test]
fn runs_that_are_likely_to_share_keys_meet_in_one_queue() {
    for (commands, queue) in [
        (&["HSET job:1 state new"][..], Some("job:1")),
        (&["GET job:1", "INCR job:1"], Some("job:1")),
        (&["EVAL '' 1 job:1"], Some("job:1")),
        (&["MGET job:1 job:2"], None),
        (&["SET job:1 x EX 9", "DEL job:2", "MSET a 1 b 2", "EXISTS c"], None),
        (&["EVAL '' 0"], None),
        (&["LMOVE q:wait q:active LEFT LEFT"], Some("q:wait")),
        (&["EVAL '' 2 bull:mail:wait bull:mail:waiting"], Some("bull:mail:")),
        (&["HSET q:job:1 state new", "LPUSH q:jobs 1"], Some("q:")),
        (&["SET q:a 1 NX", "SET q:b 1"], Some("q:")),
        (&["INCR a:1", "INCR b:1"], Some("a:1")),
    ] {
        assert_eq!(route(&pipeline(commands)).queue, queue.map(key), "{commands:?}");
    }
    let flags = |line| {
        let Route { writes, has_scripts, .. } = route(&pipeline(&["GET k", line]));
        (writes, has_scripts)
    };
    assert_eq!(
        ["GET k", "DEL k", "EVAL_RO '' 0", "EVAL '' 0"].map(flags),
        [(false, false), (true, false), (false, true), (true, true)]
    );
}

#[test]
fn each_change_of_a_string_becomes_its_operation() {
    let executor = Executor::after(&["SET k 5"]);
    let add = |sets_ttl| Op::Add { by: 1, named: false, sets_ttl, expected_sum: Some(6) };
    for (commands, op, expires_ms) in [
        (&["SET k v"][..], Op::Set("v".into()), None),
        (&["SET k v PX 500"], Op::Set("v".into()), Some(2500)),
        (&["APPEND k 0", "INCR k"], Op::Set("51".into()), None),
        (&["INCR k", "DEL k"], Op::Delete { collection: None }, None),
        (&["PEXPIRE k 0"], Op::Delete { collection: None }, None),
        (&["INCR k"], add(false), None),
        (&["INCR k", "PEXPIRE k 500"], add(true), Some(2500)),
        (&["PEXPIRE k 500", "INCR k"], add(true), Some(2500)),
    ] {
        let put = executor.put(commands);
        assert_eq!((put.op, put.expires_ms), (op, expires_ms), "{commands:?}");
    }
    // The value keeps its stamp, from which its time to live counts.
    let put = executor.put(&["PEXPIRE k 500"]);
    assert_eq!(put.op, Op::SetTtl { stamp: Stamp::from_ms(WRITTEN_MS), value: "5".into() });
    assert_eq!((put.ttl_ms, put.expires_ms), (Some(1500), None));
}

/// Returns the edits of a put, and whether it sets the TTL.
fn edits(put: Put) -> (Edits, bool) {
    let Op::Edit { edits, sets_ttl } = put.op else { panic!("{put:?}") };
    (edits, sets_ttl)
}

#[test]
fn the_change_of_a_collection_names_only_the_elements_that_differ() {
    let executor = Executor::after(&["HSET k a 1 b 2 c 3"]);
    let (mut changes, sets_ttl) = edits(executor.put(&["HSET k a 9", "HDEL k b"]));
    changes.list.sort_by(|one, other| one.name.cmp(&other.name));
    let list: Vec<_> = changes.list.into_iter().map(|edit| (edit.name, edit.to)).collect();
    assert_eq!(list, [("a".into(), EditOp::Value("9".into())), ("b".into(), EditOp::Remove)]);
    assert_eq!((changes.kind, changes.clears, sets_ttl), (Kind::Hash, false, false));

    let put = executor.put(&["HSET k a 9", "PEXPIRE k 500"]);
    assert_eq!((put.expires_ms, edits(put).1), (Some(2500), true));
}

#[test]
fn an_aborted_script_takes_back_its_edits_and_leaves_those_of_earlier_commands() {
    let mut executor = Executor::after(&["HSET k a 1"]);
    executor.conditions.are_limits_final = true;
    let expected = executor.put(&["HSET k b 2", "HSET k c 3"]);
    let (append, delete, expire) = (
        r#"redis.call("hset", "k", "x", 9)"#,
        r#"redis.call("del", "k")"#,
        r#"redis.call("expire", "k", 5)"#,
    );
    for calls in
        [&[append][..], &[append, append], &[append, delete], &[append, expire, append], &[delete, append]]
    {
        let script = format!("EVAL '{} while true do end' 1 k", calls.join(" "));
        assert_eq!(executor.put(&["HSET k b 2", &script, "HSET k c 3"]), expected, "{script}");
    }
}

#[test]
fn a_list_that_is_emptied_and_becomes_a_set_loses_its_items_and_its_expiry() {
    let put = Executor::after(&["RPUSH k item", "PEXPIRE k 9000"]).put(&["LPOP k", "SADD k member"]);
    assert_eq!((put.ttl_ms, put.expires_ms), (Some(0), None));
    let (Edits { kind, clears, list }, _) = edits(put);
    assert_eq!((kind, clears), (Kind::Set, true));
    assert_eq!(list.into_iter().map(|edit| edit.name).collect::<Vec<_>>(), ["member"]);
}
