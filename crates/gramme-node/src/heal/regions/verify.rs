//! Finds the values that another region has deleted and forgotten while it was not waiting for this one: after a park, or after this region
//! was restored from old disks (`docs/protocol/regions.md#parking`).
//!
//! The home lists its siblings below the other region's frontier. Every home there has seen them, so a sibling that they lack was deleted or
//! overwritten.
//!
//! Invariant: a sibling is removed only if two homes of the other region lack it, unless that region has just one. So a row that one disk has
//! silently lost is not mistaken for a delete.

use super::{complete_home, pace, reply};
use crate::heal::Healer;
use crate::probe::{Probe, Work};
use crate::replica::Replica;
use crate::shard::state::Remote;
use crate::store::{Holding, disk, rows};
use bytes::Bytes;
use gramme_core::codec::{Writer, decode_record};
use gramme_core::limits::ROW_COST_BYTES;
use gramme_core::merkle::{Item, write_tree};
use gramme_core::region::rules::doubtful;
use gramme_core::{Dot, Frontier, Key, PartitionId};
use gramme_storage::Scan;
use gramme_wire::{PeerReply, Reason, RegionReply, RegionRequest};

/// Returns the siblings here that a region with these homes and this frontier has deleted.
pub(super) async fn find_deleted(
    node: &Healer,
    replica: &Replica,
    homes: &[Remote],
    frontier: &Frontier,
) -> Result<Vec<(Key, Dot)>, Reason> {
    let (mut pages, mut deleted) = (DoubtfulPages::new(replica, frontier), Vec::new());
    while let Some(mut siblings) = pages.next(node).await? {
        for home in homes.iter().take(WITNESSES) {
            siblings = lacking_at(node, home, replica.partition(), siblings, frontier).await?;
        }
        deleted.extend(siblings);
    }
    Ok(deleted)
}

/// Scans a replica for the siblings below another region's frontier.
pub(super) struct DoubtfulPages<'a> {
    replica: &'a Replica,
    frontier: &'a Frontier,
    next: Option<Scan>,
}

impl<'a> DoubtfulPages<'a> {
    pub(super) fn new(replica: &'a Replica, frontier: &'a Frontier) -> DoubtfulPages<'a> {
        let prefix = rows::row(replica.partition().0, rows::KIND_DATA, &[]);
        let first = Scan { prefix, after: None, rows_max: PAGE_ROWS, bytes_max: PAGE_BYTES };
        DoubtfulPages { replica, frontier, next: Some(first) }
    }

    /// Returns the siblings of the next page of keys, or `None` after the last page.
    pub(super) async fn next(&mut self, node: &Healer) -> Result<Option<Vec<(Key, Dot)>>, Reason> {
        let Some(scan) = self.next.take() else { return Ok(None) };
        let page = self.replica.scan(scan.clone()).await.map_err(disk)?;
        if !page.is_intact {
            return Err(Reason::Damaged);
        }
        let bytes: u64 = page.rows.iter().map(|(_, encoded)| encoded.len() as u64 + ROW_COST_BYTES).sum();
        node.admission().slice(Work::Exchange, bytes).await;
        let last = page.rows.last().filter(|_| page.more);
        self.next = last.map(|(last, _)| Scan { after: Some(self.replica.row(last)), ..scan });
        let mut siblings = Vec::new();
        for (position, (key, encoded)) in page.rows.iter().enumerate() {
            pace::yield_for_row(node, position).await;
            let record = decode_record(encoded).map_err(|_| Reason::Damaged)?;
            siblings.extend(doubtful(&record, self.frontier).into_iter().map(|dot| (key.clone(), dot)));
        }
        Ok(Some(siblings))
    }
}

/// Returns those of the siblings that a remote home lacks.
pub(super) async fn lacking_at(
    node: &Healer,
    home: &Remote,
    partition: PartitionId,
    siblings: Vec<(Key, Dot)>,
    frontier: &Frontier,
) -> Result<Vec<(Key, Dot)>, Reason> {
    if siblings.is_empty() {
        return Ok(siblings);
    }
    let request =
        RegionRequest::Verify { frontier: frontier.clone(), siblings: siblings.clone(), root: None };
    let PeerReply::Region(answer) = node.ask_region(home, partition, request).await? else {
        return Err(Reason::Unavailable);
    };
    let RegionReply::Verified { lacking, .. } = *answer else { return Err(Reason::Unavailable) };
    Ok(lacking.into_iter().filter_map(|position| siblings.get(position as usize).cloned()).collect())
}

/// Removes those of the deleted siblings that the records still have after the pull.
pub(super) async fn remove_deleted(
    node: &Healer,
    replica: &Replica,
    deleted: Vec<(Key, Dot)>,
) -> Result<(), Reason> {
    for siblings in deleted.chunk_by(|one, next| one.0 == next.0) {
        let dots: Vec<Dot> = siblings.iter().map(|(_, dot)| *dot).collect();
        let request = node.env.new_request_id();
        node.admission().slice(Work::Exchange, ROW_COST_BYTES).await;
        if let Some(dot) = replica.remove_deleted(&siblings[0].0, &dots, request).await? {
            node.env.probe(Probe::RegionDeleteApplied { dot });
        }
    }
    node.store.wait_all().await.map_err(disk)
}

/// Tells another region which of these siblings this home lacks. Refuses unless the home has seen everything below `frontier`, since the
/// region may have lost its data after it reported that frontier.
pub(crate) async fn answer(
    node: &Healer,
    partition: PartitionId,
    frontier: &Frontier,
    siblings: Vec<(Key, Dot)>,
    root: Option<(u8, Item)>,
) -> Result<PeerReply, Reason> {
    let has_seen_all =
        || complete_home(node, partition).filter(|home| home.bases_of(&home.seen()).reaches(frontier));
    let (replica, mut lacking) = (has_seen_all().ok_or(Reason::Stale)?, Vec::new());
    for (position, (key, dot)) in siblings.iter().enumerate() {
        let encoded = node.store.durable_bytes(&replica.row(key), Holding::No).await.map_err(disk)?;
        if encoded.is_empty() || decode_record(&encoded).map_err(|_| Reason::Damaged)?.sibling(*dot).is_none()
        {
            lacking.push(position as u32);
        }
    }
    has_seen_all().ok_or(Reason::Stale)?;
    let tree = root.and_then(|root| encode_tree(node, &replica, root));
    Ok(reply(RegionReply::Verified { lacking, tree }))
}

/// Encodes this home's Merkle tree for an audit. It is empty if it has this root, and `None` if it is not built yet.
fn encode_tree(node: &Healer, replica: &Replica, (depth, root): (u8, Item)) -> Option<Bytes> {
    let mut w = Writer::new();
    if !replica.has_root(root) {
        write_tree(&mut w, &node.trees.tree(replica.partition(), |tree| tree.folded(depth))?);
    }
    Some(w.into_bytes())
}

/// How many homes of the other region must lack a sibling.
const WITNESSES: usize = 2;
const PAGE_ROWS: usize = 1024;
const PAGE_BYTES: usize = 1 << 20;
