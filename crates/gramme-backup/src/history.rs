//! Write histories: the cluster's present one, and the file with that of a backup's newest state (`docs/format/backup.md#write-histories`).
//!
//! The file is stored after its state, and named after it. So it also shows if the last restore points are missing.

use super::dir::BackupDir;
use super::manifest::Moment;
use super::open::Unusable;
use super::points::{moment_from_name, time_in_name};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_client::Client;
use gramme_core::history::{WriteHistory, decode, encode};
use std::time::Duration;

/// The writes that a cluster has had.
#[derive(Clone, Default)]
pub(super) struct Writes {
    /// Those that its nodes have seen.
    pub(super) held: WriteHistory,
    /// Further ones that do not count as lost, for example because a restore has made up for them.
    pub(super) settled: WriteHistory,
}

impl Writes {
    pub(super) fn known(&self) -> WriteHistory {
        let mut known = self.held.clone();
        known.join(&self.settled);
        known
    }
}

/// What the cluster says now.
pub(super) struct Live {
    pub(super) time_ms: u64,
    pub(super) writes: Writes,
}

impl Live {
    /// Tries again while a node fails or a strict bucket elects a leader.
    pub(super) async fn read_patiently(client: &Client) -> Result<Live, Failure> {
        for _ in 1..ATTEMPTS_MAX {
            match Live::read(client).await {
                Ok(live) => return Ok(live),
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
        Live::read(client).await
    }

    pub(super) async fn read(client: &Client) -> Result<Live, Failure> {
        let gramme_api::snapshot::Writes { time_ms, held, settled } = parse(&client.writes().await?)?;
        let (held, settled) = from_text(&held)
            .zip(from_text(&settled))
            .ok_or_else(|| Failure::failed("the node has sent a write history that cannot be read"))?;
        Ok(Live { time_ms, writes: Writes { held, settled } })
    }
}

fn from_text(text: &str) -> Option<WriteHistory> {
    decode(&STANDARD.decode(text).ok()?).ok().map(|[history]| history)
}

/// Keeps a history in JSON.
pub(super) mod text {
    use super::{STANDARD, WriteHistory, encode, from_text};
    use base64::Engine as _;
    use serde::{Deserialize, Deserializer, Serializer, de};

    pub(crate) fn serialize<S: Serializer>(history: &WriteHistory, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(encode(&[history])))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<WriteHistory, D::Error> {
        from_text(&String::deserialize(deserializer)?).ok_or_else(|| de::Error::custom("not a write history"))
    }
}

/// Adds the history of a state to its complete backup.
pub(super) fn store(dir: &BackupDir, backup: &str, state: Moment, writes: &Writes) -> Result<(), Failure> {
    dir.storage.write(backup, &name(state), encode(&[&writes.held, &writes.settled]).into()).map(drop)
}

pub(super) fn remove(dir: &BackupDir, backup: &str, state: Moment) -> Result<(), Failure> {
    dir.storage.remove(&format!("{backup}/{}", name(state)))
}

/// Returns `None` if the file does not exist.
pub(super) fn read(dir: &BackupDir, backup: &str, state: Moment) -> Result<Option<Writes>, Unusable> {
    let file = format!("{backup}/{}", name(state));
    let Some(bytes) = dir.storage.read(&file).map_err(Unusable::Unreadable)? else { return Ok(None) };
    let [held, settled] =
        decode(&bytes).map_err(|bad| Unusable::Damaged(format!("{}: {bad}", dir.path(&file))))?;
    Ok(Some(Writes { held, settled }))
}

fn name(state: Moment) -> String {
    format!("{}-{:016x}{SUFFIX}", time_in_name(state.time_ms), state.id)
}

/// Returns the state after which a file is named, if it is a history.
pub(super) fn state_of(file: &str) -> Option<Moment> {
    let (time, id) = file.strip_suffix(SUFFIX)?.split_once('-')?;
    moment_from_name(time, id).filter(|&state| name(state) == file)
}

const ATTEMPTS_MAX: usize = 5;
const PAUSE: Duration = Duration::from_millis(500);
const SUFFIX: &str = ".history";
