//! Adds nodes to a development cluster's directory, and removes them. A new node gets the next number, a new id and the shared cluster
//! file, and asks the running nodes to let it join. A removed node is never started again.
//!
//! Invariant: `dev.toml` durably records a new node before it is started, and a removed node before it is stopped. A node directory that
//! `dev.toml` does not count was therefore never started, and is recreated.

use super::NODES_MAX;
use super::directory::{ClusterSpec, DEV_FILE, DevCluster, JoinSettings, check_port_range, settings, write};
use gramme_cli::failure::Failure;
use gramme_cli::new_cluster::{SETTINGS_FILE, random_node_id};
use gramme_core::limits::MEMBER_TEXT_BYTES_MAX;
use std::fs::{self, File};

impl DevCluster {
    /// Creates the directory of a new node, which will reach the cluster through the peer addresses in `seeds`. Returns the node's number.
    pub(super) fn add(
        &mut self,
        region: Option<String>,
        zone: Option<&str>,
        seeds: &[String],
    ) -> Result<usize, Failure> {
        let node = self.nodes();
        let mut spec = ClusterSpec { nodes: self.spec.nodes + 1, ..self.spec.clone() };
        spec.added_to.extend(region);
        if i64::from(spec.nodes) > NODES_MAX {
            return Err(Failure::failed(format!(
                "a development cluster can have at most {NODES_MAX} nodes, including removed ones: for more, set up a real cluster"
            )));
        }
        check_port_range(&spec)?;
        self.check_ports_of(node)?;
        let dir = self.node_dir(node);
        if dir.join(DATA_DIR).exists() {
            return Err(Failure::failed(format!(
                "{} holds data of a node that {DEV_FILE} knows nothing of: move it away",
                dir.display()
            )));
        }
        fs::create_dir_all(&dir).map_err(|e| Failure::io("cannot make", &dir, &e))?;
        let path = dir.join(SETTINGS_FILE);
        write(&path, &settings(&spec, node, random_node_id()?, &join_settings(node, zone, seeds)))?;
        for target in [&path, &dir] {
            File::open(target)
                .and_then(|file| file.sync_all())
                .map_err(|e| Failure::io("cannot sync", target, &e))?;
        }
        self.record(spec)?;
        Ok(node)
    }

    /// Records that a node was permanently removed.
    pub(super) fn remove(&mut self, node: usize) -> Result<(), Failure> {
        let mut spec = self.spec.clone();
        spec.removed.extend(u16::try_from(node));
        self.record(spec)
    }

    /// Writes the new state to disk, and only then uses it.
    fn record(&mut self, spec: ClusterSpec) -> Result<(), Failure> {
        let (path, temporary) = (self.dir.join(DEV_FILE), self.dir.join(format!("{DEV_FILE}.draft")));
        let write_failed = |e| Failure::io("cannot write", &path, &e);
        write(&temporary, &spec.to_toml()?)?;
        File::open(&temporary).and_then(|file| file.sync_all()).map_err(write_failed)?;
        fs::rename(&temporary, &path).map_err(write_failed)?;
        File::open(&self.dir).and_then(|dir| dir.sync_all()).map_err(write_failed)?;
        self.spec = spec;
        Ok(())
    }
}

/// Returns the settings of a node that is not in any layout yet. By default it gets its own zone, like the initial nodes.
fn join_settings(node: usize, zone: Option<&str>, seeds: &[String]) -> JoinSettings {
    let zone = zone.map_or_else(|| format!("zone-{node}"), str::to_string);
    let quoted = |text: String| toml::Value::String(text).to_string();
    JoinSettings {
        node: format!("name = \"node-{node}\"\nzone = {}\n", quoted(zone)),
        cluster: format!("seeds = {}\n", quoted(seeds.join(","))),
    }
}

/// Fails unless this is a valid zone name.
pub(super) fn check_zone(zone: &str) -> Result<(), Failure> {
    if zone.trim().is_empty() || zone.len() > MEMBER_TEXT_BYTES_MAX || zone.chars().any(char::is_control) {
        return Err(Failure::usage(format!(
            "{zone:?} names no zone: use 1 to {MEMBER_TEXT_BYTES_MAX} bytes of text on one line"
        )));
    }
    Ok(())
}

/// The data directory, as in the node's settings.
const DATA_DIR: &str = "data";

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that cannot go on should stop where it stands")]
mod tests {
    use super::super::directory::open;
    use super::super::directory::tests::{free_port, start};
    use super::*;

    #[test]
    fn a_node_that_comes_has_the_next_number_and_one_that_is_gone_leaves_its_own_unused() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("dev");
        let (mut cluster, lock) = open(&start(&dir, Some(1), Some(free_port(2)))).unwrap();
        let seeds = [cluster.peer(0)];
        assert_eq!(cluster.add(None, None, &seeds).unwrap(), 1);
        assert_eq!(cluster.add(None, Some("rack \"a\""), &seeds).unwrap(), 2);
        cluster.remove(1).unwrap();
        drop(lock);

        let (again, _lock) = open(&start(&dir, Some(1), None)).unwrap();
        assert_eq!((again.nodes(), again.is_removed(1), again.is_removed(2)), (3, true, false));
        let settings: toml::Table =
            fs::read_to_string(again.node_dir(2).join(SETTINGS_FILE)).unwrap().parse().unwrap();
        assert_eq!(settings["node"]["name"].as_str(), Some("node-2"));
        assert_eq!(settings["node"]["zone"].as_str(), Some("rack \"a\""));
        assert_eq!(settings["cluster"]["seeds"].as_str(), Some(&*seeds[0]));
        assert_eq!(settings["listen"]["peer"].as_str(), Some(&*again.peer(2)));
    }

    #[test]
    fn a_directory_that_was_never_counted_is_made_anew_unless_it_holds_data() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("dev");
        let (mut cluster, _lock) = open(&start(&dir, Some(1), Some(free_port(3)))).unwrap();
        fs::create_dir(cluster.node_dir(1)).unwrap();
        fs::write(cluster.node_dir(1).join(SETTINGS_FILE), "half of it").unwrap();
        assert_eq!(cluster.add(None, None, &[]).unwrap(), 1);
        fs::create_dir_all(cluster.node_dir(2).join(DATA_DIR)).unwrap();
        let refusal = cluster.add(None, None, &[]).unwrap_err();
        assert!(refusal.message().contains("knows nothing of"), "{}", refusal.message());
        assert_eq!(cluster.nodes(), 2);
    }

    #[test]
    fn a_zone_is_a_line_of_text() {
        assert!(check_zone("rack a").is_ok());
        for bad in ["", " ", "a\nb", &"x".repeat(MEMBER_TEXT_BYTES_MAX + 1)] {
            assert!(check_zone(bad).is_err(), "{bad:?}");
        }
    }
}
