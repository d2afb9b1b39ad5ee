//! Keeps the files up to date by which a node notices, at its next start, that its data directory is not the one that it had.

use crate::config::members_file::MembersFile;
use crate::config::origin::{self, Origin};
use crate::config::settings::{EngineKind, Settings};
use crate::service::Service;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub(super) struct Notes {
    pub(super) origin: Origin,
    directory: PathBuf,
    members: Option<MembersFile>,
}

impl Notes {
    /// Finds out where the open data directory comes from. It counts as new only if it will not do so again.
    pub(super) fn open(settings: &Settings) -> Notes {
        let (directory, has_store) = (settings.data_dir.clone(), settings.engine != EngineKind::Memory);
        let origin = match origin::read(&directory) {
            Origin::New if renew(&directory) => Origin::New,
            Origin::Copy if has_store => {
                tracing::warn!(directory = %directory.display(), "the data directory is a copy, and may be an old one: its \"not found\" replies do not count toward read quorums until all other homes have been asked");
                Origin::Copy
            }
            Origin::Original if has_store => {
                renew(&directory);
                Origin::Original
            }
            _ => Origin::Original,
        };
        Notes { origin, directory, members: MembersFile::of(settings) }
    }

    /// Never resolves.
    pub(super) async fn follow(self, service: Arc<Service>) {
        tokio::join!(self.accept_copy(&service), self.note_members(&service));
        std::future::pending().await
    }

    /// A copy stays one, also after a restart, until all its replicas count.
    async fn accept_copy(&self, service: &Service) {
        if self.origin != Origin::Copy {
            return;
        }
        while service.statuses().await.iter().filter(|shard| shard.complete).count() < service.shards.count()
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let directory = self.directory.clone();
        _ = tokio::task::spawn_blocking(move || renew(&directory)).await;
    }

    async fn note_members(&self, service: &Service) {
        let Some(file) = &self.members else { return };
        let (mut rings, mut noted) = (service.cluster.rings(), BTreeSet::new());
        while rings.changed().await.is_ok() {
            let ring = rings.borrow_and_update().clone();
            let members = ring.reads.members().iter().chain(ring.newest.members());
            let members = BTreeSet::from_iter(members.map(|member| member.id));
            // A node that has lost its data begins with the first layout.
            if members != noted && ring.newest.hash() != service.cluster.first.hash() {
                noted = members.clone();
                let file = file.clone();
                _ = tokio::task::spawn_blocking(move || file.write(&members)).await;
            }
        }
    }
}

/// Returns whether it has succeeded. A node must start on a full disk too.
fn renew(directory: &Path) -> bool {
    let warn = |e: &std::io::Error| tracing::warn!(directory = %directory.display(), "the file ORIGIN cannot be written: {e}");
    origin::renew(directory).inspect_err(warn).is_ok()
}

const POLL_INTERVAL: Duration = Duration::from_millis(500);
