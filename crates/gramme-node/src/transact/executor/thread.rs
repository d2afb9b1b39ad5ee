//! Runs slow commands on a thread of their own, so that the shard serves other keys meanwhile.
//!
//! Lua 5.1 cannot yield across `pcall` or a sort function, so a coroutine would not do. The thread has a copy of the locked values,
//! and asks the shard for anything else.

use crate::transact::Transactor;
use crate::transact::primary::value::empty_grant;
use bytes::Bytes;
use futures_util::FutureExt;
use gramme_commands::round::{Conditions, Executed, Locks, Outside, Program, execute};
use gramme_commands::script::KillSwitch;
use gramme_core::Key;
use gramme_wire::pubsub::Subject;
use gramme_wire::transact::Grant;
use gramme_wire::{Failure, Reason};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

/// A message from the thread to its shard.
pub(crate) enum Call {
    Lock(Key, oneshot::Sender<Result<Grant, Box<Failure>>>),
    Subscribers(Subject, Bytes, oneshot::Sender<u64>),
    Done(Box<Executed>),
}

/// Starts the thread, which holds `slot` until it ends. Unless it `waits` for the locks of new keys, it assumes that they are missing.
pub(crate) fn spawn(
    node: &Transactor,
    programs: &[&Program],
    locks: Locks,
    conditions: Conditions,
    waits: bool,
    slot: Option<Arc<OwnedSemaphorePermit>>,
    kill_switch: Option<KillSwitch>,
) -> UnboundedReceiver<Call> {
    let (shard, calls) = unbounded_channel();
    let runs: Vec<_> = programs.iter().map(|program| program.for_thread()).collect();
    node.env.spawn_thread(Box::new(move || {
        let _slot = slot;
        KillSwitch::install(kill_switch);
        let programs: Vec<Program> = runs.into_iter().map(|parse| parse()).collect();
        let (programs, mut outside) =
            (programs.iter().collect::<Vec<_>>(), Shard { calls: shard.clone(), waits });
        let executed = execute(&programs, &locks, &conditions, &mut outside, async || ()).now_or_never();
        // Sending fails if the round has restarted.
        _ = shard.send(Call::Done(Box::new(executed.expect("nothing here yields"))));
    }));
    calls
}

/// Returns `None` if the operating system could not start the thread. In a simulation, dropping this future loses the call.
pub(crate) async fn next_call(node: &Transactor, calls: &mut UnboundedReceiver<Call>) -> Option<Call> {
    let env = &node.env;
    if !env.waits_for_threads() {
        return calls.recv().await;
    }
    let call = calls.blocking_recv();
    env.sleep_until(env.now() + SIMULATED_STEP).await;
    call
}

/// The thread's handle to its shard.
struct Shard {
    calls: UnboundedSender<Call>,
    /// Whether a command waits for the lock of a new key. Otherwise it assumes that the key is missing.
    waits: bool,
}

impl Shard {
    /// Returns `None` if the round has restarted.
    fn call<T>(&self, call: impl FnOnce(oneshot::Sender<T>) -> Call) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        self.calls.send(call(sender)).ok()?;
        receiver.blocking_recv().ok()
    }
}

impl Outside for Shard {
    fn look_up(&mut self, key: &Key) -> Result<Grant, Box<Failure>> {
        if !self.waits {
            return Ok(empty_grant());
        }
        let grant = self.call(|reply| Call::Lock(key.clone(), reply));
        grant.unwrap_or_else(|| Err(Box::new(Failure::not_applied(Reason::Locked))))
    }

    fn subscribers(&mut self, subject: Subject, channel: &Bytes) -> u64 {
        self.call(|reply| Call::Subscribers(subject, channel.clone(), reply)).unwrap_or_default()
    }
}

/// The simulated time between two calls from a thread.
const SIMULATED_STEP: Duration = Duration::from_millis(5);
