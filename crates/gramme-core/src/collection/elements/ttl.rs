//! The TTLs of a hash's fields (`docs/protocol/data-types.md#ttls-of-fields`).
//!
//! A TTL is a version of its field, beside those that hold the value. It is marked as an increment whose text is empty, so rows, messages
//! and checksums treat it like any other (`docs/format/record.md#ttls-of-fields`).
//!
//! Invariant: a field's TTLs come before its other versions, and it has at least one of those.

use super::{Elements, Version};
use crate::clock::Clock;
use crate::codec::{Reader, Writer};
use crate::hlc::Stamp;
use crate::id::Dot;
use alloc::vec::Vec;
use bytes::Bytes;

/// One change of a field's TTL. The later change wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Ttl {
    changed: Stamp,
    dot: Dot,
    /// 0 after HPERSIST.
    expires_ms: u64,
}

impl Ttl {
    fn read(version: &Version) -> Option<Ttl> {
        let mut r = Reader::new(version.value.strip_prefix(&PREFIX)?);
        Some(Ttl { changed: Stamp(r.u64().ok()?), dot: version.dot, expires_ms: r.varint().ok()? })
    }

    fn to_version(self) -> Version {
        let mut w = Writer::with_capacity(20);
        w.raw(&PREFIX);
        w.u64(self.changed.0);
        w.varint(self.expires_ms);
        Version { dot: self.dot, stamp: Stamp(0), adds: true, value: w.into_stored() }
    }

    /// Returns the TTL that applies to a field. Setting the value clears all earlier ones.
    fn in_effect(versions: &[Version]) -> Option<Ttl> {
        let (ttls, values) = split(versions);
        let last = ttls.iter().filter_map(Ttl::read).max()?;
        (last.expires_ms > 0 && last.changed >= values.last()?.stamp).then_some(last)
    }
}

pub(super) fn is_ttl(version: &Version) -> bool {
    version.adds && version.value.first() == PREFIX.first()
}

/// Returns a field's TTLs, and the versions of its value.
pub(in crate::collection) fn split(versions: &[Version]) -> (&[Version], &[Version]) {
    versions.split_at(versions.iter().take_while(|version| is_ttl(version)).count())
}

pub(super) fn expires_ms(versions: &[Version]) -> Option<u64> {
    Ttl::in_effect(versions).map(|ttl| ttl.expires_ms)
}

/// Returns a field's versions after a change of its TTL. A missing field stays missing.
pub(super) fn change(versions: &[Version], expires_ms: u64, dot: Dot, stamp: Stamp) -> Vec<Version> {
    let (_, values) = split(versions);
    let ttl = values.last().map(|value| Ttl { changed: stamp.max(value.stamp), dot, expires_ms });
    ttl.map(Ttl::to_version).into_iter().chain(values.iter().cloned()).collect()
}

/// What one side of a merge knows of a field.
#[derive(Clone, Copy)]
pub(in crate::collection) struct Side<'s> {
    pub(in crate::collection) versions: &'s [Version],
    pub(in crate::collection) seen: &'s Clock,
    /// When the side last changed the hash.
    pub(in crate::collection) written_ms: u64,
}

impl Side<'_> {
    /// Whether this side has changed the TTL of a field that the other has removed, perhaps because its old TTL had ended.
    pub(in crate::collection) fn has_changed_ttl_unknown_to(self, other: Side<'_>) -> bool {
        other.versions.is_empty() && split(self.versions).0.iter().any(|ttl| !other.seen.covers(ttl.dot))
    }

    /// Whether the other side may have incremented the field after an expiry that only this side knows. Increments have no time of their
    /// own, so that of the other side's last write counts.
    pub(in crate::collection) fn has_expired_before(self, other: Side<'_>) -> bool {
        let Some(ttl) = Ttl::in_effect(self.versions) else { return false };
        let (other_ttls, other_values) = split(other.versions);
        !other.seen.covers(ttl.dot)
            && ttl.expires_ms <= other.written_ms
            && other_ttls.iter().filter_map(Ttl::read).all(|other| other < ttl)
            && other_values.iter().any(|version| version.adds && !self.seen.covers(version.dot))
    }
}

impl Elements {
    /// Returns when a field expires; `None` if it is missing or has no TTL.
    pub fn expires_ms(&self, name: &[u8]) -> Option<u64> {
        expires_ms(self.versions_of(name))
    }

    /// Returns the fields with a TTL and their expiry times, the earliest first.
    pub fn expiries(&self) -> impl Iterator<Item = (&Bytes, u64)> {
        self.by_expiry.iter().map(|((at_ms, name), ())| (name, *at_ms))
    }

    pub fn next_expiry_ms(&self) -> Option<u64> {
        self.by_expiry.at(0).map(|((at_ms, _), ())| *at_ms)
    }

    /// Returns the names of the fields that have expired.
    pub fn expired(&self, now_ms: u64) -> impl Iterator<Item = &Bytes> {
        self.expiries().take_while(move |(_, at_ms)| *at_ms <= now_ms).map(|(name, _)| name)
    }

    pub fn have_all_expired(&self, now_ms: u64) -> bool {
        let last = self.len().checked_sub(1).and_then(|last| self.by_expiry.at(last));
        last.is_some_and(|((at_ms, _), ())| *at_ms <= now_ms)
    }

    /// Returns the hash as readers see it; `None` if no field has expired.
    pub fn without_expired(&self, now_ms: u64) -> Option<Elements> {
        self.next_expiry_ms().filter(|&at_ms| at_ms <= now_ms)?;
        if self.have_all_expired(now_ms) {
            return Some(Elements::new(self.kind));
        }
        let mut rest = self.clone();
        self.expired(now_ms).for_each(|name| rest.put(name, Vec::new()));
        Some(rest)
    }
}

/// The end of the empty text, and the version of the format.
const PREFIX: [u8; 2] = [0, 1];
