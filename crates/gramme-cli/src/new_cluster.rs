//! What the commands that create clusters share.

use crate::failure::Failure;
use gramme_core::limits::REGION_ADDRESSES_MAX;
use gramme_core::region::{LinkState, Region};
use gramme_core::{Layout, NodeId};

/// Returns a random id for a new member.
pub fn random_node_id() -> Result<NodeId, Failure> {
    getrandom::u64().map(NodeId).map_err(|e| {
        Failure::failed(format!(
            "no node id could be generated: the system's random number generator failed ({e})"
        ))
    })
}

/// Returns the entry with which a layout links the region that has this first layout.
pub fn linked_region(name: &str, first: &Layout) -> Region {
    let addresses = first.members().iter().take(REGION_ADDRESSES_MAX).map(|member| member.address.clone());
    Region {
        id: first.region_id(),
        name: name.to_string(),
        state: LinkState::Linked,
        addresses: addresses.collect(),
    }
}

/// The name of the cluster file in a node's directory.
pub const CLUSTER_FILE: &str = "cluster.gramme";
/// The name of the settings file in a node's directory.
pub const SETTINGS_FILE: &str = "gramme.toml";
