//! The encoding of elements, summaries and versions. Byte tables: `docs/format/record.md#collections`.

use super::{Elements, Kind, Version, Versions};
use crate::codec::{BadBytes, Reader, Writer};
use crate::hlc::Stamp;
use crate::id::{Dot, Incarnation};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;

impl Elements {
    pub(crate) fn write_summary(&self, w: &mut Writer) {
        w.u8(self.kind.letter());
        w.varint(self.len() as u64);
        w.varint(self.bytes);
    }

    /// Reads [`Elements::write_summary`] back. The checksum is stored in the sibling.
    pub(crate) fn read_summary(bytes: &[u8], checksum: u64) -> Result<Elements, BadBytes> {
        let mut r = Reader::new(bytes);
        let (kind, len, bytes) = (Kind::from_letter(r.u8()?)?, r.count(usize::MAX)?, r.varint()?);
        r.end()?;
        if len == 0 || bytes > u32::MAX.into() {
            return Err(BadBytes::Malformed);
        }
        Ok(Elements { bytes, checksum, summary_len: Some(len), ..Elements::new(kind) })
    }

    /// Appends all elements.
    pub(crate) fn write(&self, w: &mut Writer) {
        w.u8(self.kind.letter());
        let writes = || self.versions().flat_map(|(_, versions)| versions.iter());
        let incarnations: BTreeSet<Incarnation> = writes().map(|version| version.dot.incarnation).collect();
        let incarnations: Vec<Incarnation> = incarnations.into_iter().collect();
        w.varint(incarnations.len() as u64);
        incarnations.iter().for_each(|incarnation| w.u64(incarnation.0));
        let mut table: BTreeMap<(Dot, Stamp), u64> =
            writes().map(|version| ((version.dot, version.stamp), 0)).collect();
        w.varint(table.len() as u64);
        let mut before = (0, 0);
        for (at, ((dot, stamp), number)) in table.iter_mut().enumerate() {
            let index = incarnations.partition_point(|incarnation| *incarnation < dot.incarnation) as u64;
            if index != before.0 {
                before = (index, 0);
            }
            w.varint(index);
            w.varint(dot.n - before.1);
            w.u64(stamp.0);
            (before.1, *number) = (dot.n, at as u64);
        }
        w.varint(self.len() as u64);
        for (name, versions) in self.versions() {
            w.slice(name);
            for (at, version) in versions.iter().enumerate() {
                let number = table.get(&(version.dot, version.stamp)).copied().unwrap_or_default();
                let is_last = at + 1 == versions.len();
                w.varint(number << 2 | u64::from(!is_last) << 1 | u64::from(version.adds));
                if self.kind != Kind::Set {
                    w.slice(&version.value);
                }
            }
        }
    }

    /// Reads [`Elements::write`] back. Names and values are slices of `buffer`.
    pub(crate) fn read(buffer: &Bytes) -> Result<Elements, BadBytes> {
        let r = &mut Reader::new(buffer);
        let kind = Kind::from_letter(r.u8()?)?;
        let count = r.count_of(8)?;
        let incarnations = r.list(count, |r| r.u64().map(Incarnation))?;
        let count = r.count_of(10)?;
        let mut before = (0, 0_u64);
        let writes = r.list(count, |r| {
            let (index, gap) = (r.varint()?, r.varint()?);
            let n = if index == before.0 { before.1.checked_add(gap) } else { Some(gap) };
            before = (index, n.ok_or(BadBytes::Malformed)?);
            let incarnation = usize::try_from(index).ok().and_then(|index| incarnations.get(index));
            Ok((Dot::new(*incarnation.ok_or(BadBytes::Malformed)?, before.1), Stamp(r.u64()?)))
        })?;
        let count = r.count_of(2)?;
        let mut all: Vec<(Bytes, Versions)> = Vec::with_capacity(count);
        let mut versions = Vec::new();
        for _ in 0..count {
            let name = r.bytes_of(buffer)?;
            loop {
                let tag = r.varint()?;
                let write = usize::try_from(tag >> 2).ok().and_then(|number| writes.get(number));
                let (dot, stamp) = *write.ok_or(BadBytes::Malformed)?;
                let value = if kind == Kind::Set { Bytes::new() } else { r.bytes_of(buffer)? };
                versions.push(Version { dot, stamp, adds: tag & 1 != 0, value });
                if tag & 2 == 0 {
                    break;
                }
            }
            if !is_sorted(&versions) || all.last().is_some_and(|(before, _)| *before >= name) {
                return Err(BadBytes::Malformed);
            }
            all.push((name, versions.drain(..).collect()));
        }
        r.end()?;
        if all.is_empty() { Err(BadBytes::Malformed) } else { Ok(Elements::from_sorted(kind, all)) }
    }
}

/// Appends the versions of one element, which may be none.
pub fn write_versions(w: &mut Writer, versions: &[Version]) {
    w.varint(versions.len() as u64);
    for version in versions {
        w.u64(version.dot.incarnation.0);
        w.varint(version.dot.n);
        w.u64(version.stamp.0);
        w.u8(version.adds.into());
        w.slice(&version.value);
    }
}

/// Reads [`write_versions`] back. The values are copies, since a slice would keep a whole page or message alive.
pub fn read_versions(r: &mut Reader<'_>) -> Result<Vec<Version>, BadBytes> {
    let count = r.count_of(19)?;
    let versions = r.list(count, |r| {
        let dot = Dot::new(Incarnation(r.u64()?), r.varint()?);
        let (stamp, adds) = (Stamp(r.u64()?), r.flag()?);
        Ok(Version { dot, stamp, adds, value: Bytes::copy_from_slice(r.slice()?) })
    })?;
    if is_sorted(&versions) { Ok(versions) } else { Err(BadBytes::Malformed) }
}

fn is_sorted(versions: &[Version]) -> bool {
    versions.windows(2).all(|pair| (pair[0].stamp, pair[0].dot) < (pair[1].stamp, pair[1].dot))
}
