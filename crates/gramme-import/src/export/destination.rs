//! Where an export goes.
//!
//! Invariant: only an export that succeeds takes the place of an earlier file.

use gramme_cli::failure::Failure;
use gramme_cli::output::{restrict_stdout, stdout};
use gramme_files::Replacement;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

pub(super) enum Destination<'p> {
    Stdout,
    /// A named pipe, a device, or a file that the caller has open, such as /dev/fd/3.
    Stream(File),
    File(Replacement, &'p Path),
}

impl Destination<'_> {
    pub(super) fn open(out: Option<&Path>) -> Result<Destination<'_>, Failure> {
        let Some(path) = out.filter(|path| *path != Path::new("/dev/stdout")) else {
            restrict_stdout();
            return Ok(Destination::Stdout);
        };
        let is_descriptor = path.is_symlink() && (path.starts_with("/dev") || path.starts_with("/proc"));
        let opened = match is_descriptor || path.metadata().is_ok_and(|found| !found.is_file()) {
            true => File::options()
                .append(true)
                .open(path)
                .inspect(gramme_files::restrict)
                .map(Destination::Stream),
            false => Replacement::begin(path).map(|file| Destination::File(file, path)),
        };
        opened.map_err(|e| Failure::io("cannot write", path, &e))
    }

    pub(super) fn writer(&self) -> io::Result<Box<dyn Write>> {
        Ok(match self {
            Destination::Stdout => stdout(),
            Destination::Stream(file) | Destination::File(Replacement { file, .. }, _) => {
                Box::new(file.try_clone()?)
            }
        })
    }

    /// Ends an export that broke off. A file is removed. A stream cannot be taken back, so it gets a line that no parser accepts.
    pub(super) fn abandon(self) {
        _ = self.writer().and_then(|mut output| output.write_all(b"\"this export is incomplete\n"));
    }

    /// Ends an export that has read all keys, and returns its file. If something is missing, that keeps its temporary name.
    pub(super) fn end(self, is_complete: bool) -> Result<Option<PathBuf>, Failure> {
        match self {
            Destination::File(file, path) if is_complete => file
                .commit()
                .map(|()| Some(path.to_owned()))
                .map_err(|e| Failure::io("cannot write", path, &e)),
            Destination::File(file, _) => Ok(Some(file.keep())),
            Destination::Stdout | Destination::Stream(_) => Ok(None),
        }
    }
}
