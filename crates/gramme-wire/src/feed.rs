//! What the node of a feed's consumer asks a partition's homes (`docs/feed-design.md`). Byte tables: `docs/format/feed.md`.

use bytes::Bytes;
use gramme_core::Seen;
use gramme_core::feed::Cursor;

#[derive(Clone, Debug, PartialEq)]
pub enum FeedRequest {
    Page(PageRequest),
    /// Asks whether the home has these writes on disk. It waits briefly for them.
    Confirm(Seen),
    /// Asks what the home has seen.
    Seen,
}

#[derive(Clone, Debug, PartialEq)]
pub struct PageRequest {
    pub bucket: String,
    pub cursor: Cursor,
    pub start: Start,
}

/// When and where a page begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// At once, at the cursor.
    Cursor,
    /// Once there are changes, or after a while. Only a small page is returned.
    AfterChanges,
    /// Like `AfterChanges`, without the wait.
    AtOnce,
    /// After all present keys, so the page is empty.
    Now,
}

#[derive(Clone, Debug, PartialEq)]
pub enum FeedReply {
    Page(FeedPage),
    /// For [`Start::AfterChanges`]: the changes do not fit into a small page.
    TooMany,
    /// The home lacks some writes that the consumer has been shown, or that it should confirm.
    Behind,
    /// The home has removed the tombstone of a delete that the consumer lacks.
    Gap,
    Confirmed,
    Seen(Seen),
}

#[derive(Clone, Debug, PartialEq)]
pub struct FeedPage {
    /// Keys without their bucket, and their encoded records. A large collection is a summary.
    pub entries: Vec<(Bytes, Bytes)>,
    pub cursor: Cursor,
}
