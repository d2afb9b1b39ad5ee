//! The other regions, in `/v1/cluster/status` and `/v1/cluster/overview`.

use crate::overview::Problem;
use crate::status::Colour;
use serde::{Deserialize, Serialize};

/// One node's view of another region. Each partition is counted by one node, so the counts add up over the nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Region {
    pub id: String,
    pub name: String,
    pub link: Link,
    /// Whether the region has answered in the last few seconds.
    pub reachable: bool,
    /// Whether the region's last answer said that it has linked this one.
    pub has_linked: bool,
    /// How long ago `reachable` or `has_linked` changed, or else the node started.
    pub unchanged_ms: u64,
    /// The number of the region's members; `None` until it has described itself.
    pub nodes: Option<u64>,
    /// `None` while the region is unreachable, like the next two.
    pub nodes_up: Option<u64>,
    pub round_trip_us: Option<u64>,
    /// How far the region's cluster time is ahead of this region's.
    pub clock_ahead_ms: Option<i64>,
    /// The age of the oldest write that the region has not confirmed, or else how long the last confirmation took.
    pub lag_ms: u64,
    /// Writes that the region has missed.
    pub outgoing_writes: u64,
    /// Writes of the region that this one has missed.
    pub incoming_writes: u64,
    /// Tombstones that stay because the region is not connected.
    pub waiting_tombstones: u64,
    /// Partitions here that lack the region's writes from before the link, or have not been compared with it yet.
    pub filling_partitions: u64,
    /// A third region that may have missed deletes which this one has forgotten. Tombstones stay until it is linked again or removed.
    pub waits_for: Option<String>,
    /// The bytes sent to the region since the node started.
    pub sent_bytes: u64,
    /// Why some of the region's addresses cannot be dialled.
    pub errors: Vec<String>,
    /// Why the region refuses this one.
    pub refusal: Option<String>,
    /// The names of the regions that it has linked, and this one has not.
    pub third_regions: Vec<String>,
}

string_enum! {
    /// How this region treats another.
    Link {
        Linked = "linked",
        Parked = "parked",
        /// The other region asks to be linked.
        Asking = "asking",
    }
}

/// Another region, as all responding nodes see it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RegionOverview {
    #[serde(flatten)]
    pub region: Region,
    pub state: State,
    pub colour: Colour,
    pub problems: Vec<Problem>,
}

string_enum! {
    /// The state of the link with a region.
    State {
        Up = "up",
        /// One of the two regions is fetching writes that it has missed.
        CatchingUp = "catching up",
        /// This region is fetching the other's data for the first time.
        Filling = "filling here",
        /// The nodes have just started, and have had no answer yet.
        Connecting = "connecting",
        /// The other region has not linked this one, or has parked it.
        NotLinked = "not linked",
        Asking = "asking",
        Parked = "parked",
        Refusing = "refusing",
        Unreachable = "unreachable",
    }
}

impl State {
    pub fn colour(&self) -> Colour {
        match self {
            State::Up => Colour::Green,
            State::Refusing | State::Unreachable => Colour::Red,
            _ => Colour::Yellow,
        }
    }
}
