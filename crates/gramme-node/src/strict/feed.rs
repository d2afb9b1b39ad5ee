//! The change feed of a strict bucket. A cursor's clocks are indexes of the log, and each page is a read round at the leader.

use super::calls::wrong_output;
use super::disk::page_of;
use super::door::{self, Options};
use super::draft::Base;
use super::restore::marker::is_marker;
use crate::env::Mono;
use crate::store::rows::{self, KIND_DATA};
use crate::strict::Strict;
use bytes::Bytes;
use gramme_core::codec::decode_record;
use gramme_core::limits::{LIST_PAGE_BYTES_MAX, LIST_PAGE_KEYS_MAX, RECENT_DOTS_MAX};
use gramme_core::seen::SeenRow;
use gramme_core::{Key, Seen};
use gramme_storage::{Page, Scan};
use gramme_wire::feed::{FeedPage, FeedReply, PageRequest, Start};
use gramme_wire::strict::{Output, Work};
use gramme_wire::{Failure, Reason};
use std::collections::{BTreeSet, VecDeque};

pub(crate) async fn feed_page(
    node: &Strict,
    request: PageRequest,
    deadline: Mono,
) -> Result<FeedReply, Failure> {
    let bucket = request.bucket.clone();
    match door::submit(node, &bucket, Work::Feed(Box::new(request)), Options::read(deadline)).await? {
        Output::Feed(reply) => Ok(*reply),
        _ => Err(wrong_output()),
    }
}

/// The rows of the records that a leader's last rounds have written, with their indexes.
pub(super) struct RecentRows {
    /// No row that was written after this index is missing.
    since: u64,
    rows: VecDeque<(u64, Bytes)>,
}

impl RecentRows {
    pub(super) fn new(since: u64) -> RecentRows {
        RecentRows { since, rows: VecDeque::new() }
    }

    pub(super) fn add(&mut self, index: u64, rows: impl Iterator<Item = Bytes>) {
        self.rows.extend(rows.map(|row| (index, row)));
        let excess = self.rows.len().saturating_sub(RECENT_DOTS_MAX);
        self.since = self.rows.drain(..excess).next_back().map_or(self.since, |(index, _)| index);
    }

    /// Returns the rows after `after` that the entries above `done` have written, if it has them all.
    fn above(&self, done: u64, after: Option<&Bytes>) -> Option<BTreeSet<&Bytes>> {
        let rows = self.rows.iter().rev().take_while(|(index, _)| *index > done).map(|(_, row)| row);
        (done >= self.since).then(|| rows.filter(|&row| Some(row) > after).collect())
    }
}

impl Base<'_> {
    pub(super) async fn feed_page(
        &self,
        PageRequest { cursor, start, .. }: &PageRequest,
    ) -> Result<FeedReply, Reason> {
        let (group, horizon) = (self.replica.bucket.group, self.state.horizon);
        let done = cursor.done.as_ref().map(|done| done.row(group.incarnation).map_or(0, SeenRow::base));
        let mut seen = Seen::new();
        seen.set_row(group.incarnation, SeenRow::from_ranges([(0, self.index)]));
        let has_missed =
            horizon.incarnation == group.incarnation && done.is_some_and(|done| done < horizon.n);
        if has_missed || cursor.group != Some(group.incarnation) || !seen.contains(&cursor.shown) {
            return Ok(FeedReply::Gap);
        }
        let after = cursor.pass.as_ref().map(|pass| rows::key_row(group.partition, KIND_DATA, &pass.after));
        let page = match start {
            Start::Now => Page::default(),
            _ => self.changed_rows(done, after).await.ok_or(Reason::Damaged)?,
        };
        let (mut entries, mut last) = (Vec::new(), None);
        for (row, encoded) in page.rows {
            let key = Key::from_joined(rows::rest(&row)).map_err(|_| Reason::Damaged)?;
            let record = decode_record(&encoded).map_err(|_| Reason::Damaged)?;
            // A recovered bucket has records of its former group, which only the first pass needs.
            let is_own = record.siblings().iter().any(|sibling| sibling.dot.incarnation == group.incarnation);
            if cursor.wants(&record) && (is_own || done.is_none()) && !is_marker(&record) {
                entries.push((Bytes::copy_from_slice(key.key()), encoded));
            }
            last = Some(key);
        }
        let cursor = cursor.advance(cursor.target(&seen), last.filter(|_| page.more), seen.clone());
        Ok(FeedReply::Page(FeedPage { entries, cursor }))
    }

    /// Returns a page that has at least the rows which have changed above `done`; `None` if some are damaged.
    async fn changed_rows(&self, done: Option<u64>, after: Option<Bytes>) -> Option<Page> {
        let disk = &self.replica.parts.disk;
        let rows_max = LIST_PAGE_KEYS_MAX.min(self.node.options.upkeep.page_records_max);
        let recent = done.and_then(|done| self.recent.above(done, after.as_ref()));
        if recent.as_ref().is_none_or(|rows| !rows.is_empty()) {
            // The engine shows only durable rows.
            disk.sync().await;
        }
        let Some(recent) = recent else {
            return disk.scan(Scan { rows_max, ..page_of(disk.row(KIND_DATA, &[]), after) }).await.ok();
        };
        let (mut page, mut bytes) = (Page::default(), 0);
        for row in recent {
            page.more = page.rows.len() >= rows_max || bytes > LIST_PAGE_BYTES_MAX;
            if page.more {
                break;
            }
            let read = disk.retry(async || disk.env.engine().get(row).await).await;
            if let Some(encoded) = read.ok_or_else(|| disk.damaged(KIND_DATA)).ok()? {
                bytes += encoded.len();
                page.rows.push((row.clone(), encoded));
            }
        }
        Some(page)
    }
}
