//! The elements of one collection, with the writes that added them. Clones share structure, so a change never copies the whole collection.

mod codec;
mod run;
mod scan;
mod sums;
pub(super) mod ttl;

pub use codec::{read_versions, write_versions};
pub(super) use run::{Checkpoint, Run};
pub(super) use sums::{is_fold_of, subtract_removed};

use super::groups::{self, Assignment};
use super::removed::RemovedTotals;
use super::sorted::{Sorted, Summed};
use super::{Edit, EditOp, Kind, Retention};
use crate::counter::IncrementError;
use crate::hlc::Stamp;
use crate::id::Dot;
use crate::limits::{COLLECTION_BYTES_MAX, COLLECTION_ELEMENTS_MAX, COLLECTION_ROW_BYTES_MAX};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;
use scan::HashIndex;
use sums::{increment, visible_value};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// One write's version of an element.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    pub dot: Dot,
    /// When the value was set. An increment keeps the stamp of the value that it adds to.
    pub stamp: Stamp,
    /// Whether this is an increment, which readers add to the value with the same stamp.
    pub adds: bool,
    pub value: Bytes,
}

/// The versions of one element: at least one, ordered by stamp and dot. There are several if several nodes changed it concurrently, or
/// incremented it.
pub type Versions = Arc<[Version]>;

/// The versions of an element, with the sum of their checksums.
#[derive(Clone, Debug)]
struct Element {
    versions: Versions,
    checksum: u64,
}

impl Element {
    fn new(name: &[u8], versions: Versions) -> Element {
        let checksum = versions.iter().map(|version| checksum_of(name, version)).fold(0, u64::wrapping_add);
        Element { versions, checksum }
    }

    fn bytes(&self, name: &[u8]) -> u64 {
        self.versions
            .iter()
            .map(|version| (name.len() + run::text_of(version).len()) as u64 + VERSION_BYTES)
            .sum()
    }

    fn value(&self) -> Bytes {
        visible_value(ttl::split(&self.versions).1)
    }

    /// Like [`Element::value`], but applies the rules of streams for concurrent writes.
    fn value_in(&self, kind: Kind, name: &[u8]) -> Bytes {
        let resolved = if kind == Kind::Stream { groups::resolve(name, &self.versions) } else { None };
        resolved.unwrap_or_else(|| self.value())
    }
}

impl PartialEq for Element {
    fn eq(&self, other: &Element) -> bool {
        self.checksum == other.checksum
    }
}

impl Summed for Element {
    fn checksum(&self) -> u64 {
        self.checksum
    }
}

/// The elements of a collection by name. Two are equal if they have the same checksum.
#[derive(Clone, Debug)]
pub struct Elements {
    kind: Kind,
    by_name: Sorted<Bytes, Element>,
    /// The members of a sorted set by score. Empty for other kinds.
    by_score: Sorted<(Score, Bytes), ()>,
    /// The pending entries of a stream by group and consumer.
    by_consumer: Sorted<Assignment, ()>,
    /// The fields of a hash that have a TTL, by expiry time.
    by_expiry: Sorted<(u64, Bytes), ()>,
    /// The names of a large hash, set or sorted set, in scan order.
    by_hash: Option<HashIndex>,
    bytes: u64,
    checksum: u64,
    /// The number of elements, if this is only a summary.
    summary_len: Option<usize>,
}

impl PartialEq for Elements {
    fn eq(&self, other: &Elements) -> bool {
        (self.kind, self.len(), self.checksum) == (other.kind, other.len(), other.checksum)
    }
}

impl Eq for Elements {}

impl Elements {
    pub fn new(kind: Kind) -> Elements {
        let (by_name, by_score, by_consumer, by_expiry) = Default::default();
        let checksum = kind.letter().into();
        Elements {
            kind,
            by_name,
            by_score,
            by_consumer,
            by_expiry,
            by_hash: None,
            bytes: 0,
            checksum,
            summary_len: None,
        }
    }

    /// Returns the collection's summary: its kind, size and checksum. A summary's elements cannot be read or changed.
    pub fn summary(&self) -> Elements {
        let summary_len = Some(self.len());
        Elements { bytes: self.bytes, checksum: self.checksum, summary_len, ..Elements::new(self.kind) }
    }

    /// Whether this is only a summary, without the elements.
    pub fn is_summary(&self) -> bool {
        self.summary_len.is_some()
    }

    /// Whether homes store each element in its own row, and send each other only the summary.
    pub fn is_large(&self) -> bool {
        self.bytes > COLLECTION_ROW_BYTES_MAX
    }

    /// Returns an error if the collection exceeds a size limit.
    pub fn check_size(&self) -> Result<(), String> {
        match (self.len(), self.bytes) {
            (len, _) if len > COLLECTION_ELEMENTS_MAX => {
                Err(format!("a collection may have at most {COLLECTION_ELEMENTS_MAX} elements, not {len}"))
            }
            (_, bytes) if bytes > COLLECTION_BYTES_MAX => Err(format!(
                "a collection may have at most {COLLECTION_BYTES_MAX} bytes of names and values, not {bytes}"
            )),
            _ => Ok(()),
        }
    }

    /// Returns a collection with one unnamed element, for readers that only check for existence.
    pub(crate) fn placeholder(kind: Kind) -> Elements {
        let version =
            Version { dot: Dot::default(), stamp: Stamp::default(), adds: false, value: Bytes::new() };
        let mut elements = Elements::new(kind);
        elements.put(&Bytes::new(), Vec::from([version]));
        elements
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    pub fn len(&self) -> usize {
        self.summary_len.unwrap_or(self.by_name.len())
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the approximate encoded size, without checkpoints. It depends only on the elements, so all homes get the same number.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the sum of the checksums of all versions. A sum can be updated without reading the other elements.
    pub fn checksum(&self) -> u64 {
        self.checksum
    }

    /// Returns the sum of the checksums of the elements at these positions.
    pub(super) fn checksum_at(&self, positions: &Range<usize>) -> u64 {
        self.by_name.sum_before(positions.end).wrapping_sub(self.by_name.sum_before(positions.start))
    }

    /// Returns the checksum of one element; 0 if it is not there.
    pub(super) fn checksum_of(&self, name: &[u8]) -> u64 {
        self.by_name.get(name).map_or(0, |element| element.checksum)
    }

    pub fn contains(&self, name: &[u8]) -> bool {
        self.by_name.get(name).is_some()
    }

    /// Returns the value that readers see.
    pub fn get(&self, name: &[u8]) -> Option<Bytes> {
        self.by_name.get(name).map(|element| element.value_in(self.kind, name))
    }

    /// Returns the element at a position in the order of names.
    pub fn at(&self, position: usize) -> Option<(Bytes, Bytes)> {
        self.by_name.at(position).map(|(name, element)| (name.clone(), element.value_in(self.kind, name)))
    }

    /// Returns how many elements have lower names.
    pub fn position(&self, name: &[u8]) -> usize {
        self.by_name.position(name)
    }

    /// Returns all elements in the order of names.
    pub fn iter(&self) -> impl Iterator<Item = (&Bytes, Bytes)> {
        self.iter_from(0)
    }

    /// Returns the elements from a position on, in the order of names.
    pub fn iter_from(&self, position: usize) -> impl Iterator<Item = (&Bytes, Bytes)> {
        self.by_name.iter_from(position).map(|(name, element)| (name, element.value_in(self.kind, name)))
    }

    pub fn names(&self) -> impl Iterator<Item = &Bytes> {
        self.by_name.iter().map(|(name, _)| name)
    }

    /// Returns the member of a sorted set at a position in the order of scores.
    pub fn ranked(&self, rank: usize) -> Option<(f64, &Bytes)> {
        self.by_score.at(rank).map(|((score, name), ())| (score.number(), name))
    }

    /// Returns the score of a member of a sorted set.
    pub fn score(&self, name: &[u8]) -> Option<f64> {
        self.get(name).map(|text| Score::read(&text).number())
    }

    /// Returns the position of a member of a sorted set in the order of scores.
    pub fn rank(&self, name: &[u8]) -> Option<usize> {
        let score = Score::read(&self.get(name)?);
        Some(self.by_score.position(&(score, Bytes::copy_from_slice(name))))
    }

    /// Returns how many members of a sorted set have lower scores, and, if `or_equal`, also those with this score.
    pub fn below(&self, score: f64, or_equal: bool) -> usize {
        let Score(bits) = Score::new(score);
        self.by_score.position(&(Score(bits + i64::from(or_equal)), Bytes::new()))
    }

    pub(super) fn by_consumer(&self) -> &Sorted<Assignment, ()> {
        &self.by_consumer
    }

    pub fn versions(&self) -> impl Iterator<Item = (&Bytes, &Versions)> {
        self.versions_from(0)
    }

    pub(super) fn versions_from(&self, position: usize) -> impl Iterator<Item = (&Bytes, &Versions)> {
        assert!(!self.is_summary(), "the elements of a summary are elsewhere");
        self.by_name.iter_from(position).map(|(name, element)| (name, &element.versions))
    }

    pub(super) fn versions_of(&self, name: &[u8]) -> &[Version] {
        self.by_name.get(name).map_or(&[], |element| &element.versions)
    }

    /// Sets an element's versions. An empty list removes the element.
    pub fn put(&mut self, name: &Bytes, mut versions: Vec<Version>) {
        assert!(!self.is_summary(), "the elements of a summary are elsewhere");
        versions.sort_unstable_by_key(|version| (version.stamp, !ttl::is_ttl(version), version.dot));
        let new = (!versions.is_empty()).then(|| Element::new(name, versions.into()));
        let old = match new.clone() {
            Some(new) => self.by_name.insert(name.clone(), new),
            None => self.by_name.remove(name),
        };
        let measure = |element: &Option<Element>| {
            element.as_ref().map_or((0, 0), |element| (element.checksum, element.bytes(name)))
        };
        let (added, removed) = (measure(&new), measure(&old));
        self.checksum = self.checksum.wrapping_add(added.0).wrapping_sub(removed.0);
        self.bytes = self.bytes + added.1 - removed.1;
        match (&mut self.by_hash, &old, &new) {
            (Some(index), None, Some(_)) => index.insert(name),
            (Some(index), Some(_), None) => index.remove(name),
            _ => self.index_if_large(),
        }
        if self.kind == Kind::Sorted {
            let [new, old] = [new, old].map(|element| element.map(|element| Score::read(&element.value())));
            if new != old {
                old.map(|old| self.by_score.remove(&(old, name.clone())));
                new.map(|new| self.by_score.insert((new, name.clone()), ()));
            }
        } else if self.kind == Kind::Stream {
            let [new, old] =
                [new, old].map(|element| groups::assignment(name, || element.as_ref().map(Element::value)));
            old.map(|old| self.by_consumer.remove(&old));
            new.map(|new| self.by_consumer.insert(new, ()));
        } else if self.kind == Kind::Hash {
            let [new, old] = [new, old].map(|element| ttl::expires_ms(&element?.versions));
            if new != old {
                old.map(|old| self.by_expiry.remove(&(old, name.clone())));
                new.map(|new| self.by_expiry.insert((new, name.clone()), ()));
            }
        }
    }

    /// Applies an edit as the write with this dot, and keeps no checkpoints. `kept` is [`Retention::runs`].
    pub fn edit(
        &mut self,
        edit: &Edit,
        dot: Dot,
        stamp: Stamp,
        kept: Option<usize>,
    ) -> Result<(), IncrementError> {
        self.apply(
            edit,
            dot,
            stamp,
            (Retention { runs: kept, ..Retention::default() }, &RemovedTotals::default()),
        )
    }

    pub(super) fn apply(
        &mut self,
        edit: &Edit,
        dot: Dot,
        stamp: Stamp,
        kept: (Retention<'_>, &RemovedTotals),
    ) -> Result<(), IncrementError> {
        let versions = match &edit.to {
            EditOp::Remove => Vec::new(),
            EditOp::Value(value) => Vec::from([Version { dot, stamp, adds: false, value: value.clone() }]),
            EditOp::Sum(by) => {
                let (ttls, values) = ttl::split(self.versions_of(&edit.name));
                let mut versions = increment((&edit.name, values), *by, dot, kept)?;
                versions.extend_from_slice(ttls);
                versions
            }
            EditOp::Expire(_) if self.kind != Kind::Hash => return Ok(()),
            EditOp::Expire(at_ms) => ttl::change(self.versions_of(&edit.name), *at_ms, dot, stamp),
        };
        self.put(&edit.name, versions);
        Ok(())
    }

    /// Returns each element whose versions differ from those in `other`, in name order, with its versions in `self` and in `other`. If one
    /// collection was derived from the other, the cost is proportional to the changes.
    pub fn differences<'e>(
        &'e self,
        other: &'e Elements,
    ) -> impl Iterator<Item = (&'e Bytes, &'e [Version], &'e [Version])> {
        assert!(!self.is_summary() && !other.is_summary(), "the elements of a summary are elsewhere");
        let versions = |element: Option<&'e Element>| element.map_or(&[][..], |element| &element.versions);
        let all = self.by_name.differences(&other.by_name);
        all.map(move |(name, here, there)| (name, versions(here), versions(there)))
    }

    /// Builds a collection from elements sorted by name.
    pub(super) fn from_sorted(kind: Kind, all: Vec<(Bytes, Versions)>) -> Elements {
        let mut elements = Elements::new(kind);
        let counted = |(name, versions): (Bytes, Versions)| {
            let element = Element::new(&name, versions);
            elements.checksum = elements.checksum.wrapping_add(element.checksum);
            elements.bytes += element.bytes(&name);
            (name, element)
        };
        let all: Vec<(Bytes, Element)> = all.into_iter().map(counted).collect();
        if kind == Kind::Sorted {
            let score_entry =
                |(name, element): &(Bytes, Element)| ((Score::read(&element.value()), name.clone()), ());
            let mut by_score: Vec<_> = all.iter().map(score_entry).collect();
            by_score.sort_unstable();
            elements.by_score = Sorted::from_sorted(by_score);
        } else if kind == Kind::Stream {
            let assigned =
                all.iter().filter_map(|(name, element)| groups::assignment(name, || Some(element.value())));
            let mut assignments: Vec<_> = assigned.map(|assignment| (assignment, ())).collect();
            assignments.sort_unstable();
            elements.by_consumer = Sorted::from_sorted(assignments);
        } else if kind == Kind::Hash {
            let expiry = |(name, element): &(Bytes, Element)| {
                Some(((ttl::expires_ms(&element.versions)?, name.clone()), ()))
            };
            let mut expiries: Vec<_> = all.iter().filter_map(expiry).collect();
            expiries.sort_unstable();
            elements.by_expiry = Sorted::from_sorted(expiries);
        }
        elements.by_name = Sorted::from_sorted(all);
        elements.index_if_large();
        elements
    }

    /// Returns a clone if the collection is of this kind, and otherwise an empty collection of this kind.
    pub(super) fn or_empty(&self, kind: Kind) -> Elements {
        if self.kind == kind { self.clone() } else { Elements::new(kind) }
    }
}

pub(super) fn checksum_of(name: &[u8], version: &Version) -> u64 {
    let mut head = [0; 25];
    head[..8].copy_from_slice(&version.dot.incarnation.0.to_le_bytes());
    head[8..16].copy_from_slice(&version.dot.n.to_le_bytes());
    head[16..24].copy_from_slice(&version.stamp.0.to_le_bytes());
    head[24] = version.adds.into();
    xxh3_64_with_seed(&version.value, xxh3_64_with_seed(name, xxh3_64_with_seed(&head, 0)))
}

/// A sorted set's score, encoded so that integer order matches numeric order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Score(i64);

impl Score {
    fn new(number: f64) -> Score {
        // 0 and -0 are the same score.
        let bits = (number + 0.0).to_bits() as i64;
        Score(if bits < 0 { !bits ^ i64::MIN } else { bits })
    }

    fn number(self) -> f64 {
        f64::from_bits(if self.0 < 0 { !(self.0 ^ i64::MIN) } else { self.0 } as u64)
    }

    /// Parses a member's value as a score. Gramme writes only numbers there; anything else counts as 0.
    fn read(text: &[u8]) -> Score {
        let number = core::str::from_utf8(text).ok().and_then(|text| text.parse::<f64>().ok());
        Score::new(number.filter(|number| !number.is_nan()).unwrap_or_default())
    }
}

/// The approximate size of a version, excluding its name and value.
const VERSION_BYTES: u64 = 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_in_the_order_of_numbers() {
        let numbers =
            [f64::NEG_INFINITY, -1e300, -2.5, -1.0, -1e-300, 0.0, 1e-300, 1.0, 2.5, 1e300, f64::INFINITY];
        assert!(numbers.windows(2).all(|pair| Score::new(pair[0]) < Score::new(pair[1])));
        assert!(numbers.iter().all(|&number| Score::new(number).number() == number));
        assert_eq!(Score::new(-0.0), Score::new(0.0));
    }
}
