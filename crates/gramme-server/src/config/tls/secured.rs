//! A TLS connection that can move between threads. A socket is registered with one thread's event loop, so the sending thread takes it out
//! of the TLS stream, and the receiving thread puts it back.
//!
//! Invariant: once the node has loaded files that distrust the peer, the connection reads and writes nothing more.

use super::{Tls, now};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

#[derive(Debug)]
pub(crate) struct Secured {
    stream: TlsStream<Socket>,
    tls: Tls,
    /// The time of the handshake. The peer's certificate may expire later without ending the connection.
    began: u64,
    /// The value of [`Tls::reloads`] at which the peer was last found to be trusted.
    checked: Option<u64>,
}

impl Secured {
    /// Fails if the peer's key is revoked.
    pub(super) fn new(tls: &Tls, stream: TlsStream<Socket>) -> io::Result<Secured> {
        let mut secured = Secured { stream, tls: tls.clone(), began: now(), checked: None };
        secured.if_trusted()?;
        Ok(secured)
    }

    fn if_trusted(&mut self) -> io::Result<Pin<&mut TlsStream<Socket>>> {
        let reloads = Some(self.tls.reloads.load(Ordering::Acquire));
        if self.checked != reloads {
            let chain = self.stream.get_ref().1.peer_certificates().unwrap_or_default();
            let trusted = self.tls.in_use().check_peer(chain, self.began);
            trusted.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            self.checked = reloads;
        }
        Ok(Pin::new(&mut self.stream))
    }

    /// Takes the socket out, so that another thread can put it back. Reads and writes fail until then.
    pub(crate) fn take_socket(&mut self) -> io::Result<std::net::TcpStream> {
        self.stream.get_mut().0.0.take().ok_or_else(detached_error)?.into_std()
    }

    pub(crate) fn put_socket(&mut self, socket: std::net::TcpStream) -> io::Result<()> {
        self.stream.get_mut().0.0 = Some(TcpStream::from_std(socket)?);
        Ok(())
    }
}

impl AsyncRead for Secured {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.if_trusted()?.poll_read(cx, buf)
    }
}

impl AsyncWrite for Secured {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.if_trusted()?.poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.if_trusted()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.if_trusted()?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

/// The socket under a TLS connection. It is `None` while the connection moves between threads.
#[derive(Debug)]
pub(super) struct Socket(pub(super) Option<TcpStream>);

impl Socket {
    fn pinned(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        self.0.as_mut().map(Pin::new).ok_or_else(detached_error)
    }
}

fn detached_error() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "the socket is being moved to another thread")
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.pinned()?.poll_read(cx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.pinned()?.poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.pinned()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.pinned()?.poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.pinned()?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.as_ref().is_some_and(TcpStream::is_write_vectored)
    }
}
