//! The regions of a development cluster. Each is a cluster with its own cluster file, and all are linked from the start. Nodes are numbered
//! across regions: first the initial nodes of each region in turn, then the nodes that were added later.

use super::NODES_MAX;
use super::directory::ClusterSpec;
use gramme_cli::failure::Failure;
use gramme_cli::new_cluster::{CLUSTER_FILE, linked_region};
use gramme_core::Layout;
use gramme_core::limits::REGIONS_MAX;
use gramme_core::region::{BadRegion, Regions, check_name};
use gramme_server::cluster_file::ClusterFile;
use std::path::PathBuf;

impl ClusterSpec {
    /// Returns the name of a node's region, or `None` if the cluster has no regions.
    pub(super) fn region_of(&self, node: usize) -> Option<&str> {
        let initial = usize::from(self.nodes).saturating_sub(self.added_to.len());
        let name = match node.checked_sub(initial) {
            Some(added) => self.added_to.get(added),
            None => self.regions.get(node * self.regions.len() / initial),
        };
        name.map(String::as_str)
    }

    /// Returns the number of clusters, which is 1 without regions.
    pub(super) fn clusters(&self) -> u16 {
        self.regions.len().max(1) as u16
    }

    /// Returns the name of a node's cluster file.
    pub(super) fn cluster_file(&self, node: usize) -> String {
        match self.region_of(node) {
            Some(region) if region != self.regions[0] => format!("cluster-{region}.gramme"),
            _ => CLUSTER_FILE.to_string(),
        }
    }

    /// Returns the region for a new node: the requested one, or else the first.
    pub(super) fn region_to_join(&self, requested: Option<&str>) -> Result<Option<String>, Failure> {
        match requested {
            None => Ok(self.regions.first().cloned()),
            Some(_) if self.regions.is_empty() => Err(Failure::usage(NO_REGIONS)),
            Some(name) if self.regions.iter().any(|region| region == name) => Ok(Some(name.to_string())),
            Some(name) => Err(Failure::usage(format!(
                "there is no region {name}: this cluster has {}",
                self.regions.join(", ")
            ))),
        }
    }
}

/// Checks the value of `--regions`, for regions with this many nodes each.
pub(super) fn check(names: &[String], nodes: u16) -> Result<(), Failure> {
    for (index, name) in names.iter().enumerate() {
        let unique =
            if names[..index].contains(name) { Err(BadRegion::Duplicate(name.clone())) } else { Ok(()) };
        check_name(name).and(unique).map_err(|bad| Failure::usage(bad.to_string()))?;
    }
    if names.len() == 1 || names.len() > REGIONS_MAX {
        return Err(Failure::usage(format!("--regions needs 2 to {REGIONS_MAX} names, such as us,eu")));
    }
    if names.len() as i64 * i64::from(nodes) > NODES_MAX {
        return Err(Failure::usage(format!(
            "{} regions with {nodes} nodes each are more than {NODES_MAX} nodes: lower --nodes",
            names.len()
        )));
    }
    Ok(())
}

/// Writes a cluster file for each of these first layouts, to `path` of its index. The regions are linked, and share a secret.
pub fn write_cluster_files(
    names: &[String],
    layouts: &[Layout],
    path: impl Fn(usize) -> PathBuf,
) -> Result<(), Failure> {
    let mut secrets = None;
    for index in 0..layouts.len() {
        let mut file = ClusterFile::create(linked_layout(names, layouts, index)?)
            .map_err(|e| Failure::failed(format!("no cluster id could be made: {e}")))?;
        file.secrets = *secrets.get_or_insert(file.secrets);
        file.write(&path(index)).map_err(|e| Failure::failed(e.to_string()))?;
    }
    Ok(())
}

/// Returns the first layout of the region at `index`, linked with all others. `layouts` has one layout for each name.
fn linked_layout(names: &[String], layouts: &[Layout], index: usize) -> Result<Layout, Failure> {
    let mut others = names.iter().zip(layouts).filter(|(name, _)| **name != names[index]);
    let regions = others
        .try_fold(Regions::default(), |regions, (name, first)| {
            regions.with(&names[index], linked_region(name, first))
        })
        .map_err(|bad| Failure::usage(bad.to_string()))?;
    Ok(layouts[index].clone().with_regions(regions))
}

/// Parses a round trip time, such as `100ms` or `1s`, into milliseconds.
pub(super) fn parse_delay(text: &str) -> Result<u32, String> {
    let ms = match (text.strip_suffix("ms"), text.strip_suffix('s')) {
        (Some(ms), _) => ms.parse().ok(),
        (None, Some(seconds)) => seconds.parse::<f64>().ok().map(|seconds| seconds * 1000.0),
        (None, None) => (text == "0").then_some(0.0),
    };
    let ms = ms.filter(|ms| (0.0..=DELAY_MS_MAX).contains(ms));
    ms.map(|ms| ms.round() as u32)
        .ok_or_else(|| "write a round trip time of at most 1s, such as 100ms".to_string())
}

/// Parses a bandwidth, such as `10mbit` or `0.5mbit`, into bytes per second.
pub(super) fn parse_bandwidth(text: &str) -> Result<u64, String> {
    let mbit = text.to_lowercase().strip_suffix("mbit").and_then(|number| number.parse::<f64>().ok());
    let bytes_per_s =
        mbit.filter(|mbit| (0.1..=10_000.0).contains(mbit)).map(|mbit| (mbit * 125_000.0) as u64);
    bytes_per_s.ok_or_else(|| "write a bandwidth from 0.1mbit to 10000mbit, such as 10mbit".to_string())
}

pub(super) const NO_REGIONS: &str =
    "this cluster has no regions: create one that has with `gramme dev --regions us,eu`, in another --dir";
const DELAY_MS_MAX: f64 = 1000.0;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_numbered_region_by_region_and_then_as_they_were_added() {
        let text =
            "nodes = 5\nport = 7400\nengine = \"log\"\nregions = [\"us\", \"eu\"]\nadded_to = [\"us\"]\n";
        let spec: ClusterSpec = toml::from_str(text).unwrap();
        assert_eq!([0, 1, 2, 3, 4].map(|node| spec.region_of(node).unwrap()), ["us", "us", "eu", "eu", "us"]);
        assert_eq!([3, 4].map(|node| spec.cluster_file(node)), ["cluster-eu.gramme", "cluster.gramme"]);
    }

    #[test]
    fn bad_lists_of_regions_are_refused() {
        let check =
            |list: &str, nodes| check(&list.split(',').map(str::to_string).collect::<Vec<_>>(), nodes);
        assert!(check("us,eu", 50).is_ok());
        for (list, nodes) in
            [("us", 3), ("us,us", 3), ("us,EU", 3), ("us,", 3), ("a,b,c,d,e,f", 1), ("us,eu", 51)]
        {
            assert!(check(list, nodes).is_err(), "{list}");
        }
    }

    #[test]
    fn a_delay_needs_a_unit_and_has_a_limit() {
        assert_eq!(["100ms", "0.25s", "0"].map(parse_delay), [Ok(100), Ok(250), Ok(0)]);
        for bad in ["100", "2s", "-1ms", "NaNs", ""] {
            assert!(parse_delay(bad).is_err(), "{bad}");
        }
    }
}
