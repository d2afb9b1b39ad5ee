//! Tests with explicitly written histories. `generated` tests those of the workload.

mod generated;

use super::*;

/// Parses lines of the form `client from to | request | replies`. Commands and replies are separated by `;`.
fn history(lines: &[&str]) -> Vec<Operation> {
    let operation = |line: &&str| {
        let [head, request, replies] = line.split(" | ").collect::<Vec<_>>()[..] else { panic!("{line}") };
        let head: Vec<u64> = head.split(' ').map(|number| number.parse().unwrap()).collect();
        let mut commands: Vec<Words> = request.split("; ").map(parse_command).collect();
        let request = match commands[0][0].as_str() {
            "WATCH" => Request::Watch(commands[0][1..].to_vec()),
            "MULTI" => Request::Multi { watched: commands.remove(0).len() > 1, commands },
            _ if commands.len() > 1 => Request::Pipeline(commands),
            _ => Request::Command(commands.remove(0)),
        };
        let replies = replies.split("; ").map(parse_reply).collect();
        Operation {
            client: head[0] as usize,
            invoked: head[1] * 1000,
            returned: head[2] * 1000,
            request,
            replies,
        }
    };
    lines.iter().map(operation).collect()
}

fn parse_command(line: &str) -> Words {
    let words: Vec<&str> = line.split(' ').collect();
    match words[0] {
        "unlock" => Script::Unlock.eval(&words[1..2], &words[2..]),
        "take-job" => Script::TakeJob.eval(&words[1..2], &words[2..]),
        "read-then-set" => Script::ReadThenSet.eval(&words[1..3], &[words[3], "0"]),
        _ => words.into_iter().map(str::to_owned).collect(),
    }
}

fn parse_reply(text: &str) -> Reply {
    match text {
        "nil" => Reply::Nil,
        "not_applied" => Reply::NotApplied,
        "maybe_applied" => Reply::MaybeApplied,
        "WRONGTYPE" => Reply::Error(text.to_owned()),
        _ if text.starts_with(':') => Reply::Integer(text[1..].parse().unwrap()),
        _ if text.starts_with('[') => {
            Reply::Array(text[1..text.len() - 1].split_whitespace().map(parse_reply).collect())
        }
        _ => Reply::Text(text.to_owned()),
    }
}

/// Asserts that the history is valid with `right` in place of its `?`, and has an anomaly with `wrong`.
#[track_caller]
fn only_one_reply_fits(lines: &[&str], right: &str, wrong: &str) {
    let verdict = |reply| {
        let lines: Vec<String> = lines.iter().map(|line| line.replace('?', reply)).collect();
        check_strict(&history(&lines.iter().map(String::as_str).collect::<Vec<_>>()), 0)
    };
    assert_eq!(verdict(right), Verdict::default());
    assert_eq!(verdict(wrong).anomalies.len(), 1);
}

#[test]
fn only_one_client_wins_the_unlock_script() {
    only_one_reply_fits(
        &["0 0 1 | SET k t | OK", "1 2 5 | unlock k t | ?", "2 3 4 | unlock k t | :1"],
        ":0",
        ":1",
    );
}

#[test]
fn only_one_client_wins_a_removal_or_an_addition() {
    for (add, remove) in [("SADD k m", "SREM k m"), ("ZADD k 1 m", "ZREM k m"), ("SADD k m", "DEL k")] {
        let first = format!("0 0 3 | {add} | :1");
        only_one_reply_fits(&[&first, &format!("1 1 2 | {add} | ?")], ":0", ":1");
        only_one_reply_fits(
            &[&first, &format!("1 4 6 | {remove} | :1"), &format!("2 4 6 | {remove} | ?")],
            ":0",
            ":1",
        );
    }
}

#[test]
fn a_job_is_moved_once() {
    let pushes = "0 0 1 | RPUSH q a; RPUSH q b | :1; :2";
    only_one_reply_fits(
        &[pushes, "1 2 5 | LMOVE q w LEFT RIGHT | ?", "2 3 4 | LMOVE q w LEFT RIGHT | b"],
        "a",
        "b",
    );
}

#[test]
fn a_worker_never_finds_the_id_of_a_job_without_its_data() {
    let producer = "0 0 9 | HSET job-a data x; LPUSH q a | :1; :1";
    only_one_reply_fits(&[producer, "1 2 3 | take-job q job- | [a ?]"], "x", "nil");
}

#[test]
fn a_pipeline_need_not_be_atomic_but_a_transaction_must() {
    only_one_reply_fits(&["0 0 9 | SET a x; SET b x | OK; OK", "1 2 3 | MGET a b | ?"], "[x nil]", "[nil x]");
    let transaction = "0 0 9 | MULTI; SET a x; SET b x | [OK OK]";
    only_one_reply_fits(&[transaction, "1 2 3 | GET a | x", "1 3 4 | GET b | ?"], "x", "nil");
}

#[test]
fn write_skew_is_an_anomaly() {
    only_one_reply_fits(
        &["0 0 5 | read-then-set a b x | nil", "1 0 5 | read-then-set b a y | ?"],
        "x",
        "nil",
    );
}

#[test]
fn exec_is_aborted_exactly_if_a_watched_key_has_changed() {
    let (watch, exec) = ("0 0 1 | WATCH a | OK", "0 4 5 | MULTI watched; SET b x | ?");
    only_one_reply_fits(&[watch, "1 2 3 | INCR a | :1", exec], "nil", "[OK]");
    only_one_reply_fits(&[watch, "1 2 3 | INCR c | :1", exec], "[OK]", "nil");
}

#[test]
fn a_failed_write_shows_late_or_never_as_its_outcome_says() {
    let (early, late) = ("1 2 3 | GET k | nil", "1 4 5 | GET k | x");
    only_one_reply_fits(&["0 0 1 | SET k x | ?", early, late], "maybe_applied", "not_applied");
    only_one_reply_fits(&["0 0 1 | SET k x | ?", early], "maybe_applied", "OK");
    only_one_reply_fits(&["0 0 1 | INCR k | maybe_applied", "1 2 3 | GET k | ?"], "1", "2");
}

#[test]
fn a_value_expires_neither_early_nor_late() {
    let set = "0 0 5 | SET k x NX PX 50 | OK";
    only_one_reply_fits(&[set, "1 40 45 | GET k | ?"], "x", "nil");
    only_one_reply_fits(
        &[set, "1 51 52 | GET k | nil", "2 53 54 | GET k | x", "1 60 61 | GET k | ?"],
        "nil",
        "x",
    );
}

#[test]
fn an_anomaly_names_the_operations_that_cannot_be_ordered() {
    let lines = [
        "0 0 1 | SET g/k t | OK",
        "1 2 4 | unlock g/k t | :1",
        "2 3 5 | unlock g/k t | :1",
        "0 2 3 | GET h/k | nil",
    ];
    let expected = "not serializable: no order of the operations explains their replies. \
        The longest valid order ends with these writes:\n  \
        client 0, 0.000 to 1.000 ms: SET g/k t -> \"OK\"\n  \
        client 1, 2.000 to 4.000 ms: EVAL <unlock> 1 g/k t -> 1\n\
        One of these must come next, and none can:\n  \
        client 2, 3.000 to 5.000 ms: EVAL <unlock> 1 g/k t -> 1, where Redis would reply 0";
    assert_eq!(check_strict(&history(&lines), 0).anomalies[0].to_string(), expected);
}

/// Returns the anomalies of a history with faults, whose final read is `read`.
fn after_faults(lines: &[&str], read: &str) -> Vec<AnomalyKind> {
    let verdict = check_with_faults(&history(lines), &history(&[&format!("9 900 901 | {read}")]), 10_000);
    verdict.anomalies.iter().map(|anomaly| anomaly.kind).collect()
}

#[test]
fn after_faults_each_addition_counts_as_its_outcome_says() {
    let lines = [
        "0 0 1 | INCRBY k 100 | :100",
        "1 0 1 | INCRBY k 10 | maybe_applied",
        "2 0 1 | INCR k | not_applied",
    ];
    assert_eq!(after_faults(&lines, "GET k | 100"), []);
    assert_eq!(after_faults(&lines, "GET k | 110"), []);
    assert_eq!(after_faults(&lines, "GET k | 10"), [AnomalyKind::Lost]);
    assert_eq!(after_faults(&lines, "GET k | 101"), [AnomalyKind::Duplicated]);
    assert_eq!(after_faults(&lines, "GET k | 120"), [AnomalyKind::Duplicated]);
}

#[test]
fn after_faults_a_job_may_be_taken_twice_but_not_vanish() {
    let mut lines = vec!["0 0 1 | RPUSH q a; RPUSH q b | :1; :2", "1 2 3 | LPOP q | a", "2 4 5 | LPOP q | a"];
    assert_eq!(after_faults(&lines, "LRANGE q 0 -1 | [b]"), []);
    assert_eq!(after_faults(&lines, "LRANGE q 0 -1 | [b b]"), [AnomalyKind::Duplicated]);
    assert_eq!(after_faults(&lines, "LRANGE q 0 -1 | []"), [AnomalyKind::Lost]);
    lines.push("1 6 7 | LPOP q | maybe_applied");
    assert_eq!(after_faults(&lines, "LRANGE q 0 -1 | []"), []);
}

#[test]
fn after_faults_a_string_has_a_value_that_nothing_has_replaced() {
    let mut lines = vec!["0 0 1 | SET k a | OK", "1 50 51 | SET k b | OK", "2 52 53 | SET k c | OK"];
    assert_eq!(after_faults(&lines, "GET k | b"), []);
    assert_eq!(after_faults(&lines, "GET k | a"), [AnomalyKind::Lost]);
    assert_eq!(after_faults(&lines, "GET k | nil"), [AnomalyKind::Lost]);
    lines.push("2 54 55 | GETSET k d | b");
    assert_eq!(after_faults(&lines, "GET k | b"), [AnomalyKind::Lost]);
}

#[test]
fn after_faults_a_refused_write_never_shows_and_no_new_error_appears() {
    assert_eq!(after_faults(&["0 0 1 | SET k a | not_applied"], "GET k | a"), [AnomalyKind::Phantom]);
    assert_eq!(
        after_faults(&["0 0 1 | SADD k a | WRONGTYPE"], "SMEMBERS k | []"),
        [AnomalyKind::UnexpectedError]
    );
}

#[test]
fn a_transaction_may_be_torn_only_if_it_failed() {
    let finals = history(&["9 8 9 | SMEMBERS a | [x]", "9 8 9 | SMEMBERS b | []"]);
    let verdict = |reply| {
        check_with_faults(&history(&[&format!("0 0 1 | MULTI; SADD a x; SADD b x | {reply}")]), &finals, 0)
    };
    let Verdict { torn, anomalies, .. } = verdict("maybe_applied");
    assert_eq!((torn.len(), anomalies), (1, Vec::new()));
    assert_eq!(verdict("[:1 :1]").anomalies[0].kind, AnomalyKind::Lost);
}

#[test]
fn a_write_without_a_reply_may_vanish_only_if_nobody_has_read_it() {
    let finals = history(&["9 8 9 | GET k | nil"]);
    let lost = |read| check_reads_durable(&history(&["0 0 1 | INCR k | maybe_applied", read]), &finals).len();
    assert_eq!([lost("1 2 3 | GET k | nil"), lost("1 2 3 | GET k | 1")], [0, 1]);
}

#[test]
fn an_addition_of_a_transaction_must_not_count_twice() {
    let transaction = history(&["0 0 1 | MULTI; INCR a; INCR b | [:1 :1]"]);
    let finals = history(&["9 8 9 | GET a | 2"]);
    assert_eq!(check_with_faults(&transaction, &finals, 0).anomalies[0].kind, AnomalyKind::Duplicated);
}

/// Regression test: the search gave up on the orders of the pushes.
#[test]
fn many_pushes_without_a_reply_are_ordered_as_the_list_shows_them() {
    let mut lines: Vec<String> =
        (0..14).map(|client| format!("{client} 0 1 | RPUSH k v{client} | maybe_applied")).collect();
    lines.push("0 2 3 | LLEN k | :12".to_owned());
    let items: Vec<String> = (1..13).rev().map(|client| format!("v{client}")).collect();
    lines.push(format!("0 4 5 | LRANGE k 0 -1 | [{}]", items.join(" ")));
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    assert_eq!(check_strict(&history(&lines), 0), Verdict::default());
}

/// Regression test: the search gave up on the interleavings of writes to different keys, which it tried before it revised the order of a merge.
#[test]
fn operations_that_share_no_key_are_ordered_apart() {
    let mut lines =
        vec!["0 0 2 | PFMERGE g/week g/recent | OK".to_owned(), "1 1 2 | PFADD g/recent v | :1".to_owned()];
    lines.extend((2..22).map(|client| format!("{client} 3 4 | PFADD g/day{client} v | :1")));
    lines.push("0 5 6 | PFCOUNT g/week | ?".to_owned());
    only_one_reply_fits(&Vec::from_iter(lines.iter().map(String::as_str)), ":1", ":2");
}
