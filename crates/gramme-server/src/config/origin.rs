//! The file `ORIGIN` in a data directory. It holds its own inode number and creation time, so no copy of it is valid.
//! `docs/format/identity.md` describes its bytes.

use gramme_core::codec::{Writer, seal};
use gramme_files::{Replacement, private_dir};
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

/// Where a data directory comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// It was created together with its cluster, and no node has started on it. So this node cannot have lost any data.
    New,
    /// Nothing suggests that it is not the directory that the node last used.
    Original,
    /// Its files were copied, perhaps long ago.
    Copy,
}

/// Creates the data directory of a node of a new cluster.
pub fn create_new(directory: &Path) -> io::Result<()> {
    private_dir().create(directory)?;
    write(directory, true)
}

pub(crate) fn read(directory: &Path) -> Origin {
    let path = directory.join(NAME);
    match fs::metadata(&path).and_then(|file| Ok((fs::read(&path)?, identify(&file)))) {
        Ok((bytes, file)) if bytes == encode(true, file) => Origin::New,
        Ok((bytes, file)) if bytes == encode(false, file) => Origin::Original,
        Err(e) if e.kind() == ErrorKind::NotFound => Origin::Original,
        _ => Origin::Copy,
    }
}

/// Makes a directory the original. The file is a new one each time, so that older contents do not fit it either.
pub(crate) fn renew(directory: &Path) -> io::Result<()> {
    write(directory, false)
}

fn write(directory: &Path, is_new: bool) -> io::Result<()> {
    let new = Replacement::begin(&directory.join(NAME))?;
    let bytes = encode(is_new, identify(&new.file.metadata()?));
    new.commit_with(&bytes)
}

/// Returns a file's inode number, and its creation time in nanoseconds if the file system has one.
fn identify(file: &Metadata) -> (u64, u64) {
    let created = file.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    (file.ino(), created.map_or(0, |time| time.as_nanos() as u64))
}

fn encode(is_new: bool, (inode, created_ns): (u64, u64)) -> Vec<u8> {
    let mut w = Writer::new();
    w.u8(VERSION);
    w.u8(is_new.into());
    w.u64(inode);
    w.u64(created_ns);
    seal(&mut w, 0);
    w.into_vec()
}

const NAME: &str = "ORIGIN";
const VERSION: u8 = 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_may_be_moved_but_not_copied_and_is_new_only_once() {
        let temp = tempfile::tempdir().unwrap();
        let [first, moved] = ["first", "moved"].map(|name| temp.path().join(name));
        assert_eq!(read(&first), Origin::Original, "earlier releases wrote no such file");
        create_new(&first).unwrap();
        fs::rename(first, &moved).unwrap();
        fs::copy(moved.join(NAME), temp.path().join(NAME)).unwrap();
        assert_eq!((read(&moved), read(temp.path())), (Origin::New, Origin::Copy));
        renew(&moved).unwrap();
        assert_eq!(read(&moved), Origin::Original);
        fs::copy(temp.path().join(NAME), moved.join(NAME)).unwrap();
        assert_eq!(read(&moved), Origin::Copy);
        assert_eq!(
            data_encoding::HEXLOWER.encode(&encode(true, (2, 3))),
            "010102000000000000000300000000000000bb4c0a49"
        );
    }
}
