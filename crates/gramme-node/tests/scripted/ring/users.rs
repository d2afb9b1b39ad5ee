//! Tests how a node changes users and settings, and shares them with the other members.

use super::*;
use gramme_core::bucket::{BucketFact, BucketSettings};
use gramme_core::gossip::user::{Grant, Right, Scope, User};
use gramme_node::request::AdminRequest;
use gramme_wire::{Topic, Versions};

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

#[test]
fn a_user_is_added_and_gossiped_although_no_other_member_has_gossiped() {
    let harness = Harness::open(0, MemoryEngine::new(), DataState::Complete);
    assert_eq!(run_admin(&harness, reader()), Ok(()));
    let sent = sent_names(&harness);
    assert!(sent.contains(&Name::User("ada".into())), "{sent:?}");
}

#[test]
fn a_change_that_is_derived_from_an_outdated_user_is_declined() {
    let harness = Harness::open(0, MemoryEngine::new(), DataState::Complete);
    gossip(&harness, vec![User::entry("ada", None, Stamp::from_ms(WALL_MS), harness.others()[0])]);
    harness.pass_ms(10);
    let before = Some(Box::new(User { tokens: [[1; 32]].into(), ..User::default() }));
    let stale = AdminRequest::SetUser { name: "ada".into(), before: before.clone(), after: before }.into();
    let reason = run_admin(&harness, stale).expect_err("it would bring the removed user back");
    assert!(reason.contains("has just been changed"), "{reason}");
    assert_eq!(run_admin(&harness, reader()), Ok(()), "the name can be used again");
}

/// The test replies to what this node shares.
fn with_scripted_peers() -> Harness {
    let harness = Harness::at_home();
    harness.world.frozen.borrow_mut().extend(harness.others());
    harness
}

/// Has the first `count` peers confirm what the node has shared, and show these versions. Returns what it has shared.
fn confirm(harness: &Harness, count: usize, theirs: &Versions) -> Versions {
    let sent = Vec::from_iter(harness.take_sent().into_iter().filter(|sent| kind_of(&sent.body) == "share"));
    sent[..count].iter().for_each(|sent| harness.reply(sent, PeerReply::Shared(theirs.clone().into())));
    let Body::Request(PeerRequest::Share { versions, .. }) = &sent[0].body else { unreachable!() };
    Versions::clone(versions)
}

fn with_ttl() -> BucketSettings {
    BucketSettings { ttl_ms: 60_000, ..BucketSettings::default_for("b") }
}

#[test]
fn a_change_is_done_only_once_a_majority_has_stored_it() {
    let bucket = AdminRequest::ChangeBucket("b".into(), with_ttl(), vec!["ttl"]).into();
    for request in [reader(), bucket, AdminRequest::SetNotifications(Default::default()).into()] {
        for (peers, outcome) in [(1, Some(Outcome::MaybeApplied)), (2, None)] {
            let harness = with_scripted_peers();
            let pending = harness.request(request.clone());
            assert_ne!(confirm(&harness, peers, &Versions::default()), Versions::default());
            assert!(pending.is_pending(), "it waits a little for the others");
            harness.pass_ms(2_100);
            let failed =
                if let Response::Failed(failure) = pending.response() { Some(failure.outcome) } else { None };
            assert_eq!(failed, outcome, "{peers} of 4 peers have stored {request:?}");
        }
    }
}

#[test]
fn a_node_without_a_majority_refuses_to_catch_up_but_opens_a_database() {
    let harness = Harness::at_home();
    harness.lose(&harness.others()[1..]);
    let opened = harness.request(AdminRequest::SetBucketDefault("b".into(), with_ttl()).into());
    assert!(matches!(opened.response(), Response::Bucket(settings) if settings == with_ttl()));
    let pending = harness.request(AdminRequest::CatchUp(Topic::User("ada".into())).into());
    harness.pass_ms(2_100);
    let failure = pending.failure();
    assert_eq!((failure.reason, failure.outcome), (Reason::NoMajority, Outcome::NotApplied));
}

#[test]
fn a_node_that_catches_up_passes_on_what_it_has_learned_and_builds_on_it() {
    let harness = with_scripted_peers();
    // The other node's clock is ahead, so a change that did not know of this one would lose to it.
    let fact = BucketFact::new(with_ttl(), Stamp::from_ms(WALL_MS + 3_600_000), harness.others()[0]);
    let theirs = Versions { buckets: vec![("b".into(), fact)], ..Versions::default() };
    let pending = harness.request(AdminRequest::CatchUp(Topic::Bucket("b".into())).into());
    confirm(&harness, 2, &theirs);
    assert!(pending.is_pending(), "too few may have it");
    assert_eq!(confirm(&harness, 2, &Versions::default()), theirs);
    assert!(matches!(pending.response(), Response::Published));

    let wanted = BucketSettings { keys_max: 5, ..BucketSettings::default_for("b") };
    let pending = harness.request(AdminRequest::ChangeBucket("b".into(), wanted, vec!["keys_max"]).into());
    confirm(&harness, 4, &Versions::default());
    let both = BucketSettings { keys_max: 5, ..with_ttl() };
    assert!(matches!(pending.response(), Response::Bucket(settings) if settings == both));
    assert_eq!(harness.restarted().node.settings("b"), both);
}

#[test]
fn a_member_confirms_only_what_it_has_stored_and_shows_its_administrators() {
    let harness = Harness::at_home();
    let share = |wanted: Vec<Topic>, versions: Versions| {
        harness.receive(
            harness.others()[0],
            9,
            500_000,
            PeerRequest::Share { wanted, versions: versions.into() },
        );
        match harness.take_sent().into_iter().find(|sent| sent.correlation == 9).map(|sent| sent.body) {
            Some(Body::Reply(PeerReply::Shared(versions))) => Some(*versions),
            _ => None,
        }
    };
    let admin =
        User { grants: [Grant { right: Right::Admin, scope: Scope::Everything }].into(), ..User::default() };
    let added_at = |ms| Versions {
        entries: vec![User::entry("ada", Some(&admin), Stamp::from_ms(ms), NodeId(2))],
        buckets: Vec::new(),
    };
    assert_eq!(share(Vec::new(), added_at(WALL_MS << 10)), None, "it refuses a stamp that is days ahead");
    assert_eq!(share(Vec::new(), added_at(WALL_MS)), Some(Versions::default()));
    assert_eq!(share(vec![Topic::Notifications], Versions::default()), Some(added_at(WALL_MS)));

    harness.world.disk.fill(true);
    let buckets = vec![("b".into(), BucketFact::new(with_ttl(), Stamp(5), NodeId(2)))];
    let settings = Versions { buckets, entries: Vec::new() };
    for attempt in 0..2 {
        assert_eq!(share(Vec::new(), settings.clone()), None, "attempt {attempt} on a full disk");
    }
}
