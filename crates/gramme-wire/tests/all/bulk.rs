//! Tests the messages for bulk work: flushes, batches of new keys, and optional parts of pulls, pushes, listings and audits.

use crate::common::{assert_golden, with_body};
use gramme_core::{Content, Frontier, Incarnation, Key, Outcome, RegionId, RequestId, Seen};
use gramme_wire::{
    Body, Expect, Generation, PeerReply, PeerRequest, PullPage, PullSource, Pulled, Put, RegionCall,
    RegionReply, RegionRequest,
};

fn messages() -> Vec<(&'static str, Body)> {
    let (generation, frontier) = (Generation { number: 2, complete: true }, Frontier::none());
    let pull = PeerRequest::Pull {
        generation,
        seen: Seen::new(),
        source: PullSource::Home,
        full: true,
        root: Some(0x0102),
    };
    let page = PullPage {
        session: 5,
        pulled: Vec::new(),
        next: None,
        sender_seen: None,
        frontier: frontier.clone(),
        generation,
        unreadable: 0,
        purge: None,
        is_sender_idle: true,
        has_same_root: true,
    };
    let list = PeerReply::List {
        complete: true,
        entries: Vec::new(),
        more: false,
        frontier,
        stored_keys: Some(300),
    };
    let key = Key::new("pages", b"home").unwrap();
    let request = RegionRequest::Push {
        records: vec![Pulled { key: key.clone(), record: "record".into() }],
        sender_frontier: Frontier::none(),
        overwritten: Vec::new(),
        deltas: vec![(key.clone(), "changes".into())],
    };
    let call = |request| {
        PeerRequest::Region(Box::new(RegionCall {
            from: RegionId(1),
            to: RegionId(2),
            reply_to: "a:1".into(),
            request,
        }))
    };
    let verify =
        RegionRequest::Verify { frontier: Frontier::none(), siblings: Vec::new(), root: Some((2, 0x0102)) };
    let verified = RegionReply::Verified { lacking: Vec::new(), tree: Some("tree".into()) };
    let writes = Frontier::from_bases([(Incarnation(9), 300)]);
    let put = Put {
        expect: Some(Expect::Absent),
        ..Put::new(key.clone(), Content::Value("v".into()), RequestId(4))
    };
    let outcomes = vec![Outcome::NotApplied, Outcome::MaybeApplied, Outcome::Applied];
    vec![
        ("push_with_deltas", call(request).into()),
        ("pull_with_root", pull.into()),
        ("pull_reply_with_same_root", PeerReply::Pull(page).into()),
        ("list_reply_with_count", list.into()),
        ("verify_with_root", call(verify).into()),
        ("verified_with_tree", PeerReply::Region(Box::new(verified)).into()),
        ("seen", PeerRequest::Seen.into()),
        ("seen_reply", PeerReply::Seen { writes: writes.clone() }.into()),
        (
            "flush",
            PeerRequest::Flush { bucket: "pages".into(), below: writes, after: Some(key.clone()) }.into(),
        ),
        ("flushed", PeerReply::Flushed { keys: 300, next: Some(key) }.into()),
        ("create", PeerRequest::Create { puts: vec![put] }.into()),
        ("created", PeerReply::Created { outcomes }.into()),
        ("held", PeerRequest::Held.into()),
        ("held_reply", PeerReply::Held { writes: Some(crate::common::seen_of([(9, (1, 300))])) }.into()),
        ("newest_evicted", PeerRequest::NewestEvicted { bucket: "pages".to_owned() }.into()),
        ("newest_evicted_reply", PeerReply::NewestEvicted { written_ms: Some(1_760_000_000_000) }.into()),
    ]
}

#[test]
fn the_messages_keep_their_bytes() {
    assert_golden(
        "bulk.txt",
        &Vec::from_iter(messages().into_iter().map(|(name, body)| (name, with_body(body)))),
    );
}
