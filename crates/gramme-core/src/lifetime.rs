//! When a key in an `lww` bucket was created and last written, and when its TTL last changed. With these times, siblings of any type agree
//! on one TTL (`docs/protocol/data-types.md#ttls`):
//!
//! - The later TTL change wins.
//! - An expiry removes nothing that was written after it. To a sibling with such a write, it is a concurrent DEL.
//!
//! A sibling's stamp cannot serve for this, because increments and TTL changes keep it. So the times are stored in the sibling's
//! metadata. A plain SET needs no entry, since all its times equal its stamp.

mod expired;
mod merge;

pub(crate) use expired::Expired;
pub(crate) use merge::{Aligned, merged_expiry};

use crate::codec::{BadBytes, Writer, seal, unseal};
use crate::counter::{self, Expiry};
use crate::hlc::Stamp;
use crate::record::{Content, Record, Sibling};
use crate::{collection, hyperloglog};

/// The times of one sibling, or of several merged ones.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lifetime {
    /// Since when the key has existed without a break, in milliseconds since 1970.
    pub(crate) created_ms: u64,
    /// When its content last changed.
    pub(crate) written_ms: u64,
    /// When a client last set or removed its TTL.
    pub(crate) ttl_changed: Stamp,
    /// When the value expires. It is stored as the sibling's TTL.
    pub(crate) expiry: Expiry,
    /// The expiry of the key's previous value, until all homes know of it.
    pub(crate) expired: Option<Expired>,
}

impl Lifetime {
    /// Returns `None` for the tombstone of a delete, which has no say in the TTL of what survives it.
    fn from_sibling(sibling: &Sibling) -> Option<Lifetime> {
        let stored = sibling.meta(NAME).and_then(|bytes| Lifetime::read(bytes).ok());
        let expiry = match sibling.content {
            Content::Tombstone => stored.as_ref()?.expired.as_ref()?.at_ms,
            _ => sibling.expires_ms().unwrap_or(0),
        };
        let lifetime = stored.unwrap_or_else(|| Lifetime::implied_by(sibling));
        // Even with a wrong clock, a value must not outlive its own expiry.
        let written_ms = lifetime.written_ms.min(expiry.wrapping_sub(1));
        Some(Lifetime { created_ms: lifetime.created_ms.min(written_ms), written_ms, expiry, ..lifetime })
    }

    /// Returns the times of a sibling without an entry: a plain SET, or a value in older formats. These count TTL changes instead of timing
    /// them, so their changes keep their order and precede all timed ones.
    pub(crate) fn implied_by(sibling: &Sibling) -> Lifetime {
        let rank = |version: u64| version.saturating_mul(2) | u64::from(sibling.ttl_ms > 0);
        let (created_ms, ttl_changed) = if collection::elements_of(sibling).is_some() {
            (0, Stamp(rank(collection::expiry::ttl_version(sibling))))
        } else if let Some(ms) = hyperloglog::siblings::ttl_changed_ms(sibling) {
            (0, Stamp::from_ms(ms))
        } else {
            let changes = counter::expiry::ttl_version(sibling).map_or(0, rank);
            (sibling.stamp.ms(), Stamp(sibling.stamp.0.saturating_add(changes)))
        };
        Lifetime { created_ms, written_ms: sibling.stamp.ms(), ttl_changed, ..Lifetime::default() }
    }

    /// Whether the value has expired by this time, or by the clock of a node that has replaced it with a tombstone.
    pub(crate) fn has_expired(&self, now_ms: u64) -> bool {
        (1..=self.expired.as_ref().map_or(now_ms, |expired| expired.at_ms.max(now_ms))).contains(&self.expiry)
    }

    /// Records a TTL change, which follows the last one even if the clock has gone back.
    pub(crate) fn change_ttl(&mut self, now: Stamp) {
        self.ttl_changed = now.max(Stamp(self.ttl_changed.0.saturating_add(1)));
    }

    fn read(bytes: &[u8]) -> Result<Lifetime, BadBytes> {
        let mut r = unseal(bytes, VERSION)?;
        let written_ms = r.varint()?;
        let (created_ms, ttl_changed) = (written_ms.saturating_sub(r.varint()?), Stamp(r.varint()?));
        let expired = if r.flag()? { Some(Expired::read(&mut r)?) } else { None };
        r.end()?;
        Ok(Lifetime { created_ms, written_ms, ttl_changed, expiry: 0, expired })
    }

    pub(crate) fn store_in(&self, sibling: &mut Sibling) {
        let mut w = Writer::with_capacity(32);
        w.u8(VERSION);
        w.varint(self.written_ms);
        w.varint(self.written_ms.saturating_sub(self.created_ms));
        w.varint(self.ttl_changed.0);
        w.u8(self.expired.is_some().into());
        if let Some(expired) = &self.expired {
            expired.write(&mut w, sibling.dot);
        }
        seal(&mut w, 0);
        sibling.set_meta(NAME, Some(w.into_bytes()));
    }
}

/// Since when a value's key has existed without a break, in milliseconds since 1970.
pub(crate) fn created_ms(sibling: &Sibling) -> u64 {
    Lifetime::from_sibling(sibling).map_or(sibling.stamp.ms(), |lifetime| lifetime.created_ms)
}

/// When a tombstone's value was deleted or has expired, in milliseconds since 1970.
pub(crate) fn ended_ms(tombstone: &Sibling) -> u64 {
    Lifetime::from_sibling(tombstone).map_or(0, |lifetime| lifetime.expiry).max(tombstone.stamp.ms())
}

/// When a client last changed a value or its TTL, in milliseconds since 1970.
pub(crate) fn changed_ms(sibling: &Sibling) -> u64 {
    let stored = sibling.meta(NAME).and_then(|bytes| Lifetime::read(bytes).ok());
    stored.map_or(0, |lifetime| lifetime.written_ms.max(lifetime.ttl_changed.ms())).max(sibling.stamp.ms())
}

/// Whether any sibling of the record stores its times.
pub(crate) fn is_stored_in(record: &Record) -> bool {
    record.siblings().iter().any(|sibling| sibling.meta(NAME).is_some())
}

pub(crate) fn remove_from(sibling: &mut Sibling) {
    sibling.set_meta(NAME, None);
}

/// The name of the metadata entry. It is invalid in HTTP, and clients never see it.
const NAME: &[u8] = b"\0ttl";
const VERSION: u8 = 1;
