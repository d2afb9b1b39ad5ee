//! Tests the rules by which transactions commit through entries. The simulator's faults seldom meet the moments in which they matter.

mod executors;
mod homes;
mod large;
mod primaries;
mod reads;
mod successors;

use crate::rounds::{exchange, round, wall_ms};
use crate::world::*;
use gramme_core::locks::Address;
use gramme_core::{Clock, Context, NodeId, Stamp};
use gramme_wire::transact::{Change, Entry, Ledger, LedgerMessage, LedgerRow, Transact, Transaction};
use gramme_wire::{Body, PeerRequest, Put};
use std::sync::Arc;

/// Plays homes that have no ledger, promise every term and sync every version. Returns the node's other messages.
pub(crate) fn play_ledger(harness: &Harness, sent: Vec<Sent>) -> Vec<Sent> {
    play_ledger_from(harness, sent, |_| Ledger::default())
}

/// Like [`play_ledger`], for homes that have these ledgers.
fn play_ledger_from(
    harness: &Harness,
    mut sent: Vec<Sent>,
    ledger_of: impl Fn(NodeId) -> Ledger,
) -> Vec<Sent> {
    let mut others = Vec::new();
    while !sent.is_empty() {
        for one in std::mem::take(&mut sent) {
            let Some(reply) =
                about_ledgers(&one).and_then(|message| reply_of_home(&message, ledger_of(one.to)))
            else {
                others.push(one);
                continue;
            };
            let request = PeerRequest::Transact { shard: 0, message: Box::new(reply.into()) };
            harness.receive(one.to, harness.world.now_ms(), 500_000, request);
            sent.extend(harness.take_sent());
        }
    }
    others
}

pub(crate) fn reply_of_home(message: &LedgerMessage, own: Ledger) -> Option<LedgerMessage> {
    match message {
        LedgerMessage::Collect { terms } => {
            let row = |&(partition, promised)| LedgerRow { partition, promised, ledger: own.clone() };
            Some(LedgerMessage::Promised { rows: terms.iter().map(row).collect() })
        }
        LedgerMessage::Append { ledgers } => {
            let versions =
                ledgers.iter().map(|(partition, ledger)| (*partition, ledger.term, ledger.version));
            Some(LedgerMessage::Synced { versions: versions.collect() })
        }
        _ => None,
    }
}

pub(crate) fn is_about_ledgers(sent: &Sent) -> bool {
    about_ledgers(sent).is_some()
}

fn about_ledgers(sent: &Sent) -> Option<LedgerMessage> {
    let Body::Request(PeerRequest::Transact { message, .. }) = &sent.body else { return None };
    if let Transact::Ledger(message) = &**message { Some(message.clone()) } else { None }
}

fn tell(harness: &Harness, from: NodeId, message: LedgerMessage) -> Vec<Sent> {
    exchange(harness, from, message.into())
}

/// The entry of [`round`], which sets `k` and has read these writes of it.
fn entry(harness: &Harness, base: Clock) -> Arc<Entry> {
    let context = Some(Context { clock: base.clone(), ..Context::blind() });
    let (put, primary) = (Put { context, ..put("k", "v", 1) }, Address { node: harness.list[0], shard: 0 });
    let change = Change { partition: PARTITION, put, primary, needs_majority: true, id: None };
    let transaction = Arc::new(Transaction {
        owner: round(harness),
        stamp: Stamp::from_ms(WALL_MS + 5),
        now_ms: wall_ms(harness),
        partitions: vec![PARTITION],
        is_buffered: false,
        is_eventual: false,
        is_large: false,
        work_ms: 0,
    });
    Arc::new(Entry {
        transaction,
        bases: vec![(key("k"), base)],
        changes: vec![Arc::new(change)],
        applied: None,
    })
}
