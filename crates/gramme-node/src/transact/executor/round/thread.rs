//! Serves the calls of a round's [thread](crate::transact::executor::thread), and the round's mail meanwhile.

use super::{Abort, Placement, Round};
use crate::transact::executor::thread::Call;
use crate::transact::executor::{queue, thread};
use crate::transact::mailbox::Mail;
use futures_util::future::{Either, select};
use gramme_commands::round::{Conditions, Executed, Program};
use gramme_wire::Reason;
use gramme_wire::transact::Read;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::mpsc::UnboundedReceiver;

impl Round {
    /// Waits until the node has memory for this attempt's thread, if it needs one. The round must hold no locks.
    pub(super) async fn await_slot(&mut self) {
        self.slot.take_if(|slot| Arc::strong_count(slot) > 1);
        if self.placement != Placement::Shard
            && self.slot.is_none()
            && !self.jobs.is_empty()
            && let Some(slots) = self.node.env.thread_slots()
        {
            self.slot = slots.acquire_owned().await.ok().map(Arc::new);
        }
    }

    pub(super) async fn execute_on_thread(&mut self, conditions: Conditions) -> Result<Executed, Abort> {
        let programs: Vec<&Program> = self.jobs.iter().map(|job| &job.program).collect();
        let (locks, waits) = (self.attempt.locks.clone(), self.placement == Placement::WaitingThread);
        let mut calls =
            thread::spawn(&self.node, &programs, locks, conditions, waits, self.slot.clone(), None);
        loop {
            match self.next_call(&mut calls).await? {
                Some(Call::Done(executed)) => return Ok(*executed),
                Some(Call::Subscribers(subject, channel, reply)) => {
                    _ = reply.send(self.node.env.subscribers(subject, &channel))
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
        if self.node.env.waits_for_threads() {
            let call = thread::next_call(&self.node, calls).await;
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
