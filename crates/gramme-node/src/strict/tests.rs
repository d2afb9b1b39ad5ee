//! Tests how entries and copies change a replica's rows, in orders that the simulator rarely produces.

use super::copy::receive;
use super::disk::page_of;
use super::ranges::SHARED_KINDS;
use super::replica::Parts;
use super::serve::admits;
use super::testing::{empty_replica, run};
use crate::store::rows::{self, KIND_DATA, KIND_RAFT_REPLICA};
use bytes::Bytes;
use gramme_wire::strict::{
    Applied, CopyPage, LogEntry, LogId, Payload, RaftRequest, ReplicaId, Round, RowPage, Vote,
};
use std::sync::Arc;

const VOTE: Vote =
    Vote { term: 1, candidate: ReplicaId { node: gramme_core::NodeId(1), disk: 0 }, is_committed: true };

fn with_replica(test: impl AsyncFnOnce(Parts) + 'static) {
    run(async |env| test(empty_replica(&env, 0, 0).await).await);
}

fn entry(index: u64, base: u64, row: Bytes, value: &'static str) -> LogEntry {
    let round = Round { base, removed_prefixes: Vec::new(), rows: vec![(row, Some(value.into()))] };
    LogEntry { id: LogId { term: 1, index }, payload: Payload::Round(Arc::new(round)) }
}

/// Applies a round that follows its base, and sets one row.
async fn apply(parts: &Parts, index: u64, name: &str, value: &'static str) {
    assert!(
        parts
            .state_machine
            .apply(entry(index, index - 1, parts.disk.row(KIND_DATA, name.as_bytes()), value))
            .await
    );
}

/// The pages of a copy that consists of one row.
fn pages(parts: &Parts, copy: u64, index: u64, name: &str, value: &'static str) -> [CopyPage; 5] {
    SHARED_KINDS.map(|kind| {
        let rows = Vec::from_iter(
            (kind == KIND_DATA).then(|| (parts.disk.row(kind, name.as_bytes()), value.into())),
        );
        CopyPage { copy, index, kind, page: RowPage { after: None, rows, has_more: false } }
    })
}

async fn receive_all(parts: &Parts, pages: impl IntoIterator<Item = CopyPage>) -> Option<bool> {
    let mut is_complete = false;
    for page in pages {
        is_complete = receive(parts, page).await?;
    }
    Some(is_complete)
}

async fn contents(parts: &Parts) -> String {
    parts.disk.sync().await;
    let page = parts.disk.scan_readable(page_of(parts.disk.row(KIND_DATA, &[]), None)).await;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Vec::from_iter(page.rows.iter().map(|(row, value)| format!("{}={}", text(&rows::rest(row)), text(value))))
        .join(" ")
}

#[test]
fn a_round_has_no_effect_if_another_entry_has_come_between_it_and_its_base() {
    with_replica(async |parts| {
        apply(&parts, 1, "a", "1").await;
        apply(&parts, 2, "a", "2").await;
        assert!(!parts.state_machine.apply(entry(3, 1, parts.disk.row(KIND_DATA, b"a"), "stale")).await);
        assert_eq!((contents(&parts).await.as_str(), parts.state_machine.applied_index()), ("a=2", 3));
    });
}

#[test]
fn a_copy_replaces_all_rows_and_the_entries_up_to_its_index_write_none() {
    with_replica(async |parts| {
        apply(&parts, 1, "a", "1").await;
        assert_eq!(receive_all(&parts, pages(&parts, 7, 3, "b", "3")).await, Some(true));
        apply(&parts, 2, "b", "2").await;
        assert_eq!(contents(&parts).await, "b=3");
        apply(&parts, 4, "b", "4").await;
        assert_eq!(contents(&parts).await, "b=4");
    });
}

#[test]
fn a_late_copy_changes_nothing() {
    with_replica(async |parts| {
        apply(&parts, 5, "a", "5").await;
        assert_eq!(receive_all(&parts, pages(&parts, 7, 4, "a", "4")).await, Some(true));
        assert_eq!(contents(&parts).await, "a=5");
    });
}

#[test]
fn an_applied_entry_cancels_a_copy() {
    with_replica(async |parts| {
        let [first, rest @ ..] = pages(&parts, 7, 9, "a", "9");
        assert_eq!(receive(&parts, first).await, Some(false));
        apply(&parts, 1, "a", "1").await;
        assert_eq!((receive_all(&parts, rest).await, parts.state_machine.content_index()), (None, 1));
    });
}

#[test]
fn another_copy_cancels_a_copy() {
    with_replica(async |parts| {
        let ([first, rest @ ..], [older, ..]) =
            (pages(&parts, 7, 9, "a", "9"), pages(&parts, 8, 5, "a", "5"));
        assert_eq!(receive_all(&parts, [first, older]).await, Some(false));
        assert_eq!((receive_all(&parts, rest).await, parts.state_machine.content_index()), (None, 0));
    });
}

#[test]
fn entries_are_skipped_only_after_a_complete_copy() {
    with_replica(async |parts| {
        let applied = Applied { last: Some(LogId { term: 1, index: 9 }), ..Applied::default() };
        let install = RaftRequest::Install { vote: VOTE, applied };
        let [first @ .., last] = pages(&parts, 7, 9, "a", "9");
        receive_all(&parts, first).await;
        assert!(!admits(&parts, &install));
        receive(&parts, last).await;
        assert!(admits(&parts, &install));
    });
}

#[test]
fn a_peer_can_change_only_the_shared_rows() {
    with_replica(async |parts| {
        let append = |row| RaftRequest::Append {
            vote: VOTE,
            previous: None,
            entries: vec![entry(1, 0, row, "x")],
            committed: None,
        };
        assert!(admits(&parts, &append(parts.disk.row(KIND_DATA, b"a"))));
        for foreign in [parts.disk.row(KIND_RAFT_REPLICA, &[]), rows::row(3, KIND_DATA, b"a")] {
            assert!(!admits(&parts, &append(foreign.clone())));
            let [mut first, ..] = pages(&parts, 7, 9, "a", "9");
            first.page.rows[0].0 = foreign;
            assert_eq!(receive(&parts, first).await, None);
        }
    });
}

#[cfg(planted)]
#[test]
fn every_planted_fault_of_entries_and_copies_fails_its_test() {
    use gramme_core::planted::{Bug, with};
    let found_by: [(Bug, fn()); 6] = [
        (Bug::BaseUnchecked, a_round_has_no_effect_if_another_entry_has_come_between_it_and_its_base),
        (Bug::AppliesBelowCopy, a_copy_replaces_all_rows_and_the_entries_up_to_its_index_write_none),
        (Bug::OldCopyAccepted, a_late_copy_changes_nothing),
        (Bug::CopySurvivesApply, an_applied_entry_cancels_a_copy),
        (Bug::CopiesInterleave, another_copy_cancels_a_copy),
        (Bug::InstallUnchecked, entries_are_skipped_only_after_a_complete_copy),
    ];
    for (bug, test) in found_by {
        assert!(with(bug, || std::panic::catch_unwind(test)).is_err(), "{bug:?} is not found");
    }
}
