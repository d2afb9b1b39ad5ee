//! Spreads the work of catching up with another region evenly over time, so that clients rarely wait behind it. That covers the pulls from
//! the region, and those by which the other homes here get the same records. The background budget applies too, but it comes in bursts, and
//! lets the clients' p99 double.

use crate::shard::Node;
use crate::shard::state::Source;
use gramme_core::limits::PULL_PAGE_RECORDS_MAX;
use gramme_core::{NodeId, PartitionId};
use std::time::Duration;

/// Notes that a page with this many missed records has arrived. A large one from another region begins a catch-up, and large ones from
/// this region prolong it.
pub(crate) fn note_page(node: &Node, sender: &Source, records: usize) {
    let (pulls, now) = (&node.0.regions.pulls, node.0.env.now());
    if records > USUAL_RECORDS_MAX && (matches!(sender, Source::Region(_)) || pulls.is_catching_up(now)) {
        pulls.catch_up_until(now + NEXT_PAGE_WITHIN);
    }
}

/// Whether a pull should be left to a later round, because one that is running brings the same records.
pub(crate) fn is_redundant(node: &Node, partition: PartitionId) -> bool {
    is_pacing(node)
        && (node.0.regions.pulls.is_running(partition)
            || node.0.exchange.pulling.borrow().iter().any(|(other, ..)| *other == partition))
}

/// Called for each record of a pull or an audit, before it is merged. Waits after every few, if this shard is catching up and has clients.
pub(crate) async fn wait_for_record(node: &Node) {
    let env = &node.0.env;
    let turn = || node.0.regions.pulls.next_turn(env.now(), node.0.store.recent().end());
    if let Some(at) = is_pacing(node).then(turn).flatten() {
        env.sleep_until(at).await;
    }
}

/// Returns how many records a page for this receiver may have. Within a region, round trips are cheap, so pages can be small.
pub(crate) fn page_records_max(node: &Node, receiver: NodeId) -> usize {
    match is_pacing(node) && node.live().member(receiver).is_some() {
        true => PULL_PAGE_RECORDS_MAX / 4,
        false => PULL_PAGE_RECORDS_MAX,
    }
}

fn is_pacing(node: &Node) -> bool {
    node.0.regions.pulls.is_catching_up(node.0.env.now())
        && node.admission().requests_per_s() >= CLIENT_REQUESTS_PER_S_MIN
}

/// Called for each row that is read for a pull or a verification. Lets other tasks run after every few, in a cluster with regions.
pub(crate) async fn yield_for_row(node: &Node, position: usize) {
    if position % ROWS_TOGETHER == ROWS_TOGETHER - 1 && node.has_regions() {
        node.0.env.yield_now().await;
    }
}

/// A page with no more records than this may just make up for a lost push.
const USUAL_RECORDS_MAX: usize = 16;
const ROWS_TOGETHER: usize = 16;
const NEXT_PAGE_WITHIN: Duration = Duration::from_secs(20);
/// A shard with fewer requests has next to no clients to disturb.
const CLIENT_REQUESTS_PER_S_MIN: u64 = 10;
