//! A round's work other than Redis commands: the gets and puts of HTTP clients, and listings.

use super::disk::{Disk, page_of};
use super::records::{Records, stored_bucket};
use crate::coordinate::is_met;
use crate::replica::counter_at;
use crate::request::Got;
use crate::store::rows;
use crate::transact::announce_work;
use bytes::Bytes;
use gramme_core::bucket::Mode;
use gramme_core::codec::{decode_record, encode_record};
use gramme_core::limits::{LIST_PAGE_BYTES_MAX, LIST_PAGE_KEYS_MAX, elements_ms};
use gramme_core::{Context, Dot, Key, Record, counter};
use gramme_storage::Scan;
use gramme_wire::strict::{Listing, Output, Page, WorkResult};
use gramme_wire::{Failure, Op, Put, Reason};

/// The round must have loaded the key.
pub(super) async fn get(records: &Records<'_>, key: &Key) -> WorkResult {
    Ok(Output::Found { record: encode_whole(records, key).await?, now_ms: records.now_ms })
}

async fn encode_whole(records: &Records<'_>, key: &Key) -> Result<Bytes, Box<Failure>> {
    let stored = records.stored(key)?;
    let work_ms =
        stored.large_collections().map(|elements| elements_ms(elements.len(), elements.bytes())).max();
    announce_work(records.node, work_ms.unwrap_or(0)).await;
    Ok(stored.encode_with_elements(usize::MAX))
}

/// Stages a put in the round with this index. The round must have loaded its key, and must not write it otherwise.
pub(super) fn put(records: &mut Records<'_>, put: &Put, index: u64) -> WorkResult {
    let (record, now_ms) = (records.stored(&put.key)?.record(), records.now_ms);
    let name = matches!(put.op, Op::Add { named: true, .. }).then_some(put.request);
    if let Some(sum) = name.and_then(|name| counter::already_applied(record, name, now_ms)) {
        return Ok(Output::Written { dot: Dot::default(), sum: Some(sum) });
    }
    if let Some(dot) = put.find_in(record) {
        return Ok(Output::Written { dot, sum: None });
    }
    let (context, acks, explain) = (Context::blind(), Default::default(), Vec::new());
    let got = Got { record: record.clone(), mode: Mode::Lww, now_ms, context, acks, explain };
    if !is_met(put, &got) {
        return Err(Box::new(Failure::not_applied(Reason::ConditionFailed)));
    }
    let (dot, after) = records.stage(put, index).map_err(Failure::not_applied)?;
    Ok(Output::Written { dot, sum: counter_at(after, dot).filter(|_| matches!(put.op, Op::Add { .. })) })
}

pub(super) async fn list(records: &mut Records<'_>, disk: &Disk, listing: &Listing) -> WorkResult {
    let start = rows::bucket_row(disk.group.partition, &stored_bucket(listing.partition));
    let row = |key: &Bytes| Bytes::from([&start[..], key].concat());
    let scan = page_of(row(&listing.prefix), listing.after.as_ref().map(row));
    // The engine shows only durable rows.
    disk.sync().await;
    let scan = Scan { rows_max: (listing.keys_max as usize).clamp(1, LIST_PAGE_KEYS_MAX), ..scan };
    let read = if listing.has_values { disk.scan(scan).await } else { disk.scan_outlines(scan).await };
    let Ok(read) = read else {
        let reason = Reason::Disk(
            "the leader of this strict bucket has found damaged rows, and is repairing them: try again"
                .to_owned(),
        );
        return Err(Box::new(Failure::not_applied(reason)));
    };
    let name_in = |row: &Bytes| row.slice(start.len()..);
    let next_after = read.rows.last().filter(|_| read.more).map(|(row, _)| name_in(row));
    let (mut page, mut bytes) = (Page { next_after, now_ms: records.now_ms, ..Page::default() }, 0);
    for (row, encoded) in &read.rows {
        let name = name_in(row);
        if let Some(record) = entry(records, &name, encoded, listing.has_values).await? {
            bytes += record.len();
            page.entries.push((name.clone(), record));
        }
        if bytes > LIST_PAGE_BYTES_MAX {
            page.next_after = Some(name);
            break;
        }
    }
    Ok(Output::Listed(page))
}

/// Returns a row's record for a listing, if it has a value.
async fn entry(
    records: &mut Records<'_>,
    name: &[u8],
    encoded: &Bytes,
    has_values: bool,
) -> Result<Option<Bytes>, Box<Failure>> {
    let now_ms = records.now_ms;
    let is_visible = |record: &Record| record.has_visible_value(Mode::Lww, now_ms);
    match decode_record(encoded) {
        Ok(record) if is_visible(&record) && !has_values => {
            return Ok(Some(encode_record(&record.without_values())));
        }
        Ok(record) if is_visible(&record) && record.summaries().next().is_none() => {
            return Ok(Some(encoded.clone()));
        }
        Ok(record) if record.values(0).next().is_none() => return Ok(None),
        _ => {}
    }
    // Loading reads the elements of a large collection, deletes an expired value, and has a damaged record repaired.
    let key = Key::new(&records.bucket.name, name).map_err(Failure::invalid)?;
    records.load(&[&key]).await.map_err(Failure::not_applied)?;
    if is_visible(records.stored(&key)?.record()) {
        encode_whole(records, &key).await.map(Some)
    } else {
        Ok(None)
    }
}
