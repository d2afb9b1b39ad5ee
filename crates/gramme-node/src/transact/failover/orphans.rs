//! Asks for the proposals of rounds that hold locks here, and whose executor this shard has lost.
//!
//! Those locks are *orphaned*, and end after a grace period. The doors that could finish the proposals may lose the executor much later, for
//! example if only this node has seen its connections close. Their changes would then find the keys changed, and fail.

use crate::transact::Transactor;
use crate::transact::door::finish;
use crate::transact::send::{forward_to_other_shards, send};
use gramme_core::locks::{Address, Owner};
use gramme_wire::transact::Transact;
use std::collections::BTreeSet;

/// Tells all reachable members which locks are orphaned here. The message may be lost, so this is called until the locks have ended.
pub(super) fn report(node: &Transactor) {
    let is_orphaned = |owner: &Owner| !node.reaches(owner.executor.node);
    let owners: Vec<Owner> = node.locks.leases.borrow().keys().copied().filter(is_orphaned).collect();
    if owners.is_empty() {
        return;
    }
    for member in node.peers().filter(|&peer| node.reaches(peer)).chain([node.id()]) {
        send(node, Address { node: member, shard: 0 }, Transact::Orphaned { owners: owners.clone() });
    }
}

/// Finishes the proposals of these rounds.
pub(in crate::transact) fn handle_report(node: &Transactor, primary: Address, owners: Vec<Owner>) {
    forward_to_other_shards(node, primary, &Transact::Orphaned { owners: owners.clone() });
    let owners = BTreeSet::from_iter(owners);
    for run in node.door.submitted.borrow().values() {
        if run.accepted.as_ref().is_some_and(|accepted| owners.contains(&accepted.proposal.commit.owner)) {
            finish::start(node, run);
        }
    }
}
