//! `gramme import dump.rdb`: copies the keys of a Redis dump. A dump's checksum is at its end, so the command reads the whole file before
//! it stores anything.
//!
//! Keys that are missing from the dump are not deleted, because it may be only one of several dumps, as with Redis Cluster.

use super::copy::{self, Value};
use super::report::KeyName;
use super::source::{RespReply, Source};
use super::{Options, RedisImport};
use crate::import::LARGE_FILE_BYTES;
use bytes::Bytes;
use gramme_cli::clock::now_ms;
use gramme_cli::failure::Failure;
use gramme_cli::output::counted;
use gramme_cli::progress::Progress;
use gramme_client::Client;
use gramme_core::limits::DATABASES;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Stdio;
use tokio::process::{Child, Command};

/// Returns whether a file looks like a dump, judging by its name or its first bytes.
pub(crate) fn is_dump(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    name.split('.').skip(1).any(|extension| extension.eq_ignore_ascii_case("rdb"))
        || file.is_file()
            && read_head(file)
                .is_ok_and(|head| head.starts_with(REDIS_MAGIC) || head.starts_with(VALKEY_MAGIC))
}

fn read_head(file: &Path) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    File::open(file)?.take(16).read_to_end(&mut head)?;
    Ok(head)
}

/// Copies the keys of a dump, and prints the report. With `--from`, they count as imported from that server.
pub(crate) async fn import(
    client: &Client,
    file: &Path,
    options: &Options,
    is_json: bool,
) -> Result<(), Failure> {
    if options.allow_empty {
        return Err(Failure::usage(
            "--allow-empty is for servers: keys that are missing from a dump are never deleted",
        ));
    }
    let mut owners = options.earlier_addresses()?;
    owners.push(ANY_DUMP.to_owned());
    let databases = prescan(file, is_json).await?;
    let mut import = RedisImport::begin(client, &owners, is_json)?;
    for database in databases.range(..DATABASES) {
        import.open(*database).await?;
    }
    let (mut dump, mut expired) = (Dump::open(file)?, 0);
    let changed = |reason| {
        Failure::failed(format!("{} has changed meanwhile ({reason}): import it again", file.display()))
    };
    while let Some(dumped) = dump.next().await.map_err(changed)? {
        let name = dumped.name.clone();
        if let Some(value) = dumped.value(now_ms()).transpose() {
            import.store(name, value).await?;
        } else {
            expired += 1;
            import.count_key();
            // An earlier dump may have imported the key with a longer TTL.
            import.delete(name).await?;
        }
    }
    dump.remarks.into_iter().for_each(|remark| import.report.remark(remark));
    if expired > 0 {
        import
            .report
            .remark(format!("{} expired since the dump was made", counted(expired, "key has", "keys have")));
    }
    import.end(&format!("in {}", file.display()), options, is_json).await
}

/// Parses the whole dump, and returns the databases in it.
async fn prescan(file: &Path, is_json: bool) -> Result<BTreeSet<usize>, Failure> {
    let refused = |reason: &str| Failure::failed(format!("{} {reason}; nothing was stored", file.display()));
    let unreadable = |e| Failure::io("cannot read", file, &e);
    let metadata = file.metadata().map_err(unreadable)?;
    if !metadata.is_file() {
        return Err(refused("cannot be read twice: give the path of a regular file"));
    }
    match read_head(file).map_err(unreadable)? {
        head if head.starts_with(REDIS_MAGIC) => {}
        head if head.starts_with(VALKEY_MAGIC) => {
            return Err(refused(&format!("is in the format of Valkey 9 or later: {USE_SERVER_ADVICE}")));
        }
        _ => return Err(refused("is not a Redis dump: if it is compressed, unpack it")),
    }
    let mut progress = Progress::begin(None, is_json);
    if !is_json && metadata.len() > LARGE_FILE_BYTES {
        progress.remark("reading the whole dump before anything is stored");
    }
    let (mut dump, mut databases, mut keys) = (Dump::open(file)?, BTreeSet::new(), 0);
    let result = loop {
        match dump.next().await {
            Ok(Some(key)) => databases.insert(key.name.database),
            Ok(None) => break Ok(databases),
            Err(reason) => break Err(reason),
        };
        keys += 1;
        progress.at(keys, 0);
    };
    progress.end();
    let keys = counted(keys, "key", "keys");
    result.map_err(|reason| {
        refused(&format!("cannot be read after {keys} ({reason}): copy it again, or {USE_SERVER_ADVICE}"))
    })
}

/// A dump that a child process parses: see [`super::parser`].
struct Dump {
    messages: Source,
    remarks: BTreeSet<String>,
    _parser: Child,
}

/// A key of a dump.
struct DumpedKey {
    name: KeyName,
    kind: Bytes,
    expires_ms: Option<u64>,
    expiring_fields: Vec<(Bytes, u64)>,
    stream: RespReply,
    content: RespReply,
}

impl Dump {
    fn open(file: &Path) -> Result<Dump, Failure> {
        let open = || -> io::Result<Dump> {
            let (ours, theirs) = UnixStream::pair()?;
            ours.set_nonblocking(true)?;
            let mut parser = Command::new(std::env::current_exe()?);
            parser.args(["import", "--parse-dump", "--"]).arg(file).kill_on_drop(true);
            parser.stdin(OwnedFd::from(theirs)).stdout(Stdio::null()).stderr(Stdio::null());
            let messages = Source::from_stream(
                Box::new(tokio::net::UnixStream::from_std(ours)?),
                file.display().to_string(),
            );
            Ok(Dump { messages, remarks: BTreeSet::new(), _parser: parser.spawn()? })
        };
        open().map_err(|e| Failure::io("cannot start the parser for", file, &e))
    }

    /// Returns the next key, or `None` at the end of an intact dump.
    async fn next(&mut self) -> Result<Option<DumpedKey>, String> {
        loop {
            match self.messages.read_reply().await {
                Ok(RespReply::Null) => return Ok(None),
                Ok(RespReply::Text(remark)) => {
                    self.remarks.insert(String::from_utf8_lossy(&remark).into_owned())
                }
                Ok(RespReply::Error(reason)) => return Err(reason),
                other => {
                    return other
                        .ok()
                        .and_then(DumpedKey::parse)
                        .map(Some)
                        .ok_or_else(|| "it is damaged".to_owned());
                }
            };
        }
    }
}

impl DumpedKey {
    fn parse(message: RespReply) -> Option<DumpedKey> {
        let [database, key, kind, expires_ms, expiring_fields, stream, content] =
            <[RespReply; 7]>::try_from(message.list()?).ok()?;
        let expiry = |pair: &[RespReply]| Some((pair[0].clone().text()?, pair[1].number()?.try_into().ok()?));
        Some(DumpedKey {
            name: KeyName { database: database.number()?.try_into().ok()?, key: key.text()? },
            kind: kind.text()?,
            expires_ms: expires_ms.number().map(|at| at.max(0) as u64),
            expiring_fields: expiring_fields.list()?.chunks_exact(2).map(expiry).collect::<Option<_>>()?,
            stream,
            content,
        })
    }

    /// Returns the value, or why it cannot be stored. `None` if the key has expired, or all its fields have.
    fn value(self, now_ms: u64) -> Result<Option<Value>, String> {
        let ttl_ms = self.expires_ms.map(|at| at.saturating_sub(now_ms));
        if ttl_ms == Some(0) {
            return Ok(None);
        }
        copy::check_type(&self.kind)?;
        if let RespReply::Error(reason) = self.content {
            return Err(reason);
        }
        let Some(mut content) = copy::content(&self.kind, self.content, &self.stream)? else {
            return Ok(None);
        };
        copy::expire_fields(&mut content, self.expiring_fields);
        Ok(Some(Value { content, read_ms: now_ms, ttl_ms, losses: Vec::new() }))
    }
}

/// The magic bytes at the start of a dump.
const REDIS_MAGIC: &[u8] = b"REDIS00";
const VALKEY_MAGIC: &[u8] = b"VALKEY0";
/// The owner of keys from a dump when `--from` is not given. It cannot collide with an address.
const ANY_DUMP: &str = "a dump";
const USE_SERVER_ADVICE: &str = "load it into its server, and import redis://HOST:PORT";
