//! Stores one partition in a new backup: in full, as changes to the previous backup, or by sharing that backup's files.

use super::dir::BackupDir;
use super::keys::Keys;
use super::manifest::{ChangeFile, Changes, Manifest, Part, format_of};
use super::notice::Notices;
use super::open::OpenBackup;
use super::read::{PartitionRows, Row};
use super::write::{FileWriter, NewBackup, Tally};
use gramme_cli::failure::Failure;
use gramme_core::backup::{Head, encode_head};
use gramme_core::{ClusterId, PartitionId};

/// The backup that is being written.
pub(super) struct Target {
    pub(super) backup: NewBackup,
    pub(super) cluster: ClusterId,
    pub(super) partitions: u16,
    /// The newest backup of this cluster, if it has the same recipients, can be opened, and no prune is deleting its files.
    previous: Option<OpenBackup>,
}

pub(super) struct Saved {
    pub(super) part: Part,
    /// The size of the new file before compression, if there is one.
    pub(super) written: u64,
    pub(super) compressed_bytes: u64,
}

impl Saved {
    fn without_new_file(part: Part) -> Saved {
        Saved { part, written: 0, compressed_bytes: 0 }
    }
}

impl Target {
    /// Begins a backup at this time. Unless it is `full`, it builds on the cluster's newest one.
    pub(super) fn begin(
        backup_dir: BackupDir,
        time: &str,
        cluster: ClusterId,
        partitions: u16,
        full: bool,
        keys: Keys,
    ) -> Result<Target, Failure> {
        let notices = Notices::read(&backup_dir)?;
        let backup = NewBackup::begin(backup_dir.clone(), time, keys)?;
        let is_own =
            |backup: &Manifest| backup.cluster == cluster.to_string() && backup.partitions == partitions;
        let previous = if full { None } else { backup_dir.newest_where(is_own).ok().flatten() };
        let previous = previous
            .filter(|previous| previous.recipients() == backup.keys.recipients())
            .filter(|previous| !previous.files().any(|(file, _)| notices.contain(file)))
            .inspect(|previous| backup.build_on(previous))
            .and_then(|previous| OpenBackup::open(backup_dir, previous, backup.keys.identity.clone()).ok());
        Ok(Target { backup, cluster, partitions, previous })
    }

    /// Returns the manifest of these parts, without a region, buckets or users.
    pub(super) fn manifest(&self, parts: Vec<Part>) -> Manifest {
        Manifest {
            format: format_of(&parts),
            name: self.backup.name.clone(),
            cluster: self.cluster.to_string(),
            region: None,
            partitions: self.partitions,
            buckets: Vec::new(),
            groups: Default::default(),
            users: None,
            snapshot: None,
            no_snapshot: None,
            followed: None,
            lineage: None,
            parts,
            encryption: None,
        }
    }

    /// Shares the files of a partition that has had no writes. Returns `None` if the partition must be read from the cluster.
    pub(super) fn reuse(&self, partition: u16, seen: &str) -> Option<Saved> {
        let (previous, earlier) =
            self.earlier(partition).filter(|(_, part)| part.seen.as_deref() == Some(seen))?;
        PartitionRows::check(previous, earlier).ok()?;
        let part = self.share(earlier)?;
        Some(Saved::without_new_file(Part { reused: true, ..part }))
    }

    /// Stores a partition. `read` returns its rows from the cluster, and is called again if they cannot be stored as changes.
    pub(super) fn save<R: Iterator<Item = Result<Row, Failure>>>(
        &self,
        partition: u16,
        mut read: impl FnMut() -> R,
        seen: Option<String>,
    ) -> Result<Saved, Failure> {
        if let Some((previous, earlier)) = self.earlier(partition)
            && let Ok(old) = PartitionRows::open(previous, earlier)
            && let Some(saved) = self.save_changes(earlier, old, read())?
        {
            return Ok(Saved { part: Part { seen, ..saved.part }, ..saved });
        }
        let mut file = self.new_file(partition, "rows");
        read().try_for_each(|row| row.and_then(|(key, record)| file.add(&key, &record)))?;
        let (empty, summary) = (Part { partition, seen, ..Part::default() }, file.tally.summary());
        if summary.records == 0 {
            return Ok(Saved::without_new_file(empty));
        }
        let (records, bytes, checksum) = (summary.records, summary.bytes, summary.checksum);
        let (file, compressed_bytes) = file.finish()?;
        let part = Part {
            file: Some(file),
            records,
            bytes,
            compressed_bytes: Some(compressed_bytes),
            checksum,
            ..empty
        };
        Ok(Saved { part, written: bytes, compressed_bytes })
    }

    /// Stores what differs between two states of a partition. Returns `None` if the old one is damaged, or a full file would be better.
    fn save_changes(
        &self,
        earlier: &Part,
        mut old: PartitionRows<'_>,
        new: impl Iterator<Item = Result<Row, Failure>>,
    ) -> Result<Option<Saved>, Failure> {
        let mut changes =
            self.new_file(earlier.partition, &format!("{}.changes", earlier.change_files().len() + 1));
        let mut result = Tally::new(&encode_head(&self.head(earlier.partition)));
        let Ok(mut next_old) = old.next().transpose() else { return Ok(None) };
        // The final `None` comes after all keys.
        for row in new.map(Some).chain([None]) {
            let (row, mut is_unchanged) = (row.transpose()?, false);
            while let Some((key, record)) =
                next_old.take_if(|(key, _)| row.as_ref().is_none_or(|(new, _)| *key <= *new))
            {
                match &row {
                    Some((new_key, new_record)) if key == *new_key => is_unchanged = record == *new_record,
                    _ => changes.add(&key, &[])?,
                }
                next_old = match old.next().transpose() {
                    Ok(next) if next.as_ref().is_none_or(|(next, _)| key < *next) => next,
                    _ => return Ok(None),
                };
            }
            if let Some((key, record)) = row {
                result.add(&key, &record);
                if !is_unchanged {
                    changes.add(&key, &record)?;
                }
            }
        }
        let (summary, result) = (changes.tally.summary(), result.summary());
        let reused = summary.records == 0;
        let is_worthwhile = reused || can_extend(earlier, summary.bytes, result.bytes);
        let Some(mut part) = is_worthwhile.then(|| self.share(earlier)).flatten() else { return Ok(None) };
        part.reused = reused;
        if reused {
            return Ok(Some(Saved::without_new_file(part)));
        }
        let written = summary.bytes;
        let mut files = part.change_files().to_vec();
        let (file, compressed_bytes) = changes.finish()?;
        files.push(ChangeFile { file, summary, compressed_bytes: Some(compressed_bytes) });
        part.changes = Some(Changes { files, result });
        Ok(Some(Saved { part, written, compressed_bytes }))
    }

    fn head(&self, partition: u16) -> Head {
        Head {
            cluster: self.cluster,
            partitions: u32::from(self.partitions),
            partition: PartitionId(partition),
        }
    }

    fn new_file(&self, partition: u16, suffix: &str) -> FileWriter<'_> {
        FileWriter::new(
            &self.backup,
            &format!("p{partition:04}.{suffix}"),
            encode_head(&self.head(partition)),
        )
    }

    /// Returns the previous backup and its part for a partition, unless that is empty.
    fn earlier(&self, partition: u16) -> Option<(&OpenBackup, &Part)> {
        let previous = self.previous.as_ref()?;
        Some((previous, previous.manifest.part(partition).filter(|part| part.file.is_some())?))
    }

    fn share(&self, earlier: &Part) -> Option<Part> {
        let mut part = earlier.clone();
        let changes = part.changes.iter_mut().flat_map(|changes| &mut changes.files);
        for file in part.file.iter_mut().chain(changes.map(|change| &mut change.file)) {
            *file = self.backup.share(file).ok()?;
        }
        Some(part)
    }
}

/// Whether to add a file of changes, or else write the partition in full. A restore reads at most twice the bytes of a full backup.
fn can_extend(earlier: &Part, change_bytes: u64, full_bytes: u64) -> bool {
    earlier.change_files().len() < CHANGE_FILES_MAX
        && change_bytes < full_bytes
        && earlier.files_bytes().saturating_add(change_bytes) <= 2 * full_bytes
}

const CHANGE_FILES_MAX: usize = 30;

#[cfg(test)]
mod tests;
