//! Makes the directories of a cluster and of its regions agree, for `gramme cluster cert sync` and `gramme cluster rekey`.
//!
//! Invariant: a directory disagrees until its last file is written, so running the command again completes an interrupted one.

use super::authority::{Authority, CA_CERT, CA_KEY, NODE_CERT, NODE_DAYS, NODE_KEY};
use super::directory::{Directory, Mismatch, REVOKED, Shared, TOKEN};
use super::files::{Secrecy, replace};
use super::info::CertInfo;
use crate::cluster::secret::files::Files;
use clap::Args;
use gramme_cli::failure::Failure;
use gramme_cli::new_cluster::CLUSTER_FILE;
use gramme_cli::output::{print_json, print_text};
use serde_json::json;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};

#[derive(Args)]
#[command(
    after_help = "Example:\n  gramme cluster cert sync --ca shop/operator shop shop-eu\n\nEvery directory gets the operator's CA and token, and all revoked certificates. A node gets a new key if its own is revoked, or if its certificate is from another CA."
)]
pub(super) struct SyncCommand {
    /// The operator's directory that has the current CA and token
    #[arg(long, value_name = "DIR", value_parser = gramme_cli::paths::whole())]
    ca: PathBuf,
    /// The directories that `gramme cluster init` wrote for the cluster and for its regions
    #[arg(value_name = "DIR", required = true)]
    paths: Vec<PathBuf>,
}

impl SyncCommand {
    pub(super) fn run(self, as_json: bool) -> Result<(), Failure> {
        let _lock = lock(&self.ca)?;
        let authority = Authority::load(&self.ca)?;
        let directories = Directory::find_in_each(&[vec![self.ca.clone()], self.paths].concat())?;
        cluster_files(&directories)?;
        let shared = Shared::read(&Directory { path: self.ca }, &directories)?;
        let changed = Changes::plan(&directories, &shared, &authority)?.apply()?;
        if as_json {
            return print_json(&json!({ "changed": changed }));
        }
        if changed.is_empty() {
            return print_text("All directories agree, so nothing was changed.");
        }
        print_text(&format!(
            "These files were changed:\n  {}\n\nCopy them to the nodes that lack them. A new token needs a restart.",
            changed.join("\n  ")
        ))
    }
}

/// The files to replace, in order.
pub(crate) struct Changes(Vec<(PathBuf, String, Secrecy)>);

impl Changes {
    /// Reads everything and writes nothing, so that an invalid file stops the command before it has changed any.
    pub(crate) fn plan(
        directories: &[Directory],
        shared: &Shared,
        authority: &Authority,
    ) -> Result<Changes, Failure> {
        let mut changes = Vec::new();
        for directory in directories {
            let mut change = |name, text, secrecy| changes.push((directory.path.join(name), text, secrecy));
            for mismatch in directory.mismatches(shared)? {
                match mismatch {
                    Mismatch::AuthorityKey => change(CA_KEY, authority.key_text(), Secrecy::OwnerOnly),
                    Mismatch::Authorities => {
                        change(CA_CERT, CertInfo::to_text(&shared.authorities), Secrecy::Public);
                    }
                    Mismatch::Token => {
                        let token = shared.token.as_ref().expect("a token differs only if there is one");
                        change(TOKEN, format!("{token}\n"), Secrecy::OwnerOnly);
                    }
                    Mismatch::RevokedKey | Mismatch::OtherIssuer | Mismatch::NodeKey => {
                        let hosts = CertInfo::read(&directory.path.join(NODE_CERT))?.hosts;
                        let (key, cert) = authority.new_key(hosts, NODE_DAYS)?;
                        change(NODE_KEY, key, Secrecy::OwnerOnly);
                        change(NODE_CERT, cert, Secrecy::Public);
                    }
                    Mismatch::Revocations(text) => change(REVOKED, text, Secrecy::Public),
                }
            }
        }
        Ok(Changes(changes))
    }

    /// Writes the files, and returns their paths.
    pub(crate) fn apply(self) -> Result<Vec<String>, Failure> {
        for (path, text, secrecy) in &self.0 {
            replace(path, text.as_bytes(), *secrecy).map_err(|failure| {
                Failure::failed(format!("{}: correct that, and run this command again", failure.message()))
            })?;
        }
        Ok(self.0.iter().map(|(path, ..)| path.display().to_string()).collect())
    }
}

/// Reads the cluster files in these directories. Fails if they belong to unrelated clusters, which must not get each other's credentials.
pub(crate) fn cluster_files(directories: &[Directory]) -> Result<Option<Files>, Failure> {
    let with_file = directories.iter().filter(|directory| directory.has(CLUSTER_FILE));
    let paths: Vec<PathBuf> = with_file.map(|directory| directory.path.join(CLUSTER_FILE)).collect();
    (!paths.is_empty()).then(|| Files::find(&paths)).transpose()
}

/// Keeps other commands from changing the operator's directory until the returned file is dropped.
pub(crate) fn lock(operator: &Path) -> Result<File, Failure> {
    let directory = File::open(operator).map_err(|e| Failure::io("cannot read", operator, &e))?;
    match directory.try_lock() {
        Err(TryLockError::WouldBlock) => Err(Failure::failed(format!(
            "another command is changing {}: wait until it has finished",
            operator.display()
        ))),
        // Some network file systems cannot lock a directory.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(directory),
    }
}
