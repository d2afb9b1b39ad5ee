//! Tests a transaction whose executor one primary has lost, while the other nodes have not noticed yet.

use crate::failover::{accept_proposal, has_sent};
use crate::rounds::{commit, exchange, find, request_lock, round, wall_ms, wanted};
use crate::world::*;
use gramme_core::locks::Address;
use gramme_core::{NodeId, Stamp};
use gramme_wire::transact::{Latest, Read, Transact};

#[test]
fn a_primary_reports_the_locks_of_a_lost_executor() {
    let harness = Harness::at_home();
    let owner = round(&harness);
    request_lock(&harness, owner, wanted(Read::Nothing, Latest::Unknown), Stamp(0));
    harness.lose(&[owner.executor.node]);
    harness.pass_ms(60);
    assert!(has_sent(&harness.take_sent(), |message| *message == Transact::Orphaned { owners: vec![owner] }));
}

#[test]
fn a_kept_change_goes_to_its_primary_when_that_has_lost_the_executor() {
    let harness = Harness::at_home();
    let (owner, primary, bystander) = (round(&harness), harness.list[1], harness.list[2]);
    exchange(&harness, owner.executor.node, commit(&harness, primary, Stamp::from_ms(wall_ms(&harness))));
    let receiver_after_report_of = |reporter: NodeId| {
        let sent = exchange(&harness, reporter, Transact::Orphaned { owners: vec![owner] });
        find(&sent, |message| matches!(message, Transact::Commit(_)).then_some(())).map(|(to, ())| to)
    };
    assert_eq!(receiver_after_report_of(bystander), None);
    assert_eq!(receiver_after_report_of(primary), Some(primary));
}

#[test]
fn a_door_finishes_its_proposal_when_a_primary_has_lost_the_executor() {
    let harness = Harness::at_fallback();
    let _reply = accept_proposal(&harness);
    let polls_after_report_of = |number: u64| {
        let mut owner = round(&harness);
        (owner.executor, owner.round) = (Address { node: harness.list[0], shard: 0 }, number);
        let sent = exchange(&harness, harness.list[1], Transact::Orphaned { owners: vec![owner] });
        has_sent(&sent, |message| matches!(message, Transact::Poll { .. }))
    };
    assert!(!polls_after_report_of(2));
    assert!(polls_after_report_of(1));
}
