//! Takes the snapshot that a backup or an export reads, or says why there is none.

use crate::api::parse;
use crate::failure::Failure;
use clap::Args;
use gramme_client::{Client, Follower, Kind};

#[derive(Args, Clone, Copy, Debug, Default)]
pub struct SnapshotFlags {
    /// Fail unless all keys can be saved as they were at one moment [default: warn, and go on]
    #[arg(long)]
    pub snapshot: bool,
    /// Take no snapshot: save each key as it is when it is read
    #[arg(long, conflicts_with = "snapshot")]
    pub no_snapshot: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Snapshot {
    pub id: u64,
    pub time_ms: u64,
    pub hold_ms: f64,
    pub has_changes: bool,
}

impl SnapshotFlags {
    /// Returns a snapshot, or else the reason why the command goes on without one.
    pub async fn take(self, client: &Client) -> Result<Result<Snapshot, String>, Failure> {
        if self.no_snapshot {
            return Ok(Err("--no-snapshot was given".to_owned()));
        }
        match take(client, None).await? {
            Ok(snapshot) => Ok(Ok(snapshot)),
            Err(reason) => self.allow_none(&reason).map(|()| Err(reason)),
        }
    }

    /// Fails if the user has demanded a snapshot.
    pub fn allow_none(self, reason: &str) -> Result<(), Failure> {
        match self.snapshot {
            true => Err(Failure::failed(format!("there is no snapshot, which --snapshot demands: {reason}"))),
            false => Ok(()),
        }
    }

    /// Returns the warning for a backup or an export that goes on without a snapshot, unless the user has asked for that.
    pub fn warning(self, what: &str, reason: &str) -> Option<String> {
        let warning = format!(
            "warning: this {what} is not a snapshot, so it may have only part of a transaction: {reason}"
        );
        (!self.no_snapshot).then_some(warning)
    }
}

/// Returns a new snapshot, or else the reason why the cluster takes none.
pub async fn take(client: &Client, follower: Option<Follower>) -> Result<Result<Snapshot, String>, Failure> {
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
