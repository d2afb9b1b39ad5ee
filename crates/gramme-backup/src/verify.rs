//! `gramme backup verify`: reads and checks every byte of a backup. `gramme restore` reads backups with the same
//! functions.

use super::changes::{self, Partition};
use super::dir::BackupDir;
use super::manifest::{Manifest, Part, Summary};
use super::{BackupSelector, users};
use clap::Args;
use gramme_cli::failure::Failure;
use gramme_cli::output::{counted, print_json, print_text};
use gramme_cli::progress::Progress;
use gramme_core::backup::{HEAD_BYTES, Head, Rows, decode_head};
use gramme_core::codec::decode_record;
use serde_json::json;

#[derive(Args)]
pub(super) struct Verify {
    #[command(flatten)]
    which: BackupSelector,
    /// Print as JSON
    #[arg(long)]
    json: bool,
}

impl Verify {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (backup_dir, manifest) = self.which.open()?;
        let mut progress = Progress::begin(Some(manifest.bytes()), self.json);
        let (mut records, mut bytes) = (0, 0);
        let mut damaged = Vec::new();
        let unchecked = |failure: &Failure| {
            Failure::failed(format!("backup {} could not be checked: {}", manifest.name, failure.message()))
        };
        for part in &manifest.parts {
            match rows_of(&backup_dir, &manifest, part) {
                Ok(rows) => records += rows.len() as u64,
                Err(Unusable::Damaged(problem)) => damaged.push(problem),
                Err(Unusable::Unreadable(failure)) => return Err(unchecked(&failure)),
            }
            bytes += part.result().bytes;
            progress.at(records, bytes);
        }
        progress.end();
        if let Some(users) = &manifest.users {
            backup_dir.storage.read(&users.file).map_err(|failure| unchecked(&failure))?;
        }
        if let Err(failure) = users::read(&backup_dir, &manifest) {
            damaged.push(failure.message().to_string());
        }
        if self.json {
            print_json(&json!({ "backup": manifest.name, "records": records, "damaged": damaged }))?;
        }
        match &damaged[..] {
            [] if self.json => Ok(()),
            [] => print_text(&format!(
                "backup {} is sound: {} read and checked",
                manifest.name,
                counted(records, "record", "records")
            )),
            several => Err(Failure::failed(format!(
                "backup {} is damaged in {}:\n  {}",
                manifest.name,
                counted(several.len() as u64, "file", "files"),
                several.join("\n  ")
            ))),
        }
    }
}

/// Why a partition of a backup cannot be used.
pub(super) enum Unusable {
    Damaged(String),
    /// The storage has failed, which says nothing about the file.
    Unreadable(Failure),
}

impl Unusable {
    pub(super) fn into_failure(self) -> Failure {
        match self {
            Unusable::Damaged(problem) => Failure::failed(problem),
            Unusable::Unreadable(failure) => failure,
        }
    }
}

/// Returns the rows of one partition with all changes applied, after checking them. The error names the file and the byte.
pub(super) fn rows_of(
    backup_dir: &BackupDir,
    manifest: &Manifest,
    part: &Part,
) -> Result<Partition, Unusable> {
    let Some(file) = &part.file else { return Ok(Partition::new()) };
    let (head, mut rows) = read_file(backup_dir, manifest, part, file, &part.base())?;
    let Some(changes) = &part.changes else { return Ok(rows) };
    for change in &changes.files {
        changes::apply(&mut rows, read_file(backup_dir, manifest, part, &change.file, &change.summary)?.1);
    }
    if Summary::for_file(rows.len(), &changes::encode(&head, &rows)) != changes.result {
        return Err(Unusable::Damaged(format!(
            "{}: with its changes applied, it does not have the checksum that the manifest says",
            backup_dir.path(file)
        )));
    }
    Ok(rows)
}

fn read_file(
    backup_dir: &BackupDir,
    manifest: &Manifest,
    part: &Part,
    file: &str,
    expected: &Summary,
) -> Result<(Head, Partition), Unusable> {
    let has_changes = part.file.as_deref() != Some(file);
    let path = backup_dir.path(file);
    let damaged = |what: String| Unusable::Damaged(format!("{path}: {what}"));
    let bytes = backup_dir.storage.read(file).map_err(Unusable::Unreadable)?;
    let bytes = bytes.ok_or_else(|| Unusable::Damaged(format!("cannot read {path}: it does not exist")))?;
    if bytes.len() < HEAD_BYTES {
        return Err(damaged(format!("it has {} bytes, fewer than its head", bytes.len())));
    }
    let head = decode_head(&bytes[..HEAD_BYTES]).map_err(|bad| damaged(format!("its head: {bad}")))?;
    if head.partition.0 != part.partition || head.cluster.to_string() != manifest.cluster {
        return Err(damaged(format!(
            "it is partition {} of cluster {}, not the one that the manifest names",
            head.partition, head.cluster
        )));
    }
    let mut rows = Partition::new();
    let mut reader = Rows::new(bytes.slice(HEAD_BYTES..));
    loop {
        let at = HEAD_BYTES + reader.position();
        let Some(row) = reader.next() else { break };
        let (key, encoded) = row.map_err(|bad| damaged(format!("byte {at}: {}", bad.error)))?;
        if has_changes && encoded.is_empty() {
            rows.insert(key, encoded);
            continue;
        }
        let record =
            decode_record(&encoded).map_err(|bad| damaged(format!("the record at byte {at}: {bad}")))?;
        if let Some(broken) = record.siblings().iter().find(|sibling| !sibling.verifies()) {
            return Err(damaged(format!("the value of {} at byte {at} fails its checksum", broken.dot)));
        }
        rows.insert(key, encoded);
    }
    let found = Summary::for_file(rows.len(), &bytes);
    if (found.records, &found.checksum) != (expected.records, &expected.checksum) {
        return Err(damaged(format!(
            "it has {} records and checksum {}, but the manifest says {} and {}",
            found.records, found.checksum, expected.records, expected.checksum
        )));
    }
    Ok((head, rows))
}
