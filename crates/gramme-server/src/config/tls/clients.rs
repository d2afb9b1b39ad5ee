//! TLS for clients of the HTTP and Redis doors. TLS and plaintext share a port, and the client's first byte distinguishes them: neither
//! HTTP nor RESP can begin with [`HANDSHAKE`].
//!
//! The handshake runs on the shard that serves the client. A client that never finishes it therefore blocks nobody. It only occupies a
//! connection slot until the timeout, like a plaintext client that stalls mid-request.

use super::Tls;
use crate::config::settings::ClientTls;
use futures_util::FutureExt;
use gramme_api::OWN_AUTHORITY;
use gramme_core::limits::SILENT_MS;
use gramme_text::canonical_address;
use rustls::server::{Acceptor, ClientHello};
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

pub(crate) enum Negotiated {
    /// The door can serve the client.
    Stream(ClientStream),
    /// The client is on another machine and uses plaintext, although TLS is required.
    Forbidden(TcpStream),
}

impl Tls {
    /// Returns what the doors need to accept TLS clients, or `None` if they accept only plaintext.
    pub(crate) fn for_clients(&self, clients: ClientTls) -> Option<Arc<Tls>> {
        self.is_required.store(clients == ClientTls::Required, Relaxed);
        self.is_off.store(clients == ClientTls::Off, Relaxed);
        self.is_offered().then(|| Arc::new(self.clone()))
    }

    /// Returns whether the doors accept TLS. If so, this node uses nothing else when it queries other nodes' HTTP doors.
    pub(crate) fn is_offered(&self) -> bool {
        !self.is_off.load(Relaxed)
    }

    /// Returns whether clients on other machines must use TLS.
    pub(crate) fn is_required(&self) -> bool {
        self.is_required.load(Relaxed)
    }

    /// Waits for the client's first byte. If it starts a TLS handshake, completes the handshake within a timeout.
    pub(crate) async fn negotiate(&self, socket: TcpStream) -> io::Result<Negotiated> {
        let mut first = [0];
        // Peek, so that the door still receives every byte.
        let sent = socket.peek(&mut first).await?;
        if sent > 0 && first[0] == HANDSHAKE {
            // Boxed, so that plaintext connections do not pay for the size of the handshake future.
            let handshake = Box::pin(self.handshake(socket));
            let secured = timeout(Duration::from_millis(SILENT_MS), handshake).await??;
            return Ok(Negotiated::Stream(ClientStream::Secured(Box::new(secured))));
        }
        let may_be_plain = !self.is_required() || socket.peer_addr()?.ip().to_canonical().is_loopback();
        Ok(if may_be_plain { Negotiated::Stream(socket.into()) } else { Negotiated::Forbidden(socket) })
    }

    /// Performs the handshake. Presents the separate certificate for clients if it matches the SNI name, unless the client asks for the
    /// cluster's own CA.
    async fn handshake(&self, socket: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let Some(second) = &self.second else { return self.in_use().clients.accept(socket).await };
        let started = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
        let hello = started.client_hello();
        let is_for_second = hello.server_name().is_some_and(|name| second.in_use().is_valid_for(name));
        let credentials =
            if is_for_second && !wants_own_authority(&hello) { second.in_use() } else { self.in_use() };
        started.into_stream(credentials.clients.config().clone()).await
    }
}

#[derive(Debug)]
pub(crate) enum ClientStream {
    Plain(TcpStream),
    /// Boxed for the same reason as the handshake.
    Secured(Box<TlsStream<TcpStream>>),
}

impl ClientStream {
    fn socket(&self) -> &TcpStream {
        match self {
            ClientStream::Plain(socket) => socket,
            ClientStream::Secured(secured) => secured.get_ref().0,
        }
    }

    /// Returns the address of the client.
    pub(crate) fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.socket().peer_addr().map(canonical_address)
    }

    /// Returns the address at which the client has reached this node.
    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket().local_addr().map(canonical_address)
    }

    /// Whether the client has closed the connection, or at least its sending half.
    pub(crate) fn has_hung_up(&self) -> bool {
        let ready = self.socket().ready(Interest::READABLE).now_or_never();
        ready.is_some_and(|ready| ready.map_or(true, |ready| ready.is_read_closed()))
    }

    /// Resolves when the client has closed the connection, or at least its sending half, even if some of its input is unread. Outside
    /// Linux it never resolves if there is such input.
    pub(crate) async fn hung_up(&self) {
        // No client sends urgent data, so this waits only for the end of the input.
        #[cfg(target_os = "linux")]
        let interest = Interest::PRIORITY;
        #[cfg(not(target_os = "linux"))]
        let interest = Interest::READABLE;
        if self.socket().ready(interest).await.is_ok_and(|ready| !ready.is_read_closed()) {
            std::future::pending().await
        }
    }

    /// Resolves when the connection fails, for example when data is sent to a socket that the client has closed.
    pub(crate) async fn reset(&self) {
        // An error here also means that the connection has failed.
        let _ = self.socket().ready(Interest::ERROR).await;
    }

    /// Closes the connection cleanly. A TLS client treats an abrupt close as a truncation attack.
    pub(crate) async fn end(mut self) {
        if let ClientStream::Secured(secured) = &mut self {
            // Ignores an error: the client may have disconnected.
            let _ = timeout(SHUTDOWN_TIMEOUT, secured.shutdown()).await;
        }
    }
}

impl From<TcpStream> for ClientStream {
    fn from(socket: TcpStream) -> ClientStream {
        ClientStream::Plain(socket)
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            ClientStream::Plain(socket) => Pin::new(socket).poll_read(cx, buf),
            ClientStream::Secured(secured) => Pin::new(secured).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            ClientStream::Plain(socket) => Pin::new(socket).poll_write(cx, buf),
            ClientStream::Secured(secured) => Pin::new(secured).poll_write(cx, buf),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            ClientStream::Plain(socket) => Pin::new(socket).poll_write_vectored(cx, bufs),
            ClientStream::Secured(secured) => Pin::new(secured).poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            ClientStream::Plain(socket) => Pin::new(socket).poll_flush(cx),
            ClientStream::Secured(secured) => Pin::new(secured).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            ClientStream::Plain(socket) => Pin::new(socket).poll_shutdown(cx),
            ClientStream::Secured(secured) => Pin::new(secured).poll_shutdown(cx),
        }
    }
}

/// Returns whether the client is a node, or otherwise trusts only the cluster's own CA.
fn wants_own_authority(hello: &ClientHello<'_>) -> bool {
    hello.alpn().is_some_and(|mut offered| offered.any(|name| name == OWN_AUTHORITY))
}

/// The first byte of a TLS handshake (RFC 8446, 5.1).
pub(crate) const HANDSHAKE: u8 = 0x16;
/// The timeout for a TLS shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
