//! Finds a running member of an older release, without opening the store.
//!
//! Only the store knows today's members. So this node dials those of its cluster file and its seeds, and also listens: every running
//! member dials it about once a second. Either way, the first frame of the handshake names the other side's protocols.

use crate::config::cluster_file::ClusterFile;
use crate::config::settings::Settings;
use crate::config::tls::Tls;
use crate::run::Sockets;
use bytes::BytesMut;
use futures_util::future::{FutureExt, LocalBoxFuture};
use futures_util::stream::{FuturesUnordered, StreamExt};
use gramme_core::{LayoutHash, StoreId};
use gramme_wire::hello::{Dialer, HELLO_BYTES_MAX, HandshakeError, Hello, PROTOCOL};
use gramme_wire::{Frame, FrameReader, Refusal};
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep_until};

/// Returns the name or address of such a member, or `None` if none has answered. Takes [`WAIT`], and with a
/// `timeout_factor` longer for a connection that has begun.
pub(super) async fn find(
    settings: &Settings,
    file: &ClusterFile,
    sockets: &Sockets,
    tls: Option<&Tls>,
) -> io::Result<Option<String>> {
    let hello = Hello {
        protocol_min: PROTOCOL,
        protocol_max: PROTOCOL,
        cluster: file.cluster,
        node: settings.node_id,
        layout: LayoutHash(0),
        store: StoreId(0),
        shard: 0,
        shards: 1,
        boot: 0,
        http: String::new(),
        resp: String::new(),
        nonce: [0; 16],
    };
    let search = Search { file, tls, hello };
    let members = file.layout.members().iter().filter(|member| member.id != settings.node_id);
    let addresses = members.map(|member| &member.address).chain(&settings.seeds);
    let mut contacts: FuturesUnordered<LocalBoxFuture<'_, Option<String>>> =
        addresses.map(|address| search.dial(address).boxed_local()).collect();
    let listener = TcpListener::from_std(sockets.for_peers()?)?;
    let began = Instant::now();
    loop {
        let wait = if contacts.is_empty() { WAIT } else { settings.timeouts.scale(WAIT) };
        tokio::select! {
            () = sleep_until(began + wait) => return Ok(None),
            Some(found) = contacts.next() => if found.is_some() { return Ok(found) },
            Ok((socket, _)) = listener.accept() => contacts.push(search.accept(socket).boxed_local()),
        }
    }
}

struct Search<'s> {
    file: &'s ClusterFile,
    tls: Option<&'s Tls>,
    hello: Hello,
}

impl Search<'_> {
    async fn dial(&self, address: &str) -> Option<String> {
        let socket = TcpStream::connect(address).await.ok()?;
        let protocol_max = match self.tls {
            Some(tls) => self.refused_for_protocol(tls.connect(address, socket).await.ok()?).await,
            None => self.refused_for_protocol(socket).await,
        };
        (protocol_max? < PROTOCOL).then(|| format!("the member at {address}"))
    }

    /// Returns the newest protocol of a node that has none in common with this one. A node of another cluster gives another reason.
    async fn refused_for_protocol(&self, mut socket: impl AsyncRead + AsyncWrite + Unpin) -> Option<u16> {
        let mut out = BytesMut::new();
        let dialer = Dialer::start(self.hello.clone(), &mut out);
        socket.write_all(&out).await.ok()?;
        socket.flush().await.ok()?;
        match dialer.take_welcome(&first_frame(socket).await?, &BTreeSet::new(), self.file.secrets) {
            Err(HandshakeError::RefusedByPeer(Refusal::Protocol { max, .. })) => Some(max),
            _ => None,
        }
    }

    async fn accept(&self, socket: TcpStream) -> Option<String> {
        let from = socket.peer_addr().ok()?.ip();
        let frame = match self.tls {
            Some(tls) => first_frame(tls.accept(socket).await.ok()?).await,
            None => first_frame(socket).await,
        };
        let theirs = Hello::parse_unverified(&frame?).ok()?;
        let is_older = theirs.cluster == self.hello.cluster && theirs.protocol_max < PROTOCOL;
        is_older.then(|| format!("the member {} at {from}", theirs.node))
    }
}

async fn first_frame(mut socket: impl AsyncRead + Unpin) -> Option<Frame> {
    let (mut frames, mut read) = (FrameReader::with_max(HELLO_BYTES_MAX), BytesMut::new());
    loop {
        if let Some(frame) = frames.next(&mut read).ok()? {
            return Some(frame);
        }
        socket.read_buf(&mut read).await.ok().filter(|&bytes| bytes > 0)?;
    }
}

/// Twice the longest pause between a member's attempts to dial this node.
const WAIT: Duration = Duration::from_secs(2);
