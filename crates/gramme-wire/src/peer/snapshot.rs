//! Encodes the messages of snapshots. Byte tables: `docs/format/snapshots.md`.

use super::field::{Field, enums, structs};
use super::source::Source;
use crate::frame::WireError;
use crate::outgoing::FrameWriter;
use crate::snapshot::{
    Cluster, Follow, Plan, Report, Role, SnapshotReply, SnapshotRequest, Step, StrictSource, ViewRange,
};

structs! {
    Cluster { nodes, groups }
    Follow { follower, since }
    Plan { nodes, time_ms, has_changes, sources, strict }
    StrictSource { bucket, partition, incarnation, node, index }
    ViewRange { snapshot, role, prefix, after, keys_max }
    Report { partitions, groups, has_changes }
}

enums! {
    SnapshotRequest { 1 => Step(id, step), 2 => Records(range, keys), 3 => ChangedKeys(range), 4 => History, }
    Step {
        1 => Prepare(cluster),
        2 => Hold(cluster),
        3 => Freeze(follow),
        4 => Release,
        5 => Open(plan),
        6 => Renew,
        7 => Close,
    }
    Role { 1 => CompleteHome, 2 => PartialHome, 3 => Fallback, }
    SnapshotReply { 1 => Done(report), 2 => Declined(reason), 3 => Keys(keys, has_more), 4 => History(history), }
}
