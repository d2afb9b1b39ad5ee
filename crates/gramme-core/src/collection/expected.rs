//! The condition of a write that depends only on the elements that it changes. Writes of other elements do not make it fail, so pushes
//! do not starve the pops of a busy queue, and additions to different members of a leaderboard do not wait for each other.

use super::{Edits, Elements, Kind};

/// What the elements that some edits name were when their client read them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expected {
    /// The sum of the checksums of their versions. An element that is not there has none.
    pub checksum: u64,
    /// The index of the first one, if that matters; below 0 it counts from the end. The others follow it, away from that end.
    pub index: Option<i64>,
}

impl Expected {
    /// Returns the condition that these edits find their elements as they are in `held`.
    pub fn of(held: Option<&Elements>, edits: &Edits, index: Option<i64>) -> Expected {
        let of = |held: &Elements| {
            edits.list.iter().map(|edit| held.checksum_of(&edit.name)).fold(0, u64::wrapping_add)
        };
        Expected { checksum: held.map_or(0, of), index }
    }

    /// Whether a collection has the elements of these edits as expected.
    pub fn holds(&self, held: Option<&Elements>, edits: &Edits) -> bool {
        let are_in_place = |index: i64| {
            let Some(held) = held else { return false };
            let (first, step) = if index < 0 { (index + held.len() as i64, -1) } else { (index, 1) };
            edits.list.iter().zip(0..).all(|(edit, nth)| {
                let rank = if held.kind() == Kind::Sorted {
                    held.rank(&edit.name)
                } else {
                    Some(held.position(&edit.name))
                };
                rank.map(|rank| rank as i64) == first.checked_add(step * nth)
            })
        };
        *self == Expected::of(held, edits, self.index) && self.index.is_none_or(are_in_place)
    }
}
