//! Reads keys and certificates, and writes them durably and with the right file permissions.

use gramme_cli::failure::Failure;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

/// Who may read a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Secrecy {
    Public,
    /// Only its owner.
    OwnerOnly,
}

/// Writes a new file. Fails if it already exists.
pub(crate) fn write_new(path: &Path, bytes: &[u8], secrecy: Secrecy) -> Result<(), Failure> {
    let written =
        create(path, secrecy).and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_all()));
    written.map_err(|e| match e.kind() {
        io::ErrorKind::AlreadyExists => {
            Failure::failed(format!("{} already exists, and was left unchanged", path.display()))
        }
        _ => Failure::io("cannot write", path, &e),
    })
}

/// Creates or replaces a file atomically. An existing file keeps its owner and mode, and a symbolic link is followed.
pub(crate) fn replace(path: &Path, bytes: &[u8], secrecy: Secrecy) -> Result<(), Failure> {
    let target = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let temporary = target.with_added_extension("new");
    let write = || {
        let mut file = create(&temporary, secrecy)?;
        if let Ok(before) = target.metadata() {
            // Only root may give a file away. Anyone else becomes its owner.
            let _ = fchown(&file, Some(before.uid()), Some(before.gid()));
            file.set_permissions(before.permissions())?;
        }
        file.write_all(bytes)?;
        file.sync_all()?;
        std::fs::rename(&temporary, &target)?;
        sync_parent(&target)
    };
    // An interrupted attempt may have left this file. If it cannot be removed, creating it fails.
    let _ = std::fs::remove_file(&temporary);
    write().map_err(|e| Failure::io("cannot replace", path, &e))
}

fn create(path: &Path, secrecy: Secrecy) -> io::Result<File> {
    let mode = if secrecy == Secrecy::OwnerOnly { 0o600 } else { 0o644 };
    OpenOptions::new().write(true).create_new(true).mode(mode).open(path)
}

/// Makes a file's directory entry durable.
pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new(".")))?
        .sync_all()
}

pub(super) fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    std::fs::read(path).map_err(|e| Failure::io("cannot read", path, &e))
}

pub(crate) fn read_text(path: &Path) -> Result<String, Failure> {
    Ok(gramme_api::text_file::decode(&read(path)?))
}
