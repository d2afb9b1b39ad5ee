//! Lists a strict bucket, and adds it to the pages of a backup. Its keys belong to the same partitions of the ring as ordinary ones, so
//! cursors, SCAN and backups work alike in both kinds of bucket.

use super::calls::{decode, inspect, wrong_output};
use super::door::{self, Options};
use crate::coordinate::{self, CopyFor};
use crate::env::Mono;
use crate::request::{Copied, CopyPage, ListPage, Listed};
use crate::strict::Strict;
use bytes::Bytes;
use futures_util::future::try_join_all;
use gramme_core::bucket::Mode;
use gramme_core::record::tag_of;
use gramme_core::strict::StrictBuckets;
use gramme_core::{Dot, Incarnation, Key};
use gramme_wire::Failure;
use gramme_wire::strict::{Listing, Output, Work};

pub(crate) async fn list(node: &Strict, page: ListPage, deadline: Mono) -> Result<Listed, Failure> {
    let ListPage { partition, bucket, prefix, after, keys_max, values: has_values, .. } = page;
    if usize::from(partition.0) >= node.layout().partitions() {
        return Err(Failure::invalid(format!("there is no partition {partition}")));
    }
    let work = Work::List(Listing { partition, prefix, after, keys_max, has_values });
    let Output::Listed(page) = door::submit(node, &bucket, work, Options::read(deadline)).await? else {
        return Err(wrong_output());
    };
    let entries = page
        .entries
        .into_iter()
        .map(|(key, record)| Ok((key, decode(&record)?)))
        .collect::<Result<_, Failure>>()?;
    Ok(Listed {
        entries,
        next_after: page.next_after,
        mode: Mode::Lww,
        now_ms: page.now_ms,
        stored_keys: None,
    })
}

/// Reads one page of a partition for a backup. A page has the keys of ordinary buckets, or those of one strict bucket.
pub(crate) async fn copy(node: &Strict, mut page: CopyPage, deadline: Mono) -> Result<Copied, Failure> {
    let strict = node.strict_buckets();
    let mut ranges: Vec<KeyRange<'_>> =
        strict.all().iter().map(|bucket| KeyRange::new(&bucket.name)).collect();
    ranges.sort_by(|one, other| one.start.cmp(&other.start));
    let is_first = page.after.is_none() && page.keys_max > 0;
    let (mut versions, mut seen) =
        (if is_first { Some(versions(node, &strict, deadline).await?) } else { None }, None);
    loop {
        let next = ranges.iter().find(|range| page.after.as_ref() < Some(&range.end));
        let copied = match next {
            Some(range) if page.after.as_ref() >= Some(&range.start) => {
                copy_strict(node, range, &page, deadline).await?
            }
            _ => before(next, coordinate::copy(node, page.clone(), CopyFor::Backup, deadline).await?),
        };
        if let Some((versions, ordinary)) = versions.take().zip(copied.seen) {
            seen =
                Some(tag_of(versions.into_iter().chain([Dot { incarnation: Incarnation(0), n: ordinary }])));
        }
        let is_at_boundary = next.is_some_and(|range| {
            [&range.start, &range.end].into_iter().any(|bound| copied.next_after.as_ref() == Some(bound))
        });
        if !copied.entries.is_empty() || !is_at_boundary {
            return Ok(Copied { seen, ..copied });
        }
        page.after = copied.next_after;
    }
}

/// The last entry of each strict bucket's log.
async fn versions(node: &Strict, strict: &StrictBuckets, deadline: Mono) -> Result<Vec<Dot>, Failure> {
    try_join_all(strict.all().iter().map(async |bucket| {
        Ok(Dot { incarnation: bucket.group.incarnation, n: inspect(node, &bucket.name, deadline).await?.1 })
    }))
    .await
}

/// Cuts an ordinary page off at the next strict bucket, whose ordinary records may not be removed yet.
fn before(next: Option<&KeyRange<'_>>, mut copied: Copied) -> Copied {
    if let Some(KeyRange { start, .. }) =
        next.filter(|next| copied.next_after.as_ref().is_none_or(|after| *after > next.start))
    {
        copied.entries.retain(|(key, _)| key.as_bytes() < &start[..]);
        copied.next_after = Some(start.clone());
    }
    copied
}

async fn copy_strict(
    node: &Strict,
    range: &KeyRange<'_>,
    page: &CopyPage,
    deadline: Mono,
) -> Result<Copied, Failure> {
    let listing = ListPage {
        partition: page.partition,
        bucket: range.bucket.to_owned(),
        prefix: Bytes::new(),
        after: page.after.as_ref().map(|after| after.slice(range.start.len()..)),
        keys_max: page.keys_max,
        values: page.keys_max > 0,
        r: None,
    };
    let Listed { entries, next_after, .. } = list(node, listing, deadline).await?;
    let entries = entries
        .into_iter()
        .map(|(key, record)| Ok((Key::new(range.bucket, &key).map_err(|_| wrong_output())?, record)));
    let next_after = next_after.map_or(range.end.clone(), |after| [&range.start[..], &after].concat().into());
    Ok(Copied { entries: entries.collect::<Result<_, Failure>>()?, next_after: Some(next_after), seen: None })
}

/// A bucket's place among the keys of all buckets. Its keys lie between `start` and `end`, and those of no other bucket do.
pub(super) struct KeyRange<'b> {
    bucket: &'b str,
    pub(super) start: Bytes,
    end: Bytes,
}

impl KeyRange<'_> {
    pub(super) fn new(bucket: &str) -> KeyRange<'_> {
        let start = [&[bucket.len() as u8], bucket.as_bytes()].concat();
        let mut end = start.clone();
        end[bucket.len()] += 1;
        KeyRange { bucket, start: start.into(), end: end.into() }
    }
}
