//! Lets `create` and `prune` run at the same time where backups refer to each other's files, without locks or timeouts.
//!
//! A prune stores a notice of the files that it will delete, and then looks for new manifests and spares their files. A create stores its
//! manifest, and then reads the notices and fails if they name one of its files. Each writes before it reads, so at least one of them sees
//! the other. The notice of a killed prune blocks nothing, because later backups do not build on the files that it names.
//!
//! Invariant: a notice is removed only by its own prune, or once all of its files are gone.

use super::dir::BackupDir;
use super::storage::Listing;
use gramme_cli::failure::Failure;
use gramme_core::backup::file_checksum;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Serialize, Deserialize)]
struct Notice {
    format: u32,
    files: BTreeSet<String>,
    checksum: String,
}

/// The files that each running or killed prune is about to delete, by the path of its notice.
pub(super) struct Notices(BTreeMap<String, BTreeSet<String>>);

impl Notices {
    pub(super) fn read(backup_dir: &BackupDir) -> Result<Notices, Failure> {
        let mut notices = BTreeMap::new();
        for path in backup_dir.storage.list()?.into_keys().filter(|path| is_notice(path)) {
            let Some(bytes) = backup_dir.storage.read(&path)? else { continue };
            let files = decode(&bytes).map_err(|format| {
                Failure::failed(format!(
                    "{} has format {format}, which this release does not know: prune with the release that wrote it",
                    backup_dir.path(&path)
                ))
            })?;
            notices.insert(path, files);
        }
        Ok(Notices(notices))
    }

    pub(super) fn contain(&self, file: &str) -> bool {
        self.0.values().any(|files| files.contains(file))
    }

    /// Returns the notices whose files are all gone. The listing must be newer than the notices.
    pub(super) fn obsolete(&self, listing: &Listing) -> Vec<String> {
        let obsolete =
            self.0.iter().filter(|(_, files)| !files.iter().any(|file| listing.contains_key(file)));
        obsolete.map(|(path, _)| path.clone()).collect()
    }
}

/// Stores a notice that these files will be deleted, and returns its path.
pub(super) fn post(backup_dir: &BackupDir, files: &[String]) -> Result<String, Failure> {
    let name = format!("{:032x}.json", fastrand::u128(..));
    backup_dir.storage.write(DIRECTORY, &name, encode(files.iter().cloned().collect())?.into())
}

fn is_notice(path: &str) -> bool {
    let id = path.strip_prefix(DIRECTORY).and_then(|rest| rest.strip_prefix('/')?.strip_suffix(".json"));
    id.is_some_and(|id| id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

fn encode(files: BTreeSet<String>) -> std::io::Result<Vec<u8>> {
    Ok(serde_json::to_vec(&Notice { format: FORMAT, checksum: checksum(&files), files })?)
}

/// Returns a notice's files, or its unknown format. A damaged notice names no files, so that it cannot stop all later backups.
fn decode(bytes: &[u8]) -> Result<BTreeSet<String>, u32> {
    match serde_json::from_slice::<Notice>(bytes) {
        Ok(notice) if notice.format != FORMAT => Err(notice.format),
        Ok(notice) if notice.checksum == checksum(&notice.files) => Ok(notice.files),
        _ => Ok(BTreeSet::new()),
    }
}

fn checksum(files: &BTreeSet<String>) -> String {
    let lines: String = files.iter().flat_map(|file| [file, "\n"]).collect();
    format!("{:016x}", file_checksum(lines.as_bytes()))
}

const DIRECTORY: &str = "pruning";
const FORMAT: u32 = 1;

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = include_str!("../tests/golden/backup-notice-1.json");

    #[test]
    fn a_notice_has_its_golden_bytes_and_damage_or_a_newer_format_is_noticed() {
        let files =
            BTreeSet::from(["manifest.json", "p0000.rows"].map(|file| format!("20261122T080000Z/{file}")));
        assert_eq!(String::from_utf8(encode(files.clone()).unwrap()).unwrap(), GOLDEN.trim_end());
        assert_eq!(decode(GOLDEN.as_bytes()), Ok(files));
        assert_eq!(decode(GOLDEN.replace("p0000", "p0001").as_bytes()), Ok(BTreeSet::new()));
        assert_eq!(decode(GOLDEN.replace("\"format\":1", "\"format\":2").as_bytes()), Err(2));
    }
}
