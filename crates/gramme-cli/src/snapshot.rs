//! Takes the snapshot that a backup or an export reads, or says why there is none.

use crate::api::parse;
use crate::failure::Failure;
use clap::Args;
use gramme_client::{Client, Follower, Kind};

#[derive(Args, Clone, Copy, Debug, Default)]
pub struct SnapshotFlags {
    /// Has no effect, since it is the default
    #[arg(long, hide = true)]
    snapshot: bool,
    /// Take no snapshot: save each key as it is when it is read, and so perhaps only part of a transaction
    #[arg(long, conflicts_with = "snapshot")]
    no_snapshot: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Snapshot {
    pub id: u64,
    pub time_ms: u64,
    pub hold_ms: f64,
    pub has_changes: bool,
}

impl SnapshotFlags {
    /// Returns a snapshot, unless the user has asked for none.
    pub async fn take(self, client: &Client) -> Result<Option<Snapshot>, Failure> {
        if self.no_snapshot {
            return Ok(None);
        }
        take(client, None).await?.map(Some).map_err(|reason| failure("no snapshot can be taken", &reason))
    }
}

/// The failure of a command that has no snapshot, or has lost it.
pub fn failure(what: &str, reason: &str) -> Failure {
    Failure::failed(format!(
        "{what} ({reason}): remove the cause and try again, or add --no-snapshot, which may save only part of a transaction"
    ))
}

/// Returns a new snapshot, or else the reason why the cluster takes none.
pub async fn take(client: &Client, follower: Option<Follower>) -> Result<Result<Snapshot, String>, Failure> {
    // With long timeouts, the wait after a node has failed outlasts one request.
    match request(client, follower).await? {
        Err(_) => request(client, follower).await,
        taken => Ok(taken),
    }
}

async fn request(client: &Client, follower: Option<Follower>) -> Result<Result<Snapshot, String>, Failure> {
    let taken: gramme_api::snapshot::Snapshot = match client.take_snapshot(follower).await {
        Ok(json) => parse(&json)?,
        Err(error) if error.kind() == Kind::Unreachable || error.status() == Some(UNAUTHORIZED) => {
            return Err(error.into());
        }
        Err(error) => return Ok(Err(error.to_string())),
    };
    let (id, time_ms) = (u64::from_str_radix(&taken.id, 16).ok(), gramme_text::time::parse_iso(&taken.time));
    let (id, time_ms) = id
        .zip(time_ms)
        .ok_or_else(|| Failure::failed("the node has sent a snapshot without an id or a time"))?;
    Ok(Ok(Snapshot { id, time_ms, hold_ms: taken.hold_ms, has_changes: taken.has_changes }))
}

impl Snapshot {
    /// Lets the nodes free it. If that fails, they do so by themselves a little later.
    pub async fn close(self, client: &Client) {
        _ = client.close_snapshot(self.id, None).await;
    }
}

const UNAUTHORIZED: u16 = 401;
