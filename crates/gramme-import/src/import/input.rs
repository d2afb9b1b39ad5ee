//! The import's input, a file or stdin, which counts the bytes read.

use gramme_cli::failure::Failure;
use std::cell::Cell;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::rc::Rc;

pub(super) struct Input {
    inner: Box<dyn BufRead>,
    /// The file's length. `None` for a stream, which cannot be read twice.
    pub(super) bytes: Option<u64>,
    pub(super) bytes_read: Rc<Cell<u64>>,
}

impl Input {
    pub(super) fn open(path: &Path) -> Result<Input, Failure> {
        if path == Path::new("-") {
            let inner = Box::new(BufReader::new(io::stdin()));
            return Ok(Input { inner, bytes: None, bytes_read: Rc::default() });
        }
        let unreadable = |e| Failure::io("cannot read", path, &e);
        let file = File::open(path).map_err(unreadable)?;
        let metadata = file.metadata().map_err(unreadable)?;
        if metadata.is_dir() {
            return Err(Failure::usage(format!("{} is a directory: name a file", path.display())));
        }
        let bytes = metadata.is_file().then_some(metadata.len());
        Ok(Input {
            inner: Box::new(BufReader::with_capacity(1 << 18, file)),
            bytes,
            bytes_read: Rc::default(),
        })
    }
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.bytes_read.set(self.bytes_read.get() + read as u64);
        Ok(read)
    }
}

impl BufRead for Input {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.inner.fill_buf()
    }

    fn consume(&mut self, amount: usize) {
        self.bytes_read.set(self.bytes_read.get() + amount as u64);
        self.inner.consume(amount);
    }
}
