//! Checks fjall's journals before fjall opens them, because a damaged journal can make it silently lose synced batches.
//!
//! fjall replays a journal up to the first unreadable bytes, truncates the file there and continues. So one damaged byte in the middle
//! silently loses every synced batch after it. And if a power failure tore the last group, fjall may find a wrong checksum and refuse to
//! open the database at all. The committer syncs each group before it writes the next, so this module can distinguish damage to synced
//! groups from a torn last group:
//!
//! - If an intact group follows anywhere after the damage, synced bytes are damaged, and the store is refused.
//! - If none follows and the store was not closed cleanly, the damage is the group that was being written at the crash, and it is
//!   truncated. (Later damage to just the last synced group looks the same, so that group is truncated too.)
//! - After a clean close, the `CLEAN` file says where the journal ends. If it ends elsewhere, the store is refused.
//!
//! After a failed sync, the last group may be in the page cache but never reach the disk. If the store appended after such a group, the
//! next power failure would leave a gap. So unless the store was closed cleanly, this module rewrites the last groups unchanged and syncs
//! them. Otherwise it only reads journals, or truncates them at the end of an intact group.
//!
//! ```text
//! fjall 3 journal: groups, then zeros or the end of the file. Integers are little-endian.
//!   start  1  u32 number of changes  u64 sequence number, growing from group to group
//!   change 2  u8 kind  u8 compression (0)  u64 keyspace  u16 key length  u32 value length  u32 stored length  key  value
//!   clear  4  u64 keyspace
//!   end    3  u64 XXH3-64 of all changes  "FJL" 3
//! CLEAN, 32 bytes, big-endian: "GRAMCLEN"  u64 number of the last journal  u64 its length  u64 XXH3-64 of the first 24
//! ```

use crate::directory::{OpenError, io_error, is_out_of_space, sync_directory};
use crate::disk_engine::JournalCheck;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

/// Checks the journals of the database in `store/fjall`, truncates a torn last group, and makes sure that the other groups are on disk.
pub(crate) fn check(store: &Path, database: &Path) -> Result<JournalCheck, OpenError> {
    let clean = read_clean_mark(store)?;
    let journals = journals_of(database)?;
    let (mut truncated_bytes, ends) = truncate_torn_group(store, &journals, clean)?;
    if clean.is_none() {
        for ((_, path), end) in journals.iter().zip(ends) {
            match rewrite_last_groups(path, end) {
                // The disk is too full for the rewrite. Drop whatever is only in the page cache instead, so that the store can still open
                // for reads.
                Err(e) if is_out_of_space(&e) => {
                    drop_page_cache(path).map_err(|e| io_error(path, &e))?;
                    truncated_bytes += truncate_torn_group(store, &journals, clean)?.0;
                }
                written => written.map_err(|e| io_error(path, &e))?,
            }
        }
    }
    Ok(JournalCheck { was_clean: clean.is_some(), truncated_bytes })
}

/// Refuses damaged journals, and truncates a torn last group. Returns the torn group's size, and where the intact groups of each journal
/// end.
fn truncate_torn_group(
    store: &Path,
    journals: &[(u64, PathBuf)],
    clean: Option<(u64, u64)>,
) -> Result<(u64, Vec<u64>), OpenError> {
    let mut ends = Vec::with_capacity(journals.len());
    let mut seqno = None;
    let mut torn: Option<(&Path, Extent)> = None;
    for (index, (number, path)) in journals.iter().enumerate() {
        let extent = extent_of(path, &mut seqno).map_err(|e| io_error(path, &e))?;
        ends.push(extent.intact);
        let damage = |path: &Path, cause: &str, at: u64| {
            let cause = format!("{} {cause} at byte {at}", path.display());
            Err(OpenError::Corrupt { path: store.to_owned(), cause })
        };
        if let Some((torn_path, torn_extent)) = torn
            && extent != (Extent { intact: 0, rest: 0 })
        {
            return damage(torn_path, "is unreadable, with a journal after it,", torn_extent.intact);
        }
        if let Some((clean_number, clean_length)) = clean
            && index + 1 == journals.len()
            && (*number, extent.intact, extent.rest) != (clean_number, clean_length, 0)
        {
            let cause = format!("should be intact up to byte {clean_length}, and is unreadable");
            return damage(path, &cause, extent.intact);
        }
        if extent.rest > 0 {
            if has_intact_group(path, extent.intact).map_err(|e| io_error(path, &e))? {
                return damage(path, "is unreadable, with intact groups after that,", extent.intact);
            }
            torn = Some((path, extent));
        }
    }
    let truncated_bytes = torn.map_or(0, |(_, extent)| extent.rest);
    if let Some((path, extent)) = torn {
        truncate(path, extent.intact).map_err(|e| io_error(path, &e))?;
    }
    Ok((truncated_bytes, ends))
}

/// Rewrites the last groups of a journal unchanged, and syncs it. `end` is the offset at which the intact groups end.
fn rewrite_last_groups(path: &Path, end: u64) -> io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let mut chunk = vec![0; READ_BYTES];
    for at in (end.saturating_sub(REWRITE_BYTES)..end).step_by(READ_BYTES) {
        let chunk = &mut chunk[..READ_BYTES.min((end - at) as usize)];
        file.read_exact_at(chunk, at)?;
        file.write_all_at(chunk, at)?;
    }
    file.sync_all()
}

/// Evicts a file from the page cache, so that the next reads come from the disk.
fn drop_page_cache(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    file.sync_all()?;
    gramme_files::system::drop_cached(&file)
}

/// Durably writes the `CLEAN` file, which says that the store was closed with everything synced.
pub(crate) fn write_clean_mark(store: &Path, database: &Path) -> Result<(), OpenError> {
    let Some((number, path)) = journals_of(database)?.pop() else { return Ok(()) };
    let extent = extent_of(&path, &mut None).map_err(|e| io_error(&path, &e))?;
    if extent.rest > 0 {
        return Ok(());
    }
    let mark = store.join("CLEAN");
    let write = || {
        let mut file = File::create(&mark)?;
        file.write_all(&clean_bytes(number, extent.intact))?;
        file.sync_all()
    };
    write().map_err(|e| io_error(&mark, &e))?;
    sync_directory(store)
}

/// Durably removes the `CLEAN` file. Call this before the first write.
pub(crate) fn remove_clean_mark(store: &Path) -> Result<(), OpenError> {
    let mark = store.join("CLEAN");
    match fs::remove_file(&mark) {
        Ok(()) => sync_directory(store),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(io_error(&mark, &e)),
    }
}

/// Returns the number and length of the last journal from the `CLEAN` file; `None` if there is no such file, or if it
/// is damaged.
fn read_clean_mark(store: &Path) -> Result<Option<(u64, u64)>, OpenError> {
    let mark = store.join("CLEAN");
    let bytes = match fs::read(&mark) {
        Ok(bytes) => bytes,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(io_error(&mark, &e)),
    };
    let Ok(bytes) = <[u8; CLEAN_BYTES]>::try_from(bytes) else { return Ok(None) };
    let word = |from: usize| bytes[from..from + 8].try_into().map_or(0, u64::from_be_bytes);
    let (number, length) = (word(8), word(16));
    Ok((bytes == clean_bytes(number, length)).then_some((number, length)))
}

fn clean_bytes(number: u64, length: u64) -> [u8; CLEAN_BYTES] {
    let mut bytes = [0; CLEAN_BYTES];
    bytes[..8].copy_from_slice(b"GRAMCLEN");
    bytes[8..16].copy_from_slice(&number.to_be_bytes());
    bytes[16..24].copy_from_slice(&length.to_be_bytes());
    let checksum = xxh3_64(&bytes[..24]);
    bytes[24..].copy_from_slice(&checksum.to_be_bytes());
    bytes
}

/// Returns the journals, by ascending number.
pub(super) fn journals_of(database: &Path) -> Result<Vec<(u64, PathBuf)>, OpenError> {
    let mut journals = Vec::new();
    let entries = match fs::read_dir(database) {
        Ok(entries) => entries,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(journals),
        Err(e) => return Err(io_error(database, &e)),
    };
    for entry in entries {
        let path = entry.map_err(|e| io_error(database, &e))?.path();
        let number =
            path.file_name().and_then(|name| name.to_str()).and_then(|name| name.strip_suffix(".jnl"));
        if let Some(number) = number.and_then(|digits| digits.parse().ok()) {
            journals.push((number, path));
        }
    }
    journals.sort();
    Ok(journals)
}

/// The length of a journal's intact groups, and the number of bytes from there to its last nonzero byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Extent {
    intact: u64,
    rest: u64,
}

fn extent_of(path: &Path, seqno: &mut Option<u64>) -> io::Result<Extent> {
    let mut reader = Counted { inner: BufReader::with_capacity(READ_BYTES, File::open(path)?), read: 0 };
    let mut intact = 0;
    while let Some(found) = read_group(&mut reader)? {
        if seqno.is_some_and(|before| found <= before) {
            break;
        }
        *seqno = Some(found);
        intact = reader.read;
    }
    let mut file = reader.inner.into_inner();
    Ok(Extent { intact, rest: length_without_zeros(&mut file, intact)? })
}

/// Reads one group and returns its sequence number, or `None` if there is no intact group.
fn read_group(reader: &mut impl Read) -> io::Result<Option<u64>> {
    match try_read_group(reader) {
        Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        other => other,
    }
}

fn try_read_group(reader: &mut impl Read) -> io::Result<Option<u64>> {
    let [TAG_START] = bytes(reader)? else { return Ok(None) };
    let changes = u32::from_le_bytes(bytes(reader)?);
    let seqno = u64::from_le_bytes(bytes(reader)?);
    let mut checksum = Xxh3::new();
    for _ in 0..changes {
        let [tag] = bytes(reader)?;
        checksum.update(&[tag]);
        match tag {
            TAG_CLEAR => checksum.update(&bytes::<8>(reader)?),
            TAG_CHANGE => {
                let head: [u8; 20] = bytes(reader)?;
                checksum.update(&head);
                let [kind, compression, .., a, b, c, d, e, f, g, h] = head;
                let key_bytes = u16::from_le_bytes([head[10], head[11]]);
                let value_bytes = u32::from_le_bytes([a, b, c, d]);
                let stored_bytes = u32::from_le_bytes([e, f, g, h]);
                if kind > 4 || compression != 0 || value_bytes != stored_bytes {
                    return Ok(None);
                }
                hash_through(reader, &mut checksum, u64::from(key_bytes) + u64::from(value_bytes))?;
            }
            _ => return Ok(None),
        }
    }
    let [TAG_END] = bytes(reader)? else { return Ok(None) };
    let stated = u64::from_le_bytes(bytes(reader)?);
    let magic: [u8; 4] = bytes(reader)?;
    Ok((stated == checksum.digest() && magic == END_MAGIC).then_some(seqno))
}

fn bytes<const N: usize>(reader: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    reader.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Hashes the next `length` bytes in small pieces. The length has not been checked yet, so it must not decide how much
/// memory is allocated.
fn hash_through(reader: &mut impl Read, checksum: &mut Xxh3, mut length: u64) -> io::Result<()> {
    let mut chunk = [0; 4096];
    while length > 0 {
        let wanted = usize::try_from(length).map_or(chunk.len(), |length| length.min(chunk.len()));
        reader.read_exact(&mut chunk[..wanted])?;
        checksum.update(&chunk[..wanted]);
        length -= wanted as u64;
    }
    Ok(())
}

/// Whether an intact group starts at or after `from`. A group exactly at `from` counts too: the caller stopped there, so that group must be
/// out of order.
fn has_intact_group(path: &Path, from: u64) -> io::Result<bool> {
    let mut file = File::open(path)?;
    let length = length_without_zeros(&mut file, from)?;
    file.seek(SeekFrom::Start(from))?;
    let mut tail = Vec::new();
    file.take(length).read_to_end(&mut tail)?;
    for at in 0..tail.len() {
        if tail[at] == TAG_START && read_group(&mut &tail[at..])?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the number of bytes from `from` up to and including the file's last byte that is not zero.
fn length_without_zeros(file: &mut File, from: u64) -> io::Result<u64> {
    file.seek(SeekFrom::Start(from))?;
    let (mut chunk, zeros) = (vec![0; READ_BYTES], vec![0; READ_BYTES]);
    let (mut at, mut length) = (0, 0);
    loop {
        let read = file.read(&mut chunk)?;
        if read == 0 {
            return Ok(length);
        }
        // Most of a journal is preallocated zeros, and comparing is much faster than searching.
        if chunk[..read] != zeros[..read]
            && let Some(last) = chunk[..read].iter().rposition(|byte| *byte != 0)
        {
            length = at + last as u64 + 1;
        }
        at += read as u64;
    }
}

fn truncate(path: &Path, length: u64) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    file.set_len(length)?;
    file.sync_all()
}

/// A reader that counts the bytes read.
struct Counted<R> {
    inner: R,
    read: u64,
}

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.read += read as u64;
        Ok(read)
    }
}

const TAG_START: u8 = 1;
const TAG_CHANGE: u8 = 2;
const TAG_END: u8 = 3;
const TAG_CLEAR: u8 = 4;
const END_MAGIC: [u8; 4] = [b'F', b'J', b'L', 3];
const CLEAN_BYTES: usize = 32;
const READ_BYTES: usize = 256 << 10;
/// How much of a journal's end is rewritten after a crash. This exceeds any commit group, unless a single batch is larger than a node ever
/// writes.
const REWRITE_BYTES: u64 = 32 << 20;

#[cfg(test)]
#[allow(clippy::unwrap_used)] // a test's unwrap is its assertion
mod tests {
    use super::*;

    #[test]
    fn the_golden_clean_mark_is_read_and_written() {
        let golden = include_bytes!("../../tests/golden/CLEAN-1");
        assert_eq!(clean_bytes(7, 123_456), *golden);
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("CLEAN"), golden).unwrap();
        assert_eq!(read_clean_mark(dir.path()).unwrap(), Some((7, 123_456)));
    }

    #[test]
    fn a_garbled_clean_mark_proves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        for bit in 0..CLEAN_BYTES * 8 {
            let mut bytes = clean_bytes(7, 123_456);
            bytes[bit / 8] ^= 1 << (bit % 8);
            fs::write(dir.path().join("CLEAN"), bytes).unwrap();
            assert_eq!(read_clean_mark(dir.path()).unwrap(), None, "bit {bit}");
        }
        fs::write(dir.path().join("CLEAN"), b"").unwrap();
        assert_eq!(read_clean_mark(dir.path()).unwrap(), None);
    }

    /// After a failed sync, the last group may exist only in the page cache.
    #[test]
    fn after_a_crash_the_end_of_a_journal_is_written_again_and_after_a_clean_close_not() {
        let dir = tempfile::tempdir().unwrap();
        let (database, journal) = (dir.path().join("fjall"), dir.path().join("fjall/0.jnl"));
        fs::create_dir(&database).unwrap();
        let mut group = vec![TAG_START, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, TAG_END];
        group.extend(xxh3_64(b"").to_le_bytes());
        group.extend(END_MAGIC);
        fs::write(&journal, &group).unwrap();
        let is_written = || {
            let long_ago = std::time::SystemTime::UNIX_EPOCH;
            File::options().write(true).open(&journal).unwrap().set_modified(long_ago).unwrap();
            check(dir.path(), &database).unwrap();
            assert_eq!(fs::read(&journal).unwrap(), group);
            fs::metadata(&journal).unwrap().modified().unwrap() != long_ago
        };
        assert!(is_written());
        write_clean_mark(dir.path(), &database).unwrap();
        assert!(!is_written());
    }

    #[test]
    fn a_length_out_of_thin_air_costs_no_memory_and_ends_the_group() {
        let mut group = vec![TAG_START, 1, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, TAG_CHANGE, 0, 0];
        group.extend([0; 8]);
        group.extend([3, 0]);
        group.extend([0xff; 8]);
        group.extend(b"key and some of the value");
        assert_eq!(read_group(&mut &group[..]).unwrap(), None);
    }
}
