//! Tests the encoding of cache frontiers, and of the other messages that caches need.

use crate::common::{assert_golden, with_body};
use gramme_core::cache::{CacheFrontier, CacheFrontiers, Outline};
use gramme_core::{Dot, Frontier, Incarnation, Key, RegionId};
use gramme_wire::{Body, Generation, PeerReply, PeerRequest, PullPage, Purge, RegionCall, RegionRequest};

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
    assert_golden("caches.txt", &messages().map(|(name, body)| (name, with_body(body))));
}
