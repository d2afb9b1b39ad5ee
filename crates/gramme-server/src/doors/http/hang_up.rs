//! Notices that a client has closed its side of the connection while its request runs. Hyper either drops such a request, although the
//! client may be waiting for the response, or does not read until it has responded. So this module reads one byte ahead of it.

use crate::net::client_state;
use std::cell::{Cell, RefCell};
use std::future::{pending, poll_fn};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A socket that hyper and [`WatchedSocket::until_reset`] share, in one task.
pub(super) struct WatchedSocket<S> {
    socket: RefCell<S>,
    ahead: Cell<Option<u8>>,
}

impl<S: AsyncRead + Unpin> WatchedSocket<S> {
    pub(super) fn new(socket: S) -> Self {
        WatchedSocket { socket: RefCell::new(socket), ahead: Cell::new(None) }
    }

    /// Reports the end of the input as the client's departure. Resolves only if the client is certainly gone.
    pub(super) async fn until_reset(&self) {
        let end = poll_fn(|cx| {
            if self.ahead.get().is_some() {
                return Poll::Pending;
            }
            let mut byte = [0];
            let mut buf = ReadBuf::new(&mut byte);
            ready!(Pin::new(&mut *self.socket.borrow_mut()).poll_read(cx, &mut buf))?;
            let Some(&byte) = buf.filled().first() else { return Poll::Ready(io::Result::Ok(())) };
            // Hyper may be waiting for this byte.
            self.ahead.set(Some(byte));
            cx.waker().wake_by_ref();
            Poll::Pending
        });
        // The error is that of a TLS client which has closed only its TCP socket's sending half.
        if end.await.err().is_none_or(|e| e.kind() == io::ErrorKind::UnexpectedEof) {
            client_state::note_departure();
            pending().await
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for &WatchedSocket<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if buf.remaining() > 0
            && let Some(byte) = self.ahead.take()
        {
            buf.put_slice(&[byte]);
            // Otherwise the next byte would be read ahead too, and so on. An error or the end shows again at the next read.
            if buf.remaining() > 0 {
                _ = Pin::new(&mut *self.socket.borrow_mut()).poll_read(cx, buf);
            }
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut *self.socket.borrow_mut()).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for &WatchedSocket<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.socket.borrow_mut()).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.socket.borrow_mut()).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.borrow().is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.socket.borrow_mut()).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.socket.borrow_mut()).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::io::AsyncReadExt;

    /// Regression test: a large body used to arrive byte by byte.
    #[tokio::test]
    async fn the_byte_that_was_read_ahead_comes_with_those_behind_it() {
        let watched = WatchedSocket::new(&b"a whole body"[..]);
        assert!(watched.until_reset().now_or_never().is_none());
        let (mut socket, mut bytes) = (&watched, [0; 64]);
        let length = socket.read(&mut bytes).await.unwrap();
        assert_eq!(&bytes[..length], b"a whole body");
    }
}
