//! The value that a key shows to a client who wants one value, and how long values live.

use bytes::Bytes;
use gramme_core::bucket::Mode;
use gramme_core::collection::{Kind, elements_of};
use gramme_core::record::Content;
use gramme_core::{Record, Sibling, View};

/// The present value of a key, if it has one. Of several siblings it is the one written last.
#[derive(Clone, Copy)]
pub struct Current<'r> {
    sibling: Option<&'r Sibling>,
    /// The time of the view, in milliseconds since 1970. It decides whether the value has expired.
    pub now_ms: u64,
}

impl<'r> Current<'r> {
    /// Makes the view of a key that holds this sibling. With a tombstone or an expired value the key counts as empty.
    pub fn new(sibling: Option<&'r Sibling>, now_ms: u64) -> Current<'r> {
        Current { sibling: sibling.filter(|it| it.is_live(now_ms)), now_ms }
    }

    /// Makes the view of a record at this time. [`Record::show`] must have merged its siblings.
    pub fn from_record(record: &'r Record, mode: Mode, now_ms: u64) -> Current<'r> {
        let shown = match record.view(mode, now_ms) {
            View::Missing | View::Deleted => None,
            View::One(sibling) => Some(sibling),
            View::Siblings(values) => values.into_iter().max_by_key(|sibling| (sibling.stamp, sibling.dot)),
        };
        Current::new(shown, now_ms)
    }

    /// Returns the value, if there is one and it is a string.
    pub fn value(&self) -> Option<&'r Bytes> {
        self.sibling.and_then(|sibling| sibling.live_value(self.now_ms))
    }

    /// Returns the kind of the collection under the key.
    pub fn kind(&self) -> Option<Kind> {
        self.sibling.and_then(elements_of).map(|elements| elements.kind())
    }

    /// Returns the value with its metadata, if there is one.
    pub fn sibling(&self) -> Option<&'r Sibling> {
        self.sibling
    }

    /// Returns the bytes of the value, or no bytes if there is none.
    pub fn bytes(&self) -> &'r [u8] {
        self.value().map_or(&[], |value| value)
    }

    /// Returns when the value expires. Without a value, that is what the bucket says of a new one.
    pub fn expiry(&self) -> Expiry {
        match self.sibling {
            None => Expiry::ByBucket,
            Some(sibling) => sibling.expires_ms().map_or(Expiry::Never, Expiry::At),
        }
    }
}

/// When a value expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    ByBucket,
    Never,
    /// After so many milliseconds.
    After(u64),
    /// At this time, in milliseconds since 1970.
    At(u64),
}

impl Expiry {
    /// Returns the content to write for a value: a tombstone if the value would have expired already.
    pub fn begin(self, value: Bytes, now_ms: u64) -> Content {
        match self {
            Expiry::At(at) if at <= now_ms => Content::Tombstone,
            _ => Content::Value(value),
        }
    }

    /// Returns the time to live of a value that is written at `now_ms`, as [`gramme_wire::Put`] has it.
    pub fn ttl_ms(self, now_ms: u64) -> Option<u64> {
        match self {
            Expiry::ByBucket => None,
            Expiry::Never => Some(0),
            Expiry::After(ms) => Some(ms),
            Expiry::At(at) => Some(at.saturating_sub(now_ms).max(1)),
        }
    }

    /// Returns the time when a value expires that is written at `now_ms`; `None` means never.
    pub fn at(self, now_ms: u64) -> Option<u64> {
        match self {
            Expiry::ByBucket | Expiry::Never => None,
            Expiry::After(ms) => Some(now_ms + ms),
            Expiry::At(at) => Some(at),
        }
    }
}
