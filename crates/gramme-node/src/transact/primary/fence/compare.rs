//! Compares a key's record with the state on which a round has built its change.

use crate::replica::CommitInfo;
use gramme_core::record::Spent;
use gramme_core::{Clock, Context, Dot, Record, RequestId, Sibling, Stamp, lww};
use gramme_wire::transact::{Change, ChangeId};
use gramme_wire::{Op, Put};

pub(in crate::transact) struct Comparison {
    /// Whether the record has the change already.
    pub(in crate::transact) is_stored: bool,
    /// Whether it has all writes that the round has read.
    pub(in crate::transact) has_base: bool,
    /// Whether it has a write that is concurrent with the change.
    pub(in crate::transact) is_outdated: bool,
    /// The writes that the round has read, including the new dots of those that were resent.
    pub(in crate::transact) seen: Clock,
}

impl Comparison {
    /// Returns how to store a change on the record with which it was compared.
    pub(in crate::transact) fn rebase(
        self,
        change: &Change,
        decided: CommitInfo,
        record: &Record,
    ) -> (Put, CommitInfo) {
        let Comparison { has_base, is_outdated, seen, .. } = self;
        // An id implies all earlier changes of its series.
        let id = change
            .id
            .filter(|_| has_base)
            .map(|id| ChangeId { may_compact: id.may_compact && !is_outdated, ..id });
        let dropped_id = change.id.filter(|_| !has_base).map(|id| id.dot);
        let mut put = change.put.clone();
        // The round may have seen writes that only the lost primary has. A change that builds on the value must not replace them.
        let replaces_value = matches!(put.op, Op::Set(_) | Op::Delete { collection: None });
        let clock = if replaces_value { seen } else { Context::clock_of(record) };
        // A HyperLogLog write replaces only the registers that it contains, and readers merge it with the other changes. A new sibling
        // has no context, and replaces nothing.
        if let Some(context) = put.context.as_mut().filter(|_| !matches!(put.op, Op::AddRegisters(_))) {
            context.clock = clock;
        }
        (put, CommitInfo { id, dropped_id, is_fenced: true, ..decided })
    }
}

/// `resent` covers the writes that the round has read under other dots. `has_seen` knows the dots that were pruned from the record.
pub(in crate::transact) fn compare(
    record: &Record,
    change: &Change,
    stamp: Stamp,
    resent: Clock,
    has_seen: impl Fn(Dot) -> bool,
) -> Comparison {
    let (put, mut seen) = (&change.put, resent);
    let read = put.context.as_ref().map(|context| context.clock.clone()).unwrap_or_default();
    let requests = || {
        record
            .siblings()
            .iter()
            .map(|sibling| sibling.request)
            .chain(record.spent().iter().map(|spent| spent.request))
    };
    let is_base = |request: RequestId| change.id.is_some_and(|id| id.base == request.0 as u64);
    seen.join(&read);
    record
        .siblings()
        .iter()
        .filter(|sibling| is_base(sibling.request))
        .for_each(|sibling| seen.add_dot(sibling.dot));

    // A later blind SET leaves no trace of an earlier one. Whether that was stored makes no difference: it counts as stored just before.
    let hides_change = |sibling: &Sibling| {
        sibling.request.is_blind_set() && sibling.stamp > stamp && !read.covers(sibling.dot)
    };
    let is_overwritten = record.spent().iter().any(|spent| spent.request == put.request)
        || put.request.is_blind_set()
            && (record.last_written().is_some_and(hides_change) || had_blind_set_after(record, stamp))
        || record.siblings().iter().any(|sibling| {
            sibling.request != put.request && change.id.is_some_and(|id| lww::includes(sibling, id.dot))
        });
    let is_unseen = |sibling: &Sibling| sibling.request != put.request && !seen.covers(sibling.dot);
    let mut last_read = read.intervals().iter().map(|interval| Dot::new(interval.incarnation, interval.hi));
    // The base may have been resent to a node that lacked earlier changes, and stored there without its id.
    let has_previous = change.id.is_some_and(|id| {
        record.siblings().iter().any(|sibling| lww::last_included(sibling, id.dot.incarnation) >= id.previous)
    });
    let previous = change.id.map(|id| RequestId::for_change(Dot { n: id.previous, ..id.dot }));
    Comparison {
        is_stored: is_overwritten || record.sibling_of(put.request).is_some(),
        has_base: last_read.all(|dot| record.clock.covers(dot) || has_seen(dot))
            || requests().chain(previous).any(is_base) && has_previous,
        // A new sibling has no context, and conflicts with nothing.
        is_outdated: !is_overwritten && put.context.is_some() && record.siblings().iter().any(is_unseen),
        seen,
    }
}

/// Whether a blind SET that is overwritten by now was written after `stamp`. A record remembers only when a write was overwritten. So
/// that is certain only if the SET has outlived another write that was overwritten since `stamp`.
fn had_blind_set_after(record: &Record, stamp: Stamp) -> bool {
    let since = || record.spent().iter().filter(|spent| spent.stamp >= stamp);
    let outlived_another =
        |set: Spent| since().any(|other| other.stamp < set.stamp && other.request != set.request);
    since().filter(|spent| spent.request.is_blind_set()).any(outlived_another)
}
