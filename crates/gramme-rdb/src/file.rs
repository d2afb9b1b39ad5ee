//! Writes an RDB file, key by key. Its modules read one.

pub(crate) mod reader;
pub(crate) mod scanner;

use crate::{CRC, Dialect, write};
use crc::{Digest, Table};
use gramme_core::Content;
use std::io::{self, Write};

pub struct FileWriter<W> {
    output: W,
    checksum: Digest<'static, u64, Table<16>>,
    /// What has yet to be written.
    buffer: Vec<u8>,
}

impl<W: Write> FileWriter<W> {
    /// Begins a file whose keys are all in one database.
    pub fn new(output: W, database: u64) -> FileWriter<W> {
        let mut buffer = [HEADER, &[SELECT_DATABASE]].concat();
        write::length(&mut buffer, database);
        FileWriter { output, checksum: CRC.digest(), buffer }
    }

    pub fn add(&mut self, key: &[u8], content: &Content, expires_ms: Option<u64>) -> io::Result<()> {
        self.buffer.extend(
            expires_ms.into_iter().flat_map(|at_ms| [EXPIRES_MS].into_iter().chain(at_ms.to_le_bytes())),
        );
        self.buffer.push(write::type_and_version(content, Dialect::default()).0);
        write::string(&mut self.buffer, key);
        write::value(&mut self.buffer, content, Dialect::default());
        self.write_buffer()
    }

    pub fn finish(mut self) -> io::Result<()> {
        self.buffer.push(END);
        self.write_buffer()?;
        self.output.write_all(&self.checksum.finalize().to_le_bytes())?;
        self.output.flush()
    }

    fn write_buffer(&mut self) -> io::Result<()> {
        self.checksum.update(&self.buffer);
        self.output.write_all(&self.buffer).map(|()| self.buffer.clear())
    }
}

/// The version of Redis 7.0. A later release also reads its own types under this header, so it fits every file.
const HEADER: &[u8] = b"REDIS0010";
const EXPIRES_MS: u8 = 0xfc;
const SELECT_DATABASE: u8 = 0xfe;
const END: u8 = 0xff;
