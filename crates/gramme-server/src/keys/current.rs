//! The value that a key shows to a client who wants one value, and how long values live.

use crate::time;
use bytes::Bytes;
use gramme_core::collection::{Kind, elements_of};
use gramme_core::record::Content;
use gramme_core::{Sibling, View};
use gramme_node::request::Got;
use gramme_wire::Expect;

/// The present value of a key, if it has one. Of several siblings it is the one written last.
#[derive(Clone, Copy)]
pub(crate) struct Current<'r> {
    sibling: Option<&'r Sibling>,
    /// The time of the view, in milliseconds since 1970. It decides whether the value has expired.
    pub(crate) now_ms: u64,
}

impl<'r> Current<'r> {
    /// Makes the view of a key that holds this sibling. With a tombstone or an expired value the key counts as empty.
    pub(crate) fn new(sibling: Option<&'r Sibling>, now_ms: u64) -> Current<'r> {
        Current { sibling: sibling.filter(|it| it.is_live(now_ms)), now_ms }
    }

    /// Makes the view of a key that was read, as it was then.
    pub(crate) fn of(got: &'r Got) -> Current<'r> {
        Current::at(got, got.now_ms)
    }

    /// Makes the view of a key that was read, as it is at this time.
    pub(super) fn at(got: &'r Got, now_ms: u64) -> Current<'r> {
        let shown = match got.record.view(got.mode, now_ms) {
            View::Missing | View::Deleted => None,
            View::One(sibling) => Some(sibling),
            View::Siblings(values) => values.into_iter().max_by_key(|sibling| (sibling.stamp, sibling.dot)),
        };
        Current::new(shown, now_ms)
    }

    /// Returns the value, if there is one and it is a string.
    pub(crate) fn value(&self) -> Option<&'r Bytes> {
        self.sibling.and_then(|sibling| sibling.live_value(self.now_ms))
    }

    /// Returns the kind of the collection under the key.
    pub(crate) fn kind(&self) -> Option<Kind> {
        self.sibling.and_then(elements_of).map(|elements| elements.kind())
    }

    /// Returns the value with its metadata, if there is one.
    pub(crate) fn sibling(&self) -> Option<&'r Sibling> {
        self.sibling
    }

    /// Returns the bytes of the value, or no bytes if there is none.
    pub(crate) fn bytes(&self) -> &'r [u8] {
        self.value().map_or(&[], |value| value)
    }

    /// Returns when the value expires. Without a value, that is what the bucket says of a new one.
    pub(crate) fn expiry(&self) -> Expiry {
        match self.sibling {
            None => Expiry::ByBucket,
            Some(sibling) => sibling.expires_ms().map_or(Expiry::Never, Expiry::At),
        }
    }
}

/// Returns the condition that a key is still as it was read. That of a key without a value does not name its tombstone: homes remove
/// that at different times, so the coordinator may no longer have it.
pub(crate) fn unchanged(got: &Got) -> Expect {
    match got.record.values(got.now_ms).next() {
        None => Expect::Absent,
        Some(_) => Expect::Tag(got.record.tag()),
    }
}

/// Returns when a value was set. A number that began with an addition tells no time.
pub(crate) fn written_at(sibling: &Sibling) -> Option<String> {
    Some(sibling.stamp.ms()).filter(|&ms| ms > 0).map(time::iso)
}

/// When a value expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expiry {
    ByBucket,
    Never,
    /// After so many milliseconds.
    After(u64),
    /// At this time, in milliseconds since 1970.
    At(u64),
}

impl Expiry {
    /// Returns the content to write for a value: a tombstone if the value would have expired already.
    pub(crate) fn begin(self, value: Bytes, now_ms: u64) -> Content {
        match self {
            Expiry::At(at) if at <= now_ms => Content::Tombstone,
            _ => Content::Value(value),
        }
    }

    /// Returns the time to live of a value that is written at `now_ms`, as [`gramme_wire::Put`] has it.
    pub(super) fn ttl_ms(self, now_ms: u64) -> Option<u64> {
        match self {
            Expiry::ByBucket => None,
            Expiry::Never => Some(0),
            Expiry::After(ms) => Some(ms),
            Expiry::At(at) => Some(at.saturating_sub(now_ms).max(1)),
        }
    }

    /// Returns the time when a value expires that is written at `now_ms`; `None` means never.
    pub(crate) fn at(self, now_ms: u64) -> Option<u64> {
        match self {
            Expiry::ByBucket | Expiry::Never => None,
            Expiry::After(ms) => Some(now_ms + ms),
            Expiry::At(at) => Some(at),
        }
    }
}
