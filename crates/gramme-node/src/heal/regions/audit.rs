//! Audits partitions against other regions, once a day by default. Seen clocks cannot show a record that a disk had silently lost when
//! another region pulled from it: that region then counts the write as seen, but has no copy.
//!
//! A partition's first healthy home compares Merkle trees with a home there. For the leaves that differ, it lists its siblings below the
//! other region's frontier, as for a [verification](super::verify), and pushes the records of those that the region lacks.
//! Each region audits its own values, so both directions are covered. The home then merges that
//! region's record too: a read repair may have dropped the sibling there as a retry's duplicate, which leaves no dot for a pull to find.
//! If the region lacks only tombstones that hide nothing, the home removes those instead.
//!
//! Invariant: a repair carries what this home had seen before it read the record. The receiver accepts it only if that reaches its own
//! frontier, so this home cannot have missed a delete that the receiver has forgotten.

use super::verify::{DoubtfulPages, lacking_at};
use super::{complete_home, healthy_homes_ahead, push, requests};
use crate::heal::Healer;
use crate::heal::runner::{Step, Task};
use crate::probe::Probe;
use crate::replica::Replica;
use crate::shard::state::Remote;
use crate::store::disk;
use gramme_core::codec::{Reader, decode_record};
use gramme_core::limits::REGION_REQUEST_MS;
use gramme_core::merkle::{Tree, read_tree};
use gramme_core::region::rules::are_obsolete_tombstones;
use gramme_core::{Clock, Dot, Frontier, Key, PartitionId, RegionId};
use gramme_wire::{PeerReply, Pulled, Reason, RegionReply, RegionRequest};
use std::time::Duration;

/// Audits this shard's partitions one after another, forever. It starts at a random one, so that restarts do not starve any.
pub(crate) async fn run_loop(node: Healer) {
    let partitions: Vec<PartitionId> = node.own_partitions().collect();
    let Some(pause_ms) = node.options.upkeep.region_audit_ms.checked_div(partitions.len() as u64) else {
        return;
    };
    let pause = Duration::from_millis(pause_ms.max(1));
    let mut turns = partitions.iter().copied().cycle().skip(node.env.random() as usize % partitions.len());
    let wait = async || {
        node.env.sleep_until(node.env.now() + pause).await;
        turns.next().expect("the cycle has a partition")
    };
    let step = async |partition| Step::Partition(partition, audit_all(&node, partition).await);
    Task::new("region audit").retrying_for(pause).run(&node, wait, step).await;
}

/// Audits a partition against all connected regions, and returns the first error.
async fn audit_all(node: &Healer, partition: PartitionId) -> Result<(), String> {
    let mut result = Ok(());
    for region in node.connected_regions() {
        let audited = audit(node, region, partition).await;
        result = result.and(
            audited.map_err(|reason| format!("region {}: {}", node.region_name(region), describe(&reason))),
        );
    }
    result
}

fn describe(reason: &Reason) -> &str {
    match reason {
        Reason::Damaged => "a row cannot be read",
        Reason::Disk(cause) | Reason::OutOfMemory(cause) | Reason::Invalid(cause) => cause,
        Reason::Stale => "its home is still catching up",
        Reason::Overloaded => "its home is overloaded",
        _ => "its home does not answer",
    }
}

/// Does nothing if the audit is up to another home, or if the region has no frontier yet.
async fn audit(node: &Healer, region: RegionId, partition: PartitionId) -> Result<(), Reason> {
    let is_first = |_: &_| healthy_homes_ahead(node, partition).is_empty();
    let Some(replica) = complete_home(node, partition).filter(is_first) else { return Ok(()) };
    let reported = node.regions.links().get(&(region, partition)).map(|link| link.frontier.clone());
    let Some(frontier) = reported.filter(|frontier| !frontier.is_none()) else { return Ok(()) };
    let remote = node.remote_home(region, partition).ok_or(Reason::Unavailable)?;
    let trees = match compare_trees(node, &remote, partition, &frontier).await? {
        Trees::Equal => return Ok(()),
        Trees::Different(own, theirs) => Some((own, theirs)),
        Trees::Unknown => None,
    };
    let may_differ =
        |key: &Key| trees.as_ref().is_none_or(|(own, theirs)| !own.agrees_on(theirs, key.as_bytes()));
    let mut pages = DoubtfulPages::new(&replica, &frontier);
    while let Some(mut siblings) = pages.next(node).await? {
        siblings.retain(|(key, _)| may_differ(key));
        let lacking = lacking_at(node, &remote, partition, siblings, &frontier).await?;
        for siblings in lacking.chunk_by(|one, next| one.0 == next.0) {
            let dots = Vec::from_iter(siblings.iter().map(|(_, dot)| *dot));
            repair(node, &replica, &remote, &siblings[0].0, &dots).await?;
        }
    }
    Ok(())
}

/// Repairs a key of which the other region lacks these siblings.
async fn repair(
    node: &Healer,
    replica: &Replica,
    remote: &Remote,
    key: &Key,
    lacking: &[Dot],
) -> Result<(), Reason> {
    let (partition, sender_frontier) = (replica.partition(), replica.bases_of(&replica.seen()));
    node.store.wait_all().await.map_err(disk)?;
    let record = push::durable_record(node, &replica.row(key)).await.map_err(disk)?;
    if record.is_empty() || !node.is_complete(replica) {
        return Ok(());
    }
    if decode_record(&record).is_ok_and(|record| are_obsolete_tombstones(&record, lacking)) {
        let removal = replica.remove_deleted(key, lacking, node.env.new_request_id()).await?;
        removal.into_iter().for_each(|dot| node.env.probe(Probe::RegionTombstoneDropped { dot }));
        return Ok(());
    }
    node.env.probe(Probe::RegionRepairSent);
    let (records, (overwritten, deltas)) = (vec![Pulled { key: key.clone(), record }], Default::default());
    let request = RegionRequest::Push { records, sender_frontier, overwritten, deltas };
    node.ask_region(remote, partition, request).await?;
    let deadline = node.env.now() + Duration::from_millis(REGION_REQUEST_MS);
    // A key that cannot be read must not hold up the audit of the others.
    let _ = requests::read_from(node, remote.region, (partition, key), Clock::default(), deadline).await;
    Ok(())
}

enum Trees {
    Equal,
    /// This home's tree and the other one, at the same depth.
    Different(Tree, Tree),
    /// One of them is not built yet.
    Unknown,
}

async fn compare_trees(
    node: &Healer,
    remote: &Remote,
    partition: PartitionId,
    frontier: &Frontier,
) -> Result<Trees, Reason> {
    let Some(own) = node.trees.tree(partition, |tree| tree.folded(DEPTH_MAX)) else {
        return Ok(Trees::Unknown);
    };
    let root = Some((own.depth(), own.root()));
    let request = RegionRequest::Verify { frontier: frontier.clone(), siblings: Vec::new(), root };
    let PeerReply::Region(reply) = node.ask_region(remote, partition, request).await? else {
        return Err(Reason::Unavailable);
    };
    let RegionReply::Verified { tree: Some(encoded), .. } = *reply else {
        return Ok(Trees::Unknown);
    };
    if encoded.is_empty() {
        node.env.probe(Probe::RegionAuditEqual);
        return Ok(Trees::Equal);
    }
    let theirs = read_tree(&mut Reader::new(&encoded)).map_err(|_| Reason::Unavailable)?;
    Ok(Trees::Different(own.folded(theirs.depth()), theirs.folded(own.depth())))
}

/// 4,096 leaves, or 64 KiB. The writes that are in flight between the regions change only a few of them.
const DEPTH_MAX: u8 = 3;
