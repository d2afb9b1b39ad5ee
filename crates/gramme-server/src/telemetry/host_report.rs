//! Reports on a node's machine: its clock, disk and limits, and the doors that other machines can reach without a token or TLS. The node
//! reports these itself, because an administrator is rarely logged in to the machine.

use crate::config::settings::Settings;
use crate::config::tls::{Tls, Validity};
use gramme_api::status::{Machine, ZoneSpread};
use gramme_core::{Layout, NodeId, PartitionId};
use rustix::process::{Resource, getrlimit};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

/// The settings that this report needs, and the warnings from validating them.
pub(crate) struct HostReport {
    data_dir: PathBuf,
    reserve_bytes: u64,
    /// The doors that other machines can reach without a token or TLS, one sentence each.
    open_doors: Vec<String>,
    tls: Option<Tls>,
}

impl HostReport {
    /// `warnings` come from validating the settings. `tls` is the node's certificate, if it has one.
    pub(crate) fn new(settings: &Settings, warnings: Vec<String>, tls: Option<Tls>) -> HostReport {
        let reserve_bytes = u64::from(settings.reserve_mb) << 20;
        let data_dir = settings.data_dir.clone();
        HostReport { data_dir, reserve_bytes, open_doors: warnings, tls }
    }

    /// Returns the `machine` part of the status. Values that the system does not provide are null. The clock is read last, to minimize the
    /// error when a client compares it with its own.
    pub(crate) async fn status(&self) -> Machine {
        let disk = self.disk().await;
        Machine {
            disk_bytes: disk.map(|disk| disk.bytes),
            disk_free_bytes: disk.map(|disk| disk.free_bytes),
            disk_reserve_bytes: self.reserve_bytes,
            files_max: getrlimit(Resource::Nofile).current,
            open_doors: self.open_doors.clone(),
            certificate: self.tls.as_ref().map(Tls::status),
            time_ms: Some(crate::os::clock::wall_ms()),
        }
    }

    /// Returns the validity periods of the TLS certificates in use: the node's, and then the client-facing one.
    pub(crate) fn certificates(&self) -> Vec<Validity> {
        self.tls.as_ref().map(Tls::validities).unwrap_or_default()
    }

    /// Reads the free space on another thread and with a timeout, because a call to a hung file system never returns.
    pub(crate) async fn disk(&self) -> Option<Disk> {
        let path = self.data_dir.clone();
        let task = tokio::task::spawn_blocking(move || rustix::fs::statvfs(path));
        let space = tokio::time::timeout(DISK_TIMEOUT, task).await.ok()?.ok()?.ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(space.f_frsize);
        Some(Disk {
            bytes: bytes(space.f_blocks),
            free_bytes: bytes(space.f_bavail),
            reserve_bytes: self.reserve_bytes,
        })
    }
}

/// The file system of the data directory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Disk {
    pub(crate) bytes: u64,
    pub(crate) free_bytes: u64,
    /// With less free space than this, the node refuses writes.
    pub(crate) reserve_bytes: u64,
}

/// Summarizes how a layout spreads replicas over zones: how many partitions have all their replicas in one zone, and for each zone, how
/// many have a majority there.
pub(crate) fn zone_spread(layout: &Layout) -> ZoneSpread {
    let zones: BTreeMap<NodeId, &str> =
        layout.members().iter().map(|member| (member.id, &*member.zone)).collect();
    let mut in_one_zone = 0;
    let mut majorities: BTreeMap<String, u64> = BTreeMap::new();
    for partition in 0..layout.partitions() {
        let homes = layout.homes(PartitionId(partition as u16));
        let mut copies: BTreeMap<&str, usize> = BTreeMap::new();
        for zone in homes.iter().filter_map(|home| zones.get(home)) {
            *copies.entry(zone).or_default() += 1;
        }
        in_one_zone += u64::from(copies.len() == 1);
        for (zone, _) in copies.iter().filter(|(_, count)| 2 * **count > homes.len()) {
            *majorities.entry(zone.to_string()).or_default() += 1;
        }
    }
    let zones: BTreeSet<&str> = zones.into_values().collect();
    ZoneSpread { zones: zones.len() as u64, in_one_zone, majorities }
}

const DISK_TIMEOUT: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::Member;
    use serde_json::json;

    fn layout(zones: &[&str], n: usize) -> Layout {
        let member = |(at, zone): (usize, &&str)| Member {
            id: NodeId(at as u64 + 1),
            name: format!("n{at}"),
            address: format!("h{at}:1"),
            http: String::new(),
            zone: (*zone).to_owned(),
            weight: 1,
        };
        let members = zones.iter().enumerate().map(member).collect();
        Layout::first(members, n, 16).unwrap_or_else(|error| panic!("{error:?}"))
    }

    #[test]
    fn what_the_loss_of_a_zone_would_take_is_counted() {
        let spread = |zones: &[&str], n| json!(zone_spread(&layout(zones, n)));
        assert_eq!(spread(&["a", "b", "c"], 3), json!({ "zones": 3, "in_one_zone": 0, "majorities": {} }));
        assert_eq!(
            spread(&["a", "a", "a"], 3),
            json!({ "zones": 1, "in_one_zone": 16, "majorities": { "a": 16 } })
        );
        assert_eq!(
            spread(&["a", "a", "b"], 3),
            json!({ "zones": 2, "in_one_zone": 0, "majorities": { "a": 16 } })
        );
    }
}
