//! `gramme cluster init --rebuild`: writes new files for a cluster that has lost all its data. It keeps what backups and clients depend on:
//! the cluster's id, the number of partitions, the CA and the token. The members and the secret are new, so no old node can rejoin.

use super::list::NodeSpec;
use super::operator::OPERATOR;
use crate::cluster::cert::CA_KEY;
use gramme_cli::failure::Failure;
use gramme_cli::new_cluster::CLUSTER_FILE;
use gramme_server::cluster_file::ClusterFile;
use std::path::{Path, PathBuf};

/// The cluster that is rebuilt.
pub(super) struct LostCluster {
    pub(super) file: ClusterFile,
    /// The directory with its CA and token; `None` if its nodes had none.
    pub(super) operator: Option<PathBuf>,
}

impl LostCluster {
    /// Reads the directory that `init` wrote for the cluster, or a directory in it, and checks that the new nodes fit.
    pub(super) fn read(given: &Path, nodes: &[NodeSpec]) -> Result<LostCluster, Failure> {
        let candidates = [given.join(OPERATOR), given.to_owned()];
        let Some(directory) = candidates.into_iter().find(|directory| directory.join(CLUSTER_FILE).is_file())
        else {
            return Err(Failure::failed(format!(
                "{} has no cluster: give --rebuild the directory that `gramme cluster init` wrote, or a node's directory if there is no {OPERATOR} in it",
                given.display()
            )));
        };
        let file =
            ClusterFile::read(&directory.join(CLUSTER_FILE)).map_err(|e| Failure::failed(e.to_string()))?;
        let has_ca = directory.join(CA_KEY).exists();
        if !has_ca && !nodes.iter().all(NodeSpec::is_local) {
            gramme_cli::output::remark(&format!(
                "warning  {} has no {CA_KEY}, so the cluster gets a new CA and admin token: give both to your applications",
                directory.display()
            ));
        }
        Ok(LostCluster { file, operator: has_ca.then_some(directory) })
    }
}

/// The last of the next steps.
pub(super) const RESTORE: &str = "\nThe nodes must start on empty data directories. Once the cluster is HEALTHY, bring its data back:\n\n  gramme restore DIR";
