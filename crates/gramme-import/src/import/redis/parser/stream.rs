//! Collects a stream's metadata and consumer groups from a dump, and encodes them like the reply to XINFO STREAM FULL.

use super::RespArray;
use librdb::{StreamConsumerMeta, StreamGroupMeta, StreamId, StreamMeta, StreamPendingEntry};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct StreamInfo {
    fields: RespArray,
    groups: RespArray,
    /// The group that is being parsed. A dump lists its pending entries first, and then each consumer with the ids that it owns.
    group: Option<Group>,
}

#[derive(Default)]
struct Group {
    fields: RespArray,
    consumers: RespArray,
    pending: RespArray,
    unowned: BTreeMap<(u64, u64), StreamPendingEntry>,
    consumer: Vec<u8>,
}

impl StreamInfo {
    pub(super) fn set_counters(&mut self, meta: &StreamMeta) {
        self.fields.name("last-generated-id").id(&meta.last_id);
        self.fields.name("max-deleted-entry-id").id(&meta.max_del_entry_id);
        self.fields.name("entries-added").number(meta.entries_added as i64);
    }

    pub(super) fn begin_group(&mut self, name: &[u8], meta: &StreamGroupMeta) {
        self.end_group();
        let fields = &mut self.group.insert(Group::default()).fields;
        fields.name("name").text(name);
        fields.name("last-delivered-id").id(&meta.last_id);
        fields.name("entries-read").number(meta.entries_read);
    }

    pub(super) fn add_pending(&mut self, entry: &StreamPendingEntry) {
        if let Some(group) = &mut self.group {
            group.unowned.insert((entry.id.ms, entry.id.seq), *entry);
        }
    }

    pub(super) fn begin_consumer(&mut self, name: &[u8], meta: &StreamConsumerMeta) {
        let Some(group) = &mut self.group else { return };
        let mut fields = RespArray::default();
        fields.name("name").text(name);
        fields.name("seen-time").number(meta.seen_time);
        fields.name("active-time").number(meta.active_time);
        group.consumers.list(&fields);
        group.consumer = name.to_vec();
    }

    /// Assigns a pending entry to the consumer that is being parsed.
    pub(super) fn assign(&mut self, id: &StreamId) {
        if let Some(group) = &mut self.group
            && let Some(entry) = group.unowned.remove(&(id.ms, id.seq))
        {
            group.pending.list(&row(&entry, &group.consumer));
        }
    }

    fn end_group(&mut self) {
        let Some(Group { mut fields, consumers, mut pending, unowned, .. }) = self.group.take() else {
            return;
        };
        // Newer Redis releases let a consumer release an entry. It stays pending, so that another consumer can claim it.
        unowned.values().for_each(|entry| pending.list(&row(entry, b"")));
        fields.name("pending").list(&pending);
        fields.name("consumers").list(&consumers);
        self.groups.list(&fields);
    }

    pub(super) fn finish(mut self) -> RespArray {
        self.end_group();
        self.fields.name("groups").list(&self.groups);
        self.fields
    }
}

fn row(entry: &StreamPendingEntry, consumer: &[u8]) -> RespArray {
    let mut row = RespArray::default();
    row.id(&entry.id);
    row.text(consumer);
    row.number(entry.delivery_time as i64);
    row.number(entry.delivery_count as i64);
    row
}
