//! Sends the rows of a restore to the cluster, a few chunks at a time, so that reading the backup overlaps with storing it.

use bytes::Bytes;
use gramme_api::restore::RestoreReport;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::output::remark;
use gramme_client::{Client, Kind, Restoring};
use std::time::Duration;
use tokio::task::JoinSet;

pub(super) struct Upload {
    client: Client,
    restoring: Restoring,
    is_quiet: bool,
    /// Each task returns the size of its chunk, and the cluster's report.
    in_flight: JoinSet<(usize, Result<RestoreReport, Failure>)>,
    bytes: usize,
}

impl Upload {
    pub(super) fn new(client: &Client, restoring: Restoring, is_quiet: bool) -> Upload {
        Upload { client: client.clone(), restoring, is_quiet, in_flight: JoinSet::new(), bytes: 0 }
    }

    /// Starts sending a chunk once there is room for it, and calls `done` with the reports of earlier ones. A large record goes alone.
    pub(super) async fn send(
        &mut self,
        rows: Bytes,
        done: impl FnMut(&RestoreReport),
    ) -> Result<(), Failure> {
        if rows.is_empty() {
            return Ok(());
        }
        self.wait_until(IN_FLIGHT_BYTES_MAX.saturating_sub(rows.len()), done).await?;
        self.bytes += rows.len();
        let (client, restoring, is_quiet) = (self.client.clone(), self.restoring.clone(), self.is_quiet);
        self.in_flight
            .spawn(async move { (rows.len(), send_with_retries(&client, &restoring, rows, is_quiet).await) });
        // Let the request leave before the caller reads on.
        tokio::task::yield_now().await;
        Ok(())
    }

    /// Waits for all chunks.
    pub(super) async fn finish(mut self, done: impl FnMut(&RestoreReport)) -> Result<(), Failure> {
        self.wait_until(0, done).await
    }

    /// Waits until at most this many bytes are in flight.
    async fn wait_until(
        &mut self,
        bytes: usize,
        mut done: impl FnMut(&RestoreReport),
    ) -> Result<(), Failure> {
        while self.bytes > bytes
            && let Some(joined) = self.in_flight.join_next().await
        {
            let (sent, report) =
                joined.map_err(|error| Failure::failed(format!("a request was interrupted: {error}")))?;
            self.bytes -= sent;
            done(&report?);
        }
        Ok(())
    }
}

/// Sends a chunk of rows. If a node temporarily cannot store some of them, the whole chunk is resent, which is idempotent.
async fn send_with_retries(
    client: &Client,
    restoring: &Restoring,
    rows: Bytes,
    is_quiet: bool,
) -> Result<RestoreReport, Failure> {
    let mut attempt = 1;
    loop {
        let problem = match client.give_back(rows.clone(), restoring).await {
            Ok(response) => {
                let report: RestoreReport = parse(&response)?;
                match report.retryable() {
                    Some(problem) if attempt < ATTEMPTS_MAX => problem.detail.clone(),
                    _ => return Ok(report),
                }
            }
            Err(error) if attempt < ATTEMPTS_MAX && error.kind() != Kind::Refused => error.to_string(),
            Err(error) => return Err(error.into()),
        };
        if !is_quiet && attempt > 1 {
            remark(&format!("some rows could not be stored ({problem}): retrying"));
        }
        tokio::time::sleep(PAUSE * attempt).await;
        attempt += 1;
    }
}

/// Enough for three chunks of small rows.
const IN_FLIGHT_BYTES_MAX: usize = 2 << 20;
const ATTEMPTS_MAX: u32 = 6;
const PAUSE: Duration = Duration::from_millis(400);
