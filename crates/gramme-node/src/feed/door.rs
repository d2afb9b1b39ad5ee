//! Gets a page for a consumer that is connected to this node.

use super::{Changes, Fed, FeedCall, WAIT_TICKS, home, next_tick};
use crate::coordinate::{responsive_homes, within};
use crate::env::Mono;
use crate::strict;
use crate::strict::Strict;
use gramme_core::codec::decode_record;
use gramme_core::feed::Cursor;
use gramme_core::paxos::majority;
use gramme_core::{NodeId, PartitionId, Seen};
use gramme_wire::feed::{FeedPage, FeedReply, FeedRequest, PageRequest, Start};
use gramme_wire::{Failure, PeerReply, PeerRequest, Reason};
use std::time::Duration;

/// Asks one home after another. A new or refilled home knows fewer deletes than the others, so it takes a majority to make a gap.
pub(crate) async fn read(
    node: &Strict,
    FeedCall { partition, mut page, catches_up }: FeedCall,
) -> Result<Fed, Failure> {
    check(node, partition, &page.bucket)?;
    if page.cursor.group.is_some() {
        return Ok(Fed::Gap);
    }
    let (confirmed, homes) = (page.cursor.shown.clone(), homes_in_order(node, partition));
    if catches_up {
        page.cursor.shown.join(&seen_by_majority(node, partition, &homes).await?);
    }
    let (mut gaps, mut behind) = (0, 0);
    for &home in &homes {
        match ask(node, home, partition, FeedRequest::Page(page.clone())).await {
            Some(FeedReply::Page(found))
                // One home's "nothing new" says little if the others are out of reach.
                if found.cursor.shown == confirmed && responsive_homes(node, partition) >= majority(homes.len())
                    || is_confirmed(node, partition, home, &found.cursor.shown).await =>
            {
                return changes(node, &page.bucket, found);
            }
            Some(FeedReply::TooMany) => return Ok(Fed::TooMany),
            Some(FeedReply::Gap) => gaps += 1,
            Some(FeedReply::Behind) => behind += 1,
            _ => {}
        }
        if gaps >= majority(homes.len()) {
            return Ok(Fed::Gap);
        }
        page.start = if page.start == Start::AfterChanges { Start::AtOnce } else { page.start };
    }
    if gaps + behind == homes.len() { Ok(Fed::Lost) } else { Err(unavailable()) }
}

/// All keys of a strict bucket are in partition 0. The other partitions only wait for the bucket to become an ordinary one again.
pub(crate) async fn read_strict(
    node: &Strict,
    FeedCall { partition, mut page, .. }: FeedCall,
    deadline: Mono,
) -> Result<Fed, Failure> {
    check(node, partition, &page.bucket)?;
    let group = node.strict_buckets().get(&page.bucket).map(|bucket| bucket.group.incarnation);
    if page.cursor.group != group && !page.cursor.is_new() {
        return Ok(Fed::Gap);
    }
    page.cursor.group = group;
    let ticks = if partition.0 == 0 { 1 } else { WAIT_TICKS };
    for _ in (0..ticks).filter(|_| page.start == Start::AfterChanges) {
        next_tick(node).await;
    }
    if partition.0 > 0 {
        let cursor = Cursor { done: Some(Seen::new()), ..page.cursor };
        return changes(node, &page.bucket, FeedPage { entries: Vec::new(), cursor });
    }
    let bucket = page.bucket.clone();
    match strict::feed_page(node, page, deadline).await? {
        FeedReply::Page(found) => changes(node, &bucket, found),
        FeedReply::Gap => Ok(Fed::Gap),
        _ => Ok(Fed::Lost),
    }
}

fn check(node: &Strict, partition: PartitionId, bucket: &str) -> Result<(), Failure> {
    if usize::from(partition.0) >= node.layout().partitions() {
        return Err(Failure::invalid(format!("there is no partition {partition}")));
    }
    if node.settings(bucket).feed_s == 0 {
        return Err(Failure::invalid(super::no_feed(bucket)));
    }
    Ok(())
}

fn changes(node: &Strict, bucket: &str, FeedPage { entries, cursor }: FeedPage) -> Result<Fed, Failure> {
    let decoded = entries.into_iter().map(|(key, record)| Some((key, decode_record(&record).ok()?)));
    let entries = decoded.collect::<Option<_>>().ok_or_else(unavailable)?;
    Ok(Fed::Page(Changes { entries, cursor, mode: node.settings(bucket).mode, now_ms: node.reading_ms() }))
}

fn homes_in_order(node: &Strict, partition: PartitionId) -> Vec<NodeId> {
    let mut homes = node.live().reads().homes(partition).to_vec();
    homes.sort_by_key(|&home| (node.health(home), node.is_silent(home), home != node.id()));
    homes
}

async fn seen_by_majority(node: &Strict, partition: PartitionId, homes: &[NodeId]) -> Result<Seen, Failure> {
    let (mut all, mut needed) = (Seen::new(), majority(homes.len()));
    for &home in homes {
        if let Some(FeedReply::Seen(seen)) = ask(node, home, partition, FeedRequest::Seen).await {
            all.join(&seen);
            needed -= 1;
        }
        if needed == 0 {
            return Ok(all);
        }
    }
    Err(unavailable())
}

/// Whether a majority of the homes has durably seen what one of them has `shown`. Then no single loss can undo it.
async fn is_confirmed(node: &Strict, partition: PartitionId, source: NodeId, shown: &Seen) -> bool {
    let homes = homes_in_order(node, partition);
    let mut needed = majority(homes.len()) - usize::from(homes.contains(&source));
    for home in homes.into_iter().filter(|&home| home != source) {
        if needed > 0
            && ask(node, home, partition, FeedRequest::Confirm(shown.clone())).await
                == Some(FeedReply::Confirmed)
        {
            needed -= 1;
        }
    }
    needed == 0
}

async fn ask(node: &Strict, home: NodeId, partition: PartitionId, request: FeedRequest) -> Option<FeedReply> {
    let waits = matches!(request, FeedRequest::Page(PageRequest { start: Start::AfterChanges, .. }));
    let timeout =
        node.timeouts().request() + Duration::from_nanos(super::TICK_NS) * if waits { WAIT_TICKS } else { 0 };
    if home == node.id() {
        return within(node, node.env.now() + timeout, home::serve(node, partition, request)).await?.ok();
    }
    match node.routes.ask(home, partition, PeerRequest::Feed(Box::new(request)), timeout).await? {
        PeerReply::Feed(reply) => Some(*reply),
        _ => None,
    }
}

fn unavailable() -> Failure {
    Failure::not_applied(Reason::Unavailable)
}
