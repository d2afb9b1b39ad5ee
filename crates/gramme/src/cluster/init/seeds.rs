//! The peer addresses that an added node dials first.

use gramme_cli::new_cluster::SETTINGS_FILE;
use gramme_core::Member;
use std::collections::BTreeSet;
use std::path::Path;

/// Returns the addresses of the first members, and of the nodes that were added to `out` since, which may be the only ones left.
pub(super) fn find(out: &Path, first: &[Member]) -> BTreeSet<String> {
    let added = std::fs::read_dir(out).into_iter().flatten().flatten();
    let added = added.filter_map(|entry| advertised(&entry.path().join(SETTINGS_FILE)));
    first.iter().map(|member| member.address.clone()).chain(added).collect()
}

fn advertised(settings: &Path) -> Option<String> {
    let settings: toml::Table = toml::from_str(&std::fs::read_to_string(settings).ok()?).ok()?;
    Some(settings.get("listen")?.get("advertise")?.as_str()?.to_owned())
}
