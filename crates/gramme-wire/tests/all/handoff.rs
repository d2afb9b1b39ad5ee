//! Tests the flag by which a home says that it awaits a handoff.

use crate::common::{framed, golden};
use gramme_core::PartitionId;
use gramme_wire::frame::HEADER_BYTES;
use gramme_wire::{Body, Compared, Digest, Generation, Message, PeerReply, PeerRequest, peer};

#[test]
fn digests_of_a_home_that_awaits_a_handoff_keep_their_bytes() {
    let (partition, generation) = (PartitionId(3), Generation { number: 2, complete: true });
    let digests = vec![Digest { partition, generation, awaits_handoff: true, seen: 9 }];
    let compared = vec![Compared { partition, generation, awaits_handoff: true, difference: None }];
    let message = |body: Body| Message { correlation: 7, partition, remaining_us: 1000, sent_ns: 9, body };
    let messages = [
        ("digests", message(PeerRequest::Digests { digests }.into())),
        ("digests_reply", message(PeerReply::Digests { compared }.into())),
    ];
    let current: Vec<_> =
        messages.iter().map(|(name, message)| (name.to_string(), framed(message).to_vec())).collect();
    for ((name, bytes), (_, message)) in golden("handoff.txt", &current).into_iter().zip(messages) {
        assert_eq!(peer::decode(bytes.slice(HEADER_BYTES..)), Ok(message), "{name}");
    }
}
