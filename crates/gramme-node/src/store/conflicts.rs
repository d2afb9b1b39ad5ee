//! Tracks the keys that have siblings, among those that this shard has written or scanned since it started. This costs writes almost
//! nothing, since few records have siblings.

use bytes::Bytes;
use gramme_core::{Content, Record};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct Conflicts {
    /// Rows whose records have several values, each with the number of values.
    values: BTreeMap<Bytes, usize>,
    /// Rows in which a large collection has siblings, and how many rounds of [`crate::heal::merge_siblings`] each has waited.
    divided: BTreeMap<Bytes, usize>,
}

impl Conflicts {
    /// Notes how many values the record of a row has now.
    pub(crate) fn note(&mut self, row: &Bytes, record: &Record) {
        let is_value = |content: &Content| matches!(content, Content::Value(_));
        let values = record.siblings().iter().filter(|sibling| is_value(&sibling.content)).count();
        if values < 2 {
            self.values.remove(row);
        } else if self.values.len() < CONFLICTS_MAX || self.values.contains_key(row) {
            // Copy the row key, because it may be a slice of a larger buffer.
            self.values.insert(Bytes::copy_from_slice(row), values);
        }
        if !self.note_divided(row, record) {
            self.clear_divided(row);
        }
    }

    /// Tracks a row if its record has a large collection and other siblings. Returns whether that is the case.
    pub(crate) fn note_divided(&mut self, row: &Bytes, record: &Record) -> bool {
        let is_divided = record.siblings().len() > 1 && record.large_collections().next().is_some();
        if is_divided && self.divided.len() < CONFLICTS_MAX {
            self.divided.entry(Bytes::copy_from_slice(row)).or_default();
        }
        is_divided
    }

    /// Counts a round, and returns the rows of large collections with siblings, each with the number of rounds that it has waited.
    pub(crate) fn next_round(&mut self) -> BTreeMap<Bytes, usize> {
        self.divided.values_mut().for_each(|rounds| *rounds += 1);
        self.divided.clone()
    }

    /// Stops tracking a row that has no siblings left to merge.
    pub(crate) fn clear_divided(&mut self, row: &Bytes) {
        self.divided.remove(row);
    }

    /// Returns the rows, each with the number of values.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (&Bytes, usize)> {
        self.values.iter().map(|(row, values)| (row, *values))
    }
}

/// The maximum number of rows that a shard tracks. A sample is enough, since an administrator can list the rest.
const CONFLICTS_MAX: usize = 1000;

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::{Context, Dot, Incarnation, NodeId, RequestId, Sibling, Stamp};

    #[test]
    fn a_key_is_remembered_until_it_has_one_value_again() {
        let value = |n: u64| Sibling {
            dot: Dot::new(Incarnation(1), n),
            checksum: 0,
            content: Content::Value(Bytes::from_static(b"pen")),
            stamp: Stamp(n),
            request: RequestId(n.into()),
            author: NodeId(1),
            ttl_ms: 0,
            content_type: Bytes::new(),
            meta: Vec::new(),
        };
        let (row, mut conflicts) = (Bytes::from_static(b"row"), Conflicts::default());
        let one = Record::new().put(&Context::blind(), value(1));
        let two = one.put(&Context::blind(), value(2));
        conflicts.note(&row, &one);
        assert_eq!(conflicts.rows().count(), 0);
        conflicts.note(&row, &two);
        assert_eq!(conflicts.rows().collect::<Vec<_>>(), [(&row, 2)]);
        conflicts.note(&row, &one);
        assert_eq!(conflicts.rows().count(), 0);
    }
}
