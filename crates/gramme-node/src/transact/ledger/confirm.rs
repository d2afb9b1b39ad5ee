//! Answers an executor that must know whether all its locks have been held at one moment, although it commits no entries.

use super::home::promised;
use super::with_leader;
use crate::transact::Transactor;
use crate::transact::send::{send, send_local, split_by_shard};
use gramme_core::PartitionId;
use gramme_core::locks::Address;
use gramme_wire::transact::{Confirm, LedgerMessage};

pub(super) fn handle_confirm(node: &Transactor, from: Address, confirm: Confirm) {
    let Confirm { owner, granted, releases, mut partitions } = confirm;
    for (shard, partitions) in split_by_shard(node, &mut partitions, |partition| *partition) {
        let part = Confirm { owner, granted: None, releases: false, partitions };
        send_local(node, shard, from, LedgerMessage::Confirm(part).into(), node.env.now());
    }
    let mut has_locks = true;
    if let Some((grant, granted)) = granted {
        let is_of_this_term = |partition: &PartitionId| {
            with_leader(node, *partition, |leader| {
                leader.has_granted(grant) && leader.ledger.term == promised(node, *partition)
            }) == Some(true)
        };
        has_locks = node.locks.has_since(owner, grant) && granted.iter().all(is_of_this_term);
        partitions.extend(granted);
        if releases {
            node.locks.release(owner);
        }
    }
    let terms = partitions.into_iter().map(|partition| (partition, promised(node, partition))).collect();
    send(node, from, LedgerMessage::Confirmed { owner, has_locks, terms }.into());
}
