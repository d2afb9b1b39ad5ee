//! Metric labels. Each value is a shard number or comes from a small fixed set.

use crate::net::Door;
use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue};

pub(crate) use gramme_wire::resp::RequestResult;

/// The operation that a client requested at a door.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Op {
    Get,
    Put,
    Delete,
    List,
    Other,
}

impl Op {
    pub(super) fn as_str(self) -> &'static str {
        ["get", "put", "delete", "list", "other"][self as usize]
    }
}

impl Door {
    pub(crate) fn as_str(self) -> &'static str {
        ["http", "resp"][self as usize]
    }
}

/// A label value from a small fixed set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct LabelValue(pub(super) &'static str);

impl EncodeLabelValue for LabelValue {
    fn encode(
        &self,
        encoder: &mut prometheus_client::encoding::LabelValueEncoder<'_>,
    ) -> Result<(), std::fmt::Error> {
        EncodeLabelValue::encode(&self.0, encoder)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct RequestLabels {
    pub(super) door: LabelValue,
    pub(super) op: LabelValue,
    pub(super) outcome: LabelValue,
    pub(super) shard: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct DurationLabels {
    pub(super) door: LabelValue,
    pub(super) op: LabelValue,
    pub(super) shard: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct CoordinatedLabels {
    pub(super) op: LabelValue,
    pub(super) ok: LabelValue,
    pub(super) shard: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct EventLabels {
    pub(super) event: LabelValue,
    pub(super) shard: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct WorkLabels {
    pub(super) work: LabelValue,
    pub(super) shard: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct ShardLabel {
    pub(super) shard: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct VersionsLabels {
    pub(super) versions: LabelValue,
    pub(super) shard: u32,
}
