//! Tests data movement: what a new home must fetch, and what a former home may drop.

use super::*;

fn generation() -> Generation {
    Generation { number: 5, complete: true }
}

fn seen(n: u64) -> Seen {
    let mut seen = Seen::new();
    seen.set_row(Incarnation(9), SeenRow::from_runs([(0, n)]));
    seen
}

/// Replies to every survey, and to every full pull with `record`, for all peers but `except`. Returns the peers that were pulled from.
fn fill(story: &Story, record: Option<&gramme_core::Record>, but: Option<NodeId>) -> Vec<NodeId> {
    let mut served = Vec::new();
    for _ in 0..40 {
        story.pass_ms(100);
        for said in story.heard() {
            if Some(said.to) == but {
                continue;
            }
            match &said.body {
                Body::Request(PeerRequest::Survey { .. }) => story.answers(&said, nothing_has_ended()),
                Body::Request(PeerRequest::Pull { full, of, .. }) => {
                    assert!(*full && *of == PullOf::Home);
                    served.push(said.to);
                    story.answers(&said, PeerReply::Pull(page_of(record)));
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
        sigma: Some(Box::new(seen(1))),
        frontier: gramme_core::Frontier::none(),
        generation: generation(),
        unreadable: 0,
    }
}

#[test]
fn a_home_that_comes_is_filled_from_every_other_home_before_it_says_so() {
    let (_, goes, comes) = second();
    let story = changing(place_of(comes));
    let (complete, _) = story.shows("k");
    assert!(!complete, "its \"not found\" does not count yet");
    let record = foreign(9, 1, "v");
    let mut served = fill(&story, Some(&record), Some(goes));
    served.sort_unstable();
    served.dedup();
    let mut stay: Vec<NodeId> = first().homes(PARTITION)[..2].to_vec();
    stay.sort_unstable();
    assert_eq!(served, stay);
    assert_eq!(mine(&story).filled, FIRST, "who goes has not been pulled from");
    assert!(fill(&story, Some(&record), None).contains(&goes));
    story.pass_ms(500);
    assert_eq!(mine(&story).filled, SECOND);
    let (complete, held) = story.shows("k");
    assert_eq!((complete, values_of(&held)), (true, vec!["v".to_string()]));
}

#[test]
fn a_home_that_comes_goes_on_after_a_crash_where_it_was() {
    let (_, goes, comes) = second();
    let memory = MemoryEngine::new();
    let story = Story::open(place_of(comes), memory.clone(), DataState::Complete);
    tells(&story, vec![chosen(&second().0).entry()]);
    story.pass_ms(300);
    others_are(&story, 1, Progress { adopted: SECOND, ..Progress::at(FIRST) });
    story.pass_ms(300);
    let record = foreign(9, 1, "v");
    fill(&story, Some(&record), Some(goes));
    let story = Story::reopened(&story, memory);
    assert_eq!(mine(&story).adopted, SECOND);
    let served = fill(&story, Some(&record), None);
    assert_eq!(served, [goes], "what was pulled whole is not pulled again");
    story.pass_ms(500);
    assert_eq!(mine(&story).filled, SECOND);
}

#[test]
fn a_source_that_has_not_heard_of_the_layout_lets_nobody_pull() {
    let (_, _, comes) = second();
    let story = Story::at_home();
    let pull =
        PeerRequest::Pull { generation: generation(), seen: Seen::new(), of: PullOf::Home, full: true };
    story.peer_says(comes, 71, 500_000, pull.clone());
    let answer =
        |story: &Story| story.heard().into_iter().find(|said| said.correlation == 71).map(|s| s.body);
    assert!(matches!(answer(&story), Some(Body::Reply(PeerReply::Refused { .. }))));
    let story = changing(0);
    story.peer_says(comes, 71, 500_000, pull);
    assert!(matches!(answer(&story), Some(Body::Reply(PeerReply::Pull(_)))));
}

/// Returns the leaving home, with one record, once all nodes read from the second layout.
fn left() -> Story {
    let (_, goes, _) = second();
    let story = Story::open(place_of(goes), MemoryEngine::new(), DataState::Complete);
    story.peer_says(
        story.list[1],
        72,
        500_000,
        merge("k", gramme_core::codec::encode_record(&foreign(9, 1, "v"))),
    );
    tells(&story, vec![chosen(&second().0).entry()]);
    story.pass_ms(300);
    for (at, progress) in [
        (1, Progress { adopted: SECOND, ..Progress::at(FIRST) }),
        (2, Progress { adopted: SECOND, filled: SECOND, ..Progress::at(FIRST) }),
    ] {
        others_are(&story, at, progress);
        story.pass_ms(400);
    }
    story.pass_ms(2_500);
    story.heard();
    others_are(&story, 3, Progress::at(SECOND));
    story
}

/// Replies to the former home's offers with `covered` for `ms`. Returns the homes that got one.
fn offers(story: &Story, ms: u64, covered: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
    let mut asked = Vec::new();
    for _ in 0..ms / 100 {
        story.pass_ms(100);
        for said in story
            .heard()
            .into_iter()
            .filter(|said| matches!(said.body, Body::Request(PeerRequest::Offer { former_home: true, .. })))
        {
            asked.push(said.to);
            story.answers(&said, PeerReply::Offer { covered: covered(said.to) });
        }
    }
    asked.sort_unstable();
    asked.dedup();
    asked
}

#[test]
fn a_home_that_goes_keeps_everything_until_each_home_has_said_that_it_has_it() {
    let (next, _, comes) = second();
    let story = left();
    let asked = offers(&story, 4_000, |home| home != comes);
    let mut homes = next.homes(PARTITION).to_vec();
    homes.sort_unstable();
    assert_eq!(asked, homes);
    assert_eq!(story.world.probed(Probe::LeftWiped), 0, "the home that has come lacks something");
    assert_eq!(values_of(&story.shows("k").1), ["v"], "it is still shown, as hints are");
    assert_ne!(mine(&story).emptied, SECOND);
    offers(&story, 4_000, |_| true);
    assert_eq!(story.world.probed(Probe::LeftWiped), 1);
    assert!(story.shows("k").1.is_empty());
    story.pass_ms(500);
    assert_eq!(mine(&story).emptied, SECOND);
    let status = ring(&story);
    assert!(status.is_decommissioned && !status.is_member);
}

#[test]
fn what_a_home_left_outlives_its_restart_and_is_offered_again() {
    let (_, goes, _) = second();
    let story = left();
    offers(&story, 2_000, |_| false);
    let story = story.with_a_cold_cache();
    assert_eq!(story.node.status().node, goes);
    assert_eq!(values_of(&story.shows("k").1), ["v"]);
    offers(&story, 4_000, |_| true);
    assert_eq!(story.world.probed(Probe::LeftWiped), 1);
}

#[test]
fn what_was_kept_for_others_is_taken_over_by_a_fallback_that_becomes_a_home() {
    let (_, _, comes) = second();
    let story = Story::open(place_of(comes), MemoryEngine::new(), DataState::Complete);
    let hint = PeerRequest::merge(
        key("k"),
        gramme_core::codec::encode_record(&foreign(9, 1, "kept")),
        Some(story.list[0]),
        gramme_core::Frontier::none(),
    );
    story.peer_says(story.list[1], 74, 500_000, hint);
    assert_eq!(story.node.status().hints.hints, 1);
    tells(&story, vec![chosen(&second().0).entry()]);
    story.pass_ms(3_000);
    assert_eq!(values_of(&story.shows("k").1), ["kept"], "as a home it shows what it kept as a fallback");
    for _ in 0..50 {
        story.pass_ms(100);
        for said in story
            .heard()
            .into_iter()
            .filter(|said| matches!(said.body, Body::Request(PeerRequest::Offer { former_home: false, .. })))
        {
            story.answers(&said, PeerReply::Offer { covered: true });
        }
    }
    assert_eq!(story.node.status().hints.stores, 0, "every home has it, this one too");
}

#[test]
fn a_node_that_was_removed_takes_no_clients_request() {
    let story = left();
    offers(&story, 4_000, |_| true);
    let failure = story.asks(write(put("k", "w", 2))).failure();
    assert_eq!((failure.reason, failure.outcome), (Reason::Unsuitable, gramme_core::Outcome::NotApplied));
}
