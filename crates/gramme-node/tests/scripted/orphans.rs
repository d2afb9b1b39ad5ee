//! Tests a round whose executor one primary has lost, while the other nodes have not noticed yet.

use crate::failover::{accept_proposal, has_sent};
use crate::rounds::{exchange, request_lock, round, wanted};
use crate::world::*;
use gramme_core::Stamp;
use gramme_core::locks::Address;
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
