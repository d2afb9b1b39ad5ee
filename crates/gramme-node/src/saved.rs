//! The values that a backup has saved: the dots under which a restore stores them, and whether a key still has them
//! (`docs/protocol/deletes.md#restores`). This code is pure.
//!
//! Invariant: every restore of a backup gives a row the same dot, and no other write has that dot. So the seen clocks remember which rows
//! a cluster has had, even after their keys were deleted.

use gramme_core::closed::Closed;
use gramme_core::reclaim::Reply;
use gramme_core::record::tag_of;
use gramme_core::{Dot, Incarnation, PartitionId, Record, Sibling, collection};

/// Identifies a row of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowId {
    /// A hash of the backup's contents.
    pub backup: u64,
    /// The row's position in the backup, from 1.
    pub number: u64,
}

impl RowId {
    /// The dot that a strict bucket's row gets in an ordinary bucket. Its own dot would not do, since all keys of a round share that.
    pub fn dot_in(self, partition: PartitionId) -> Dot {
        let seed = Dot::new(Incarnation(self.backup), u64::from(partition.0) + 1);
        Dot::new(derived_from(seed), self.number)
    }
}

/// Returns a strict bucket's record under another dot. A record with several siblings is not from a strict bucket, and keeps its dots.
pub fn with_dot(record: Record, dot: Dot) -> Record {
    match record.siblings() {
        [only] => Record::with_only(Sibling { dot, ..only.clone() }),
        _ => record,
    }
}

/// Returns the dot under which the homes accept a saved write. If they have declared it lost, it moves to its incarnation's successor.
pub(crate) fn valid_dot(mut dot: Dot, closed: &Closed) -> Dot {
    while closed.is_void(dot) {
        dot.incarnation = derived_from(Dot::new(dot.incarnation, 0));
    }
    dot
}

/// Returns the record with the [valid dot](valid_dot) of each sibling.
pub(crate) fn with_valid_dots(record: &Record, closed: &Closed) -> Record {
    let void: Vec<Dot> = dots_of(record).filter(|&dot| closed.is_void(dot)).collect();
    let mut clock = record.without(&void).clock;
    let moved = |sibling: &Sibling| Sibling { dot: valid_dot(sibling.dot, closed), ..sibling.clone() };
    let mut siblings: Vec<Sibling> = record.siblings().iter().map(moved).collect();
    siblings.sort_by_key(|sibling| sibling.dot);
    siblings.dedup_by_key(|sibling| sibling.dot);
    siblings.iter().for_each(|sibling| clock.add_dot(sibling.dot));
    Record::from_parts(clock, siblings, record.spent().iter().collect())
        .expect("the siblings are sorted, and inside the clock")
}

/// Returns the dead siblings that one home has beside a saved value, although another home has reclaimed them. They would hide the value
/// from some reads only.
pub(crate) fn partly_reclaimed(saved: &Record, homes: &[Reply<'_>], now_ms: u64) -> Vec<Dot> {
    let has_saved = |home: &&Reply<'_>| dots_of(saved).any(|dot| home.record.sibling(dot).is_some());
    let is_reclaimed =
        |&dot: &Dot| homes.iter().any(|home| home.frontier.covers(dot) && !home.record.clock.covers(dot));
    let siblings = homes.iter().filter(has_saved).flat_map(|home| home.record.siblings());
    let dead = siblings.filter(|sibling| sibling.is_dead(now_ms)).map(|sibling| sibling.dot);
    dead.filter(|&dot| !saved.clock.covers(dot)).filter(is_reclaimed).collect()
}

pub(crate) fn dots_of(record: &Record) -> impl Iterator<Item = Dot> {
    record.siblings().iter().map(|sibling| sibling.dot)
}

fn derived_from(seed: Dot) -> Incarnation {
    Incarnation(tag_of([seed]).max(1))
}

/// Returns whether readers see no difference between the values of two records, if expiry times may differ by `tolerance_ms`.
pub fn are_same(one: &[&Sibling], other: &[&Sibling], tolerance_ms: u64) -> bool {
    one.len() == other.len()
        && one.iter().all(|one| other.iter().any(|other| is_same(one, other, tolerance_ms)))
}

/// Collections are compared by their elements, which a restore rewrites.
fn is_same(one: &Sibling, other: &Sibling, tolerance_ms: u64) -> bool {
    let has_same_expiry = match (one.expires_ms(), other.expires_ms()) {
        (Some(one), Some(other)) => one.abs_diff(other) <= tolerance_ms,
        (one, other) => one == other,
    };
    let has_same_content = one.checksum == other.checksum
        || collection::elements_of(one).zip(collection::elements_of(other)).is_some_and(|(one, other)| {
            one.kind() == other.kind()
                && one.len() == other.len()
                && one.iter().eq(other.iter())
                && one.expiries().eq(other.expiries())
        });
    has_same_expiry
        && has_same_content
        && one.content_type == other.content_type
        && client_meta(one).eq(client_meta(other))
}

/// The metadata that clients see. A restore does not keep the rest.
fn client_meta(sibling: &Sibling) -> impl Iterator<Item = &(bytes::Bytes, bytes::Bytes)> {
    sibling.meta.iter().filter(|(name, _)| !name.starts_with(b"\0"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::closed::End;
    use gramme_core::seen::SeenRow;

    /// Clusters remember restored rows by these dots, so no release may change them.
    #[test]
    fn derived_dots_never_change() {
        let dot = RowId { backup: 7, number: 3 }.dot_in(PartitionId(5));
        let mut closed = Closed::new();
        closed.set(dot.incarnation, End { set: SeenRow::default(), closed: true });
        let dots = [dot, valid_dot(dot, &closed)];
        assert_eq!(
            dots.map(|dot| (dot.incarnation.0, dot.n)),
            [(0xb668_1581_69aa_6140, 3), (0x0ef0_3ac6_6fbc_e882, 3)]
        );
    }

    #[test]
    fn a_lost_write_moves_on_until_an_incarnation_accepts_it() {
        let (first, mut closed) = (Dot::new(Incarnation(9), 4), Closed::new());
        let close = |closed: &mut Closed, dot: Dot, last| {
            closed.set(dot.incarnation, End { set: SeenRow::from_ranges([(0, last)]), closed: true });
            valid_dot(first, closed)
        };
        let second = close(&mut closed, first, 3);
        let third = close(&mut closed, second, 3);
        assert!(first != second && second != third && third != first);
        assert_eq!(close(&mut closed, third, 4), third, "once it is restored, it keeps its dot");
    }
}
