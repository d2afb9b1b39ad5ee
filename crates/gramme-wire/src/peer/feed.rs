//! Encodes the messages of the change feed. Byte tables: `docs/format/feed.md`.

use super::field::{Field, enums, structs};
use super::source::Source;
use crate::feed::{FeedPage, FeedReply, FeedRequest, PageRequest, Start};
use crate::frame::WireError;
use crate::outgoing::FrameWriter;
use gramme_core::feed::{Cursor, Pass};

structs! {
    Cursor { group, done, pass, shown }
    Pass { target, after }
    PageRequest { bucket, cursor, start }
    FeedPage { entries, cursor }
}

enums! {
    Start { 1 => Cursor, 2 => AfterChanges, 3 => AtOnce, 4 => Now, }
    FeedRequest { 1 => Page(request), 2 => Confirm(writes), 3 => Seen, }
    FeedReply { 1 => Page(page), 2 => TooMany, 3 => Behind, 4 => Gap, 5 => Confirmed, 6 => Seen(writes), }
}
