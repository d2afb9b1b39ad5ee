//! Runs the commands of the dashboard's console, as a connection would that sends them and then closes.

use super::conn::pipeline::{Batch, Taken, take_commands};
use super::session::Session;
use super::state::{RespShard, Shared};
use crate::keys::ShardHandle;
use crate::users::Principal;
use bytes::{Buf, Bytes, BytesMut};
use gramme_api::redis::SlowCommand;
use gramme_node::Delivery;
use gramme_wire::Outgoing;
use gramme_wire::resp::Parser;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;

/// Lets the HTTP door reach the Redis door of its shard.
#[derive(Clone)]
pub(crate) struct Console {
    redis: Arc<Shared>,
    /// Each HTTP connection has at most one job, so the connection limit bounds it.
    jobs: mpsc::UnboundedSender<(Job, oneshot::Sender<Bytes>)>,
}

pub(crate) struct Job {
    pub(crate) who: Principal,
    pub(crate) address: SocketAddr,
    /// Inline commands, or RESP.
    pub(crate) commands: Bytes,
}

impl Console {
    /// Must be called on the shard's thread.
    pub(crate) fn start(shard: ShardHandle, redis: Arc<Shared>) -> Console {
        let (jobs, mut waiting) = mpsc::unbounded_channel::<(Job, oneshot::Sender<Bytes>)>();
        let console = Console { redis: redis.clone(), jobs };
        spawn_local(async move {
            while let Some((job, reply)) = waiting.recv().await {
                let shard = RespShard { shard: shard.clone().for_connection(), redis: redis.clone() };
                spawn_local(async move {
                    let (replies, deliveries) = Box::pin(run(&shard, job)).await;
                    // If the client is gone, what its commands have popped is put back.
                    if reply.send(replies).is_ok() {
                        deliveries.into_iter().for_each(Delivery::end);
                    }
                });
            }
        });
        console
    }

    /// Returns the replies in RESP, or `None` if the node is stopping.
    pub(crate) async fn run(&self, job: Job) -> Option<Bytes> {
        let (reply, replies) = oneshot::channel();
        self.jobs.send((job, reply)).ok()?;
        replies.await.ok()
    }

    pub(crate) fn slowest_commands(&self) -> Vec<SlowCommand> {
        self.redis.slow.slowest()
    }
}

async fn run(shard: &RespShard, Job { who, address, commands }: Job) -> (Bytes, Vec<Delivery>) {
    let mut session = Session::new(shard, address, shard.service.addresses.http);
    session.admit(who);
    let (mut parser, mut batch, mut replies) = (Parser::new(), Batch::default(), Outgoing::new());
    let mut input = BytesMut::from(&[&commands[..], b"\r\n"].concat()[..]);
    while take_commands(shard, &mut session, &mut parser, &mut input, &mut batch, &mut replies).await
        == Taken::Some
        && !session.should_close()
        && session.waiting.is_none()
        && replies.remaining() <= REPLY_BYTES_MAX
    {}
    session.invalidate_written(shard);
    if session.waiting.is_some() {
        replies.put_slice(
            b"-ERR the console does not wait, so this command was given up, and later ones were not run\r\n",
        );
    } else if session.queue.is_some() {
        replies.put_slice(b"-ERR the transaction was discarded: send MULTI and EXEC together\r\n");
    }
    (replies.copy_to_bytes(replies.remaining().min(REPLY_BYTES_MAX)), std::mem::take(&mut session.deliveries))
}

/// Longer replies are cut off. A browser is slow to show even this much.
const REPLY_BYTES_MAX: usize = 1 << 20;
