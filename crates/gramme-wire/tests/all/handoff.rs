//! Tests the flag by which a home says that it awaits a handoff.

use crate::common::{assert_golden, with_body};
use gramme_core::PartitionId;
use gramme_wire::{Compared, Digest, Generation, PeerReply, PeerRequest};

#[test]
fn digests_of_a_home_that_awaits_a_handoff_keep_their_bytes() {
    let (partition, generation) = (PartitionId(3), Generation { number: 2, complete: true });
    let digests = vec![Digest { partition, generation, awaits_handoff: true, seen: 9 }];
    let compared = vec![Compared { partition, generation, awaits_handoff: true, difference: None }];
    let (asked, answered) =
        (with_body(PeerRequest::Digests { digests }), with_body(PeerReply::Digests { compared }));
    assert_golden("handoff.txt", &[("digests", asked), ("digests_reply", answered)]);
}
