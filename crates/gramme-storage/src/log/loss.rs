//! Reports through a special row ([`LOSS_ROW`]) that damage has destroyed rows along with their keys.
//!
//! Invariant: the loss row is durable before a hint file covers the damaged groups. Later starts read the hint file instead of those
//! groups, and would not notice the loss.

use super::Shared;
use super::disk::Disk;
use super::format::write_record;
use super::moves::{Move, MoveKind};
use super::recover::Refusal;
use super::writer::Writer;
use crate::committer::{Log, NotAppended};
use crate::engine::{Batch, Change, LOSS_ROW};
use crate::read_pool::Tables;
use bytes::Bytes;
use std::io;
use xxhash_rust::xxh3::xxh3_64;

/// The damaged groups with lost rows that were found at startup.
#[derive(Default)]
pub(super) struct Losses {
    /// Each group's segment salt, or its own number if the salt is lost, and its offset.
    groups: Vec<(u64, u64)>,
    /// The same locations, in human-readable form.
    pub(super) places: Vec<String>,
    /// The loss row's value, if the disk had no space for it.
    pub(super) unsaved: Option<Bytes>,
}

impl Losses {
    pub(super) fn add(&mut self, segment: &str, salt: u64, at: u64) {
        self.groups.push((salt, at));
        self.places.push(format!("{segment}, byte {at}"));
    }

    /// Writes the loss row, unless it already reports these losses. Returns `false` if the disk has no space for it.
    pub(super) fn report<D: Disk>(
        mut self,
        shared: &Shared<D>,
        writer: &mut Writer<D>,
    ) -> Result<bool, Refusal> {
        if self.groups.is_empty() {
            return Ok(true);
        }
        let value = value_of(&self.groups);
        if !shared.loss_row_equals(&value) {
            let mut batch = Batch::new();
            batch.set(&LOSS_ROW[..], value.clone());
            match writer.append(&[&batch]) {
                Ok(()) => writer.sync().map_err(|fault| io::Error::other(fault.0))?,
                Err(NotAppended::NoSpace) => self.unsaved = Some(value),
                Err(NotAppended::Fault(fault)) => return Err(io::Error::other(fault.0).into()),
            }
        }
        let is_durable = self.unsaved.is_none();
        // This cannot fail, because no other code sets `losses`.
        let _ = shared.losses.set(self);
        Ok(is_durable)
    }
}

impl<D: Disk> Shared<D> {
    /// Whether the loss in this damaged group has been durably reported. If not, queues the report for the writer.
    pub(super) fn ensure_reported(&self, salt: u64, at: u64) -> bool {
        if self.losses.get().is_some_and(|losses| losses.groups.contains(&(salt, at))) {
            return true;
        }
        let value = value_of(&[(salt, at)]);
        if self.loss_row_equals(&value) {
            let place = self.index.get(&LOSS_ROW);
            let synced = place.and_then(|place| Some(self.segments.get(place.segment)?.synced().at));
            return synced.zip(place).is_some_and(|(synced, place)| u64::from(place.at) < synced);
        }
        let mut record = Vec::new();
        write_record(&mut record, &Change::Set(Bytes::copy_from_slice(&LOSS_ROW), value));
        // If the store is closed the report is dropped, but the next start finds the damage again.
        self.moves.add(Move { key: LOSS_ROW[..].into(), kind: MoveKind::New, record });
        false
    }

    fn loss_row_equals(&self, value: &Bytes) -> bool {
        matches!(Tables::get(self, &LOSS_ROW), Ok(Some(stored)) if stored == *value)
    }
}

/// Returns the loss row's value: a hash of the locations, so that the same losses give the same value at each start.
fn value_of(groups: &[(u64, u64)]) -> Bytes {
    let bytes: Vec<u8> =
        groups.iter().flat_map(|(salt, at)| [*salt, *at]).flat_map(u64::to_le_bytes).collect();
    Bytes::copy_from_slice(&xxh3_64(&bytes).to_le_bytes())
}
