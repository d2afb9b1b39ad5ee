//! The directory in `--out`: the credentials that were stolen, and the files with which the operator reaches nodes that still use them.

use crate::cluster::cert::directory::{Directory, REVOKED, TOKEN};
use crate::cluster::cert::files::{read_text, replace, sync_parent};
use crate::cluster::cert::{CertInfo, Secrecy, create_dir, write_new};
use crate::cluster::init::{PROFILE, shell_quote};
use gramme_cli::failure::Failure;
use std::path::{Path, PathBuf};

/// What was stolen.
pub(super) struct Record {
    pub(super) token: String,
    /// The CAs to replace. Empty if only nodes' directories were stolen.
    pub(super) authorities: Vec<CertInfo>,
    /// The certificates to revoke.
    pub(super) nodes: Vec<CertInfo>,
}

impl Record {
    /// Reads the record of an earlier run with these arguments. Returns `None` if the directory is missing or empty.
    pub(super) fn read(out: &Path, arguments: &str) -> Result<Option<Record>, Failure> {
        if !out.exists() || out.read_dir().is_ok() && !gramme_cli::paths::is_occupied(out) {
            return Ok(None);
        }
        let directory = Directory { path: out.to_owned() };
        if !directory.has(ARGUMENTS) {
            return Err(Failure::failed(format!(
                "{} already exists: nothing was changed; choose another --out",
                out.display()
            )));
        }
        let earlier = read_text(&out.join(ARGUMENTS))?;
        if earlier.trim() != arguments {
            return Err(Failure::failed(format!(
                "{} is from `gramme cluster rekey {}`: nothing was changed; repeat those arguments, or choose another --out",
                out.display(),
                earlier.trim()
            )));
        }
        let authorities =
            if directory.has(OLD_CA) { CertInfo::read_all(&out.join(OLD_CA))? } else { Vec::new() };
        Ok(Some(Record { token: directory.token()?, authorities, nodes: directory.revoked()? }))
    }

    /// Creates the directory, atomically and durably. Only its owner has access.
    pub(super) fn create(&self, out: &Path, arguments: &str) -> Result<(), Failure> {
        let out = std::path::absolute(out).map_err(|e| Failure::io("cannot find", out, &e))?;
        let partial = out.with_added_extension("partial");
        create_dir(&partial)?;
        for (name, text) in [
            (ARGUMENTS, format!("{arguments}\n")),
            (TOKEN, format!("{}\n", self.token)),
            (PROFILE, self.profile(&out)),
            (OLD_CA, CertInfo::to_text(&self.authorities)),
            (REVOKED, CertInfo::to_text(&self.nodes)),
        ] {
            // An interrupted run may have left the file. If it cannot be removed, creating it fails.
            let _ = std::fs::remove_file(partial.join(name));
            if !text.is_empty() {
                write_new(&partial.join(name), text.as_bytes(), Secrecy::OwnerOnly)?;
            }
        }
        sync_parent(&partial.join(TOKEN))
            .and_then(|()| std::fs::rename(&partial, &out))
            .and_then(|()| sync_parent(&out))
            .map_err(|e| Failure::io("cannot make", &out, &e))
    }

    /// Writes the file that trusts the old CAs and the new ones, if they are replaced.
    pub(super) fn write_both(&self, out: &Path, new: &[CertInfo]) -> Result<(), Failure> {
        if self.authorities.is_empty() {
            return Ok(());
        }
        replace(
            &out.join(BOTH),
            CertInfo::to_text(self.authorities.iter().chain(new)).as_bytes(),
            Secrecy::Public,
        )
    }

    /// Returns the shell variables that differ from the operator's until the nodes have the new credentials.
    fn profile(&self, out: &Path) -> String {
        let mut text = format!(
            "# Type `. {}` after the operator's {PROFILE}, and `gramme` reaches the nodes that have the old token.\n\
             export GRAMME_TOKEN_FILE={}\n",
            shell_quote(&profile_path(out)),
            shell_quote(&out.join(TOKEN))
        );
        if !self.authorities.is_empty() {
            text += &format!("export GRAMME_CA={}\n", shell_quote(&out.join(BOTH)));
        }
        text
    }
}

pub(super) fn profile_path(out: &Path) -> PathBuf {
    out.join(PROFILE)
}

pub(super) const BOTH: &str = "both.pem";
const OLD_CA: &str = "old-ca.pem";
const ARGUMENTS: &str = "arguments";
