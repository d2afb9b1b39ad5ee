//! The revoked keys in `gramme status` and `gramme doctor`.

use gramme_api::overview::Overview;
use gramme_cli::output::counted;
use std::collections::BTreeMap;

/// Says how many keys each node has revoked, or returns `None` if no node has revoked any.
pub(crate) fn summary(overview: &Overview) -> Option<String> {
    let mut by_count: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
    for node in &overview.nodes {
        if let Some(revoked) = node.status.as_ref().and_then(|status| status.revoked()) {
            by_count.entry(revoked.keys).or_default().push(&node.name);
        }
    }
    by_count.keys().find(|keys| **keys > 0)?;
    let groups = by_count.iter().rev().map(|(keys, names)| match names.len() {
        count if count == overview.nodes.len() => format!("{keys} on every node"),
        count if count > NAMES_MAX => format!("{keys} on {}", counted(count as u64, "node", "nodes")),
        _ => format!("{keys} on {}", names.join(", ")),
    });
    Some(format!("revoked keys: {}", groups.collect::<Vec<_>>().join("; ")))
}

/// Returns whether all nodes that report their revoked keys have the same.
pub(crate) fn is_uniform(overview: &Overview) -> bool {
    let mut all = overview.nodes.iter().filter_map(|node| node.status.as_ref()?.revoked());
    all.next().is_none_or(|first| all.all(|other| other == first))
}

const NAMES_MAX: usize = 10;
