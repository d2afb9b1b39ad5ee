//! Tests that users are gossiped only after `gramme cluster upgrade`, because older releases cannot read their entries.

use super::*;
use gramme_core::gossip::level::{LEVEL, features_of};
use gramme_core::gossip::user::{Grant, Right, Scope, User};
use gramme_core::gossip::{Entry, NodeFact};
use gramme_node::request::AdminRequest;

/// Gossips this release for every other member.
fn others_run(harness: &Harness, at: u64, release: &str, features: u64) {
    let fact = |id: NodeId| NodeFact {
        name: format!("n{}", id.0),
        address: "there:7402".into(),
        release: release.into(),
        features,
        ..NodeFact::default()
    };
    let sent = harness.others().into_iter().map(|id| fact(id).entry(id, Stamp::from_ms(WALL_MS + at), 7));
    gossip(harness, sent.collect());
    harness.pass_ms(10);
}

fn run_admin(harness: &Harness, request: Request) -> Result<(), String> {
    let pending = harness.request(request);
    harness.pass_ms(10);
    match pending.response() {
        Response::Published => Ok(()),
        Response::Declined(reason) => Err(reason),
        other => panic!("the node should do it or say why not: {other:?}"),
    }
}

fn reader() -> Request {
    let grants = [Grant { right: Right::Read, scope: Scope::Everything }].into();
    let after = Some(Box::new(User { grants, ..User::default() }));
    AdminRequest::SetUser { name: "ada".into(), before: None, after }.into()
}

/// The names of all gossip entries that the node has sent since the last call.
fn sent_names(harness: &Harness) -> Vec<Name> {
    let names = |(_, step)| match step {
        Reconcile::Entries(difference) => difference.send.into_iter().map(|(name, _)| name).collect(),
        _ => Vec::new(),
    };
    harness.take_gossip().into_iter().flat_map(names).collect()
}

fn is_new_kind(name: &Name) -> bool {
    matches!(name, Name::Level(_) | Name::User(_))
}

#[test]
fn nothing_that_an_older_node_cannot_read_is_sent_before_the_order() {
    let harness = Harness::open(0, MemoryEngine::new(), DataState::Complete);
    let reason = run_admin(&harness, AdminRequest::Upgrade.into()).expect_err("nobody has been heard of");
    assert!(reason.contains("has never been heard from"), "{reason}");
    others_run(&harness, 1, "0.1.0", 1);
    let reason = run_admin(&harness, AdminRequest::Upgrade.into()).expect_err("the others are too old");
    assert!(reason.contains("runs an older release (0.1.0)"), "{reason}");
    let reason = run_admin(&harness, reader()).expect_err("there can be no users yet");
    assert!(reason.contains("`gramme cluster upgrade`"), "{reason}");
    harness.pass_ms(3_000);
    assert!(!sent_names(&harness).iter().any(is_new_kind));

    others_run(&harness, 2, "0.2.0", features_of(LEVEL));
    harness.pass_ms(3_000);
    assert!(!sent_names(&harness).iter().any(is_new_kind), "an administrator has to say so");
    assert_eq!(run_admin(&harness, AdminRequest::Upgrade.into()), Ok(()));
    assert_eq!(run_admin(&harness, reader()), Ok(()));
    let sent = sent_names(&harness);
    assert!(sent.contains(&Name::Level(LEVEL)) && sent.contains(&Name::User("ada".into())), "{sent:?}");
}

#[test]
fn the_order_waits_for_a_member_that_is_down() {
    let harness = Harness::open(0, MemoryEngine::new(), DataState::Complete);
    others_run(&harness, 1, "0.2.0", features_of(LEVEL));
    let away = harness.others()[1];
    harness.post(Event::PeerDown(away));
    let reason = run_admin(&harness, AdminRequest::Upgrade.into())
        .expect_err("one of them may come back with an older release");
    assert!(reason.starts_with(&format!("n{} is down:", away.0)), "{reason}");
}

#[test]
fn a_change_that_is_derived_from_an_outdated_user_is_declined() {
    let harness = Harness::open(0, MemoryEngine::new(), DataState::Complete);
    others_run(&harness, 1, "0.3.0", features_of(LEVEL));
    assert_eq!(run_admin(&harness, AdminRequest::Upgrade.into()), Ok(()));
    gossip(&harness, vec![User::entry("ada", None, Stamp::from_ms(WALL_MS), harness.others()[0])]);
    harness.pass_ms(10);
    let before = Some(Box::new(User { tokens: [[1; 32]].into(), ..User::default() }));
    let stale = AdminRequest::SetUser { name: "ada".into(), before: before.clone(), after: before }.into();
    let reason = run_admin(&harness, stale).expect_err("it would bring the removed user back");
    assert!(reason.contains("has just been changed"), "{reason}");
    assert_eq!(run_admin(&harness, reader()), Ok(()), "the name can be used again");
}

#[test]
fn before_level_4_users_keep_the_format_of_release_0_2_0() {
    let harness = Harness::open(0, MemoryEngine::new(), DataState::Complete);
    let level = Entry { stamp: Stamp::default(), tie: 0, bytes: Default::default() };
    gossip(&harness, vec![(Name::Level(3), level)]);
    harness.pass_ms(10);
    let with = |right| {
        Some(Box::new(User { grants: [Grant { right, scope: Scope::Everything }].into(), ..User::default() }))
    };
    let change_to = |right| {
        AdminRequest::SetUser { name: "ada".into(), before: with(Right::Read), after: with(right) }.into()
    };
    assert_eq!(run_admin(&harness, reader()), Ok(()));
    for right in [Right::Backup, Right::NoScripts] {
        let reason = run_admin(&harness, change_to(right)).expect_err("an older node would refuse the user");
        assert!(reason.contains("`gramme cluster upgrade`"), "{reason}");
    }
    harness.take_gossip();
    assert_eq!(run_admin(&harness, change_to(Right::Write)), Ok(()));
    let expected = User::entry("ada", with(Right::Write).as_deref(), Stamp::default(), NodeId(0)).1.bytes;
    assert!(harness.take_gossip().into_iter().any(|(_, step)| {
        matches!(step, Reconcile::Entries(difference) if difference.send.iter().any(|(_, entry)| entry.bytes == expected))
    }));
}
