//! The timeout for a request's head (its request line and headers). Hyper has such a timeout, but measures it from the end of the previous
//! request. Clients may keep idle connections open indefinitely, so here it starts at the head's first byte. Between requests, this module
//! also records when the socket was last drained.

use crate::net::client_state;
use crate::net::memory_limit::STALL_TIMEOUT;
use hyper::rt::{Sleep, Timer};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A socket that counts its reads.
pub(super) struct CountingSocket<S> {
    socket: S,
    reads: Arc<Reads>,
}

/// The timer that hyper uses to end a connection.
#[derive(Clone)]
pub(super) struct HeadTimer {
    reads: Arc<Reads>,
}

#[derive(Default)]
struct Reads {
    count: AtomicU64,
    /// The count when hyper started waiting for the current head.
    before: AtomicU64,
}

/// Returns a socket that counts its reads, and the timer that uses the count.
pub(super) fn with_timer<S>(socket: S) -> (CountingSocket<S>, HeadTimer) {
    let reads = Arc::new(Reads::default());
    (CountingSocket { socket, reads: reads.clone() }, HeadTimer { reads })
}

impl Timer for HeadTimer {
    fn sleep(&self, _: Duration) -> Pin<Box<dyn Sleep>> {
        let reads = self.reads.clone();
        let before = reads.count.load(Relaxed);
        reads.before.store(before, Relaxed);
        Box::pin(HeadSleep { before, reads, sleep: None })
    }

    fn sleep_until(&self, _: Instant) -> Pin<Box<dyn Sleep>> {
        self.sleep(STALL_TIMEOUT)
    }
}

/// A timeout that starts at the first read, and fires if the rest of the head does not arrive in time.
struct HeadSleep {
    reads: Arc<Reads>,
    before: u64,
    sleep: Option<Pin<Box<tokio::time::Sleep>>>,
}

impl Sleep for HeadSleep {}

impl Future for HeadSleep {
    type Output = ();

    /// Hyper polls this after each read that did not complete the head.
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.sleep.is_none() && self.reads.count.load(Relaxed) == self.before {
            return Poll::Pending;
        }
        self.sleep.get_or_insert_with(|| Box::pin(tokio::time::sleep(STALL_TIMEOUT))).as_mut().poll(cx)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CountingSocket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = Pin::new(&mut self.socket).poll_read(cx, buf);
        if buf.filled().len() > before {
            self.reads.count.fetch_add(1, Relaxed);
        } else if read.is_pending() && self.reads.count.load(Relaxed) == self.reads.before.load(Relaxed) {
            client_state::note_empty();
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CountingSocket<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::io::AsyncReadExt;

    #[tokio::test(start_paused = true)]
    async fn the_time_for_a_head_begins_with_its_first_byte() {
        let (client, socket) = tokio::io::duplex(64);
        let (mut socket, timer) = with_timer(socket);
        let mut expired = timer.sleep(STALL_TIMEOUT);
        tokio::time::advance(100 * STALL_TIMEOUT).await;
        assert!(expired.as_mut().now_or_never().is_none(), "nobody hurries a client that has said nothing");
        let (mut client, mut byte) = (client, [0]);
        tokio::io::AsyncWriteExt::write_all(&mut client, b"G").await.unwrap();
        socket.read_exact(&mut byte).await.unwrap();
        assert!(expired.as_mut().now_or_never().is_none());
        tokio::time::advance(STALL_TIMEOUT + Duration::from_millis(1)).await;
        assert!(expired.now_or_never().is_some());
    }
}
