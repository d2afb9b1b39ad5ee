//! The cluster secrets in use. They follow the cluster file, so that an operator can [rotate](gramme_core::secrets) them without a restart.
//!
//! Invariant: a connection ends at most [`RETIRED_MAX`] after its secret has stopped admitting peers. Until then, its peer has time to
//! replace it without losing a message.

use crate::config::cluster_file::{ClusterFile, read_bytes, secret_id};
use crate::telemetry::audit;
use gramme_api::status;
use gramme_core::ClusterId;
use gramme_core::context::Secret;
use gramme_core::secrets::Secrets;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

pub(crate) struct Keyring {
    secrets: watch::Sender<Secrets>,
    /// The number of open connections for each secret that has authenticated some.
    connections: Mutex<BTreeMap<Secret, u64>>,
    /// Why the cluster file cannot be used.
    error: Mutex<Option<String>>,
}

/// One connection's use of the secret that has authenticated it.
pub(super) struct Admission {
    keyring: Arc<Keyring>,
    secret: Secret,
}

impl Keyring {
    pub(super) fn new(secrets: Secrets) -> Arc<Keyring> {
        let secrets = watch::Sender::new(secrets);
        Arc::new(Keyring { secrets, connections: Mutex::default(), error: Mutex::default() })
    }

    pub(crate) fn secrets(&self) -> Secrets {
        *self.secrets.borrow()
    }

    pub(super) fn set(&self, secrets: Secrets) {
        self.secrets.send_replace(secrets);
    }

    /// Counts a connection until the result is dropped.
    pub(super) fn admit(self: &Arc<Self>, secret: Secret) -> Admission {
        *lock(&self.connections).entry(secret).or_default() += 1;
        Admission { keyring: self.clone(), secret }
    }

    /// Resolves once a secret no longer admits peers.
    pub(super) fn retirement_of(&self, secret: Secret) -> impl Future<Output = ()> + use<> {
        let mut secrets = self.secrets.subscribe();
        // An error means that the node has stopped.
        async move { _ = secrets.wait_for(|secrets| !secrets.admits_peer(&secret)).await }
    }

    /// Returns the `secret` section of the status.
    pub(crate) fn status(&self) -> status::Secret {
        let (secrets, connections) = (self.secrets(), lock(&self.connections));
        let retired = connections.iter().filter(|(secret, _)| !secrets.admits_peer(secret));
        status::Secret {
            id: secret_id(&secrets.current),
            next: secrets.next.as_ref().map(secret_id),
            closing: retired.map(|(_, count)| count).sum(),
            error: lock(&self.error).clone(),
        }
    }

    /// Polls the cluster file, forever, and uses its secrets whenever they change. While the file is unusable, the secrets stay.
    pub(crate) async fn reload_loop(&self, path: PathBuf, cluster: ClusterId) {
        let (mut loaded, mut last_error) = (Vec::new(), None);
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            // Runs on another thread, so that a hung file system does not block the event loop.
            let to_read = path.clone();
            let Ok(read) = tokio::task::spawn_blocking(move || read_bytes(&to_read)).await else { return };
            let error = match read {
                Ok(bytes) if bytes == loaded && !bytes.is_empty() => None,
                Ok(bytes) => self.load(&path, &bytes, cluster).map(|()| loaded = bytes).err(),
                Err(error) => Some(error.to_string()),
            };
            // Reports an error only if two consecutive checks find it, since the file may be half copied.
            let lasting = error.clone().filter(|_| error == last_error);
            let reported = std::mem::replace(&mut *lock(&self.error), lasting.clone());
            if let Some(error) = lasting.filter(|error| reported.as_ref() != Some(error)) {
                tracing::warn!("the node keeps the cluster secret that it has, because {error}");
            }
            last_error = error;
        }
    }

    fn load(&self, path: &Path, bytes: &[u8], cluster: ClusterId) -> Result<(), String> {
        let file = ClusterFile::parse(path, bytes).map_err(|error| error.to_string())?;
        if file.cluster != cluster {
            let path = path.display();
            return Err(format!(
                "{path} is the file of another cluster or region: copy this node's own file there"
            ));
        }
        if file.secrets != self.secrets() {
            self.set(file.secrets);
            let ids: Vec<String> = file.secrets.for_peers().map(|secret| secret_id(&secret)).collect();
            let action = format!("admit peers with the cluster secret {}", ids.join(" or "));
            audit::log(audit::THIS_NODE, path.display(), &action, "done");
        }
        Ok(())
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        let mut connections = lock(&self.keyring.connections);
        connections.entry(self.secret).and_modify(|count| *count -= 1);
        connections.retain(|_, count| *count > 0);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// How long a connection may stay open after its secret has stopped admitting peers.
pub(super) const RETIRED_MAX: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
