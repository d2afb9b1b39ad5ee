//! Writes queued bytes to a socket.

use bytes::Buf;
use gramme_wire::Outgoing;
use std::io;
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// Writes everything in `bytes`, which nearly always lies in one piece. A plain write of that costs less than a vectored
/// one. If the future is dropped, the next call goes on from there.
pub(crate) async fn write_all(
    socket: &mut (impl AsyncWrite + Unpin),
    bytes: &mut Outgoing,
) -> io::Result<()> {
    while bytes.has_remaining() {
        let written = if bytes.chunk().len() == bytes.remaining() {
            let written = socket.write(bytes.chunk()).await?;
            bytes.advance(written);
            written
        } else {
            socket.write_buf(bytes).await?
        };
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
    }
    Ok(())
}
