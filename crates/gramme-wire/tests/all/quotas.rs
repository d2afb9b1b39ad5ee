//! Tests the encoding of what quotas add to the messages.

use crate::common::{body_of, with_body};
use gramme_core::quota::Usage;
use gramme_wire::transact::{BucketUsage, Transact};
use gramme_wire::{PeerRequest, peer};

#[test]
fn a_report_of_usage_keeps_its_bytes() {
    let (used, evictable) = (Usage { keys: 3, bytes: 300 }, Usage { keys: 2, bytes: 20 });
    let message =
        Transact::Usage(vec![BucketUsage { bucket: "b".to_owned(), partitions: 5, used, evictable }]);
    let message = with_body(PeerRequest::Transact { shard: 0, message: Box::new(message) });
    assert!(body_of(&message).ends_with(&[27, 1, 1, b'b', 5, 3, 0xac, 2, 2, 20]));
    assert_eq!(peer::decode(body_of(&message)), Ok(message));
}
