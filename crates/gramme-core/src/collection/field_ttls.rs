//! Hides and removes the expired fields of a hash (`docs/protocol/data-types.md#ttls-of-fields`).

use super::{Edit, EditOp, Elements, content_of, elements_of, visible_aligned};
use crate::lifetime::Aligned;
use crate::record::{Record, Sibling};
use alloc::borrow::Cow;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

/// Returns when the first field of a record's hash expires, even if that time has passed. A summary does not know it.
pub fn next_expiry_ms(record: &Record) -> Option<u64> {
    let mut collections = record.siblings().iter().filter_map(elements_of);
    let first_ms = collections.find_map(|elements| elements.next_expiry_ms())?;
    match record.siblings() {
        [_] => Some(first_ms),
        _ if record.summaries().next().is_some() => None,
        _ => visible_aligned(&Aligned::new(record).record, 0)?.next_expiry_ms(),
    }
}

/// Removes the expired fields from a sibling that will not be stored.
pub fn hide_expired(sibling: &mut Sibling, now_ms: u64) {
    if let Some(rest) = elements_of(sibling).and_then(|fields| fields.without_expired(now_ms)) {
        sibling.set_content(content_of(Some(Arc::new(rest))));
    }
}

pub(super) fn unexpired(fields: Arc<Elements>, now_ms: u64) -> Option<Arc<Elements>> {
    Some(fields.without_expired(now_ms).map_or(fields, Arc::new)).filter(|rest| !rest.is_empty())
}

/// Puts the removal of the expired fields that a write edits before its edits. A write without edits removes them all.
pub(super) fn with_expired_removed<'e>(
    edits: &'e [Edit],
    fields: Option<&Elements>,
    now_ms: u64,
) -> Cow<'e, [Edit]> {
    let is_due = |at_ms: u64| at_ms <= now_ms;
    let Some(fields) = fields.filter(|fields| fields.next_expiry_ms().is_some_and(is_due)) else {
        return Cow::Borrowed(edits);
    };
    let expired: Vec<&Bytes> = match edits {
        [] => fields.expired(now_ms).collect(),
        _ => edits
            .iter()
            .map(|edit| &edit.name)
            .filter(|name| fields.expires_ms(name).is_some_and(is_due))
            .collect(),
    };
    let removals = expired.into_iter().map(|name| Edit { name: name.clone(), to: EditOp::Remove });
    removals.chain(edits.iter().cloned()).collect()
}
