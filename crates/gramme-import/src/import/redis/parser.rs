//! Parses a dump in a child process. The parser is Redis's own, written in C: it writes to stdout, and a corrupt file may crash it. The
//! child sends its results to the parent as RESP, over the socket that is its stdin:
//!
//! ```text
//! a list     a key: its database, name, type, when it expires or nothing, its fields with their expiry times, what XINFO would say of a
//!            stream, and what a server would answer when it is read
//! a text     a remark for the user
//! an error   why the dump cannot be read to its end
//! nothing    the end of a whole dump
//! ```

mod stream;

use super::copy::TOO_LARGE;
use gramme_cli::clock::now_ms;
use gramme_cli::failure::Failure;
use gramme_core::limits::COLLECTION_BYTES_MAX;
use librdb::{
    DataType, KeyInfo, Parser, RdbError, RdbHandlers, Result, StreamConsumerMeta, StreamGroupMeta, StreamId,
    StreamMeta, StreamPendingEntry,
};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::fd::AsFd;
use std::path::Path;
use stream::StreamInfo;

pub(crate) fn parse(dump: &Path) -> std::result::Result<(), Failure> {
    let parent = BufWriter::new(File::from(io::stdin().as_fd().try_clone_to_owned()?));
    let handler = KeyHandler { parent, database: 0, key: ParsedKey::default() };
    let mut parser = Parser::new(handler).map_err(|e| Failure::failed(e.to_string()))?;
    let parsed = parser.parse_file(dump);
    let mut parent = parser.into_handler().parent;
    match parsed {
        Ok(()) => parent.write_all(NULL)?,
        Err(error) => write!(parent, "-{}\r\n", cause(&error.to_string()))?,
    }
    Ok(parent.flush()?)
}

/// Strips the error codes and function names from the start of a parser error.
fn cause(error: &str) -> &str {
    let line = error.lines().next().unwrap_or_default();
    let message = line.rsplit("] ").next().unwrap_or(line);
    message.rsplit("): ").next().unwrap_or(message)
}

struct KeyHandler {
    parent: BufWriter<File>,
    database: i32,
    key: ParsedKey,
}

/// The key that is being parsed.
#[derive(Default)]
struct ParsedKey {
    name: Vec<u8>,
    kind: Vec<u8>,
    expires_ms: Option<i64>,
    parts: RespArray,
    /// The fields of the current stream entry so far.
    entry: RespArray,
    expiring_fields: RespArray,
    stream: StreamInfo,
}

/// The encoded elements of a RESP array.
#[derive(Default)]
struct RespArray {
    encoded: Vec<u8>,
    count: usize,
}

impl RespArray {
    /// Adds a bulk string, unless the size limit has been reached.
    fn text(&mut self, text: &[u8]) {
        if !self.is_too_large() {
            self.encoded.extend([format!("${}\r\n", text.len()).as_bytes(), text, b"\r\n"].concat());
            self.count += 1;
        }
    }

    /// Adds the name of a field. The caller adds its value.
    fn name(&mut self, name: &str) -> &mut RespArray {
        self.text(name.as_bytes());
        self
    }

    fn id(&mut self, id: &StreamId) {
        self.text(format!("{}-{}", id.ms, id.seq).as_bytes());
    }

    fn number(&mut self, number: i64) {
        if !self.is_too_large() {
            self.encoded.extend(format!(":{number}\r\n").as_bytes());
            self.count += 1;
        }
    }

    fn list(&mut self, list: &RespArray) {
        if !self.is_too_large() {
            self.encoded.extend(format!("*{}\r\n", list.count).as_bytes());
            self.encoded.extend(&list.encoded);
            self.count += 1;
        }
    }

    fn is_too_large(&self) -> bool {
        self.encoded.len() > ENCODED_BYTES_MAX
    }
}

impl KeyHandler {
    fn add(&mut self, texts: &[&[u8]]) -> Result<()> {
        texts.iter().for_each(|text| self.key.parts.text(text));
        Ok(())
    }

    fn remark(&mut self, text: &str) -> io::Result<()> {
        write!(self.parent, "+{text}\r\n")
    }

    fn send_key(&mut self) -> io::Result<()> {
        let ParsedKey { name, kind, expires_ms, parts, expiring_fields, stream, .. } =
            std::mem::take(&mut self.key);
        let (parent, mut names) = (&mut self.parent, RespArray::default());
        names.text(&name);
        names.text(&kind);
        write!(parent, "*7\r\n:{}\r\n", self.database)?;
        parent.write_all(&names.encoded)?;
        match expires_ms {
            Some(at) => write!(parent, ":{at}\r\n")?,
            None => parent.write_all(NULL)?,
        }
        write!(parent, "*{}\r\n", expiring_fields.count)?;
        parent.write_all(&expiring_fields.encoded)?;
        let (is_string, info) = (kind == b"string", stream.finish());
        if parts.is_too_large()
            || expiring_fields.is_too_large()
            || info.is_too_large()
            || is_string && parts.encoded.len() > COLLECTION_BYTES_MAX as usize
        {
            return write!(parent, "*0\r\n-{TOO_LARGE}\r\n");
        }
        write!(parent, "*{}\r\n", info.count)?;
        parent.write_all(&info.encoded)?;
        if !is_string {
            write!(parent, "*{}\r\n", parts.count)?;
        }
        parent.write_all(&parts.encoded)
    }
}

impl RdbHandlers for KeyHandler {
    fn handle_new_db(&mut self, number: i32) -> Result<()> {
        self.database = number;
        Ok(())
    }

    fn handle_new_key(&mut self, name: &[u8], info: &KeyInfo) -> Result<()> {
        let kind = match info.data_type {
            DataType::String => "string",
            DataType::List => "list",
            DataType::Set => "set",
            DataType::Zset => "zset",
            DataType::Hash => "hash",
            DataType::Stream => "stream",
            DataType::Array => "array",
            _ => "like this one",
        };
        self.key = ParsedKey {
            name: name.to_vec(),
            kind: kind.into(),
            expires_ms: info.expire_time_ms,
            ..ParsedKey::default()
        };
        Ok(())
    }

    fn handle_end_key(&mut self) -> Result<()> {
        self.send_key().map_err(RdbError::handler)
    }

    fn handle_string_value(&mut self, value: &[u8]) -> Result<()> {
        self.add(&[value])
    }

    fn handle_list_item(&mut self, item: &[u8]) -> Result<()> {
        self.add(&[item])
    }

    fn handle_set_member(&mut self, member: &[u8]) -> Result<()> {
        self.add(&[member])
    }

    fn handle_hash_field(&mut self, field: &[u8], value: &[u8], expires_ms: i64) -> Result<()> {
        if expires_ms > 0 && expires_ms.unsigned_abs() <= now_ms() {
            return Ok(());
        }
        if expires_ms > 0 {
            self.key.expiring_fields.text(field);
            self.key.expiring_fields.number(expires_ms);
        }
        self.add(&[field, value])
    }

    fn handle_zset_member(&mut self, member: &[u8], score: f64) -> Result<()> {
        self.add(&[member, format!("{score:?}").as_bytes()])
    }

    fn handle_stream_item(
        &mut self,
        id: &StreamId,
        field: &[u8],
        value: &[u8],
        remaining: i64,
    ) -> Result<()> {
        self.key.entry.text(field);
        self.key.entry.text(value);
        if remaining == 0 {
            let mut entry = RespArray::default();
            entry.id(id);
            entry.list(&std::mem::take(&mut self.key.entry));
            self.key.parts.list(&entry);
        }
        Ok(())
    }

    fn handle_stream_metadata(&mut self, meta: &StreamMeta) -> Result<()> {
        self.key.stream.set_counters(meta);
        Ok(())
    }

    fn handle_stream_new_cgroup(&mut self, name: &[u8], meta: &StreamGroupMeta) -> Result<()> {
        self.key.stream.begin_group(name, meta);
        Ok(())
    }

    fn handle_stream_cgroup_pending_entry(&mut self, entry: &StreamPendingEntry) -> Result<()> {
        self.key.stream.add_pending(entry);
        Ok(())
    }

    fn handle_stream_new_consumer(&mut self, name: &[u8], meta: &StreamConsumerMeta) -> Result<()> {
        self.key.stream.begin_consumer(name, meta);
        Ok(())
    }

    fn handle_stream_consumer_pending_entry(&mut self, id: &StreamId) -> Result<()> {
        self.key.stream.assign(id);
        Ok(())
    }

    fn handle_module(&mut self, name: &[u8], _: usize) -> Result<()> {
        self.key.kind = name.to_vec();
        Ok(())
    }

    fn handle_function(&mut self, _: &[u8]) -> Result<()> {
        self.remark("the dump has functions, which Gramme does not support: use EVAL")
            .map_err(RdbError::handler)
    }
}

const NULL: &[u8] = b"$-1\r\n";
/// A key whose RESP encoding exceeds this cannot fit in a collection, so the rest of it is not buffered.
const ENCODED_BYTES_MAX: usize = 2 * COLLECTION_BYTES_MAX as usize;
