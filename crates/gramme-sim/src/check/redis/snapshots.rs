//! Checks that each snapshot is one read-only transaction of the history, that it never changes, and that its changes
//! lead to it from the previous one.

use crate::workload::redis::RedisHistory;
use crate::workload::redis::snapshots::ReadSnapshot;
use bytes::Bytes;
use gramme_check::redis::{Operation, Reply, Request, Words, check_strict, final_reads};
use gramme_core::Content;
use gramme_core::collection::Kind;
use std::collections::BTreeMap;

/// Returns the broken rules, each with a description.
pub(super) fn check(history: &RedisHistory, clock_error_us: u64) -> Vec<(&'static str, String)> {
    let missed = history.snapshots.iter().filter_map(|snapshot| {
        let (key, at) = (snapshot.missed_change.as_ref()?, snapshot.invoked);
        Some(("snapshot changes", format!("the changes of the snapshot at {at} us lack that of {key:?}")))
    });
    let unstable = history.snapshots.iter().filter_map(|snapshot| {
        let (key, at) = (snapshot.unstable_key.as_ref()?, snapshot.invoked);
        Some(("snapshot unstable", format!("two reads of the snapshot at {at} us differ in {key:?}")))
    });
    let mut findings = Vec::from_iter(missed.chain(unstable));
    if history.snapshots.is_empty() {
        return findings;
    }
    let operations = [&history.work.operations[..], &history.final_reads.operations].concat();
    for (group, reads) in reads_by_group(&history.work.operations) {
        let mut operations =
            Vec::from_iter(operations.iter().filter(|o| o.request.group() == group).cloned());
        let alone = check_strict(&operations, clock_error_us);
        if !alone.anomalies.is_empty() || !alone.undecided.is_empty() {
            continue;
        }
        operations.extend(history.snapshots.iter().enumerate().map(|(number, snapshot)| {
            let (commands, replies) = reads.iter().map(|words| read(snapshot, words)).unzip();
            Operation {
                client: FIRST_CLIENT + number,
                invoked: snapshot.invoked,
                returned: snapshot.returned,
                request: Request::Multi { commands, watched: false },
                replies: vec![Reply::Array(replies)],
            }
        }));
        let verdict = check_strict(&operations, clock_error_us);
        findings.extend(verdict.anomalies.into_iter().map(|anomaly| ("snapshot order", anomaly.description)));
        findings.extend(
            verdict
                .undecided
                .iter()
                .map(|_| ("effort", format!("no order of {group} and its snapshots was found in time"))),
        );
    }
    findings
}

/// Returns a command that reads each string, list, set, sorted set and hash.
fn reads_by_group(work: &[Operation]) -> BTreeMap<String, Vec<Words>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for request in final_reads(work) {
        let words = &request.commands()[0];
        if matches!(words[0].as_str(), "GET" | "LRANGE" | "ZRANGE" | "SMEMBERS" | "HKEYS") {
            groups.entry(request.group().to_owned()).or_default().push(words.clone());
        }
    }
    groups
}

/// Returns a command that reads the same key from the model, and its reply by the snapshot.
fn read(snapshot: &ReadSnapshot, words: &Words) -> (Words, Reply) {
    let key = words[1].as_str();
    let text = |bytes: &Bytes| Reply::Text(String::from_utf8_lossy(bytes).into_owned());
    let (command, reply): (&[&str], _) = match snapshot.values.get(key) {
        Some(Content::Value(value)) => (&["GET", key], text(value)),
        Some(Content::Elements(list)) if list.kind() == Kind::List => {
            (&["LRANGE", key, "0", "-1"], Reply::Array(list.iter().map(|(_, item)| text(&item)).collect()))
        }
        // The model keeps the members of sets and the fields of hashes as those of a sorted set.
        Some(Content::Elements(members)) => {
            (&["ZRANGE", key, "0", "-1"], Reply::Array(members.names().map(text).collect()))
        }
        _ => (&["EXISTS", key], Reply::Integer(0)),
    };
    (command.iter().map(|&word| word.to_owned()).collect(), reply)
}

/// Each snapshot counts as a client of its own, with a number from this one on.
const FIRST_CLIENT: usize = 1_000;
