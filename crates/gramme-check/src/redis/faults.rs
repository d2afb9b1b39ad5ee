//! The checker for runs with crashes, pauses and network partitions. Reads may be stale, both sides of a network partition may take the
//! same job, and an unacknowledged transaction may be torn (partly applied). These rules still hold:
//!
//! - Any value that is read was written earlier, by a write that was not `not_applied`.
//! - In the end, a collection has every acknowledged element that nobody could have removed. A list has no element more often than it was
//!   pushed.
//! - In the end, a HyperLogLog that nobody has deleted counts every acknowledged element.
//! - In the end, a counter includes every acknowledged addition once, and each uncertain one at most once.
//! - In the end, a string that nobody has deleted has a value that no acknowledged write has replaced.

use super::effects::{Change, Collection, Effect, effects};
use super::history::{Anomaly, AnomalyKind, Excuse, Operation, Reply, Request, Verdict, by_group};
use super::scripts::Script;
use std::collections::{BTreeMap, BTreeSet};

/// If a counter has more possible final values than this, only its lower and upper bounds are checked.
const MAX_SUMS: usize = 4096;

type Finding = (AnomalyKind, String);

/// Returns one read request for each key that a history may have written. Send them after the faults have ended and the replicas have
/// converged.
pub fn final_reads(history: &[Operation]) -> Vec<Request> {
    let mut reads = BTreeMap::new();
    for effect in history.iter().flat_map(effects) {
        let (name, range): (_, &[&str]) = match effect.change {
            Change::Store(_) | Change::Add(_) => ("GET", &[]),
            Change::Insert(Collection::List, _) => ("LRANGE", &["0", "-1"]),
            Change::Insert(Collection::SortedSet, _) => ("ZRANGE", &["0", "-1"]),
            Change::Insert(Collection::Set, _) => ("SMEMBERS", &[]),
            Change::Insert(Collection::Hash, _) => ("HKEYS", &[]),
            Change::Insert(Collection::HyperLogLog, _) => ("PFCOUNT", &[]),
            Change::Insert(Collection::Stream, _) => {
                reads.insert(effect.key.clone(), Request::Command(Script::Drain.eval(&[&effect.key], &[])));
                continue;
            }
            Change::Remove(_) | Change::Clear | Change::ClearByPrefix => continue,
        };
        let words = [name, &effect.key].iter().chain(range).map(|word| (*word).to_owned()).collect();
        reads.insert(effect.key, Request::Command(words));
    }
    reads.into_values().collect()
}

/// Checks a history with faults against the results of its [`final_reads`]. `clock_error` is the maximum clock skew between two nodes, in
/// microseconds: of two writes closer than that, either may win. Use `u64::MAX` if it is unknown.
pub fn check_with_faults(history: &[Operation], finals: &[Operation], clock_error: u64) -> Verdict {
    let mut verdict = Verdict::default();
    let mut finals = by_group(finals);
    for (group, operations) in by_group(history) {
        let finals = finals.remove(group).unwrap_or_default();
        let effects: Vec<Effect<'_>> = operations.iter().flat_map(|operation| effects(operation)).collect();
        let final_values: BTreeMap<&str, &Reply> =
            (finals.iter().flat_map(|read| read.commands_with_replies()))
                .filter(|(_, reply)| !reply.is_failure())
                .filter_map(|(words, reply)| {
                    let key = Script::called_by(words).map_or(words.get(1), |call| call.keys.first());
                    Some((key?.as_str(), reply))
                })
                .collect();
        let mut by_key: BTreeMap<&str, Vec<&Effect<'_>>> = BTreeMap::new();
        for effect in &effects {
            by_key.entry(&effect.key).or_default().push(effect);
        }
        let prefixes = effects.iter().filter(|effect| effect.change == Change::ClearByPrefix);
        let cleared: BTreeSet<&str> = prefixes.map(|effect| effect.key.as_str()).collect();

        let everything = || operations.iter().chain(&finals).copied();
        let mut findings = Vec::from_iter(everything().find_map(unexpected_error));
        findings.extend(phantom(everything(), &effects));
        for (key, effects) in &by_key {
            let is_cleared = cleared.iter().any(|prefix| key.starts_with(prefix));
            if let Some(value) = final_values.get(key).filter(|_| !is_cleared) {
                findings.extend(check_key(key, effects, value, clock_error, &mut verdict.excused));
            }
        }
        let torn = operations.iter().filter(|operation| is_torn(operation, &final_values));
        verdict
            .torn
            .extend(torn.map(|operation| format!("this transaction is partly applied:\n  {operation}")));
        verdict.torn.extend(torn_transfer(group, &operations, &final_values));
        let anomalies = findings.into_iter().map(|(kind, description)| Anomaly {
            kind,
            group: group.to_owned(),
            description,
        });
        verdict.anomalies.extend(anomalies);
    }
    verdict
}

fn unexpected_error(operation: &Operation) -> Option<Finding> {
    let is_unexpected =
        |(_, reply): (_, &Reply)| matches!(reply, Reply::Error(text) if !text.contains("no such key"));
    let description = || format!("Redis would not give this error:\n  {operation}");
    operation
        .commands_with_replies()
        .any(is_unexpected)
        .then(|| (AnomalyKind::UnexpectedError, description()))
}

fn phantom<'a>(
    mut operations: impl Iterator<Item = &'a Operation>,
    effects: &[Effect<'_>],
) -> Option<Finding> {
    let mut first_written = BTreeMap::new();
    for effect in effects {
        if let Change::Store(value) | Change::Insert(_, value) = effect.change {
            first_written.entry(value).or_insert(effect.operation.invoked);
        }
        for words in effect.operation.request.commands() {
            if let (Change::Insert(Collection::Hash, _), [name, key, _, value]) = (effect.change, &words[..])
                && name == "HSET"
                && *key == effect.key
            {
                first_written.entry(value).or_insert(effect.operation.invoked);
            }
        }
    }
    operations.find_map(|operation| {
        let is_explained = |text: &&str| {
            *text == "OK"
                || text.parse::<i64>().is_ok()
                || first_written.get(text).is_some_and(|&written| written <= operation.returned)
        };
        let value = operation.replies.iter().flat_map(Reply::texts).find(|text| !is_explained(text))?;
        let description =
            format!("{value:?} shows, but no write of it can have been applied by then:\n  {operation}");
        Some((AnomalyKind::Phantom, description))
    })
}

fn check_key(
    key: &str,
    effects: &[&Effect<'_>],
    value: &Reply,
    clock_error: u64,
    excused: &mut Vec<Excuse>,
) -> Option<Finding> {
    let all = |test: fn(Change<'_>) -> bool| effects.iter().all(|effect| test(effect.change));
    if all(|change| matches!(change, Change::Add(_))) {
        check_counter(key, effects, value, excused)
    } else if all(|change| matches!(change, Change::Store(_))) {
        let finding = check_string(key, effects, value, clock_error);
        let needs_skew = finding.is_none() && check_string(key, effects, value, 0).is_some();
        excused.extend(needs_skew.then_some(Excuse::ClockSkew));
        finding
    } else if all(|change| matches!(change, Change::Insert(Collection::HyperLogLog, _))) {
        check_hyperloglog(key, effects, value)
    } else if all(|change| matches!(change, Change::Insert(..) | Change::Remove(_))) {
        check_collection(key, effects, value, excused)
    } else {
        None
    }
}

fn check_counter(
    key: &str,
    effects: &[&Effect<'_>],
    value: &Reply,
    excused: &mut Vec<Excuse>,
) -> Option<Finding> {
    let (mut acknowledged, mut optional) = (0, Vec::new());
    for effect in effects {
        let Change::Add(amount) = effect.change else { continue };
        if effect.is_acknowledged {
            acknowledged += amount;
        } else {
            optional.push(amount);
        }
    }
    let excess = value.number().map(|number| number.saturating_sub(acknowledged));
    if excess.is_some_and(|excess| may_be_subset_sum(excess, &optional, excused)) {
        return None;
    }
    let kind = if excess > Some(0) { AnomalyKind::Duplicated } else { AnomalyKind::Lost };
    let mut description = format!(
        "{key} ends as {value}. Its acknowledged additions make {acknowledged}, and no choice among {} uncertain \
         ones explains the difference.",
        optional.len()
    );
    let has_that_amount = |effect: &&&Effect<'_>| matches!(effect.change, Change::Add(amount) if Some(amount.abs()) == excess.map(i64::saturating_abs));
    if let Some(suspect) = effects.iter().find(has_that_amount) {
        description += &format!(" It is the amount of:\n  {}", suspect.operation);
    }
    Some((kind, description))
}

fn may_be_subset_sum(target: i64, amounts: &[i64], excused: &mut Vec<Excuse>) -> bool {
    let mut sums = BTreeSet::from([0]);
    for amount in amounts {
        if sums.len() > MAX_SUMS {
            let lowest: i64 = amounts.iter().filter(|amount| **amount < 0).sum();
            let highest: i64 = amounts.iter().filter(|amount| **amount > 0).sum();
            let is_within_bounds = (lowest..=highest).contains(&target);
            excused.extend((is_within_bounds && !sums.contains(&target)).then_some(Excuse::TooManyUncertain));
            return is_within_bounds;
        }
        sums.extend(sums.clone().into_iter().map(|sum| sum + amount));
    }
    sums.contains(&target)
}

fn check_string(key: &str, effects: &[&Effect<'_>], value: &Reply, clock_error: u64) -> Option<Finding> {
    let mut acknowledged =
        effects.iter().filter(|effect| effect.is_acknowledged).map(|effect| effect.operation);
    let lost = match value {
        Reply::Text(text) => {
            let sources: Vec<_> =
                effects.iter().filter(|effect| effect.change == Change::Store(text)).collect();
            if sources.is_empty() {
                return Some((
                    AnomalyKind::Phantom,
                    format!("{key} ends as {value}, which nobody stored there"),
                ));
            }
            acknowledged.find(|later| {
                let has_read_it = |(words, reply): (&Vec<String>, &Reply)| {
                    words[0] == "GETSET" && words[1] == key && reply == value
                };
                let is_older = |source: &&&Effect<'_>| {
                    source.is_acknowledged
                        && source.operation.returned.saturating_add(clock_error) < later.invoked
                };
                sources.iter().all(is_older)
                    || sources.len() == 1 && later.commands_with_replies().any(has_read_it)
            })
        }
        _ => acknowledged.next_back(),
    };
    lost.map(|write| {
        (AnomalyKind::Lost, format!("{key} ends as {value}, which this write has replaced:\n  {write}"))
    })
}

fn check_hyperloglog(key: &str, effects: &[&Effect<'_>], value: &Reply) -> Option<Finding> {
    let (mut acknowledged, mut sent) = (BTreeSet::new(), BTreeSet::new());
    for effect in effects {
        let Change::Insert(_, element) = effect.change else { continue };
        acknowledged.extend(effect.is_acknowledged.then_some(element));
        sent.insert(element);
    }
    let (least, most) = (acknowledged.len() as i64, sent.len() as i64);
    let kind = match value.number() {
        Some(count) if count > most => AnomalyKind::Phantom,
        Some(count) if count >= least => return None,
        _ => AnomalyKind::Lost,
    };
    Some((
        kind,
        format!("{key} counts {value} in the end, of {most} elements of which {least} were acknowledged"),
    ))
}

fn check_collection(
    key: &str,
    effects: &[&Effect<'_>],
    value: &Reply,
    excused: &mut Vec<Excuse>,
) -> Option<Finding> {
    let mut inserts: BTreeMap<&str, Vec<&Effect<'_>>> = BTreeMap::new();
    let (mut removed, mut unknown_removals) = (BTreeSet::new(), 0);
    for &effect in effects {
        match effect.change {
            Change::Insert(_, element) => inserts.entry(element).or_default().push(effect),
            Change::Remove(Some(element)) => _ = removed.insert(element),
            _ => unknown_removals += 1,
        }
    }
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for element in value.texts() {
        *counts.entry(element).or_default() += 1;
    }
    for (element, &count) in &counts {
        let Some(sources) = inserts.get(element) else {
            return Some((
                AnomalyKind::Phantom,
                format!("{key} ends with {element:?}, which nobody added to it"),
            ));
        };
        if count > sources.len() {
            let description =
                format!("{key} ends with {element:?} {count} times:\n  {}", sources[0].operation);
            return Some((AnomalyKind::Duplicated, description));
        }
    }
    let missing: Vec<_> = (inserts.iter())
        .filter(|(element, _)| !counts.contains_key(*element) && !removed.contains(*element))
        .filter_map(|(_, sources)| sources.iter().find(|source| source.is_acknowledged))
        .collect();
    excused.extend((1..=unknown_removals).contains(&missing.len()).then_some(Excuse::PopWithoutReply));
    (missing.len() > unknown_removals).then(|| {
        let mut description = format!(
            "{key} lacks {} acknowledged elements, and pops without a reply can have taken {unknown_removals}:",
            missing.len()
        );
        description.extend(missing.iter().take(4).map(|source| format!("\n  {}", source.operation)));
        (AnomalyKind::Lost, description)
    })
}

/// If all writes of a group are transfers between counters, their sum must end as 0.
fn torn_transfer(
    group: &str,
    operations: &[&Operation],
    final_values: &BTreeMap<&str, &Reply>,
) -> Option<String> {
    let amount = |effect: &Effect<'_>| match effect.change {
        Change::Add(amount) if final_values.contains_key(effect.key.as_str()) => Some(amount),
        _ => None,
    };
    let is_balanced =
        |operation: &&Operation| effects(operation).iter().map(amount).sum::<Option<i64>>() == Some(0);
    let sum: i64 = final_values.values().map(|value| value.number()).sum::<Option<i64>>()?;
    (sum != 0 && operations.iter().all(is_balanced)).then(|| {
        let uncertain =
            operations.iter().filter(|operation| operation.has_failed() && !effects(operation).is_empty());
        let lines: String = uncertain.take(8).map(|operation| format!("\n  {operation}")).collect();
        format!("a transfer is partly applied: the accounts of {group} add up to {sum}{lines}")
    })
}

/// Returns whether a failed transaction that adds to several collections took effect in only some of them.
fn is_torn(operation: &Operation, final_values: &BTreeMap<&str, &Reply>) -> bool {
    if !operation.has_failed() {
        return false;
    }
    let shows = |effect: &Effect<'_>| match effect.change {
        Change::Insert(_, element) if effect.is_in_transaction => {
            Some(final_values.get(effect.key.as_str())?.texts().contains(&element))
        }
        _ => None,
    };
    effects(operation).iter().filter_map(shows).collect::<BTreeSet<bool>>().len() == 2
}
