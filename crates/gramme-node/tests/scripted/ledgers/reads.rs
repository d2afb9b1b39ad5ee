//! Reads of several keys, which have no entries.

use super::*;
use crate::rounds::{find, granted, run};
use gramme_core::terms::Term;
use gramme_node::request::Request;
use gramme_wire::transact::{Grant, Granted, Read};

/// Returns whether an MGET whose keys are granted one by one is answered after these replies of its primary and of another home.
fn is_answered(has_locks: bool, number_at_home: u64) -> bool {
    let harness = Harness::at_fallback();
    let (primary, reply) =
        (harness.list[0], harness.request(Request::Run(Box::new(run(&["MGET", "a", "b"])))));
    let lock = |message| if let Transact::Lock(lock) = message { Some(lock) } else { None };
    let lock = find(&harness.take_sent(), lock).unwrap().1;
    for wanted in lock.keys {
        let (value, changes, tag, clock, refusal, id) = Default::default();
        let grant =
            Grant { read: Read::Value, value, changes, tag, clock, refusal, id, lacks_majority: false };
        let granted = Granted { number: Some(7), ..granted(&harness, lock.owner, [wanted.key], &grant) };
        exchange(&harness, primary, Transact::Granted(granted));
    }
    for (home, number, has_locks) in [(primary, 3, has_locks), (harness.list[1], number_at_home, true)] {
        assert!(reply.is_pending());
        let terms = vec![(PARTITION, Term { number, node: primary, layout: 0 })];
        tell(&harness, home, LedgerMessage::Confirmed { owner: lock.owner, has_locks, terms });
    }
    !reply.is_pending()
}

/// Regression test: an MGET whose executor was paused between two grants saw half of a transfer.
#[test]
fn a_read_of_several_keys_needs_its_locks_and_their_terms_to_have_lasted() {
    assert!(is_answered(true, 3));
    assert!(!is_answered(false, 3));
    assert!(!is_answered(true, 4));
}
