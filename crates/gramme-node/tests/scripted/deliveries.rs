//! Tests who puts back the elements of a blocking pop, and when.

use crate::refusals::{command, play_peers, transact};
use crate::rounds::{exchange, find};
use crate::world::*;
use gramme_core::collection::Kind;
use gramme_core::limits::DELIVERY_MS;
use gramme_core::{Key, NodeId, Outcome};
use gramme_node::{Event, Fact, Memory, Popped, Pressure, Probe, rows};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{DeliveryMessage, Run, Taken, Transact};
use gramme_wire::{PeerReply, Reason};
use std::cell::RefCell;
use std::rc::Rc;

const BOOT: u64 = 5;

/// Returns a node that keeps a job for a door, and that door.
fn keeper() -> (Harness, NodeId) {
    let harness = Harness::at_home();
    let (door, key) = (harness.list[4], Key::new("default", b"jobs").unwrap());
    let copies = vec![(1, Taken { key, kind: Kind::List, elements: vec![("1".into(), "job".into())] })];
    exchange(&harness, door, DeliveryMessage::Keep { boot: BOOT, copies, claimed: None }.into());
    (harness, door)
}

/// Regression test: a pause of 3 s put back the jobs that the door then delivered.
#[test]
fn a_keeper_takes_over_from_a_door_that_has_stopped_but_not_from_a_silent_one() {
    let (harness, door) = keeper();
    let takeovers = || {
        (0..2 * DELIVERY_MS / 100).for_each(|_| harness.pass_ms(100));
        harness.world.probed(Probe::DeliveryTakenOver)
    };
    assert_eq!(takeovers(), 0, "silent");
    harness.lose(&[door]);
    assert_eq!(takeovers(), 0, "disconnected");
    harness.post(Event::Fact(Fact::Stopped(door)));
    assert_eq!(takeovers(), 1);
}

#[test]
fn the_copy_of_a_silent_door_survives_a_restart_of_its_keeper() {
    let restarted = DeliveryMessage::Restarted { boot: BOOT };
    let delivered = DeliveryMessage::Needed { boot: BOOT, below: 2, numbers: vec![] };
    for (reply, jobs) in [(restarted, 1), (delivered, 0)] {
        let (harness, door) = keeper();
        (0..6).for_each(|_| harness.pass_ms(100));
        let harness = harness.restarted();
        play_peers(&harness, exchange(&harness, door, reply.into()), &PeerReply::Merge);
        assert_eq!(transact(&harness, &["LLEN jobs"]), Ok(Reply::Integer(jobs)));
        assert_eq!(harness.world.disk.rows(&rows::node_row(rows::KIND_DELIVERY, &[])), []);
    }
}

#[test]
fn after_a_restart_of_the_door_a_keeper_puts_back_what_was_still_needed() {
    for (below, numbers, jobs) in [(2, vec![], 0), (2, vec![1], 1), (1, vec![], 1)] {
        let (harness, door) = keeper();
        exchange(&harness, door, DeliveryMessage::Needed { boot: BOOT, below, numbers }.into());
        let sent = exchange(&harness, door, DeliveryMessage::Restarted { boot: BOOT }.into());
        play_peers(&harness, sent, &PeerReply::Merge);
        assert_eq!(transact(&harness, &["LLEN jobs"]), Ok(Reply::Integer(jobs)));
    }
}

/// Pops the first of two jobs while the homes reply to merges with `to_merge`. Checks that the pop waits for its keeper.
fn pop(harness: &Harness, to_merge: &PeerReply) -> Popped {
    transact(harness, &["RPUSH jobs a b"]).unwrap();
    let popped = Rc::new(RefCell::new(None));
    let (pop, result) = (
        harness.node.submit_blocking(Run::pipeline(vec![command("BLPOP jobs 0")]), Default::default()),
        popped.clone(),
    );
    harness.world.spawn_task(async move { _ = result.replace(Some(pop.await)) });
    let mut sent = play_peers(harness, Vec::new(), to_merge);
    assert!(popped.borrow().is_none(), "no keeper has replied");

    sent.reverse();
    let acknowledgement = find(&sent, |message| match message {
        Transact::Delivery(DeliveryMessage::Keep { boot, copies, .. }) => {
            Some(DeliveryMessage::Acknowledged { boot, number: copies[0].0 })
        }
        _ => None,
    });
    let (last_keeper, acknowledged) = acknowledgement.unwrap();
    play_peers(harness, exchange(harness, last_keeper, acknowledged.into()), to_merge);
    popped.take().unwrap()
}

#[test]
fn a_pop_waits_for_its_keeper_and_is_put_back_even_at_a_full_door() {
    let harness = Harness::at_home();
    let undelivered = pop(&harness, &PeerReply::Merge).unwrap();
    assert_eq!(transact(&harness, &["LLEN jobs"]), Ok(Reply::Integer(1)));

    harness.world.memory.set(Memory { pressure: Pressure::Critical, ..Memory::UNLIMITED });
    drop(undelivered);
    play_peers(&harness, Vec::new(), &PeerReply::Merge);
    assert_eq!(transact(&harness, &["LRANGE jobs 0 -1"]), Ok(Reply::values(["a".into(), "b".into()])));
}

#[test]
fn a_pop_that_is_stored_but_fails_is_put_back() {
    let harness = Harness::at_home();
    let failure = pop(&harness, &refuse(Reason::Overloaded)).err().unwrap();
    assert_eq!(failure.outcome, Outcome::MaybeApplied);

    (0..20).for_each(|_| _ = play_peers(&harness, Vec::new(), &PeerReply::Merge));
    assert_eq!(transact(&harness, &["LRANGE jobs 0 -1"]), Ok(Reply::values(["a".into(), "b".into()])));
}
