//! Tests that in a large cluster, shard 0 monitors the peers and their clocks for the whole node.

use crate::world::*;
use gramme_core::{NodeId, PartitionId};
use gramme_node::request::Health;
use gramme_node::{Event, Probe};
use gramme_wire::{Message, PeerRequest};

const DAY_MS: u64 = 24 * 3600 * 1000;

fn health(shard: &Harness, peer: NodeId) -> Health {
    shard.node.status().peers.iter().find(|status| status.node == peer).unwrap().health
}

fn thaws(shard: &Harness) -> usize {
    shard.world.probes.borrow().iter().filter(|probe| **probe == Probe::Thawed).count()
}

#[test]
fn only_the_first_shard_pings_in_a_large_cluster_and_every_shard_in_a_small_one() {
    for (nodes, second_pings) in [(10, true), (11, false)] {
        let node = TwoShards::new(nodes);
        node.pass_ms(30_000);
        assert_eq!(node.both().map(|shard| shard.take_pings() > 0), [true, second_pings]);
        assert!(node.second.node.status().clock.sure);
        assert_eq!(health(&node.second, NodeId(2)), Health::Up);
    }
}

#[test]
fn a_shard_monitors_for_itself_when_the_first_one_stalls() {
    let node = TwoShards::new(20);
    node.second.pass_ms(30_000);
    assert!(node.second.take_pings() > 0 && node.second.node.status().clock.sure);
}

#[test]
fn a_frozen_peer_is_down_for_all_shards_until_it_returns() {
    let (node, peer) = (TwoShards::new(20), NodeId(2));
    node.both().iter().for_each(|shard| _ = shard.world.frozen.borrow_mut().insert(peer));
    node.pass_ms(1_600);
    assert_eq!(node.both().map(|shard| health(shard, peer)), [Health::Down; 2]);
    node.both().iter().for_each(|shard| shard.world.frozen.borrow_mut().clear());
    node.pass_ms(2_000);
    assert_eq!(node.both().map(|shard| health(shard, peer)), [Health::Up; 2]);
}

#[test]
fn a_wrong_system_clock_is_outvoted_on_every_shard() {
    let node = TwoShards::new(20);
    node.both().iter().for_each(|shard| shard.world.wall_ahead_ms.set(DAY_MS));
    node.pass_ms(15_000);
    assert!(node.second.node.status().clock.ahead_ms.abs_diff(DAY_MS as i64) < 10);
}

#[test]
fn a_pause_that_the_first_shard_notices_thaws_all_and_corrects_their_time() {
    let node = TwoShards::new(20);
    node.both().iter().for_each(|shard| shard.world.peers_ahead_ms.set(4_000));
    node.first.receive(NodeId(2), 5, 500_000, PeerRequest::Ping);
    node.deliver_facts();
    assert_eq!((thaws(&node.second), node.second.node.status().clock.ahead_ms), (1, -4_000));
}

#[test]
fn a_shard_that_notices_a_pause_first_keeps_the_new_time_and_counts_the_pause_once() {
    let node = TwoShards::new(20);
    node.second.world.peers_ahead_ms.set(4_000);
    node.second.receive(NodeId(10), 5, 500_000, PeerRequest::Ping);
    assert_eq!(thaws(&node.second), 1);
    node.pass_ms(500);
    assert_eq!(node.second.node.status().clock.ahead_ms, -4_000);
    node.first.world.peers_ahead_ms.set(4_000);
    node.pass_ms(5_000);
    assert_eq!(node.second.node.status().clock.ahead_ms, -4_000);
}

/// The second shard never asks this peer for its clock, and hears nothing else from it.
#[test]
fn after_a_long_quiet_a_slewed_clock_makes_no_request_late_and_a_queue_still_does() {
    [20, 200].into_iter().for_each(check_requests_under_slew);
}

fn check_requests_under_slew(nodes: u64) {
    let node = TwoShards::new(nodes);
    node.both().iter().for_each(|shard| shard.world.peers_slow_ppm.set(83_333));
    node.pass_ms(20_000);
    let is_late = |waited_ms: u64| {
        let sent_ns = node.second.world.peers_now() - waited_ms * 1_000_000;
        let body = PeerRequest::read(key("k")).into();
        let message =
            Message { correlation: 7, partition: PartitionId(1), remaining_us: 600_000, sent_ns, body };
        node.second.take_sent();
        node.second.post(Event::Message { from: NodeId(10), connection: 1, message });
        format!("{:?}", node.second.take_sent()).contains("TooLate")
    };
    for _ in 0..8 {
        assert_eq!([1_000, 0].map(is_late), [true, false]);
        node.pass_ms(2_000);
    }
}

#[test]
fn a_node_of_200_sends_hardly_more_pings_than_one_of_50_and_stays_sure_of_the_time() {
    let [few, many] = [50, 200].map(|nodes| {
        let node = TwoShards::new(nodes);
        node.pass_ms(50_000);
        assert!(node.both().iter().all(|shard| shard.node.status().clock.sure));
        node.first.take_pings()
    });
    assert!(4 * many < 5 * few, "{few} and {many}");
}

#[test]
fn a_ping_from_a_clock_that_has_drifted_is_answered_with_one_poll() {
    let node = TwoShards::new(200);
    let polls_after = |drift_ms: u64| {
        let sent_ns = node.first.world.peers_now() - drift_ms * 1_000_000;
        let (partition, body) = (Message::NO_PARTITION, PeerRequest::Ping.into());
        let message = Message { correlation: 7, partition, remaining_us: 250_000, sent_ns, body };
        node.first.post(Event::Message { from: NodeId(10), connection: 1, message });
        node.first.take_pings()
    };
    assert_eq!([0, 200, 200].map(polls_after), [0, 1, 0]);
}
