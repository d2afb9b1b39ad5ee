//! What an expiry does to a counter's sibling, and how it is undone: see [`crate::lifetime`].

use super::{Counter, Runs, has_runs, store_runs, text_of};
use crate::record::{Content, Record, Sibling};
use bytes::Bytes;

/// Returns how often the TTL was changed, if the sibling has runs.
pub(crate) fn ttl_version(sibling: &Sibling) -> Option<u64> {
    Runs::from_sibling(sibling).map(|runs| runs.ttl_version)
}

/// Marks the sibling's increments as replaced, as a DEL does.
pub(crate) fn replace_runs(sibling: &mut Sibling) {
    if let Some(mut runs) = Runs::from_sibling(sibling) {
        runs.mark_replaced();
        store_runs(sibling, &runs);
    }
}

/// Leaves a counter with only its increments, without the value that was set before them.
pub(crate) fn remove_base(sibling: &mut Sibling) {
    if let (Some(runs), Content::Value(_)) = (Runs::from_sibling(sibling), &sibling.content) {
        sibling.set_content(text_of(runs.live()));
        store_runs(sibling, &Runs { increments_only: true, ..runs });
    }
}

/// Encodes which of a record's increments a SET or DEL has replaced. Returns no bytes if there are none.
pub(crate) fn replaced_runs(record: &Record) -> Bytes {
    let mut runs = if has_runs(record) { Counter::from_record(record, 0).runs } else { Runs::default() };
    runs.forget_live();
    if runs.all.is_empty() { Bytes::new() } else { runs.write() }
}

/// Lets all increments of a sibling count again, except for [`replaced_runs`]. If another sibling still has the value from before the
/// expiry, the increments add to that one.
pub(crate) fn restore_runs(sibling: &mut Sibling, replaced: &[u8], has_older_value: bool) {
    let Some(mut runs) = Runs::from_sibling(sibling) else { return };
    runs.all.values_mut().for_each(|run| (run.replaced_n, run.replaced) = (0, 0));
    runs.join(&Runs::read(replaced).unwrap_or_default());
    if runs.increments_only && matches!(sibling.content, Content::Value(_)) {
        sibling.set_content(if has_older_value { Content::Tombstone } else { text_of(runs.live()) });
    }
    store_runs(sibling, &runs);
}
