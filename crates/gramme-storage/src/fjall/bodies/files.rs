//! The files of the value log: appends to them, reads them, and estimates their garbage.
//!
//! The estimates only choose what to collect. Whether a file may be removed is decided from the rows that locate its bodies.

use super::Locator;
use crate::directory::{OpenError, io_error};
use crate::engine::EngineError;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use xxhash_rust::xxh3::xxh3_64;

/// A file takes no further bodies once it is this large.
const FILE_BYTES: u64 = 16 << 20;
const SUFFIX: &str = ".bodies";

/// The files of a store's value log, shared by its writer, its readers and the garbage collector.
pub(crate) struct ValueLog {
    directory: PathBuf,
    files: Mutex<Files>,
    /// The file that the store's writer appends to. Whoever writes a batch to the database holds this lock, from before it reads the
    /// locators that the batch replaces.
    active: Mutex<Appender>,
    /// Each running read holds a clone.
    epoch: Mutex<Arc<()>>,
}

#[derive(Default)]
pub(super) struct Files {
    pub(super) usage: BTreeMap<u64, Usage>,
    next_number: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) bytes: u64,
    pub(super) garbage_bytes: u64,
    /// False for a file from before the start, until the garbage collector has counted its garbage.
    pub(super) is_counted: bool,
    /// Whether an [`Appender`] has it open.
    pub(super) is_open: bool,
    /// Set after a failed attempt to count or collect the file.
    pub(super) retry_at: Option<Instant>,
}

impl Usage {
    pub(super) fn live_bytes(self) -> u64 {
        self.bytes.saturating_sub(self.garbage_bytes)
    }
}

impl ValueLog {
    pub(crate) fn open(database: &Path) -> Result<ValueLog, OpenError> {
        let directory = database.join("bodies");
        let files = list_files(&directory).map_err(|e| io_error(&directory, &e))?;
        Ok(ValueLog {
            directory,
            files: Mutex::new(files),
            active: Mutex::default(),
            epoch: Mutex::default(),
        })
    }

    pub(super) fn files(&self) -> MutexGuard<'_, Files> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn lock_for_write(&self) -> MutexGuard<'_, Appender> {
        self.active.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files().usage.is_empty()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.files().usage.values().map(|usage| usage.bytes).sum()
    }

    pub(super) fn update(&self, file: u64, change: impl FnOnce(&mut Usage)) {
        self.files().usage.get_mut(&file).map(change);
    }

    /// Notes that no row locates this body any more.
    pub(in crate::fjall) fn release(&self, locator: Locator) {
        self.update(locator.file, |usage| usage.garbage_bytes += u64::from(locator.len));
    }

    /// Keeps all files that a snapshot taken from now on refers to, until the result is dropped.
    pub(crate) fn pin(&self) -> Arc<()> {
        self.epoch.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Removes a file that no row refers to any more, once the reads that are running now have ended.
    pub(super) fn remove(&self, file: u64) -> io::Result<()> {
        let epoch = std::mem::take(&mut *self.epoch.lock().unwrap_or_else(PoisonError::into_inner));
        while Arc::strong_count(&epoch) > 1 {
            std::thread::sleep(Duration::from_millis(1));
        }
        match fs::remove_file(self.path(file)) {
            Err(e) if e.kind() != ErrorKind::NotFound => return Err(e),
            _ => self.files().usage.remove(&file),
        };
        Ok(())
    }

    /// Reads a body, without verifying it. Opening the file costs little beside that, so none is kept open.
    pub(super) fn read(&self, locator: Locator) -> Result<Vec<u8>, EngineError> {
        let mut body = vec![0; locator.len as usize];
        // The neighbours of a body have nothing to do with it, so readahead would be wasted.
        let file = File::open(self.path(locator.file)).inspect(gramme_files::system::disable_readahead);
        match file.and_then(|file| file.read_exact_at(&mut body, locator.offset.into())) {
            Ok(()) => Ok(body),
            Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) => {
                Err(self.corrupt(locator, "is missing"))
            }
            Err(e) if e.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error()) => {
                Err(self.corrupt(locator, &format!("cannot be read: {e}")))
            }
            Err(e) => Err(EngineError::Io(e.to_string())),
        }
    }

    pub(super) fn corrupt(&self, locator: Locator, problem: &str) -> EngineError {
        let path = self.path(locator.file);
        EngineError::Corrupt(format!("the value at byte {} of {} {problem}", locator.offset, path.display()))
    }

    fn path(&self, file: u64) -> PathBuf {
        self.directory.join(format!("{file:08}{SUFFIX}"))
    }

    /// Creates the next file, and makes its name durable.
    fn create(&self) -> io::Result<(u64, File)> {
        if self.is_empty() {
            fs::create_dir_all(&self.directory)?;
            File::open(self.directory.join(".."))?.sync_all()?;
        }
        let directory = File::open(&self.directory)?;
        let number = {
            let mut files = self.files();
            files.next_number += 1;
            files.next_number - 1
        };
        let file = File::create_new(self.path(number))?;
        directory.sync_all()?;
        self.files().usage.insert(number, Usage { is_counted: true, is_open: true, ..Usage::default() });
        Ok((number, file))
    }
}

fn list_files(directory: &Path) -> io::Result<Files> {
    let mut files = Files::default();
    let entries = match fs::read_dir(directory) {
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(files),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        let number = name.to_str().and_then(|name| name.strip_suffix(SUFFIX)?.parse::<u64>().ok());
        if let Some(number) = number {
            files.usage.insert(number, Usage { bytes: entry.metadata()?.len(), ..Usage::default() });
            files.next_number = files.next_number.max(number.saturating_add(1));
        }
    }
    Ok(files)
}

/// Appends bodies to a file of its own. It never reopens a file, whose end may be torn.
#[derive(Default)]
pub(crate) struct Appender {
    file: Option<(u64, File)>,
    len: u64,
}

impl Appender {
    /// Writes bodies to one file, without syncing them. The rows that locate earlier bodies must be written by now, since their file may be
    /// closed, and then collected.
    pub(in crate::fjall) fn append(&mut self, log: &ValueLog, bodies: &[&[u8]]) -> io::Result<Vec<Locator>> {
        if self.len >= FILE_BYTES {
            self.close(log);
        }
        let (number, file) = match &self.file {
            Some(open) => open,
            None => self.file.insert(log.create()?),
        };
        let (mut locators, mut end) = (Vec::with_capacity(bodies.len()), self.len);
        for body in bodies {
            let too_large = |_| io::Error::from(ErrorKind::FileTooLarge);
            let (offset, len) =
                (end.try_into().map_err(too_large)?, body.len().try_into().map_err(too_large)?);
            file.write_all_at(body, end).inspect_err(|_| _ = file.set_len(self.len))?;
            locators.push(Locator { file: *number, offset, len, checksum: xxh3_64(body) });
            end += u64::from(len);
        }
        self.len = end;
        log.update(*number, |usage| usage.bytes = end);
        Ok(locators)
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.as_ref().map_or(Ok(()), |(_, file)| file.sync_data())
    }

    pub(super) fn appends_to(&self, file: u64) -> bool {
        self.file.as_ref().is_some_and(|(number, _)| *number == file)
    }

    pub(super) fn close(&mut self, log: &ValueLog) {
        if let Some((number, _)) = std::mem::take(self).file {
            log.update(number, |usage| usage.is_open = false);
        }
    }
}
