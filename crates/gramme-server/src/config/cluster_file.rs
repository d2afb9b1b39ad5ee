//! The cluster file, `cluster.gramme`, which holds everything that a cluster's nodes must agree on before they start. `gramme cluster init`
//! (or `gramme dev`) writes it once, an operator copies it to every node, and each node reads it at every start.
//! `docs/format/cluster-file.md` describes its format.
//!
//! It also holds the secret with which nodes sign contexts and authenticate each other, so only its owner may read it. A server never
//! changes the file, but reloads the secrets when `gramme cluster secret` has changed them.

use gramme_core::codec::{BadBytes, Reader, Writer, checksum32};
use gramme_core::context::Secret;
use gramme_core::secrets::Secrets;
use gramme_core::{ClusterId, Layout};
use gramme_files::Secrecy;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

#[derive(Clone, PartialEq, Eq)]
pub struct ClusterFile {
    pub cluster: ClusterId,
    /// The secrets that only the nodes of the cluster know.
    pub secrets: Secrets,
    /// The first layout: the members, and the partitions that each stores.
    pub layout: Layout,
}

impl fmt::Debug for ClusterFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterFile({}, layout {})", self.cluster, self.layout.hash())
    }
}

/// Why a cluster file could not be used. Nothing was changed.
#[derive(Debug)]
pub enum ClusterFileError {
    /// There is no file.
    Missing(PathBuf),
    /// The file already exists. If it were replaced, nodes with the old file would refuse those with the new one.
    Exists(PathBuf),
    Garbled(PathBuf, BadBytes),
    /// A newer release wrote the file.
    Newer(PathBuf, u8),
    /// The operating system refused to read or write the file.
    Io(PathBuf, io::Error),
}

impl fmt::Display for ClusterFileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClusterFileError::Missing(path) => write!(
                f,
                "there is no cluster file at {}: create one with `gramme cluster init`, copy it from another node of the cluster, or set cluster.file to its path",
                path.display()
            ),
            ClusterFileError::Exists(path) => write!(
                f,
                "{} already exists: a cluster is created only once, so remove the file yourself if you want a new cluster",
                path.display()
            ),
            ClusterFileError::Garbled(path, cause) => write!(
                f,
                "the cluster file {} is corrupt ({cause}): copy it again from another node of the cluster",
                path.display()
            ),
            ClusterFileError::Newer(path, version) => write!(
                f,
                "the cluster file {} has format version {version}, and this release supports {ROTATED_VERSION}: start the newer release",
                path.display()
            ),
            ClusterFileError::Io(path, e) => {
                write!(f, "the cluster file {} cannot be used: {e}", path.display())
            }
        }
    }
}

impl std::error::Error for ClusterFileError {}

impl ClusterFile {
    /// Makes a new cluster with this layout, a new id and a new secret.
    pub fn create(layout: Layout) -> Result<ClusterFile, io::Error> {
        let cluster = ClusterId(u128::from_be_bytes(random_secret()?));
        Ok(ClusterFile { cluster, secrets: Secrets::from(&random_secret()?), layout })
    }

    pub fn read(path: &Path) -> Result<ClusterFile, ClusterFileError> {
        ClusterFile::parse(path, &read_bytes(path)?)
    }

    /// Decodes the bytes of the file at `path`.
    pub(crate) fn parse(path: &Path, bytes: &[u8]) -> Result<ClusterFile, ClusterFileError> {
        ClusterFile::decode(bytes).map_err(|cause| match cause {
            BadBytes::Version(version) => ClusterFileError::Newer(path.to_owned(), version),
            cause => ClusterFileError::Garbled(path.to_owned(), cause),
        })
    }

    /// Writes the file, which must not exist yet. Only its owner can read it. It is durable when this returns.
    pub fn write(&self, path: &Path) -> Result<(), ClusterFileError> {
        gramme_files::write_new(path, &self.encode(), Secrecy::OwnerOnly).map_err(|e| match e.kind() {
            io::ErrorKind::AlreadyExists => ClusterFileError::Exists(path.to_owned()),
            _ => ClusterFileError::Io(path.to_owned(), e),
        })
    }

    /// Replaces the file atomically and durably.
    pub fn replace(&self, path: &Path) -> Result<(), ClusterFileError> {
        gramme_files::replace(path, &self.encode(), Secrecy::OwnerOnly)
            .map_err(|e| ClusterFileError::Io(path.to_owned(), e))
    }

    /// Returns the bytes of the file. Until the first rotation, they are in the format that all releases read.
    pub fn encode(&self) -> Vec<u8> {
        let Secrets { current, next, previous } = &self.secrets;
        let is_rotated = next.is_some() || previous.is_some();
        let mut w = Writer::new();
        w.raw(MAGIC);
        w.u8(if is_rotated { ROTATED_VERSION } else { FIRST_VERSION });
        w.u128(self.cluster.0);
        w.raw(current);
        w.slice(&self.layout.encode());
        if is_rotated {
            [next, previous].iter().for_each(|secret| w.slice(secret.as_ref().map_or(&[], |secret| secret)));
        }
        let sum = checksum32(w.as_slice());
        w.u32(sum);
        w.into_vec()
    }

    /// Decodes the output of [`ClusterFile::encode`].
    pub fn decode(bytes: &[u8]) -> Result<ClusterFile, BadBytes> {
        let body_len = bytes.len().checked_sub(4).ok_or(BadBytes::Malformed)?;
        let (body, sum) = bytes.split_at(body_len);
        let mut r = Reader::new(body);
        if r.raw(MAGIC.len())? != MAGIC {
            return Err(BadBytes::Malformed);
        }
        if checksum32(body).to_le_bytes() != *sum {
            return Err(BadBytes::Checksum);
        }
        let is_rotated = match r.u8()? {
            FIRST_VERSION => false,
            ROTATED_VERSION => true,
            newer => return Err(BadBytes::Version(newer)),
        };
        let cluster = ClusterId(r.u128()?);
        let current = r.raw(16)?.try_into().map_err(|_| BadBytes::Malformed)?;
        let layout = Layout::decode(r.slice()?)?;
        let mut optional = || match if is_rotated { r.slice()? } else { &[] } {
            [] => Ok(None),
            secret => secret.try_into().map(Some).map_err(|_| BadBytes::Malformed),
        };
        let secrets = Secrets { current, next: optional()?, previous: optional()? };
        r.end()?;
        Ok(ClusterFile { cluster, secrets, layout })
    }
}

pub(crate) fn read_bytes(path: &Path) -> Result<Vec<u8>, ClusterFileError> {
    std::fs::read(path).map_err(|e| match e.kind() {
        io::ErrorKind::NotFound => ClusterFileError::Missing(path.to_owned()),
        _ => ClusterFileError::Io(path.to_owned(), e),
    })
}

pub fn random_secret() -> io::Result<Secret> {
    let mut secret = Secret::default();
    getrandom::fill(&mut secret).map_err(|e| io::Error::other(e.to_string()))?;
    Ok(secret)
}

/// Returns the name under which a secret appears in logs and in the status. It does not reveal the secret.
pub fn secret_id(secret: &Secret) -> String {
    let hash = ring::digest::digest(&ring::digest::SHA256, &[b"gramme secret id 1", &secret[..]].concat());
    data_encoding::HEXLOWER.encode(&hash.as_ref()[..4])
}

const MAGIC: &[u8; 8] = b"GRAMCLUS";
const FIRST_VERSION: u8 = 1;
/// The version that also has the next and the previous secret.
const ROTATED_VERSION: u8 = 2;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::damaged;
    use gramme_core::{Member, NodeId};
    use gramme_damage::Samples;
    use std::os::unix::fs::PermissionsExt;

    fn sample() -> ClusterFile {
        let member = |i: u64| Member {
            id: NodeId(0xa0 + i),
            name: format!("n{i}"),
            address: format!("10.0.0.{i}:7402"),
            http: format!("10.0.0.{i}:7400"),
            zone: "east".into(),
            weight: 1,
        };
        let layout = Layout::first((0..3).map(member).collect(), 3, 4).unwrap();
        ClusterFile { cluster: ClusterId(0x0123_4567_89ab_cdef), secrets: b"sixteen secrets!".into(), layout }
    }

    /// Returns the sample during its second rotation.
    fn rotated() -> ClusterFile {
        let secrets = sample().secrets.begin_rotation(*b"the second one..").finish_rotation();
        ClusterFile { secrets: secrets.begin_rotation(*b"and a third one."), ..sample() }
    }

    #[test]
    fn the_golden_file_of_each_version_is_read_and_written() {
        for (version, file) in [(1, sample()), (2, rotated())] {
            let path = format!("{}/tests/golden/cluster-{version}.gramme", env!("CARGO_MANIFEST_DIR"));
            if std::env::var_os("GRAMME_WRITE_GOLDEN").is_some() {
                std::fs::write(&path, file.encode()).unwrap();
            }
            let golden = std::fs::read(path).unwrap();
            assert_eq!(file.encode(), golden);
            assert_eq!(ClusterFile::decode(&golden), Ok(file));
        }
    }

    #[test]
    fn a_replaced_file_keeps_its_mode_even_after_an_interrupted_attempt() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cluster.gramme");
        sample().write(&path).unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o640)).unwrap();
        std::fs::write(path.with_added_extension("new"), "half").unwrap();
        rotated().replace(&path).unwrap();
        assert_eq!(ClusterFile::read(&path).unwrap(), rotated());
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o640);
        assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 1);
    }

    #[test]
    fn a_written_file_reads_back_and_is_its_owners_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cluster.gramme");
        let made = ClusterFile::create(sample().layout).unwrap();
        made.write(&path).unwrap();
        assert_eq!(ClusterFile::read(&path).unwrap(), made);
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let again = ClusterFile::create(sample().layout).unwrap().write(&path).unwrap_err();
        assert!(matches!(again, ClusterFileError::Exists(_)), "{again}");
        assert_eq!(ClusterFile::read(&path).unwrap(), made, "the first cluster is untouched");
    }

    #[test]
    fn two_clusters_never_share_an_id_or_a_secret() {
        let (a, b) =
            (ClusterFile::create(sample().layout).unwrap(), ClusterFile::create(sample().layout).unwrap());
        assert!(a.cluster != b.cluster && a.secrets != b.secrets);
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_noticed() {
        let bytes = sample().encode();
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(ClusterFile::decode(&bad).is_err(), "bit {bit}");
        }
        for len in 0..bytes.len() {
            assert!(ClusterFile::decode(&bytes[..len]).is_err(), "cut at {len}");
        }
    }

    #[test]
    fn a_damaged_file_with_true_checksums_is_refused_or_another_cluster() {
        // The embedded layout has its own checksum.
        let reseal = |bytes: &mut [u8]| {
            const LAYOUT_AT: usize = 8 + 1 + 16 + 16;
            let mut r = Reader::new(bytes.get(LAYOUT_AT..).unwrap_or_default());
            if let Ok(len) = r.count(usize::MAX) {
                let from = LAYOUT_AT + r.position();
                if let Some(layout) = bytes.get_mut(from..from.saturating_add(len)) {
                    let mut resealed = layout.to_vec();
                    damaged::reseal(&mut resealed);
                    layout.copy_from_slice(&resealed);
                }
            }
            damaged::reseal(bytes);
        };
        Samples { reseal, ..damaged::samples(&[sample().encode(), rotated().encode()], &[]) }.damage(
            |input| {
                let Ok(read) = ClusterFile::decode(input) else { return false };
                assert_eq!(ClusterFile::decode(&read.encode()), Ok(read));
                true
            },
        );
    }

    #[test]
    fn each_way_to_fail_says_what_to_do() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cluster.gramme");
        let missing = ClusterFile::read(&path).unwrap_err().to_string();
        assert!(missing.contains("gramme cluster init"), "{missing}");

        std::fs::write(&path, b"hello").unwrap();
        let garbled = ClusterFile::read(&path).unwrap_err().to_string();
        assert!(garbled.contains("corrupt") && garbled.contains("copy it again"), "{garbled}");

        let mut newer = sample().encode();
        newer[8] = 9;
        let body = newer.len() - 4;
        let sum = checksum32(&newer[..body]);
        newer[body..].copy_from_slice(&sum.to_le_bytes());
        std::fs::write(&path, newer).unwrap();
        let newer = ClusterFile::read(&path).unwrap_err().to_string();
        assert!(newer.contains("format version 9"), "{newer}");
    }
}
