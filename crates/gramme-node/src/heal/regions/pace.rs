//! Spreads the work of catching up with another region evenly over time, so that clients rarely wait behind it. That covers the pulls from
//! the region, and those by which the other homes here get the same records. The background budget applies too, but it comes in bursts, and
//! lets the clients' p99 double.

use crate::heal::Healer;
use crate::shard::state::Source;
use gramme_core::limits::PULL_PAGE_RECORDS_MAX;
use gramme_core::{NodeId, PartitionId};
use std::time::Duration;

/// Notes that a page with this many missed records has arrived. A large one from another region begins a catch-up, and large ones from
/// this region prolong it.
pub(crate) fn note_page(node: &Healer, sender: &Source, records: usize) {
    let (pulls, now) = (&node.regions.pulls, node.env.now());
    if records > USUAL_RECORDS_MAX && (matches!(sender, Source::Region(_)) || pulls.is_catching_up(now)) {
        pulls.catch_up_until(now + NEXT_PAGE_WITHIN);
    }
}

/// Whether a pull should be left to a later round, because one that is running brings the same records.
pub(crate) fn is_redundant(node: &Healer, partition: PartitionId) -> bool {
    is_pacing(node)
        && (node.regions.pulls.is_running(partition)
            || node.exchange.pulling.borrow().iter().any(|(other, ..)| *other == partition))
}

/// Called for each record of a pull or an audit, before it is merged. Waits after every few, if this shard is catching up and has clients.
pub(crate) async fn wait_for_record(node: &Healer) {
    let env = &node.env;
    let turn = || node.regions.pulls.next_turn(env.now(), node.store.recent().end());
    if let Some(at) = is_pacing(node).then(turn).flatten() {
        env.sleep_until(at).await;
    }
}

/// Returns how many records a page for this receiver may have. Within a region, round trips are cheap, so pages can be small.
pub(crate) fn page_records_max(node: &Healer, receiver: NodeId) -> usize {
    match is_pacing(node) && node.live().member(receiver).is_some() {
        true => PULL_PAGE_RECORDS_MAX / 4,
        false => PULL_PAGE_RECORDS_MAX,
    }
}

fn is_pacing(node: &Healer) -> bool {
    node.regions.pulls.is_catching_up(node.env.now())
        && node.admission().requests_per_s() >= CLIENT_REQUESTS_PER_S_MIN
}

/// Called for each row that is read for a pull or a verification. Lets other tasks run after every few, in a cluster with regions.
pub(crate) async fn yield_for_row(node: &Healer, position: usize) {
    if position % ROWS_TOGETHER == ROWS_TOGETHER - 1 && node.has_regions() {
        node.env.yield_now().await;
    }
}

/// A page with no more records than this may just make up for a lost push.
const USUAL_RECORDS_MAX: usize = 16;
const ROWS_TOGETHER: usize = 16;
const NEXT_PAGE_WITHIN: Duration = Duration::from_secs(20);
/// A shard with fewer requests has next to no clients to disturb.
const CLIENT_REQUESTS_PER_S_MIN: u64 = 10;
