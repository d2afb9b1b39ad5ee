//! Stores backups in a local directory. A backup is written to `NAME.partial`, and renamed when it is complete.

use super::points::is_added_later;
use super::storage::{Listing, MANIFEST, PARTIAL, PRUNED, Storage, Upload};
use bytes::Bytes;
use gramme_cli::failure::Failure;
use gramme_files::{Secrecy, private_dir};
use std::fs;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

pub(super) struct Local {
    dir: PathBuf,
}

impl Local {
    pub(super) fn open(dir: &Path) -> Result<Local, Failure> {
        match fs::metadata(dir) {
            Ok(found) if found.is_dir() => Ok(Local { dir: dir.to_path_buf() }),
            Ok(_) => Err(Failure::usage(format!("{} is not a directory", dir.display()))),
            Err(e) => Err(Failure::io("cannot look into", dir, &e)),
        }
    }

    fn partial(&self, backup: &str) -> PathBuf {
        self.dir.join(format!("{backup}{PARTIAL}"))
    }

    /// Returns the path at which to delete a file. An unfinished backup is first renamed, so that its `create` cannot complete it any more.
    fn path_to_delete(&self, file: &str) -> Result<PathBuf, Failure> {
        let unfinished =
            file.split_once('/').and_then(|(dir, name)| Some((dir.strip_suffix(PARTIAL)?, name)));
        let Some((backup, name)) = unfinished.filter(|(backup, _)| !backup.ends_with(PRUNED)) else {
            return Ok(self.dir.join(file));
        };
        let (partial, pruned) = (self.partial(backup), self.partial(&format!("{backup}{PRUNED}")));
        match fs::rename(&partial, &pruned) {
            Err(e) if e.kind() != ErrorKind::NotFound => Err(Failure::io("cannot delete", &partial, &e)),
            _ => Ok(pruned.join(name)),
        }
    }
}

impl Storage for Local {
    fn location(&self) -> String {
        self.dir.display().to_string()
    }

    fn has_references(&self) -> bool {
        false
    }

    fn is_remote(&self) -> bool {
        false
    }

    fn list(&self) -> Result<Listing, Failure> {
        let mut listing = Listing::new();
        for backup in entries(&self.dir).map_err(|e| Failure::io("cannot look into", &self.dir, &e))? {
            listing.extend(self.list_backup(&backup)?);
        }
        Ok(listing)
    }

    fn list_backup(&self, backup: &str) -> Result<Listing, Failure> {
        let (dir, mut listing) = (self.dir.join(backup), Listing::new());
        let files = match entries(&dir) {
            Ok(files) => files,
            Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Vec::new(),
            // Not a backup, such as `lost+found`.
            Err(_) if !backup.starts_with(|c: char| c.is_ascii_digit()) => Vec::new(),
            Err(e) => return Err(Failure::io("cannot look into", &dir, &e)),
        };
        for file in files {
            let path = dir.join(&file);
            match fs::metadata(&path) {
                Ok(found) if found.is_file() => _ = listing.insert(format!("{backup}/{file}"), found.len()),
                Err(e) if e.kind() != ErrorKind::NotFound => {
                    return Err(Failure::io("cannot read", &path, &e));
                }
                _ => {}
            }
        }
        Ok(listing)
    }

    fn read(&self, file: &str) -> Result<Option<Bytes>, Failure> {
        let path = self.dir.join(file);
        match fs::read(&path) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            Err(e) => Err(Failure::io("cannot read", &path, &e)),
        }
    }

    fn read_at(&self, file: &str, offset: u64, len: usize) -> Result<Option<Bytes>, Failure> {
        let path = self.dir.join(file);
        let read = fs::File::open(&path).and_then(|mut file| {
            let mut bytes =
                Vec::with_capacity(file.metadata()?.len().saturating_sub(offset).min(len as u64) as usize);
            file.seek(SeekFrom::Start(offset))?;
            file.take(len as u64).read_to_end(&mut bytes).map(|_| bytes)
        });
        match read {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            Err(e) => Err(Failure::io("cannot read", &path, &e)),
        }
    }

    fn identity(&self, file: &str) -> String {
        let found = fs::metadata(self.dir.join(file));
        found.map_or_else(|_| file.to_owned(), |found| format!("{}:{}", found.dev(), found.ino()))
    }

    fn remove(&self, file: &str) -> Result<(), Failure> {
        let path = self.path_to_delete(file)?;
        match fs::remove_file(&path) {
            Err(e) if e.kind() != ErrorKind::NotFound => return Err(Failure::io("cannot delete", &path, &e)),
            _ => {}
        }
        let Some(dir) = path.parent() else { return Ok(()) };
        // After a power failure, a manifest must not come back without its files, even if another prune has deleted it. That one may also
        // have removed the directory by now.
        if path.ends_with(MANIFEST) {
            sync_dir(dir).or_else(|failure| if dir.exists() { Err(failure) } else { Ok(()) })?;
        }
        // This succeeds after the last file.
        drop(fs::remove_dir(dir));
        Ok(())
    }

    fn claim(&self, backup: &str) -> Result<bool, Failure> {
        let partial = self.partial(backup);
        match private_dir().create(&partial) {
            Ok(()) if self.dir.join(backup).exists() => {
                self.abandon(backup);
                Ok(false)
            }
            Ok(()) => Ok(true),
            Err(e) if e.kind() == ErrorKind::AlreadyExists => Ok(false),
            Err(e) => Err(Failure::io("cannot make", &partial, &e)),
        }
    }

    fn write(&self, backup: &str, file: &str, bytes: Bytes) -> Result<String, Failure> {
        let mut file = NewFile::create(self, backup, file)?;
        file.append(bytes).and_then(|()| file.finish())
    }

    fn upload(&self, backup: &str, file: &str) -> Result<Box<dyn Upload + '_>, Failure> {
        Ok(Box::new(NewFile::create(self, backup, file)?))
    }

    /// Creates a hard link, or a copy where the file system has none, so that no backup depends on another.
    fn share(&self, backup: &str, earlier: &str) -> Result<String, Failure> {
        let file = earlier.rsplit('/').next().unwrap_or(earlier);
        let source = self.dir.join(earlier);
        // A hard link to a symbolic link would still depend on the target.
        if !source.is_symlink() && fs::hard_link(&source, self.partial(backup).join(file)).is_ok() {
            return Ok(format!("{backup}/{file}"));
        }
        let mut copy = NewFile::create(self, backup, file)?;
        let copied = fs::File::open(&source).and_then(|mut source| io::copy(&mut source, &mut copy.file));
        copied.map_err(|e| Failure::io("cannot copy", &source, &e))?;
        copy.finish()
    }

    fn publish(&self, backup: &str, manifest: Bytes) -> Result<(), Failure> {
        let (partial, complete) = (self.partial(backup), self.dir.join(backup));
        self.write(backup, MANIFEST, manifest)?;
        sync_dir(&partial)?;
        fs::rename(&partial, &complete).map_err(|e| Failure::io("cannot name", &complete, &e))?;
        sync_dir(&self.dir)
    }

    fn abandon(&self, backup: &str) {
        drop(fs::remove_dir_all(self.partial(backup)));
    }
}

struct NewFile {
    file: fs::File,
    path: PathBuf,
    /// The path that a file of a complete backup gets once it is whole.
    final_path: Option<PathBuf>,
    /// The full name, until the file is finished.
    name: Option<String>,
}

impl NewFile {
    fn create(local: &Local, backup: &str, name: &str) -> Result<NewFile, Failure> {
        let final_path = is_added_later(name).then(|| local.dir.join(backup).join(name));
        let path = match final_path {
            Some(_) => local.dir.join(backup).join(format!("{name}{PARTIAL}")),
            None => local.partial(backup).join(name),
        };
        // The name may be a link to an earlier backup's file, which must not be overwritten.
        drop(fs::remove_file(&path));
        let file = gramme_files::create(&path, Secrecy::OwnerOnly);
        let file = file.map_err(|e| Failure::io("cannot write", &path, &e))?;
        Ok(NewFile { file, path, final_path, name: Some(format!("{backup}/{name}")) })
    }
}

impl Upload for NewFile {
    fn append(&mut self, piece: Bytes) -> Result<(), Failure> {
        self.file.write_all(&piece).map_err(|e| Failure::io("cannot write", &self.path, &e))
    }

    fn finish(&mut self) -> Result<String, Failure> {
        self.file.sync_all().map_err(|e| Failure::io("cannot write", &self.path, &e))?;
        if let Some(path) = &self.final_path {
            fs::rename(&self.path, path).map_err(|e| Failure::io("cannot name", path, &e))?;
            path.parent().into_iter().try_for_each(sync_dir)?;
        }
        Ok(self.name.take().expect("a file is finished once"))
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if self.name.is_some() {
            drop(fs::remove_file(&self.path));
        }
    }
}

/// Returns the names in a directory, except those that are not UTF-8.
fn entries(dir: &Path) -> io::Result<Vec<String>> {
    let names = fs::read_dir(dir)?.map(|entry| entry.map(|entry| entry.file_name().into_string().ok()));
    names.filter_map(Result::transpose).collect()
}

fn sync_dir(dir: &Path) -> Result<(), Failure> {
    let synced = fs::File::open(dir).and_then(|dir| dir.sync_all());
    synced.map_err(|e| Failure::io("cannot sync", dir, &e))
}
