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
        Some(Saved { part: Part { reused: true, ..part }, written: 0 })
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
            return Ok(Saved { part: empty, written: 0 });
        }
        let (records, bytes, checksum) = (summary.records, summary.bytes, summary.checksum);
        Ok(Saved {
            part: Part { file: Some(file.finish()?), records, bytes, checksum, ..empty },
            written: bytes,
        })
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
            return Ok(Some(Saved { part, written: 0 }));
        }
        let written = summary.bytes;
        let mut files = part.change_files().to_vec();
        files.push(ChangeFile { file: changes.finish()?, summary });
        part.changes = Some(Changes { files, result });
        Ok(Some(Saved { part, written }))
    }

    fn head(&self, partition: u16) -> Head {
        Head {
            cluster: self.cluster,
            partitions: u32::from(self.partitions),
            partition: PartitionId(partition),
        }
    }

    fn new_file(&self, partition: u16, suffix: &str) -> FileWriter<'_> {
        FileWriter::new(&self.backup, format!("p{partition:04}.{suffix}"), &self.head(partition))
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
mod tests {
    use super::*;
    use crate::dir::tests::in_dir;
    use crate::keys::tests::new_identity;
    use crate::manifest::Summary;
    use bytes::Bytes;
    use gramme_core::codec::encode_record;
    use gramme_core::record::checksum;
    use gramme_core::{Content, Context, Dot, Incarnation, Key, NodeId, Record, RequestId, Sibling, Stamp};
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn rows(values: &BTreeMap<u8, u8>, value_bytes: usize) -> Vec<Row> {
        let row = |(&key, &value): (&u8, &u8)| {
            let content = Content::Value(Bytes::from(vec![value; value_bytes]));
            let sibling = Sibling {
                dot: Dot::new(Incarnation(1), 1),
                checksum: checksum(&content),
                content,
                stamp: Stamp::from_ms(1),
                request: RequestId(1),
                author: NodeId(1),
                ttl_ms: 0,
                content_type: Bytes::new(),
                meta: Vec::new(),
            };
            (Key::new("b", &[key]).unwrap(), encode_record(&Record::new().put(&Context::blind(), sibling)))
        };
        values.iter().map(row).collect()
    }

    /// Backs up a state, and checks that it reads back the same.
    fn back_up_state(backup_dir: &BackupDir, rows: Vec<Row>, keys: &Keys) -> Part {
        let target =
            Target::begin(backup_dir.clone(), "20260101T000000Z", ClusterId(7), 1, false, keys.clone())
                .unwrap();
        let part = target.save(0, || rows.iter().cloned().map(Ok), None).unwrap().part;
        target.backup.complete(&target.manifest(vec![part.clone()])).unwrap();
        let newest = backup_dir.newest().unwrap().unwrap();
        let backup = OpenBackup::open(backup_dir.clone(), newest, keys.identity.clone()).unwrap();
        let read = PartitionRows::open(&backup, &backup.manifest.parts[0]).unwrap();
        assert!(read.map(Result::unwrap).eq(rows));
        part
    }

    fn back_up(states: &[BTreeMap<u8, u8>], value_bytes: usize) -> Part {
        let dir = tempfile::tempdir().unwrap();
        let parts = states
            .iter()
            .map(|state| back_up_state(&in_dir(dir.path()), rows(state, value_bytes), &Keys::default()));
        parts.collect::<Vec<_>>().pop().unwrap()
    }

    #[test]
    fn a_backup_builds_only_on_one_with_the_same_recipients() {
        let dir = tempfile::tempdir().unwrap();
        let (plain, old) = (Keys::default(), Keys::new(Some(new_identity()), &[]).unwrap());
        let offline = Keys::new(Some(new_identity()), &[]).unwrap().recipients().pop_first().unwrap();
        let both = Keys::new(old.identity.clone(), &[&offline]).unwrap();
        let mut state: BTreeMap<u8, u8> = (0..20).map(|key| (key, 1)).collect();
        let steps =
            [(&plain, 0), (&old, 0), (&old, 1), (&old, 2), (&both, 0), (&both, 1), (&old, 0), (&plain, 0)];
        for (step, (keys, change_files)) in (0..).zip(steps) {
            state.insert(step, 2);
            let part = back_up_state(&in_dir(dir.path()), rows(&state, 10), keys);
            assert_eq!(part.change_files().len(), change_files, "step {step}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]
        #[test]
        fn every_backup_of_a_chain_reads_back_as_its_state(edits in prop::collection::vec(prop::collection::vec((0..12u8, 0..3u8), 0..4), 1..5)) {
            let mut state: BTreeMap<u8, u8> = (2..10).map(|key| (key, 1)).collect();
            let apply = |edits: Vec<(u8, u8)>| {
                state.extend(edits);
                state.retain(|_, value| *value > 0);
                state.clone()
            };
            back_up(&edits.into_iter().map(apply).collect::<Vec<_>>(), 10);
        }
    }

    #[test]
    fn files_of_several_pieces_are_written_and_read_in_full_and_as_changes() {
        let old: BTreeMap<u8, u8> = (0..8).map(|key| (key, 1)).collect();
        let new = (1..9).map(|key| (key, if key < 6 { 1 } else { 2 })).collect();
        let part = back_up(&[old, new], 5 << 20);
        assert_eq!(part.change_files().iter().map(|change| change.summary.records).collect::<Vec<_>>(), [4]);
    }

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
