//! The keys that a restore may change, and the check that the saved state has all that the user has named.

use super::state::{KeySet, SavedState};
use clap::Args;
use gramme_cli::failure::Failure;
use gramme_cli::keys::{Notation, readable};
use gramme_core::codec::reread_record;
use gramme_core::id::check_bucket;
use gramme_core::{Content, Key};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::Read;
use std::path::PathBuf;

#[derive(Args)]
pub(super) struct SelectionFlags {
    /// Only this bucket; repeat it for more [default: all]
    #[arg(long, value_name = "NAME")]
    bucket: Vec<String>,
    /// Only keys with this prefix
    #[arg(long, value_name = "PREFIX", requires = "bucket")]
    prefix: Option<OsString>,
    /// Only this key; repeat it for more
    #[arg(long, requires = "bucket", conflicts_with = "prefix")]
    key: Vec<OsString>,
    /// Only the keys in this file, one per line
    #[arg(long, value_name = "FILE", requires = "bucket", conflicts_with = "prefix")]
    keys_from: Option<PathBuf>,
    #[command(flatten)]
    notation: Notation,
    /// Write the keys of one --bucket into this bucket instead; implies --overwrite, unless with --anew
    #[arg(long, value_name = "BUCKET", requires = "bucket")]
    pub(super) into: Option<String>,
}

pub(super) struct Selection {
    /// Empty for all.
    pub(super) buckets: BTreeSet<String>,
    /// What all selected keys begin with.
    pub(super) prefix: Vec<u8>,
    /// Empty for all with the prefix.
    keys: BTreeSet<Vec<u8>>,
    pub(super) into: Option<String>,
}

/// Which of the names in a selection some states have values for.
pub(super) struct Found<'s> {
    selection: &'s Selection,
    /// Also those that are not selected.
    buckets: BTreeSet<String>,
    keys: KeySet,
    has_key: bool,
}

impl SelectionFlags {
    pub(super) fn read(&self) -> Result<Selection, Failure> {
        let buckets = BTreeSet::from_iter(self.bucket.iter().cloned());
        if let Some(into) = &self.into {
            check_bucket(into).map_err(|bad| Failure::usage(format!("--into {into:?}: {bad}")))?;
            if buckets.len() > 1 {
                return Err(Failure::usage("--into takes the keys of one bucket: give --bucket only once"));
            }
        }
        let listed = self.keys_from.as_ref().map(read_lines).transpose()?.unwrap_or_default();
        let keys = BTreeSet::from_iter(self.key.iter().chain(&listed).map(|key| self.notation.decode(key)));
        let prefix = match keys.first().zip(keys.last()) {
            Some((first, last)) => {
                first.iter().zip(last).take_while(|(a, b)| a == b).map(|(byte, _)| *byte).collect()
            }
            None => self.prefix.as_ref().map(|prefix| self.notation.decode(prefix)).unwrap_or_default(),
        };
        Ok(Selection { buckets, prefix, keys, into: self.into.clone() })
    }
}

fn read_lines(path: &PathBuf) -> Result<Vec<OsString>, Failure> {
    let mut bytes = Vec::new();
    let read =
        std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|e| Failure::io("cannot read", path, &e))? as u64 > FILE_BYTES_MAX {
        return Err(Failure::usage(format!("{} has more than 256 MiB: split it", path.display())));
    }
    let text = gramme_api::text_file::decode(&bytes);
    if text.contains(char::REPLACEMENT_CHARACTER) {
        return Err(Failure::usage(format!(
            "{} is not UTF-8: save it as that, or use --percent",
            path.display()
        )));
    }
    let lines = Vec::from_iter(text.lines().filter(|line| !line.is_empty()).map(OsString::from));
    if lines.is_empty() { Err(Failure::usage(format!("{} has no keys", path.display()))) } else { Ok(lines) }
}

impl Selection {
    pub(super) fn is_everything(&self) -> bool {
        self.buckets.is_empty()
    }

    pub(super) fn has_bucket(&self, name: &str) -> bool {
        self.is_everything() || self.buckets.contains(name)
    }

    pub(super) fn has_key(&self, key: &[u8]) -> bool {
        key.starts_with(&self.prefix) && (self.keys.is_empty() || self.keys.contains(key))
    }

    /// Returns the key that a saved one is restored to, if it is selected.
    pub(super) fn destination(&self, key: Key) -> Option<Key> {
        match &self.into {
            _ if !self.has_bucket(key.bucket()) || !self.has_key(key.key()) => None,
            Some(into) => Some(Key::new(into, key.key()).expect("the bucket's name and the key are valid")),
            None => Some(key),
        }
    }
}

impl<'s> Found<'s> {
    /// A bucket with settings counts as found, although it may have been empty.
    pub(super) fn new(selection: &'s Selection, state: &SavedState) -> Found<'s> {
        let names = state.backup.manifest.buckets.iter().map(super::settings::name_of);
        Found {
            selection,
            buckets: names.map(str::to_owned).collect(),
            keys: KeySet::default(),
            has_key: false,
        }
    }

    /// A tombstone does not count, since it depends on chance whether a backup still has it.
    pub(super) fn add(&mut self, key: &Key, record: &bytes::Bytes) {
        let selection = self.selection;
        let is_selected = selection.has_bucket(key.bucket()) && selection.has_key(key.key());
        let is_news = !self.buckets.contains(key.bucket())
            || is_selected && (!self.has_key || !selection.keys.is_empty());
        if is_news
            && reread_record(record).siblings().iter().any(|sibling| sibling.content != Content::Tombstone)
        {
            self.buckets.insert(key.bucket().to_owned());
            self.has_key |= is_selected;
            if is_selected && !selection.keys.is_empty() {
                self.keys.insert(key.key());
            }
        }
    }

    pub(super) fn has_all(&self) -> bool {
        let selection = self.selection;
        (self.has_key || selection.prefix.is_empty())
            && self.keys.len() == selection.keys.len()
            && selection.buckets.is_subset(&self.buckets)
    }

    /// Fails with the first name that `source` lacks.
    pub(super) fn check(&self, source: &str) -> Result<(), Failure> {
        let Selection { buckets, prefix, keys, .. } = self.selection;
        let list =
            |names: &BTreeSet<String>| Vec::from_iter(names.iter().take(NAMES_MAX).cloned()).join(", ");
        let mut missing = keys.iter().filter(|key| !self.keys.contains(key));
        let what = match (buckets.difference(&self.buckets).next(), missing.next()) {
            _ if self.has_all() => return Ok(()),
            (Some(bucket), _) if self.buckets.is_empty() => format!("bucket {bucket}, nor any other"),
            (Some(bucket), _) => format!("bucket {bucket}, but others such as {}", list(&self.buckets)),
            (_, Some(key)) => match missing.count() {
                0 => format!("key {} in {}", readable(key), list(buckets)),
                more => format!("key {} in {}, nor {more} more of those named", readable(key), list(buckets)),
            },
            _ => format!("keys with the prefix {} in {}", readable(prefix), list(buckets)),
        };
        Err(Failure::missing(format!("{source} has no {what}: nothing was changed")))
    }
}

const FILE_BYTES_MAX: u64 = 256 << 20;
const NAMES_MAX: usize = 10;
