//! The users in a backup: their names, their permissions and the hashes of their tokens, never the tokens themselves.
//!
//! A restore adds each user from the backup, unless that user already exists in the cluster or was deleted from it. If the cluster does not
//! require authentication yet, the restore adds the users before any record, and waits until every node requires a token. Protected data is
//! therefore never exposed.

use super::manifest::{Manifest, UsersFile};
use super::open::{OpenBackup, Unusable};
use super::write::NewBackup;
use gramme_api::settings::{self, Users};
use gramme_api::status::Status;
use gramme_cli::api;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{counted, remark};
use gramme_client::Client;
use gramme_core::backup::file_checksum;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::time::Duration;

/// The contents of the users file, which `docs/format/backup.md` describes.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct SavedUsers {
    format: u32,
    /// Whether the cluster accepted clients without a token.
    open: bool,
    users: Vec<Json>,
}

/// The result of restoring the users of a backup.
#[derive(Debug, Default)]
pub(super) struct RestoredUsers {
    pub(super) added: Vec<String>,
    /// The users that were skipped, because they already exist in the cluster or were deleted from it.
    pub(super) kept: Vec<String>,
    /// The users that were skipped, because only some buckets were selected.
    pub(super) not_selected: Vec<String>,
}

/// Writes the users of the cluster into the directory of a new backup.
pub(super) async fn save(client: &Client, backup: &NewBackup) -> Result<UsersFile, Failure> {
    let Users::<Json> { users, open } = api::parse(&client.users_to_save().await?)?;
    let saved = SavedUsers { format: FORMAT, open, users };
    let bytes = serde_json::to_vec_pretty(&saved).map_err(std::io::Error::from)?;
    let checksum = format!("{:016x}", file_checksum(&bytes));
    let file = backup.write(FILE, &bytes)?;
    Ok(UsersFile { file, users: saved.users.len() as u64, checksum })
}

/// Reads and validates the users in a backup. Returns `None` if the backup has no users file, because the CLI or the nodes that made it
/// were too old to save users.
pub(super) fn read(backup: &OpenBackup) -> Result<Option<SavedUsers>, Unusable> {
    let OpenBackup { backup_dir, manifest, .. } = backup;
    let Some(UsersFile { file, users, checksum }) = &manifest.users else {
        let unnamed = format!("{}/{FILE}", manifest.name);
        return match backup_dir.storage.read(&unnamed).map_err(Unusable::Unreadable)?.is_some() {
            false => Ok(None),
            true => Err(Unusable::Damaged(format!(
                "the manifest of backup {} is damaged: it does not name {}",
                manifest.name,
                backup_dir.path(&unnamed)
            ))),
        };
    };
    let damaged = |problem: String| backup.damaged(file, problem);
    let bytes = backup.read(file)?;
    let found = format!("{:016x}", file_checksum(&bytes));
    if found != *checksum {
        return Err(damaged(format!("it has checksum {found}, but the manifest says {checksum}")));
    }
    let saved = parse(&bytes).map_err(damaged)?;
    if saved.users.len() as u64 != *users {
        return Err(damaged(format!("it has {} users, but the manifest says {users}", saved.users.len())));
    }
    Ok(Some(saved))
}

fn parse(bytes: &[u8]) -> Result<SavedUsers, String> {
    let saved: SavedUsers = serde_json::from_slice(bytes).map_err(|e| e.to_string())?;
    if saved.format != FORMAT {
        return Err(format!(
            "it has format {}, which this release does not know: use the release that wrote it",
            saved.format
        ));
    }
    Ok(saved)
}

/// Restores the users in a backup. A restore of selected buckets skips the users, unless the cluster does not require authentication.
pub(super) async fn restore(
    client: &Client,
    nodes: &Nodes,
    backup: &OpenBackup,
    is_full_restore: bool,
    is_dry_run: bool,
) -> Result<RestoredUsers, Failure> {
    let saved = read(backup)?;
    let is_open = api::parse::<Users>(&client.users().await?)?.open;
    if let Some(warning) = warning(&backup.manifest, saved.as_ref(), is_open).filter(|_| !is_dry_run) {
        remark(&warning);
    }
    let users = saved.map(|saved| saved.users).unwrap_or_default();
    let mut restored = RestoredUsers::default();
    if users.is_empty() || !is_full_restore && !is_open {
        restored.not_selected =
            users.iter().filter_map(|user| Some(user["user"].as_str()?.to_owned())).collect();
        return Ok(restored);
    }
    for users in administrators_first(users).chunks(BATCH_SIZE) {
        let response =
            if is_dry_run { client.preview_users(users).await } else { client.restore_users(users).await }?;
        let settings::RestoredUsers { added, kept } = api::parse(&response)?;
        restored.added.extend(added);
        restored.kept.extend(kept);
    }
    // Wait even if the first node already required a token: an earlier restore may have stopped halfway.
    if !is_dry_run {
        wait_until_closed(client, nodes).await?;
    }
    Ok(restored)
}

/// Returns a warning for the operator, to print before the records are restored.
fn warning(manifest: &Manifest, saved: Option<&SavedUsers>, is_open: bool) -> Option<String> {
    let name = &manifest.name;
    let open = "This cluster does not require authentication: enable it with `gramme user add NAME admin`.";
    match saved {
        None => Some(format!(
            "Backup {name} was made without users: this cluster's users are unchanged.{}",
            if is_open { format!(" {open}") } else { String::new() }
        )),
        Some(saved) if is_open && saved.users.is_empty() && !saved.open => {
            Some(format!("The cluster of backup {name} required a token. {open}"))
        }
        Some(_) => None,
    }
}

/// Sorts enabled administrators first: once the cluster requires a token, only an administrator can continue the restore.
fn administrators_first(mut users: Vec<Json>) -> Vec<Json> {
    let is_admin = |user: &Json| {
        api::parse::<settings::User>(user).is_ok_and(|user| {
            !user.disabled && user.permissions.iter().any(|permission| permission == "admin")
        })
    };
    users.sort_by_key(|user| !is_admin(user));
    users
}

/// Waits until every connected node requires a token. Users spread by gossip, so a node that is down receives them when it restarts.
async fn wait_until_closed(client: &Client, nodes: &Nodes) -> Result<(), Failure> {
    let status: Status = api::parse(&client.status().await?)?;
    for member in status.members.iter().filter(|member| member.connected) {
        let (name, node) = (&member.name, nodes.single_node_client(&member.http)?);
        let mut polls = 0;
        while node.users().await.is_ok_and(|users| api::parse::<Users>(&users).is_ok_and(|users| users.open))
        {
            polls += 1;
            if polls == POLLS_MAX {
                return Err(Failure::failed(format!(
                    "{name} does not require authentication yet, so no records were restored: check `gramme status`, and try again"
                )));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
    Ok(())
}

impl RestoredUsers {
    /// Returns the lines that name the added and the skipped users.
    pub(super) fn lines(&self, is_dry_run: bool) -> impl Iterator<Item = String> {
        let groups = [
            (&self.added, if is_dry_run { "to add" } else { "added" }),
            (&self.kept, "skipped, existing or removed here"),
            (&self.not_selected, "skipped, not selected with --bucket"),
        ];
        groups.into_iter().filter(|(names, _)| !names.is_empty()).map(|(names, fate)| {
            format!("{} {fate}: {}", counted(names.len() as u64, "user", "users"), names.join(", "))
        })
    }
}

/// The version of the file's format.
const FORMAT: u32 = 1;
const FILE: &str = "users.json";
const BATCH_SIZE: usize = 256;
const POLLS_MAX: u32 = 50;
const PAUSE: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dir::tests::in_dir;
    use gramme_damage::Samples;

    /// A users file as written by the first release that backed up users.
    const GOLDEN: &[u8] = include_bytes!("../tests/golden/backup-users-1.json");

    fn backup_with(users: Option<UsersFile>, bytes: Option<&[u8]>) -> (tempfile::TempDir, OpenBackup) {
        let dir = tempfile::tempdir().unwrap();
        let backup_dir = in_dir(dir.path());
        let text =
            br#"{"format": 1, "name": "b", "cluster": "c", "partitions": 1, "buckets": [], "parts": []}"#;
        let manifest = Manifest { users, ..serde_json::from_slice(text).unwrap() };
        let backup = dir.path().join("b");
        std::fs::create_dir(&backup).unwrap();
        if let Some(bytes) = bytes {
            std::fs::write(backup.join(FILE), bytes).unwrap();
        }
        (dir, OpenBackup::open(backup_dir, manifest, None).unwrap())
    }

    fn file() -> UsersFile {
        UsersFile { file: format!("b/{FILE}"), users: 2, checksum: format!("{:016x}", file_checksum(GOLDEN)) }
    }

    #[test]
    fn the_file_of_every_release_is_read() {
        let (_dir, backup) = backup_with(Some(file()), Some(GOLDEN));
        let saved = read(&backup).unwrap().unwrap();
        assert!(!saved.open);
        assert_eq!(saved.users[1]["rights"], serde_json::json!(["read:carts/u", "write:carts"]));
        assert_eq!(
            serde_json::to_vec_pretty(&saved).unwrap(),
            GOLDEN.trim_ascii_end(),
            "it is written alike"
        );
    }

    #[test]
    fn a_backup_of_a_release_without_users_has_none_and_a_damaged_one_is_refused() {
        let (_dir, backup) = backup_with(None, None);
        assert_eq!(read(&backup).unwrap(), None);
        let (_dir, backup) = backup_with(None, Some(GOLDEN));
        assert!(Failure::from(read(&backup).unwrap_err()).message().contains("does not name"));
        let mut bytes = GOLDEN.to_vec();
        bytes[40] ^= 1;
        let (_dir, backup) = backup_with(Some(file()), Some(&bytes));
        assert!(Failure::from(read(&backup).unwrap_err()).message().contains("checksum"));
    }

    #[test]
    fn a_damaged_file_is_refused_or_has_users_to_restore() {
        let words: [&[u8]; 6] = [b"null", b"[", b"{}", b"\"", b"false", b"-1"];
        Samples { words: &words, ..Samples::new(&[GOLDEN.to_vec()]) }.damage(|input| {
            let Ok(saved) = parse(input) else { return false };
            let count = saved.users.len();
            assert_eq!(administrators_first(saved.users).len(), count);
            true
        });
    }

    #[test]
    fn a_restore_says_what_stands_open() {
        let (_dir, OpenBackup { manifest, .. }) = backup_with(None, None);
        let saved = |open, users: &[Json]| SavedUsers { format: FORMAT, open, users: users.to_vec() };
        let warning_for =
            |saved: Option<&SavedUsers>, is_open| warning(&manifest, saved, is_open).unwrap_or_default();
        assert!(warning_for(None, false).ends_with("users are unchanged."));
        assert!(warning_for(None, true).contains("does not require authentication"));
        assert!(warning_for(Some(&saved(false, &[])), true).contains("required a token"));
        assert_eq!(warning_for(Some(&saved(true, &[])), true), "");
        assert_eq!(warning_for(Some(&saved(false, &["u".into()])), true), "");
    }
}
