//! Builds the grant of a key from its record: the value that commands see, without what they must not or need not see.

use super::refusals::record_refusal;
use crate::transact::Transactor;
use bytes::Bytes;
use gramme_commands::Current;
use gramme_commands::round::OMITTED_LENGTH;
use gramme_core::codec::{RecordPeek, check_record};
use gramme_core::limits::CLOCK_INTERVALS_KEPT;
use gramme_core::record::tag_of;
use gramme_core::{Content, Context, Key, Record};
use gramme_wire::transact::{Grant, Read, Refused};

/// Builds a grant from the value that is visible in a record at `now_ms`.
pub(crate) fn grant_from_record(
    node: &Transactor,
    key: &Key,
    record: &Record,
    read: Read,
    now_ms: u64,
) -> Grant {
    let mut grant = without_metadata(grant_with_metadata(node, key, record, read, now_ms));
    omit_value(&mut grant, true);
    grant
}

/// Empties a string that the commands do not read. If the key must not grow, the executor still needs its length. That includes any
/// bucket with a quota, since the executor may learn before this node that it is reached.
pub(super) fn omit_unread_value(node: &Transactor, key: &Key, grant: &mut Grant) {
    if grant.read != Read::Value && grant.value.is_some() {
        let needs_length = matches!(grant.refusal.as_deref(), Some((Refused::Growth, _)))
            || node.env.quotas().totals.contains_key(key.bucket());
        omit_value(grant, needs_length);
    }
}

fn omit_value(grant: &mut Grant, needs_length: bool) {
    let Some(value) = grant.value.as_mut().filter(|_| grant.read != Read::Value) else { return };
    let Content::Value(bytes) = &mut value.content else { return };
    let length = std::mem::take(bytes).len() as u32;
    // These are slices of the record, and would keep all of it in memory.
    let meta = value.meta.iter_mut().flat_map(|(name, text)| [name, text]);
    meta.chain([&mut value.content_type]).for_each(|slice| *slice = Bytes::copy_from_slice(slice));
    if needs_length {
        value.meta.push((Bytes::from_static(OMITTED_LENGTH), Bytes::copy_from_slice(&length.to_le_bytes())));
        value.meta.sort();
    }
}

/// Hides the internal metadata of counters and collections. WATCH needs its own.
pub(super) fn without_metadata(mut grant: Grant) -> Grant {
    let is_needed = |name: &Bytes| !name.starts_with(b"\0") || name == gramme_core::watch::UNCHANGED;
    grant.value.iter_mut().for_each(|value| value.meta.retain(|(name, _)| is_needed(name)));
    grant
}

pub(super) fn grant_with_metadata(
    node: &Transactor,
    key: &Key,
    record: &Record,
    read: Read,
    now_ms: u64,
) -> Grant {
    let settings = node.database_settings(key.bucket());
    let visible = |record: &Record| Current::from_record(record, settings.mode, now_ms).sibling().cloned();
    let value = if record.siblings().len() > 1 {
        let mut merged = record.clone();
        merged.resolve(now_ms);
        visible(&merged)
    } else {
        visible(record)
    };
    let tag = (!record.siblings().is_empty()).then(|| record.tag());
    Grant {
        read,
        value,
        changes: Bytes::new(),
        tag,
        clock: Context::clock_of(record),
        refusal: record_refusal(record, &settings),
        id: None,
        lacks_majority: false,
    }
}

/// Like [`grant_from_record`], without decoding the record. Returns `None` unless it is an intact string with a short clock.
pub(super) fn grant_from_string(encoded: &Bytes, read: Read, now_ms: u64) -> Option<Grant> {
    let is_simple = |peek: &RecordPeek<'_>| peek.is_bare_string() && peek.intervals() <= CLOCK_INTERVALS_KEPT;
    let peek = RecordPeek::parse(encoded).filter(is_simple).filter(RecordPeek::has_intact_value)?;
    check_record(encoded).ok()?;
    let bytes = peek.value.map_or_else(Bytes::new, |value| encoded.slice_ref(value));
    let value = Some(peek.sibling_with(bytes)).filter(|sibling| sibling.is_live(now_ms));
    Some(Grant {
        read,
        value,
        changes: Bytes::new(),
        tag: Some(tag_of([peek.dot])),
        clock: peek.clock(),
        refusal: None,
        id: None,
        lacks_majority: false,
    })
}

pub(crate) fn empty_grant() -> Grant {
    let (changes, clock) = Default::default();
    Grant {
        read: Read::Value,
        value: None,
        changes,
        tag: None,
        clock,
        refusal: None,
        id: None,
        lacks_majority: false,
    }
}
