//! Reads the groups of a segment in order, salvaging damaged ones.

use super::disk::DiskFile;
use super::format::{GROUP_BYTES, GroupHead, Header, Record, group_head, is_intact};
use super::salvage::{Damaged, Salvaged};
use super::sectors::read_around;
use super::segments::{End, Segment};
use std::ops::{Range, RangeBounds};
use std::{io, iter};

/// How much is read at once.
const WINDOW_BYTES: usize = 1 << 20;
/// The most that [`GroupReader::find_later`] reads to rule out values that only look like groups, as a multiple of the segment's length.
const SEARCH_BUDGET_FACTOR: u64 = 4;
/// Damage may cut groups out of a file. This is more than a segment holds, and still leaves clients no chance to guess a number.
pub(super) const MISSING_GROUPS_MAX: u64 = 1 << 24;

/// A cursor over the groups of a segment.
pub(super) struct GroupReader<'a, F> {
    file: &'a F,
    header: Header,
    len: u64,
    /// Where the next group begins, and its number.
    pub(super) at: u64,
    pub(super) next: u64,
    /// The byte range of the last group that was read.
    pub(super) last: Range<u64>,
    /// Whether the groups are known to end exactly at `len`.
    has_end: bool,
    /// The number of the first group of the next segment, if there is one.
    until: Option<u64>,
    /// How many more bytes [`GroupReader::find_later`] may spend on false matches.
    search_budget: u64,
    window: Vec<u8>,
    window_at: u64,
}

/// One intact group, or several consecutive damaged ones.
pub(super) struct Group<'a> {
    pub(super) at: u64,
    /// The group's bytes, with damaged keys corrected.
    pub(super) bytes: &'a [u8],
    /// What could be salvaged, if the group is damaged.
    pub(super) salvaged: Option<Salvaged>,
}

impl Group<'_> {
    /// Returns each record with its offset in the group.
    pub(super) fn records(&self) -> impl Iterator<Item = (usize, Record)> {
        let mut salvaged = self.salvaged.as_ref().map(|salvaged| salvaged.records.iter());
        let mut next = GROUP_BYTES;
        iter::from_fn(move || match &mut salvaged {
            Some(salvaged) => salvaged.next().cloned(),
            None => {
                let at = next;
                let record = Record::claimed(self.bytes, at)?;
                next = record.end;
                Some((at, record))
            }
        })
    }

    /// Whether records with unknown keys were lost.
    pub(super) fn has_losses(&self) -> bool {
        self.salvaged.as_ref().is_some_and(|salvaged| salvaged.has_losses)
    }
}

impl<'a, F: DiskFile> GroupReader<'a, F> {
    /// Starts reading at `from`. `until` is the number of the next segment's first group, if there is one.
    pub(super) fn new(segment: &'a Segment<F>, from: End, until: Option<u64>) -> GroupReader<'a, F> {
        GroupReader {
            file: &segment.file,
            header: segment.header(),
            len: segment.len,
            at: from.at,
            next: from.next,
            last: from.at..from.at,
            has_end: false,
            until,
            search_budget: SEARCH_BUDGET_FACTOR * segment.len,
            window: Vec::new(),
            window_at: 0,
        }
    }

    /// Reads the groups of an open log between these positions, all of which were synced. Their records may be damaged.
    pub(super) fn synced(segment: &'a Segment<F>, from: End, to: End) -> GroupReader<'a, F> {
        GroupReader { has_end: true, len: to.at, ..GroupReader::new(segment, from, Some(to.next)) }
    }

    /// Returns the next group. Returns `None` at the end of the segment, and where a crash has torn the last group of the log.
    pub(super) fn next(&mut self) -> io::Result<Option<Group<'_>>> {
        let at = self.at;
        if self.until == Some(self.next) {
            return Ok(None);
        }
        let Some(head) = self.head_at(at, self.next)? else { return self.next_damaged() };
        if !self.is_intact_at(at, head)? {
            return self.next_damaged();
        }
        let begin = self.fill(at, head.len)?;
        self.at = at + head.len as u64;
        self.last = at..self.at;
        self.next += 1;
        Ok(Some(Group { at, bytes: &self.window[begin..begin + head.len], salvaged: None }))
    }

    /// Salvages the groups up to the next intact one. Returns `None` if no group follows, which means that a crash tore the last one.
    fn next_damaged(&mut self) -> io::Result<Option<Group<'_>>> {
        let later = self.find_later()?;
        let Some(next) = later.map(|later| later.next).or(self.until) else { return Ok(None) };
        if next == self.next {
            // No group is missing: skip the stray bytes before the next one.
            self.at = later.map_or(self.at, |later| later.at);
            return self.next();
        }
        let at = self.at;
        let end = later.map_or(self.len, |later| later.at);
        let len = end.saturating_sub(at) as usize;
        let begin = self.fill(at, len)?;
        let bytes = &mut self.window[begin..begin + len];
        let has_end = later.is_some() || self.has_end;
        let damaged = Damaged { segment: self.header, first: self.next, next, has_end };
        let salvaged = damaged.salvage(bytes);
        self.at = if has_end { end } else { at + salvaged.end as u64 };
        self.last = at..self.at;
        self.next = next;
        Ok(Some(Group { at, bytes: &self.window[begin..begin + len], salvaged: Some(salvaged) }))
    }

    /// Searches for the next intact group after the last one that was read. If there is one, the bytes in between were damaged, not torn by
    /// a crash.
    ///
    /// The search runs over stale bytes, most of which are values chosen by clients. A value that imitates many groups must not slow down
    /// startup. Normally clients cannot guess the numbers of later groups, but they can in a log created by an early release. So the search
    /// gives up once it has used the budget set by [`SEARCH_BUDGET_FACTOR`].
    fn find_later(&mut self) -> io::Result<Option<End>> {
        let mut at = self.at;
        while self.search_budget > 0
            && let Some((at_head, head)) = self.find_later_head(at)?
        {
            if self.is_intact_at(at_head, head)? {
                return Ok(Some(End { at: at_head, next: head.number }));
            }
            if at_head + head.len as u64 <= self.len {
                self.search_budget = self.search_budget.saturating_sub(head.len as u64);
            }
            at = at_head + 1;
        }
        Ok(None)
    }

    /// Returns the first offset from `at` on that looks like the head of a group with one of these numbers.
    pub(super) fn find_numbered(
        &mut self,
        mut at: u64,
        numbers: impl RangeBounds<u64>,
    ) -> io::Result<Option<End>> {
        while let Some((at_head, head)) = self.find_head(at)? {
            if numbers.contains(&head.number) {
                return Ok(Some(End { at: at_head, next: head.number }));
            }
            at = at_head + 1;
        }
        Ok(None)
    }

    /// Returns the first offset from `at` on that looks like the head of a later group. The groups before it must fit in between, except
    /// for [`MISSING_GROUPS_MAX`] of them.
    fn find_later_head(&mut self, mut at: u64) -> io::Result<Option<(u64, GroupHead)>> {
        while let Some((at_head, head)) = self.find_head(at)? {
            let groups_between = (at_head - self.at) / GROUP_BYTES as u64 + MISSING_GROUPS_MAX;
            if head.number >= self.next && head.number - self.next <= groups_between {
                return Ok(Some((at_head, head)));
            }
            at = at_head + 1;
        }
        Ok(None)
    }

    /// Returns the first offset from `at` on that looks like the head of a group.
    fn find_head(&mut self, mut at: u64) -> io::Result<Option<(u64, GroupHead)>> {
        while at + GROUP_BYTES as u64 <= self.len {
            let buffered = (self.window_at + self.window.len() as u64).saturating_sub(at.max(self.window_at));
            let is_buffered = at >= self.window_at && buffered >= GROUP_BYTES as u64;
            let len = if is_buffered { buffered } else { (self.len - at).min(WINDOW_BYTES as u64) } as usize;
            let begin = self.fill(at, len)?;
            let window = &self.window[begin..begin + len];
            let found = (0..=len - GROUP_BYTES).find_map(|from| Some((from, group_head(&window[from..])?)));
            if let Some((from, head)) = found {
                return Ok(Some((at + from as u64, head)));
            }
            at += (len - GROUP_BYTES + 1) as u64;
        }
        Ok(None)
    }

    fn head_at(&mut self, at: u64, number: u64) -> io::Result<Option<GroupHead>> {
        if at + GROUP_BYTES as u64 > self.len {
            return Ok(None);
        }
        let begin = self.fill(at, GROUP_BYTES)?;
        let head = group_head(&self.window[begin..]);
        Ok(head.filter(|head| head.number == number && at + head.len as u64 <= self.len))
    }

    fn is_intact_at(&mut self, at: u64, head: GroupHead) -> io::Result<bool> {
        if at + head.len as u64 > self.len {
            return Ok(false);
        }
        let begin = self.fill(at, head.len)?;
        Ok(is_intact(&self.window[begin..], head, self.header.salt))
    }

    /// Loads this range into the window, and returns its offset there.
    fn fill(&mut self, at: u64, len: usize) -> io::Result<usize> {
        let end = at + len as u64;
        if at < self.window_at || end > self.window_at + self.window.len() as u64 {
            let wanted = (len.max(WINDOW_BYTES) as u64).min(self.len - at) as usize;
            self.window.resize(wanted, 0);
            self.window_at = at;
            if let Err(e) = read_around(self.file, &mut self.window, at) {
                self.window.clear();
                return Err(e);
            }
        }
        Ok((at - self.window_at) as usize)
    }
}
