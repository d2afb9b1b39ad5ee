//! Tests how a node changes and gossips users.

use super::*;
use gramme_core::gossip::user::{Grant, Right, Scope, User};
use gramme_node::request::AdminRequest;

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
fn a_user_is_added_and_gossiped_although_no_other_member_was_ever_heard_from() {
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
