//! The directory that the operator keeps: the CA's key, a copy of the cluster file, the administrator's token, and a shell profile that
//! points `gramme` at the cluster.

use super::list::NodeSpec;
use crate::cluster::cert::directory::{Directory, TOKEN};
use crate::cluster::cert::files::replace;
use crate::cluster::cert::{Authority, CA_CERT, Secrecy, create_dir, write_new};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use gramme_cli::failure::Failure;
use gramme_cli::new_cluster::CLUSTER_FILE;
use gramme_server::cluster_file::ClusterFile;
use std::path::{Path, PathBuf};

pub(super) struct Operator {
    pub(super) authority: Authority,
    pub(super) token: String,
    pub(super) file: ClusterFile,
}

impl Operator {
    /// Creates the directory for a new cluster. Only its owner has access. A new region takes its CA, token and revoked keys from
    /// `origin`, the operator directory of an existing one.
    pub(super) fn create(
        path: &Path,
        file: &ClusterFile,
        nodes: &[NodeSpec],
        origin: Option<&Path>,
    ) -> Result<Operator, Failure> {
        let (authority, token) = match origin.map(Operator::load).transpose()? {
            Some(origin) => (origin.authority, origin.token),
            None => {
                (Authority::generate(&format!("Gramme cluster {}", file.cluster))?, random_token()? + "\n")
            }
        };
        create_dir(path)?;
        authority.save(path)?;
        file.write(&path.join(CLUSTER_FILE)).map_err(|e| Failure::failed(e.to_string()))?;
        write_new(&path.join(TOKEN), token.as_bytes(), Secrecy::OwnerOnly)?;
        write_new(&path.join(PROFILE), profile(path, nodes)?.as_bytes(), Secrecy::Public)?;
        Ok(Operator { authority, token, file: file.clone() })
    }

    /// Reads the directory of an existing cluster.
    pub(super) fn load(path: &Path) -> Result<Operator, Failure> {
        if !path.join(CLUSTER_FILE).exists() {
            return Err(Failure::failed(format!(
                "there is no cluster in {}: set --out to the directory that `gramme cluster init` wrote for a cluster on several machines",
                path.parent().unwrap_or(path).display()
            )));
        }
        let file = ClusterFile::read(&path.join(CLUSTER_FILE)).map_err(|e| Failure::failed(e.to_string()))?;
        let token = Directory { path: path.to_owned() }.token()? + "\n";
        Ok(Operator { authority: Authority::load(path)?, token, file })
    }
}

/// Adds nodes to the profile's node list, so that the profile still works after the original machines have been replaced. Any edits by the
/// operator are preserved.
pub(super) fn add_to_profile(path: &Path, nodes: &[NodeSpec]) -> Result<(), Failure> {
    let file = path.join(PROFILE);
    let text = std::fs::read_to_string(&file).map_err(|e| Failure::io("cannot read", &file, &e))?;
    let text = with_nodes(&text, &nodes.iter().map(NodeSpec::url).collect::<Vec<_>>());
    replace(&file, text.as_bytes(), Secrecy::Public)
}

fn with_nodes(profile: &str, urls: &[String]) -> String {
    let line = |line: &str| match line.strip_prefix(NODES) {
        None => format!("{line}\n"),
        Some(known) => {
            let new = urls.iter().filter(|url| !known.split(',').any(|known| known.trim() == **url));
            let all: Vec<&str> = [known.trim_end()].into_iter().chain(new.map(String::as_str)).collect();
            format!("{NODES}{}\n", all.join(","))
        }
    };
    profile.lines().map(line).collect()
}

/// Returns the shell variables that point `gramme` at the cluster.
fn profile(directory: &Path, nodes: &[NodeSpec]) -> Result<String, Failure> {
    let absolute = std::path::absolute(directory).map_err(|e| Failure::io("cannot find", directory, &e))?;
    let urls: Vec<String> = nodes.iter().map(NodeSpec::url).collect();
    let path = |name: &str| shell_quote(&absolute.join(name));
    Ok(format!(
        "# Type `. {}` in a shell, and `gramme` reaches this cluster.\n\
         {NODES}{}\nexport GRAMME_CA={}\nexport GRAMME_TOKEN_FILE={}\n",
        shell_quote(&absolute.join(PROFILE)),
        urls.join(","),
        path(CA_CERT),
        path(TOKEN),
    ))
}

pub(crate) fn shell_quote(path: &Path) -> String {
    let text = path.display().to_string();
    let is_safe = |c: char| c.is_ascii_alphanumeric() || "/._-+,:@%".contains(c);
    if text.chars().all(is_safe) { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Returns the path of the profile for the cluster in `out`.
pub(super) fn profile_path(out: &Path) -> PathBuf {
    out.join(OPERATOR).join(PROFILE)
}

pub(crate) fn random_token() -> Result<String, Failure> {
    let mut random = [0; 24];
    getrandom::fill(&mut random).map_err(|e| {
        Failure::failed(format!(
            "no token could be generated: the system's random number generator failed ({e})"
        ))
    })?;
    Ok(BASE64_URL_SAFE_NO_PAD.encode(random))
}

/// The name of the operator's directory.
pub(super) const OPERATOR: &str = "operator";
pub(crate) const PROFILE: &str = "client.env";
const NODES: &str = "export GRAMME_NODE=";
