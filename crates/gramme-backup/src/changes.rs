//! The difference between two states of a partition. It consists of rows, in which an empty record means that the key is gone.
//!
//! Invariant: applying `between(old, new)` to `old` gives `new`.

use bytes::Bytes;
use gramme_core::Key;
use gramme_core::backup::{Head, encode_head, write_row};
use gramme_core::codec::Writer;
use std::collections::BTreeMap;

/// The encoded records of one partition, or changes to them.
pub(super) type Partition = BTreeMap<Key, Bytes>;

pub(super) fn between(old: &Partition, new: &Partition) -> Partition {
    let written = new.iter().filter(|(key, record)| old.get(key) != Some(record));
    let gone = old.keys().filter(|key| !new.contains_key(key)).map(|key| (key.clone(), Bytes::new()));
    written.map(|(key, record)| (key.clone(), record.clone())).chain(gone).collect()
}

pub(super) fn apply(rows: &mut Partition, changes: Partition) {
    for (key, record) in changes {
        match record.is_empty() {
            true => rows.remove(&key),
            false => rows.insert(key, record),
        };
    }
}

/// Returns the contents of a file with these rows.
pub(super) fn encode(head: &Head, rows: &Partition) -> Bytes {
    let mut file = Writer::new();
    file.raw(&encode_head(head));
    rows.iter().for_each(|(key, record)| write_row(&mut file, key, record));
    file.into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn partition() -> impl Strategy<Value = Partition> {
        let key = (0..8u8).prop_map(|key| Key::new("b", &[key]).unwrap());
        prop::collection::btree_map(key, (0..3u8).prop_map(|record| Bytes::from(vec![record])), 0..8)
    }

    proptest! {
        #[test]
        fn changes_lead_from_the_old_state_to_the_new_and_omit_equal_records(mut old in partition(), new in partition()) {
            let changes = between(&old, &new);
            prop_assert!(changes.keys().all(|key| old.get(key) != new.get(key)));
            apply(&mut old, changes);
            prop_assert_eq!(old, new);
        }
    }
}
