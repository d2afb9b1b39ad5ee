//! Replaces damaged rows with those of another replica (`docs/strict-design.md#damaged-rows`). That replica's content index must be at least this
//! one's, so that the invariant of the [state machine](super::state_machine) holds.

use super::disk::page_of;
use super::raft::current_scope;
use super::ranges::{self, SHARED_KINDS};
use super::replica::{Parts, Replica};
use super::{ask, compare};
use crate::coordinate::within;
use crate::probe::{Probe, Work};
use crate::request::Findings;
use crate::store::rows::{self, KIND_DATA, KIND_ELEMENT};
use crate::strict::Strict;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use gramme_core::NodeId;
use gramme_core::codec::check_record;
use gramme_wire::strict::{RowPage, StrictReply, StrictRequest};
use std::time::Duration;

/// Repairs records and their elements. Returns `None` if no other replica can supply them now.
pub(super) async fn repair_records(node: &Strict, replica: &Replica, rows: &[Bytes]) -> Option<()> {
    for row in rows {
        repair_record(node, replica, row).await?;
    }
    Some(())
}

async fn repair_record(node: &Strict, replica: &Replica, row: &Bytes) -> Option<()> {
    let (elements, mut after) = (rows::element_row(row, &[]), None);
    while let Some(end) = repair_page(node, replica, &elements, after, None).await?.end() {
        after = Some(end.clone());
    }
    repair_page(node, replica, row, None, Some(row)).await.map(drop)
}

/// Rereads all rows, repairs the damaged pages, and compares the rows with the other voters'. Returns `None` if one of them stays damaged.
pub(super) async fn scrub(node: &Strict, replica: &Replica, findings: &mut Findings) -> Option<()> {
    let disk = &replica.parts.disk;
    for prefix in SHARED_KINDS.map(|kind| disk.row(kind, &[])) {
        let (mut after, mut has_repaired) = (None, false);
        loop {
            let page = disk.scan_readable(page_of(prefix.clone(), after.clone())).await;
            if !disk.has_damaged_rows.get() {
                let bytes: usize = page.rows.iter().map(|(row, value)| row.len() + value.len()).sum();
                node.admission().slice_unless_idle(Work::Scrub, bytes as u64).await;
            }
            let undecodable = page.rows.iter().filter(|(row, value)| !is_decodable(row, value));
            let damaged = Vec::from_iter(page.damaged_keys.iter().chain(undecodable.map(|(row, _)| row)));
            let corrupt = damaged.len().max(page.damaged.into());
            findings.corrupt += corrupt as u64;
            let (mut rows, mut end) =
                (page.rows.len(), page.rows.last().filter(|_| page.more).map(|(row, _)| row.clone()));
            if corrupt > 0 {
                has_repaired = true;
                match repair_page(node, replica, &prefix, after, None).await {
                    // The other replica's page may end sooner. The rest is then repaired in the next turn.
                    Some(repaired) => (rows, end) = (repaired.rows.len(), repaired.end().cloned()),
                    None => repair_each(node, replica, &damaged).await?,
                }
            }
            findings.keys += if prefix[2] == KIND_DATA { rows as u64 } else { 0 };
            after = end;
            if after.is_none() {
                break;
            }
        }
        if has_repaired {
            disk.sync().await;
            disk.for_each(prefix[2], |_, _| Ok(())).await.ok()?;
        }
        findings.corrupt += compare::rows(node, replica, &prefix).await;
    }
    Some(())
}

/// Repairs the damaged rows of a page one by one, since every other replica may have damage elsewhere in that page.
pub(super) async fn repair_each(node: &Strict, replica: &Replica, rows: &[&Bytes]) -> Option<()> {
    rows.first()?;
    for row in rows {
        repair_page(node, replica, row, None, Some(row)).await?;
    }
    Some(())
}

/// Whether a record or an element passes its own checksum. One that `gramme convert` found damaged passes only that of the engine.
fn is_decodable(row: &Bytes, value: &Bytes) -> bool {
    match row[2] {
        KIND_DATA => check_record(value).is_ok(),
        KIND_ELEMENT => rows::decode_element(row, value).is_ok(),
        _ => true,
    }
}

/// With `only`, the page ends at that row if it exists. If not, the row is removed, even if no scan shows it.
async fn repair_page(
    node: &Strict,
    replica: &Replica,
    prefix: &Bytes,
    after: Option<Bytes>,
    only: Option<&Bytes>,
) -> Option<RowPage> {
    let state_machine = &replica.parts.state_machine;
    let _paused = state_machine.applying.lock().await;
    let rows_max = if only.is_some() { 1 } else { u64::MAX };
    let (content_index, page) =
        fetch(node, replica, StrictRequest::Fetch { prefix: prefix.clone(), after, rows_max }).await?;
    let may_write = || {
        state_machine.copy.take();
        state_machine.content_index() <= content_index
    };
    let writer = ranges::replace(&replica.parts, prefix, &page, may_write).await?;
    let gone = only.filter(|&only| page.rows.first().is_none_or(|(first, _)| first != only));
    state_machine.write_past_cache(&writer, gone.map(|row| (row.clone(), None)));
    node.env.probe(Probe::StrictRowsRepaired);
    Some(page)
}

/// Asks the other replicas of this region, until one has reached this replica's content index.
async fn fetch(node: &Strict, replica: &Replica, request: StrictRequest) -> Option<(u64, RowPage)> {
    let (env, parts) = (&node.env, &replica.parts);
    let peers: Vec<NodeId> = match replica.bucket.remote {
        Some(_) => {
            node.strict_homes(&replica.bucket.name).into_iter().filter(|&home| home != node.id()).collect()
        }
        None => replica.other_voters().into_iter().map(|voter| voter.node).collect(),
    };
    // A follower's pace measures nothing.
    let expected = current_scope().pace.election_time(env.now()).max(2 * node.store.sync_latency());
    let timeout = node.timeouts().scale(FETCH_TIMEOUT).max(2 * expected);
    let fetch_from = async |peer: NodeId| loop {
        let reply = ask(node, peer, parts.disk.group, request.clone(), timeout).await;
        match reply {
            Some(StrictReply::Fetched { content_index, page })
                if content_index >= parts.state_machine.content_index() =>
            {
                return (content_index, page);
            }
            _ => env.sleep_until(env.now() + PAUSE).await,
        }
    };
    replica.consensus.send_heartbeats().await;
    let mut fetches = FuturesUnordered::from_iter(peers.into_iter().map(fetch_from));
    within(node, env.now() + timeout, fetches.next()).await?
}

/// Serves another replica's [`StrictRequest::Fetch`].
pub(super) async fn serve_fetch(
    parts: &Parts,
    prefix: Bytes,
    after: Option<Bytes>,
    rows_max: u64,
) -> Option<StrictReply> {
    let content_index = ranges::is_shared(parts, &prefix).then_some(parts.state_machine.content_index())?;
    parts.disk.sync().await;
    let page = ranges::read(parts, prefix, after, rows_max.try_into().unwrap_or(usize::MAX)).await?;
    let is_intact = page.rows.iter().all(|(row, value)| is_decodable(row, value));
    is_intact.then_some(StrictReply::Fetched { content_index, page })
}

/// The replica applies nothing meanwhile, so this is short.
const FETCH_TIMEOUT: Duration = Duration::from_millis(300);
const PAUSE: Duration = Duration::from_millis(10);
