//! Merges the siblings of a HyperLogLog in an `lww` bucket (`docs/protocol/data-types.md#hyperloglogs`).
//!
//! An *addition* (PFADD or PFMERGE) stores a *history* in its sibling's metadata. Every other write is a *replacement*: a SET or a DEL.
//! Readers get the union of the siblings that were written since the last replacement. So additions never hide each other, and between an
//! addition and a replacement the later one wins, as between two SETs.

use super::{HyperLogLog, Union, has_header};
use crate::clock::Clock;
use crate::codec::{BadBytes, Writer, seal, unseal};
use crate::counter::Expiry;
use crate::hlc::Stamp;
use crate::record::{Content, Record, Sibling};
use alloc::vec::Vec;
use bytes::Bytes;

#[derive(Clone, Copy, Debug, Default)]
struct History {
    /// The stamp of the last replacement that the sibling builds on.
    replaced: Stamp,
    /// When the TTL was last changed, in milliseconds since 1970.
    ttl_changed_ms: u64,
}

impl History {
    fn stored_in(sibling: &Sibling) -> History {
        let stored = sibling.meta(NAME).and_then(|bytes| History::read(bytes).ok());
        stored.unwrap_or(History { replaced: sibling.stamp, ttl_changed_ms: sibling.stamp.ms() })
    }

    fn read(bytes: &[u8]) -> Result<History, BadBytes> {
        let mut r = unseal(bytes, VERSION)?;
        let history = History { replaced: Stamp(r.u64()?), ttl_changed_ms: r.u64()? };
        r.end()?;
        Ok(history)
    }

    fn store_in(self, sibling: &mut Sibling) {
        let mut w = Writer::new();
        w.u8(VERSION);
        // Even with a wrong clock a sibling must not replace itself.
        w.u64(self.replaced.min(sibling.stamp).0);
        w.u64(self.ttl_changed_ms);
        seal(&mut w, 0);
        sibling.set_meta(NAME, Some(w.into_bytes()));
    }
}

/// The merged state of some siblings.
struct Merged<'r> {
    /// The siblings whose registers count.
    parts: Vec<&'r Sibling>,
    history: History,
    expiry: Expiry,
}

impl<'r> Merged<'r> {
    fn new(siblings: impl Iterator<Item = &'r Sibling> + Clone) -> Merged<'r> {
        let replaced =
            siblings.clone().map(|sibling| History::stored_in(sibling).replaced).max().unwrap_or_default();
        let mut parts: Vec<&Sibling> =
            siblings.filter(|sibling| sibling.stamp >= replaced && may_be_hyperloglog(sibling)).collect();
        // Parts that had expired before the last addition must not reappear in the recreated key.
        let last_ms = parts.iter().map(|part| part.stamp.ms()).max().unwrap_or(0);
        parts.retain(|part| !part.expired(last_ms));
        // An addition overwrites the replacement that it builds on. If both are present, EXPIRE or PERSIST must have rewritten the
        // replacement, so the replacement's TTL wins a tie.
        let precedence = |part: &Sibling| {
            (
                History::stored_in(part).ttl_changed_ms,
                !has_history(part),
                part.expires_ms().unwrap_or(u64::MAX),
            )
        };
        let (ttl_changed_ms, expiry) = (parts.iter().max_by_key(|part| precedence(part)))
            .map_or((0, 0), |part| (History::stored_in(part).ttl_changed_ms, part.expires_ms().unwrap_or(0)));
        Merged { parts, history: History { replaced, ttl_changed_ms }, expiry }
    }

    /// Returns `None` if readers can simply take the sibling that was written last.
    fn if_needed(record: &'r Record) -> Option<Merged<'r>> {
        if record.siblings().len() < 2 || !has_additions(record) {
            return None;
        }
        let last = record.last_written()?;
        let merged = Merged::new(record.siblings().iter());
        let is_needed = match has_history(last) {
            true => !merged.parts.is_empty(),
            false => may_be_hyperloglog(last) && merged.parts.iter().any(|part| has_history(part)),
        };
        is_needed.then_some(merged)
    }

    /// Returns the union of the parts. It leaves out corrupt ones, and is `None` if there are no others.
    fn value(&self) -> Option<Bytes> {
        let mut union = Union::default();
        let parts = self.parts.iter().filter_map(|part| HyperLogLog::parse(part.live_value(0)?));
        let mut valid: Vec<HyperLogLog> = parts.filter(|part| union.add(part).is_ok()).collect();
        let mut result = valid.pop()?;
        result.include(&union).ok()?;
        Some(result.into_bytes())
    }
}

fn has_history(sibling: &Sibling) -> bool {
    sibling.meta(NAME).is_some()
}

/// Returns when the TTL last changed, if the sibling has a history.
pub(crate) fn ttl_changed_ms(sibling: &Sibling) -> Option<u64> {
    has_history(sibling).then(|| History::stored_in(sibling).ttl_changed_ms)
}

/// An empty value counts too, because the records in a key listing carry no values.
fn may_be_hyperloglog(sibling: &Sibling) -> bool {
    matches!(&sibling.content, Content::Value(value) if value.is_empty() || has_header(value))
}

/// Whether a sibling of the record comes from PFADD or PFMERGE.
pub fn has_additions(record: &Record) -> bool {
    record.siblings().iter().any(has_history)
}

/// Whether a write that keeps this value and changes only the key's TTL must go through [`write()`].
pub(crate) fn continues(record: &Record, value: &[u8]) -> bool {
    has_additions(record) && has_header(value)
}

/// Adds the history to the sibling of a write that adds to a HyperLogLog or changes its TTL. The sibling's value must include the registers
/// of the siblings that `seen` covers, and the write must replace only those siblings.
pub fn write(record: &Record, seen: &Clock, sibling: &mut Sibling, sets_ttl: bool, now_ms: u64) {
    let Merged { mut history, mut expiry, .. } =
        Merged::new(record.siblings().iter().filter(|earlier| seen.covers(earlier.dot)));
    if (1..=now_ms).contains(&expiry) && !sets_ttl {
        (history.ttl_changed_ms, expiry) = (0, 0);
    }
    if sets_ttl || sibling.expires_ms().unwrap_or(0) != expiry {
        history.ttl_changed_ms = now_ms.max(history.ttl_changed_ms.saturating_add(1));
    }
    history.store_in(sibling);
}

/// Adds the history to the tombstone for an expired HyperLogLog. Unlike a DEL, this tombstone does not count as a replacement, because
/// another home may have extended the TTL.
pub fn tombstone_expired(record: &Record, tombstone: &mut Sibling) {
    Merged::new(record.siblings().iter()).history.store_in(tombstone);
}

/// Returns when the union of a record's siblings expires; `None` if readers get no union.
pub(crate) fn expires_ms(record: &Record) -> Option<Expiry> {
    Merged::if_needed(record).map(|merged| merged.expiry)
}

/// Prepares a record for clients: its latest sibling gets the union, and all histories are removed. The dots are unchanged, and so are the
/// record's tag and context. The result must not be stored.
pub(crate) fn resolve(record: &mut Record) {
    if !has_additions(record) {
        return;
    }
    let merged = Merged::if_needed(record).map(|merged| {
        let value = merged.value().or_else(|| merged.parts[0].live_value(0).cloned()).unwrap_or_default();
        (value, merged.expiry)
    });
    let last = record.last_written().map(|last| last.stamp);
    record.amend(|sibling| {
        sibling.set_meta(NAME, None);
        // After concurrent EXPIREs several siblings have the latest stamp, and any of them may win.
        if let Some((value, expiry)) = merged.as_ref().filter(|_| Some(sibling.stamp) == last) {
            sibling.set_content(Content::Value(value.clone()));
            sibling.set_expiry(*expiry);
        }
    });
}

/// The name of the metadata entry. It is invalid in HTTP, and clients never see it.
const NAME: &[u8] = b"\0hll";
const VERSION: u8 = 1;
