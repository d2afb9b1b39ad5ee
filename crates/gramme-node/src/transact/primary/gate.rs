//! Delays a grant until the entries of earlier transactions have changed its keys, or are aborted (`docs/rounds.md#transactions`).

use crate::shard::state::Held;
use crate::transact::Transactor;
use crate::transact::failover::deadlines::TICK;
use crate::transact::ledger;
use gramme_core::PartitionId;
use gramme_wire::transact::{Lock, Read, Wanted};

#[derive(Default)]
pub(super) struct Passed {
    /// See [`Granted::number`](gramme_wire::transact::Granted::number).
    pub(super) number: Option<u64>,
    /// The positions of the keys that a committed transaction may still change. In a safe bucket, nothing may depend on their values.
    pub(super) in_doubt: Vec<usize>,
}

/// Returns `None` if this node has ceased to be the primary, or the round has released its locks.
pub(super) async fn pass(node: &Transactor, lock: &Lock, keys: &[(PartitionId, Wanted)]) -> Option<Passed> {
    let mut in_doubt = Vec::new();
    for (position, (partition, wanted)) in keys.iter().enumerate() {
        let (partition, key) = (*partition, &wanted.key);
        while let Some(since) = node.held_since(partition, key, Held::Unapplied) {
            let settings = node.settings(key.bucket());
            let quorum =
                if lock.exclusive { lock.w.unwrap_or(settings.w) } else { lock.r.unwrap_or(settings.r) };
            let is_safe = node.is_safe(&settings, quorum);
            // While all members are there, the wait ends soon. It must if the command could do without it.
            let may_give_up = wanted.read == Read::Nothing
                || !is_safe && !node.has_ledger(partition)
                || node.peers().any(|peer| !node.reaches(peer));
            // In an eventual bucket, an entry is applied even without a majority.
            let now = node.env.now();
            let is_on_its_way = !is_safe && now.since(since) < node.timeouts().silence();
            if may_give_up && !is_on_its_way && now >= node.hold_timeout(partition, since) {
                node.locks.start_series_after(partition, since, now);
                in_doubt.push((position, is_safe));
                break;
            }
            let has_changed =
                || (node.held_since(partition, key, Held::Unapplied) != Some(since)).then_some(());
            Box::pin(node.wait_until(now + TICK, &node.locks.holds.changed, has_changed)).await;
            node.locks.has(lock.owner).then_some(())?;
        }
        // The round may turn out to write without an entry.
        if lock.exclusive && node.locks.holds.since(key, Held::Unsettled).is_some() {
            ledger::send_soon(node, partition);
        }
    }
    // A term may have ended, or a new one may have adopted an entry, since the first keys were checked.
    let is_free = |(position, (partition, wanted)): (usize, &(PartitionId, Wanted))| {
        node.is_primary(*partition)
            && (in_doubt.binary_search_by_key(&position, |(at, _)| *at).is_ok()
                || !node.is_held(*partition, &wanted.key, Held::Unapplied))
    };
    keys.iter().enumerate().all(is_free).then_some(())?;
    let has_ledgers = in_doubt.is_empty()
        && keys.iter().all(|&(partition, _)| node.has_ledger(partition) && node.reaches_majority(partition));
    Some(Passed {
        number: has_ledgers.then(|| node.locks.next_number()),
        in_doubt: in_doubt
            .into_iter()
            .filter_map(|(position, is_safe)| is_safe.then_some(position))
            .collect(),
    })
}
