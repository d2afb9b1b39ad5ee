//! The harness for scripted tests. The test controls the clock and the disk's faults, captures the node's messages, and replies for its
//! peers. Tasks run only when woken, so a lost wake-up shows as a hang.

mod disk;
mod messages;
mod runtime;
mod shards;
mod state;

pub use disk::*;
pub use messages::*;
use runtime::ScriptEnv;
pub use shards::TwoShards;
pub use state::World;

use gramme_core::codec::decode_record;
use gramme_core::gossip::NodeFact;
use gramme_core::layout::Member;
use gramme_core::{Layout, NodeId, PartitionId, Record, Seen, StoreId};
use gramme_node::env::Task;
use gramme_node::request::{Call, Request, Response};
use gramme_node::{DataState, Env, Event, Fact, Memory, Mono, Node, Options, Probe, Runtime, Upkeep};
use gramme_storage::AnyEngine;
use gramme_storage::memory::MemoryEngine;
use gramme_wire::transact::Transact;
use gramme_wire::{
    Body, Compared, Digest, Done, Failure, Generation, Message, PeerReply, PeerRequest, Reconcile, TimeReport,
};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::{Future, poll_fn};
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Context as Cx, Poll, Wake, Waker};

thread_local! {
    static PARTITIONS: Cell<usize> = const { Cell::new(1) };
    static IS_EVENTUAL: Cell<bool> = const { Cell::new(false) };
}

/// Makes all buckets of this test's nodes eventual. A read then asks only its quorum, and a condition needs no term (`safe.rs` tests both).
pub fn use_eventual_buckets() {
    IS_EVENTUAL.set(true);
}

/// Gives this test's nodes a second partition.
pub fn use_two_partitions() {
    PARTITIONS.set(2);
}

/// The only partition in most tests.
pub const PARTITION: PartitionId = PartitionId(0);

/// The wall-clock time at which the test's monotonic clock is zero.
pub const WALL_MS: u64 = 1_000_000;

/// A node under test, and its scripted environment.
pub struct Harness {
    pub world: Rc<World>,
    pub node: Node,
    /// The preference list: the homes, then the fallbacks.
    pub list: Vec<NodeId>,
    /// The replication factor N.
    pub copies: usize,
}

/// A message that the node has sent to a peer.
#[derive(Clone, Debug)]
pub struct Sent {
    pub to: NodeId,
    pub correlation: u64,
    pub body: Body,
}

/// The eventual response to a call.
pub struct Pending(Rc<RefCell<Option<Response>>>);

impl Harness {
    /// The node is the key's first home, and every peer is connected.
    pub fn at_home() -> Harness {
        Harness::open(0, MemoryEngine::new(), DataState::Complete)
    }

    /// The node is the key's second home. Its random seed differs from the first's, so that their incarnations differ.
    pub fn at_second_home() -> Harness {
        Harness::start_seeded(1, MemoryEngine::new(), DataState::Complete, 1 << 40)
    }

    /// The node is the key's first fallback, and every peer is connected.
    pub fn at_fallback() -> Harness {
        Harness::start_seeded(3, MemoryEngine::new(), DataState::Complete, 2 << 40)
    }

    /// The node is the key's only home: N is 1.
    pub fn at_only_home() -> Harness {
        Harness::start_verified(1, 0, MemoryEngine::new(), DataState::Complete, 1, false)
    }

    /// N is 1, and the node is the last of four fallbacks.
    pub fn at_last_fallback() -> Harness {
        Harness::start_verified(1, 4, MemoryEngine::new(), DataState::Complete, 1, false)
    }

    /// Opens the node at this position in the preference list, with this disk and this state of its data directory.
    pub fn open(place: usize, memory: MemoryEngine, directory: DataState) -> Harness {
        Harness::start_seeded(place, memory, directory, 1)
    }

    /// Restarts another harness's node on the same disk, with a new random seed.
    pub fn reopened(before: &Harness, memory: MemoryEngine) -> Harness {
        let me = before.node.status().node;
        let place = before.list.iter().position(|&id| id == me).expect("it is a member");
        Harness::start_verified(
            before.copies,
            place,
            memory,
            DataState::Complete,
            before.world.seed.get(),
            false,
        )
    }

    /// Like [`Self::reopened`], on a full disk.
    pub fn reopened_full(before: &Harness, memory: MemoryEngine) -> Harness {
        Harness::start_verified(3, 0, memory, DataState::Complete, before.world.seed.get(), true)
    }

    /// Restarts the node, which empties its cache.
    pub fn restarted(self) -> Harness {
        Harness::reopened(&self, self.world.disk.memory.clone())
    }

    fn start_seeded(place: usize, memory: MemoryEngine, directory: DataState, seed: u64) -> Harness {
        Harness::start_verified(3, place, memory, directory, seed, false)
    }

    /// Opens the first home before any peer has reported what it remembers of the node.
    pub fn unverified(memory: MemoryEngine) -> Harness {
        let harness = Harness::start(3, 0, memory, DataState::Complete, 1, false);
        harness.take_sent();
        harness
    }

    /// Like [`Harness::unverified`], on a data directory that is known to be a copy.
    pub fn copied() -> Harness {
        let layout = Harness::layout(3);
        let list = layout.preference_list(PARTITION).to_vec();
        let options = Options { is_copy: true, ..Harness::options(list[0], layout, DataState::Complete) };
        Harness::run(World::new(MemoryEngine::new(), 1), options, list, 3)
    }

    fn start_verified(
        copies: usize,
        place: usize,
        memory: MemoryEngine,
        directory: DataState,
        seed: u64,
        full: bool,
    ) -> Harness {
        let harness = Harness::start(copies, place, memory, directory, seed, full);
        harness.agree();
        harness.take_sent();
        harness
    }

    /// Five members, and partitions with `copies` replicas: one, unless the test has asked for two.
    pub fn layout(copies: usize) -> Layout {
        let members = (1..=5).map(|id| Member {
            id: NodeId(id),
            name: format!("n{id}"),
            address: format!("n{id}:1"),
            http: format!("n{id}:2"),
            zone: "here".to_string(),
            weight: 1,
        });
        Layout::first(members.collect(), copies, PARTITIONS.get()).expect("five members are enough")
    }

    fn start(
        copies: usize,
        place: usize,
        memory: MemoryEngine,
        directory: DataState,
        seed: u64,
        full: bool,
    ) -> Harness {
        #[cfg(planted)]
        crate::planted::plant_what_is_asked_for();
        let layout = Harness::layout(copies);
        let list = layout.preference_list(PARTITION).to_vec();
        let world = World::new(memory, seed);
        world.disk.fill(full);
        Harness::run(world, Harness::options(list[place], layout, directory), list, copies)
    }

    /// Opens the only member of a cluster on this disk.
    pub fn only_member(memory: MemoryEngine) -> Harness {
        #[cfg(planted)]
        crate::planted::plant_what_is_asked_for();
        let layout =
            Layout::first(Harness::layout(1).members()[..1].to_vec(), 1, 4).expect("one member is enough");
        let id = layout.members()[0].id;
        let options = Harness::options(id, layout, DataState::Complete);
        let harness = Harness::run(World::new(memory, 1), options, vec![id], 1);
        harness.pass_ms(100);
        harness
    }

    fn options(id: NodeId, layout: Layout, directory: DataState) -> Options {
        Options {
            fact: NodeFact { name: format!("n{}", id.0), ..NodeFact::default() },
            id,
            layout: Arc::new(layout),
            shard: 0,
            shards: 1,
            store: StoreId(1),
            directory,
            is_copy: false,
            remembered: Default::default(),
            cache_bytes: 1 << 20,
            hint_bytes_max: 1 << 20,
            timeouts: Default::default(),
            upkeep: Upkeep::default(),
            exchange: true,
            mixes_paths: false,
            is_eventual: IS_EVENTUAL.get(),
            large_from_keys: gramme_core::limits::BULK_FROM,
        }
    }

    /// Opens a shard, and connects its peers.
    fn run(world: Rc<World>, options: Options, list: Vec<NodeId>, copies: usize) -> Harness {
        let env = Env::new(ScriptEnv(world.clone()));
        let opened = Rc::new(RefCell::new(None));
        let slot = opened.clone();
        world.spawn(Box::pin(async move { *slot.borrow_mut() = Some(Node::open(env, options).await) }));
        world.run();
        let node = opened.borrow_mut().take().expect("it opens at once").expect("the disk is healthy");
        world.spawn(Box::pin(node.clone().run()));
        let harness = Harness { world, node, list, copies };
        // Scripted peers do not gossip.
        harness.post(Event::Fact(gramme_node::Fact::NewestLayout(Default::default())));
        for peer in harness.others() {
            harness.post(Event::PeerUp(peer));
        }
        harness
    }

    /// Replies to all digests that the node has sent, reporting no difference.
    pub fn agree(&self) {
        let sent: Vec<Sent> = self.world.sent.borrow().clone();
        for sent in sent {
            let Body::Request(PeerRequest::Digests { digests }) = &sent.body else { continue };
            let equal = |digest: &Digest| Compared {
                partition: digest.partition,
                awaits_handoff: false,
                generation: Generation { number: 5, complete: true },
                difference: None,
            };
            self.reply(&sent, PeerReply::Digests { compared: digests.iter().map(equal).collect() });
        }
    }

    /// Every other member.
    pub fn others(&self) -> Vec<NodeId> {
        let me = self.node.status().node;
        self.list.iter().copied().filter(|&id| id != me).collect()
    }

    /// Sends a client request.
    pub fn request(&self, request: Request) -> Pending {
        self.call(Call::new(1000, request))
    }

    /// Sends a client request on a connection that was just found empty.
    pub fn request_fresh(&self, request: Request) -> Pending {
        let client = gramme_node::request::ClientState {
            emptied: Some(Mono(self.world.now.get())),
            ..Default::default()
        };
        self.call(Call { client, ..Call::new(1000, request) })
    }

    pub fn call(&self, call: Call) -> Pending {
        let pending = self.spawn_call(call);
        self.world.run();
        pending
    }

    /// Sends client requests that the node finds at one wake-up.
    pub fn request_together<const N: usize>(&self, requests: [Request; N]) -> [Pending; N] {
        self.call_together(requests.map(|request| Call::new(1000, request)))
    }

    pub fn call_together<const N: usize>(&self, calls: [Call; N]) -> [Pending; N] {
        let pending = calls.map(|call| self.spawn_call(call));
        self.world.run();
        pending
    }

    fn spawn_call(&self, call: Call) -> Pending {
        let slot = Rc::new(RefCell::new(None));
        let (node, result) = (self.node.clone(), slot.clone());
        self.world.spawn(Box::pin(async move {
            let response = node.call(call).await;
            *result.borrow_mut() = Some(response);
        }));
        Pending(slot)
    }

    /// Makes these nodes unreachable.
    pub fn lose(&self, lost: &[NodeId]) {
        for &peer in lost {
            self.world.unreachable.borrow_mut().insert(peer);
            self.post(Event::PeerDown(peer));
        }
    }

    /// Takes the messages that the node has sent, without pings, gossip, digests and reports of its capacity.
    pub fn take_sent(&self) -> Vec<Sent> {
        let mut sent = std::mem::take(&mut *self.world.sent.borrow_mut());
        sent.retain(|s| {
            !matches!(
                s.body,
                Body::Request(PeerRequest::Ping)
                    | Body::Request(PeerRequest::BucketsDigest { .. })
                    | Body::Request(PeerRequest::Buckets { .. })
                    | Body::Request(PeerRequest::Reconcile(_))
                    | Body::Request(PeerRequest::Digests { .. })
            ) && !matches!(&s.body, Body::Request(PeerRequest::Transact { message, .. }) if matches!(**message, Transact::Capacity(_)))
        });
        sent
    }

    /// Takes the gossip that the node has sent, with its recipients. Discards all other messages.
    pub fn take_gossip(&self) -> Vec<(NodeId, Reconcile)> {
        let sent = std::mem::take(&mut *self.world.sent.borrow_mut());
        let step = |sent: Sent| match sent.body {
            Body::Request(PeerRequest::Reconcile(step)) => Some((sent.to, step)),
            _ => None,
        };
        sent.into_iter().filter_map(step).collect()
    }

    /// Takes the last digests that the node has sent to `peer`. Discards all other messages.
    pub fn digests_to(&self, peer: NodeId) -> Option<Sent> {
        let sent = std::mem::take(&mut *self.world.sent.borrow_mut());
        sent.into_iter()
            .rfind(|sent| sent.to == peer && matches!(sent.body, Body::Request(PeerRequest::Digests { .. })))
    }

    /// The generation and durable seen clock that the node reports to its peers.
    pub fn seen(&self) -> (Generation, Seen) {
        let Compared { generation, difference, .. } = self.compared();
        (generation, difference.expect("nobody has seen what the asker claims").seen)
    }

    /// The node's reply to a digest that differs from its own.
    pub fn compared(&self) -> Compared {
        let nobody = Generation { number: 0, complete: true };
        let digest =
            Digest { partition: PARTITION, awaits_handoff: false, generation: nobody, seen: u64::MAX };
        self.receive(self.list[1], 77, 500_000, PeerRequest::Digests { digests: vec![digest] });
        let sent = self.take_sent().into_iter().rfind(|sent| sent.correlation == 77);
        let Some(Body::Reply(PeerReply::Digests { mut compared })) = sent.map(|sent| sent.body) else {
            panic!("it should say what it has seen");
        };
        compared.remove(0)
    }

    /// Reads a key as a peer would. Returns whether the node's copy is complete, and the record.
    pub fn peer_read(&self, name: &str) -> (bool, Record) {
        self.receive(self.list[1], 78, 500_000, PeerRequest::read(key(name)));
        let sent = self.take_sent().into_iter().rfind(|sent| sent.correlation == 78);
        match sent.map(|sent| sent.body) {
            Some(Body::Reply(PeerReply::Read { complete, record, .. })) => {
                (complete, record.map(|record| decode_record(&record).expect("sound")).unwrap_or_default())
            }
            other => panic!("it should answer a read: {other:?}"),
        }
    }

    /// Like [`Self::take_sent`], but returns only each message's recipient and kind.
    pub fn take_kinds(&self) -> Vec<(NodeId, &'static str)> {
        self.take_sent().iter().map(|sent| (sent.to, kind_of(&sent.body))).collect()
    }

    /// Delivers a peer's reply to a sent message.
    pub fn reply(&self, sent: &Sent, reply: PeerReply) {
        self.receive(sent.to, sent.correlation, 0, reply);
    }

    /// Delivers a message from a peer, with `remaining_us` until its deadline.
    pub fn receive(&self, from: NodeId, correlation: u64, remaining_us: u32, body: impl Into<Body>) {
        let sent_ns = self.world.peers_now();
        let body = body.into();
        let message = Message { correlation, partition: PARTITION, remaining_us, sent_ns, body };
        self.post(Event::Message { from, connection: 1, message });
    }

    /// Delivers requests of peers that the node finds at one wake-up. Each comes with its sender and correlation id.
    pub fn receive_together(&self, requests: impl IntoIterator<Item = (NodeId, u64, PeerRequest)>) {
        for (from, correlation, request) in requests {
            let (sent_ns, body) = (self.world.peers_now(), request.into());
            let message =
                Message { correlation, partition: PARTITION, remaining_us: 5_000_000, sent_ns, body };
            self.world.post(Event::Message { from, connection: 1, message });
        }
        self.world.run();
    }

    /// Delivers an event, and runs the node until it is idle.
    pub fn post(&self, event: Event) {
        match event {
            Event::PeerDown(peer) => _ = self.world.disconnected.borrow_mut().insert(peer),
            Event::PeerUp(peer) => _ = self.world.disconnected.borrow_mut().remove(&peer),
            _ => {}
        }
        self.world.post(event);
        self.world.run();
    }

    /// Advances the clock, and runs the timers that come due.
    pub fn pass_ms(&self, ms: u64) {
        self.pass_us(ms * 1000);
    }

    pub fn pass_us(&self, us: u64) {
        let end = self.world.now.get() + us * 1000;
        while let Some(at) = self.world.next_timer().filter(|&at| at <= end) {
            self.world.now.set(self.world.now.get().max(at));
            self.world.fire_timers();
            self.world.run();
        }
        self.world.now.set(end);
    }

    /// Advances the clock without running anything, as if the process were paused.
    pub fn freeze_ms(&self, ms: u64) {
        self.world.now.set(self.world.now.get() + ms * 1_000_000);
    }
}

impl Pending {
    /// Returns the response. Panics if there is none yet.
    pub fn response(&self) -> Response {
        self.0.borrow_mut().take().expect("the call has been answered")
    }

    pub fn is_pending(&self) -> bool {
        self.0.borrow().is_none()
    }

    pub fn done(&self) -> Done {
        match self.response() {
            Response::Done(done) => *done,
            other => panic!("the put should have succeeded: {other:?}"),
        }
    }

    pub fn got(&self) -> gramme_node::request::Got {
        match self.response() {
            Response::Got(got) => *got,
            other => panic!("the get should have succeeded: {other:?}"),
        }
    }

    pub fn listed(&self) -> gramme_node::request::Listed {
        match self.response() {
            Response::Listed(listed) => listed,
            other => panic!("the list should have succeeded: {other:?}"),
        }
    }

    pub fn failure(&self) -> Failure {
        match self.response() {
            Response::Failed(failure) => *failure,
            other => panic!("it should have failed: {other:?}"),
        }
    }
}
