//! `gramme import`: stores each row of a file as a JSON object under its key, and restores exported entries as they were.
//!
//! If a file cannot be parsed to the end, nothing is stored. Each row is written with the context of its key's current value, and so
//! replaces it. Importing a file twice therefore leaves one sibling. Rows with the same key are stored sequentially, in file order.

mod input;
mod new_keys;
mod reasons;
mod record;
pub(crate) mod redis;
mod store;
mod target;
mod totals;
mod window;

use crate::rows;
use crate::rows::{Format, Options, Reader, Row, RowValue};
use clap::Args;
use encoding_rs::Encoding;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::progress::Progress;
use gramme_cli::{clock, paths};
use gramme_client::Client;
use gramme_core::limits::IMPORT_BYTES_MAX;
use input::Input;
use new_keys::NewKeys;
use redis::Address;
use std::cell::Cell;
use std::collections::{BTreeSet, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::io::BufRead;
use std::path::{Path, PathBuf};
use store::{RowResult, store};
use target::Target;
use tokio::task::JoinSet;
use totals::Totals;
use window::Window;

#[derive(Args)]
#[command(
    override_usage = "gramme import [OPTIONS] --bucket <BUCKET> --key <COLUMN> <FILE>\n       gramme import [OPTIONS] redis://<HOST>:<PORT>\n       gramme import [OPTIONS] <DUMP>.rdb",
    after_help = "Examples:\n  gramme import packages.tsv --bucket packages --key name\n  gramme import - --format jsonl --bucket events --key id < events.jsonl\n  gramme import headerless.csv --bucket users --columns id,name,mail --key id\n  gramme import all.jsonl --bucket carts     from `gramme export`\n  gramme import redis://10.0.0.9:6379        all keys of a running Redis\n  gramme import dump.rdb                     all keys of a Redis dump\n\nEach row is stored as a JSON object, with its columns in order. It replaces the current value, so importing twice leaves one version. The exit code is 1 if any row failed; import the file again to store what is missing.\n\nFor Redis, the exit code is 0 only if both sides are equal, apart from what --accept allows."
)]
pub struct Import {
    /// The file, - for stdin, or the address of a Redis server to copy
    file: PathBuf,
    /// The bucket; it does not have to exist yet
    #[arg(long, default_value = "", hide_default_value = true)]
    bucket: String,
    /// The column that holds the key, or in JSON a nested field such as user.id; entries already have keys
    #[arg(long, value_name = "COLUMN")]
    key: Option<String>,
    /// The file's format [default: from its extension; without --key, an export needs none]
    #[arg(long, ignore_case = true)]
    format: Option<Format>,
    /// The column names of a TSV or CSV file that has no header
    #[arg(long, value_name = "A,B,C", value_delimiter = ',')]
    columns: Vec<String>,
    /// The field that holds the rows, if the file is a single JSON object, such as features in GeoJSON
    #[arg(long, value_name = "NAME")]
    rows: Option<String>,
    /// The field separator of TSV or CSV: a character, or tab [default: , ; tab or |, whichever the header has]
    #[arg(long, value_name = "CHAR", value_parser = separator)]
    separator: Option<u8>,
    /// In CSV, a backslash escapes a quote, a separator or another backslash
    #[arg(long)]
    backslashes: bool,
    /// In TSV and CSV, keep the apostrophe that export puts before a formula
    #[arg(long)]
    verbatim: bool,
    /// The file's text encoding, such as windows-1252 [default: UTF-8, or UTF-16 if detected]
    #[arg(long, value_name = "NAME", value_parser = rows::encoding)]
    encoding: Option<&'static Encoding>,
    #[command(flatten)]
    redis: redis::Options,
    /// How many rows to store concurrently, at most; below the default, new keys are not sent in batches either
    #[arg(long, default_value_t = CONCURRENCY, value_parser = clap::value_parser!(u16).range(1..=1024))]
    concurrency: u16,
    /// Print the totals as JSON, and no progress
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Import {
    pub fn run(self) -> Result<(), Failure> {
        let address = self.file.to_str().filter(|text| Address::is_redis_url(text));
        if address.is_none() && paths::is_url(&self.file) {
            return Err(Failure::usage(
                "this is not a Redis URL, and files must be local: download the file first, or pipe it into `gramme import -`",
            ));
        }
        if address.is_none()
            && self.format.or_else(|| Format::infer(&self.file)).is_none()
            && redis::dump::is_dump(&self.file)
        {
            return self.copy_dump();
        }
        if let Some(address) = address {
            return self.copy_server(address);
        }
        if self.file.to_str().is_some_and(Address::lacks_scheme) && !self.file.exists() {
            return Err(Failure::usage("there is no such file: for a Redis server, write redis://HOST:PORT"));
        }
        self.redis.refuse_for_rows()?;
        if self.bucket.is_empty() {
            return Err(Failure::usage("--bucket is missing: name the bucket for the rows"));
        }
        gramme_core::id::check_bucket(&self.bucket).map_err(|error| Failure::usage(error.to_string()))?;
        // Only entries need no key column, and the reader of JSON lines recognizes them.
        let without_extension = self.key.is_none().then_some(Format::Jsonl);
        let Some(format) = self.format.or_else(|| Format::infer(&self.file)).or(without_extension) else {
            return Err(Failure::usage(
                "cannot infer the format from the file name: add --format tsv, csv, jsonl or entries",
            ));
        };
        reject_duplicate_columns(&self.columns)?;
        let input = Input::open(&self.file)?;
        let (bytes, bytes_read) = (input.bytes, input.bytes_read.clone());
        let reader = self.reader(input, format)?;
        let has_collections = bytes.is_some() && self.prescan(format)?;
        self.nodes.clone().with_spread_client(|client| async move {
            clock::follow_cluster(&client).await;
            let mut target = Target::open(&client, &self.bucket, reader.has_keys()).await?;
            if reader.is_from_lww() {
                target.prefer_lww().await?;
            }
            if has_collections {
                target.allow_collections().await.map_err(|reason| self.refusal(&reason))?;
            }
            let mut progress = Progress::begin(bytes, self.json);
            let mut totals = Totals::default();
            // The rows of a pipe would wait for their batch to fill.
            let allows_batches = bytes.is_some() && self.concurrency >= CONCURRENCY;
            let batch = NewKeys::new(&client, &self.bucket, allows_batches).await;
            let result = self.store(target, reader, batch, &bytes_read, &mut totals, &mut progress).await;
            totals.report(&self.bucket, progress.end(), self.json)?;
            match result {
                Err(reason) => Err(Failure::failed(self.with_file_name(&reason))),
                Ok(()) => totals.exit_status(),
            }
        })
    }

    fn reject_row_flags(&self) -> Result<(), Failure> {
        if !self.bucket.is_empty() || self.key.is_some() || self.format.is_some() {
            return Err(Failure::usage(
                "Redis keys keep their names, and go into the bucket of their database: leave out --bucket, --key and --format",
            ));
        }
        Ok(())
    }

    fn copy_dump(&self) -> Result<(), Failure> {
        self.reject_row_flags()?;
        self.nodes.with_spread_client(async |client| {
            clock::follow_cluster(&client).await;
            redis::dump::import(&client, &self.file, &self.redis, self.json).await
        })
    }

    fn copy_server(&self, address: &str) -> Result<(), Failure> {
        self.reject_row_flags()?;
        let address = Address::parse(address)?;
        self.nodes.with_spread_client(async |client| {
            clock::follow_cluster(&client).await;
            redis::live::import(&client, &address, &self.redis, self.json).await
        })
    }

    fn reader(&self, input: Input, format: Format) -> Result<Reader<Input>, Failure> {
        let options = Options {
            encoding: self.encoding,
            separator: self.separator,
            backslashes: self.backslashes,
            verbatim: self.verbatim,
            columns: self.columns.clone(),
            rows: self.rows.clone(),
        };
        let reader =
            Reader::new(input, format, &options, self.key.as_deref()).map_err(|reason| match self.key {
                Some(_) => Failure::failed(self.with_file_name(&reason)),
                None => Failure::usage(self.with_file_name(&reason)),
            })?;
        match &self.key {
            Some(key) if reader.has_keys() && key != "key" => Err(Failure::usage(self.with_file_name(
                "it holds entries, as `gramme export` writes them, which have keys of their own: leave --key out",
            ))),
            _ => Ok(reader),
        }
    }

    /// Parses the whole file before anything is stored, to reject a file that cannot be split into rows. Returns whether it contains
    /// collections.
    fn prescan(&self, format: Format) -> Result<bool, Failure> {
        let input = Input::open(&self.file)?;
        let (bytes, bytes_read) = (input.bytes, input.bytes_read.clone());
        let mut reader = self.reader(input, format)?;
        let mut progress = Progress::begin(bytes, self.json);
        if !self.json && bytes.is_some_and(|bytes| bytes > LARGE_FILE_BYTES) {
            progress.remark("reading the whole file before anything is stored");
        }
        let (mut rows, mut has_collections) = (0, false);
        let error = loop {
            match reader.next() {
                Ok(Some(Err(bad))) if bad.reason.starts_with(rows::NOT_JSON) => {
                    break Some(format!("line {}: {}", bad.line, bad.reason));
                }
                Ok(Some(row)) => {
                    rows += 1;
                    has_collections |= row.is_ok_and(|row| row.values.iter().any(RowValue::is_collection));
                }
                Ok(None) => break None,
                Err(reason) => break Some(reason),
            }
            progress.at(rows, bytes_read.get());
        };
        progress.end();
        error.map_or(Ok(has_collections), |reason| Err(self.refusal(&reason)))
    }

    fn refusal(&self, reason: &str) -> Failure {
        Failure::failed(format!("{}; nothing was stored", self.with_file_name(reason)))
    }

    /// Stores the rows of the file. Returns an error if it had to stop before the end.
    async fn store<R: BufRead>(
        &self,
        mut target: Target<'_>,
        mut reader: Reader<R>,
        mut batch: NewKeys<'_>,
        bytes_read: &Cell<u64>,
        totals: &mut Totals,
        progress: &mut Progress,
    ) -> Result<(), String> {
        let mut in_flight = InFlight::new(self.concurrency.into());
        let (mut seen, mut result, mut has_ended) = (KeySet::default(), Ok(()), false);
        while !has_ended {
            let mut next = reader.next();
            if let Ok(Some(Ok(row))) = &next
                && row.values.iter().any(RowValue::is_collection)
            {
                next = target.allow_collections().await.and(next);
            }
            match next {
                Ok(Some(row)) => {
                    totals.rows += 1;
                    progress.at(totals.rows, bytes_read.get());
                    match row {
                        Ok(row) => {
                            let is_first = seen.insert(&row.key);
                            totals.repeated += u64::from(!is_first);
                            batch.add(row, is_first);
                        }
                        Err(bad) => totals.add_invalid(&bad),
                    }
                }
                Ok(None) => has_ended = true,
                Err(reason) => {
                    (has_ended, result) = (true, Err(format!("{reason}; the rows above are stored")))
                }
            }
            if has_ended || batch.is_due() {
                let rows = batch.send(totals).await;
                if let Err(reason) = in_flight.start_all(target.client, &self.bucket, rows, totals).await {
                    (has_ended, result) = (true, Err(reason));
                }
            }
        }
        while in_flight.join_next(totals).await {}
        totals.remarks = reader.remarks();
        if totals.rows == 0 && result.is_ok() {
            totals.remarks.push("it has no rows".to_string());
        }
        result
    }

    fn with_file_name(&self, reason: &str) -> String {
        let name = if self.file == Path::new("-") { "stdin".into() } else { self.file.display().to_string() };
        format!("{name}: {reason}")
    }
}

/// The rows that are being stored.
struct InFlight {
    tasks: JoinSet<RowResult>,
    keys: BTreeSet<Vec<u8>>,
    bytes: usize,
    window: Window,
}

impl InFlight {
    fn new(rows_max: usize) -> InFlight {
        InFlight { tasks: JoinSet::new(), keys: BTreeSet::new(), bytes: 0, window: Window::new(rows_max) }
    }

    /// Starts storing these rows one by one. Fails if the import should stop.
    async fn start_all(
        &mut self,
        client: &Client,
        bucket: &str,
        rows: Vec<Row>,
        totals: &mut Totals,
    ) -> Result<(), String> {
        let mut rows = rows.into_iter();
        while let Some(row) = rows.next() {
            // A row must wait for an earlier row with the same key, or it would not see that row's write.
            while (self.tasks.len() >= self.window.rows(totals.failed_in_a_row)
                || self.bytes > IMPORT_BYTES_MAX
                || self.keys.contains(&row.key))
                && self.join_next(totals).await
            {}
            if totals.failed_in_a_row >= FAILURES_IN_A_ROW_MAX {
                totals.rows -= 1 + rows.len() as u64;
                return Err(format!(
                    "stopped after {FAILURES_IN_A_ROW_MAX} failures in a row; the rows from line {} on were not tried",
                    row.line
                ));
            }
            self.keys.insert(row.key.clone());
            self.bytes += row.bytes();
            self.tasks.spawn(store(client.clone(), bucket.to_owned(), row));
        }
        Ok(())
    }

    /// Waits for one row to succeed or fail. Returns false if none is in flight.
    async fn join_next(&mut self, totals: &mut Totals) -> bool {
        match self.tasks.join_next().await {
            None => return false,
            Some(Ok(result)) => {
                self.keys.remove(&result.key);
                self.bytes -= result.bytes;
                if let Ok(outcome) = &result.outcome {
                    self.window.adapt(outcome);
                }
                totals.add_result(result);
            }
            Some(Err(error)) => totals.fail(format!("a row was lost: {error}")),
        }
        true
    }
}

/// A set of keys, stored as 128-bit hashes. Each takes 16 bytes, and a collision is less likely than a disk failure.
#[derive(Default)]
struct KeySet {
    hashers: [RandomState; 2],
    hashes: HashSet<u128>,
}

impl KeySet {
    fn insert(&mut self, key: &[u8]) -> bool {
        self.hashes.insert(self.hash(key))
    }

    fn contains(&self, key: &[u8]) -> bool {
        self.hashes.contains(&self.hash(key))
    }

    fn hash(&self, key: &[u8]) -> u128 {
        let [high, low] = self.hashers.each_ref().map(|hasher| u128::from(hasher.hash_one(key)));
        high << 64 | low
    }
}

/// Rejects duplicate column names.
pub(crate) fn reject_duplicate_columns(columns: &[String]) -> Result<(), Failure> {
    match columns.iter().enumerate().find(|(index, name)| columns[..*index].contains(name)) {
        Some((_, duplicate)) => Err(Failure::usage(format!("--columns names {duplicate:?} twice"))),
        None => Ok(()),
    }
}

/// Parses `--separator`.
fn separator(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if byte.is_ascii() && !b"\"\r\n\\".contains(byte) => Ok(*byte),
        _ => Err("write one ASCII character, such as \";\", or tab".to_string()),
    }
}

const CONCURRENCY: u16 = 64;
/// For files larger than this, the user is told that the file is read twice.
const LARGE_FILE_BYTES: u64 = 16 << 20;
/// The import stops after this many consecutive failures, because the cluster is probably unreachable.
const FAILURES_IN_A_ROW_MAX: u64 = 100;
