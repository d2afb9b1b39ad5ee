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
use gramme_core::{Dot, Incarnation, Key, Record};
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

/// Reads one page of a partition for a backup.
pub(crate) async fn copy(node: &Strict, page: CopyPage, deadline: Mono) -> Result<Copied, Failure> {
    let (strict, CopyPage { partition, after, keys_max }) = (node.strict_buckets(), page);
    let is_first = after.is_none() && keys_max > 0;
    let versions = if is_first { Some(versions(node, &strict, deadline).await?) } else { None };
    let read_ordinary = async |after| {
        coordinate::copy(node, CopyPage { partition, after, keys_max }, CopyFor::Backup, deadline).await
    };
    let read_strict = async |bucket: &str, after| {
        let (bucket, prefix) = (bucket.to_owned(), Bytes::new());
        let listing = ListPage { partition, bucket, prefix, after, keys_max, values: keys_max > 0, r: None };
        list(node, listing, deadline).await.map(|listed| (listed.entries, listed.next_after))
    };
    let buckets = strict.all().iter().map(|bucket| &*bucket.name);
    let copied = copy_in_order(buckets, after, read_ordinary, read_strict).await?;
    let seen = versions.zip(copied.seen).map(|(versions, seen)| seen_with(versions.into_iter(), seen));
    Ok(Copied { seen, ..copied })
}

/// Reads the page that follows a key, from the ordinary buckets or from the strict one that comes next in the order of all keys.
pub(crate) async fn copy_in_order<'b>(
    strict_buckets: impl Iterator<Item = &'b str>,
    mut after: Option<Bytes>,
    read_ordinary: impl AsyncFn(Option<Bytes>) -> Result<Copied, Failure>,
    read_strict: impl AsyncFn(&str, Option<Bytes>) -> Result<(Vec<(Bytes, Record)>, Option<Bytes>), Failure>,
) -> Result<Copied, Failure> {
    let (mut ranges, mut first_seen) = (Vec::from_iter(strict_buckets.map(KeyRange::new)), None);
    ranges.sort_by(|one, other| one.start.cmp(&other.start));
    loop {
        let next = ranges.iter().find(|range| after.as_ref() < Some(&range.end));
        let copied = match next {
            Some(range) if after.as_ref() >= Some(&range.start) => range.page(
                read_strict(range.bucket, after.map(|after| after.slice(range.start.len()..))).await?,
            )?,
            _ => before(next, read_ordinary(after).await?),
        };
        let seen = *first_seen.get_or_insert(copied.seen);
        let is_at_boundary = next.is_some_and(|range| {
            [&range.start, &range.end].into_iter().any(|bound| copied.next_after.as_ref() == Some(bound))
        });
        if !copied.entries.is_empty() || !is_at_boundary {
            return Ok(Copied { seen, ..copied });
        }
        after = copied.next_after;
    }
}

/// Extends the hash of what a partition's homes have seen by the last entries of the strict buckets, if there are any.
pub(crate) fn seen_with(versions: impl ExactSizeIterator<Item = Dot>, ordinary: u64) -> u64 {
    if versions.len() == 0 { ordinary } else { tag_of(versions.chain([Dot::new(Incarnation(0), ordinary)])) }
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

/// A bucket's place among the keys of all buckets. Its keys lie between `start` and `end`, and those of no other bucket do.
pub(crate) struct KeyRange<'b> {
    bucket: &'b str,
    pub(crate) start: Bytes,
    end: Bytes,
}

impl KeyRange<'_> {
    pub(crate) fn new(bucket: &str) -> KeyRange<'_> {
        let start = [&[bucket.len() as u8], bucket.as_bytes()].concat();
        let mut end = start.clone();
        end[bucket.len()] += 1;
        KeyRange { bucket, start: start.into(), end: end.into() }
    }

    /// Turns a page of the bucket into one of all buckets.
    fn page(&self, (entries, next_after): (Vec<(Bytes, Record)>, Option<Bytes>)) -> Result<Copied, Failure> {
        let entries = entries
            .into_iter()
            .map(|(key, record)| Ok((Key::new(self.bucket, &key).map_err(|_| wrong_output())?, record)));
        let next_after =
            next_after.map_or(self.end.clone(), |after| [&self.start[..], &after].concat().into());
        Ok(Copied {
            entries: entries.collect::<Result<_, Failure>>()?,
            next_after: Some(next_after),
            seen: None,
        })
    }
}
