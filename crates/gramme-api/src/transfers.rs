//! `/v1/cluster/transfers`: the partitions that a node receives and hands over during a ring change.

use crate::layout::NodeName;
use serde::{Deserialize, Serialize};

/// `GET` and `POST /v1/cluster/transfers`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Transfers {
    pub node: String,
    pub name: String,
    pub paused: bool,
    /// The number of partitions that are complete.
    pub arrived: u64,
    /// The bytes received since the process started.
    pub bytes: u64,
    pub bytes_per_s: u64,
    /// The sources of the incoming partitions.
    pub from: Vec<Pending>,
    /// The homes that may still lack data of the outgoing partitions.
    pub to: Vec<Pending>,
    pub incoming: Vec<Incoming>,
    pub outgoing: Vec<Outgoing>,
}

impl Transfers {
    pub fn summary(self) -> TransferSummary {
        let Transfers { node, name, paused, arrived, bytes, bytes_per_s, from, to, incoming, outgoing } =
            self;
        let (incoming, outgoing) = (incoming.len() as u64, outgoing.len() as u64);
        TransferSummary { node, name, paused, arrived, bytes, bytes_per_s, from, to, incoming, outgoing }
    }
}

/// [`Transfers`] with counts instead of the lists of partitions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TransferSummary {
    pub node: String,
    pub name: String,
    pub paused: bool,
    pub arrived: u64,
    pub bytes: u64,
    pub bytes_per_s: u64,
    pub from: Vec<Pending>,
    pub to: Vec<Pending>,
    #[serde(rename = "coming")]
    pub incoming: u64,
    #[serde(rename = "handing_over")]
    pub outgoing: u64,
}

/// A peer, and the number of partitions that still have to be fetched from it or handed over to it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Pending {
    pub node: String,
    pub name: String,
    pub partitions: u64,
}

/// A partition that is being fetched from each of its old homes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Incoming {
    pub partition: u16,
    pub done: Vec<NodeName>,
    #[serde(rename = "left")]
    pub pending: Vec<NodeName>,
    pub records: u64,
    pub bytes: u64,
}

/// A partition that this node keeps as a former home, until the `pending` homes have it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Outgoing {
    pub partition: u16,
    #[serde(rename = "left")]
    pub pending: Vec<NodeName>,
}
