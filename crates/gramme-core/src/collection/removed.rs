//! The totals of incremented elements that a key has recently removed. Another coordinator may have added to such a total concurrently,
//! and a merge must then subtract the removed part (`docs/protocol/data-types.md#incremented-elements`).
//!
//! Each entry is a [`Checkpoint`] of a [`Run`]. Runs keep checkpoints of their own, which suffice unless the element is busy. So if there
//! are too many totals, those that changed last are kept.

pub(super) mod marks;

use super::elements::{Checkpoint, Run};
use super::history::History;
use super::{Edit, EditOp, Elements, Horizon, Kind, Version, elements_of};
use crate::clock::Clock;
use crate::codec::{BadBytes, Writer, seal, unseal};
use crate::id::{Dot, Incarnation};
use crate::record::{Record, Sibling};
use alloc::collections::{BTreeSet, BinaryHeap};
use alloc::vec::Vec;
use bytes::Bytes;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RemovedTotal {
    /// See [`Run::id`].
    run: u64,
    checkpoint: Checkpoint,
    removed_by: Dot,
}

/// The oldest removal comes first.
#[derive(Debug, Default)]
pub(super) struct RemovedTotals(Vec<RemovedTotal>);

impl RemovedTotals {
    pub(super) fn from_siblings<'s>(siblings: impl IntoIterator<Item = &'s Sibling>) -> RemovedTotals {
        let lists = siblings.into_iter().filter_map(|sibling| RemovedTotals::read(sibling.meta(NAME)?).ok());
        let join = |mut all: RemovedTotals, more: RemovedTotals| {
            let known: BTreeSet<RemovedTotal> = all.0.iter().copied().collect();
            all.0.extend(more.0.into_iter().filter(|total| !known.contains(total)));
            all
        };
        lists.reduce(join).unwrap_or_default()
    }

    /// Returns the totals and marks of a record whose write some home has not seen.
    pub(super) fn unsettled(record: &Record, horizon: Horizon<'_>) -> RemovedTotals {
        let mut totals = RemovedTotals::from_siblings(record.siblings());
        totals.0.retain(|total| !horizon.frontier.covers(total.removed_by));
        totals
    }

    pub(super) fn has_totals(&self) -> bool {
        self.0.iter().any(|total| !total.is_mark())
    }

    pub(super) fn checkpoints(&self, run: u64) -> impl Iterator<Item = Checkpoint> {
        self.0.iter().filter(move |total| total.run == run && !total.is_mark()).map(|total| total.checkpoint)
    }

    /// Adds the totals of a whole collection, which has seen `writes`, except for those of one coordinator.
    pub(super) fn add_all(
        &mut self,
        elements: &Elements,
        writes: &Clock,
        by: Dot,
        except: Option<Incarnation>,
    ) {
        if may_have_totals(elements) {
            self.add(elements.versions().map(|(name, versions)| (name, &versions[..])), writes, by, except);
        }
    }

    fn add<'e>(
        &mut self,
        elements: impl Iterator<Item = (&'e Bytes, &'e [Version])>,
        writes: &Clock,
        removed_by: Dot,
        except: Option<Incarnation>,
    ) {
        let mut newest = BinaryHeap::new();
        for (name, versions) in elements {
            let versions = versions.iter().filter(|version| Some(version.dot.incarnation) != except);
            for run in versions.filter_map(Run::from_version) {
                let checkpoint = run.last();
                let age =
                    writes.last_of(run.coordinator()).map_or(0, |last| last.hi.saturating_sub(checkpoint.n));
                newest.push((age, RemovedTotal { run: run.id(name), checkpoint, removed_by }));
                if newest.len() > TOTALS_MAX {
                    newest.pop();
                }
            }
        }
        self.0.extend(newest.into_sorted_vec().into_iter().rev().map(|(_, total)| total));
    }

    fn read(bytes: &[u8]) -> Result<RemovedTotals, BadBytes> {
        let mut r = unseal(bytes, VERSION)?;
        let count = r.count(TOTALS_MAX)?;
        let all = r.list(count, |r| {
            let (run, checkpoint) = (r.u64()?, Checkpoint { n: r.varint()?, total: r.signed()? });
            Ok(RemovedTotal { run, checkpoint, removed_by: Dot::new(Incarnation(r.u64()?), r.varint()?) })
        })?;
        r.end()?;
        Ok(RemovedTotals(all))
    }

    /// Also removes the sibling's marks of additions, whose entry has the same name.
    pub(super) fn store_in(&self, sibling: &mut Sibling) {
        let kept = &self.0[self.0.len().saturating_sub(TOTALS_MAX)..];
        if kept.is_empty() {
            return sibling.set_meta(NAME, None);
        }
        let mut w = Writer::new();
        w.u8(VERSION);
        w.varint(kept.len() as u64);
        for RemovedTotal { run, checkpoint, removed_by } in kept {
            w.u64(*run);
            w.varint(checkpoint.n);
            w.signed(checkpoint.total);
            w.u64(removed_by.incarnation.0);
            w.varint(removed_by.n);
        }
        seal(&mut w, 0);
        sibling.set_meta(NAME, Some(w.into_bytes()));
    }
}

/// Adds the totals that a new sibling removes or folds. `edits` is `None` if the write removes all elements. The coordinator's own totals
/// are left out, since it adds nothing concurrently with itself. Its first expiry that some home has not seen is an exception: that home
/// may undo it.
pub(super) fn remember(
    totals: &mut RemovedTotals,
    (record, sibling): (&Record, &Sibling),
    (edits, is_expiry): (Option<&[Edit]>, bool),
    horizon: Horizon<'_>,
    runs_kept: Option<usize>,
) {
    let is_own =
        |total: &RemovedTotal| !total.is_mark() && total.removed_by.incarnation == horizon.dot.incarnation;
    let own = (!is_expiry || totals.0.iter().any(is_own)).then_some(sibling.dot.incarnation);
    for earlier in record.siblings() {
        let Some(elements) = elements_of(earlier).filter(|elements| may_have_totals(elements)) else {
            continue;
        };
        match edits {
            None => totals.add_all(elements, &History::from_sibling(earlier).writes, horizon.dot, own),
            Some(edits) => {
                let folds =
                    |edit: &Edit| runs_kept.is_some_and(|kept| elements.versions_of(&edit.name).len() > kept);
                let removals = edits.iter().filter(|edit| match edit.to {
                    EditOp::Value(_) | EditOp::Remove => true,
                    EditOp::Sum(_) => folds(edit),
                    EditOp::Expire(_) => false,
                });
                let removed = removals.map(|edit| (&edit.name, elements.versions_of(&edit.name)));
                totals.add(removed, &Clock::new(), horizon.dot, own);
            }
        }
    }
}

fn may_have_totals(elements: &Elements) -> bool {
    matches!(elements.kind(), Kind::Hash | Kind::Sorted) && !elements.is_summary()
}

/// The name of the metadata entry. It is invalid in HTTP, and clients never see it.
pub(super) const NAME: &[u8] = b"\0sums";
const VERSION: u8 = 1;
/// Every write of the key carries the totals, at about 24 bytes each.
const TOTALS_MAX: usize = 128;
