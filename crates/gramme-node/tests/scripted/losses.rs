//! Tests recovery when the engine has lost rows and does not know their keys.

use crate::world::*;
use gramme_core::limits::EXCHANGE_MS;
use gramme_node::Probe;

#[test]
fn each_home_is_refilled_once_after_each_loss() {
    let harness = Harness::at_home();
    assert!(harness.node.status().refilling.is_empty());
    harness.world.disk.lose_rows("a first number");
    let harness = harness.restarted();
    assert_eq!(harness.node.status().refilling.len(), 1);
    let (first, _) = harness.seen();
    let harness = harness.restarted();
    assert_eq!(harness.seen().0, first, "it has noted this loss");
    harness.world.disk.lose_rows("a second number");
    let harness = harness.restarted();
    assert!(harness.seen().0.number > first.number);
}

/// Regression test: the replica waited for other homes forever, and refused to reply "not found".
#[test]
fn without_other_homes_a_refill_ends_by_itself() {
    let harness = Harness::at_only_home();
    harness.world.disk.lose_rows("a number");
    let harness = harness.restarted();
    assert_eq!(harness.node.status().refilling.len(), 1);
    harness.pass_ms(2 * EXCHANGE_MS);
    assert!(harness.node.status().refilling.is_empty());
    assert_eq!(harness.world.probed(Probe::NobodyToRefillFrom), 1, "a person is told");
    let harness = harness.restarted();
    assert!(harness.node.status().refilling.is_empty());
}
