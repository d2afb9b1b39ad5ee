//! Reads keys and certificates, and writes them durably and with the right file permissions.

use gramme_cli::failure::Failure;
pub(crate) use gramme_files::{Secrecy, sync_parent};
use std::io;
use std::path::Path;

/// Writes a new file. Fails if it already exists.
pub(crate) fn write_new(path: &Path, bytes: &[u8], secrecy: Secrecy) -> Result<(), Failure> {
    gramme_files::write_new(path, bytes, secrecy).map_err(|e| match e.kind() {
        io::ErrorKind::AlreadyExists => {
            Failure::failed(format!("{} already exists, and was left unchanged", path.display()))
        }
        _ => Failure::io("cannot write", path, &e),
    })
}

pub(crate) fn replace(path: &Path, bytes: &[u8], secrecy: Secrecy) -> Result<(), Failure> {
    gramme_files::replace(path, bytes, secrecy).map_err(|e| Failure::io("cannot replace", path, &e))
}

/// Creates a directory for secrets, and its missing parents.
pub(crate) fn create_dir(path: &Path) -> Result<(), Failure> {
    gramme_files::private_dir().recursive(true).create(path).map_err(|e| Failure::io("cannot make", path, &e))
}

pub(super) fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    std::fs::read(path).map_err(|e| Failure::io("cannot read", path, &e))
}

pub(crate) fn read_text(path: &Path) -> Result<String, Failure> {
    Ok(gramme_api::text_file::decode(&read(path)?))
}
