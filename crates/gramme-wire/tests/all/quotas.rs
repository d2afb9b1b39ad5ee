//! Tests the encoding of what quotas add to the messages.

use crate::common::framed;
use gramme_core::quota::Usage;
use gramme_core::{Content, Key, PartitionId, RequestId};
use gramme_wire::frame::HEADER_BYTES;
use gramme_wire::transact::{BucketUsage, Transact};
use gramme_wire::{Message, PeerRequest, Put, peer};

fn assert_ends_with(request: PeerRequest, golden: &[u8]) {
    let message = Message {
        correlation: 7,
        partition: PartitionId(3),
        remaining_us: 1000,
        sent_ns: 9,
        body: request.into(),
    };
    let body = framed(&message).freeze().slice(HEADER_BYTES..);
    assert!(body.ends_with(golden), "{body:?}");
    assert_eq!(peer::decode(body), Ok(message));
}

#[test]
fn a_report_of_usage_keeps_its_bytes() {
    let (used, evictable) = (Usage { keys: 3, bytes: 300 }, Usage { keys: 2, bytes: 20 });
    let message =
        Transact::Usage(vec![BucketUsage { bucket: "b".to_owned(), partitions: 5, used, evictable }]);
    let request = PeerRequest::Transact { shard: 0, message: Box::new(message) };
    assert_ends_with(request, &[27, 1, 1, b'b', 5, 3, 0xac, 2, 2, 20]);
}

#[test]
fn a_put_that_ignores_the_quota_keeps_its_bytes() {
    let put = Put::new(Key::new("b", b"k").unwrap(), Content::Value("v".into()), RequestId(1));
    assert_ends_with(PeerRequest::Forward { put: Box::new(Put { ignores_quota: true, ..put }) }, &[0, 0, 1]);
}
