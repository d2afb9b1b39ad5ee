//! Runs the commands of the dashboard's console, as a connection would that sends them and then closes.

mod state;

use super::conn::pipeline::{Batch, Taken, take_commands};
use super::session::Session;
use super::state::{RespShard, Shared};
use crate::keys::ShardHandle;
use crate::net::client_state;
use crate::users::Principal;
use bytes::{Buf, Bytes, BytesMut};
use gramme_node::Delivery;
use gramme_node::request::Departure;
use gramme_wire::Outgoing;
use gramme_wire::resp::Parser;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;

/// Lets the HTTP door reach the Redis door of its shard.
#[derive(Clone)]
pub(crate) struct Console {
    /// Each HTTP connection has at most one job, so the connection limit bounds it.
    jobs: mpsc::UnboundedSender<Queued>,
}

type Queued = (Job, Departure, oneshot::Sender<Result<Ran, String>>);

pub(crate) struct Job {
    pub(crate) who: Principal,
    pub(crate) address: SocketAddr,
    /// Inline commands, or RESP.
    pub(crate) commands: Bytes,
    /// The database to start in, if the client carries that from one request to the next.
    pub(crate) database: Option<usize>,
}

pub(crate) struct Ran {
    /// In RESP.
    pub(crate) replies: Bytes,
    /// The database that is selected after the commands.
    pub(crate) database: usize,
    pub(crate) warning: Option<String>,
}

impl Console {
    /// Must be called on the shard's thread.
    pub(crate) fn start(shard: ShardHandle, redis: Arc<Shared>) -> Console {
        let (jobs, mut waiting) = mpsc::unbounded_channel::<Queued>();
        let console = Console { jobs };
        spawn_local(async move {
            while let Some((job, departure, reply)) = waiting.recv().await {
                let shard = RespShard { shard: shard.clone().for_connection(), redis: redis.clone() };
                spawn_local(async move {
                    let mut deliveries = Vec::new();
                    let ran = Box::pin(run(&shard, job, &mut deliveries)).await;
                    // If the client may be gone, what its blocking commands have popped is put back, and it gets no replies.
                    if (deliveries.is_empty() || !departure.has_left()) && reply.send(ran).is_ok() {
                        deliveries.into_iter().for_each(Delivery::end);
                    }
                });
            }
        });
        console
    }

    /// Returns `None` if the node is stopping, or has put elements back. An error says why none of the commands has run.
    pub(crate) async fn run(&self, job: Job) -> Option<Result<Ran, String>> {
        let (reply, replies) = oneshot::channel();
        self.jobs.send((job, client_state::current().departure.unwrap_or_default(), reply)).ok()?;
        replies.await.ok()
    }
}

async fn run(shard: &RespShard, job: Job, deliveries: &mut Vec<Delivery>) -> Result<Ran, String> {
    let Job { who, address, commands, database } = job;
    let mut input = BytesMut::from(&[&commands[..], b"\r\n"].concat()[..]);
    let warning = state::check(input.clone(), database.is_some())?;
    let mut session = Session::new(shard, address, shard.service.addresses.http);
    session.admit(who);
    let (mut parser, mut batch, mut replies) = (Parser::new(), Batch::default(), Outgoing::new());
    if let Some(database @ 1..) = database {
        let mut select = BytesMut::from(format!("SELECT {database}\r\n").as_str());
        take_commands(shard, &mut session, &mut parser, &mut select, &mut batch, &mut replies).await;
        let reply = replies.copy_to_bytes(replies.remaining());
        if session.scope.database != database {
            let error = String::from_utf8_lossy(&reply[1..]);
            return Err(format!("database {database} cannot be selected: {}", error.trim_end()));
        }
    }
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
    deliveries.append(&mut session.deliveries);
    let replies = replies.copy_to_bytes(replies.remaining().min(REPLY_BYTES_MAX));
    Ok(Ran { replies, database: session.scope.database, warning })
}

/// Longer replies are cut off. A browser is slow to show even this much.
const REPLY_BYTES_MAX: usize = 1 << 20;
