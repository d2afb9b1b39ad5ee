//! Summarises the statuses in a cluster's overview.

use gramme_api::overview::NodeOverview;
use gramme_api::status::Status;

/// Returns the statuses of the nodes that responded.
pub fn statuses(nodes: &[NodeOverview]) -> impl Iterator<Item = &Status> + Clone {
    nodes.iter().filter_map(|node| node.status.as_ref())
}

/// Describes how many siblings reads have found (section 6.3 of the paper), if there were any reads.
pub fn versions(nodes: &[NodeOverview]) -> Option<String> {
    let reads =
        |index: usize| -> u64 { statuses(nodes).map(|status| status.conflicts.versions[index]).sum() };
    let (one, two, more) = (reads(0), reads(1), reads(2) + reads(3));
    let total = one + two + more;
    let percent = |part: u64| 100.0 * part as f64 / total as f64;
    (total > 0).then(|| {
        format!(
            "{:.2}% of reads found one value, {:.2}% two and {:.2}% more since the nodes started",
            percent(one),
            percent(two),
            percent(more)
        )
    })
}
