//! The one exception to strict serializability under [`Promise::Safe`](crate::workload::redis::Promise::Safe): a plain SET that was
//! accepted without a majority of its key's homes takes effect when it reaches one.
//!
//! Both facts come from the ground truth. A SET counts as sloppy only if too few homes had it at its reply, and so many hosts were out of
//! its door's reach that a majority may have been missing.

use super::reach::Reach;
use crate::check::exemption::{Excuses, Exemption};
use crate::workload::redis::RedisHistory;
use gramme_check::redis::{Operation, Reply, Request};
use std::collections::BTreeSet;

/// Returns the clients' work, in which each sloppy SET lasts until a majority has it. If another write has overtaken it on the way, it may
/// take effect at any time or never.
pub(super) fn delay_sloppy_sets(history: &RedisHistory, n: usize, excuses: &Excuses) -> Vec<Operation> {
    let mut operations = history.work.operations.clone();
    let mut unused_clients = operations.iter().map(|operation| operation.client + 1).max().unwrap_or(0)..;
    for (operation, &door) in operations.iter_mut().zip(&history.work.doors) {
        for part in acknowledged_sets(operation) {
            let words = &operation.request.commands()[part];
            let on_majority = reached_majority(history, n, (&words[1], &words[2]), operation.invoked);
            let is_sloppy = on_majority.is_none_or(|at| at > operation.returned)
                && may_lack_majority(history, n, door, operation);
            if !excuses.grant(Exemption::SloppySet, is_sloppy) {
                continue;
            }
            match (&operation.request, on_majority) {
                // Its client's later requests may come before it too.
                (Request::Command(_), Some(at)) => {
                    (operation.returned, operation.client) =
                        (at, unused_clients.next().expect("it is endless"))
                }
                _ => operation.replies[part] = Reply::MaybeApplied,
            }
        }
    }
    operations
}

/// Returns the positions of the plain SETs that succeeded outside a transaction.
fn acknowledged_sets(operation: &Operation) -> Vec<usize> {
    let is_alone = matches!(operation.request, Request::Command(_) | Request::Pipeline(_));
    let commands = operation.commands_with_replies().enumerate();
    let sets = commands.filter(|(_, (words, reply))| {
        is_alone && words[0] == "SET" && words.len() == 3 && **reply == Reply::ok()
    });
    sets.map(|(position, _)| position).collect()
}

/// Returns when a majority of `n` homes had stored this value of a key since `from`.
fn reached_majority(history: &RedisHistory, n: usize, (key, value): (&str, &str), from: u64) -> Option<u64> {
    let mut homes = BTreeSet::new();
    let stored = history.truth.strings.iter().flatten().find(|stored| {
        stored.at >= from
            && stored.value == value
            && stored.row.ends_with(key.as_bytes())
            && homes.insert(stored.host)
            && homes.len() > n / 2
    });
    stored.map(|stored| stored.at)
}

/// Whether so many hosts were out of the door's reach at some instant of an operation that the other homes would be no majority. Any
/// hosts count, since a ring change may make them homes.
fn may_lack_majority(history: &RedisHistory, n: usize, door: usize, operation: &Operation) -> bool {
    let (truth, hosts) = (&history.truth, Vec::from_iter(0..history.hosts));
    let starts = truth.outages.iter().map(|outage| outage.span.start);
    let instants = starts.filter(|at| (operation.invoked..operation.returned).contains(at));
    instants
        .chain([operation.invoked])
        .filter_map(|at| Reach::new(truth, &hosts, door, at))
        .any(|reach| hosts.iter().filter(|&&host| !reach.includes(host)).count() >= n.div_ceil(2))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::truth::{Component, StoredString};
    use gramme_check::redis::check_strict;

    const SECOND: u64 = 1_000_000;

    fn command(client: usize, second: u64, line: &str, reply: Reply) -> Operation {
        let request = Request::Command(line.split(' ').map(str::to_owned).collect());
        let invoked = second * SECOND;
        Operation { client, invoked, returned: invoked + 10, request, replies: vec![reply] }
    }

    /// Whether a GET at that second may miss a SET of second 2 at host 0. The hosts `down` are out until second 3, and the homes store
    /// the value at the seconds `stored`.
    fn may_miss(get_at: u64, down: &[usize], stored: &[u64]) -> bool {
        let mut history = RedisHistory { hosts: 5, ..RedisHistory::default() };
        history.work.operations =
            vec![command(0, 2, "SET g/k v", Reply::ok()), command(0, get_at, "GET g/k", Reply::Nil)];
        history.work.doors = vec![0, 0];
        down.iter().for_each(|&host| history.truth.add_outage(Component::Process(host), SECOND..3 * SECOND));
        let string = |(host, &second): (usize, &u64)| StoredString {
            host,
            at: second * SECOND + 5,
            row: "row g/k".into(),
            value: "v".into(),
        };
        history.truth.strings = Some(stored.iter().enumerate().map(string).collect());
        check_strict(&delay_sloppy_sets(&history, 3, &Excuses::default()), 0).anomalies.is_empty()
    }

    #[test]
    fn a_sloppy_set_may_be_missed_until_a_majority_has_it() {
        assert!(may_miss(5, &[1, 2], &[2, 6]));
        assert!(!may_miss(7, &[1, 2], &[2, 6]));
        assert!(may_miss(7, &[1, 2], &[2]), "no majority ever had it");
    }

    #[test]
    fn a_set_is_not_sloppy_if_its_door_had_a_majority() {
        assert!(!may_miss(5, &[1, 2], &[2, 2]), "two homes had it at once");
        assert!(!may_miss(5, &[1], &[2, 6]), "a fallback must not stand in for a home that can be reached");
    }
}
