//! Tests the encoding of the messages with which a member rebuilds its Paxos acceptor.

use crate::common::{framed, golden};
use bytes::Bytes;
use gramme_core::paxos::{Acceptor, Ballot, Decree, Proposal, Request, Settled};
use gramme_core::{LayoutHash, NodeId};
use gramme_wire::frame::HEADER_BYTES;
use gramme_wire::{Body, Message, PeerReply, PeerRequest, peer};

fn messages() -> Vec<(&'static str, Message)> {
    let parent = LayoutHash(0xabc);
    let empty = Acceptor::new(Settled { decree: Decree { lineage: 1, version: 4 }, hash: parent });
    let mut voted = empty.clone();
    voted.handle(&Request::Accept {
        decree: Decree { lineage: 1, version: 5 },
        parent,
        ballot: Ballot { round: 7, node: NodeId(0xa1), attempt: 9 },
        proposal: Proposal { hash: LayoutHash(0xdef), bytes: Bytes::from_static(b"a layout") },
    });
    let reply = |acceptor| Body::from(PeerReply::Acceptor(Box::new(acceptor)));
    let partition = Message::NO_PARTITION;
    let message = |body| Message { correlation: 7, partition, remaining_us: 1000, sent_ns: 9, body };
    [("acceptor", PeerRequest::Acceptor.into()), ("empty", reply(empty)), ("voted", reply(voted))]
        .map(|(name, body)| (name, message(body)))
        .into()
}

#[test]
fn the_messages_about_acceptors_keep_their_bytes() {
    let current =
        Vec::from_iter(messages().iter().map(|(name, message)| (name.to_string(), framed(message).to_vec())));
    for ((name, bytes), (_, message)) in golden("lost_votes.txt", &current).into_iter().zip(messages()) {
        assert_eq!(peer::decode(bytes.slice(HEADER_BYTES..)), Ok(message), "{name}");
    }
}
