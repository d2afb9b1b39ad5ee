//! A runtime and an empty replica, for tests that need no node.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

use super::disk::Disk;
use super::log::Log;
use super::raft::{Scope, Scoped};
use super::replica::Parts;
use super::startup::Startup;
use super::state_machine::StateMachine;
use crate::admission::Admission;
use crate::env::{Env, Event, Fact, Mono, Ring, Runtime, Task};
use crate::probe::Probe;
use crate::store::Store;
use futures_util::FutureExt;
use gramme_core::strict::GroupId;
use gramme_core::{Incarnation, NodeId};
use gramme_storage::AnyEngine;
use gramme_storage::memory::MemoryEngine;
use gramme_wire::Message;
use gramme_wire::strict::ReplicaId;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

/// Creates a replica of the strict bucket with this number.
pub(super) async fn empty_replica(env: &Env, number: u16, tail_bytes_max: u64) -> Parts {
    let store = Store::new(env.clone(), 0, 1, Admission::new(env.clone()));
    env.spawn("commit", store.clone().commit_loop());
    let disk = Disk::new(env.clone(), store, GroupId::new(number, Incarnation(1)));
    disk.writable().await.write([disk.replica_row(ReplicaId::default(), None, None)]);
    disk.sync().await;
    Parts {
        log: Rc::new(Log::open(&disk, tail_bytes_max).await.unwrap().unwrap()),
        state_machine: Rc::new(StateMachine::open(&disk).await.unwrap()),
        startup: Rc::new(Startup::new([].into_iter())),
        remote_learners: Rc::default(),
        outgoing_copies: Rc::default(),
        contacts: Rc::default(),
        disk,
    }
}

/// Polls all tasks once per simulated millisecond, until `test` has finished.
pub(super) fn run<T: 'static>(test: impl AsyncFnOnce(Env) -> T + 'static) -> T {
    let (now, spawned) = (Rc::<Cell<Mono>>::default(), Rc::<RefCell<Vec<Task>>>::default());
    let env = Env::new(Polling { now: now.clone(), spawned: spawned.clone(), engine: MemoryEngine::new() });
    let scope = Scope::new(env.clone(), Default::default());
    let test = async move { test(env).await };
    let waker = Waker::from(Arc::new(NoWake));
    let (mut test, mut tasks, cx) = (Scoped::new(&scope, test), Vec::new(), &mut Context::from_waker(&waker));
    loop {
        if let Poll::Ready(result) = test.poll_unpin(cx) {
            return result;
        }
        tasks.extend(spawned.take());
        tasks.retain_mut(|task: &mut Task| task.poll_unpin(cx).is_pending());
        now.set(now.get() + Duration::from_millis(1));
        assert!(now.get() < Mono(0) + Duration::from_secs(600), "the test hangs");
    }
}

/// Unlike those of [`Waker::noop`], its clones are known to be equal, so a signal keeps only one.
struct NoWake;

#[expect(clippy::manual_noop_waker, reason = "see the type")]
impl Wake for NoWake {
    fn wake(self: Arc<Self>) {}
}

struct Polling {
    now: Rc<Cell<Mono>>,
    spawned: Rc<RefCell<Vec<Task>>>,
    engine: MemoryEngine,
}

impl Runtime for Polling {
    fn now(&self) -> Mono {
        self.now.get()
    }

    fn wall_ms(&self) -> u64 {
        0
    }

    fn random(&self) -> u64 {
        1
    }

    fn sleep_until(&self, at: Mono) -> Task {
        let now = self.now.clone();
        Box::pin(poll_fn(move |_| if now.get() >= at { Poll::Ready(()) } else { Poll::Pending }))
    }

    fn spawn(&self, _: &'static str, task: Task) {
        self.spawned.borrow_mut().push(task);
    }

    fn engine(&self) -> &dyn AnyEngine {
        &self.engine
    }

    fn send(&self, _: NodeId, _: &Message) -> bool {
        false
    }

    fn poll_events(&self, _: &mut Context<'_>, _: &mut Vec<Event>, _: usize) -> Poll<()> {
        Poll::Pending
    }

    fn notify_shards(&self, _: Fact) {}
    fn notify_shard(&self, _: usize, _: Fact) {}
    fn spawn_thread(&self, _: Box<dyn FnOnce() + Send>) {}
    fn set_ring(&self, _: Arc<Ring>) {}
    fn probe(&self, _: Probe) {}
}
