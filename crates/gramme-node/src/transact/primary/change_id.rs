//! Gives each change an id before it is made, so that it takes effect once however many primaries store it.
//!
//! Counters and collections record a change under the dot of its id. They assume that each write includes the earlier ones of the same
//! incarnation, which here is a *series* of ids.
//!
//! Invariant: if another primary may store a change that this one has not, this one starts a new series before it grants the key again.

use crate::transact::Transactor;
use gramme_core::{Dot, Incarnation, Key, PartitionId, Sibling, lww};
use gramme_wire::transact::{Change, ChangeId, Grant};

/// Returns the id for a change of a key that this node has locked. A fallback gives none, because it forgets its writes at the handoff.
pub(in crate::transact) fn assign(
    node: &Transactor,
    partition: PartitionId,
    key: &Key,
    grant: &Grant,
) -> Option<ChangeId> {
    let home = node.home(partition)?;
    let mut state = node.locks.primary_state(partition);
    state.last_id += 1;
    let series = Incarnation(home.incarnation().0.wrapping_add(1 + state.series));
    let describe = |latest: &Sibling| {
        let is_only_sibling = grant.tag == Some(gramme_core::record::tag_of([latest.dot]));
        (
            latest.request.0 as u64,
            lww::last_included(latest, series),
            is_only_sibling && home.may_compact(latest.dot),
        )
    };
    let hidden = || node.store.cached_for_read(&home.row(key))?.0.record().last_written().map(describe);
    let (base, previous, may_compact) =
        grant.value.as_ref().map(describe).or_else(|| grant.tag.and_then(|_| hidden())).unwrap_or_default();
    Some(ChangeId { dot: Dot::new(series, state.last_id), base, previous, may_compact })
}

/// Whether this home has lost no data since it assigned an id.
pub(in crate::transact) fn is_current(node: &Transactor, partition: PartitionId, id: ChangeId) -> bool {
    let series = node
        .home(partition)
        .map(|home| id.dot.incarnation.0.wrapping_sub(home.incarnation().0).wrapping_sub(1));
    series.is_some_and(|series| series <= node.locks.primary_state(partition).series)
}

/// Whether a change that its primary may have stored can be sent to another node too. Without an id, an increment would count twice.
pub(in crate::transact) fn may_resend(change: &Change) -> bool {
    change.id.is_some() || change.put.op.is_repeatable()
}
