//! Reads and writes that work around unreadable sectors.

use super::disk::DiskFile;
use gramme_files::system::DAMAGED_FILE_SYSTEM;
use rustix::io::Errno;
use std::io;

/// Reads these bytes. Unreadable blocks become zeros, and checksums then reveal which rows are damaged.
pub(super) fn read_around<F: DiskFile>(file: &F, bytes: &mut [u8], at: u64) -> io::Result<()> {
    match file.read_at(bytes, at) {
        Err(e) if is_unreadable(&e) => {}
        read => return read,
    }
    let mut from = 0;
    while from < bytes.len() {
        let block_end = (at + from as u64) / F::BLOCK_BYTES * F::BLOCK_BYTES + F::BLOCK_BYTES;
        let to = bytes.len().min((block_end - at) as usize);
        let block = &mut bytes[from..to];
        match file.read_at(block, at + from as u64) {
            Err(e) if is_unreadable(&e) => block.fill(0),
            read => read?,
        }
        from = to;
    }
    Ok(())
}

/// Writes these bytes, extended to whole blocks, in a file of this length. To write a partial block the kernel would first read it, and
/// fail if it is unreadable. Overwriting a whole block makes it readable again.
pub(super) fn write_around<F: DiskFile>(file: &F, bytes: &[u8], at: u64, file_len: u64) -> io::Result<()> {
    let begin = at / F::BLOCK_BYTES * F::BLOCK_BYTES;
    let end = (at + bytes.len() as u64).next_multiple_of(F::BLOCK_BYTES).min(file_len);
    let mut blocks = vec![0; (end - begin) as usize];
    read_around(file, &mut blocks, begin)?;
    blocks[(at - begin) as usize..][..bytes.len()].copy_from_slice(bytes);
    file.write_at(&blocks, begin)
}

/// Whether the error means that the disk or the file system has lost these bytes.
pub(super) fn is_unreadable(e: &io::Error) -> bool {
    let lost = [Errno::IO, Errno::NODATA, Errno::BADMSG, Errno::ILSEQ, DAMAGED_FILE_SYSTEM];
    Errno::from_io_error(e).is_some_and(|errno| lost.contains(&errno))
}
