//! Serves the feed at a home: reads the records that have writes which a cursor lacks.

use super::{WAIT_TICKS, next_tick};
use crate::replica::Replica;
use crate::store::{disk, rows};
use crate::strict::Strict;
use bytes::Bytes;
use gramme_core::codec::decode_record;
use gramme_core::feed::Cursor;
use gramme_core::limits::{LIST_PAGE_BYTES_MAX, LIST_PAGE_KEYS_MAX, PULL_KEYS_MAX};
use gramme_core::{Key, PartitionId, Seen};
use gramme_storage::Scan;
use gramme_wire::Reason;
use gramme_wire::feed::{FeedPage, FeedReply, FeedRequest, PageRequest, Start};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

pub(crate) async fn serve(
    node: &Strict,
    partition: PartitionId,
    request: FeedRequest,
) -> Result<FeedReply, Reason> {
    match request {
        FeedRequest::Page(request) => page(node, partition, request).await,
        FeedRequest::Seen => {
            Ok(FeedReply::Seen(durably_seen(node, &*complete_home(node, partition)?).await?))
        }
        FeedRequest::Confirm(writes) => {
            let home = node.home(partition).ok_or(Reason::WrongNode)?;
            let is_confirmed =
                has_soon(node, &home, &writes).await && durably_seen(node, &home).await?.contains(&writes);
            Ok(if is_confirmed { FeedReply::Confirmed } else { FeedReply::Behind })
        }
    }
}

async fn page(
    node: &Strict,
    partition: PartitionId,
    PageRequest { bucket, cursor, start }: PageRequest,
) -> Result<FeedReply, Reason> {
    for _ in (0..WAIT_TICKS).filter(|_| start == Start::AfterChanges) {
        next_tick(node).await;
        if cursor.done.as_ref() != Some(&complete_home(node, partition)?.seen()) {
            break;
        }
    }
    let home = complete_home(node, partition)?;
    let generation = node.generation_of(&home);
    has_soon(node, &home, &cursor.shown).await;
    let before = durably_seen(node, &home).await?;
    // A home that lags could replace a newer state at the consumer with an older one.
    if !before.contains(&cursor.shown) {
        return Ok(FeedReply::Behind);
    }
    let (target, is_small) = (cursor.target(&before), matches!(start, Start::AfterChanges | Start::AtOnce));
    let (entries, next) = match recent_rows(node, &home, &bucket, &cursor, target) {
        _ if start == Start::Now => Default::default(),
        Some(rows) => {
            read_rows(
                node,
                &home,
                &cursor,
                rows,
                if is_small { SMALL_PAGE_BYTES } else { LIST_PAGE_BYTES_MAX },
            )
            .await?
        }
        None if is_small => return Ok(FeedReply::TooMany),
        None => scan(node, &home, &bucket, &cursor).await?,
    };
    if is_small && (next.is_some() || bytes_of(&entries) > SMALL_PAGE_BYTES) {
        return Ok(FeedReply::TooMany);
    }
    let after = if entries.is_empty() { before.clone() } else { durably_seen(node, &home).await? };
    // A conversion removes the ordinary records.
    if node.generation_of(&*complete_home(node, partition)?) != generation || node.is_strict(&bucket) {
        return Err(Reason::WrongNode);
    }
    // A tombstone may have been removed while the page was read.
    let horizon = home.horizon(&bucket);
    if cursor.done.as_ref().is_some_and(|done| !home.bases_of(done).reaches(&horizon)) {
        return Ok(if home.bases_of(&after).reaches(&horizon) { FeedReply::Gap } else { FeedReply::Behind });
    }
    Ok(FeedReply::Page(FeedPage { entries, cursor: cursor.advance(target, next, after) }))
}

fn complete_home(node: &Strict, partition: PartitionId) -> Result<Rc<Replica>, Reason> {
    node.home(partition).filter(|home| node.is_complete(home)).ok_or(Reason::WrongNode)
}

async fn durably_seen(node: &Strict, home: &Replica) -> Result<Seen, Reason> {
    Ok(home.durably_seen(node.directory.get()).await.map_err(disk)?.1)
}

/// Waits briefly for writes that may be on their way, and returns whether the home has them.
async fn has_soon(node: &Strict, home: &Replica, writes: &Seen) -> bool {
    for pause_ms in [2, 8, 30, 100] {
        if home.seen().contains(writes) {
            return true;
        }
        node.env.sleep_until(node.env.now() + Duration::from_millis(pause_ms)).await;
    }
    home.seen().contains(writes)
}

/// Returns the remaining rows of the pass, if the shard's log of recent writes has them all.
fn recent_rows(
    node: &Strict,
    home: &Replica,
    bucket: &str,
    cursor: &Cursor,
    target: &Seen,
) -> Option<BTreeSet<Bytes>> {
    let (partition, lacking) = (home.partition(), cursor.done.as_ref()?.lacking(target));
    let mut found =
        node.store.recent().rows_of(lacking, &rows::row(partition.0, rows::KIND_DATA, &[]), PULL_KEYS_MAX)?;
    let (prefix, after) =
        (rows::bucket_row(partition, bucket), cursor.pass.as_ref().map(|pass| home.row(&pass.after)));
    found.retain(|row| row.starts_with(&prefix) && Some(row) > after.as_ref());
    Some(found)
}

/// Keys with their encoded records, and the page's last key unless it ends the pass.
type Page = (Vec<(Bytes, Bytes)>, Option<Key>);

async fn read_rows(
    node: &Strict,
    home: &Replica,
    cursor: &Cursor,
    mut rows: BTreeSet<Bytes>,
    bytes_max: usize,
) -> Result<Page, Reason> {
    let (mut entries, mut bytes) = (Vec::new(), 0);
    while let Some(row) = rows.pop_first() {
        let key = Key::from_joined(rows::rest(&row)).map_err(|_| Reason::Damaged)?;
        let stored = home.read(&key).await.map_err(disk)?;
        if cursor.wants(stored.record()) {
            bytes += row.len() + stored.encoded.len();
            entries.push((Bytes::copy_from_slice(key.key()), stored.encoded.clone()));
        }
        if (bytes > bytes_max || entries.len() >= records_max(node)) && !rows.is_empty() {
            return Ok((entries, Some(key)));
        }
    }
    Ok((entries, None))
}

async fn scan(node: &Strict, home: &Replica, bucket: &str, cursor: &Cursor) -> Result<Page, Reason> {
    let (prefix, after) =
        (rows::bucket_row(home.partition(), bucket), cursor.pass.as_ref().map(|pass| home.row(&pass.after)));
    let scan = Scan { prefix, after, rows_max: records_max(node), bytes_max: LIST_PAGE_BYTES_MAX };
    let page = home.scan(scan).await.map_err(disk)?;
    if !page.is_intact {
        return Err(Reason::Damaged);
    }
    let (mut entries, next) =
        (Vec::new(), page.rows.last().filter(|_| page.more).map(|(key, _)| key.clone()));
    for (key, encoded) in page.rows {
        if cursor.wants(&decode_record(&encoded).map_err(|_| Reason::Damaged)?) {
            entries.push((Bytes::copy_from_slice(key.key()), encoded));
        }
    }
    Ok((entries, next))
}

fn records_max(node: &Strict) -> usize {
    LIST_PAGE_KEYS_MAX.min(node.options.upkeep.page_records_max)
}

fn bytes_of(entries: &[(Bytes, Bytes)]) -> usize {
    entries.iter().map(|(key, record)| key.len() + record.len()).sum()
}

/// All partitions of a consumer wait for changes at once, so their pages must be small.
const SMALL_PAGE_BYTES: usize = 16 << 10;
