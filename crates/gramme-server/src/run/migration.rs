//! Migrates a data directory that an earlier release wrote, as its node starts. No other code of a node knows what those releases did
//! differently, apart from the decoders of what they stored. `docs/upgrade.md` is for operators.
//!
//! Invariant: every step can be repeated, and [`gramme_storage::directory::migration`] has the next start repeat them until all are
//! durable. So the process may be killed at any point.

mod older_member;

use super::{RunError, Sockets, runtime};
use crate::config::cluster_file::ClusterFile;
use crate::config::settings::{EngineKind, Settings};
use crate::config::store::Store;
use crate::config::tls::Tls;
use gramme_node::rows::{KIND_CLUSTER, node_row};
use gramme_storage::directory::migration::{self, Stage};
use gramme_storage::{Batch, Engine, EngineError};

/// Opens the node's store with `open`, and migrates it if it needs that. Changes nothing while a member runs an older release: there is no
/// way back, and the two could not talk to each other.
pub(super) fn open_migrated(
    settings: &Settings,
    file: &ClusterFile,
    sockets: &Sockets,
    tls: Option<&Tls>,
    open: impl FnOnce() -> Result<Store, RunError>,
) -> Result<Store, RunError> {
    let directory = &settings.data_dir;
    let Some(stage) = migration::stage(directory).filter(|_| settings.engine != EngineKind::Memory) else {
        return open();
    };
    let runtime = runtime()?;
    if let Stage::Due(kind) = stage {
        tracing::info!(directory = %directory.display(), "the data directory is from an earlier release: checking that no member still runs one");
        let found = runtime.block_on(older_member::find(settings, file, sockets, tls));
        if let Some(member) = found.map_err(|e| RunError::Start(format!("peers cannot be accepted: {e}")))? {
            return Err(RunError::OlderMember(member));
        }
        migration::begin(directory, kind).map_err(RunError::Store)?;
    }
    let store = open()?;
    runtime.block_on(remove_format_levels(&store)).map_err(|e| {
        RunError::Start(format!(
            "the migration of {} has failed, and the next start repeats it: {e}",
            directory.display()
        ))
    })?;
    migration::end(directory).map_err(RunError::Store)?;
    tracing::info!(directory = %directory.display(), "the data directory is migrated");
    Ok(store)
}

/// Up to release 0.4.0, gossip had an entry for each format level that the cluster had reached.
async fn remove_format_levels(store: &Store) -> Result<(), EngineError> {
    const TAG: u8 = 5;
    let mut batch = Batch::new();
    (1..=5).for_each(|level| batch.remove(node_row(KIND_CLUSTER, &[TAG, level])));
    store.commit(batch).await
}
