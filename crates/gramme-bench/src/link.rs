//! A non-blocking connection, with optional TLS.

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};
use socket2::{Domain, Socket, Type};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Instant;

/// The clients' TLS configuration.
#[derive(Clone, Debug)]
pub struct Tls {
    pub config: Arc<ClientConfig>,
    /// The server name to verify for each node. Nodes that are not listed are verified by IP address.
    pub names: BTreeMap<SocketAddr, ServerName<'static>>,
}

impl Tls {
    fn begin(&self, to: SocketAddr) -> io::Result<ClientConnection> {
        let name = self.names.get(&to).cloned().unwrap_or_else(|| to.ip().into());
        let mut connection = ClientConnection::new(self.config.clone(), name).map_err(io::Error::other)?;
        connection.set_buffer_limit(None);
        Ok(connection)
    }
}

/// A connection to a node.
pub(crate) struct Link {
    socket: TcpStream,
    tls: Option<Box<ClientConnection>>,
    is_connected: bool,
    /// The output buffer, of which `sent` bytes have been sent.
    pub(crate) output: Vec<u8>,
    sent: usize,
    /// Received bytes that have not been parsed yet.
    pub(crate) input: Vec<u8>,
    /// Whether the reply to AUTH is still pending.
    pub(crate) awaits_hello: bool,
}

const READ_BYTES: usize = 64 << 10;

impl Link {
    pub(crate) fn open(to: SocketAddr, tls: Option<&Tls>) -> io::Result<Link> {
        let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        socket.set_tcp_nodelay(true)?;
        match socket.connect(&to.into()) {
            Err(e) if e.raw_os_error() != Some(rustix::io::Errno::INPROGRESS.raw_os_error()) => {
                return Err(e);
            }
            _ => {}
        }
        Ok(Link {
            socket: socket.into(),
            tls: tls.map(|tls| tls.begin(to).map(Box::new)).transpose()?,
            is_connected: false,
            output: Vec::new(),
            sent: 0,
            input: Vec::new(),
            awaits_hello: false,
        })
    }

    /// Whether something is left to be sent.
    fn is_sending(&self) -> bool {
        !self.is_connected
            || self.sent < self.output.len()
            || self.tls.as_ref().is_some_and(|tls| tls.wants_write())
    }

    /// Returns the socket with the events to poll for.
    pub(crate) fn poll_fd(&self) -> PollFd<'_> {
        PollFd::new(
            &self.socket,
            if self.is_sending() { PollFlags::IN | PollFlags::OUT } else { PollFlags::IN },
        )
    }

    /// Opens a connection, and waits until it can carry requests.
    pub(crate) fn ready(to: SocketAddr, tls: Option<&Tls>, deadline: Instant) -> io::Result<Link> {
        let mut link = Link::open(to, tls)?;
        while link.is_sending() || link.tls.as_ref().is_some_and(|tls| tls.is_handshaking()) {
            link.wait(deadline)?;
        }
        Ok(link)
    }

    /// Polls this connection alone, and then sends and receives what it can.
    pub(crate) fn wait(&mut self, deadline: Instant) -> io::Result<()> {
        let remaining = deadline.checked_duration_since(Instant::now()).ok_or(ErrorKind::TimedOut)?;
        // If the wait is interrupted, the caller loops.
        let _ = poll(&mut [self.poll_fd()], Timespec::try_from(remaining).ok().as_ref());
        self.push_and_pull()
    }

    /// Sends what the socket accepts now. Once everything is sent, reads what has arrived.
    pub(crate) fn push_and_pull(&mut self) -> io::Result<()> {
        self.push()?;
        if self.is_sending() { Ok(()) } else { self.pull() }
    }

    /// Sends what the socket accepts now.
    pub(crate) fn push(&mut self) -> io::Result<()> {
        if !self.is_connected {
            if let Some(e) = self.socket.take_error()? {
                return Err(e);
            }
            // There is no peer address until the connection is established.
            match self.socket.peer_addr() {
                Ok(_) => self.is_connected = true,
                Err(_) => return Ok(()),
            }
        }
        if let Some(tls) = &mut self.tls {
            tls.writer().write_all(&self.output)?;
            self.output.clear();
        }
        while self.is_sending() {
            let written = match &mut self.tls {
                Some(tls) => tls.write_tls(&mut self.socket).map(drop),
                None => self.socket.write(&self.output[self.sent..]).map(|sent| self.sent += sent),
            };
            match written {
                Ok(()) => {}
                Err(e) if e.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        self.output.clear();
        self.sent = 0;
        Ok(())
    }

    /// Reads what has arrived. Fails if the other side has closed the connection.
    fn pull(&mut self) -> io::Result<()> {
        loop {
            let start = self.input.len();
            self.input.resize(start + READ_BYTES, 0);
            let result = self.socket.read(&mut self.input[start..]);
            self.input.truncate(start + *result.as_ref().unwrap_or(&0));
            self.decrypt(start)?;
            match result {
                Ok(0) => return Err(io::Error::new(ErrorKind::UnexpectedEof, "the connection was closed")),
                Ok(count) if count < READ_BYTES => return Ok(()),
                Ok(_) => {}
                Err(e) if e.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
    }

    /// With TLS, replaces the input from offset `from` with its plaintext.
    fn decrypt(&mut self, from: usize) -> io::Result<()> {
        let Some(tls) = &mut self.tls else { return Ok(()) };
        let records: Vec<u8> = self.input.drain(from..).collect();
        let mut rest = &records[..];
        while !rest.is_empty() && tls.read_tls(&mut rest)? > 0 {
            let state =
                tls.process_new_packets().map_err(|e| io::Error::other(format!("TLS failed: {e}")))?;
            let start = self.input.len();
            self.input.resize(start + state.plaintext_bytes_to_read(), 0);
            tls.reader().read_exact(&mut self.input[start..])?;
        }
        Ok(())
    }
}
