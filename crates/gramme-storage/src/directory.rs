//! The directory of a disk store. One process at a time may open it, and only if it holds a store of a known format.
//!
//! A store is destroyed if two processes write to it, or if a program does not know its format. So before a process touches the database,
//! it locks the directory and checks the version in the checksummed `FORMAT` file. If a check fails, the directory is left unchanged.
//!
//! ```text
//! DIRECTORY/lock     empty; locked for as long as the store is open
//! DIRECTORY/FORMAT   24 bytes, written before the database, and again by a migration:
//!                    0  8  magic "GRAMSTOR"
//!                    8  4  format version, big-endian
//!                   12  4  zero
//!                   16  8  XXH3-64 of bytes 0 to 15, big-endian
//! DIRECTORY/SUSPECT  empty; there if merging tables failed: the next open reads everything before it goes on
//! DIRECTORY/fjall/   the database of the odd versions; of the even ones it is DIRECTORY/log/
//! ```
//! These 24 bytes mean the same in every version, so that an older release can tell which version a newer store has.

pub mod migration;

use std::fmt;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::xxh3_64;

/// The newest version of a store's directory that this program knows.
pub const FORMAT_VERSION: u32 = 6;

/// The engine that wrote a directory, as given by the version in its FORMAT file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// [`crate::fjall`].
    Fjall,
    /// [`crate::log`].
    Log,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.database())
    }
}

impl Kind {
    /// Returns the engine of the store in this directory, or `None` if there is no store that this program knows.
    pub fn detect(path: &Path) -> Option<Kind> {
        stored_version(path).and_then(Kind::from_version)
    }

    fn from_version(version: u32) -> Option<Kind> {
        (1..=FORMAT_VERSION).contains(&version).then_some(if version % 2 == 1 {
            Kind::Fjall
        } else {
            Kind::Log
        })
    }

    /// The version of this engine's stores.
    fn version(self) -> u32 {
        match self {
            Kind::Fjall => FORMAT_VERSION - 1,
            Kind::Log => FORMAT_VERSION,
        }
    }

    /// The engine's name, which is also that of the subdirectory with its files.
    pub fn database(self) -> &'static str {
        match self {
            Kind::Fjall => "fjall",
            Kind::Log => "log",
        }
    }
}

/// Whether a directory has a store, even a damaged one. Other files, such as `lost+found`, do not count.
pub fn has_store(path: &Path) -> bool {
    // A directory that cannot be searched may have one.
    let may_exist = |name: &&str| path.join(name).try_exists().unwrap_or(true);
    ["FORMAT", Kind::Fjall.database(), Kind::Log.database()].iter().any(may_exist)
}

/// Why a store could not be opened. The directory has not been changed.
#[derive(Debug)]
pub enum OpenError {
    /// Another process has the store open, or this process has opened it already.
    InUse { path: PathBuf },
    /// A newer release wrote the store, in a format that this one does not know.
    Newer {
        path: PathBuf,
        /// The version in its FORMAT file.
        found: u32,
    },
    /// An earlier release wrote the store, and no node has [migrated](migration) it.
    Unmigrated { path: PathBuf },
    /// The directory has a database, but its FORMAT file is missing or corrupt.
    Garbled { path: PathBuf, cause: &'static str },
    /// The database's own files are damaged.
    Corrupt {
        path: PathBuf,
        /// Where the damage is.
        cause: String,
    },
    /// The operating system returned an error.
    Io {
        path: PathBuf,
        /// The operating system's message.
        cause: String,
    },
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OpenError::InUse { path } => write!(
                f,
                "the store in {} is open in another process; stop that process, or give this one a directory of its own",
                path.display()
            ),
            OpenError::Newer { path, found } => write!(
                f,
                "the store in {} has format version {found}, and this program supports versions up to {FORMAT_VERSION}; start the newer program on it",
                path.display()
            ),
            OpenError::Unmigrated { path } => write!(
                f,
                "the store in {} is from an earlier release; start its node with this release first, which migrates it",
                path.display()
            ),
            OpenError::Garbled { path, cause } => write!(
                f,
                "{} {cause}, so the store beside it cannot be trusted; restore the directory from a backup, or move it away and let this node refill from its peers",
                path.display()
            ),
            OpenError::Corrupt { path, cause } => write!(
                f,
                "the store in {} is damaged ({cause}); restore the directory from a backup, or move it away and let this node refill from its peers",
                path.display()
            ),
            OpenError::Io { path, cause } => {
                write!(
                    f,
                    "the store cannot use {}: {cause}; it needs a directory that this process may read and write, on a disk with space",
                    path.display()
                )
            }
        }
    }
}

impl std::error::Error for OpenError {}

/// Creates a directory to which only its owner has access, and its missing parents. An existing directory keeps its mode.
fn create_private(path: &Path) -> std::io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    std::os::unix::fs::DirBuilderExt::mode(fs::DirBuilder::new().recursive(true), 0o700).create(path)
}

/// A store's directory, locked against other processes until this value is dropped.
#[derive(Debug)]
pub(crate) struct Directory {
    pub(crate) path: PathBuf,
    pub(crate) kind: Kind,
    lock: File,
}

impl Drop for Directory {
    fn drop(&mut self) {
        // Closing the file is not enough: a child that another thread is spawning shares the lock until its `exec`.
        _ = self.lock.unlock();
    }
}

impl Directory {
    /// Locks the directory and checks that its FORMAT file names this engine; creates both if there is no store yet.
    pub(crate) fn open(path: &Path, kind: Kind) -> Result<Directory, OpenError> {
        let created: Vec<&Path> = path.ancestors().take_while(|directory| !directory.exists()).collect();
        create_private(path).map_err(|e| io_error(path, &e))?;
        let directory = Directory::lock(path, kind)?;
        directory.check_format()?;
        for parent in created.iter().filter_map(|directory| directory.parent()) {
            sync_directory(if parent.as_os_str().is_empty() { Path::new(".") } else { parent })?;
        }
        if kind == Kind::Fjall {
            directory.clear_half_created_database()?;
        }
        Ok(directory)
    }

    fn lock(path: &Path, kind: Kind) -> Result<Directory, OpenError> {
        let lock_path = path.join("lock");
        let lock = OpenOptions::new().create(true).write(true).truncate(false).open(&lock_path);
        let lock = lock.map_err(|e| io_error(&lock_path, &e))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(OpenError::InUse { path: path.to_owned() }),
            Err(TryLockError::Error(e)) => return Err(io_error(&lock_path, &e)),
        }
        Ok(Directory { path: path.to_owned(), kind, lock })
    }

    pub(crate) fn database_path(&self) -> PathBuf {
        self.path.join(self.kind.database())
    }

    fn check_format(&self) -> Result<(), OpenError> {
        let path = self.path.join("FORMAT");
        match fs::read(&path) {
            Ok(bytes) => match parse_format(&bytes) {
                Ok(found) if found == self.kind.version() => Ok(()),
                Ok(found) if Kind::from_version(found) == Some(self.kind) => {
                    Err(OpenError::Unmigrated { path: self.path.clone() })
                }
                Ok(found) if found > FORMAT_VERSION => {
                    Err(OpenError::Newer { path: self.path.clone(), found })
                }
                Ok(1..) => Err(OpenError::Garbled { path, cause: "belongs to a store of another engine" }),
                Ok(_) => Err(OpenError::Garbled { path, cause: "names a version that never existed" }),
                Err(cause) => Err(OpenError::Garbled { path, cause }),
            },
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                if self.database_path().exists() {
                    return Err(OpenError::Garbled { path, cause: "is missing" });
                }
                write_format(&self.path, self.kind).map_err(|e| io_error(&path, &e))?;
                sync_directory(&self.path)
            }
            Err(e) => Err(io_error(&path, &e)),
        }
    }

    /// Removes a database whose creation was interrupted by a crash. Such a database lacks its version marker, and fjall would neither open
    /// nor recreate it. fjall adds the first entry to `keyspaces` only after the marker is durable, so if that directory is empty, nothing
    /// was ever stored.
    fn clear_half_created_database(&self) -> Result<(), OpenError> {
        let database = self.database_path();
        if !database.exists() || database.join("version").exists() {
            return Ok(());
        }
        let keyspaces = database.join("keyspaces");
        let is_empty = match fs::read_dir(&keyspaces) {
            Ok(mut entries) => entries.next().is_none(),
            Err(e) if e.kind() == io::ErrorKind::NotFound => true,
            Err(e) => return Err(io_error(&keyspaces, &e)),
        };
        if !is_empty {
            let cause = "the database's version marker is missing".to_owned();
            return Err(OpenError::Corrupt { path: self.path.clone(), cause });
        }
        fs::remove_dir_all(&database).map_err(|e| io_error(&database, &e))
    }
}

fn stored_version(path: &Path) -> Option<u32> {
    parse_format(&fs::read(path.join("FORMAT")).ok()?).ok()
}

/// Writes the FORMAT file for this engine. It renames a temporary file, so that a crash leaves either the old file or the new one.
pub(crate) fn write_format(path: &Path, kind: Kind) -> io::Result<()> {
    let partial = path.join("FORMAT.tmp");
    let mut file = File::create(&partial)?;
    file.write_all(&format_bytes(kind.version()))?;
    file.sync_all()?;
    fs::rename(&partial, path.join("FORMAT"))
}

/// Returns the contents of a FORMAT file of this version.
fn format_bytes(version: u32) -> [u8; FORMAT_BYTES] {
    let mut bytes = [0; FORMAT_BYTES];
    bytes[..8].copy_from_slice(MAGIC);
    bytes[8..12].copy_from_slice(&version.to_be_bytes());
    let checksum = xxh3_64(&bytes[..16]);
    bytes[16..].copy_from_slice(&checksum.to_be_bytes());
    bytes
}

/// Returns the version that a FORMAT file names, or what is wrong with the file.
fn parse_format(bytes: &[u8]) -> Result<u32, &'static str> {
    let bytes: &[u8; FORMAT_BYTES] = bytes.try_into().map_err(|_| "does not have 24 bytes")?;
    let version = u32::from_be_bytes([bytes[8], bytes[9], bytes[10], bytes[11]]);
    if bytes[..8] != MAGIC[..] {
        return Err("does not begin like the FORMAT file of a store");
    }
    if *bytes != format_bytes(version) {
        return Err("fails its checksum");
    }
    Ok(version)
}

pub(crate) fn sync_directory(path: &Path) -> Result<(), OpenError> {
    File::open(path).and_then(|directory| directory.sync_all()).map_err(|e| io_error(path, &e))
}

/// Syncs this directory and all below it. If a file is synced but its directory is not, a power failure may lose the whole file.
#[cfg(feature = "fjall")]
pub(crate) fn sync_directories(path: &Path) -> Result<(), OpenError> {
    for entry in fs::read_dir(path).map_err(|e| io_error(path, &e))? {
        let entry = entry.map_err(|e| io_error(path, &e))?;
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            sync_directories(&entry.path())?;
        }
    }
    sync_directory(path)
}

/// Whether a write failed only because the disk is full. Even an overwrite can fail this way on a copy-on-write file system: btrfs, ZFS, or
/// any with snapshots.
pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

pub(crate) fn io_error(path: &Path, cause: &io::Error) -> OpenError {
    OpenError::Io { path: path.to_owned(), cause: cause.to_string() }
}

const MAGIC: &[u8; 8] = b"GRAMSTOR";
const FORMAT_BYTES: usize = 24;

#[cfg(test)]
#[allow(clippy::unwrap_used)] // a test's unwrap is its assertion
mod tests {
    use super::*;

    #[test]
    fn the_golden_format_file_of_version_1_is_read_and_written() {
        let golden = include_bytes!("../tests/golden/FORMAT-1");
        assert_eq!(parse_format(golden), Ok(1));
        assert_eq!(format_bytes(1), *golden);
    }

    #[test]
    fn every_flipped_bit_of_the_format_file_is_noticed() {
        for bit in 0..FORMAT_BYTES * 8 {
            let mut bytes = format_bytes(FORMAT_VERSION);
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(parse_format(&bytes).is_err(), "bit {bit}");
        }
        assert!(parse_format(&format_bytes(FORMAT_VERSION)[..23]).is_err());
        assert!(parse_format(b"").is_err());
    }

    #[test]
    fn a_directory_opens_again_while_a_child_still_has_its_lock_file_open() {
        let dir = tempfile::tempdir().unwrap();
        let directory = Directory::open(dir.path(), Kind::Log).unwrap();
        let _inherited = directory.lock.try_clone().unwrap();
        drop(directory);
        Directory::open(dir.path(), Kind::Log).unwrap();
    }

    #[test]
    fn a_directory_opens_again_after_it_was_let_go_and_not_before() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b/store");
        let first = Directory::open(&path, Kind::Fjall).unwrap();
        let second = Directory::open(&path, Kind::Fjall).unwrap_err();
        assert!(matches!(second, OpenError::InUse { .. }), "{second}");
        drop(first);
        Directory::open(&path, Kind::Fjall).unwrap();
    }

    #[test]
    fn a_store_of_a_newer_program_is_refused_by_its_version() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("FORMAT"), format_bytes(7)).unwrap();
        let refusal = Directory::open(dir.path(), Kind::Fjall).unwrap_err();
        assert!(matches!(refusal, OpenError::Newer { found: 7, .. }), "{refusal}");
        assert!(refusal.to_string().contains("format version 7"));
        assert_eq!(fs::read(dir.path().join("FORMAT")).unwrap(), format_bytes(7));
    }

    #[test]
    fn a_database_without_its_format_file_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("fjall")).unwrap();
        let refusal = Directory::open(dir.path(), Kind::Fjall).unwrap_err();
        assert!(matches!(refusal, OpenError::Garbled { cause: "is missing", .. }), "{refusal}");
    }

    #[test]
    fn a_database_that_crashed_while_it_was_created_is_created_anew() {
        let dir = tempfile::tempdir().unwrap();
        drop(Directory::open(dir.path(), Kind::Fjall).unwrap());
        fs::create_dir_all(dir.path().join("fjall/keyspaces")).unwrap();
        fs::write(dir.path().join("fjall/0.jnl"), b"").unwrap();
        drop(Directory::open(dir.path(), Kind::Fjall).unwrap());
        assert!(!dir.path().join("fjall").exists());

        fs::create_dir_all(dir.path().join("fjall/keyspaces/1")).unwrap();
        let refusal = Directory::open(dir.path(), Kind::Fjall).unwrap_err();
        assert!(matches!(refusal, OpenError::Corrupt { .. }), "{refusal}");
    }
}
