//! `gramme export`: writes all keys of a bucket. It streams them from one node, and fails over to another.
//!
//! The default format, `entries`, is lossless: it has each key with all its siblings, including their types, bytes, metadata and expiry.
//! The others hold less. Keys that do not fit are counted, reported and skipped, and the exit code says so.

mod destination;
mod redis;
mod report;
mod sink;
mod source;
mod to_server;

use crate::import::reject_duplicate_columns;
use crate::rows::{Format, Writer};
use clap::builder::PossibleValue;
use clap::{Args, ValueEnum};
use destination::Destination;
use gramme_api::settings::Bucket;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::keys::readable;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{counted, grouped};
use gramme_cli::progress::Progress;
use gramme_cli::snapshot::SnapshotFlags;
use gramme_client::{Client, Entry};
use gramme_rdb::FileWriter;
use sink::{Outcome, Sink};
use source::Source;
use std::ffi::OsString;
use std::io::{BufWriter, Write};
use std::path::PathBuf;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme export carts --out carts.jsonl               import restores all of it\n  gramme export packages --format tsv --out packages.tsv\n  gramme export packages --format jsonl | jq .name\n  gramme export packages --columns name,version --out packages.csv\n  gramme export default --out dump.rdb                redis-server loads it\n  gramme export default --to redis://10.0.0.9 --follow\n\nThe format entries keeps everything, and rdb all that Redis can hold. The others take JSON objects, hashes and sorted sets, without their keys and TTLs, and skip values that they cannot represent exactly.\n\nRows are in ring order. Only entries can hold a key with several siblings. The exit code is 3 if such a key was skipped, and 1 if anything else could not be written."
)]
pub struct Export {
    /// The bucket
    bucket: String,
    /// The output format [default: entries; tsv, csv or rdb if --out ends so; else jsonl with --columns]
    #[arg(long, ignore_case = true)]
    format: Option<FileFormat>,
    /// The output file, which only you can read, and which appears only once it is complete [default: stdout]
    #[arg(long, value_name = "FILE", value_parser = gramme_cli::paths::whole())]
    out: Option<PathBuf>,
    /// Only keys with this prefix
    #[arg(long, value_name = "TEXT")]
    prefix: Option<OsString>,
    /// Only these columns, in this order [default: all; in TSV and CSV those of the first row]
    #[arg(long, value_name = "A,B,C", value_delimiter = ',')]
    columns: Vec<String>,
    /// In TSV and CSV, do not put an apostrophe before fields that a spreadsheet would run as formulas
    #[arg(long)]
    verbatim: bool,
    /// Export the hidden values of a strict bucket, which `gramme status` reports, instead of its keys
    #[arg(long, conflicts_with_all = ["to", "snapshot"])]
    hidden: bool,
    /// Copy the keys to this Redis server instead of a file, and verify the copy. The bucket needs a change feed
    #[arg(long, value_name = "redis://HOST:PORT", conflicts_with_all = ["format", "out", "prefix", "columns", "verbatim", "snapshot"])]
    to: Option<String>,
    /// With --to, keep the server current until Ctrl-C, and verify the copy then
    #[arg(long, short, requires = "to")]
    follow: bool,
    /// With --to, continue from the position in this file, and save the new one there
    #[arg(long, value_name = "FILE", requires = "to", value_parser = gramme_cli::paths::whole())]
    cursor: Option<PathBuf>,
    /// With --to, delete all keys that the server's database has
    #[arg(long, requires = "to")]
    replace: bool,
    /// With --to or --format rdb, accept that Redis keeps no content types and metadata
    #[arg(long)]
    drop_metadata: bool,
    /// With --format rdb, accept streams on which Redis 8.8 and Valkey 9.1 crash, for a file that an earlier release will load
    #[arg(long)]
    older_redis: bool,
    #[command(flatten)]
    moment: SnapshotFlags,
    /// Print the totals as JSON on stderr, and no progress
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

/// The formats of [`Format`], which `import` reads as rows, and Redis's own.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FileFormat {
    Rows(Format),
    Rdb,
}

impl ValueEnum for FileFormat {
    fn value_variants<'a>() -> &'a [FileFormat] {
        use FileFormat::{Rdb, Rows};
        &[Rows(Format::Tsv), Rows(Format::Csv), Rows(Format::Jsonl), Rows(Format::Entries), Rdb]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        match self {
            FileFormat::Rows(format) => format.to_possible_value(),
            FileFormat::Rdb => Some(
                PossibleValue::new("rdb").help("A dump that redis-server loads, with all types and expiries"),
            ),
        }
    }
}

/// How many keys were read, written and skipped.
#[derive(Default)]
struct Totals {
    keys: u64,
    bytes: u64,
    written: u64,
    conflicts: u64,
    failed: u64,
    /// Rows that came from collections, whose type the file does not record.
    collections: u64,
    /// Whether no column has the keys of all rows.
    loses_keys: bool,
    /// Rows that lost their TTL or metadata, which the file cannot hold.
    lost_attributes: u64,
    /// The first of those keys.
    bare_keys: Vec<String>,
    /// Hashes with TTLs on their fields, which need Redis 7.4.
    field_ttls: u64,
    /// The first of those keys.
    field_ttl_keys: Vec<String>,
    /// The first streams that releases of Redis encode differently.
    disputed_keys: Vec<String>,
    /// Fields that were prefixed with an apostrophe because they look like formulas.
    formulas: u64,
    reasons: Vec<String>,
    /// Requested columns that no row has.
    missing_columns: Vec<String>,
    snapshot_ms: Option<u64>,
}

impl Export {
    pub fn run(self) -> Result<(), Failure> {
        self.check()?;
        self.nodes.clone().with_client(|client| async move {
            match &self.to {
                Some(server) => to_server::run(&self, &client, server).await,
                None => self.export(&client).await,
            }
        })
    }

    fn check(&self) -> Result<(), Failure> {
        let name = if self.file_format() == FileFormat::Rdb { "rdb" } else { "entries" };
        if matches!(self.file_format(), FileFormat::Rdb | FileFormat::Rows(Format::Entries))
            && !self.columns.is_empty()
        {
            return Err(Failure::usage(format!(
                "--format {name} has no columns: leave out --columns, or use another --format"
            )));
        }
        reject_duplicate_columns(&self.columns)
    }

    fn file_format(&self) -> FileFormat {
        let from_extension = self.out.as_deref().and_then(|out| match out.extension() {
            Some(extension) if extension.eq_ignore_ascii_case("rdb") => Some(FileFormat::Rdb),
            // Entries are JSON lines too.
            _ => Format::from_extension(out).filter(|format| *format != Format::Jsonl).map(FileFormat::Rows),
        });
        let default = if self.columns.is_empty() { Format::Entries } else { Format::Jsonl };
        self.format.or(from_extension).unwrap_or(FileFormat::Rows(default))
    }

    fn is_for_redis(&self) -> bool {
        self.to.is_some() || self.file_format() == FileFormat::Rdb
    }

    async fn export(self, client: &Client) -> Result<(), Failure> {
        let is_lww = !self.hidden && parse::<Bucket>(&client.bucket(&self.bucket).await?)?.is_lww();
        let destination = Destination::open(self.out.as_deref())?;
        let mut sink = self.sink(Box::new(BufWriter::with_capacity(1 << 18, destination.writer()?)), is_lww);
        let mut progress = Progress::begin(None, self.json);
        let mut totals = Totals::default();
        let copied = self.copy(client, &mut sink, &mut totals, &mut progress).await;
        let elapsed = progress.end();
        (totals.formulas, totals.loses_keys) =
            (sink.formulas(), sink.loses_keys() && self.columns.is_empty());
        match copied.and_then(|()| Ok(sink.finish()?)) {
            Ok(missing_columns) => totals.missing_columns = missing_columns,
            Err(failure) => {
                if totals.written > 0 {
                    destination.abandon();
                }
                return Err(failure);
            }
        }
        let verdict = if self.is_for_redis() { self.check_equal(&totals) } else { self.check_rows(&totals) };
        self.report(&totals, elapsed, destination.end(verdict.is_ok())?.as_deref());
        verdict
    }

    fn sink(&self, output: Box<dyn Write>, is_lww: bool) -> Sink {
        match self.file_format() {
            FileFormat::Rdb => Sink::Rdb(FileWriter::new(output, redis::database_of(&self.bucket) as u64)),
            FileFormat::Rows(Format::Entries) => Sink::Entries(output, is_lww),
            FileFormat::Rows(format) => {
                Sink::Rows(Writer::new(output, format, self.columns.clone()).verbatim(self.verbatim))
            }
        }
    }

    async fn copy(
        &self,
        client: &Client,
        sink: &mut Sink,
        totals: &mut Totals,
        progress: &mut Progress,
    ) -> Result<(), Failure> {
        let mut source = Source::open(self, client).await?;
        let copied = async {
            while let Some(entry) = source.next(progress).await? {
                totals.keys += 1;
                totals.bytes += entry.line.len() as u64;
                progress.at(totals.keys, totals.bytes);
                totals.add(&entry, sink.write_entry(&entry)?);
            }
            Ok(())
        };
        let copied = copied.await;
        if let Some(snapshot) = source.snapshot {
            totals.snapshot_ms = Some(snapshot.time_ms);
            snapshot.close(client).await;
        }
        copied
    }
}

impl Totals {
    fn add(&mut self, entry: &Entry, outcome: Outcome) {
        match outcome {
            Outcome::Written { loses_attributes, loses_type, has_field_ttls, is_disputed } => {
                self.field_ttls += u64::from(has_field_ttls);
                for (names, applies) in [
                    (&mut self.bare_keys, loses_attributes),
                    (&mut self.field_ttl_keys, has_field_ttls),
                    (&mut self.disputed_keys, is_disputed),
                ] {
                    names.extend((applies && names.len() < REASONS_MAX).then(|| readable(&entry.key)));
                }
                self.written += 1;
                self.lost_attributes += u64::from(loses_attributes);
                self.collections += u64::from(loses_type);
            }
            Outcome::Siblings(count) => {
                self.conflicts += 1;
                self.add_reason(
                    entry,
                    &format!("it has {count} siblings: see them with `gramme get --siblings`"),
                );
            }
            Outcome::Refused(reason) => {
                self.failed += 1;
                self.add_reason(entry, &reason);
            }
        }
    }

    fn skipped(&self) -> u64 {
        self.conflicts + self.failed
    }

    fn add_reason(&mut self, entry: &Entry, reason: &str) {
        if self.reasons.len() < REASONS_MAX {
            self.reasons.push(format!("{}: {reason}", readable(&entry.key)));
        }
    }

    fn check_complete(&self) -> Result<(), Failure> {
        let of_all = format!("of {}", counted(self.keys, "key", "keys"));
        if self.failed > 0 {
            return Err(Failure::failed(format!(
                "{} {of_all} could not be written as rows: --format entries holds values of any kind",
                grouped(self.failed)
            )));
        }
        if self.conflicts > 0 {
            return Err(Failure::conflict(format!(
                "{} {of_all} had several siblings and were left out: resolve them, or use --format entries",
                grouped(self.conflicts)
            )));
        }
        Ok(())
    }
}

/// The maximum number of skipped keys that are listed with a reason.
const REASONS_MAX: usize = 10;
