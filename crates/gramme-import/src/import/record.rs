//! Encodes a value as a row of a backup, the form in which a cluster takes many keys in one request.

use bytes::Bytes;
use gramme_core::backup::write_row;
use gramme_core::codec::{Writer, encode_record};
use gramme_core::record::{Content, Sibling, checksum};
use gramme_core::{Clock, Dot, Incarnation, Key, NodeId, Record, RequestId, Stamp};

pub(super) struct NewValue {
    pub(super) content: Content,
    pub(super) content_type: Bytes,
    /// The TTL counts from this time.
    pub(super) written_ms: u64,
    /// 0 for no expiry.
    pub(super) ttl_ms: u64,
}

impl NewValue {
    /// `number` must be unique within an import, since the cluster derives the write's request id from it.
    pub(super) fn encode_row(self, key: &Key, number: u64) -> Bytes {
        let dot = Dot { incarnation: Incarnation(1), n: number };
        let sibling = Sibling {
            dot,
            checksum: checksum(&self.content),
            content: self.content,
            stamp: Stamp::from_ms(self.written_ms),
            request: RequestId::default(),
            author: NodeId::default(),
            ttl_ms: self.ttl_ms,
            content_type: self.content_type,
            meta: Vec::new(),
        };
        let mut clock = Clock::new();
        clock.add_dot(dot);
        let record =
            Record::from_parts(clock, vec![sibling], Vec::new()).expect("the clock covers the only dot");
        let mut row = Writer::new();
        write_row(&mut row, key, &encode_record(&record));
        row.into_bytes()
    }
}
