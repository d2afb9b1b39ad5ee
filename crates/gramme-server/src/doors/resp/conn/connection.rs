//! A client's connection. Replies are sent while more commands arrive, because a client may write a whole pipeline before it reads the
//! first reply.

use crate::config::tls::ClientStream;
use crate::net::client_state;
use crate::net::sending::write_all;
use crate::telemetry::redis::Count;
use crate::telemetry::tally::Tally;
use bytes::{Buf, BufMut, BytesMut};
use futures_util::FutureExt;
use futures_util::future::select;
use gramme_core::limits::{DELIVERY_MS, DROPPED_BYTES_MAX, SILENT_CONTENDED_MS};
use gramme_node::Delivery;
use gramme_wire::Outgoing;
use std::cell::RefCell;
use std::future::{pending, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

pub(crate) struct Connection {
    socket: ClientStream,
    /// The replies that have not been sent yet.
    pub(crate) replies: Outgoing,
    /// Whether the last send was incomplete. A TLS connection may buffer data until it is flushed.
    is_sending: bool,
    /// The popped elements among the unsent replies. If a `Delivery` is dropped before it is completed, its elements are put back.
    deliveries: Vec<Delivery>,
    reader: Reader,
    tally: Arc<Tally>,
}

/// What this node knows about the client's end of the connection when it sends popped elements.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reader {
    Connected,
    /// The client has closed its side. If it is gone entirely, its machine resets the connection when the replies arrive.
    MaybeGone,
    /// The client has closed only its sending half, and still reads.
    HalfClosed,
}

pub(crate) enum Progress {
    /// Replies were sent.
    Sent,
    /// This many bytes were read; 0 if the client has stopped sending.
    Read(usize),
}

impl Connection {
    pub(crate) fn new(socket: ClientStream, tally: Arc<Tally>) -> Connection {
        Connection {
            socket,
            replies: Outgoing::new(),
            is_sending: false,
            deliveries: Vec::new(),
            reader: Reader::Connected,
            tally,
        }
    }

    /// Runs commands, which write their replies. If the client leaves meanwhile, their requests learn of that.
    pub(crate) async fn run<T>(&mut self, commands: impl AsyncFnOnce(&mut Outgoing) -> T) -> T {
        let watch = async {
            self.socket.hung_up().await;
            client_state::note_departure();
            pending().await
        };
        // On the heap, an idle connection needs no room for the commands.
        let commands = Box::pin(commands(&mut self.replies));
        select(pin!(watch), commands).await.factor_first().0
    }

    pub(crate) fn socket(&self) -> &ClientStream {
        &self.socket
    }

    /// Takes over the deliveries for the replies that are about to be sent.
    pub(crate) fn deliver(&mut self, deliveries: &mut Vec<Delivery>) {
        if !deliveries.is_empty() && self.reader == Reader::Connected && self.socket.has_hung_up() {
            self.reader = Reader::MaybeGone;
        }
        self.deliveries.append(deliveries);
    }

    /// Completes the deliveries once all replies are sent. Fails if the client was gone before that.
    ///
    /// A TCP reset counts only if the client had already hung up. Otherwise it proves nothing: Jedis resets every connection that it
    /// closes.
    pub(crate) async fn confirm_deliveries(&mut self) -> io::Result<()> {
        if self.deliveries.is_empty() || self.is_sending() {
            return Ok(());
        }
        if self.reader == Reader::MaybeGone {
            if timeout(RESET_WAIT, self.socket.reset()).await.is_ok() {
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            self.reader = Reader::HalfClosed;
        }
        self.deliveries.drain(..).for_each(Delivery::end);
        Ok(())
    }

    /// Returns how many bytes of replies have not been sent yet.
    pub(crate) fn unread(&self) -> usize {
        self.replies.remaining()
    }

    /// Returns whether any replies are still being sent.
    pub(crate) fn is_sending(&self) -> bool {
        self.is_sending || self.replies.has_remaining()
    }

    /// Sends as much as possible without blocking.
    pub(crate) fn send_now(&mut self) -> io::Result<()> {
        if !self.is_sending() {
            return Ok(());
        }
        let before = self.replies.remaining();
        let sent = send(&mut self.socket, &mut self.replies).now_or_never();
        self.tally.redis.add(Count::BytesOut, before - self.replies.remaining());
        self.is_sending = sent.is_none();
        sent.unwrap_or(Ok(()))
    }

    /// Sends replies, or reads up to `max_bytes` into `buf`, whichever is possible first.
    pub(crate) async fn exchange(&mut self, buf: &mut BytesMut, max_bytes: usize) -> io::Result<Progress> {
        poll_fn(|cx| {
            if self.is_sending() {
                let before = self.replies.remaining();
                let sent = pin!(send(&mut self.socket, &mut self.replies)).poll(cx);
                self.tally.redis.add(Count::BytesOut, before - self.replies.remaining());
                self.is_sending = sent.is_pending();
                if let Poll::Ready(sent) = sent {
                    return Poll::Ready(sent.map(|()| Progress::Sent));
                }
                if self.replies.remaining() < before {
                    return Poll::Ready(Ok(Progress::Sent));
                }
            }
            if max_bytes == 0 {
                return Poll::Pending;
            }
            let read = self.poll_read(cx, buf, max_bytes).map_ok(Progress::Read);
            if let Poll::Ready(Ok(Progress::Read(bytes))) = read {
                self.tally.redis.add(Count::BytesIn, bytes);
            }
            if read.is_pending() && buf.is_empty() {
                client_state::note_empty();
            }
            read
        })
        .await
    }

    /// Unless `buf` has the capacity, reads through the thread's buffer. So a connection keeps only as much memory as it has input.
    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buf: &mut BytesMut,
        max_bytes: usize,
    ) -> Poll<io::Result<usize>> {
        if buf.capacity() - buf.len() >= max_bytes.min(READ_BYTES) {
            return pin!(self.socket.read_buf(&mut buf.limit(max_bytes))).poll(cx);
        }
        READ_BUFFER.with_borrow_mut(|shared| {
            let read = pin!(self.socket.read(&mut shared[..max_bytes.min(READ_BYTES)])).poll(cx);
            read.map_ok(|bytes| {
                buf.extend_from_slice(&shared[..bytes]);
                bytes
            })
        })
    }

    /// Reads what has already arrived, until `buf` has `bytes` bytes. Leaves the end of the input and errors to the next exchange.
    pub(crate) fn read_ahead(&mut self, buf: &mut BytesMut, bytes: usize) {
        buf.reserve(bytes.saturating_sub(buf.len()));
        while let Some(missing @ 1..) = bytes.checked_sub(buf.len())
            && let Some(Ok(read @ 1..)) = self.socket.read_buf(&mut (&mut *buf).limit(missing)).now_or_never()
        {
            self.tally.redis.add(Count::BytesIn, read);
        }
    }

    /// Closes the connection immediately.
    pub(crate) fn end(self) -> Pin<Box<impl Future<Output = ()>>> {
        Box::pin(self.socket.end())
    }

    /// Closes the connection once the client has its last replies. Meanwhile discards what the client still sends: closing a socket with
    /// unread input causes a reset, and the client might never see the replies.
    pub(crate) fn close_gracefully(self) -> Pin<Box<impl Future<Output = ()>>> {
        Box::pin(self.discard_until_closed())
    }

    async fn discard_until_closed(mut self) {
        let mut discarded = BytesMut::with_capacity(DISCARD_CHUNK_BYTES);
        let (mut dropped, mut has_ended, mut is_shut_down) = (0, false, false);
        while dropped < DROPPED_BYTES_MAX && self.confirm_deliveries().await.is_ok() {
            if !self.is_sending() && !is_shut_down {
                is_shut_down = true;
                // Ignores an error: the client may have disconnected, which the next exchange detects.
                let _ = timeout(CLOSE_TIMEOUT, self.socket.shutdown()).await;
            }
            if has_ended && !self.is_sending() {
                return;
            }
            discarded.clear();
            let max_bytes = if has_ended { 0 } else { DISCARD_CHUNK_BYTES };
            match timeout(CLOSE_TIMEOUT, self.exchange(&mut discarded, max_bytes)).await {
                Ok(Ok(Progress::Sent)) => {}
                Ok(Ok(Progress::Read(0))) => has_ended = true,
                Ok(Ok(Progress::Read(read))) => dropped += read,
                Ok(Err(_)) | Err(_) => return,
            }
        }
    }
}

/// Sends all replies. Cancel-safe: the next call resumes where this one stopped.
async fn send(socket: &mut ClientStream, replies: &mut Outgoing) -> io::Result<()> {
    write_all(socket, replies).await?;
    socket.flush().await
}

thread_local! {
    static READ_BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

/// How much one read takes from the socket, unless a large command is arriving.
pub(crate) const READ_BYTES: usize = 16 << 10;
/// How long a graceful close waits for a client that neither reads nor writes.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(SILENT_CONTENDED_MS);
/// How long to wait for the reset from a client that is gone. It must leave enough time to complete the delivery.
const RESET_WAIT: Duration = Duration::from_millis(DELIVERY_MS / 6);
const DISCARD_CHUNK_BYTES: usize = 64 << 10;
