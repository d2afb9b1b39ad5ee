//! Tests that users are gossiped only after `gramme cluster upgrade`, because older releases cannot read their entries.

use super::*;
use gramme_core::gossip::NodeFact;
use gramme_core::gossip::level::{LEVEL, features_of};
use gramme_core::gossip::user::{Grant, Right, Scope, User};

/// Gossips this release for every other member.
fn others_run(story: &Story, at: u64, release: &str, features: u64) {
    let fact = |id: NodeId| NodeFact {
        name: format!("n{}", id.0),
        address: "there:7402".into(),
        release: release.into(),
        features,
        ..NodeFact::default()
    };
    let said = story.others().into_iter().map(|id| fact(id).entry(id, Stamp::from_ms(WALL_MS + at), 7));
    tells(story, said.collect());
    story.pass_ms(10);
}

fn answer(story: &Story, request: Request) -> Result<(), String> {
    let pending = story.asks(request);
    story.pass_ms(10);
    match pending.response() {
        Response::Published => Ok(()),
        Response::Declined(why) => Err(why),
        other => panic!("the node should do it or say why not: {other:?}"),
    }
}

fn reader() -> Request {
    let grants = [Grant { right: Right::Read, scope: Scope::Everything }].into();
    Request::SetUser("ada".into(), Some(Box::new(User { grants, ..User::default() })))
}

/// The names of all gossip entries that the node has sent since the last call.
fn sent(story: &Story) -> Vec<Name> {
    let names = |(_, step)| match step {
        Reconcile::Entries(difference) => difference.send.into_iter().map(|(name, _)| name).collect(),
        _ => Vec::new(),
    };
    story.reconciled().into_iter().flat_map(names).collect()
}

fn is_new_kind(name: &Name) -> bool {
    matches!(name, Name::Level(_) | Name::User(_))
}

#[test]
fn nothing_that_an_older_node_cannot_read_is_sent_before_the_order() {
    let story = Story::open(0, MemoryEngine::new(), DataState::Complete);
    let why = answer(&story, Request::Upgrade).expect_err("nobody has been heard of");
    assert!(why.contains("has never been heard of"), "{why}");
    others_run(&story, 1, "0.1.0", 1);
    let why = answer(&story, Request::Upgrade).expect_err("the others are too old");
    assert!(why.contains("runs an older release (0.1.0)"), "{why}");
    let why = answer(&story, reader()).expect_err("there can be no users yet");
    assert!(why.contains("`gramme cluster upgrade`"), "{why}");
    story.pass_ms(3_000);
    assert!(!sent(&story).iter().any(is_new_kind));

    others_run(&story, 2, "0.2.0", features_of(LEVEL));
    story.pass_ms(3_000);
    assert!(!sent(&story).iter().any(is_new_kind), "an administrator has to say so");
    assert_eq!(answer(&story, Request::Upgrade), Ok(()));
    assert_eq!(answer(&story, reader()), Ok(()));
    let sent = sent(&story);
    assert!(sent.contains(&Name::Level(LEVEL)) && sent.contains(&Name::User("ada".into())), "{sent:?}");
}

#[test]
fn the_order_waits_for_a_member_that_is_down() {
    let story = Story::open(0, MemoryEngine::new(), DataState::Complete);
    others_run(&story, 1, "0.2.0", features_of(LEVEL));
    let away = story.others()[1];
    story.happens(Event::PeerDown(away));
    let why = answer(&story, Request::Upgrade).expect_err("one of them may come back with an older release");
    assert!(why.starts_with(&format!("n{} is down:", away.0)), "{why}");
}
