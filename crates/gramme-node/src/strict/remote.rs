//! Sends a strict bucket's requests to other regions, and serves theirs (`docs/strict-design.md#regions`). Each region numbers its strict
//! buckets itself, so a request names only the group's incarnation, and its receiver moves the rows to its own partition.

use super::{ask, describe_timeout};
use crate::env::Mono;
use crate::shard::state::Remote;
use crate::strict::Strict;
use bytes::Bytes;
use futures_util::future::join_all;
use gramme_core::strict::{GroupId, StrictBucket};
use gramme_core::{PartitionId, RegionId};
use gramme_wire::strict::{Description, Payload, RaftRequest, StrictCall, StrictReply, StrictRequest};
use gramme_wire::{PeerReply, Reason, RegionRequest};
use std::sync::Arc;
use std::time::Duration;

/// Asks a node of another region. The time on the link is added to `timeout`.
pub(super) async fn ask_remote(
    node: &Strict,
    remote: &Remote,
    id: GroupId,
    request: StrictRequest,
    timeout: Duration,
) -> Option<StrictReply> {
    let transfer = Duration::from_millis(request.row_bytes() as u64 / SLOW_LINK_BYTES_PER_MS);
    let deadline = node.env.now() + timeout + transit(node, remote.region) + transfer;
    let request = RegionRequest::Strict(Box::new(StrictCall { incarnation: id.incarnation, request }));
    // If the regions have the same numbers, this usually selects the group's shard.
    let partition = PartitionId(id.partition.0 % node.live().partitions() as u16);
    match node.call_region(remote, partition, request, deadline).await.ok()? {
        PeerReply::Strict(reply) => Some(*reply),
        _ => None,
    }
}

/// How long a small request to a region and its reply may be on the way.
pub(super) fn transit(node: &Strict, region: RegionId) -> Duration {
    2 * node.contact(region).round_trip
}

/// Asks a bucket's homes in another region about their replicas. Returns those that have replied, with `None` for one that has no replica.
pub(super) async fn describe_region(
    node: &Strict,
    bucket: &StrictBucket,
    region: RegionId,
) -> Vec<(Remote, Option<Description>)> {
    if !node.reaches_region(region) {
        return Vec::new();
    }
    let describe = async |home: Remote| match ask_remote(
        node,
        &home,
        bucket.group,
        StrictRequest::Describe,
        describe_timeout(node),
    )
    .await?
    {
        StrictReply::Described(description) => Some((home, description)),
        StrictReply::Stopped => Some((home, None)),
        _ => None,
    };
    let homes = node.remote_homes(region, node.strict_placement(&bucket.name));
    join_all(homes.into_iter().map(describe)).await.into_iter().flatten().collect()
}

/// Serves another region's request.
pub(crate) async fn serve_region(
    node: &Strict,
    StrictCall { incarnation, mut request }: StrictCall,
    deadline: Mono,
) -> Result<PeerReply, Reason> {
    // With `WrongNode`, the sender would avoid this node for ordinary requests too.
    let id = node.strict_buckets().with_incarnation(incarnation).ok_or(Reason::Unavailable)?.group;
    if matches!(request, StrictRequest::Prepare | StrictRequest::Fetch { .. }) {
        return Err(Reason::Unavailable);
    }
    move_rows(&mut request, id.partition);
    let reply = ask(node, node.id(), id, request, deadline.since(node.env.now())).await;
    reply.map(|reply| PeerReply::Strict(Box::new(reply))).ok_or(Reason::Unavailable)
}

fn move_rows(request: &mut StrictRequest, partition: PartitionId) {
    let prefix = partition.0.to_be_bytes();
    let move_row = |row: &mut Bytes| {
        if let Some(rest) = row.get(prefix.len()..).filter(|_| !row.starts_with(&prefix)) {
            *row = [&prefix, rest].concat().into();
        }
    };
    match request {
        StrictRequest::Raft { request: RaftRequest::Append { entries, .. }, .. } => {
            for entry in entries {
                if let Payload::Round(round) = &mut entry.payload {
                    let round = Arc::make_mut(round);
                    round
                        .rows
                        .iter_mut()
                        .map(|(row, _)| row)
                        .chain(&mut round.removed_prefixes)
                        .for_each(move_row);
                }
            }
        }
        StrictRequest::Copy { page, .. } => {
            page.page.rows.iter_mut().map(|(row, _)| row).chain(&mut page.page.after).for_each(move_row)
        }
        _ => {}
    }
}

/// How fast a slow link carries the rows for one learner.
const SLOW_LINK_BYTES_PER_MS: u64 = 16;
