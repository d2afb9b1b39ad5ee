//! What an executor makes of the answers about its entries.

use super::*;
use crate::rounds::{find, granted, run};
use gramme_node::request::{Request, Response};
use gramme_wire::transact::{EntryState, Grant, Granted, Read};

/// Regression test: its receipts counted no synced copy, so every later WAITAOF of that connection timed out.
#[test]
fn a_transaction_that_another_node_has_finished_counts_as_synced() {
    let harness = Harness::at_fallback();
    let (primary, reply) =
        (harness.list[0], harness.request(Request::Run(Box::new(run(&["MSET", "a", "1", "b", "2"])))));
    let lock = |message| if let Transact::Lock(lock) = message { Some(lock) } else { None };
    let lock = find(&harness.take_sent(), lock).unwrap().1;
    let (value, changes, tag, clock, refusal, id) = Default::default();
    let grant = Grant { read: Read::Value, value, changes, tag, clock, refusal, id, lacks_majority: false };
    let keys = lock.keys.into_iter().map(|wanted| wanted.key);
    let granted = Granted { number: Some(7), ..granted(&harness, lock.owner, keys, &grant) };
    exchange(&harness, primary, Transact::Granted(granted));
    for state in [EntryState::Chosen, EntryState::Forgotten] {
        let states = vec![(PARTITION, state)];
        tell(&harness, primary, LedgerMessage::Answer { poll: lock.owner.round, states });
    }
    let Response::Ran(ran) = reply.response() else { panic!("the transaction is committed") };
    assert!(matches!(ran.receipts[..], [receipt] if receipt.durable == 2), "{:?}", ran.receipts);
}
