//! The state of a blocked connection, and CLIENT UNBLOCK.

use super::Session;
use crate::doors::resp::commands::wait::AwaitedCopies;
use crate::doors::resp::conn::pipeline;
use crate::doors::resp::conn::record::RunningCommand;
use crate::doors::resp::dispatch::waiting::Waiting;
use crate::doors::resp::{RespShard, word};
use crate::net::client_state;
use bytes::Bytes;
use gramme_commands::numbers::integer;
use gramme_wire::Outgoing;
use gramme_wire::resp::Reply;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use tokio::sync::{Notify, oneshot};

/// The command on which a client is blocked. The client's later commands wait behind it.
pub(in crate::doors::resp) struct Blocked {
    awaited: Awaited,
    unblocking: Arc<Unblocking>,
}

pub(in crate::doors::resp) enum Awaited {
    Keys(Box<Waiting>),
    Copies(Box<AwaitedCopies>),
}

impl Awaited {
    async fn due(&self) {
        match self {
            Awaited::Keys(command) => command.due().await,
            Awaited::Copies(command) => command.due().await,
        }
    }

    /// Returns the reply for a timeout.
    fn timed_out(&self, shard: &RespShard) -> Reply {
        match self {
            Awaited::Keys(_) => Reply::NoArray,
            Awaited::Copies(command) => command.reply(shard),
        }
    }
}

/// Receives another client's CLIENT UNBLOCK for a blocked client. It exists only while that client is blocked.
#[derive(Default)]
pub(crate) struct Unblocking {
    request: Mutex<Option<Request>>,
    wakeup: Notify,
}

struct Request {
    with_error: bool,
    /// Dropped if the command completes first.
    done: oneshot::Sender<()>,
}

impl Unblocking {
    fn request(&self) -> MutexGuard<'_, Option<Request>> {
        self.request.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Session {
    pub(in crate::doors::resp) fn block(&mut self, awaited: Awaited) {
        let unblocking = Arc::<Unblocking>::default();
        self.client_entry.client().state().unblocking = Arc::downgrade(&unblocking);
        self.waiting = Some(Blocked { awaited, unblocking });
    }

    /// Resolves when the blocked command should be retried.
    pub(in crate::doors::resp) async fn is_due(&self) {
        let Some(Blocked { awaited, unblocking }) = &self.waiting else { return };
        if unblocking.request().is_none() {
            tokio::select! {
                () = awaited.due() => {}
                () = unblocking.wakeup.notified() => {}
            }
        }
    }

    /// Retries the blocked command. Replies if it has a result, if another client has unblocked it, or if the client has lost permission in
    /// the meantime.
    pub(in crate::doors::resp) async fn try_again(&mut self, shard: &RespShard, out: &mut Outgoing) {
        let Some(Blocked { mut awaited, unblocking }) = self.waiting.take() else { return };
        let (request, started) = (unblocking.request().take(), Instant::now());
        client_state::clear_waits();
        let reply = match (request, &mut awaited) {
            (Some(Request { with_error, done }), awaited) => {
                // The other client may have disconnected.
                let _ = done.send(());
                Some(if with_error { Reply::Error(UNBLOCKED.into()) } else { awaited.timed_out(shard) })
            }
            (None, Awaited::Keys(command)) => match self.permitted(&shard.service, &command.args) {
                Ok(_) => command.retry(shard).await.map(|(reply, deliveries)| {
                    self.deliveries.extend(deliveries);
                    reply
                }),
                Err(refusal) => Some(refusal),
            },
            (None, Awaited::Copies(command)) => command.retry(shard).await,
        };
        match reply {
            Some(reply) => {
                // Time spent blocked does not count for the slow log.
                let (command, running) = match &awaited {
                    Awaited::Keys(waiting) => {
                        (Some(&waiting.command), RunningCommand::new(&waiting.args[..], started))
                    }
                    Awaited::Copies(_) => (None, RunningCommand::new([Bytes::from("wait")], Instant::now())),
                };
                pipeline::write_reply(shard, self, out, command, &running, &reply);
            }
            None => self.waiting = Some(Blocked { awaited, unblocking }),
        }
    }
}

/// `CLIENT UNBLOCK id [TIMEOUT | ERROR]`: replies 1 only if this command ended the client's wait.
pub(super) async fn unblock(shard: &RespShard, id: &Bytes, reason: Option<&Bytes>) -> Result<Reply, Reply> {
    let with_error = match reason.map(word).as_deref() {
        None | Some("timeout") => false,
        Some("error") => true,
        Some(_) => return Err(Reply::err("CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
    };
    let client = shard.redis.clients.find(integer(id)?);
    let Some(unblocking) = client.and_then(|client| client.state().unblocking.upgrade()) else {
        return Ok(Reply::Integer(0));
    };
    let (done, is_done) = oneshot::channel();
    unblocking.request().get_or_insert(Request { with_error, done });
    unblocking.wakeup.notify_one();
    drop(unblocking);
    Ok(Reply::Integer(is_done.await.is_ok().into()))
}

const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";
