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
    pub(super) fn as_str(self) -> &'static str {
        ["http", "resp"][self as usize]
    }
}

/// A label value from a small fixed set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Word(pub(super) &'static str);

impl EncodeLabelValue for Word {
    fn encode(
        &self,
        encoder: &mut prometheus_client::encoding::LabelValueEncoder<'_>,
    ) -> Result<(), std::fmt::Error> {
        EncodeLabelValue::encode(&self.0, encoder)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct RequestLabels {
    pub(super) door: Word,
    pub(super) op: Word,
    pub(super) outcome: Word,
    pub(super) shard: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct DurationLabels {
    pub(super) door: Word,
    pub(super) op: Word,
    pub(super) shard: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct CoordinatedLabels {
    pub(super) op: Word,
    pub(super) ok: Word,
    pub(super) shard: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct EventLabels {
    pub(super) event: Word,
    pub(super) shard: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct WorkLabels {
    pub(super) work: Word,
    pub(super) shard: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct ShardLabel {
    pub(super) shard: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct VersionsLabels {
    pub(super) versions: Word,
    pub(super) shard: u32,
}
