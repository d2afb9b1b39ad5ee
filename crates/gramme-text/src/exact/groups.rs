//! The exact form of a stream's counters and consumer groups.

use super::read::{Reader, each_item, stream_id};
use super::write::View;
use bytes::Bytes;
use gramme_core::collection::entries::{self, Header, Id};
use gramme_core::collection::groups::{Consumer, Group, Pending};
use gramme_core::collection::{Edit, Elements};
use gramme_core::limits::GROUP_NAME_BYTES_MAX;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;

/// A group in JSON. Its lists can be long, so they are written from iterators and read item by item.
#[derive(Deserialize, Serialize)]
struct GroupJson<C, P, L> {
    name: String,
    last_delivered_id: String,
    entries_read: Option<u64>,
    consumers: Option<C>,
    pending: Option<P>,
    late: Option<L>,
}

#[derive(Deserialize, Serialize)]
struct ConsumerJson {
    name: String,
    seen_ms: u64,
    active_ms: Option<u64>,
}

/// The stream fields that were added in format 3.
#[derive(Serialize)]
pub struct StreamState<'v> {
    #[serde(skip_serializing_if = "Option::is_none")]
    max_deleted_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    entries_added: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    groups: Option<Groups<'v>>,
}

impl<'v> StreamState<'v> {
    pub fn new(view: View<'v>) -> StreamState<'v> {
        let header = Some(Header::read(view.elements)).filter(Header::has_counters);
        StreamState {
            max_deleted_id: header.map(|header| header.max_deleted.to_string()),
            entries_added: header.map(|_| entries::added(view.elements)),
            groups: (Group::count(view.elements) > 0).then_some(Groups(view)),
        }
    }
}

struct Groups<'v>(View<'v>);

impl Serialize for Groups<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let (view, stream) = (self.0, self.0.elements);
        let consumer = move |(name, Consumer { seen_ms, active_ms }): (Bytes, Consumer)| ConsumerJson {
            name: view.string(&name),
            seen_ms,
            active_ms,
        };
        let pending = move |(id, entry): (Id, Pending)| {
            (id.to_string(), view.string(&entry.consumer), entry.delivered_ms, entry.deliveries)
        };
        out.collect_seq(Group::all(stream).map(|group| {
            let [for_consumers, for_pending, for_late] = [(); 3].map(|()| group.clone());
            GroupJson {
                name: view.string(&group.name),
                last_delivered_id: group.position.to_string(),
                entries_read: group.entries_read,
                consumers: Some(List(move || for_consumers.consumers(stream).map(consumer))),
                pending: Some(List(move || for_pending.pending_from(stream, Id::ZERO).map(pending))),
                late: Some(List(move || for_late.late(stream).map(|id| id.to_string()))),
            }
        }))
    }
}

/// Serializes as a JSON array. The items come from the iterator that the wrapped function returns.
struct List<F>(F);

impl<F: Fn() -> I, I: Iterator<Item: Serialize>> Serialize for List<F> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_seq(self.0())
    }
}

/// Returns the names of a stream's groups and consumers.
pub(super) fn names(stream: &Elements) -> impl Iterator<Item = Bytes> {
    Group::all(stream).flat_map(|group| {
        let owners: Vec<Bytes> = group.owners(stream).map(|(name, _)| name).collect();
        group.consumers(stream).map(|(name, _)| name).chain(owners).chain([group.name])
    })
}

/// Parses the consumer groups, and calls `add` with one edit for each group, consumer, pending entry and late id.
pub(super) fn read(
    reader: &Reader,
    json: &RawValue,
    add: &mut impl FnMut(Edit) -> Result<(), String>,
) -> Result<(), String> {
    let name = |text: String| match reader.bytes(text)? {
        name if name.len() <= GROUP_NAME_BYTES_MAX => Ok(name),
        _ => Err(format!("the name of a group or a consumer may have at most {GROUP_NAME_BYTES_MAX} bytes")),
    };
    each_item(json, |json: GroupJson<&RawValue, &RawValue, &RawValue>| {
        let position = stream_id(&json.last_delivered_id)?;
        let group = Group { name: name(json.name)?, position, entries_read: json.entries_read, epoch: 0 };
        add(group.put())?;
        if let Some(consumers) = json.consumers {
            each_item(consumers, |ConsumerJson { name: text, seen_ms, active_ms }| {
                add(group.set_consumer(&name(text)?, Some(Consumer { seen_ms, active_ms })))
            })?;
        }
        if let Some(pending) = json.pending {
            each_item(pending, |(id, consumer, delivered_ms, deliveries): (String, String, u64, u64)| {
                let pending = Pending { consumer: name(consumer)?, delivered_ms, deliveries };
                add(group.set_pending(stream_id(&id)?, Some(&pending)))
            })?;
        }
        json.late
            .map_or(Ok(()), |late| each_item(late, |id: String| add(group.set_late(stream_id(&id)?, true))))
    })
}
