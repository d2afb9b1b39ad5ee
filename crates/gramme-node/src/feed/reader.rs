//! A consumer's progress in one partition. It decides what to ask for next, and when to start over. It does no I/O.

use super::{Changes, Fed, FeedCall};
use gramme_core::PartitionId;
use gramme_core::feed::{Cursor, Position};
use gramme_wire::feed::{PageRequest, Start};

pub struct Reader {
    bucket: String,
    partition: PartitionId,
    cursor: Cursor,
    state: State,
    position: Position,
    /// When the running pass began, if this reader has begun it.
    pass_began_ms: Option<u64>,
    lost_since_ms: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The consumer wants no key that exists now.
    Skipping,
    /// It has yet to finish a pass that began after it had connected, or started over.
    CatchingUp,
    Behind,
    Current,
}

/// What a consumer applies, in this order: it drops the partition's keys if `is_reset`, applies the changes, and saves their cursor.
pub struct Batch {
    pub is_reset: bool,
    pub changes: Changes,
}

impl Reader {
    /// Continues from a saved cursor. Without one, it begins with all keys, unless it `skips_existing` ones.
    pub fn new(
        bucket: &str,
        partition: PartitionId,
        saved: Option<(Cursor, Position)>,
        skips_existing: bool,
        now_ms: u64,
    ) -> Reader {
        let state = if saved.is_none() && skips_existing { State::Skipping } else { State::CatchingUp };
        let (cursor, position) =
            saved.unwrap_or((Cursor::default(), Position { current_ms: now_ms, mode: None }));
        Reader {
            bucket: bucket.to_owned(),
            partition,
            cursor,
            state,
            position,
            pass_began_ms: None,
            lost_since_ms: None,
        }
    }

    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    pub fn is_new(&self) -> bool {
        self.cursor.is_new()
    }

    /// Whether the consumer has everything, so that the next call waits for changes.
    pub fn is_current(&self) -> bool {
        self.state == State::Current
    }

    pub fn position(&self) -> Position {
        self.position
    }

    pub fn next_call(&mut self, now_ms: u64) -> FeedCall {
        let start = match self.state {
            State::Skipping => Start::Now,
            State::CatchingUp | State::Behind => Start::Cursor,
            State::Current => Start::AfterChanges,
        };
        if self.cursor.pass.is_none() {
            self.pass_began_ms = Some(now_ms);
        }
        let catches_up =
            matches!(self.state, State::Skipping | State::CatchingUp) && self.cursor.pass.is_none();
        let page = PageRequest { bucket: self.bucket.clone(), cursor: self.cursor.clone(), start };
        FeedCall { partition: self.partition, page, catches_up }
    }

    /// Takes the response to the last call. Returns a batch if there is anything new to apply or to save.
    pub fn on_response(&mut self, fed: Fed, now_ms: u64) -> Option<Batch> {
        let lost_since_ms = self.lost_since_ms.take().unwrap_or(now_ms);
        match fed {
            Fed::Page(changes)
                if self.cursor.is_new() || self.position.mode.is_none_or(|mode| mode == changes.mode) =>
            {
                return self.on_page(changes, now_ms);
            }
            Fed::TooMany => self.state = State::Behind,
            Fed::Lost if now_ms < lost_since_ms + LOST_MS => {
                self.on_failure();
                self.lost_since_ms = Some(lost_since_ms);
            }
            // A change of the mode changes what readers see of keys that nobody has written.
            Fed::Lost | Fed::Gap | Fed::Page(_) => {
                (self.cursor, self.state) = (Cursor::default(), State::CatchingUp)
            }
        }
        None
    }

    pub fn on_failure(&mut self) {
        if self.is_current() {
            self.state = State::Behind;
        }
    }

    fn on_page(&mut self, changes: Changes, now_ms: u64) -> Option<Batch> {
        let (is_reset, was_current) =
            (self.cursor.is_new() && self.state != State::Skipping, self.is_current());
        match self.pass_began_ms.filter(|_| changes.cursor.pass.is_none()) {
            Some(began_ms) => {
                (self.position.current_ms, self.state) =
                    (if was_current { now_ms } else { began_ms }, State::Current)
            }
            None => self.on_failure(),
        }
        self.position.mode = Some(changes.mode);
        let has_moved = self.cursor != changes.cursor;
        self.cursor.clone_from(&changes.cursor);
        (has_moved || !was_current).then_some(Batch { is_reset, changes })
    }
}

/// If no home has had what the consumer was shown for this long, those writes are lost.
const LOST_MS: u64 = 60_000;
