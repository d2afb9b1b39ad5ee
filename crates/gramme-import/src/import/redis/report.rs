//! The report of a Redis import: what happened to the source's keys, and which keys still differ between the two sides.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::ValueEnum;
use gramme_cli::failure::Failure;
use gramme_cli::keys::readable;
use gramme_cli::output::{counted, grouped, print_json, print_text, remark};
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use indexmap::IndexMap;
use serde_json::{Value as Json, json};
use std::fmt;

/// A key as Redis clients know it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct KeyName {
    pub(super) database: usize,
    pub(super) key: Bytes,
}

impl KeyName {
    fn json(&self) -> Json {
        let bucket = BUCKETS_OF_DATABASES.get(self.database);
        match std::str::from_utf8(&self.key) {
            Ok(key) => json!({ "bucket": bucket, "key": key }),
            Err(_) => json!({ "bucket": bucket, "key_base64": STANDARD.encode(&self.key) }),
        }
    }
}

impl fmt::Display for KeyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = if self.key.is_empty() { "\"\"".to_owned() } else { readable(&self.key) };
        match text.char_indices().nth(SHOWN_CHARS_MAX) {
            Some((end, _)) => write!(f, "{}...", &text[..end])?,
            None => f.write_str(&text)?,
        }
        if self.database == 0 { Ok(()) } else { write!(f, " (database {})", self.database) }
    }
}

/// A difference that the user may accept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Difference {
    /// Keys that were written in Gramme, and differ from the source
    Kept,
    /// Keys that exist only in Gramme
    Extra,
    /// Keys in Gramme whose database is empty at the source
    Emptied,
    /// Has no effect, since the TTLs of fields are always imported
    FieldTtls,
    /// Streams that were imported without their consumer groups
    Groups,
}

impl Difference {
    /// Returns the value for `--accept`, and the names of the JSON fields for the count and the keys.
    fn names(self) -> [&'static str; 3] {
        match self {
            Difference::Kept => ["kept", "kept", "kept_keys"],
            Difference::Extra => ["extra", "extra", "extra_keys"],
            Difference::Emptied => ["emptied", "emptied", "emptied_keys"],
            Difference::FieldTtls => ["field-ttls", "field_ttls", "field_ttls_keys"],
            Difference::Groups => ["groups", "groups", "groups_keys"],
        }
    }

    fn describe(self, count: u64) -> String {
        let (one, many, rest) = match self {
            Difference::Kept => ("key differs and was", "keys differ and were", "not overwritten"),
            Difference::Extra => ("key exists", "keys exist", "only here"),
            Difference::Emptied => {
                ("key stays", "keys stay", "here in a database that is empty at the source")
            }
            Difference::FieldTtls => {
                ("hash has", "hashes have", "fields that expire at the source but not here")
            }
            Difference::Groups => ("stream has", "streams have", "consumer groups that were not imported"),
        };
        format!("{} {rest}", counted(count, one, many))
    }

    fn advice(self) -> &'static str {
        match self {
            Difference::Kept => {
                "if they were written here, delete them here and import again; if they came from another address, name it with --from"
            }
            Difference::Extra => "delete them here; if they came from another address, name it with --from",
            Difference::Emptied => "if it was emptied on purpose, add --allow-empty to delete them",
            Difference::FieldTtls => "import them again",
            Difference::Groups => "groups need XINFO STREAM FULL at the source, or a dump of it",
        }
    }
}

/// A count, and the first few items counted.
struct Sample<T> {
    count: u64,
    first: Vec<T>,
}

impl<T> Default for Sample<T> {
    fn default() -> Sample<T> {
        Sample { count: 0, first: Vec::new() }
    }
}

impl<T: fmt::Display> Sample<T> {
    fn add(&mut self, item: T) {
        self.count += 1;
        if self.first.len() < LISTED_MAX {
            self.first.push(item);
        }
    }

    fn print(&self) {
        self.first.iter().take(PRINTED_MAX).for_each(|item| remark(&format!("  {item}")));
        if self.count > PRINTED_MAX as u64 {
            let (more, limit) = (grouped(self.count - PRINTED_MAX as u64), grouped(LISTED_MAX as u64));
            remark(&format!("  ... and {more} more; --json lists up to {limit}"));
        }
    }
}

#[derive(Default)]
pub(super) struct Report {
    pub(super) keys: u64,
    pub(super) imported: u64,
    pub(super) unchanged: u64,
    pub(super) deleted: u64,
    /// Why keys, databases or masters were skipped.
    failures: Sample<String>,
    /// The keys of each `Difference`.
    differences: [Sample<KeyName>; 5],
    /// Remarks by their topic.
    remarks: IndexMap<String, String>,
}

impl Report {
    pub(super) fn fail(&mut self, reason: String) {
        self.failures.add(reason);
    }

    pub(super) fn differs(&mut self, difference: Difference, name: &KeyName) {
        self.differences[difference as usize].add(name.clone());
    }

    /// Adds a remark, unless it is there already.
    pub(super) fn remark(&mut self, text: impl Into<String>) {
        let text = text.into();
        self.remarks.entry(text.clone()).or_insert(text);
    }

    /// Adds a remark, unless there is one on this topic.
    pub(super) fn remark_once(&mut self, topic: &str, text: String) {
        self.remarks.entry(topic.to_owned()).or_insert(text);
    }

    fn by_difference(&self) -> impl Iterator<Item = (Difference, &Sample<KeyName>)> {
        Difference::value_variants().iter().map(|kind| (*kind, &self.differences[*kind as usize]))
    }

    /// Prints the report. Fails if anything was skipped, or if there is a difference that is not `accepted`.
    pub(super) fn print(
        &self,
        source: &str,
        seconds: f64,
        accepted: &[Difference],
        is_json: bool,
    ) -> Result<(), Failure> {
        if is_json {
            print_json(&self.json(seconds))?;
        } else {
            self.print_text(source, seconds, accepted)?;
        }
        let unaccepted =
            self.by_difference().filter(|(kind, keys)| keys.count > 0 && !accepted.contains(kind));
        let (mut problems, kinds): (Vec<String>, Vec<&str>) =
            unaccepted.map(|(kind, keys)| (kind.describe(keys.count), kind.names()[0])).unzip();
        if self.failures.count > 0 {
            problems.insert(0, format!("{} left out", grouped(self.failures.count)));
        }
        if problems.is_empty() {
            return Ok(());
        }
        let flag = match &kinds[..] {
            [] => String::new(),
            kinds => format!("; to allow this, add --accept {}", kinds.join(",")),
        };
        Err(Failure::failed(format!("the two sides are not equal: {}{flag}", problems.join(", "))))
    }

    fn print_text(&self, source: &str, seconds: f64, accepted: &[Difference]) -> Result<(), Failure> {
        let keys = counted(self.keys, "key", "keys");
        let (imported, unchanged, deleted) =
            (grouped(self.imported), grouped(self.unchanged), grouped(self.deleted));
        print_text(&format!(
            "{keys} {source}: {imported} imported, {unchanged} unchanged, {deleted} deleted here, in {seconds:.1} s"
        ))?;
        if self.failures.count > 0 {
            remark("left out (remove the cause, or delete such keys at the source, and import again):");
            self.failures.print();
        }
        for (kind, keys) in self.by_difference().filter(|(_, keys)| keys.count > 0) {
            let advice = if accepted.contains(&kind) { "accepted" } else { kind.advice() };
            remark(&format!("{} ({advice}):", kind.describe(keys.count)));
            keys.print();
        }
        self.remarks.values().for_each(|text| remark(text));
        Ok(())
    }

    fn json(&self, seconds: f64) -> Json {
        let mut report = json!({
            "equal": self.failures.count == 0 && self.differences.iter().all(|keys| keys.count == 0),
            "keys": self.keys,
            "brought": self.imported,
            "same": self.unchanged,
            "deleted": self.deleted,
            "failed": self.failures.count,
            "reasons": self.failures.first,
            "remarks": self.remarks.values().collect::<Vec<_>>(),
            "seconds": seconds,
        });
        for (kind, keys) in self.by_difference() {
            let [_, count, list] = kind.names();
            report[count] = keys.count.into();
            report[list] = keys.first.iter().map(KeyName::json).collect();
        }
        report
    }
}

/// How many keys of each kind are listed in the text output, and in the JSON output.
const PRINTED_MAX: usize = 10;
const LISTED_MAX: usize = 100_000;
/// Longer keys are truncated in messages.
const SHOWN_CHARS_MAX: usize = 100;
