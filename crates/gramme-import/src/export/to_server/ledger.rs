//! Remembers which server an export writes to, and which of its keys are the export's (`docs/format/feed.md#the-keys-of-an-export`).
//!
//! Invariant: a name is on disk before its key is written, so a crash leaves no key that the export would take for another's.

use crate::feed::consumer::{CursorFile, replace_file};
use bytes::Bytes;
use gramme_cli::failure::Failure;
use gramme_core::codec::{BadBytes, Reader, Writer, seal, unseal};
use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::xxh3_64;

/// What ties a cursor file to its copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Tie {
    pub(super) bucket: String,
    /// The address and the database.
    pub(super) target: String,
    /// Changes when the server restarts. Empty if the user may not run INFO.
    pub(super) run_id: String,
}

impl Tie {
    /// Says why the cursors of this copy do not describe another one.
    pub(super) fn difference(&self, other: &Tie) -> Option<String> {
        if (&self.bucket, &self.target) != (&other.bucket, &other.target) {
            return Some(format!(
                "the cursor file belongs to the copy of {} in {}",
                self.bucket, self.target
            ));
        }
        (self.run_id != other.run_id)
            .then(|| "it has restarted or is another server, so it may not have the export's copy".to_owned())
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Ledger {
    path: Option<PathBuf>,
    /// `None` for a cursor file of release 0.3.0, which names no keys.
    tie: Option<Tie>,
    /// The hash of each name, with its partition if that is known.
    keys: HashMap<u64, Option<u16>>,
    /// Includes those of `keys`.
    partitions: BTreeSet<Option<u16>>,
    /// How many names the file has that are no longer among `keys`.
    outdated: usize,
}

impl Ledger {
    /// Opens the file beside a cursor file. Without a path, the ledger is only in memory.
    pub(super) fn open(cursor_file: Option<&Path>) -> Result<Ledger, Failure> {
        let Some(cursor_file) = cursor_file else { return Ok(Ledger::default()) };
        let path = cursor_file.with_added_extension("keys");
        let mut ledger = Ledger { path: Some(path.clone()), ..Ledger::default() };
        match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(Failure::io("cannot read", &path, &error)),
            // A crash may have torn the last frame.
            Ok(bytes) if ledger.read_frames(&bytes).is_err() && ledger.tie.is_some() => ledger.rewrite()?,
            Ok(_) if ledger.tie.is_none() => {
                return Err(Failure::failed(format!(
                    "{} is damaged, or not the list of an export's keys: remove it, and export with --replace",
                    path.display()
                )));
            }
            Ok(_) => {}
        }
        Ok(ledger)
    }

    pub(super) fn tie(&self) -> Option<&Tie> {
        self.tie.as_ref()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Whether the export may change a key.
    pub(super) fn owns(&self, name: &[u8]) -> bool {
        self.tie.is_none() || self.partition_of(name).is_some()
    }

    pub(super) fn partition_of(&self, name: &[u8]) -> Option<Option<u16>> {
        self.keys.get(&xxh3_64(name)).copied()
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = Option<u16>> {
        self.partitions.iter().copied()
    }

    /// Whether the target may have keys of a partition.
    pub(super) fn may_have(&self, partition: u16, cursors: &CursorFile) -> bool {
        self.tie.is_none()
            || self.partitions.contains(&Some(partition))
            || self.partitions.contains(&None) && cursors.has(partition)
    }

    /// Begins a copy in an empty database.
    pub(super) fn begin(&mut self, tie: Tie) -> Result<(), Failure> {
        self.tie = Some(tie);
        self.remove_partitions(|_| true)
    }

    pub(super) fn add<'n>(
        &mut self,
        names: impl Iterator<Item = (&'n Bytes, Option<u16>)>,
    ) -> Result<(), Failure> {
        let hashed = names.map(|(name, partition)| (xxh3_64(name), partition));
        let new =
            Vec::from_iter(hashed.filter(|(hash, _)| self.tie.is_some() && !self.keys.contains_key(hash)));
        new.iter().for_each(|&(hash, partition)| self.insert(hash, partition));
        self.append(new.into_iter().map(|(hash, partition)| (hash, code_for(partition))).collect())
    }

    pub(super) fn remove<'n>(&mut self, names: impl IntoIterator<Item = &'n Bytes>) -> Result<(), Failure> {
        let hashes = names.into_iter().map(|name| xxh3_64(name));
        let removed = Vec::from_iter(
            hashes.filter(|hash| self.keys.remove(hash).is_some()).map(|hash| (hash, REMOVED)),
        );
        self.outdated += removed.len();
        if self.outdated > self.keys.len() { self.rewrite() } else { self.append(removed) }
    }

    fn append(&self, changes: Vec<(u64, u64)>) -> Result<(), Failure> {
        let Some(path) = self.path.as_ref().filter(|_| !changes.is_empty()) else { return Ok(()) };
        let append = || {
            let mut file = File::options().append(true).open(path)?;
            gramme_files::restrict(&file);
            file.write_all(&keys_frame(changes.into_iter())).and_then(|()| file.sync_data())
        };
        append().map_err(|error| Failure::io("cannot write", path, &error))
    }

    pub(super) fn remove_partitions(
        &mut self,
        is_removed: impl Fn(Option<u16>) -> bool,
    ) -> Result<(), Failure> {
        self.keys.retain(|_, partition| !is_removed(*partition));
        self.partitions.retain(|partition| !is_removed(*partition));
        self.rewrite()
    }

    fn insert(&mut self, hash: u64, partition: Option<u16>) {
        self.keys.insert(hash, partition);
        self.partitions.insert(partition);
    }

    fn rewrite(&mut self) -> Result<(), Failure> {
        self.outdated = 0;
        let Some((path, tie)) = self.path.as_ref().zip(self.tie.as_ref()) else { return Ok(()) };
        let header = frame(|w| {
            [&tie.bucket, &tie.target, &tie.run_id].iter().for_each(|text| w.slice(text.as_bytes()))
        });
        replace_file(
            path,
            &[header, keys_frame(self.keys.iter().map(|(hash, own)| (*hash, code_for(*own))))].concat(),
        )
    }

    fn read_frames(&mut self, bytes: &[u8]) -> Result<(), BadBytes> {
        let mut file = Reader::new(bytes);
        let mut header = unseal(file.slice()?, VERSION)?;
        let mut text = || header.text().map(str::to_owned);
        self.tie = Some(Tie { bucket: text()?, target: text()?, run_id: text()? });
        while file.remaining() > 0 {
            let mut frame = unseal(file.slice()?, VERSION)?;
            while frame.remaining() > 0 {
                match (frame.u64()?, frame.varint()?) {
                    (hash, REMOVED) => self.outdated += self.keys.remove(&hash).iter().count(),
                    (hash, code) => self.insert(hash, code.checked_sub(2).map(|partition| partition as u16)),
                }
            }
        }
        Ok(())
    }
}

fn code_for(partition: Option<u16>) -> u64 {
    partition.map_or(1, |partition| u64::from(partition) + 2)
}

fn keys_frame(changes: impl Iterator<Item = (u64, u64)>) -> Vec<u8> {
    frame(|w| {
        for (hash, code) in changes {
            w.u64(hash);
            w.varint(code);
        }
    })
}

fn frame(write_body: impl FnOnce(&mut Writer)) -> Vec<u8> {
    let (mut body, mut frame) = (Writer::new(), Writer::new());
    body.u8(VERSION);
    write_body(&mut body);
    seal(&mut body, 0);
    frame.slice(body.as_slice());
    frame.into_vec()
}

const VERSION: u8 = 1;
const REMOVED: u64 = 0;

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &[u8] = include_bytes!("../../../golden/export_keys_v1.bin");

    #[test]
    fn the_file_keeps_its_bytes_and_a_torn_frame_loses_only_its_own_names() {
        let dir = tempfile::tempdir().unwrap();
        let (cursor_file, path) = (dir.path().join("back"), dir.path().join("back.keys"));
        let mut ledger = Ledger::open(Some(&cursor_file)).unwrap();
        ledger.begin(Tie { bucket: "carts".into(), target: "there".into(), run_id: "1".into() }).unwrap();
        ledger.add([(&Bytes::from("ann"), Some(7)), (&Bytes::from("eve"), None)].into_iter()).unwrap();
        ledger.remove([&Bytes::from("eve")]).unwrap();
        ledger.add([(&Bytes::from("bob"), None)].into_iter()).unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), GOLDEN);

        for (length, has_bob) in [(GOLDEN.len(), true), (GOLDEN.len() - 1, false)] {
            std::fs::write(&path, &GOLDEN[..length]).unwrap();
            let reopened = Ledger::open(Some(&cursor_file)).unwrap();
            assert_eq!((reopened.tie(), reopened.partition_of(b"ann")), (ledger.tie(), Some(Some(7))));
            assert_eq!((reopened.owns(b"bob"), reopened.owns(b"eve")), (has_bob, false));
        }
        std::fs::write(&path, "notes").unwrap();
        assert!(Ledger::open(Some(&cursor_file)).is_err());
    }
}
