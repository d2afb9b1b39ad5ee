//! Serves the connections that the nodes of other regions have dialled.

use super::RECONNECT;
use super::heartbeat::Silence;
use crate::peers::Peers;
use crate::peers::handshake::{PeerError, RegionPeer};
use crate::peers::keyring::RETIRED_MAX;
use bytes::BytesMut;
use gramme_core::NodeId;
use gramme_core::limits::BULK_BYTES_MIN;
use gramme_node::Event;
use gramme_wire::block::read_block;
use gramme_wire::{FrameReader, Kind, Message, WireError, peer};
use std::sync::atomic::Ordering;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};

/// Serves a connection from another region's node, until that node disconnects or goes silent, or the connection is retired.
pub(in crate::peers) async fn receive(
    peers: &Peers,
    socket: impl AsyncRead + AsyncWrite,
    peer: RegionPeer,
    read: BytesMut,
) -> Result<(), PeerError> {
    let (keyring, (reader, mut writer)) = (&peers.cluster.keyring, tokio::io::split(socket));
    let (_admission, silence) = (keyring.admit(peer.secret), Silence::default());
    let answer = async {
        tokio::select! {
            () = peers.cluster.retirement(peer.secret) => {}
            () = silence.answer(&mut writer) => return,
        }
        let ask = async { writer.write_u8(RECONNECT).await.and(writer.flush().await) };
        // An error means that the dialer has closed the connection already.
        let _ = tokio::join!(timeout(RETIRED_MAX, ask), sleep(RETIRED_MAX));
    };
    tokio::select! {
        ended = read_messages(peers, peer.node, reader, read, &silence) => ended,
        () = answer => Ok(()),
    }
}

/// Reads messages, and routes each to its shard.
async fn read_messages(
    peers: &Peers,
    from: NodeId,
    mut socket: impl AsyncRead + Unpin,
    mut read: BytesMut,
    silence: &Silence,
) -> Result<(), PeerError> {
    let (mut frames, mut stream) = (FrameReader::new(), BytesMut::new());
    let bulk_bytes = peers.cluster.regions.bulk_counter(from);
    loop {
        while let Some(frame) = frames.next(&mut stream)? {
            let decoded = match frame.kind {
                Kind::Message => peer::decode(frame.body),
                other => Err(WireError::Unexpected(other)),
            };
            match decoded {
                Ok(message) => route(peers, message),
                Err(error) if error.is_skippable() => {
                    tracing::debug!("a message from another region is skipped: {error}")
                }
                Err(error) => return Err(error.into()),
            }
        }
        peers.inbox.wait_for_capacity().await;
        stream.reserve(frames.missing(&stream));
        while !read_block(&mut read, &mut stream)? {
            read.reserve(READ_BYTES);
            let bytes = socket.read_buf(&mut read).await?;
            if bytes == 0 {
                return Ok(());
            }
            silence.reset();
            if read.len() + stream.len() + frames.missing(&stream) > BULK_BYTES_MIN {
                bulk_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
            }
        }
    }
}

fn route(peers: &Peers, message: Message) {
    let (shard, event) = (message.shard(peers.shards.count()), Event::Region(message));
    if shard == peers.shard {
        peers.inbox.push(event);
    } else {
        peers.metrics.dropped.inc_by(peers.shards.post_events(shard, &mut vec![event]) as u64);
    }
}

const READ_BYTES: usize = 16 << 10;
