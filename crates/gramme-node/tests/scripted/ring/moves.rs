//! Tests data movement: what a new home must fetch, and what a former home may drop.

use super::*;

fn generation() -> Generation {
    Generation { number: 5, complete: true }
}

fn seen(n: u64) -> Seen {
    let mut seen = Seen::new();
    seen.set_row(Incarnation(9), SeenRow::from_ranges([(0, n)]));
    seen
}

/// Replies to every survey, and to every full pull with `record`, for all peers but `except`. Returns the peers that were pulled from.
fn fill(harness: &Harness, record: Option<&gramme_core::Record>, except: Option<NodeId>) -> Vec<NodeId> {
    let mut served = Vec::new();
    // The homes take turns, so the silent one delays the next until its timeout.
    for _ in 0..70 {
        harness.pass_ms(100);
        for sent in harness.take_sent() {
            if Some(sent.to) == except {
                continue;
            }
            match &sent.body {
                Body::Request(PeerRequest::Survey { .. }) => harness.reply(&sent, nothing_has_ended()),
                Body::Request(PeerRequest::Pull { full, source: of, .. }) => {
                    assert!(*full && *of == PullSource::Home);
                    served.push(sent.to);
                    harness.reply(&sent, PeerReply::Pull(page_of(record)));
                }
                _ => {}
            }
        }
    }
    served
}

fn nothing_has_ended() -> PeerReply {
    PeerReply::Survey { home: Some(generation()), live: None, seen: Seen::new(), ends: Default::default() }
}

fn page_of(record: Option<&gramme_core::Record>) -> PullPage {
    let pulled = record.map(|record| gramme_wire::Pulled {
        key: key("k"),
        record: gramme_core::codec::encode_record(record),
    });
    PullPage {
        session: 1,
        pulled: pulled.into_iter().collect(),
        next: None,
        sender_seen: Some(Box::new(seen(1))),
        frontier: gramme_core::Frontier::none(),
        generation: generation(),
        unreadable: 0,
        purge: None,
        is_sender_idle: false,
        has_same_root: false,
    }
}

#[test]
fn a_home_that_comes_is_filled_from_every_other_home_before_it_says_so() {
    let (_, leaving_home, new_home) = second();
    let harness = changing(place_of(new_home));
    let (complete, _) = harness.peer_read("k");
    assert!(!complete, "its \"not found\" does not count yet");
    let record = foreign(9, 1, "v");
    let mut served = fill(&harness, Some(&record), Some(leaving_home));
    served.sort_unstable();
    served.dedup();
    let mut stay: Vec<NodeId> = first().homes(PARTITION)[..2].to_vec();
    stay.sort_unstable();
    assert_eq!(served, stay);
    assert_eq!(own_progress(&harness).filled, FIRST, "who goes has not been pulled from");
    assert!(fill(&harness, Some(&record), None).contains(&leaving_home));
    harness.pass_ms(500);
    assert_eq!(own_progress(&harness).filled, SECOND);
    let (complete, stored) = harness.peer_read("k");
    assert_eq!((complete, values_of(&stored)), (true, vec!["v".to_string()]));
}

#[test]
fn a_home_that_comes_goes_on_after_a_crash_where_it_was() {
    let (_, leaving_home, new_home) = second();
    let memory = MemoryEngine::new();
    let harness = Harness::open(place_of(new_home), memory.clone(), DataState::Complete);
    gossip(&harness, vec![chosen(&second().0).entry()]);
    harness.pass_ms(300);
    set_others_progress(&harness, 1, Progress { adopted: SECOND, ..Progress::at(FIRST) });
    harness.pass_ms(300);
    let record = foreign(9, 1, "v");
    fill(&harness, Some(&record), Some(leaving_home));
    let harness = Harness::reopened(&harness, memory);
    assert_eq!(own_progress(&harness).adopted, SECOND);
    let served = fill(&harness, Some(&record), None);
    assert_eq!(served, [leaving_home], "what was pulled whole is not pulled again");
    harness.pass_ms(500);
    assert_eq!(own_progress(&harness).filled, SECOND);
}

#[test]
fn a_source_that_has_not_heard_of_the_layout_lets_nobody_pull() {
    let (_, _, new_home) = second();
    let harness = Harness::at_home();
    let pull = PeerRequest::Pull {
        generation: generation(),
        seen: Seen::new(),
        source: PullSource::Home,
        full: true,
        root: None,
    };
    harness.receive(new_home, 71, 500_000, pull.clone());
    let reply = |harness: &Harness| {
        harness.take_sent().into_iter().find(|sent| sent.correlation == 71).map(|s| s.body)
    };
    assert!(matches!(reply(&harness), Some(Body::Reply(PeerReply::Refused { .. }))));
    let harness = changing(0);
    harness.receive(new_home, 71, 500_000, pull);
    assert!(matches!(reply(&harness), Some(Body::Reply(PeerReply::Pull(_)))));
}

/// Returns the leaving home, with one record, once all nodes read from the second layout.
fn former_home() -> Harness {
    let (_, leaving_home, _) = second();
    let harness = Harness::open(place_of(leaving_home), MemoryEngine::new(), DataState::Complete);
    harness.receive(
        harness.list[1],
        72,
        500_000,
        merge("k", gramme_core::codec::encode_record(&foreign(9, 1, "v"))),
    );
    gossip(&harness, vec![chosen(&second().0).entry()]);
    harness.pass_ms(300);
    for (at, progress) in [
        (1, Progress { adopted: SECOND, ..Progress::at(FIRST) }),
        (2, Progress { adopted: SECOND, filled: SECOND, ..Progress::at(FIRST) }),
    ] {
        set_others_progress(&harness, at, progress);
        harness.pass_ms(400);
    }
    harness.pass_ms(2_500);
    harness.take_sent();
    set_others_progress(&harness, 3, Progress::at(SECOND));
    harness
}

/// Replies to the former home's offers with `covered` for `ms`. Returns the homes that got one.
fn offers(harness: &Harness, ms: u64, covered: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
    let mut asked = Vec::new();
    for _ in 0..ms / 100 {
        harness.pass_ms(100);
        for sent in harness
            .take_sent()
            .into_iter()
            .filter(|sent| matches!(sent.body, Body::Request(PeerRequest::Offer { former_home: true, .. })))
        {
            asked.push(sent.to);
            harness.reply(&sent, PeerReply::Offer { covered: covered(sent.to) });
        }
    }
    asked.sort_unstable();
    asked.dedup();
    asked
}

#[test]
fn a_former_home_that_keeps_hints_too_shows_both() {
    let harness = former_home();
    offers(&harness, 1_000, |_| false);
    let hint_for = Some(second().2);
    for (name, expected) in [("other", &["v"][..]), ("k", &["hint", "v"])] {
        let record = gramme_core::codec::encode_record(&foreign(8, name.len() as u64, "hint"));
        let mut hint = PeerRequest::merge(key(name), record, hint_for, Default::default());
        if let PeerRequest::Merge { layout_version, .. } = &mut hint {
            *layout_version = 2;
        }
        harness.receive(harness.list[1], 73, 500_000, hint);
        harness.pass_ms(1);
        harness.take_sent();
        assert_eq!(values_of(&harness.peer_read("k").1), expected);
    }
}

#[test]
fn a_home_that_goes_keeps_everything_until_each_home_has_said_that_it_has_it() {
    let (next, _, new_home) = second();
    let harness = former_home();
    let asked = offers(&harness, 4_000, |home| home != new_home);
    let mut homes = next.homes(PARTITION).to_vec();
    homes.sort_unstable();
    assert_eq!(asked, homes);
    assert_eq!(harness.world.probed(Probe::LeftWiped), 0, "the home that has come lacks something");
    assert_eq!(values_of(&harness.peer_read("k").1), ["v"], "it is still shown, as hints are");
    assert_ne!(own_progress(&harness).emptied, SECOND);
    offers(&harness, 4_000, |_| true);
    assert_eq!(harness.world.probed(Probe::LeftWiped), 1);
    assert!(harness.peer_read("k").1.is_empty());
    harness.pass_ms(500);
    assert_eq!(own_progress(&harness).emptied, SECOND);
    let status = ring(&harness);
    assert!(status.is_decommissioned && !status.is_member);
}

#[test]
fn what_a_home_left_outlives_its_restart_and_is_offered_again() {
    let (_, leaving_home, _) = second();
    let harness = former_home();
    offers(&harness, 2_000, |_| false);
    let harness = harness.restarted();
    assert_eq!(harness.node.status().node, leaving_home);
    assert_eq!(values_of(&harness.peer_read("k").1), ["v"]);
    offers(&harness, 4_000, |_| true);
    assert_eq!(harness.world.probed(Probe::LeftWiped), 1);
}

#[test]
fn what_was_kept_for_others_is_taken_over_by_a_fallback_that_becomes_a_home() {
    let (_, _, new_home) = second();
    let harness = Harness::open(place_of(new_home), MemoryEngine::new(), DataState::Complete);
    let hint = PeerRequest::merge(
        key("k"),
        gramme_core::codec::encode_record(&foreign(9, 1, "kept")),
        Some(harness.list[0]),
        gramme_core::Frontier::none(),
    );
    harness.receive(harness.list[1], 74, 500_000, hint);
    assert_eq!(harness.node.status().hints.hints, 1);
    gossip(&harness, vec![chosen(&second().0).entry()]);
    harness.pass_ms(3_000);
    assert_eq!(
        values_of(&harness.peer_read("k").1),
        ["kept"],
        "as a home it shows what it kept as a fallback"
    );
    for _ in 0..50 {
        harness.pass_ms(100);
        for sent in harness
            .take_sent()
            .into_iter()
            .filter(|sent| matches!(sent.body, Body::Request(PeerRequest::Offer { former_home: false, .. })))
        {
            harness.reply(&sent, PeerReply::Offer { covered: true });
        }
    }
    assert_eq!(harness.node.status().hints.stores, 0, "every home has it, this one too");
}

#[test]
fn a_node_that_was_removed_takes_no_clients_request() {
    let harness = former_home();
    offers(&harness, 4_000, |_| true);
    let failure = harness.request(write(put("k", "w", 2))).failure();
    assert_eq!((failure.reason, failure.outcome), (Reason::WrongNode, gramme_core::Outcome::NotApplied));
}
