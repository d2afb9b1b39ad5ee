//! The limits on a bucket's total size, and which writes they refuse (`docs/quotas.md`).

use crate::collection::{EditOp, Edits, Elements};
use crate::id::Key;
use crate::record::Record;
use crate::size::Size;
use alloc::format;
use alloc::string::String;

/// The most keys and bytes that a bucket may have. 0 stands for no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    pub keys_max: u64,
    pub bytes_max: u64,
}

/// A number of keys, with the bytes of their names and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub keys: u64,
    pub bytes: u64,
}

/// How many keys and bytes a write adds. They are negative if it removes more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Growth {
    pub keys: i64,
    pub bytes: i64,
}

impl Quota {
    pub const NONE: Quota = Quota { keys_max: 0, bytes_max: 0 };

    #[inline]
    pub fn is_set(self) -> bool {
        self != Quota::NONE
    }

    /// Returns only those limits that `usage` has reached.
    pub fn reached_by(self, usage: Usage) -> Quota {
        let if_reached = |max: u64, used: u64| if used >= max { max } else { 0 };
        Quota {
            keys_max: if_reached(self.keys_max, usage.keys),
            bytes_max: if_reached(self.bytes_max, usage.bytes),
        }
    }

    /// Returns by how much `usage` exceeds the limits.
    pub fn excess(self, usage: Usage) -> Usage {
        let excess = |max: u64, used: u64| if max == 0 { 0 } else { used.saturating_sub(max) };
        Usage { keys: excess(self.keys_max, usage.keys), bytes: excess(self.bytes_max, usage.bytes) }
    }

    /// For limits that a bucket has reached: returns the client's error if they rule out this growth.
    pub fn check(self, bucket: &str, growth: Growth) -> Result<(), String> {
        if self.keys_max > 0 && growth.keys > 0 {
            Err(format!(
                "the bucket {bucket} has reached its quota of {} keys, and refuses new ones: delete keys, or raise its keys_max with `gramme bucket set`",
                self.keys_max
            ))
        } else if self.bytes_max > 0 && growth.bytes > 0 {
            Err(format!(
                "the bucket {bucket} has reached its quota of {} bytes, and refuses writes that add data: delete data, or raise its bytes_max with `gramme bucket set`",
                self.bytes_max
            ))
        } else {
            Ok(())
        }
    }
}

impl Usage {
    pub fn is_zero(self) -> bool {
        self == Usage::default()
    }

    /// Saturates, because the numbers may come from a peer.
    pub fn plus(self, other: Usage) -> Usage {
        Usage { keys: self.keys.saturating_add(other.keys), bytes: self.bytes.saturating_add(other.bytes) }
    }

    pub fn minus(self, other: Usage) -> Usage {
        Usage { keys: self.keys.saturating_sub(other.keys), bytes: self.bytes.saturating_sub(other.bytes) }
    }

    /// Multiplies the keys and the bytes by their fractions `part / whole`, and rounds up.
    pub fn scaled(self, part: Usage, whole: Usage) -> Usage {
        let scale = |value: u64, part: u64, whole: u64| {
            let scaled = (u128::from(value) * u128::from(part)).div_ceil(whole.max(1).into());
            u64::try_from(scaled).unwrap_or(u64::MAX)
        };
        Usage {
            keys: scale(self.keys, part.keys, whole.keys),
            bytes: scale(self.bytes, part.bytes, whole.bytes),
        }
    }
}

impl Growth {
    /// Returns what it adds to replace a key's record `before` with `after`.
    pub fn between(key: &Key, before: &Record, after: &Record) -> Growth {
        let [before, after] = [before, after].map(|record| Size::from_record(key, record, &[]));
        Growth {
            keys: after.keys as i64 - before.keys as i64,
            bytes: after.bytes as i64 - before.bytes as i64,
        }
    }
}

/// Whether edits only give existing elements a new number or TTL, or a value that is no longer. No quota refuses that: however often it is
/// repeated, an element grows only by some digits and metadata.
pub fn only_updates(before: &Elements, edits: &Edits) -> bool {
    let is_editable = before.kind() == edits.kind && !edits.clears && !before.is_summary();
    is_editable
        && edits.list.iter().all(|edit| match &edit.to {
            EditOp::Remove | EditOp::Expire(_) => true,
            EditOp::Sum(_) => before.contains(&edit.name),
            EditOp::Value(new) => {
                before.get(&edit.name).is_some_and(|old| new.len() <= old.len() || is_number(new))
            }
        })
}

/// Whether a value may be the result of an increment.
pub fn is_number(value: &[u8]) -> bool {
    value.len() <= NUMBER_BYTES_MAX
        && core::str::from_utf8(value).is_ok_and(|text| text.parse::<f64>().is_ok())
}

const NUMBER_BYTES_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_refuses_only_its_own_kind_of_growth_once_it_is_reached() {
        let refuses = |keys, bytes| {
            let reached = Quota { keys_max: 10, bytes_max: 100 }.reached_by(Usage { keys, bytes });
            [(1, 0), (0, 1), (0, 0), (-1, -5)]
                .map(|(keys, bytes)| reached.check("b", Growth { keys, bytes }).is_err())
        };
        assert_eq!(refuses(9, 99), [false; 4]);
        assert_eq!(refuses(10, 99), [true, false, false, false]);
        assert_eq!(refuses(9, 100), [false, true, false, false]);
        assert_eq!(refuses(11, 101), [true, true, false, false]);
    }
}
