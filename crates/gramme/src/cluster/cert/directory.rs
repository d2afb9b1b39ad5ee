//! Finds the directories of a cluster's nodes and operators, and compares their credentials with those that all of them should share.

use super::authority::{CA_CERT, CA_KEY, NODE_CERT, NODE_KEY, read_key};
use super::directories_in;
use super::files::read_text;
use super::info::CertInfo;
use gramme_cli::failure::Failure;
use gramme_cli::new_cluster::CLUSTER_FILE;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// A directory that `gramme cluster init` or `gramme cluster cert issue` wrote.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Directory {
    pub(crate) path: PathBuf,
}

/// The credentials that are the same in all directories of a cluster and of its regions.
pub(crate) struct Shared {
    pub(crate) authorities: Vec<CertInfo>,
    pub(crate) token: Option<String>,
    /// One certificate for each revoked key.
    pub(crate) revoked: Vec<CertInfo>,
}

/// How a directory disagrees with the shared credentials.
pub(super) enum Mismatch {
    AuthorityKey,
    Authorities,
    Token,
    RevokedKey,
    OtherIssuer,
    NodeKey,
    /// `revoked.pem` lacks keys, and should have this text.
    Revocations(String),
}

impl Directory {
    /// Returns those of these directories and of their subdirectories that have credentials.
    pub(crate) fn find(paths: &[PathBuf]) -> Result<Vec<Directory>, Failure> {
        let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
        for path in paths {
            let all = [path.clone()].into_iter().chain(directories_in(path)?).map(|path| Directory { path });
            for directory in all.filter(Directory::has_credentials) {
                if seen.insert(canonical(&directory.path)?) {
                    found.push(directory);
                }
            }
        }
        Ok(found)
    }

    /// Like [`Directory::find`], but fails for a path without any credentials.
    pub(crate) fn find_in_each(paths: &[PathBuf]) -> Result<Vec<Directory>, Failure> {
        for path in paths {
            if Directory::find(std::slice::from_ref(path))?.is_empty() {
                return Err(Failure::failed(format!(
                    "{} contains no keys or certificates: name the directory that `gramme cluster init` wrote",
                    path.display()
                )));
            }
        }
        Directory::find(paths)
    }

    fn has_credentials(&self) -> bool {
        self.is_operator()
            || self.is_node()
            || self.has(CLUSTER_FILE) && (self.has(TOKEN) || self.has(CA_CERT))
    }

    pub(crate) fn is_operator(&self) -> bool {
        self.has(CA_KEY)
    }

    pub(crate) fn is_node(&self) -> bool {
        self.has(NODE_CERT) || self.has(NODE_KEY)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.path.join(name).exists()
    }

    pub(crate) fn token(&self) -> Result<String, Failure> {
        let path = self.path.join(TOKEN);
        match read_text(&path)?.trim() {
            "" => Err(Failure::failed(format!("{} is empty: copy it from a node", path.display()))),
            token => Ok(token.to_owned()),
        }
    }

    pub(crate) fn authorities(&self) -> Result<Vec<CertInfo>, Failure> {
        CertInfo::read_all(&self.path.join(CA_CERT))
    }

    pub(crate) fn revoked(&self) -> Result<Vec<CertInfo>, Failure> {
        CertInfo::read_revoked(&self.path.join(REVOKED))
    }

    /// Returns whether `ca.pem` has exactly these certificates.
    pub(crate) fn trusts_only(&self, authorities: &[CertInfo]) -> bool {
        let as_set = |certs: &[CertInfo]| certs.iter().map(|cert| cert.der.clone()).collect::<BTreeSet<_>>();
        self.authorities().is_ok_and(|own| as_set(&own) == as_set(authorities))
    }

    /// Returns the mismatches, in an order in which they can be corrected one by one. A file that can be copied from elsewhere is a
    /// mismatch if it cannot be read. Any other is an error.
    pub(super) fn mismatches(&self, shared: &Shared) -> Result<Vec<Mismatch>, Failure> {
        let is_other_key = self.is_operator()
            && !read_key(&self.path.join(CA_KEY))?
                .is_none_or(|key| shared.authorities.iter().any(|ca| ca.matches_key(&key)));
        let is_other_token = self.has(TOKEN) && shared.token.is_some() && self.token().ok() != shared.token;
        let mismatches = [
            is_other_key.then_some(Mismatch::AuthorityKey),
            (!self.trusts_only(&shared.authorities)).then_some(Mismatch::Authorities),
            is_other_token.then_some(Mismatch::Token),
            if self.is_node() { self.node_mismatch(shared)? } else { None },
            self.revoked_with(&shared.revoked)?.map(Mismatch::Revocations),
        ];
        Ok(mismatches.into_iter().flatten().collect())
    }

    fn node_mismatch(&self, shared: &Shared) -> Result<Option<Mismatch>, Failure> {
        let chain = CertInfo::read_all(&self.path.join(NODE_CERT))?;
        if chain[0].has_key_of_any(&shared.revoked) {
            return Ok(Some(Mismatch::RevokedKey));
        }
        if !CertInfo::is_issued_by(&chain, &shared.authorities) {
            return Ok(Some(Mismatch::OtherIssuer));
        }
        let key = if self.has(NODE_KEY) { read_key(&self.path.join(NODE_KEY))? } else { None };
        Ok(key.filter(|key| !chain[0].matches_key(key)).map(|_| Mismatch::NodeKey))
    }

    /// Returns the text of `revoked.pem`, with its comments, followed by those of these certificates that it lacks. Returns `None` if it
    /// lacks none.
    pub(super) fn revoked_with(&self, certs: &[CertInfo]) -> Result<Option<String>, Failure> {
        let own = self.revoked()?;
        let missing = CertInfo::to_text(certs.iter().filter(|cert| !cert.has_key_of_any(&own)));
        if missing.is_empty() || !self.has(REVOKED) {
            return Ok(Some(missing).filter(|text| !text.is_empty()));
        }
        Ok(Some(format!("{}\n{missing}", read_text(&self.path.join(REVOKED))?.trim_end())))
    }
}

impl Shared {
    /// Takes the CAs and the token from the operator's directory. A key is revoked if any of the directories says so.
    pub(crate) fn read(operator: &Directory, all: &[Directory]) -> Result<Shared, Failure> {
        let token = operator.has(TOKEN).then(|| operator.token()).transpose()?;
        let mut shared = Shared { authorities: operator.authorities()?, token, revoked: Vec::new() };
        for directory in [operator].into_iter().chain(all) {
            shared.revoke(directory.revoked()?);
        }
        Ok(shared)
    }

    pub(crate) fn revoke(&mut self, certs: Vec<CertInfo>) {
        for cert in certs {
            if !cert.has_key_of_any(&self.revoked) {
                self.revoked.push(cert);
            }
        }
    }
}

pub(crate) fn canonical(path: &Path) -> Result<PathBuf, Failure> {
    path.canonicalize().map_err(|e| Failure::io("cannot find", path, &e))
}

/// The name of the file with the administrator's token.
pub(crate) const TOKEN: &str = "token";
pub(crate) const REVOKED: &str = "revoked.pem";
