//! Decides what to do about one incarnation, from the reports of all nodes. This code uses no clock and no network.

use gramme_core::Incarnation;
use gramme_core::closed::{agreed, union};
use gramme_core::seen::SeenRow;
pub(super) use gramme_wire::SurveyReport as Report;

/// What the leader does next about an incarnation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// The leader waits: a node still uses the incarnation, or some homes still lack writes that other nodes have seen.
    Wait,
    /// The leader asks every node to freeze the incarnation at this set, and then closes it.
    Close(SeenRow),
    /// Some nodes have frozen a set that lacks writes that others have. All nodes are asked to freeze this larger set, so that they accept
    /// those writes.
    Widen(SeenRow),
    /// The incarnation is already closed at this set, and the leader announces that to all nodes.
    Announce(SeenRow),
}

/// Decides what the leader does next. Every node must have reported, and every home must have a complete copy.
pub(super) fn next(incarnation: Incarnation, reports: &[Report]) -> Next {
    if reports.iter().any(|report| report.live == Some(incarnation)) {
        return Next::Wait;
    }
    let ends = || reports.iter().filter_map(|report| report.ends.end(incarnation));
    if let Some(end) = ends().find(|end| end.closed) {
        return Next::Announce(end.set.clone());
    }
    let row = |report: &Report| report.seen.row(incarnation).cloned().unwrap_or_default();
    let (homes, others): (Vec<&Report>, Vec<&Report>) =
        reports.iter().partition(|report| report.home.is_some());
    let homes: Vec<SeenRow> = homes.into_iter().map(row).collect();
    let others: Vec<SeenRow> = others.into_iter().map(row).collect();
    let frozen: Vec<&SeenRow> = ends().map(|end| &end.set).collect();
    match agreed(&homes, &others) {
        Some(set) if frozen.iter().all(|frozen| set.contains(frozen)) => Next::Close(set),
        _ if frozen.is_empty() => Next::Wait,
        _ => {
            let all = union(homes.iter().chain(&others).chain(frozen.iter().copied()));
            if frozen.iter().all(|frozen| **frozen == all) { Next::Wait } else { Next::Widen(all) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::closed::{Closed, End};
    use gramme_core::{NodeId, Seen};
    use gramme_wire::Generation;

    const DEAD: Incarnation = Incarnation(9);

    fn row(numbers: &[u64]) -> SeenRow {
        SeenRow::from_ranges(numbers.iter().map(|&n| (n - 1, n)))
    }

    fn report(node: u64, is_home: bool, numbers: &[u64]) -> Report {
        let generation = Generation { number: 1, complete: true };
        let mut seen = Seen::new();
        seen.set_row(DEAD, row(numbers));
        let home = is_home.then_some(generation);
        Report { node: NodeId(node), home, live: Some(Incarnation(node)), seen, ends: Closed::new() }
    }

    fn ended(mut report: Report, numbers: &[u64], closed: bool) -> Report {
        report.ends.set(DEAD, End { set: row(numbers), closed });
        report
    }

    #[test]
    fn it_is_closed_once_nobody_lives_it_and_the_homes_agree() {
        let plan = |live| {
            let mut last = report(3, false, &[3]);
            last.live = live;
            next(DEAD, &[report(1, true, &[1, 3]), report(2, true, &[1, 3]), last])
        };
        assert_eq!(plan(None), Next::Close(row(&[1, 3])));
        assert_eq!(plan(Some(DEAD)), Next::Wait, "a fallback lives it");
    }

    #[test]
    fn what_one_home_lacks_or_a_hint_store_alone_has_is_waited_for() {
        assert_eq!(next(DEAD, &[report(1, true, &[1, 3]), report(2, true, &[3])]), Next::Wait);
        assert_eq!(next(DEAD, &[report(1, true, &[3]), report(2, false, &[1])]), Next::Wait);
    }

    #[test]
    fn a_frozen_set_that_lacks_something_grows_and_a_closed_one_is_told() {
        let frozen = || ended(report(1, true, &[3]), &[3], false);
        let all = || [frozen(), report(2, true, &[1, 3])];
        assert_eq!(next(DEAD, &all()), Next::Widen(row(&[1, 3])));
        let wide = [ended(report(1, true, &[3]), &[1, 3], false), report(2, true, &[1, 3])];
        assert_eq!(next(DEAD, &wide), Next::Wait, "the home will pull what it takes now");
        let closed = [ended(report(1, true, &[3]), &[3], true), report(2, true, &[1, 3])];
        assert_eq!(
            next(DEAD, &closed),
            Next::Announce(row(&[3])),
            "a home that has more has lost its promise"
        );
    }

    #[test]
    fn a_frozen_set_that_nobody_has_seen_all_of_stands() {
        // The node that had the other write has lost it since. If the frozen set could shrink, two sets could become
        // final.
        let frozen = ended(report(1, true, &[3]), &[1, 3], false);
        assert_eq!(next(DEAD, &[frozen, report(2, true, &[3])]), Next::Wait);
    }
}
