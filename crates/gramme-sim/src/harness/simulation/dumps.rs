//! Reads a simulated disk for the checkers. They see a damaged row as it was before the damage.

use crate::check::evidence::Dump;
use crate::world::disk::Disk;
use crate::world::truth::record_of;
use crate::world::{World, node_id};
use bytes::Bytes;
use gramme_core::codec::decode_record;
use gramme_core::collection::rows::Totals;
use gramme_core::{Key, Record};
use gramme_node::rows::{self, KIND_DATA, KIND_HINT, KIND_REPLICA};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the durable contents of a host's disk.
pub(super) fn dump(world: &World, host: usize) -> Dump {
    world.with_disk(host, |disk| {
        let obsolete = obsolete_rows(disk);
        let shown = disk.rows().iter().filter(|(row, _)| !obsolete.contains(*row));
        let mut dump = Dump::from_rows(node_id(host), shown.map(|(row, value)| (row.clone(), value.clone())));
        dump.damaged = disk.rotten().iter().filter_map(key_of_data).collect();
        let is_ordinary = |row: &&Bytes| rows::partition_of_home_data(&[row[0], row[1], KIND_DATA]).is_some();
        let is_findable =
            |row: &&Bytes| disk.names_damaged_rows() || !disk.rotten().contains(&record_of(row));
        dump.awaiting_scrub =
            disk.rotten().difference(&obsolete).filter(is_ordinary).filter(is_findable).cloned().collect();
        dump
    })
}

/// The key of a row that holds home data, or one of its elements.
pub(super) fn key_of_data(row: &Bytes) -> Option<Key> {
    let record = record_of(row);
    rows::partition_of_home_data(&record).and_then(|_| Key::from_joined(rows::rest(&record)).ok())
}

/// Returns the damaged rows that a node would have removed, had it known their keys: the records of a deleted partition, and the elements
/// that a repaired or removed collection no longer has.
fn obsolete_rows(disk: &Disk) -> BTreeSet<Bytes> {
    let (mut obsolete, mut by_record) = (BTreeSet::new(), BTreeMap::<Bytes, Vec<&Bytes>>::new());
    for row in disk.rotten_in_order() {
        match rows::record_row(row) {
            Some(record) => by_record.entry(record).or_default().push(row),
            None if row[2] == KIND_DATA && !disk.rows().contains_key(&[row[0], row[1], KIND_REPLICA][..]) => {
                obsolete.insert(row.clone());
            }
            None => {}
        }
    }
    for (row, damaged) in by_record {
        let stored = disk.rows().get(&row).filter(|_| !obsolete.contains(&row));
        let record = stored.and_then(|value| match row[2] {
            KIND_HINT => rows::decode_hint(value).ok().map(|(_, record, _)| record),
            _ => decode_record(value).ok(),
        });
        // A repair overwrites all elements that it needs, so those that it leaves behind were damaged first.
        let record = record.unwrap_or_default();
        let count = (0..=damaged.len()).find(|&count| adds_up(disk, &row, &record, &damaged[..count]));
        obsolete.extend(damaged[..count.unwrap_or(0)].iter().copied().cloned());
    }
    obsolete
}

fn adds_up(disk: &Disk, row: &Bytes, record: &Record, without: &[&Bytes]) -> bool {
    let (prefix, mut totals) = (rows::element_row(row, &[]), Totals::new(record));
    let elements =
        disk.rows().range(prefix.clone()..).take_while(|(element, _)| element.starts_with(&prefix));
    for (element, value) in elements.filter(|(element, _)| !without.contains(element)) {
        rows::decode_element(element, value).iter().for_each(|(name, entries)| totals.add(name, entries));
    }
    totals.match_record()
}
