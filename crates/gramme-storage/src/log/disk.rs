//! The log engine's interface to the file system. Tests and simulators substitute [`super::brittle`].

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use std::fs::{self, File, OpenOptions};
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

/// A directory of files.
pub(super) trait Disk: Send + Sync + 'static {
    type File: DiskFile;

    /// Returns the names of all files.
    fn names(&self) -> io::Result<Vec<String>>;
    fn open(&self, name: &str) -> io::Result<Self::File>;
    /// Creates a file of this length and fills it with zeros, so that later syncs need not write metadata.
    fn create(&self, name: &str, len: u64) -> io::Result<Self::File>;
    /// Replaces a file atomically with what `fill` appends: after a crash it has either the old contents or the new. If `fill` returns
    /// `false`, so does this, and the file stays as it was.
    fn save_streamed(
        &self,
        name: &str,
        fill: impl FnOnce(Append<'_>) -> io::Result<bool>,
    ) -> io::Result<bool>;
    fn save(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.save_streamed(name, |append| append(bytes).map(|()| true)).map(drop)
    }
    /// Removes a file. The removal is not durable until `sync_names` has returned.
    fn remove(&self, name: &str) -> io::Result<()>;
    fn sync_names(&self) -> io::Result<()>;
    /// Returns the free bytes, if the system reports them.
    fn free_bytes(&self) -> Option<u64>;
    fn salt(&self) -> u64;
}

pub(super) type Append<'a> = &'a mut dyn FnMut(&[u8]) -> io::Result<()>;

/// An open file. Its length never changes.
pub(super) trait DiskFile: Clone + Send + Sync + 'static {
    /// The unit in which the system reads and writes. One bad byte makes the whole block unreadable.
    const BLOCK_BYTES: u64;

    fn len(&self) -> io::Result<u64>;
    fn read_at(&self, bytes: &mut [u8], at: u64) -> io::Result<()>;
    /// Like `read_at`, but only from the page cache. Returns whether it succeeded.
    fn read_cached(&self, bytes: &mut [u8], at: u64) -> bool;
    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()>;
    fn sync(&self) -> io::Result<()>;
}

/// A real directory.
pub(super) struct Directory(pub(super) PathBuf);

static ZEROS: [u8; 1 << 16] = [0; 1 << 16];
/// The suffix of a temporary file that is being saved.
pub(super) const NEW: &str = ".new";
/// A new file is synced in chunks of this size, because one large sync would stall all other writes on the node.
const PIECE_BYTES: u64 = 1 << 20;

impl Disk for Directory {
    type File = Arc<File>;

    fn names(&self) -> io::Result<Vec<String>> {
        let entries = fs::read_dir(&self.0)?;
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn open(&self, name: &str) -> io::Result<Arc<File>> {
        Ok(Arc::new(OpenOptions::new().read(true).write(true).open(self.0.join(name))?))
    }

    fn create(&self, name: &str, len: u64) -> io::Result<Arc<File>> {
        let path = self.0.join(name);
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&path)?;
        let filled = (|| {
            // Fail early if there is no space. Some file systems do not support this call.
            if let Err(errno @ (Errno::NOSPC | Errno::DQUOT)) =
                fallocate(&file, FallocateFlags::empty(), 0, len)
            {
                return Err(errno.into());
            }
            for at in (0..len).step_by(ZEROS.len()) {
                file.write_all_at(&ZEROS[..(len - at).min(ZEROS.len() as u64) as usize], at)?;
                if (at + ZEROS.len() as u64).is_multiple_of(PIECE_BYTES) {
                    file.sync_data()?;
                }
            }
            file.sync_all()?;
            self.sync_names()
        })();
        if filled.is_err() {
            // A partial segment is useless, and takes up space that may be scarce.
            let _ = fs::remove_file(&path);
        }
        filled.map(|()| Arc::new(file))
    }

    fn save_streamed(
        &self,
        name: &str,
        fill: impl FnOnce(Append<'_>) -> io::Result<bool>,
    ) -> io::Result<bool> {
        let new = self.0.join(format!("{name}{NEW}"));
        let (mut file, mut unsynced_bytes) = (File::create(&new)?, 0);
        let is_filled = fill(&mut |bytes| {
            unsynced_bytes += bytes.len() as u64;
            file.write_all(bytes)?;
            if unsynced_bytes >= PIECE_BYTES {
                unsynced_bytes = 0;
                file.sync_data()?;
            }
            Ok(())
        });
        if !matches!(is_filled, Ok(true)) {
            let _ = fs::remove_file(&new);
            return is_filled;
        }
        file.sync_data()?;
        fs::rename(&new, self.0.join(name)).map(|()| true)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.0.join(name))
    }

    fn sync_names(&self) -> io::Result<()> {
        File::open(&self.0)?.sync_all()
    }

    fn free_bytes(&self) -> Option<u64> {
        let space = rustix::fs::statvfs(&self.0).ok()?;
        Some(space.f_bavail.saturating_mul(space.f_frsize))
    }

    fn salt(&self) -> u64 {
        // `RandomState` is seeded by the operating system.
        RandomState::new().build_hasher().finish()
    }
}

impl DiskFile for Arc<File> {
    const BLOCK_BYTES: u64 = 4096;

    fn len(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, bytes: &mut [u8], at: u64) -> io::Result<()> {
        self.read_exact_at(bytes, at)
    }

    fn read_cached(&self, bytes: &mut [u8], at: u64) -> bool {
        gramme_files::system::read_cached(self, bytes, at)
    }

    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        self.write_all_at(bytes, at)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }
}
