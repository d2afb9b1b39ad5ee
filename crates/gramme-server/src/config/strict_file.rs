//! The file in which a node notes the cluster's strict buckets, outside its data directory. After losing that, it still knows which
//! buckets it must not serve as ordinary ones. `docs/format/strict.md#the-file-of-strict-buckets` describes its format.

use gramme_core::codec::{BadBytes, Writer, seal, unseal};
use gramme_core::strict::StrictBuckets;
use gramme_core::{ClusterId, NodeId};
use gramme_node::Ring;
use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::watch;

pub(crate) struct StrictFile {
    path: PathBuf,
    cluster: ClusterId,
    node: NodeId,
    /// What the file has.
    noted: Mutex<StrictBuckets>,
}

impl StrictFile {
    /// A file that is missing, damaged or of another cluster counts as empty.
    pub(crate) fn open(path: PathBuf, cluster: ClusterId, node: NodeId) -> StrictFile {
        let decoded = std::fs::read(&path).ok().map(|bytes| decode(&bytes));
        if let Some(Err(cause)) = &decoded {
            tracing::warn!("{} is ignored, and will be written again: {cause}", path.display());
        }
        let noted = decoded.and_then(Result::ok).filter(|(id, _)| *id == cluster).map(|(_, buckets)| buckets);
        StrictFile { path, cluster, node, noted: Mutex::new(noted.unwrap_or_default()) }
    }

    pub(crate) fn noted(&self) -> StrictBuckets {
        self.noted.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Notes the strict buckets of each ring, forever.
    pub(crate) async fn follow(self: Arc<Self>, mut rings: watch::Receiver<Arc<Ring>>) {
        while rings.changed().await.is_ok() {
            let (buckets, noted, file) =
                (rings.borrow_and_update().strict.clone(), self.noted(), self.clone());
            // A node that has lost its data begins with an older layout.
            if buckets != noted && buckets.next_number() >= noted.next_number() {
                _ = tokio::task::spawn_blocking(move || file.note(buckets)).await;
            }
        }
        std::future::pending().await
    }

    pub(crate) fn note(&self, buckets: StrictBuckets) {
        let mut noted = self.noted.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err(cause) = self.replace(&buckets) {
            tracing::warn!(
                "cannot note the strict buckets in {}: {cause}. If this node loses its data and reaches no peer, it may accept writes that their buckets hide: set cluster.strict_file to a path that it can write, outside storage.data_dir",
                self.path.display()
            );
        }
        *noted = buckets;
    }

    fn replace(&self, buckets: &StrictBuckets) -> io::Result<()> {
        // The nodes of one machine may share the file.
        let temporary = self.path.with_extension(format!("strict-{}", self.node));
        let mut file = File::create(&temporary)?;
        file.write_all(&encode(self.cluster, buckets))?;
        file.sync_all()?;
        std::fs::rename(temporary, &self.path)?;
        gramme_files::sync_parent(&self.path)
    }
}

fn encode(cluster: ClusterId, buckets: &StrictBuckets) -> Vec<u8> {
    let mut w = Writer::new();
    w.u8(VERSION);
    w.u128(cluster.0);
    buckets.write(&mut w);
    seal(&mut w, 0);
    w.into_vec()
}

fn decode(bytes: &[u8]) -> Result<(ClusterId, StrictBuckets), BadBytes> {
    let mut r = unseal(bytes, VERSION)?;
    let decoded = (ClusterId(r.u128()?), StrictBuckets::read(&mut r)?);
    r.end().map(|()| decoded)
}

const VERSION: u8 = 1;

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::Incarnation;
    use gramme_core::strict::{GroupId, ReplicaId, StrictBucket};

    #[test]
    fn only_an_intact_file_of_the_same_cluster_is_remembered() {
        let directory = tempfile::tempdir().unwrap();
        let open = |cluster| {
            StrictFile::open(directory.path().join("cluster.strict"), ClusterId(cluster), NodeId(1))
        };
        let founder = ReplicaId { node: NodeId(2), disk: 3 };
        let buckets = StrictBuckets::default().with(StrictBucket::new(
            "bank",
            GroupId::new(1, Incarnation(9)),
            vec![founder],
        ));
        open(7).note(buckets.clone());
        assert_eq!((open(7).noted(), open(8).noted()), (buckets, StrictBuckets::default()));

        let bytes = std::fs::read(&open(7).path).unwrap();
        assert_eq!(
            data_encoding::HEXLOWER.encode(&bytes),
            "010700000000000000000000000000000002010462616e6b010900000000000000000102000000000000000300000000000000bc869169"
        );
        std::fs::write(open(7).path, &bytes[1..]).unwrap();
        assert!(open(7).noted().is_empty());
    }
}
