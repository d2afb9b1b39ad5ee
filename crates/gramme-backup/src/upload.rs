//! Sends the rows of a restore to the cluster, a few chunks at a time, so that reading the backup overlaps with storing it.

use bytes::Bytes;
use gramme_api::restore::RestoreReport;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::output::remark;
use gramme_client::{Back, Client, Kind, Restoring, RowOrigin};
use std::time::Duration;
use tokio::task::JoinSet;

/// The rows of one request.
pub(super) struct Chunk {
    pub(super) rows: Bytes,
    pub(super) origin: Option<RowOrigin>,
}

pub(super) struct Upload {
    sender: Sender,
    /// Each task returns the size of its chunk, and the cluster's report.
    in_flight: JoinSet<(usize, Result<RestoreReport, Failure>)>,
    bytes: usize,
}

#[derive(Clone)]
struct Sender {
    client: Client,
    restoring: Restoring,
    mode: Back,
    is_quiet: bool,
}

impl Upload {
    pub(super) fn begin(client: &Client, restoring: Restoring, mode: Back, is_quiet: bool) -> Upload {
        let sender = Sender { client: client.clone(), restoring, mode, is_quiet };
        Upload { sender, in_flight: JoinSet::new(), bytes: 0 }
    }

    /// Starts sending a chunk once there is room for it, and calls `done` with the reports of earlier ones. A large record goes alone.
    pub(super) async fn send(
        &mut self,
        chunk: Chunk,
        done: impl FnMut(RestoreReport),
    ) -> Result<(), Failure> {
        let (sender, bytes) = (self.sender.clone(), chunk.rows.len());
        if bytes == 0 {
            return Ok(());
        }
        self.wait_until(IN_FLIGHT_BYTES_MAX.saturating_sub(bytes), done).await?;
        self.bytes += bytes;
        self.in_flight.spawn(async move { (bytes, sender.send_with_retries(&chunk).await) });
        // Let the request leave before the caller reads on.
        tokio::task::yield_now().await;
        Ok(())
    }

    /// Waits for all chunks.
    pub(super) async fn finish(mut self, done: impl FnMut(RestoreReport)) -> Result<(), Failure> {
        self.wait_until(0, done).await
    }

    /// Waits until at most this many bytes are in flight.
    async fn wait_until(&mut self, bytes: usize, mut done: impl FnMut(RestoreReport)) -> Result<(), Failure> {
        while self.bytes > bytes
            && let Some(joined) = self.in_flight.join_next().await
        {
            let (sent, report) =
                joined.map_err(|error| Failure::failed(format!("a request was interrupted: {error}")))?;
            self.bytes -= sent;
            done(report?);
        }
        Ok(())
    }
}

impl Sender {
    /// Sends a chunk of rows. If a node temporarily cannot store some of them, the whole chunk is resent, which is idempotent.
    async fn send_with_retries(&self, chunk: &Chunk) -> Result<RestoreReport, Failure> {
        let (mut attempt, mut changed_before, mut lowered_before) = (1, 0, Vec::new());
        let mut restoring = self.restoring.clone();
        loop {
            let sent = self.client.restore_rows_from(chunk.rows.clone(), &restoring, chunk.origin.as_ref());
            let problem = match sent.await {
                Ok(response) => {
                    let mut report: RestoreReport = parse(&response)?;
                    // A merge does not recognise the rows that an earlier attempt has changed, as a write with a request id does.
                    if self.mode == Back::Joined {
                        report.changed += changed_before;
                        changed_before = report.changed;
                    }
                    if self.mode == Back::Over {
                        report.lowered_keys.append(&mut lowered_before);
                        lowered_before.clone_from(&report.lowered_keys);
                    }
                    match report.retryable() {
                        Some(problem) if attempt < ATTEMPTS_MAX => problem.detail.clone(),
                        _ => return Ok(report),
                    }
                }
                Err(error) if attempt < ATTEMPTS_MAX && error.kind() != Kind::Refused => error.to_string(),
                Err(error) => return Err(error.into()),
            };
            if !self.is_quiet && attempt > 1 {
                remark(&format!("some rows could not be stored ({problem}): retrying"));
            }
            tokio::time::sleep(PAUSE * attempt).await;
            (attempt, restoring) = (attempt + 1, restoring.retrying());
        }
    }
}

/// Enough for three chunks of small rows.
const IN_FLIGHT_BYTES_MAX: usize = 2 << 20;
const ATTEMPTS_MAX: u32 = 6;
const PAUSE: Duration = Duration::from_millis(400);
