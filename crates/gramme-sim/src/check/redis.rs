//! Checks the history of the Redis clients. While nodes can reach each other, the cluster behaves like a single Redis and no request fails.
//! During faults the weaker rules of [`check_with_faults`] hold, and afterwards the strict ones again. A script's message is published
//! once, if its writes commit. Each key's keyspace notifications form a possible sequence. No lock is leaked.
//! In every run, a command misses an acknowledged write only if it cannot reach it (`missed`).

mod available;
mod missed;
mod reach;
mod sloppy;
mod snapshots;

use crate::check::evidence::{Evidence, Violation};
use crate::check::exemption::{Excuses, Exemption};
use crate::workload::redis::{Promise, RedisHistory};
use gramme_check::redis::{
    AnomalyKind, Excuse, Operation, Reply, Request, Script, Verdict, check_reads_durable, check_strict,
    check_with_faults,
};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let Some(history) = &evidence.history.redis else { return Vec::new() };
    let excuses = &evidence.excuses;
    let RedisHistory { work, final_reads, afterwards, .. } = history;
    let mut healthy = match history.is_strict() {
        true => [&work.operations[..], &final_reads.operations, &afterwards.operations].concat(),
        false if history.promises.contains(&Promise::Safe) => {
            let work = sloppy::delay_sloppy_sets(history, evidence.layout.n(), excuses);
            [&work[..], &final_reads.operations, &afterwards.operations].concat()
        }
        false => afterwards.operations.clone(),
    };
    history
        .converted_us
        .iter()
        .for_each(|converted_us| allow_abort_by_conversion(&mut healthy, converted_us, excuses));
    // Only a strict bucket has leases while the clock error is unknown. They may then expire at any time.
    let unknown_error_us = if history.has_strict_bucket { u64::from(u32::MAX) } else { 0 };
    healthy.extend(history.since_opening.operations.iter().cloned());
    healthy.extend(history.destroyed_us.into_iter().flat_map(|at_us| before(&work.operations, at_us)));
    let lease_error_us = history.lease_error_us.unwrap_or(unknown_error_us);
    let strict = check_strict(&healthy, lease_error_us);
    let mut violations = Vec::new();
    let mut report = |rule, text: String| violations.push(Violation::new(rule, text));
    missed::check(history, excuses).into_iter().for_each(|text| report("redis missed", text));
    strict.anomalies.iter().for_each(|anomaly| report("redis order", anomaly.description.clone()));
    strict
        .undecided
        .iter()
        .for_each(|group| report("effort", format!("the search for an order of {group} gave up")));
    snapshots::check(history, lease_error_us).into_iter().for_each(|(rule, text)| report(rule, text));
    let clock_error = history.clock_error_us.unwrap_or(u64::MAX);
    let Verdict { anomalies, torn, excused, .. } =
        check_with_faults(&work.operations, &final_reads.operations, clock_error);
    excused.into_iter().for_each(|excuse| excuses.grant_many(exemption_for(excuse), 1));
    let claims = &evidence.claims;
    let is_atomic = history.promises.contains(&Promise::Atomic)
        || claims.has_safe_conditions && history.has_default_writes && !claims.has_regions;
    for text in torn.into_iter().filter(|_| !excuses.grant(Exemption::TornTransaction, !is_atomic)) {
        report("redis torn", text);
    }
    let unexplained = history.forgotten_us.as_ref().map(|forgotten_us| {
        let operations = uncertain_during(&work.operations, forgotten_us);
        check_with_faults(&operations, &final_reads.operations, clock_error).anomalies
    });
    for anomaly in anomalies {
        let may_be_forgotten = matches!(anomaly.kind, AnomalyKind::Lost | AnomalyKind::Duplicated)
            && unexplained
                .as_ref()
                .is_some_and(|others| others.iter().all(|other| other.group != anomaly.group));
        if !excuses.grant(Exemption::MajorityForgot, may_be_forgotten) {
            report("redis loss", anomaly.to_string());
        }
    }
    for promise in &history.promises {
        let (rule, finding) = match *promise {
            Promise::Writeable => ("redis refused", available::refused_write(history, &evidence.layout)),
            Promise::Throughput { fault_ms, think_us } => {
                ("redis throughput", available::lost_throughput(history, fault_ms, think_us))
            }
            Promise::Progress { after_ms } => ("redis progress", lack_of_progress(history, after_ms)),
            Promise::Serializable | Promise::Safe | Promise::Atomic | Promise::NoErrors | Promise::Events => {
                continue;
            }
        };
        finding.into_iter().for_each(|text| report(rule, text));
    }
    // A client may have read a write that failed, and had only one copy.
    let has_lost_copies = claims.disk_lost || claims.node_lost || claims.has_rot;
    for anomaly in check_reads_durable(&work.operations, &final_reads.operations) {
        if !excuses.grant(Exemption::LostOnlyCopy, has_lost_copies) {
            report("redis loss", anomaly.to_string());
        }
    }
    if let Some(failure) = forbidden_failure(history, excuses) {
        report("redis failure", format!("a request failed at a healthy node: {failure}"));
    }
    for (_, failure) in [final_reads, afterwards].into_iter().flat_map(|phase| phase.failures.first()) {
        report("redis failure", format!("a request failed in a healthy cluster: {failure}"));
    }
    wrong_message(history).into_iter().for_each(|text| report("redis publish", text));
    wrong_event(history).into_iter().for_each(|text| report("redis events", text));
    history.strict_difference.iter().for_each(|text| report("strict replicas", text.clone()));
    history.locks_left.iter().for_each(|text| report("locks left", text.clone()));
    violations
}

/// Returns the history as it was at some time.
fn before(operations: &[Operation], at_us: u64) -> Vec<Operation> {
    let mut operations = uncertain_during(operations, &(at_us..=at_us));
    operations.retain(|operation| operation.invoked <= at_us);
    operations
}

/// Returns the history without the replies of the operations that ran during some time.
fn uncertain_during(operations: &[Operation], time_us: &RangeInclusive<u64>) -> Vec<Operation> {
    let mut operations = operations.to_vec();
    for operation in &mut operations {
        if operation.returned > *time_us.start() && operation.invoked <= *time_us.end() {
            operation.replies = operation.request.failed(Reply::MaybeApplied);
        }
    }
    operations
}

fn lack_of_progress(history: &RedisHistory, after_ms: u64) -> Option<String> {
    let is_progress = |operation: &Operation| {
        operation.invoked >= after_ms * 1000
            && !operation.has_failed()
            && operation.request.commands().iter().any(|words| words[0] != "GET")
    };
    (!history.work.operations.iter().any(is_progress))
        .then(|| format!("no write has succeeded after {after_ms} ms"))
}

fn allow_abort_by_conversion(
    operations: &mut [Operation],
    converted_us: &RangeInclusive<u64>,
    excuses: &Excuses,
) {
    let mut watched_at = BTreeMap::new();
    for operation in operations {
        match operation.request {
            Request::Watch(_) => _ = watched_at.insert(operation.client, operation.invoked),
            Request::Multi { watched: true, .. } if operation.replies == [Reply::Nil] => {
                let was_before = watched_at.get(&operation.client).is_some_and(|at| at <= converted_us.end());
                if excuses.grant(
                    Exemption::AbortedByConversion,
                    was_before && operation.returned >= *converted_us.start(),
                ) {
                    operation.replies = vec![Reply::NotApplied];
                }
            }
            _ => {}
        }
    }
}

/// Returns a failure from the clients' work that the run's faults do not allow.
fn forbidden_failure<'h>(history: &'h RedisHistory, excuses: &Excuses) -> Option<&'h String> {
    let is_forbidden = |host| {
        history.is_healthy
            || history.promises.contains(&Promise::NoErrors) && !history.stopped_hosts.contains(&host)
    };
    let traced = history.traced.iter().filter_map(|command| Some((command.door, command.failure.as_ref()?)));
    let mut failures = history.work.failures.iter().map(|(host, text)| (*host, text)).chain(traced);
    let is_publish_in_doubt = |text: &str| {
        history.promises.contains(&Promise::Atomic)
            && !history.has_strict_bucket
            && text.contains("EVAL <announce>")
            && text.contains("maybe_applied")
    };
    failures
        .find(|(host, text)| {
            is_forbidden(*host) && !excuses.grant(Exemption::PublishInDoubt, is_publish_in_doubt(text))
        })
        .map(|(_, text)| text)
}

fn exemption_for(excuse: Excuse) -> Exemption {
    match excuse {
        Excuse::ClockSkew => Exemption::ClockSkew,
        Excuse::PopWithoutReply => Exemption::PopWithoutReply,
        Excuse::TooManyUncertain => Exemption::TooManyUncertain,
    }
}

/// In a healthy run, a key's events repeat this cycle: `new`, other events, and one that removes the key. Every lease expires.
fn wrong_event(history: &RedisHistory) -> Option<String> {
    let mut by_key: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let events =
        history.published.iter().filter_map(|message| message.strip_prefix(KEYSPACE)?.rsplit_once(' '));
    // The run ends before the last leases of its closing phase.
    let is_promised =
        |key: &str| history.promises.contains(&Promise::Events) && !key.contains(":afterwards.");
    events
        .filter(|(key, _)| history.is_healthy || is_promised(key))
        .for_each(|(key, event)| by_key.entry(key).or_default().push(event));
    by_key.into_iter().find_map(|(key, events)| {
        let mut exists = false;
        for (position, &event) in events.iter().enumerate() {
            let replaces = matches!(events.get(position + 1), Some(&("rename_to" | "copy_to")));
            if exists == (event == "new") && !replaces {
                return Some(format!(
                    "the events of {key} are impossible: {}",
                    events[..=position].join(" ")
                ));
            }
            exists = !matches!(event, "del" | "expired" | "rename_from");
        }
        (exists && key.ends_with("lease")).then(|| format!("{key} has never expired: {}", events.join(" ")))
    })
}

const KEYSPACE: &str = "__keyspace@";

/// Compares the messages that [`Script::Announce`] published (a token and a number each) with the script's replies.
fn wrong_message(history: &RedisHistory) -> Option<String> {
    let mut runs: BTreeMap<String, &Operation> = BTreeMap::new();
    for operation in history.operations() {
        if let [words] = operation.request.commands()
            && let [_, text, _, channel, token, _] = &words[..]
            && text == Script::Announce.text()
        {
            runs.insert(format!("{channel} {token}"), operation);
        }
    }
    let mut published = BTreeSet::new();
    for message in history.published.iter().filter(|message| !message.starts_with(KEYSPACE)) {
        let parts = message.rsplit_once(' ').and_then(|(run, number)| Some((run, *runs.get(run)?, number)));
        let Some((run, operation, number)) = parts else {
            return Some(format!("no client published {message:?}"));
        };
        let is_right = match &operation.replies[0] {
            Reply::Integer(reply) => reply.to_string() == number,
            reply => *reply == Reply::MaybeApplied,
        };
        if !is_right || !published.insert(run) {
            return Some(format!(
                "{message:?} is published twice, or by a run that did not count:\n  {operation}"
            ));
        }
    }
    let is_due = |operation: &Operation| history.is_healthy && !operation.has_failed();
    let unpublished =
        runs.iter().find(|(run, operation)| is_due(operation) && !published.contains(run.as_str()));
    unpublished
        .map(|(_, operation)| format!("the message of this script was never published:\n  {operation}"))
}
