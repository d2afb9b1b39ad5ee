//! Finds a node's problems, each with a remedy for the administrator. If a problem resolves itself, the text says so.

use super::{Member, State, catch_up, memory, overload, refusal};
use gramme_api::overview::Problem;
use gramme_api::status::{Status, Trust};
use gramme_core::limits::CLOCKS_AGREE_MS;
use gramme_text::figures::{bytes, counted, span};
use std::collections::BTreeSet;

pub(super) fn problem(what: impl Into<String>, remedy: impl Into<String>) -> Problem {
    Problem { what: what.into(), remedy: remedy.into() }
}

/// The cluster-wide facts that a member's problems depend on.
pub(super) struct Cluster<'a> {
    pub(super) nodes: u64,
    /// The number of copies of each key.
    pub(super) copies: u64,
    pub(super) is_slow: bool,
    /// The names of all members.
    pub(super) members: &'a BTreeSet<&'a str>,
    /// The names of removed nodes that are still handing over their data.
    pub(super) leaving: &'a BTreeSet<&'a str>,
    /// The names of the nodes that are reported together, as an outage.
    pub(super) in_outage: &'a BTreeSet<&'a str>,
}

/// Returns the problems of a member, the worst first.
pub(super) fn find(member: &Member<'_>, cluster: &Cluster<'_>) -> Vec<Problem> {
    let copies = cluster.copies;
    let mut found: Vec<Problem> = state_problem(member, cluster).into_iter().collect();
    found.extend(member.status.as_ref().ok().and_then(certificate));
    // Skip the other problems if the member is not serving, because they would only be consequences of that.
    if let (true, Ok(status)) = (member.state.serves(), member.status) {
        found.extend(memory::find(status));
        found.extend(overload::find(status));
        found.extend(damaged_rows(status, copies));
        found.extend(damaged_partitions(status, copies));
        found.extend(clock(status));
        found.extend(hints(status));
        found.extend(catch_up::stuck(status));
        found.extend(tombstones(status, cluster.members, &(cluster.leaving | cluster.in_outage)));
        found.extend(audits(status));
        found.extend(crowded_keys(status));
    }
    found
}

/// Reports a problem if the node's system clock is too far from those of most members.
fn clock(status: &Status) -> Option<Problem> {
    let ahead_ms = status.node.clock.ahead_ms;
    let off_ms = ahead_ms.unsigned_abs();
    let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
    (off_ms > CLOCKS_AGREE_MS).then(|| {
        problem(
            format!(
                "its clock is {} {direction} most other nodes' clocks, so it uses their time",
                span(off_ms / 1000)
            ),
            "correct its clock, and run a time service (chrony, ntpd) there",
        )
    })
}

fn state_problem(member: &Member<'_>, cluster: &Cluster<'_>) -> Option<Problem> {
    let status = member.status.as_ref();
    if let Some(problem) = status.err().and_then(|error| refusal::problem(error)) {
        return Some(problem);
    }
    let has_fallbacks = cluster.nodes > cluster.copies;
    Some(match member.state {
        State::Up | State::Filling | State::Suspect | State::Unknown(_) => return None,
        State::Down if cluster.leaving.contains(member.name) => problem(
            "it is down, and has not finished leaving",
            format!("start it again; if it is lost for good, gramme cluster leave {} --lost", member.name),
        ),
        State::Down if has_fallbacks => problem(
            "it is down; other nodes take its place, and keep what it misses as hints",
            "start it again to receive the hints; if its disk is lost, start it with an empty directory, and it is refilled; if the machine is gone for good, replace it (gramme cluster replace)",
        ),
        State::Down => problem(
            "it is down; the cluster has only N nodes, so there is no fallback for it",
            "start it again, and it fetches what it missed from the others; if its disk is lost, start it with an empty directory, and it is refilled; if the machine is gone for good, replace it (gramme cluster replace)",
        ),
        State::CutOff => problem(
            "it responds over HTTP, but the queried node cannot reach it as a peer",
            "look at the network between their peer addresses",
        ),
        State::NoAnswer => no_answer(member),
        State::Unproven => unproven(status.ok()?),
        State::CatchingUp => catch_up::catching_up(status.ok()?),
        State::Stopping => problem("it is shutting down", "start it again when you are done with it"),
        State::Slow if cluster.is_slow => problem(
            "it answers over ten times slower than usual, as most nodes do",
            "check the load on the machines, and the network between them",
        ),
        State::Slow => problem(
            "it is over ten times slower than its neighbours, or fails where they do not: reads try it last and it coordinates nothing, but it still gets every write",
            "check its disk, its load and its network",
        ),
        State::DiskStalls => {
            problem("its own syncs take over ten times as long as usual", "look at its disk")
        }
        State::Broken => problem(
            format!("its store is broken: {}", status.ok()?.store.broken.as_ref()?),
            if cluster.copies == 1 {
                "start it again; if that does not help, start it with an empty directory and restore from a backup"
            } else {
                "start it again; if that does not help, start it with an empty directory, and it is refilled"
            },
        ),
        // Full memory is reported separately.
        State::Full if !status.ok()?.store.full => return None,
        State::Full => problem(
            "its disk is full: it accepts only reads and deletes",
            "delete keys, or free up disk space",
        ),
    })
}

/// Explains why the queried node cannot reach a member's HTTP door: a wrong address, or a certificate that does not cover it.
fn no_answer(member: &Member<'_>) -> Problem {
    let http = &member.described.http;
    let reason = member.status.as_ref().err().map_or("it does not answer", String::as_str);
    problem(
        format!("the queried node reaches it as a peer, but not over HTTP at {http}: {reason}"),
        if reason.contains("certificate") {
            "give it a certificate for the address at which the others reach it (gramme cluster cert renew --host); docs/membership.md has the steps for a machine with another address"
        } else if reason.contains("tls.clients") {
            "set tls.clients to \"off\" on all nodes or on none, and check that no other program has its address"
        } else {
            "check that the other nodes can reach its listen.http; if the machine's address has changed and the node listens on all interfaces, set its listen.advertise"
        },
    )
}

fn unproven(status: &Status) -> Problem {
    let lacking = refilling(status);
    let lost = "it has lost data, so reads do not count its \"not found\" until it is refilled";
    if !lacking.is_empty() {
        problem(format!("{lost}: {lacking}"), "wait, and keep those nodes running")
    } else if status.node.trust == Trust::Lost {
        problem(lost, "wait, and keep the other nodes running")
    } else if status.node.trust != Trust::Proving {
        problem(
            "it has just started, and is checking with the other nodes that it has lost no data",
            "wait a moment, or start the members that are down: it needs one other home of each key, and all of them if its data directory is a copy",
        )
    } else {
        problem(
            "its store is new, and not every other member has answered it yet",
            "start all members, also those that joined later, since they may have the cluster's data; if those that are down have none, gramme cluster bootstrap --yes-others-have-no-data",
        )
    }
}

/// Says how many partitions are being refilled, and from which nodes they still need data.
fn refilling(status: &Status) -> String {
    let partitions = &status.refilling;
    if partitions.is_empty() {
        return String::new();
    }

    let from: BTreeSet<&str> =
        partitions.iter().flat_map(|partition| &partition.from).map(String::as_str).collect();
    let from: Vec<&str> = from.into_iter().collect();
    format!(
        "{} still need data from {}",
        counted(partitions.len() as u64, "partition", "partitions"),
        from.join(", ")
    )
}

/// Reports a problem if peers refuse the node's certificate, or soon will.
fn certificate(status: &Status) -> Option<Problem> {
    status.machine.certificate.as_ref()?.problem.clone()
}

fn damaged_rows(status: &Status, copies: u64) -> Option<Problem> {
    let rows = Some(status.store.damaged_rows).filter(|rows| *rows > 0)?;
    let rows = counted(rows, "row", "rows");
    Some(if copies == 1 {
        problem(
            format!("{rows} cannot be read, and there is no other copy"),
            "look at the disk, and write their keys again: `gramme repair status` names some",
        )
    } else {
        problem(
            format!("{rows} cannot be read; other replicas serve them, and will repair them"),
            "look at the disk",
        )
    })
}

fn damaged_partitions(status: &Status, copies: u64) -> Option<Problem> {
    let partitions = Some(status.store.damaged_partitions).filter(|partitions| *partitions > 0)?;
    let partitions = counted(partitions, "partition", "partitions");
    // The log engine knows the keys of its damaged rows, so each can be repaired or rewritten individually.
    if status.store.engine == "log" {
        return (copies == 1).then(|| {
            problem(
                format!("lists and backups of {partitions} with damaged rows are refused"),
                "write or delete the keys that `gramme repair status` names",
            )
        });
    }
    Some(if copies == 1 {
        problem(
            format!(
                "parts of its store cannot be read, in {partitions}, and lists and backups of them are refused"
            ),
            "there is no other copy: move its data directory away, start it, and restore from a backup",
        )
    } else {
        problem(
            format!(
                "parts of its store cannot be read, in {partitions}; other nodes answer for them, but a node that needs all data from this one waits"
            ),
            "stop it, move its data directory away and start it, and it is refilled",
        )
    })
}

/// Reports a problem if the node's hints take too much space or are too old.
fn hints(status: &Status) -> Option<Problem> {
    let node = &status.node;
    let (used, max, old_ms) = (node.hint_bytes, node.hint_bytes_max, node.hint_oldest_ms);
    if node.hint_alarm {
        return Some(problem(
            format!(
                "it keeps {} of at most {} of hints for unreachable nodes; beyond that it refuses new hints",
                bytes(used),
                bytes(max)
            ),
            "bring them back, or raise storage.hints_mb",
        ));
    }
    (old_ms >= HINTS_OLD_MS).then(|| {
        problem(
            format!(
                "it has kept {} for {} for unreachable nodes",
                counted(node.hints, "hint", "hints"),
                span(old_ms / 1000)
            ),
            "bring them back",
        )
    })
}

/// Finds tombstones that cannot be removed, and names the nodes that have not seen them. Omits the nodes in `reported`: removed nodes and
/// those in an outage, which are reported elsewhere.
fn tombstones(status: &Status, members: &BTreeSet<&str>, reported: &BTreeSet<&str>) -> Option<Problem> {
    let blocking = status.store.reclaim_blocked_by.iter().map(String::as_str);
    let blocking: Vec<&str> = blocking.filter(|name| !reported.contains(name)).collect();
    let count = Some(status.store.tombstones).filter(|count| *count > 0)?;
    let have = if blocking.len() == 1 { "has" } else { "have" };
    let first = blocking.first()?;
    Some(problem(
        format!(
            "it keeps {} until {} {have} seen them",
            counted(count, "tombstone", "tombstones"),
            blocking.join(" and ")
        ),
        match members.contains(first) {
            true => format!(
                "they are removed once that node is up and has caught up; if {first} is lost for good, replace it (gramme cluster replace)"
            ),
            false => format!(
                "force-commit removed {first}, which may still be running; if it is lost for good, commit any other ring change"
            ),
        },
    ))
}

/// Finds audits that are long overdue. Audits run regularly, so this means that two homes cannot compare their replicas.
fn audits(status: &Status) -> Option<Problem> {
    let oldest_ms = status.audits.oldest_ms;
    let is_overdue = oldest_ms > AUDITS_OVERDUE * status.audits.interval_ms.max(60_000);
    is_overdue.then(|| {
        problem(
            format!("some of its partitions last passed an audit {} ago", span(oldest_ms / 1000)),
            "`gramme repair status` shows with which nodes",
        )
    })
}

/// Finds keys that are close to their bucket's sibling limit. At the limit, writes without a context are refused.
fn crowded_keys(status: &Status) -> Option<Problem> {
    let crowded = status.conflicts.buckets.iter().find(|bucket| bucket.crowded > 0)?;
    let (bucket, keys) = (&crowded.bucket, crowded.crowded);
    Some(problem(
        format!(
            "bucket {bucket} has {} with nearly as many values as it allows (siblings_max); at the limit, writes without a context are refused",
            counted(keys, "key", "keys")
        ),
        format!(
            "gramme ls {bucket} --conflicts names them; read each key, and write one value with the context of that read"
        ),
    ))
}

const HINTS_OLD_MS: u64 = 3_600_000;
/// Audits are a problem after this many intervals without a successful one.
const AUDITS_OVERDUE: u64 = 4;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::health::fixture;
    use serde_json::{Value as Json, json};

    fn what(found: Option<Problem>) -> Option<String> {
        found.map(|problem| problem.what)
    }

    #[test]
    fn a_node_that_is_refilled_says_from_whom() {
        let status: Status = fixture(json!({
            "refilling": [
                { "partition": 3, "from": ["n1", "n2"] },
                { "partition": 9, "from": ["n2"] },
            ],
        }));
        assert_eq!(refilling(&status), "2 partitions still need data from n1, n2");
        assert_eq!(refilling(&Status::default()), "");
    }

    #[test]
    fn tombstones_that_wait_for_somebody_are_told_with_the_name() {
        let status =
            |count: u64, by: &[&str]| json!({ "store": { "tombstones": count, "reclaim_blocked_by": by } });
        let expected = "it keeps 3 tombstones until n1 has seen them";
        let found = |status: Json, leaving: &[&str]| {
            what(tombstones(
                &fixture(status),
                &BTreeSet::from(["n1", "n2"]),
                &leaving.iter().copied().collect(),
            ))
        };
        assert_eq!(found(status(3, &["n1"]), &[]).as_deref(), Some(expected));
        let expected = "it keeps 3 tombstones until n1 and n2 have seen them";
        assert_eq!(found(status(3, &["n1", "n2"]), &[]).as_deref(), Some(expected));
        assert_eq!((found(status(0, &["n1"]), &[]), found(status(3, &[]), &[])), (None, None));
        assert_eq!(found(status(3, &["n1"]), &["n1"]), None, "it is about to leave, and has them soon");
    }

    #[test]
    fn a_node_that_a_forced_commit_removed_cannot_be_replaced_again() {
        let status = fixture(json!({ "store": { "tombstones": 3, "reclaim_blocked_by": ["n9"] } }));
        let remedy = |members: &[&str]| {
            tombstones(&status, &members.iter().copied().collect(), &BTreeSet::new())
                .expect("a problem")
                .remedy
        };
        assert!(remedy(&["n1", "n9"]).ends_with("(gramme cluster replace)"));
        assert!(remedy(&["n1"]).ends_with("commit any other ring change"));
    }

    #[test]
    fn audits_that_are_long_overdue_are_worth_a_word() {
        let status = |oldest_ms: u64| json!({ "audits": { "oldest_ms": oldest_ms, "interval_ms": 300_000 } });
        assert_eq!(audits(&fixture(status(1_200_000))), None);
        let expected = "some of its partitions last passed an audit 2 h ago";
        assert_eq!(what(audits(&fixture(status(7_200_000)))).as_deref(), Some(expected));
    }

    #[test]
    fn keys_that_soon_take_no_more_writes_are_told_with_their_bucket() {
        let status = |crowded: u64| {
            json!({ "conflicts": { "buckets": [
                { "bucket": "carts", "keys": 7, "crowded": 0 }, { "bucket": "notes", "keys": 3, "crowded": crowded },
            ] } })
        };
        assert_eq!(what(crowded_keys(&fixture(status(0)))), None, "a conflict is no problem of the cluster");
        assert!(
            what(crowded_keys(&fixture(status(1))))
                .unwrap()
                .starts_with("bucket notes has 1 key with nearly")
        );
    }

    #[test]
    fn hints_are_told_once_they_are_many_or_old() {
        let status = |alarm: bool, oldest_ms: u64| {
            json!({ "node": {
                "hints": 7, "hint_bytes": 900 << 20, "hint_bytes_max": 1 << 30, "hint_oldest_ms": oldest_ms,
                "hint_alarm": alarm,
            } })
        };
        assert_eq!(hints(&fixture(status(false, 60_000))), None);
        let many = what(hints(&fixture(status(true, 60_000)))).unwrap();
        assert!(many.starts_with("it keeps 900 MiB of at most 1.0 GiB"), "{many}");
        let old = what(hints(&fixture(status(false, 7_200_000))));
        assert_eq!(old.as_deref(), Some("it has kept 7 hints for 2 h for unreachable nodes"));
    }

    #[test]
    fn a_node_may_have_several_problems_and_each_says_what_to_do() {
        let status = Ok(fixture(json!({
            "node": { "hint_alarm": true },
            "store": { "full": true, "damaged_rows": 2, "damaged_partitions": 1 },
        })));
        let described = Default::default();
        let member = Member { name: "n", described: &described, status: &status, state: State::Full };
        for copies in [1, 3] {
            let none = &BTreeSet::new();
            let found = find(
                &member,
                &Cluster { nodes: 5, copies, is_slow: false, members: none, leaving: none, in_outage: none },
            );
            assert_eq!(found.len(), 4, "{found:#?}");
            assert!(found.iter().all(|problem| !problem.remedy.is_empty()));
        }
    }
}
