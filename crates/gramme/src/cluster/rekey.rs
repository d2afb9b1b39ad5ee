//! `gramme cluster rekey`: after a theft, replaces the stolen token, keys and CA in all directories of a cluster and of its regions.
//!
//! It first saves a [`Record`] of what was stolen, and then replaces whatever still matches that record. So a second run completes an
//! interrupted one, and never replaces credentials that the operator has begun to deploy.

mod record;

use super::cert::directory::{Directory, Shared, canonical};
use super::cert::sync::{Changes, cluster_files, lock};
use super::cert::{Authority, CA_CERT, CA_KEY, CertInfo, NODE_CERT};
use super::init::{random_token, shell_quote};
use super::secret::survey::Survey;
use clap::Args;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::{Nodes, runtime};
use gramme_cli::output::{counted, print_json, print_text};
use record::{BOTH, Record};
use serde_json::json;
use std::path::PathBuf;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme cluster rekey shop --stolen shop/n3 --out theft\n  gramme cluster rekey shop shop-eu --stolen shop/operator --out theft\n\nIt changes only files, and can be repeated with the same arguments. docs/three-machines.md has the steps that bring the files to the nodes, and rotate the cluster secret."
)]
pub(super) struct Rekey {
    /// The directories that `gramme cluster init` wrote for the cluster and for all its regions
    #[arg(value_name = "DIR", required = true)]
    paths: Vec<PathBuf>,
    /// The directory that was stolen: a node's, whose key is revoked, or the operator's, whose CA is replaced; may be repeated
    #[arg(long, value_name = "DIR", required = true)]
    stolen: Vec<PathBuf>,
    /// A new directory for the old token and CA, which you need until all nodes have the new ones
    #[arg(long, value_name = "DIR", value_parser = gramme_cli::paths::whole())]
    out: PathBuf,
    /// Do not ask the nodes whether there are more regions, for example because they are stopped
    #[arg(long)]
    force: bool,
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Rekey {
    pub(super) fn run(self) -> Result<(), Failure> {
        let mut directories = Directory::find_in_each(&self.paths)?;
        // The operator's directory is written first, because a second run takes the new credentials from there.
        directories.sort_by_key(|directory| !directory.is_operator());
        let operator = Some(&directories[0]).filter(|first| first.is_operator()).ok_or_else(|| {
            Failure::failed(format!(
                "none of these directories has a {CA_KEY}: name all of the directory that `gramme cluster init` wrote"
            ))
        })?;
        let _lock = lock(&operator.path)?;
        let files = cluster_files(&directories)?;
        let stolen = self.stolen_among(&directories)?;
        let replaces_ca = stolen.iter().any(|directory| directory.is_operator());
        if !replaces_ca {
            check_same_authorities(operator, &directories)?;
        }

        let arguments = self.arguments()?;
        let earlier = Record::read(&self.out, &arguments)?;
        let is_repeat = earlier.is_some();
        let record = match earlier {
            Some(record) => record,
            None => {
                if let Some(files) = files.filter(|_| !self.force) {
                    runtime()?.block_on(Survey::new(&self.nodes, &files)?.check_cluster(&files))?;
                }
                record_theft(operator, &stolen, replaces_ca)?
            }
        };
        let (shared, authority) = replacements(operator, &directories, &record)?;
        let changes = Changes::plan(&directories, &shared, &authority)?;
        if !is_repeat {
            record.create(&self.out, &arguments)?;
        }
        let changed = changes.apply()?;
        record.write_both(&self.out, &shared.authorities)?;
        self.report(&changed, replaces_ca, is_repeat)
    }

    /// Returns the directories that `--stolen` names or contains.
    fn stolen_among<'d>(&self, directories: &'d [Directory]) -> Result<Vec<&'d Directory>, Failure> {
        let paths = directories.iter().map(|directory| canonical(&directory.path));
        let paths = paths.collect::<Result<Vec<_>, _>>()?;
        let mut stolen = Vec::new();
        for given in &self.stolen {
            let (parent, count) = (canonical(given)?, stolen.len());
            let inside = directories.iter().zip(&paths).filter(|(_, path)| path.starts_with(&parent));
            stolen.extend(inside.map(|(directory, _)| directory));
            if stolen.len() == count {
                return Err(Failure::usage(format!(
                    "--stolen {} is not a node's or the operator's directory in {}: name one such as {}",
                    given.display(),
                    self.paths[0].display(),
                    directories[directories.len() - 1].path.display()
                )));
            }
        }
        Ok(stolen)
    }

    /// Returns the arguments that a second run must repeat, with absolute paths.
    fn arguments(&self) -> Result<String, Failure> {
        let paths = self.paths.iter().map(|path| ("", path));
        let all = paths.chain(self.stolen.iter().map(|path| ("--stolen ", path)));
        let words = all.map(|(flag, path)| Ok(format!("{flag}{}", shell_quote(&canonical(path)?))));
        Ok(words.collect::<Result<Vec<_>, Failure>>()?.join(" "))
    }

    fn report(&self, changed: &[String], replaces_ca: bool, is_repeat: bool) -> Result<(), Failure> {
        if self.json {
            return print_json(&json!({ "changed": changed, "new_ca": replaces_ca, "repeated": is_repeat }));
        }
        let (out, files) = (shell_quote(&self.out), counted(changed.len() as u64, "file", "files"));
        let summary = match (is_repeat, replaces_ca) {
            (true, _) => format!(
                "Repeated the run that {out} records, and changed {files}. If this is another theft, name a new --out."
            ),
            (false, true) => {
                format!("Changed {files}: there is a new CA, a new token, and a new key for every node.")
            }
            (false, false) => {
                format!("Changed {files}: the stolen key is revoked and replaced, and there is a new token.")
            }
        };
        let steps = if replaces_ca {
            format!(
                "  - copy {out}/{BOTH} to every node as {CA_CERT}, and give it to your applications\n  \
                 - copy each node's node.key and node.pem\n  - copy each node's {CA_CERT}"
            )
        } else {
            "  - copy the new node.key and node.pem, if the machine is still yours\n  - copy each node's revoked.pem"
                .to_owned()
        };
        print_text(&format!(
            "{summary}\n\nThe nodes admit the thief until you have done all of this, in order (docs/three-machines.md):\n\n  \
             - keep reaching them with the old token: . {profile}\n{steps}\n  \
             - rotate the cluster secret: gramme cluster secret begin\n  \
             - copy each node's token, and restart one node at a time\n  - rm -r {out}",
            profile = shell_quote(&record::profile_path(&self.out)),
        ))
    }
}

/// Fails if it is unclear which CA is to issue the new certificates.
fn check_same_authorities(operator: &Directory, all: &[Directory]) -> Result<(), Failure> {
    let authorities = operator.authorities()?;
    match all.iter().find(|other| other.is_operator() && !other.trusts_only(&authorities)) {
        None => Ok(()),
        Some(other) => Err(Failure::failed(format!(
            "{} and {} have different CAs: nothing was changed; run `gramme cluster cert sync` with the current one",
            operator.path.display(),
            other.path.display()
        ))),
    }
}

fn record_theft(operator: &Directory, stolen: &[&Directory], replaces_ca: bool) -> Result<Record, Failure> {
    let mut record = Record { token: operator.token()?, authorities: Vec::new(), nodes: Vec::new() };
    if replaces_ca {
        record.authorities = operator.authorities()?;
    } else {
        for node in stolen {
            record.nodes.push(CertInfo::read(&node.path.join(NODE_CERT))?);
        }
    }
    Ok(record)
}

/// Returns the credentials that all directories are to have: the operator's, with new ones in the place of those that were stolen.
fn replacements(
    operator: &Directory,
    all: &[Directory],
    stolen: &Record,
) -> Result<(Shared, Authority), Failure> {
    let mut shared = Shared::read(operator, all)?;
    shared.revoke(stolen.nodes.clone());
    if shared.token.as_ref().is_none_or(|token| *token == stolen.token) {
        shared.token = Some(random_token()?);
    }
    if !shared.authorities.iter().any(|ca| ca.has_key_of_any(&stolen.authorities)) {
        return Ok((shared, Authority::load(&operator.path)?));
    }
    let authority = Authority::replacing(&shared.authorities[0])?;
    shared.authorities = authority.trusted().to_vec();
    Ok((shared, authority))
}
