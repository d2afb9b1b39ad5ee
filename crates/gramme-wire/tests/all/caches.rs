//! Tests the encoding of cache frontiers, and of the other messages that caches need.

use crate::common::{framed, golden};
use gramme_core::cache::{CacheFrontier, CacheFrontiers, Outline};
use gramme_core::{Dot, Frontier, Incarnation, Key, PartitionId, RegionId};
use gramme_wire::frame::HEADER_BYTES;
use gramme_wire::{
    Body, Generation, Message, PeerReply, PeerRequest, PullPage, Purge, RegionCall, RegionRequest, peer,
};

fn messages() -> [(&'static str, Body); 3] {
    let (key, mut caches) = (Key::new("pages", b"home").unwrap(), CacheFrontiers::default());
    let frontier = Frontier::from_bases([(Incarnation(1), 300)]);
    caches.advance("pages", &CacheFrontier { frontier, cutoff_ms: 1_760_000_000_000 });
    let dots = vec![Dot::new(Incarnation(1), 7)];
    let kept = vec![(key.clone(), Outline { dots, created_ms: Some(1_750_000_000_000) })];
    let page = PullPage {
        session: 5,
        pulled: Vec::new(),
        next: None,
        sender_seen: None,
        frontier: Frontier::none(),
        generation: Generation { number: 2, complete: true },
        unreadable: 0,
        purge: Some(Box::new(Purge { frontiers: caches.clone(), kept })),
        is_sender_idle: false,
        has_same_root: false,
    };
    let copy = PeerReply::Copy {
        complete: true,
        entries: Vec::new(),
        more: false,
        frontier: Frontier::none(),
        seen: 9,
        caches,
    };
    let request = RegionRequest::LastUsed { keys: vec![key] };
    let call = RegionCall { from: RegionId(1), to: RegionId(2), reply_to: "a:1".into(), request };
    [
        ("pull_reply_with_purge", PeerReply::Pull(page).into()),
        ("copy_reply_with_caches", copy.into()),
        ("region_last_used", PeerRequest::Region(Box::new(call)).into()),
    ]
}

#[test]
fn every_message_about_caches_keeps_its_bytes() {
    let message =
        |body| Message { correlation: 7, partition: PartitionId(3), remaining_us: 1000, sent_ns: 9, body };
    let messages = messages().map(|(name, body)| (name, message(body)));
    let current: Vec<_> =
        messages.iter().map(|(name, message)| (name.to_string(), framed(message).to_vec())).collect();
    for ((name, bytes), (_, message)) in golden("caches.txt", &current).into_iter().zip(messages) {
        assert_eq!(peer::decode(bytes.slice(HEADER_BYTES..)), Ok(message), "{name}");
    }
}
