//! The Redis door: RESP2 and RESP3 on a dedicated port. Each database is a bucket. `docs/redis.md` is its user documentation.
//!
//! A connection stays on one shard's thread. The door checks arguments and permissions, and passes key commands to the node, which runs
//! them in rounds (`docs/rounds.md`). Commands that arrive together share a round, and their replies go out in one write.

pub(crate) mod commands;
pub(crate) mod conn;
pub(crate) mod console;
pub(crate) mod dispatch;
mod session;
mod state;
mod tracking;

use crate::config::tls::{HANDSHAKE, Negotiated};
use crate::keys::ShardHandle;
use crate::net::memory_limit::{ClientStalled, MemoryPermit};
use crate::net::throttling::is_retransmission;
use crate::net::{ConnectionPermit, Phase, client_state};
use bytes::BytesMut;
use conn::connection::{Connection, Progress, READ_BYTES};
use conn::pipeline::{Batch, FLUSH_AFTER_BYTES, Taken, take_commands};
use conn::unread;
use futures_util::FutureExt;
use gramme_commands::{glob, table, word};
use gramme_core::limits::{ARRIVING_SMALL_BYTES, PIPELINE_BYTES_MAX, UNREAD_PAUSE_BYTES};
use gramme_wire::resp::Parser;
use session::Session;
pub(crate) use state::Shared;
use state::{RespShard, clients};
use std::sync::Arc;
use tokio::net::TcpStream;
pub(crate) use tracking::follow_changes;

/// Serves one client until it disconnects or violates the protocol, or until this node drains or leaves the ring.
pub(crate) async fn serve(
    shard: ShardHandle,
    redis: Arc<Shared>,
    socket: TcpStream,
    permit: ConnectionPermit,
) {
    let shard = RespShard { shard: shard.for_connection(), redis };
    let mut phase = shard.service.phase.clone();
    let socket = match Box::pin(permit.negotiate(socket, &phase)).await {
        Some(Negotiated::Stream(socket)) => socket,
        Some(Negotiated::Forbidden(socket)) => return Box::pin(permit.dismiss(socket, TLS_REQUIRED)).await,
        None => return,
    };
    if !shard.service.is_member() {
        return Box::pin(permit.dismiss(socket, NO_MEMBER)).await;
    }
    let mut draining = std::pin::pin!(phase.wait_for(|phase| phase != Phase::Serving));
    let mut evicted = std::pin::pin!(permit.evicted());
    let (Ok(address), Ok(door)) = (socket.peer_addr(), socket.local_addr()) else { return };
    let mut session = Session::new(&shard, address, door);
    let mut killed = std::pin::pin!(clients::wait_for_kill(session.client_entry.client().clone()));
    let mut parser = Parser::new();
    let command_bytes = shard.service.memory.budget.command_bytes();
    parser.set_command_bytes_max(command_bytes);
    let mut buf = BytesMut::new();
    let mut memory = shard.service.request_memory.permit();
    let mut connection = Connection::new(socket, shard.metrics.tally.clone());
    let mut batch = Batch::default();
    let (mut taken, mut has_ended) = (Taken::All, false);
    let (subscriber, client) = (session.subscriber().clone(), session.client_entry.client().clone());
    // How many of the unread bytes are pub/sub messages. They do not count toward the limits on unread replies, since all subscribers of a
    // channel share their memory.
    let mut message_bytes = 0;
    let mut may_be_retransmitted = permit.may_be_retransmitted();
    loop {
        if connection.confirm_deliveries().await.is_err() || !session.may_keep_subscriptions(&shard.service) {
            return connection.end().await;
        }
        let before = connection.unread();
        session.take_pushes(&shard, &mut connection.replies);
        if !session.take_messages(&mut connection.replies) {
            unread::report_slow_subscriber(&shard, &session);
            return connection.end().await;
        }
        message_bytes = if before == 0 { 0 } else { message_bytes } + connection.unread() - before;
        let is_paused = connection.unread() > UNREAD_PAUSE_BYTES;
        if taken == Taken::Some && !is_paused && session.waiting.is_none() {
            if parser.missing(&buf) == 0 {
                memory.begin(buf.len()).await;
            }
            if std::mem::take(&mut may_be_retransmitted) {
                let timeouts = shard.service.cluster.timeouts;
                session.is_abandoned = Box::pin(is_retransmission(connection.socket(), timeouts)).await;
            }
            taken = connection
                .run(async |out| {
                    take_commands(&shard, &mut session, &mut parser, &mut buf, &mut batch, out).await
                })
                .await;
            if buf.is_empty() {
                buf = BytesMut::new();
            }
            session.invalidate_written(&shard);
            // Sending to a closed socket costs more than all else that a dropped command takes.
            if client_state::is_cancelled() {
                return;
            }
            session.take_pushes(&shard, &mut connection.replies);
            connection.deliver(&mut session.deliveries);
            memory.end();
            if memory.is_taken() && bytes_needed(&session, &parser, &buf) <= ARRIVING_SMALL_BYTES {
                // The large command is done. Free its buffer along with its permit, whether or not the client reads the reply.
                (buf, memory) = (BytesMut::from(&buf[..]), shard.service.request_memory.permit());
            }
            if session.should_close() {
                drop((session, buf, memory));
                return connection.close_gracefully().await;
            }
            if connection.send_now().is_err() {
                return connection.end().await;
            }
            if taken == Taken::Some {
                tokio::task::yield_now().await;
            }
            unread::note(&shard, &mut session, connection.unread().saturating_sub(message_bytes));
            continue;
        }
        if has_ended && (taken == Taken::All || session.waiting.is_some()) && !connection.is_sending() {
            break;
        }
        unread::note(&shard, &mut session, connection.unread().saturating_sub(message_bytes));
        let is_full =
            (is_paused || session.waiting.is_some()) && buf.len() >= PIPELINE_BYTES_MAX.min(command_bytes);
        let may_read = !has_ended && !is_full;
        let (missing, needed) = (parser.missing(&buf), bytes_needed(&session, &parser, &buf));
        if may_read && !memory.holds(needed) {
            tokio::select! {
                () = memory.grow(needed) => {}
                sent = connection.exchange(&mut buf, 0) => if sent.is_err() { break } else { continue },
                () = &mut draining => break,
                () = &mut killed => return connection.end().await,
            }
        }
        if may_read && missing >= READ_BYTES {
            buf.reserve(missing);
        }
        let waits = session.waiting.is_some();
        let is_idle = buf.is_empty() && !memory.is_taken() && !connection.is_sending() && !waits;
        let may_be_silent = !memory.is_taken() && (buf.is_empty() || is_paused || waits);
        let moved = connection.exchange(&mut buf, if may_read { READ_BYTES.max(missing) } else { 0 });
        let moved = tokio::select! {
            moved = await_io(&memory, may_be_silent, moved) => moved,
            () = &mut draining => break,
            () = subscriber.notified(), if session.has_subscriptions() => continue,
            () = client.inbox.notified(), if session.takes_pushes() => continue,
            () = session.is_due(), if waits => {
                connection.run(async |out| session.try_again(&shard, out).await).await;
                connection.deliver(&mut session.deliveries);
                taken = Taken::Some;
                continue;
            }
            () = &mut evicted, if is_idle => break,
            () = &mut killed => return connection.end().await,
        };
        match moved {
            Ok(Ok(Progress::Sent)) => {}
            // The client has stopped sending, but may still read the replies.
            Ok(Ok(Progress::Read(0))) => has_ended = true,
            // The client wants TLS, but this door accepts only plaintext.
            Ok(Ok(Progress::Read(_))) if is_idle && buf.first() == Some(&HANDSHAKE) => break,
            Ok(Ok(Progress::Read(bytes))) => {
                // A full read suggests a long pipeline. Its rounds are cheaper if they are large, but not worth waiting for memory.
                let is_long =
                    bytes == READ_BYTES && missing < READ_BYTES && !is_paused && !waits && !memory.is_taken();
                if is_long && memory.grow(session.queued_bytes() + FLUSH_AFTER_BYTES).now_or_never().is_some()
                {
                    connection.read_ahead(&mut buf, FLUSH_AFTER_BYTES);
                }
                taken = Taken::Some;
            }
            Ok(Err(_)) => break,
            Err(ClientStalled) => {
                connection.replies.put_slice(if is_paused { UNREAD } else { SILENT });
                drop((session, buf, memory));
                return connection.close_gracefully().await;
            }
        }
    }
    match connection.is_sending() {
        true => connection.close_gracefully().await,
        false => connection.end().await,
    }
}

/// Returns the memory needed for a client's incoming commands, including those queued since MULTI.
fn bytes_needed(session: &Session, parser: &Parser, buf: &BytesMut) -> usize {
    session.queued_bytes() + buf.len() + READ_BYTES.max(parser.missing(buf))
}

/// Waits for I/O on a connection, with a timeout unless `may_be_silent`. Between commands, a client may stay idle indefinitely.
async fn await_io<T>(
    memory: &MemoryPermit,
    may_be_silent: bool,
    moved: impl Future<Output = T>,
) -> Result<T, ClientStalled> {
    if may_be_silent { Ok(moved.await) } else { memory.await_input(moved).await }
}

const TLS_REQUIRED: &[u8] =
    b"-ERR this node requires TLS for remote clients: use rediss:// instead of redis://, or redis-cli --tls\r\n";
/// Client libraries take LOADING for a failure of the connection, and open another.
const NO_MEMBER: &[u8] = b"-LOADING this node is not a member of the cluster: use another node\r\n";
const SILENT: &[u8] = b"-ERR timed out waiting for the rest of the command, so the connection is closed\r\n";
const UNREAD: &[u8] = b"-ERR the client read no replies while its commands waited, so the rest was not run and the connection is closed: read replies while you write, or send at most 64 MiB of commands at once\r\n";

#[cfg(test)]
mod tests;
