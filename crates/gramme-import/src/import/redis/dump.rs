//! `gramme import dump.rdb`: copies the keys of a Redis dump. A dump's checksum is at its end, so the command reads the whole file before
//! it stores anything.
//!
//! Keys that are missing from the dump are not deleted, because it may be only one of several dumps, as with Redis Cluster.

use super::copy::{self, Value};
use super::report::KeyName;
use super::{Options, RedisImport};
use crate::import::LARGE_FILE_BYTES;
use gramme_cli::clock::now_ms;
use gramme_cli::failure::Failure;
use gramme_cli::output::counted;
use gramme_cli::progress::Progress;
use gramme_client::Client;
use gramme_core::Content;
use gramme_core::limits::DATABASES;
use gramme_rdb::{FileError, FileKey, FileReader, Refusal};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

/// Returns whether a file looks like a dump, judging by its name or its first bytes.
pub(crate) fn is_dump(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    name.split('.').skip(1).any(|extension| extension.eq_ignore_ascii_case("rdb"))
        || file.is_file() && read_head(file).is_ok_and(|head| has_magic(&head))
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
    let databases = prescan(file, is_json)?;
    let mut import = RedisImport::begin(client, &owners, is_json)?;
    for database in databases.range(..DATABASES) {
        import.open(*database).await?;
    }
    let changed = |reason: FileError| {
        Failure::failed(format!("{} has changed meanwhile ({reason}): import it again", file.display()))
    };
    let (mut dump, mut expired) = (open(file).map_err(changed)?, 0);
    while let Some(key) = dump.next_key().map_err(changed)? {
        let name = KeyName { database: key.database as usize, key: key.name.clone() };
        if let Some(value) = value_of(&key, now_ms()).transpose() {
            import.store(name, value).await?;
        } else {
            expired += 1;
            import.count_key();
            // An earlier dump may have imported the key with a longer TTL.
            import.delete(name).await?;
        }
    }
    if dump.has_functions {
        import.report.remark("the dump has functions, which Gramme does not support: use EVAL".to_owned());
    }
    if expired > 0 {
        import
            .report
            .remark(format!("{} expired since the dump was made", counted(expired, "key has", "keys have")));
    }
    import.end(&format!("in {}", file.display()), options, is_json).await
}

/// Reads the whole dump, and returns the databases in it.
fn prescan(file: &Path, is_json: bool) -> Result<BTreeSet<usize>, Failure> {
    let refused = |reason: &str| Failure::failed(format!("{} {reason}; nothing was stored", file.display()));
    let unreadable = |e| Failure::io("cannot read", file, &e);
    let metadata = file.metadata().map_err(unreadable)?;
    if !metadata.is_file() {
        return Err(refused("cannot be read twice: give the path of a regular file"));
    }
    if !has_magic(&read_head(file).map_err(unreadable)?) {
        return Err(refused("is not a Redis dump: if it is compressed, unpack it"));
    }
    let mut progress = Progress::begin(None, is_json);
    if !is_json && metadata.len() > LARGE_FILE_BYTES {
        progress.remark("reading the whole dump before anything is stored");
    }
    let (mut databases, mut keys) = (BTreeSet::new(), 0);
    let mut scan = |parses_values: bool| {
        let mut dump = open(file)?;
        keys = 0;
        while let Some(key) = dump.next_key()? {
            if parses_values && key.foreign_type.is_none() && key.content(0) == Err(Refusal::Malformed) {
                return Err(FileError::Damaged);
            }
            databases.insert(key.database as usize);
            keys += 1;
            progress.at(keys, 0);
        }
        Ok(dump.is_verified)
    };
    // Without a checksum, only the values themselves can show damage.
    let result = scan(false).and_then(|is_verified| if is_verified { Ok(true) } else { scan(true) });
    progress.end();
    let keys = counted(keys, "key", "keys");
    result.map(|_| databases).map_err(|reason| {
        refused(&format!("cannot be read after {keys} ({reason}): copy it again, or {USE_SERVER_ADVICE}"))
    })
}

fn open(file: &Path) -> Result<FileReader<BufReader<File>>, FileError> {
    FileReader::new(BufReader::with_capacity(1 << 18, File::open(file).map_err(FileError::Io)?))
}

/// Returns a key's value, or why it cannot be stored. `None` if the key has expired, or all its fields have.
fn value_of(key: &FileKey, now_ms: u64) -> Result<Option<Value>, String> {
    let ttl_ms = key.expires_ms.map(|at| at.saturating_sub(now_ms));
    if ttl_ms == Some(0) {
        return Ok(None);
    }
    key.foreign_type.iter().try_for_each(|name| copy::check_type(name.as_bytes()))?;
    let content = match key.content(now_ms) {
        Ok(Content::Tombstone) => return Ok(None),
        Ok(Content::Value(value)) => copy::string(value)?,
        Ok(Content::Elements(elements)) => {
            Content::Elements(super::stream::without_needless_header(elements))
        }
        Err(Refusal::TooLarge(_)) => return Err(copy::TOO_LARGE.to_owned()),
        Err(_) => {
            return Err(format!(
                "its value is malformed, or has a name that is too long: {USE_SERVER_ADVICE}"
            ));
        }
    };
    Ok(Some(Value { content, read_ms: now_ms, ttl_ms, losses: Vec::new() }))
}

fn has_magic(head: &[u8]) -> bool {
    head.starts_with(b"REDIS00") || head.starts_with(b"VALKEY0")
}

/// The owner of keys from a dump when `--from` is not given. It cannot collide with an address.
const ANY_DUMP: &str = "a dump";
const USE_SERVER_ADVICE: &str = "load it into its server, and import redis://HOST:PORT";
