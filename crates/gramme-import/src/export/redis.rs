//! What Redis can hold of a key.

use super::sink::Outcome;
use gramme_core::Content;
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use gramme_text::exact::{Data, ExactValue};

pub(super) struct RedisValue {
    pub(super) content: Content,
    pub(super) expires_ms: Option<u64>,
    has_attributes: bool,
}

impl RedisValue {
    /// Converts the values of a key. The error says why Redis cannot hold them.
    pub(super) fn new(values: &[ExactValue<'_>]) -> Result<RedisValue, Outcome> {
        let [value] = values else { return Err(Outcome::Siblings(values.len())) };
        let value = value.decode().map_err(Outcome::Refused)?;
        let content = match value.data {
            Data::String(bytes) => Content::Value(bytes),
            Data::Collection(edits) => gramme_rdb::collection(edits.kind, &edits.list),
        };
        Ok(RedisValue {
            content,
            expires_ms: value.expires_ms,
            has_attributes: !(value.content_type.is_empty() && value.meta.is_empty()),
        })
    }

    /// When the first of a hash's fields expires.
    pub(super) fn field_expiry_ms(&self) -> Option<u64> {
        if let Content::Elements(elements) = &self.content { elements.next_expiry_ms() } else { None }
    }

    pub(super) fn outcome(&self) -> Outcome {
        Outcome::Written {
            loses_attributes: self.has_attributes,
            loses_type: false,
            has_field_ttls: self.field_expiry_ms().is_some(),
            is_disputed: gramme_rdb::Dialect::has_disputed_length(&self.content),
        }
    }
}

/// Returns the number of the Redis database that a bucket is, or else 0.
pub(super) fn database_of(bucket: &str) -> usize {
    BUCKETS_OF_DATABASES.iter().position(|name| *name == bucket).unwrap_or(0)
}
