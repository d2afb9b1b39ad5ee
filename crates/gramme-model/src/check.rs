//! Judges a history.
//!
//! It sees no terms, logs or votes. An attempt counts as effective if a client got its reply, anti-entropy saw a value of it, or an
//! effective attempt read one. Ranks only suggest a serial order: the order must then respect real time, and explain every read when it is
//! replayed on a plain array. The replay has all writes of every effective attempt, so it also checks that each is all or nothing.

use crate::history::{Execution, History};
use crate::replica::{Attempt, Version};
use crate::ring::{KEYS, Key};
use std::fmt;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Violation {
    /// These attempts form a cycle: each must precede the next.
    NoSerialOrder(Vec<Attempt>),
    WrongRead {
        attempt: Attempt,
        key: Key,
    },
    TookEffectTwice {
        run: usize,
    },
    MissedSloppyWrite {
        attempt: Attempt,
        write: Attempt,
    },
    /// What the healed cluster failed to do.
    Stuck(&'static str),
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoSerialOrder(cycle) => write!(f, "no serial order: attempts {cycle:?} form a cycle"),
            Self::WrongRead { attempt, key } => {
                write!(f, "attempt {attempt} read a wrong value of key {key}")
            }
            Self::TookEffectTwice { run } => write!(f, "run {run} took effect twice"),
            Self::MissedSloppyWrite { attempt, write } => {
                write!(f, "attempt {attempt} missed the sloppy write {write}, which had reached a majority")
            }
            Self::Stuck(goal) => write!(f, "the healed cluster did not {goal}"),
        }
    }
}

type Effective<'a> = Vec<(Attempt, &'a Execution)>;

/// Returns how many unanswered runs have taken effect.
pub(crate) fn check(history: &History) -> Result<usize, Violation> {
    let effective = effective(history);
    let mut has_run = vec![false; history.calls.len()];
    for run in effective.iter().filter_map(|(_, execution)| execution.run) {
        if std::mem::replace(&mut has_run[run], true) {
            return Err(Violation::TookEffectTwice { run });
        }
    }
    replay(&serial_order(history, &effective)?)?;
    check_sloppy_writes(history, &effective)?;
    Ok(history.calls.iter().zip(has_run).filter(|(call, has_run)| *has_run && call.answer.is_none()).count())
}

fn effective(history: &History) -> Effective<'_> {
    let answered = history.calls.iter().filter_map(|call| Some(call.answer?.0));
    let sloppy = history.sloppy.iter().map(|write| write.version.value);
    let mut unvisited: Vec<Attempt> = answered.chain(sloppy).chain(history.exposed.iter().copied()).collect();
    let mut is_visited = vec![false; history.executions.len()];
    let mut effective = Vec::new();
    while let Some(attempt) = unvisited.pop() {
        if !std::mem::replace(&mut is_visited[attempt], true)
            && let Some(execution) = &history.executions[attempt]
        {
            unvisited.extend(execution.reads.iter().map(|(_, version)| version.value));
            effective.push((attempt, execution));
        }
    }
    effective.sort_by_key(|&(attempt, _)| attempt);
    effective
}

/// A sloppy write and an unanswered run have no end, so they may take effect at any time after they began.
fn serial_order<'a>(history: &History, effective: &Effective<'a>) -> Result<Effective<'a>, Violation> {
    let precedes = |a: &Execution, b: &Execution| {
        let any =
            |left: &[(Key, Version)], right: &[(Key, Version)], holds: fn(&Version, &Version) -> bool| {
                left.iter().any(|(key, x)| right.iter().any(|(other, y)| key == other && holds(x, y)))
            };
        a.run.and_then(|run| history.calls[run].answer).is_some_and(|(_, ended)| ended < b.began)
            || any(&a.writes, &b.writes, Version::lt)
            || any(&a.writes, &b.reads, Version::le)
            || any(&a.reads, &b.writes, Version::lt)
    };
    let (mut left, mut order) = (effective.clone(), Vec::new());
    // Walks back from any attempt, until it finds one that nothing precedes or runs into its own path.
    let mut path: Effective<'_> = Vec::new();
    while let Some(&(attempt, execution)) = path.last().or(left.first()) {
        if path.is_empty() {
            path.push((attempt, execution));
        }
        match left.iter().find(|&&(other, earlier)| other != attempt && precedes(earlier, execution)) {
            Some(&earlier) => {
                if let Some(start) = path.iter().position(|&(other, _)| other == earlier.0) {
                    return Err(Violation::NoSerialOrder(
                        path[start..].iter().rev().map(|it| it.0).collect(),
                    ));
                }
                path.push(earlier);
            }
            None => {
                left.retain(|&(other, _)| other != attempt);
                order.extend(path.pop());
            }
        }
    }
    Ok(order)
}

fn replay(order: &Effective<'_>) -> Result<(), Violation> {
    let mut values = [0; KEYS];
    for &(attempt, execution) in order {
        if let Some(&(key, _)) = execution.reads.iter().find(|(key, read)| values[*key] != read.value) {
            return Err(Violation::WrongRead { attempt, key });
        }
        for &(key, _) in &execution.writes {
            values[key] = attempt;
        }
    }
    Ok(())
}

/// A run that begins after a sloppy write has reached a majority reads and writes no lower version of its key.
fn check_sloppy_writes(history: &History, effective: &Effective<'_>) -> Result<(), Violation> {
    for write in &history.sloppy {
        let Some(reached) = write.reached_majority else { continue };
        let misses = |execution: &Execution| {
            let mut versions = execution.reads.iter().chain(&execution.writes);
            execution.began > reached && versions.any(|&(key, it)| key == write.key && it < write.version)
        };
        if let Some(&(attempt, _)) = effective.iter().find(|(_, execution)| misses(execution)) {
            return Err(Violation::MissedSloppyWrite { attempt, write: write.version.value });
        }
    }
    Ok(())
}
