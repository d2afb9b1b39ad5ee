//! Writes queued bytes to a socket.

use bytes::Buf;
use gramme_wire::Outgoing;
use std::io;
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// Writes all of `bytes`. It is nearly always contiguous, and then a plain write is cheaper than a vectored one. Cancel-safe: the next call
/// resumes where this one stopped.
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
