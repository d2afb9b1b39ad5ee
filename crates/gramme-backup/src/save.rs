//! Stores one partition in a new backup: in full, as changes to the previous backup, or by sharing that backup's files.

use super::changes::{self, Partition};
use super::dir::BackupDir;
use super::manifest::{ChangeFile, Changes, Manifest, Part, Summary};
use super::notice::Notices;
use super::verify::rows_of;
use gramme_cli::failure::Failure;
use gramme_core::backup::Head;
use gramme_core::{ClusterId, PartitionId};

/// The backup that is being written.
pub(super) struct Target {
    pub(super) backup_dir: BackupDir,
    pub(super) name: String,
    pub(super) cluster: ClusterId,
    pub(super) partitions: u16,
    /// The newest backup of this cluster, if its manifest can be read and no prune is deleting its files.
    pub(super) previous: Option<Manifest>,
}

pub(super) struct Saved {
    pub(super) part: Part,
    /// The size of the new file, if there is one.
    pub(super) written: u64,
}

impl Target {
    /// Begins a backup at this time. Unless it is `full`, it builds on the cluster's newest one.
    pub(super) fn begin(
        backup_dir: BackupDir,
        time: &str,
        cluster: ClusterId,
        partitions: u16,
        full: bool,
    ) -> Result<Target, Failure> {
        let notices = Notices::read(&backup_dir)?;
        let name = backup_dir.begin(time)?;
        let is_own =
            |backup: &Manifest| backup.cluster == cluster.to_string() && backup.partitions == partitions;
        let previous = if full { None } else { backup_dir.newest_where(is_own).ok().flatten() };
        let previous = previous.filter(|previous| !previous.files().any(|(file, _)| notices.contain(file)));
        Ok(Target { backup_dir, name, cluster, partitions, previous })
    }

    /// Shares the files of a partition that has had no writes. Returns `None` if the partition must be read from the cluster.
    pub(super) fn reuse(&self, partition: u16, seen: &str) -> Option<Saved> {
        self.previous.as_ref()?.part(partition).filter(|part| part.seen.as_deref() == Some(seen))?;
        let part = self.share(self.earlier(partition)?.0)?;
        Some(Saved { part: Part { reused: true, ..part }, written: 0 })
    }

    /// Stores the records that were read from the cluster.
    pub(super) fn save(
        &self,
        partition: u16,
        rows: &Partition,
        seen: Option<String>,
    ) -> Result<Saved, Failure> {
        let empty = Part { partition, seen: seen.clone(), ..Part::default() };
        if rows.is_empty() {
            return Ok(Saved { part: empty, written: 0 });
        }
        let storage = &self.backup_dir.storage;
        let head = Head {
            cluster: self.cluster,
            partitions: u32::from(self.partitions),
            partition: PartitionId(partition),
        };
        let full = changes::encode(&head, rows);
        let result = Summary::for_file(rows.len(), &full);
        if let Some((earlier, old)) = self.earlier(partition) {
            let changed = changes::between(&old, rows);
            let bytes = changes::encode(&head, &changed);
            let summary = Summary::for_file(changed.len(), &bytes);
            if (changed.is_empty() || can_extend(earlier, summary.bytes, result.bytes))
                && let Some(shared) = self.share(earlier)
            {
                let mut part = Part { seen, reused: changed.is_empty(), ..shared };
                if part.reused {
                    return Ok(Saved { part, written: 0 });
                }
                let (mut files, written) = (part.change_files().to_vec(), summary.bytes);
                let name = format!("p{partition:04}.{}.changes", files.len() + 1);
                files.push(ChangeFile { file: storage.write(&self.name, &name, bytes)?, summary });
                part.changes = Some(Changes { files, result });
                return Ok(Saved { part, written });
            }
        }
        let file = Some(storage.write(&self.name, &format!("p{partition:04}.rows"), full)?);
        let Summary { records, bytes, checksum } = result;
        Ok(Saved { part: Part { file, records, bytes, checksum, ..empty }, written: bytes })
    }

    /// Returns a partition of the previous backup, unless it is empty or one of its files is missing or damaged.
    fn earlier(&self, partition: u16) -> Option<(&Part, Partition)> {
        let previous = self.previous.as_ref()?;
        let part = previous.part(partition).filter(|part| part.file.is_some())?;
        Some((part, rows_of(&self.backup_dir, previous, part).ok()?))
    }

    fn share(&self, earlier: &Part) -> Option<Part> {
        let mut part = earlier.clone();
        let changes = part.changes.iter_mut().flat_map(|changes| &mut changes.files);
        for file in part.file.iter_mut().chain(changes.map(|change| &mut change.file)) {
            *file = self.backup_dir.storage.share(&self.name, file).ok()?;
        }
        Some(part)
    }
}

/// Whether to add a file of changes, or else write the partition in full. A restore reads at most twice the bytes of a full backup.
fn can_extend(earlier: &Part, change_bytes: u64, full_bytes: u64) -> bool {
    let files = earlier.change_files();
    let sizes = files.iter().map(|change| change.summary.bytes).chain([earlier.bytes, change_bytes]);
    files.len() < CHANGE_FILES_MAX
        && change_bytes < full_bytes
        && sizes.fold(0, u64::saturating_add) <= 2 * full_bytes
}

const CHANGE_FILES_MAX: usize = 30;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_ends_when_it_gets_too_long_or_too_large() {
        let chain = |length, bytes| {
            let summary = Summary { records: 1, bytes, checksum: String::new() };
            let files = vec![ChangeFile { file: String::new(), summary: summary.clone() }; length];
            Part { bytes: 1000, changes: Some(Changes { files, result: summary }), ..Part::default() }
        };
        assert!(can_extend(&chain(29, 1), 1, 1000) && !can_extend(&chain(30, 1), 1, 1000));
        assert!(can_extend(&chain(9, 100), 100, 1000) && !can_extend(&chain(10, 100), 100, 1000));
        assert!(!can_extend(&chain(0, 0), 100, 400), "most keys are gone");
    }
}
