//! Measures how long a node takes to plan ring changes in a large cluster. Unlike the other studies, this one uses the real clock.
//!
//! The members are in three zones, with N=3 and as many partitions as `gramme cluster init` would pick.

use gramme_core::layout::plan::plan;
use gramme_core::layout::size::partitions_for;
use gramme_core::layout::staged::{CLUSTER, Change, Staged};
use gramme_core::{Layout, Member, NodeId, Stamp};
use serde::Serialize;
use std::time::Instant;

/// The cost of planning one change.
#[derive(Clone, Debug, Serialize)]
pub struct Timing {
    pub change: &'static str,
    pub partitions: usize,
    /// The replicas that the plan moves.
    pub moves: usize,
    /// The size of the resulting layout.
    pub layout_bytes: usize,
    pub seconds: f64,
}

/// Plans several changes, each of which starts or ends with this many members.
#[allow(clippy::disallowed_methods, reason = "no simulated node runs here")]
pub fn measure(members: u64) -> Result<Vec<Timing>, String> {
    let partitions = partitions_for(members, SHARDS, 3) as usize;
    let joins =
        |count: u64| (members - count + 1..=members).map(|id| (id, Change::Join(member(id)))).collect();
    let cases: [(_, _, Vec<(u64, Change)>); 6] = [
        ("one node joins", members - 1, joins(1)),
        ("twenty nodes join", members - 20, joins(20)),
        ("the cluster doubles", members - members / 2, joins(members / 2)),
        ("one node leaves", members, vec![(1, Change::Leave)]),
        ("N grows to 5", members, vec![(CLUSTER.0, Change::Copies(5))]),
        ("a zone is lost", members, (3..=members).step_by(3).map(|id| (id, Change::Lost)).collect()),
    ];
    let time = |(change, before, changes): (_, u64, Vec<_>)| {
        let first = Layout::first((1..=before).map(member).collect(), 3, partitions);
        let layout = first.map_err(|error| error.to_string())?.spread_over_shards(SHARDS as usize);
        let staged = stage(&layout, changes)?;
        let began = Instant::now();
        let plan = plan(&layout, &staged).map_err(|error| error.to_string())?;
        let seconds = began.elapsed().as_secs_f64();
        let (moves, layout_bytes) = (plan.moves().len(), plan.last().encode().len());
        Ok(Timing { change, partitions, moves, layout_bytes, seconds })
    };
    cases.into_iter().map(time).collect()
}

/// Returns a table for a terminal.
pub fn table(timings: &[Timing]) -> String {
    let row = |Timing { change, partitions, moves, layout_bytes, seconds }: &Timing| {
        format!("{change:<20} {partitions:>10} {moves:>7} {layout_bytes:>12} {seconds:>8.2}\n")
    };
    let rows: String = timings.iter().map(row).collect();
    format!("change               partitions   moves layout bytes  seconds\n{rows}")
}

fn stage(layout: &Layout, changes: Vec<(u64, Change)>) -> Result<Staged, String> {
    let mut staged = Staged::new();
    for (id, change) in changes {
        staged.stage(layout, NodeId(id), change, Stamp(id), NodeId(1)).map_err(|error| error.to_string())?;
    }
    Ok(staged)
}

fn member(id: u64) -> Member {
    let host = format!("10.0.{}.{}", id / 256, id % 256);
    let (address, http) = (format!("{host}:7402"), format!("{host}:7400"));
    Member {
        id: NodeId(id),
        name: format!("node-{id}"),
        address,
        http,
        zone: format!("z{}", id % 3),
        weight: 1,
    }
}

/// The default of `gramme cluster init --cores`.
const SHARDS: u64 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_zone_moves_one_replica_of_each_partition() {
        let timings = measure(24).expect("every change can be planned");
        assert_eq!(timings.last().map(|lost| (lost.partitions, lost.moves)), Some((256, 256)));
        assert_eq!(table(&timings).lines().count(), 1 + timings.len());
    }
}
