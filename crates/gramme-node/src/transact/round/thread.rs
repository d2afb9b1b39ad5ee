//! Runs slow commands on a thread of their own, so that the shard serves other keys meanwhile.
//!
//! Lua 5.1 cannot yield across `pcall` or a sort function, so a coroutine would not do. The thread has a copy of the locked values,
//! and asks the shard for anything else.

use super::{Abort, Placement, Round};
use crate::shard::state::Mail;
use crate::transact::queue;
use crate::transact::read::empty_grant;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{Either, select};
use gramme_commands::round::{Conditions, Executed, Outside, Program, execute};
use gramme_core::Key;
use gramme_wire::pubsub::Subject;
use gramme_wire::transact::{Grant, Read};
use gramme_wire::{Failure, Reason};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

/// A message from the thread to its shard.
enum Call {
    Lock(Key, oneshot::Sender<Result<Grant, Box<Failure>>>),
    Subscribers(Subject, Bytes, oneshot::Sender<u64>),
    Done(Box<Executed>),
}

impl Round {
    /// Waits until the node has memory for this attempt's thread, if it needs one. The round must hold no locks.
    pub(super) async fn await_slot(&mut self) {
        self.slot.take_if(|slot| Arc::strong_count(slot) > 1);
        if self.placement != Placement::Shard
            && self.slot.is_none()
            && !self.jobs.is_empty()
            && let Some(slots) = self.node.0.env.thread_slots()
        {
            self.slot = slots.acquire_owned().await.ok().map(Arc::new);
        }
    }

    pub(super) async fn execute_on_thread(&mut self, conditions: Conditions) -> Result<Executed, Abort> {
        let (shard, mut calls) = unbounded_channel();
        let runs: Vec<_> = self.jobs.iter().map(|job| job.program.for_thread()).collect();
        let (locks, waits) = (self.attempt.locks.clone(), self.placement == Placement::WaitingThread);
        let slot = self.slot.clone();
        self.node.0.env.spawn_thread(Box::new(move || {
            let _slot = slot;
            let programs: Vec<Program> = runs.into_iter().map(|parse| parse()).collect();
            let (programs, mut outside) =
                (programs.iter().collect::<Vec<_>>(), Shard { calls: shard.clone(), waits });
            let executed = execute(&programs, &locks, &conditions, &mut outside, async || ()).now_or_never();
            // Sending fails if the round has restarted.
            _ = shard.send(Call::Done(Box::new(executed.expect("nothing here yields"))));
        }));
        loop {
            match self.next_call(&mut calls).await? {
                Some(Call::Done(executed)) => return Ok(*executed),
                Some(Call::Subscribers(subject, channel, reply)) => {
                    _ = reply.send(self.node.0.env.subscribers(subject, &channel))
                }
                Some(Call::Lock(key, reply)) => {
                    if !self.attempt.locks.contains_key(&key) {
                        self.lock(vec![(key.clone(), Read::Value)]).await?;
                    }
                    _ = reply.send(self.attempt.locks[&key].grant.clone());
                }
                // The operating system could not start a thread.
                None => {
                    self.jobs.drain(..).for_each(|job| queue::refuse(&self.node, job, Reason::Overloaded));
                    return Err(Abort::Retry);
                }
            }
        }
    }

    async fn next_call(&mut self, calls: &mut UnboundedReceiver<Call>) -> Result<Option<Call>, Abort> {
        let env = self.node.0.env.clone();
        if env.waits_for_threads() {
            let call = calls.blocking_recv();
            env.sleep_until(env.now() + SIMULATED_STEP).await;
            return self.drain_mailbox().await.map(|()| call);
        }
        loop {
            let mail: Mail = match select(pin!(calls.recv()), pin!(self.mailbox.next())).await {
                Either::Left((call, _)) => return Ok(call),
                Either::Right((mail, _)) => mail,
            };
            self.handle(mail).await?;
        }
    }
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
