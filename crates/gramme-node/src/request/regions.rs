//! What a node knows about other regions.

use crate::env::Mono;
use gramme_core::RegionId;
use gramme_core::region::{Description, LinkState};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// What shard 0 has learned about each other region, from greetings and from gossip.
pub type Contacts = BTreeMap<RegionId, Contact>;

/// How well this node can reach another region.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Contact {
    pub description: Option<Arc<Description>>,
    /// Whether the region has answered a greeting lately.
    pub is_reachable: bool,
    /// Whether the region's last answer said that it exchanges records with this one.
    pub has_linked: bool,
    /// When one of the two flags last changed; zero if neither has since the process started.
    pub since: Mono,
    pub round_trip: Duration,
    /// How far the region's cluster time is ahead of this region's, in milliseconds.
    pub clock_ahead_ms: i64,
    /// How many members of the region were up at its last answer.
    pub members_up: u32,
    /// Why the region has refused the last greeting.
    pub refusal: Option<String>,
}

/// One shard's view of another region.
#[derive(Clone, Debug, PartialEq)]
pub struct RegionStatus {
    pub id: RegionId,
    pub name: String,
    /// The region's state in the newest layout; `None` if it only asks to be linked.
    pub state: Option<LinkState>,
    pub contact: Contact,
    /// How long ago [`Contact::since`] was.
    pub unchanged_for: Duration,
    /// How long the oldest write that this shard has coordinated has been waiting for the region's confirmation. If none is waiting, how
    /// long the last one took, or zero if that was a while ago.
    pub lag: Duration,
    /// How many writes the region has missed, and not yet pulled. Each partition is counted by its first healthy home.
    pub outgoing_writes: u64,
    /// How many of the region's writes this one has missed, and not yet pulled; counted in the same way.
    pub incoming_writes: u64,
    /// How many tombstones wait because the region is unreachable or has not linked this one; counted in the same way.
    pub waiting_tombstones: u64,
    /// How many partitions lack writes from before the link, or have not been compared yet; counted in the same way.
    pub filling_partitions: usize,
    /// The name of a third region whose values must be verified before this one counts as in sync.
    pub waits_for: Option<String>,
}
