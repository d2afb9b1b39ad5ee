//! Tests recovery when the engine has lost rows and does not know their keys.

use crate::world::*;
use gramme_core::limits::EXCHANGE_MS;
use gramme_node::Probe;

#[test]
fn each_home_is_refilled_once_after_each_loss() {
    let story = Story::at_home();
    assert!(story.node.status().refilling.is_empty());
    story.world.disk.lose_rows("a first number");
    let story = story.with_a_cold_cache();
    assert_eq!(story.node.status().refilling.len(), 1);
    let (first, _) = story.seen();
    let story = story.with_a_cold_cache();
    assert_eq!(story.seen().0, first, "it has noted this loss");
    story.world.disk.lose_rows("a second number");
    let story = story.with_a_cold_cache();
    assert!(story.seen().0.number > first.number);
}

/// Regression test: the replica waited for other homes forever, and refused to reply "not found".
#[test]
fn without_other_homes_a_refill_ends_by_itself() {
    let story = Story::at_only_home();
    story.world.disk.lose_rows("a number");
    let story = story.with_a_cold_cache();
    assert_eq!(story.node.status().refilling.len(), 1);
    story.pass_ms(2 * EXCHANGE_MS);
    assert!(story.node.status().refilling.is_empty());
    assert_eq!(story.world.probed(Probe::NobodyToRefillFrom), 1, "a person is told");
    let story = story.with_a_cold_cache();
    assert!(story.node.status().refilling.is_empty());
}
