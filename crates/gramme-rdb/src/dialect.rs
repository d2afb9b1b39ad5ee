//! What the releases of Redis and Valkey encode differently.

use crate::packed::is_disputed_text;
use crate::source::Source;
use crate::{Limits, streams};
use bytes::Bytes;
use gramme_core::Content;
use gramme_core::collection::Kind;

/// The default is that of Redis 7.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dialect {
    /// Whether three lengths of a listpack's items get a shorter back reference, as since Redis 8.8 and Valkey 9.1. A server may crash
    /// on the other form.
    pub has_short_back_references: bool,
    /// Valkey has its own type for a hash with TTLs.
    pub is_valkey: bool,
}

impl Dialect {
    /// A stream's value whose back reference differs between releases.
    pub const PROBE: &[u8] = &[b'x'; 16_378];

    /// Returns whether a value's encoding depends on [`Dialect::has_short_back_references`].
    pub fn has_disputed_length(content: &Content) -> bool {
        let Content::Elements(stream) = content else { return false };
        stream.kind() == Kind::Stream
            && stream.bytes() >= Dialect::PROBE.len() as u64
            && streams::entries(stream).any(|(_, fields)| fields.iter().any(|text| is_disputed_text(text)))
    }

    /// Reads [`Dialect::has_short_back_references`] from a server's payload of a stream whose only value is [`Dialect::PROBE`].
    pub fn is_short_in(payload: &Bytes) -> Option<bool> {
        let mut source = Source::new(payload.clone(), Limits::COLLECTION);
        let (_tag, _nodes, _id) = (source.input.byte().ok()?, source.length().ok()?, source.string().ok()?);
        let listpack = source.string().ok()?;
        let end = listpack.iter().rposition(|&byte| byte == Dialect::PROBE[0])?;
        listpack.get(end + 1).map(|&first| first != 0)
    }
}
