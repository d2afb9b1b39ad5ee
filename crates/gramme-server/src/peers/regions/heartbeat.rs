//! Detects a dead connection between regions. TCP's keepalive reaches only as far as the next proxy, which goes on acknowledging after a
//! firewall behind it has forgotten the connection. So the dialer sends at least an empty block in every interval, and the acceptor
//! answers each interval in which it has received anything.
//!
//! Both sides count silent intervals instead of measuring time, so a process that was paused closes nothing.

use std::cell::Cell;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::sleep;

/// Counts the intervals since the other side last sent something.
#[derive(Default)]
pub(super) struct Silence(Cell<u32>);

impl Silence {
    pub(super) fn reset(&self) {
        self.0.set(0);
    }

    /// Waits for one interval. Returns whether the other side has sent anything in it, or an error if it has been silent for too long.
    async fn next_interval(&self) -> io::Result<bool> {
        sleep(INTERVAL).await;
        match self.0.replace(self.0.get() + 1) {
            SILENT_INTERVALS_MAX => {
                Err(io::Error::other("the connection has gone silent, so it is opened again"))
            }
            intervals => Ok(intervals == 0),
        }
    }

    /// The dialer's side: resolves once the connection is dead.
    pub(super) async fn watch(&self) -> io::Error {
        loop {
            if let Err(error) = self.next_interval().await {
                return error;
            }
        }
    }

    /// The acceptor's side: answers until the connection is dead.
    pub(super) async fn answer(&self, writer: &mut (impl AsyncWrite + Unpin)) {
        while let Ok(has_received) = self.next_interval().await {
            if has_received {
                // After an error, the reader still gets what the dialer has sent.
                _ = writer.write_u8(HEARTBEAT).await.and(writer.flush().await);
            }
        }
    }
}

/// The byte with which the acceptor answers.
pub(super) const HEARTBEAT: u8 = 2;
pub(super) const INTERVAL: Duration = Duration::from_secs(2);
const SILENT_INTERVALS_MAX: u32 = 4;

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{Instant, timeout};

    #[tokio::test(start_paused = true)]
    async fn a_silent_tunnel_is_noticed_within_ten_seconds_and_only_received_bytes_are_answered() {
        let (silence, mut answers) = (Silence::default(), Vec::new());
        let receive = async {
            for _ in 0..20 {
                sleep(INTERVAL + Duration::from_millis(1)).await;
                silence.reset();
            }
            Instant::now()
        };
        let ((), last_received) = tokio::join!(silence.answer(&mut answers), receive);
        assert!(last_received.elapsed() <= Duration::from_secs(10));
        assert_eq!(answers, [HEARTBEAT; 21]);

        silence.reset();
        assert!(timeout(Duration::from_secs(11), silence.watch()).await.is_ok());
    }
}
