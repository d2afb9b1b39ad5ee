//! Decides whether a read must start over because of a ring change. A member that the change has skipped may read from a layout that other
//! nodes no longer write to ([`gramme_core::change::skip`]). The homes refuse such reads until the member has caught up. After that they
//! accept even its older requests, so the member itself must discard those reads.

use crate::coordinate::Coordinator;
use crate::env::Mono;
use crate::live::LiveLayouts;
use gramme_core::PartitionId;
use std::time::Duration;

/// Whether the result of a read that began with `live` must not be used. `is_refused` says whether a home has refused it as stale.
pub(super) fn is_outdated(
    node: &Coordinator,
    live: &LiveLayouts,
    partition: PartitionId,
    is_refused: bool,
) -> bool {
    is_refused || !live.reads_same_homes(&node.live.borrow(), partition)
}

/// After a refusal, gives this node time to learn the new layout. Returns whether there is time for another attempt.
pub(super) async fn may_repeat(node: &Coordinator, is_refused: bool, deadline: Mono) -> bool {
    if is_refused {
        node.env.sleep_until(deadline.min(node.env.now() + PAUSE)).await;
    }
    node.env.now() < deadline
}

const PAUSE: Duration = Duration::from_millis(10);
