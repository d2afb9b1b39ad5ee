//! Remembers which ordinary writes a conversion has copied, in a marker for each partition. The last stage removes only those, so a
//! [hidden value](super::hidden) that is written meanwhile stays.

use super::{Conversion, Rows};
use crate::store::StoredRecord;
use crate::strict::records::data_row;
use crate::strict::restore::marker::{contents, copied_key, marker_record};
use bytes::Bytes;
use gramme_core::codec::{Reader, Writer, decode_record};
use gramme_core::frontier::{read_frontier, write_frontier};
use gramme_core::limits::META_BYTES_MAX;
use gramme_core::{Dot, Frontier, PartitionId, Record};

impl Conversion<'_> {
    /// Returns the inner `None` if the partition has no marker: a leader of 0.3.0 has copied it, or it has too many incarnations.
    pub(super) async fn copied_writes(&self, partition: PartitionId) -> Option<Option<Frontier>> {
        let (disk, row) = (&self.replica.parts.disk, self.marker_row(partition));
        disk.sync().await;
        let stored = disk.retry(async || self.node.env.engine().get(&row).await).await?;
        let Some(stored) = stored else { return Some(None) };
        let contents = contents(&decode_record(&stored).ok()?);
        Some(contents.and_then(|contents| read_frontier(&mut Reader::new(&contents)).ok()))
    }

    /// Returns the row that says that these writes of a partition are copied.
    pub(super) fn mark_copied(&self, partition: PartitionId, writes: &Frontier) -> (Bytes, Option<Bytes>) {
        let mut writer = Writer::new();
        write_frontier(&mut writer, writes);
        let (contents, dot) = (writer.into_bytes(), Dot::new(self.replica.bucket.group.incarnation, 1));
        let marker = (contents.len() <= CONTENTS_BYTES_MAX).then(|| marker_record(self.node, dot, &contents));
        (self.marker_row(partition), marker.map(|marker| StoredRecord::new(&marker).encoded))
    }

    pub(super) fn marker_removals(&self) -> Rows {
        let partitions = (0..self.node.layout().partitions() as u16).map(PartitionId);
        partitions.map(|partition| (self.marker_row(partition), None)).collect()
    }

    fn marker_row(&self, partition: PartitionId) -> Bytes {
        let bucket = &self.replica.bucket;
        data_row(self.node, bucket.group, &copied_key(&bucket.name, bucket.first_incarnation(), partition))
    }
}

/// Returns the least frontier that covers a record's history.
pub(super) fn writes_in(record: &Record) -> Frontier {
    Frontier::from_bases(record.clock.intervals().iter().map(|interval| (interval.incarnation, interval.hi)))
}

/// Leaves room for the marker's name and version.
const CONTENTS_BYTES_MAX: usize = META_BYTES_MAX - 64;
