//! Tests the encoding of the messages with which a member rebuilds its Paxos acceptor.

use crate::common::assert_golden;
use bytes::Bytes;
use gramme_core::paxos::{Acceptor, Ballot, Decree, Proposal, Request, Settled};
use gramme_core::{LayoutHash, NodeId};
use gramme_wire::{Body, Message, PeerReply, PeerRequest};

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
    assert_golden("lost_votes.txt", &messages());
}
