//! Writes files privately, atomically and durably.
//!
//! Invariant: a file that is not [`Secrecy::Public`] is closed to other accounts before it gets its first byte.
#![forbid(unsafe_code)]

pub mod system;

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

/// Who may read a new file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Secrecy {
    Public,
    OwnerOnly,
}

/// Creates a file. Fails if it exists.
pub fn create(path: &Path, secrecy: Secrecy) -> io::Result<File> {
    let mode = if secrecy == Secrecy::OwnerOnly { 0o600 } else { 0o644 };
    File::options().write(true).create_new(true).mode(mode).open(path)
}

/// Creates directories to which only their owner has access.
pub fn private_dir() -> DirBuilder {
    let mut builder = DirBuilder::new();
    builder.mode(0o700);
    builder
}

/// Takes away the access of everybody but the owner. It leaves pipes and devices alone, and so must a process that is not the owner.
pub fn restrict(file: &File) {
    if let Ok(found) = file.metadata()
        && (found.is_file() || found.is_dir())
    {
        _ = file.set_permissions(Permissions::from_mode(found.mode() & !0o077));
    }
}

/// Opens a private log for appending. An existing one may stay open to its group, but not to everybody.
pub fn open_log(path: &Path) -> io::Result<File> {
    let file = File::options().append(true).create(true).mode(0o600).open(path)?;
    if is_open_to_all(&file.metadata()?) {
        restrict(&file);
    }
    Ok(file)
}

/// Writes a file that must not exist, durably or not at all.
pub fn write_new(path: &Path, bytes: &[u8], secrecy: Secrecy) -> io::Result<()> {
    let mut file = create(path, secrecy)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all()).and_then(|()| sync_parent(path));
    written.inspect_err(|_| drop(fs::remove_file(path)))
}

/// Creates or replaces a file of a node's configuration. An existing file keeps its owner and mode, by which the node reads it, unless that
/// would show a secret to everybody.
pub fn replace(path: &Path, bytes: &[u8], secrecy: Secrecy) -> io::Result<()> {
    let before = path.metadata().ok();
    let new = Replacement::open(path, "new", if before.is_some() { Secrecy::OwnerOnly } else { secrecy })?;
    if let Some(before) = before {
        // Only root may give a file away. Anyone else becomes its owner, which would lock the node out of a secret.
        let given_away = fchown(&new.file, Some(before.uid()), Some(before.gid()));
        if secrecy == Secrecy::OwnerOnly {
            given_away?;
        }
        if secrecy == Secrecy::Public || !is_open_to_all(&before) {
            new.file.set_permissions(before.permissions())?;
        }
    }
    new.commit_with(bytes)
}

fn is_open_to_all(metadata: &fs::Metadata) -> bool {
    metadata.mode() & 0o007 != 0
}

/// A file that is written under a temporary name, and then takes the place of another atomically. Dropping it removes it.
pub struct Replacement {
    pub file: File,
    temporary: PathBuf,
    target: PathBuf,
    is_kept: bool,
}

impl Replacement {
    /// Begins `PATH.partial`, which only this account can read, whoever could read `path`. A symbolic link is followed.
    pub fn begin(path: &Path) -> io::Result<Replacement> {
        Replacement::open(path, "partial", Secrecy::OwnerOnly)
    }

    fn open(path: &Path, extension: &str, secrecy: Secrecy) -> io::Result<Replacement> {
        // Unlike `canonicalize`, `metadata` lets the kernel refuse another account's link in a directory such as /tmp.
        let target = match path.metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => path.to_owned(),
            found => found.and_then(|_| path.canonicalize())?,
        };
        let temporary = target.with_added_extension(extension);
        // An interrupted attempt may have left this file. If it cannot be removed, creating it fails.
        _ = fs::remove_file(&temporary);
        Ok(Replacement { file: create(&temporary, secrecy)?, temporary, target, is_kept: false })
    }

    /// Puts the file in its place, durably.
    pub fn commit(self) -> io::Result<()> {
        self.file.sync_all()?;
        if !self.has_its_name() {
            return Err(io::Error::other("another process is writing it too"));
        }
        fs::rename(&self.temporary, &self.target)?;
        sync_parent(&self.target)
    }

    pub fn commit_with(mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.commit()
    }

    /// Leaves the file under its temporary name, and returns that.
    pub fn keep(mut self) -> PathBuf {
        self.is_kept = true;
        self.temporary.clone()
    }

    fn has_its_name(&self) -> bool {
        matches!((self.file.metadata(), self.temporary.metadata()), (Ok(own), Ok(named)) if own.ino() == named.ino())
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        if !self.is_kept && self.has_its_name() {
            _ = fs::remove_file(&self.temporary);
        }
    }
}

/// Syncs the directory that contains a file. Otherwise even a synced file may be missing after a power failure.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty());
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_and_logs_stay_open_to_a_group_but_not_to_everybody() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let writers: [(fn(&Path) -> _, _); 4] = [
            (|path| replace(path, b"", Secrecy::Public), [0o644, 0o640]),
            (|path| replace(path, b"", Secrecy::OwnerOnly), [0o600, 0o640]),
            (|path| open_log(path).map(drop), [0o600, 0o640]),
            (|path| Replacement::begin(path)?.commit(), [0o600, 0o600]),
        ];
        for (write, expected) in writers {
            let mode_after = |before| {
                fs::set_permissions(&file, Permissions::from_mode(before)).unwrap();
                write(file.path()).unwrap();
                file.path().metadata().unwrap().mode() & 0o777
            };
            assert_eq!([0o644, 0o640].map(mode_after), expected);
        }
    }

    #[test]
    fn an_unfinished_replacement_never_takes_the_place() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, "earlier").unwrap();
        let [overtaken, unfinished] = [(); 2].map(|()| Replacement::begin(&path).unwrap());
        assert!(overtaken.commit_with(b"later").is_err());
        drop(unfinished);
        assert_eq!(fs::read_to_string(&path).unwrap(), "earlier");
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
    }

    #[test]
    fn the_name_of_a_file_can_be_synced_wherever_it_lies() {
        sync_parent(Path::new("file")).unwrap();
        assert!(sync_parent(Path::new("nowhere/file")).is_err());
    }
}
