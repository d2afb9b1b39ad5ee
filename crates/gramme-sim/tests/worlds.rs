//! Tests of the simulated world itself, with a toy in place of a node: what is lost, what waits, and what survives.

#![allow(clippy::unwrap_used)] // a test's unwrap is its assertion

use gramme_core::NodeId;
use gramme_node::{DataState, Env, Event, Fact};
use gramme_sim::world::disk::DiskProfile;
use gramme_sim::world::engine::SimEngine;
use gramme_sim::world::env::SimEnv;
use gramme_sim::world::executor::Owner;
use gramme_sim::world::log::Trace;
use gramme_sim::world::net::NetProfile;
use gramme_sim::world::timer::Sleep;
use gramme_sim::world::{World, WorldOptions, node_id};
use gramme_storage::{Batch, Engine, EngineError, conformance};
use gramme_wire::{Body, Message, PeerReply, PeerRequest};
use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

const MS: u64 = 1_000_000;

fn world(seed: u64, hosts: usize, shards: usize) -> Rc<World> {
    World::new(WorldOptions {
        seed,
        schedule: seed,
        hosts,
        shards,
        net: NetProfile { base_us: 200, jitter_us: 100, straggler_permille: 0, closes_in_order: false },
        disk: DiskProfile {
            sync_us: 500,
            read_waits_permille: 300,
            read_us: 100,
            reads_see_waiting: seed.is_multiple_of(2),
            is_log: seed.is_multiple_of(3),
            has_index: false,
            names_damaged_rows: false,
            write_mb_per_s: 0,
        },
        trace: Trace::Off,
    })
}

const PONG: Body = Body::Reply(PeerReply::Merge);

/// The events that a toy node has received, each with its time and shard. The toy also replies to pings.
type Received = Rc<RefCell<Vec<(u64, usize, Event)>>>;

fn start(world: &Rc<World>, host: usize) -> (Vec<Env>, Received) {
    let boot = world.start(host);
    let received = Received::default();
    let envs: Vec<Env> =
        (0..world.shards()).map(|shard| Env::new(SimEnv::new(world.clone(), host, boot, shard))).collect();
    for (shard, env) in envs.iter().enumerate() {
        let (env, received, clock) = (env.clone(), received.clone(), world.clone());
        env.clone().spawn("toy", async move {
            let mut events = Vec::new();
            loop {
                env.recv_many(&mut events, 8).await;
                for event in events.drain(..) {
                    if let Event::Message { from, message, .. } = &event
                        && message.body == Body::Request(PeerRequest::Ping)
                    {
                        env.send(*from, new_message(message.correlation, PONG));
                    }
                    received.borrow_mut().push((clock.now(), shard, event));
                }
            }
        });
    }
    world.listen(host);
    (envs, received)
}

fn new_message(correlation: u64, body: Body) -> Message {
    Message { correlation, partition: Message::NO_PARTITION, remaining_us: 0, sent_ns: 0, body }
}

fn pongs(received: &Received) -> usize {
    let is_pong = |event: &Event| matches!(event, Event::Message { message, .. } if message.body == PONG);
    received.borrow().iter().filter(|(_, _, event)| is_pong(event)).count()
}

#[test]
fn a_ping_is_answered_and_a_cut_swallows_it() {
    let world = world(1, 2, 1);
    let (mine, received) = start(&world, 0);
    start(&world, 1);
    assert!(
        !mine[0].send(node_id(1), new_message(1, Body::Request(PeerRequest::Ping))),
        "nobody is connected yet"
    );
    world.run_until(300 * MS);
    assert!(mine[0].send(node_id(1), new_message(1, Body::Request(PeerRequest::Ping))));
    world.run_until(400 * MS);
    assert_eq!(pongs(&received), 1);
    world.with_net(|net| net.cut(1, 0));
    assert!(mine[0].send(node_id(1), new_message(2, Body::Request(PeerRequest::Ping))), "a cut is silent");
    world.run_until(450 * MS);
    assert_eq!(pongs(&received), 1);
    assert_eq!(world.fatal_error(), None);
    world.end();
}

#[test]
fn the_answer_comes_back_to_the_shard_that_asked() {
    let world = world(2, 2, 2);
    let (mine, received) = start(&world, 0);
    start(&world, 1);
    world.run_until(300 * MS);
    mine[1].send(node_id(1), new_message(1 << 56, Body::Request(PeerRequest::Ping)));
    mine[1].notify_shards(Fact::Directory(DataState::Complete));
    world.run_until(400 * MS);
    let received = received.borrow();
    let shards_with = |wanted: fn(&Event) -> bool| {
        received.iter().filter(|(_, _, event)| wanted(event)).map(|(_, shard, _)| *shard).collect::<Vec<_>>()
    };
    assert_eq!(shards_with(|event| matches!(event, Event::Message { .. })), [1]);
    assert_eq!(
        shards_with(|event| matches!(event, Event::Fact(_))),
        [0],
        "the others hear it, not who says it"
    );
    assert_eq!(
        shards_with(|event| matches!(event, Event::PeerUp(NodeId(2)))).len(),
        2,
        "every shard is told of peers"
    );
    world.end();
}

#[test]
fn what_is_sent_to_a_frozen_host_waits_and_its_timers_wait_too() {
    let world = world(3, 2, 1);
    let (mine, _) = start(&world, 0);
    let (theirs, received) = start(&world, 1);
    let rang = Rc::new(RefCell::new(None));
    let (ring, clock, env) = (rang.clone(), world.clone(), theirs[0].clone());
    env.clone().spawn("timer", async move {
        env.sleep_until(env.now() + Duration::from_millis(500)).await;
        *ring.borrow_mut() = Some(clock.now());
    });
    world.run_until(300 * MS);
    world.freeze(1);
    mine[0].send(node_id(1), new_message(1, Body::Request(PeerRequest::Ping)));
    world.run_until(900 * MS);
    let before = received.borrow().len();
    assert_eq!(*rang.borrow(), None);
    world.thaw(1);
    world.run_until(901 * MS);
    assert_eq!(received.borrow().len(), before + 1);
    assert_eq!(*rang.borrow(), Some(900 * MS));
    world.end();
}

#[test]
fn a_dead_life_does_nothing_and_its_peers_are_told() {
    let world = world(4, 2, 1);
    let (mine, received) = start(&world, 0);
    let (theirs, _) = start(&world, 1);
    world.run_until(300 * MS);
    world.crash(1, false);
    assert!(!theirs[0].send(node_id(0), new_message(1, Body::Request(PeerRequest::Ping))));
    let zombie = theirs[0].clone();
    assert_eq!(
        world.run_for(MS, async move { zombie.engine().get(b"\0\0k").await }),
        Some(Err(EngineError::Closed))
    );
    world.run_until(400 * MS);
    let is_notified = received.borrow().iter().any(|(_, _, event)| matches!(event, Event::PeerDown(_)));
    assert!(is_notified, "a killed process resets its connections");
    assert!(!mine[0].send(node_id(1), new_message(1, Body::Request(PeerRequest::Ping))));
    start(&world, 1);
    world.run_until(900 * MS);
    assert!(
        mine[0].send(node_id(1), new_message(1, Body::Request(PeerRequest::Ping))),
        "its next life is another connection"
    );
    world.end();
}

#[test]
fn a_batch_that_was_acknowledged_survives_every_crash() {
    for seed in 0..50 {
        let world = world(seed, 1, 1);
        let boot = world.start(0);
        let engine = SimEngine::new(world.clone(), 0, boot);
        let writer = engine.clone();
        let acked = Rc::new(RefCell::new(Vec::new()));
        let note = acked.clone();
        world.spawn(Owner::Host { host: 0, boot }, "writer", async move {
            for n in 0..20u8 {
                let mut batch = Batch::new();
                batch.set(vec![0, n % 3, n], vec![n]);
                if writer.commit(batch).await.is_ok() {
                    note.borrow_mut().push(n);
                }
            }
        });
        world.run_until(seed * MS / 5);
        world.crash(0, true);
        let boot = world.start(0);
        let reader = SimEngine::new(world.clone(), 0, boot);
        for n in acked.take() {
            let reader = reader.clone();
            let found = world.run_for(100 * MS, async move { reader.get(&[0, n % 3, n]).await }).unwrap();
            assert_eq!(found.unwrap().as_deref(), Some(&[n][..]), "seed {seed}: batch {n} was acknowledged");
        }
        world.end();
    }
}

#[test]
fn the_simulated_engine_does_what_every_engine_must() {
    for seed in 0..4 {
        let world = world(seed, 20, 1);
        let next = Rc::new(RefCell::new(0));
        let shared_world = world.clone();
        let fresh = async move || {
            let host = *next.borrow();
            *next.borrow_mut() += 1;
            let boot = shared_world.start(host);
            SimEngine::new(shared_world.clone(), host, boot)
        };
        let checked = world.run_for(3_600_000 * MS, async move { conformance::check_all(fresh, seed).await });
        assert_eq!(world.fatal_error(), None);
        assert!(checked.is_some(), "it came to its end");
        world.end();
    }
}

#[test]
fn a_panic_and_a_stuck_clock_end_the_run() {
    let world = world(5, 1, 1);
    let boot = world.start(0);
    world.spawn(Owner::Host { host: 0, boot }, "faulty", async { panic!("no quorum of one") });
    world.run_until(MS);
    let error = world.fatal_error().unwrap();
    assert_eq!(error.rule, "panic");
    assert!(error.text.contains("no quorum of one"), "{}", error.text);
    world.end();

    let stuck = self::world(6, 1, 1);
    let restless = poll_fn(|cx| {
        cx.waker().wake_by_ref();
        Poll::Pending
    });
    stuck.spawn(Owner::Harness, "restless", restless);
    stuck.run_until(MS);
    assert_eq!(stuck.fatal_error().unwrap().rule, "livelock");
    stuck.end();
}

#[test]
fn wall_clocks_are_off_and_jump_while_time_itself_goes_on() {
    let world = world(7, 2, 1);
    let (mine, _) = start(&world, 0);
    let (theirs, _) = start(&world, 1);
    world.set_clock(1, |clock| clock.wall_offset_ms = -90_000);
    world.run_until(1000 * MS);
    assert_eq!(mine[0].wall_ms() - theirs[0].wall_ms(), 90_000);
    let before = theirs[0].now();
    world.set_clock(1, |clock| clock.wall_offset_ms = 600_000);
    assert_eq!(theirs[0].now(), before);
    world.end();
}

#[test]
fn quiet_time_costs_nothing() {
    let world = world(8, 1, 1);
    let nap = Sleep::span(world.clone(), 3_600_000 * MS);
    assert!(world.run_for(4_000_000 * MS, nap).is_some());
    assert!(world.polls() < 5 && world.events() < 5);
    world.end();
}
