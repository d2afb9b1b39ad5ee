//! Reads an RDB file, key by key. It only finds where each value ends, so one that cannot be stored does not hide the keys after it.

use super::scanner::{FileError, Scanner};
use super::{END, EXPIRES_MS, SELECT_DATABASE};
use crate::source::Source;
use crate::{Limits, Refusal, VALKEY_VERSION, read, tag};
use bytes::Bytes;
use gramme_core::Content;
use std::io::BufRead;

pub struct FileReader<R> {
    scanner: Scanner<R>,
    version: u16,
    database: u64,
    /// Whether the file has Redis functions, so far.
    pub has_functions: bool,
    /// Whether the file has ended with a checksum. A server can be configured to write none.
    pub is_verified: bool,
}

/// A key of a file, whose value has yet to be parsed.
pub struct FileKey {
    pub database: u64,
    pub name: Bytes,
    pub expires_ms: Option<u64>,
    /// The name of its type, if Gramme has no such type.
    pub foreign_type: Option<String>,
    tag: u8,
    version: u16,
    /// `None` if the value is too large.
    encoded: Option<Bytes>,
}

impl FileKey {
    /// Parses the value, as [`restore`](crate::restore) does.
    pub fn content(&self, now_ms: u64) -> Result<Content, Refusal> {
        let encoded = self.encoded.clone().ok_or(Refusal::TooLarge(Limits::COLLECTION.bytes_max))?;
        let mut source = Source::new(encoded, Limits::COLLECTION);
        let content = read::value(&mut source, self.tag, self.version, now_ms)?;
        source.end().map(|()| content)
    }
}

impl<R: BufRead> FileReader<R> {
    pub fn new(input: R) -> Result<FileReader<R>, FileError> {
        let mut scanner = Scanner::new(input);
        let header: [u8; 9] = scanner.array()?;
        let digits = header.strip_prefix(b"REDIS").or(header.strip_prefix(b"VALKEY"));
        let version = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        match version.ok_or(FileError::Damaged)? {
            version @ (1..=REDIS_VERSION_MAX | VALKEY_VERSION) => {
                Ok(FileReader { scanner, version, database: 0, has_functions: false, is_verified: false })
            }
            version => Err(FileError::Version(version)),
        }
    }

    /// Returns the next key, or `None` at the end of an intact file.
    pub fn next_key(&mut self) -> Result<Option<FileKey>, FileError> {
        let mut expires_ms = None;
        loop {
            match self.scanner.byte()? {
                END => return self.verify().map(|()| None),
                SELECT_DATABASE => self.database = self.scanner.length()?,
                EXPIRES_MS => expires_ms = Some(i64::from_le_bytes(self.scanner.array()?)),
                EXPIRES_S => expires_ms = Some(i64::from(i32::from_le_bytes(self.scanner.array()?)) * 1000),
                tag @ ..=tag::ARRAY => {
                    return self.key(tag, expires_ms.map(|at_ms| at_ms.max(0).cast_unsigned())).map(Some);
                }
                opcode => self.skip(opcode)?,
            }
        }
    }

    fn key(&mut self, tag: u8, expires_ms: Option<u64>) -> Result<FileKey, FileError> {
        let (encoded_name, ()) = self.scanner.capture(Scanner::string)?;
        let name = encoded_name.and_then(|name| Source::new(name, Limits::COLLECTION).string().ok());
        let (database, version) = (self.database, self.version);
        let (encoded, foreign_type) = self.scanner.capture(|scanner| scanner.value(tag, version))?;
        let name = name.ok_or(FileError::Damaged)?;
        Ok(FileKey { database, name, expires_ms, foreign_type, tag, version, encoded })
    }

    /// Skips what a server keeps besides its keys.
    fn skip(&mut self, opcode: u8) -> Result<(), FileError> {
        let scanner = &mut self.scanner;
        match opcode {
            AUXILIARY => scanner.string().and_then(|()| scanner.string()),
            DATABASE_SIZE => scanner.lengths(2),
            SLOT_SIZE => scanner.lengths(3),
            IDLE_TIME | ENTERPRISE_IDLE_TIME | ENTERPRISE_SLOT => scanner.lengths(1),
            FREQUENCY => scanner.skip(1),
            MODULE_AUXILIARY => scanner.lengths(1).and_then(|()| scanner.module_fields()),
            FUNCTIONS => {
                self.has_functions = true;
                scanner.string()
            }
            // Valkey names a migration of slots here, and their ranges.
            KEY_METADATA if self.version == VALKEY_VERSION => {
                scanner.string().and_then(|()| scanner.repeat(|scanner| scanner.lengths(2)))
            }
            KEY_METADATA => scanner.repeat(|scanner| scanner.skip(4).and_then(|()| scanner.module_fields())),
            _ => Err(FileError::UnknownType(opcode)),
        }
    }

    fn verify(&mut self) -> Result<(), FileError> {
        let expected = self.scanner.checksum();
        let stored =
            if self.version < CHECKSUMS_FROM { 0 } else { u64::from_le_bytes(self.scanner.array()?) };
        self.is_verified = stored == expected;
        if self.is_verified || stored == 0 { Ok(()) } else { Err(FileError::Checksum) }
    }
}

/// The version of Redis 8.8.
const REDIS_VERSION_MAX: u16 = 14;
const CHECKSUMS_FROM: u16 = 5;

const ENTERPRISE_IDLE_TIME: u8 = 107;
const ENTERPRISE_SLOT: u8 = 121;
const KEY_METADATA: u8 = 0xf3;
const SLOT_SIZE: u8 = 0xf4;
const FUNCTIONS: u8 = 0xf5;
const MODULE_AUXILIARY: u8 = 0xf7;
const IDLE_TIME: u8 = 0xf8;
const FREQUENCY: u8 = 0xf9;
const AUXILIARY: u8 = 0xfa;
const DATABASE_SIZE: u8 = 0xfb;
const EXPIRES_S: u8 = 0xfd;
