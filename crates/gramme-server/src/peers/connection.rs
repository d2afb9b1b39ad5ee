//! Sends and receives frames on one peer connection, after the handshake. Messages that are queued while the writer is busy, or before its
//! task runs, are sent in one write.

use super::Peers;
use super::handshake::PeerError;
use super::interests::Exchange;
use super::trunks::is_traffic;
use crate::net::sending::write_all;
use bytes::{Buf, BytesMut};
use gramme_core::NodeId;
use gramme_core::limits::{
    PEER_QUEUE_BYTES_MAX, PEER_QUEUE_MESSAGES_MAX, PUBSUB_QUEUE_BYTES_MAX, PUBSUB_QUEUE_FRAMES_MAX,
};
use gramme_node::Event;
use gramme_wire::pubsub::PubSub;
use gramme_wire::{Body, FrameReader, Kind, Message, Outgoing, PeerReply, PeerRequest, WireError, peer};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// How a connection came about.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Origin {
    /// Whether this node dialled it.
    pub(super) is_dialed: bool,
    /// Whether it joins the first shards of the two nodes.
    pub(super) is_trunk: bool,
    /// Whether the node with the smaller id dialled it.
    pub(super) is_preferred: bool,
}

/// The sending half of a connection, as the shard uses it.
pub(super) struct Connection {
    pub(super) number: u64,
    pub(super) peer: NodeId,
    pub(super) origin: Origin,
    /// Whether the connection has carried traffic in either direction in the current interval.
    pub(super) was_used: Cell<bool>,
    /// Whether the secret that has authenticated the connection is being rotated out, so that it needs a replacement.
    pub(super) is_retired: Cell<bool>,
    pub(super) queue_bytes_max: usize,
    /// Which published messages each side wants on this connection.
    pub(super) interests: Exchange,
    queued: RefCell<Outgoing>,
    queued_messages: Cell<usize>,
    is_urgent: Cell<bool>,
    /// Whether the last write had several messages.
    was_batched: Cell<bool>,
    /// How many bytes the writer has taken from the queue and not written yet.
    pub(super) in_write: Cell<usize>,
    writer: RefCell<Option<Waker>>,
    finishing: Cell<bool>,
    closed: Cell<bool>,
    severed: Cell<bool>,
    reader: RefCell<Option<Waker>>,
}

impl Connection {
    pub(super) fn new(number: u64, peer: NodeId, origin: Origin) -> Connection {
        Connection {
            number,
            peer,
            origin,
            was_used: Cell::new(true),
            is_retired: Cell::new(false),
            queue_bytes_max: PEER_QUEUE_BYTES_MAX,
            interests: Exchange::default(),
            queued: RefCell::default(),
            queued_messages: Cell::new(0),
            is_urgent: Cell::new(false),
            was_batched: Cell::new(false),
            in_write: Cell::new(0),
            writer: RefCell::default(),
            finishing: Cell::new(false),
            closed: Cell::new(false),
            severed: Cell::new(false),
            reader: RefCell::default(),
        }
    }

    /// Queues a message. Returns `false` if the queue is full, or the connection has closed.
    pub(super) fn queue(&self, message: &Message) -> bool {
        self.note_use(message);
        self.is_urgent.set(self.is_urgent.get() || is_urgent(&message.body));
        self.put(PEER_QUEUE_MESSAGES_MAX, self.queue_bytes_max, |queued| peer::queue(message, queued))
    }

    /// Queues a pub/sub frame. Returns `false` if the queue is too long, or the connection has closed.
    pub(super) fn queue_pubsub(&self, frame: &PubSub) -> bool {
        self.was_used.set(true);
        let bytes_max = PUBSUB_QUEUE_BYTES_MAX.min(self.queue_bytes_max / 2);
        self.put(PUBSUB_QUEUE_FRAMES_MAX, bytes_max, |queued| frame.queue(queued))
    }

    fn note_use(&self, message: &Message) {
        self.was_used.set(self.was_used.get() || is_traffic(message));
    }

    /// Queues a frame, unless the queue has reached `frames_max` or `bytes_max`.
    fn put(
        &self,
        frames_max: usize,
        bytes_max: usize,
        write: impl FnOnce(&mut Outgoing) -> Result<(), WireError>,
    ) -> bool {
        let mut queued = self.queued.borrow_mut();
        let full =
            self.queued_messages.get() >= frames_max || queued.remaining() + self.in_write.get() >= bytes_max;
        if full || !self.is_open() {
            return false;
        }
        if let Err(e) = write(&mut queued) {
            tracing::error!(peer = %self.peer, "a message cannot be sent: {e}");
            return false;
        }
        self.queued_messages.set(self.queued_messages.get() + 1);
        self.wake();
        true
    }

    /// Whether the connection takes messages.
    pub(super) fn is_open(&self) -> bool {
        !self.closed.get() && !self.finishing.get()
    }

    /// Whether this node may end an idle connection with [`Connection::finish`]. Only the side that dialled does so.
    pub(super) fn may_finish(&self) -> bool {
        self.origin.is_dialed
    }

    /// Takes no more messages, sends those that are queued, and then shuts down this direction. The peer responds by doing the same, so
    /// nothing is lost in either direction.
    pub(super) fn finish(&self) {
        self.finishing.set(true);
        self.wake();
    }

    /// Stops sending. Messages that the peer has already sent still arrive.
    pub(super) fn close(&self) {
        self.closed.set(true);
        self.wake();
    }

    /// Stops sending and receiving.
    pub(super) fn sever(&self) {
        self.close();
        self.severed.set(true);
        if let Some(waker) = self.reader.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Resolves once [`Connection::sever`] was called.
    pub(super) async fn severed(&self) {
        poll_fn(|cx| {
            if self.severed.get() {
                return Poll::Ready(());
            }
            let mut reader = self.reader.borrow_mut();
            if !reader.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
                *reader = Some(cx.waker().clone());
            }
            Poll::Pending
        })
        .await
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        self.queued.borrow().remaining() + self.in_write.get()
    }

    fn wake(&self) {
        if let Some(waker) = self.writer.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Waits for queued messages and swaps them into `taken`, which must be empty. Returns `false` once the connection
    /// is closed, or has finished.
    pub(super) async fn take(&self, taken: &mut Outgoing) -> bool {
        poll_fn(|cx| {
            if !self.is_open() || !self.queued.borrow().is_empty() {
                return Poll::Ready(());
            }
            *self.writer.borrow_mut() = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
        if self.is_open() {
            self.gather().await;
        }
        if self.closed.get() || self.queued.borrow().is_empty() {
            return false;
        }
        std::mem::swap(taken, &mut *self.queued.borrow_mut());
        self.was_batched.set(self.queued_messages.take() > 1);
        self.is_urgent.set(false);
        self.in_write.set(taken.remaining());
        true
    }

    /// Lets more messages join the next socket write, since one write costs both nodes more than handling several messages does. Under
    /// load, the shard first serves the requests that have already arrived, but it never waits for new ones.
    async fn gather(&self) {
        self.run_ready_tasks().await;
        for _ in 0..POLLS_MAX {
            let before = self.queued_messages.get();
            if self.is_urgent.get() || before == 1 && !self.was_batched.get() {
                return;
            }
            // This makes the runtime poll its sockets.
            tokio::task::yield_now().await;
            if self.is_urgent.get() {
                return;
            }
            self.run_ready_tasks().await;
            if self.queued_messages.get() == before {
                return;
            }
        }
    }

    /// Yields to the ready tasks a few times, as long as they queue more messages.
    async fn run_ready_tasks(&self) {
        let (mut yields, mut seen) = (0, 0);
        poll_fn(|cx| {
            let messages = self.queued_messages.get();
            if yields == YIELDS_MAX || messages == seen {
                return Poll::Ready(());
            }
            (yields, seen) = (yields + 1, messages);
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await
    }
}

/// Whether a message is sent at once, without waiting to be batched with others. The messages of rounds are already batches. Also, a
/// transaction's commit message must leave before the executor stores its own changes, or no other node could complete the transaction if
/// the executor crashed.
fn is_urgent(body: &Body) -> bool {
    matches!(
        body,
        Body::Request(PeerRequest::Transact { .. } | PeerRequest::Check { .. } | PeerRequest::Relay(_))
            | Body::Reply(PeerReply::Checked { .. })
    )
}

/// Writes the queued messages until the connection ends. If a write fails, the reader stops too, since both use the
/// same socket.
pub(super) async fn write_loop(connection: Rc<Connection>, mut writer: impl AsyncWrite + Unpin) {
    let mut taken = Outgoing::new();
    while connection.take(&mut taken).await {
        let written = async {
            write_all(&mut writer, &mut taken).await?;
            writer.flush().await
        };
        if let Err(e) = written.await {
            tracing::debug!(peer = %connection.peer, "a write to a peer failed: {e}");
            connection.close();
            break;
        }
        connection.in_write.set(0);
    }
    // If the peer is still there, it sees a clean close rather than a reset.
    let _ = writer.shutdown().await;
}

/// Reads messages and routes each to the shard that owns its partition, until the peer disconnects (`Ok`) or the stream fails.
pub(super) async fn read_to_end(
    peers: &Peers,
    connection: &Rc<Connection>,
    session: u64,
    mut reader: impl AsyncRead + Unpin,
    mut buf: BytesMut,
) -> Result<(), PeerError> {
    let mut frames = FrameReader::new();
    let mut for_other_shards: Vec<Vec<Event>> = vec![Vec::new(); peers.shards.count()];
    loop {
        while let Some(frame) = frames.next(&mut buf)? {
            let result = match frame.kind {
                Kind::Message => peer::decode(frame.body)
                    .map(|message| route(peers, connection, session, message, &mut for_other_shards)),
                Kind::PubSub => {
                    connection.was_used.set(true);
                    PubSub::decode(&frame.body).map(|frame| peers.relay.receive(connection, frame))
                }
                other => Err(WireError::Unexpected(other)),
            };
            match result {
                Ok(()) => {}
                Err(e) if e.is_skippable() => tracing::debug!(peer = %connection.peer, "{e}"),
                Err(e) => return Err(e.into()),
            }
        }
        for (shard, events) in
            for_other_shards.iter_mut().enumerate().filter(|(_, events)| !events.is_empty())
        {
            let dropped = peers.shards.post_events(shard, events);
            peers.metrics.dropped.inc_by(dropped as u64);
        }
        peers.inbox.wait_for_capacity().await;
        let missing = frames.missing(&buf);
        if buf.capacity() - buf.len() < READ_BYTES_MIN.max(missing) {
            buf.reserve(READ_BYTES.max(missing));
        }
        if reader.read_buf(&mut buf).await? == 0 {
            return Ok(());
        }
    }
}

fn route(
    peers: &Peers,
    connection: &Connection,
    session: u64,
    message: Message,
    for_other_shards: &mut [Vec<Event>],
) {
    let shard = message.shard(for_other_shards.len());
    connection.note_use(&message);
    // A shard also gets messages that arrive on other shards' connections. They must not restart its measurements of the peer's clock.
    let event = Event::Message { from: connection.peer, connection: session, message };
    if shard == peers.shard {
        peers.inbox.push(event);
    } else {
        for_other_shards[shard].push(event);
    }
}

/// How many times a writer yields to ready tasks.
const YIELDS_MAX: usize = 3;
/// How many times a writer lets the runtime poll the sockets for more requests.
const POLLS_MAX: usize = 2;
const READ_BYTES: usize = 16 << 10;
/// If the buffer has less free space than this, the reader takes a new buffer, so that one read can return many bytes.
const READ_BYTES_MIN: usize = 2 << 10;

#[cfg(test)]
mod tests;
