//! Tracks dead incarnations, which no process uses any more, and which of their writes are valid
//! (`docs/protocol/deletes.md#holes-after-a-crash`).
//!
//! A node may send a write and crash before the write is on its disk. If no other node received the write either, its number is a *hole* in
//! every seen clock, and the frontier cannot advance past it. *Closing* the incarnation decides which of its writes are valid. All others
//! are *void* and count as seen, so the frontier advances. No acknowledged write is void, because some node had it on disk first.
//!
//! Messages from the dead incarnation may still arrive, so closing takes two steps:
//!
//! 1. Every node *freezes* the incarnation at a proposed set of writes: from then on, it refuses dots outside that set. A node rejects
//!    a proposal that lacks any write that it has seen.
//! 2. Once *all* nodes have frozen the same set, and all homes hold all of it, the set is final and the incarnation is *closed*.
//!
//! A node may replace its frozen set only with a larger one. A larger set is proposed only if some node has durably seen a dot outside the
//! smaller one. That node will never accept the smaller set, so at most one set can be accepted by all nodes.
//!
//! Invariant: a closed set never changes.
//!
//! If a record arrives with a void sibling, a node refuses the whole record. If the node removed only that sibling,
//! the record's clock would still cover the values that the void write had overwritten.

use crate::codec::{BadBytes, Reader, Writer};
use crate::frontier::Frontier;
use crate::id::{Dot, Incarnation};
use crate::record::Record;
use crate::seen::{Seen, SeenRow, read_row, write_row};
use alloc::collections::BTreeMap;

/// One node's decision about a dead incarnation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct End {
    /// The valid writes of the incarnation. The node refuses all others.
    pub set: SeenRow,
    pub closed: bool,
}

/// The dead incarnations that one node knows of, in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Closed {
    ends: BTreeMap<Incarnation, End>,
}

impl Closed {
    pub const fn new() -> Closed {
        Closed { ends: BTreeMap::new() }
    }

    /// Stores the set at which an incarnation is frozen or closed.
    pub fn set(&mut self, incarnation: Incarnation, end: End) {
        self.ends.insert(incarnation, end);
    }

    /// Returns the set at which an incarnation is frozen or closed, or `None` if it is neither.
    pub fn end(&self, incarnation: Incarnation) -> Option<&End> {
        self.ends.get(&incarnation)
    }

    /// Returns all frozen or closed incarnations in ascending order.
    pub fn ends(&self) -> impl Iterator<Item = (Incarnation, &End)> {
        self.ends.iter().map(|(&incarnation, end)| (incarnation, end))
    }

    /// Returns the incarnations whose sets are final.
    pub fn finals(&self) -> Closed {
        let is_final = |(_, end): &(Incarnation, &End)| end.closed;
        Closed {
            ends: self.ends().filter(is_final).map(|(incarnation, end)| (incarnation, end.clone())).collect(),
        }
    }

    /// Whether no incarnation is frozen or closed.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Returns a hash of the final sets, or 0 if there are none. Nodes with different final sets almost never have the
    /// same hash.
    pub fn digest(&self) -> u64 {
        let mut hash = None;
        for (incarnation, end) in self.ends.iter().filter(|(_, end)| end.closed) {
            end.set.hash_into(*incarnation, hash.get_or_insert_with(xxhash_rust::xxh3::Xxh3::new));
        }
        hash.map_or(0, |hash| hash.digest())
    }

    /// Whether an incarnation's set is final.
    pub fn is_closed(&self, incarnation: Incarnation) -> bool {
        self.ends.get(&incarnation).is_some_and(|end| end.closed)
    }

    /// Whether this write must not exist: its incarnation is closed or frozen at a set without it.
    pub fn is_void(&self, dot: Dot) -> bool {
        self.ends.get(&dot.incarnation).is_some_and(|end| !end.set.has(dot.n))
    }

    /// Returns an arriving record, or `None` if it has a void sibling and must be refused. A frozen set includes all
    /// writes that this node had seen before, so the node never refuses a sibling that it has already merged.
    pub fn admit<'a>(&self, record: &'a Record) -> Option<&'a Record> {
        let has_void = record.siblings().iter().any(|s| self.is_void(s.dot));
        (!has_void).then_some(record)
    }

    /// Freezes an incarnation at a set. `seen` is what this node has seen of the incarnation. Returns `false` if the set omits anything in
    /// `seen` or in an earlier frozen set, or if the incarnation is closed at a different set. The call is idempotent.
    pub fn freeze(&mut self, incarnation: Incarnation, set: &SeenRow, seen: &SeenRow) -> bool {
        match self.ends.get(&incarnation) {
            Some(end) if end.closed => end.set == *set,
            Some(end) if !set.contains(&end.set) => false,
            _ if !set.contains(seen) => false,
            _ => {
                self.set(incarnation, End { set: set.clone(), closed: false });
                true
            }
        }
    }

    /// Makes a set final once all nodes have frozen it. From then on [`bases`] counts the missing numbers as seen. Returns `false` if this
    /// node has not frozen that set, which indicates a bug in the caller.
    pub fn close(&mut self, incarnation: Incarnation, set: &SeenRow) -> bool {
        match self.ends.get_mut(&incarnation) {
            Some(end) if end.set == *set => {
                end.closed = true;
                true
            }
            _ => false,
        }
    }
}

/// Whether a dead incarnation holds the frontier back, because some home has holes in its writes. An incarnation without holes need not be
/// closed: any further write either extends the gapless prefix or makes a hole.
pub fn holds_back<'a>(rows: impl IntoIterator<Item = &'a SeenRow>) -> bool {
    rows.into_iter().any(|row| row.base() < row.top())
}

/// Returns the union of what several nodes have seen of an incarnation.
pub fn union<'a>(rows: impl IntoIterator<Item = &'a SeenRow>) -> SeenRow {
    let mut all = SeenRow::default();
    rows.into_iter().for_each(|row| all.join(row));
    all
}

/// Returns the set at which an incarnation may be closed, or `None` unless all homes have seen the same writes and no other node has seen
/// more. The set may be empty, since a clock can name writes that no node has any more.
pub fn agreed<'a>(
    homes: impl IntoIterator<Item = &'a SeenRow> + Clone,
    others: impl IntoIterator<Item = &'a SeenRow>,
) -> Option<SeenRow> {
    let mut set = union(homes.clone());
    set.join(&union(others));
    let same = homes.into_iter().all(|row| *row == set);
    same.then_some(set)
}

/// Returns each incarnation's base: the number up to which the replica has seen every write. The replica reports them once they are
/// durable. If an incarnation is closed and the replica has seen its whole set, the base is `u64::MAX`, because all other numbers are void.
pub fn bases(seen: &Seen, closed: &Closed) -> Frontier {
    let base = |(incarnation, row): (Incarnation, &SeenRow)| {
        let n = match closed.ends.get(&incarnation) {
            Some(end) if end.closed && row.contains(&end.set) => u64::MAX,
            _ => row.base(),
        };
        (incarnation, n)
    };
    let is_empty = |(_, end): &(Incarnation, &End)| end.closed && end.set.top() == 0;
    let never_seen = closed.ends().filter(is_empty).map(|(incarnation, _)| (incarnation, u64::MAX));
    Frontier::from_bases(seen.rows().map(base).chain(never_seen))
}

/// Encodes a node's decision about one dead incarnation.
pub fn write_end(w: &mut Writer, end: &End) {
    w.u8(end.closed.into());
    write_row(w, &end.set);
}

/// Reads [`write_end`] back.
pub fn read_end(r: &mut Reader<'_>) -> Result<End, BadBytes> {
    Ok(End { closed: r.flag()?, set: read_row(r)? })
}

/// Encodes all frozen or closed incarnations.
pub fn write_closed(w: &mut Writer, closed: &Closed) {
    w.varint(closed.ends.len() as u64);
    for (incarnation, end) in &closed.ends {
        w.u64(incarnation.0);
        write_end(w, end);
    }
}

/// Reads [`write_closed`] back.
pub fn read_closed(r: &mut Reader<'_>) -> Result<Closed, BadBytes> {
    let mut closed = Closed::new();
    for _ in 0..r.count_of(END_BYTES_MIN)? {
        let incarnation = Incarnation(r.u64()?);
        if closed.ends.last_key_value().is_some_and(|(before, _)| *before >= incarnation) {
            return Err(BadBytes::Malformed);
        }
        closed.set(incarnation, read_end(r)?);
    }
    Ok(closed)
}

/// The minimum encoded size of one dead incarnation.
const END_BYTES_MIN: usize = 10;
