//! Walks over the parts of an RDB file without decoding them, and computes its checksum.

use crate::tag::*;
use crate::{CRC, Limits, VALKEY_VERSION};
use bytes::Bytes;
use crc::{Digest, Table};
use std::fmt;
use std::io::{self, BufRead};

/// Why a file cannot be read to its end.
#[derive(Debug)]
pub enum FileError {
    Io(io::Error),
    Truncated,
    Damaged,
    Checksum,
    Version(u16),
    UnknownType(u8),
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FileError::Io(error) => error.fmt(f),
            FileError::Truncated => f.write_str("it ends too early"),
            FileError::Damaged => f.write_str("it is damaged"),
            FileError::Checksum => f.write_str("its checksum is wrong"),
            FileError::Version(version) => write!(f, "it has the unknown RDB version {version}"),
            FileError::UnknownType(tag) => write!(f, "it is damaged, or has the unknown RDB type {tag}"),
        }
    }
}

type Scanned<T = ()> = Result<T, FileError>;

pub(super) struct Scanner<R> {
    input: R,
    checksum: Digest<'static, u64, Table<16>>,
    /// What has been read since [`Scanner::capture`] began, unless that is too much.
    captured: Option<Vec<u8>>,
}

impl<R: BufRead> Scanner<R> {
    pub(super) fn new(input: R) -> Scanner<R> {
        Scanner { input, checksum: CRC.digest(), captured: None }
    }

    pub(super) fn checksum(&self) -> u64 {
        self.checksum.clone().finalize()
    }

    /// Also returns the bytes that `scan` has passed, unless they are more than any value that Gramme can store.
    pub(super) fn capture<T>(
        &mut self,
        scan: impl FnOnce(&mut Self) -> Scanned<T>,
    ) -> Scanned<(Option<Bytes>, T)> {
        self.captured = Some(Vec::new());
        let result = scan(self)?;
        Ok((self.captured.take().map(Bytes::from), result))
    }

    fn read(&mut self, mut count: u64, mut take: impl FnMut(&[u8])) -> Scanned {
        while count > 0 {
            let available = self.input.fill_buf().map_err(FileError::Io)?;
            let piece = &available[..count.min(available.len() as u64) as usize];
            if piece.is_empty() {
                return Err(FileError::Truncated);
            }
            take(piece);
            self.checksum.update(piece);
            self.captured.take_if(|captured| captured.len() + piece.len() > CAPTURED_BYTES_MAX);
            self.captured.iter_mut().for_each(|captured| captured.extend_from_slice(piece));
            let length = piece.len();
            self.input.consume(length);
            count -= length as u64;
        }
        Ok(())
    }

    pub(super) fn skip(&mut self, count: u64) -> Scanned {
        self.read(count, |_| {})
    }

    pub(super) fn array<const N: usize>(&mut self) -> Scanned<[u8; N]> {
        let (mut array, mut filled) = ([0; N], 0);
        self.read(N as u64, |piece| {
            array[filled..filled + piece.len()].copy_from_slice(piece);
            filled += piece.len();
        })?;
        Ok(array)
    }

    pub(super) fn byte(&mut self) -> Scanned<u8> {
        self.array().map(|[byte]| byte)
    }

    pub(super) fn length(&mut self) -> Scanned<u64> {
        self.byte().and_then(|first| self.length_after(first))
    }

    fn length_after(&mut self, first: u8) -> Scanned<u64> {
        match first {
            ..0x40 => Ok(first.into()),
            0x40..0x80 => Ok(u16::from_be_bytes([first & 0x3f, self.byte()?]).into()),
            0x80 => Ok(u32::from_be_bytes(self.array()?).into()),
            0x81 => Ok(u64::from_be_bytes(self.array()?)),
            _ => Err(FileError::Damaged),
        }
    }

    pub(super) fn lengths(&mut self, count: usize) -> Scanned {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    pub(super) fn string(&mut self) -> Scanned {
        let bytes = match self.byte()? {
            integer @ 0xc0..0xc3 => 1 << (integer & 3),
            0xc3 => self.length().and_then(|compressed| self.length().map(|_| compressed))?,
            first => self.length_after(first)?,
        };
        self.skip(bytes)
    }

    /// Passes a count, and that many items.
    pub(super) fn repeat(&mut self, mut item: impl FnMut(&mut Self) -> Scanned) -> Scanned {
        (0..self.length()?).try_for_each(|_| item(self))
    }

    fn pair(&mut self) -> Scanned {
        self.string().and_then(|()| self.string())
    }

    /// Passes a value. Returns the name of its type, if Gramme has no such type.
    pub(super) fn value(&mut self, tag: u8, version: u16) -> Scanned<Option<String>> {
        if matches!(tag, HASH_TTLS | HASH_LISTPACK_TTLS) {
            self.skip(8)?;
        }
        match tag {
            VALKEY_HASH_TTLS if version == VALKEY_VERSION => {
                self.repeat(|s| s.pair().and_then(|()| s.skip(8)))
            }
            HASH_TTLS_PRERELEASE.. if version == VALKEY_VERSION => Err(FileError::UnknownType(tag)),
            STRING | HASH_ZIPMAP..=HASH_ZIPLIST | HASH_LISTPACK | ZSET_LISTPACK | SET_LISTPACK => {
                self.string()
            }
            HASH_LISTPACK_TTLS | HASH_LISTPACK_TTLS_PRERELEASE => self.string(),
            LIST | SET | QUICKLIST => self.repeat(Self::string),
            QUICKLIST_2 => self.repeat(|s| s.lengths(1).and_then(|()| s.string())),
            HASH => self.repeat(Self::pair),
            HASH_TTLS | HASH_TTLS_PRERELEASE => self.repeat(|s| s.lengths(1).and_then(|()| s.pair())),
            ZSET => self.repeat(|s| s.string().and_then(|()| s.skip(8))),
            ZSET_TEXT => self.repeat(|s| s.string().and_then(|()| s.text_score())),
            STREAM_1 | STREAM_2 | STREAM_3 | STREAM_4 | STREAM_5 => self.stream(tag),
            MODULE => return self.module().map(Some),
            ARRAY => return self.sparse_array().map(|()| Some("array".to_owned())),
            _ => Err(FileError::UnknownType(tag)),
        }
        .map(|()| None)
    }

    fn text_score(&mut self) -> Scanned {
        match self.byte()? {
            253.. => Ok(()),
            length => self.skip(length.into()),
        }
    }

    /// Follows the same grammar as [`crate::streams::read`].
    fn stream(&mut self, tag: u8) -> Scanned {
        self.repeat(Self::pair)?;
        self.lengths(if tag >= STREAM_2 { 8 } else { 3 })?;
        self.repeat(|group| {
            group.string()?;
            group.lengths(if tag >= STREAM_2 { 3 } else { 2 })?;
            group.repeat(|pending| pending.skip(24).and_then(|()| pending.lengths(1)))?;
            group.repeat(|consumer| {
                consumer.string()?;
                consumer.skip(if tag >= STREAM_3 { 16 } else { 8 })?;
                consumer.repeat(|id| id.skip(16))
            })?;
            if tag >= STREAM_5 { group.repeat(|id| id.skip(16)) } else { Ok(()) }
        })?;
        if tag >= STREAM_4 {
            self.lengths(2)?;
            self.repeat(|producer| {
                producer.string()?;
                producer.repeat(|entry| entry.string().and_then(|()| entry.lengths(2)))
            })?;
            self.lengths(2)?;
        }
        Ok(())
    }

    /// Returns the name of the module's type: nine characters of six bits, before a version of ten bits.
    fn module(&mut self) -> Scanned<String> {
        let id = self.length()?;
        self.module_fields()?;
        Ok((0..9).map(|at| char::from(MODULE_ALPHABET[(id >> (58 - 6 * at)) as usize & 0x3f])).collect())
    }

    /// Passes what a module has saved: integers, floats, doubles and strings, each with its kind.
    pub(super) fn module_fields(&mut self) -> Scanned {
        loop {
            match self.length()? {
                0 => return Ok(()),
                1 | 2 => self.lengths(1)?,
                3 => self.skip(4)?,
                4 => self.skip(8)?,
                5 => self.string()?,
                _ => return Err(FileError::Damaged),
            }
        }
    }

    fn sparse_array(&mut self) -> Scanned {
        let (count, has_position) = (self.length()?, self.length()? != 0);
        self.lengths(has_position.into())?;
        (0..count).try_for_each(|_| match self.lengths(1).and_then(|()| self.length())? {
            0 | 3 => self.string(),
            1 | 2 => self.skip(8),
            _ => Err(FileError::Damaged),
        })
    }
}

const CAPTURED_BYTES_MAX: usize = 2 * Limits::COLLECTION.bytes_max;
const MODULE_ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
