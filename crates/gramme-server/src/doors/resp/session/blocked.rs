//! A connection whose client is blocked, and CLIENT UNBLOCK, by which another client ends that.

use super::Session;
use crate::doors::resp::waiting::Waiting;
use crate::doors::resp::{ShardHandle, pipeline, word};
use bytes::Bytes;
use gramme_commands::numbers::integer;
use gramme_wire::Outgoing;
use gramme_wire::resp::Reply;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{Notify, oneshot};

/// The command for which a client waits. Its later commands wait too.
pub(in crate::doors::resp) struct Blocked {
    command: Box<Waiting>,
    unblocking: Arc<Unblocking>,
}

/// Where another client leaves its CLIENT UNBLOCK. It exists as long as the client is blocked.
#[derive(Default)]
pub(in crate::doors::resp) struct Unblocking {
    request: Mutex<Option<Request>>,
    bell: Notify,
}

struct Request {
    with_error: bool,
    /// Dropped if the command has got its reply first.
    done: oneshot::Sender<()>,
}

impl Unblocking {
    fn request(&self) -> MutexGuard<'_, Option<Request>> {
        self.request.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Session {
    pub(in crate::doors::resp) fn block(&mut self, command: Box<Waiting>) {
        let unblocking = Arc::<Unblocking>::default();
        self.listed.client().state().unblocking = Arc::downgrade(&unblocking);
        self.waiting = Some(Blocked { command, unblocking });
    }

    /// Resolves when the command for which the client waits should run again.
    pub(in crate::doors::resp) async fn is_due(&self) {
        let Some(Blocked { command, unblocking }) = &self.waiting else { return };
        if unblocking.request().is_none() {
            tokio::select! {
                () = command.due() => {}
                () = unblocking.bell.notified() => {}
            }
        }
    }

    /// Runs the command for which the client waits again. Answers if it has found something, if another client has unblocked it, or if
    /// the client has lost the permission meanwhile.
    pub(in crate::doors::resp) async fn try_again(&mut self, shard: &ShardHandle, out: &mut Outgoing) {
        let Some(Blocked { mut command, unblocking }) = self.waiting.take() else { return };
        let request = unblocking.request().take();
        let outcome = match (request, self.permitted(&shard.service, &command.args)) {
            (Some(Request { with_error, done }), _) => {
                // The other client may have disconnected.
                let _ = done.send(());
                command.began.at = std::time::Instant::now();
                Some((if with_error { Reply::Error(UNBLOCKED.into()) } else { Reply::NoArray }, Vec::new()))
            }
            (None, Ok(_)) => command.again(shard).await,
            (None, Err(refusal)) => Some((refusal, Vec::new())),
        };
        match outcome {
            Some((answer, deliveries)) => {
                self.deliveries.extend(deliveries);
                pipeline::reply(shard, self, out, command.command.op(), &command.began, &answer);
            }
            None => self.waiting = Some(Blocked { command, unblocking }),
        }
    }
}

/// `CLIENT UNBLOCK id [TIMEOUT | ERROR]`: answers 1 only if that is what has ended the wait.
pub(super) async fn unblock(shard: &ShardHandle, id: &Bytes, reason: Option<&Bytes>) -> Result<Reply, Reply> {
    let with_error = match reason.map(word).as_deref() {
        None | Some("timeout") => false,
        Some("error") => true,
        Some(_) => return Err(Reply::err("CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
    };
    let client = shard.service.redis.clients.find(integer(id)?);
    let Some(unblocking) = client.and_then(|client| client.state().unblocking.upgrade()) else {
        return Ok(Reply::Integer(0));
    };
    let (done, is_done) = oneshot::channel();
    unblocking.request().get_or_insert(Request { with_error, done });
    unblocking.bell.notify_one();
    drop(unblocking);
    Ok(Reply::Integer(is_done.await.is_ok().into()))
}

const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";
