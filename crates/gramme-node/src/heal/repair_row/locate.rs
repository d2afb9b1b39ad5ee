//! Identifies the unreadable rows of a damaged partition. A row can be repaired only once its key is known, and a damaged page does not
//! reveal which keys it has lost. So this home lists the keys of the other homes, and reads each from its own disk. The store records every
//! row that it cannot read.
//!
//! Invariant: this task changes no data. The task in `heal/repair_row.rs` repairs the rows that are found here.
//!
//! The search is paced like other rebuilding work. It runs when the damage is found, and then only every [`UNKNOWN_KEYS_RETRY_MS`], because the
//! damaged file stays on disk until the engine compacts it.

use crate::env::Mono;
use crate::heal::Healer;
use crate::heal::runner::{Step, Task};
use crate::probe::Work;
use crate::store::rows::{self, KIND_DATA};
use bytes::Bytes;
use gramme_core::limits::{
    LIST_PAGE_BYTES_MAX, LIST_PAGE_KEYS_MAX, PULL_PAGE_MS, UNKNOWN_KEYS_MS, UNKNOWN_KEYS_RETRY_MS,
};
use gramme_core::{NodeId, PartitionId};
use gramme_wire::{PeerReply, PeerRequest};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

/// Searches the partitions with damaged pages for unreadable rows, forever.
pub(crate) async fn run_loop(node: Healer) {
    // When each damaged partition may be searched again.
    let (env, due_at) = (&node.env, RefCell::new(BTreeMap::<PartitionId, Mono>::new()));
    let wait = async || {
        let is_known = |partition: &PartitionId| due_at.borrow().contains_key(partition);
        node.store.await_new_damage(is_known, node.sleep_with_jitter(UNKNOWN_KEYS_MS)).await;
    };
    let step = async |()| {
        let damaged = node.store.partitions_with_damage();
        due_at.borrow_mut().retain(|partition, _| damaged.contains(partition));
        for partition in damaged {
            let is_due = *due_at.borrow_mut().entry(partition).or_default() <= env.now();
            if is_due && read_all(&node, partition).await {
                due_at
                    .borrow_mut()
                    .insert(partition, env.now() + Duration::from_millis(UNKNOWN_KEYS_RETRY_MS));
            }
        }
        Step::DONE
    };
    Task::new("damage search").run(&node, wait, step).await;
}

/// Asks all other homes of the partition for their keys, and reads each key from this node's disk. Returns whether each
/// of the homes has sent all its keys.
async fn read_all(node: &Healer, partition: PartitionId) -> bool {
    let (homes, lost) = (node.co_homes(partition), node.live().lost_homes(partition));
    let mut all = !homes.is_empty();
    // A home that was declared lost and comes back may be the only one that has these keys.
    for home in homes.into_iter().chain(lost) {
        all &= read_keys_of(node, partition, home).await.is_some();
    }
    all
}

/// Asks another home for its keys, page by page, and reads each key from this node's disk. Returns `None` if the home
/// did not send all its keys.
async fn read_keys_of(node: &Healer, partition: PartitionId, home: NodeId) -> Option<()> {
    let mut after: Option<Bytes> = None;
    loop {
        node.admission().slice(Work::Rebuild, LIST_PAGE_BYTES_MAX as u64).await;
        let body = PeerRequest::Copy { after: after.clone(), keys_max: LIST_PAGE_KEYS_MAX as u32 };
        let reply = node.routes.ask(home, partition, body, Duration::from_millis(PULL_PAGE_MS)).await;
        let Some(PeerReply::Copy { entries, more, .. }) = reply else { return None };
        for entry in &entries {
            let row = rows::row(partition.0, KIND_DATA, &entry.key);
            node.store.forget_cached(&row);
            // If this fails, the store remembers the row as damaged.
            let _ = node.store.durable(&row).await;
        }
        let last = entries.into_iter().next_back().map(|entry| entry.key);
        match last.filter(|last| more && after.as_ref().is_none_or(|after| after < last)) {
            Some(last) => after = Some(last),
            None => return (!more).then_some(()),
        }
    }
}
