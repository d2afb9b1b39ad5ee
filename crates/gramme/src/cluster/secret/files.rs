//! Finds and rewrites the cluster files that share a secret: the copies of one cluster's file, and those of its regions.

use gramme_cli::failure::Failure;
use gramme_core::secrets::Secrets;
use gramme_server::cluster_file::ClusterFile;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub(crate) struct Files {
    by_path: BTreeMap<PathBuf, ClusterFile>,
    /// The latest secrets. Some files may be a step behind, for example after an interrupted command.
    pub(super) secrets: Secrets,
}

impl Files {
    /// Reads these files, and those in these directories and their subdirectories.
    pub(crate) fn find(given: &[PathBuf]) -> Result<Files, Failure> {
        let mut by_path = BTreeMap::new();
        for path in given {
            let found = if path.is_dir() { cluster_files_in(path, 1)? } else { vec![path.clone()] };
            if found.is_empty() {
                return Err(Failure::failed(format!(
                    "{} contains no cluster file: name the directory that `gramme cluster init` or `gramme dev` wrote",
                    path.display()
                )));
            }
            for path in found {
                let file = ClusterFile::read(&path).map_err(|e| Failure::failed(e.to_string()))?;
                // Follows symbolic links, so that their targets are replaced.
                by_path.insert(path.canonicalize().map_err(|e| Failure::io("cannot find", &path, &e))?, file);
            }
        }
        let all = || by_path.values().map(|file| file.secrets);
        let secrets = all().find(|latest| all().all(|other| latest.follows(&other))).ok_or_else(|| {
            Failure::failed(
                "the cluster files have unrelated secrets: name only the current files of one cluster and of its regions",
            )
        })?;
        Ok(Files { by_path, secrets })
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.by_path.keys()
    }

    /// Returns one file for each cluster, of which there are several if there are regions.
    pub(super) fn clusters(&self) -> Vec<&ClusterFile> {
        let by_id: BTreeMap<_, _> = self.by_path.values().map(|file| (file.cluster.0, file)).collect();
        by_id.into_values().collect()
    }

    /// Puts these secrets into all files that do not have them.
    pub(super) fn write(&self, secrets: Secrets) -> Result<(), Failure> {
        for (path, file) in self.by_path.iter().filter(|(_, file)| file.secrets != secrets) {
            let replaced = ClusterFile { secrets, ..file.clone() }.replace(path);
            replaced
                .map_err(|e| Failure::failed(format!("{e}: correct that, and run this command again")))?;
        }
        Ok(())
    }
}

/// Returns the cluster files in a directory, and in its subdirectories down to this depth.
fn cluster_files_in(directory: &Path, depth: usize) -> Result<Vec<PathBuf>, Failure> {
    let entries = std::fs::read_dir(directory).map_err(|e| Failure::io("cannot read", directory, &e))?;
    let mut found = Vec::new();
    for path in entries.flatten().map(|entry| entry.path()) {
        if path.is_dir() && depth > 0 {
            found.extend(cluster_files_in(&path, depth - 1)?);
        } else if path.is_file() && path.extension().is_some_and(|extension| extension == "gramme") {
            found.push(path);
        }
    }
    Ok(found)
}
