//! `gramme cluster cert`: issues, renews and lists node certificates, and keeps the directories of a cluster in agreement. It only works on
//! files, and needs no running cluster.

mod authority;
pub(super) mod directory;
pub(crate) mod files;
mod info;
mod list;
pub(super) mod sync;

pub(crate) use authority::{Authority, CA_CERT, CA_KEY, NODE_CERT, NODE_DAYS, NODE_KEY, generate_key};
pub(crate) use files::{Secrecy, create_dir, write_new};
pub(crate) use info::CertInfo;

use clap::{Args, Subcommand};
use gramme_cli::failure::Failure;
use gramme_cli::output::{print_text, remark};
use list::{List, Report};
use std::path::{Path, PathBuf};
use sync::SyncCommand;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme cluster cert list shop\n  gramme cluster cert renew --ca shop/operator\n  gramme cluster cert issue --ca shop/operator --host 10.0.0.4 --out n4\n\nA node reads new files without a restart."
)]
pub(super) struct Cert {
    #[command(subcommand)]
    action: Action,
    /// Print as JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum Action {
    /// Create a key and a certificate for a node
    Issue(Issue),
    /// Replace certificates with new ones for the same hosts and keys
    Renew(Renew),
    /// Show each certificate's hosts and expiry date, the revoked ones, and files that disagree
    List(List),
    /// Give all directories the operator's CA and token, and all revoked certificates
    Sync(SyncCommand),
}

#[derive(Args)]
#[command(
    after_help = "Example:\n  gramme cluster cert issue --ca shop/operator --host 10.0.0.4 \\\n    --host db4.example --out n4\n\nIt writes node.key, node.pem and ca.pem, and revoked.pem if the CA has one. They are valid for localhost and 127.0.0.1 too."
)]
struct Issue {
    /// The directory with ca.pem and ca.key
    #[arg(long, value_name = "DIR", value_parser = gramme_cli::paths::whole())]
    ca: PathBuf,
    /// A name or IP address by which other nodes or clients reach the node; may be repeated
    #[arg(long, value_name = "HOST", required = true)]
    host: Vec<String>,
    /// Where to write the files
    #[arg(long, value_name = "DIR", value_parser = gramme_cli::paths::whole())]
    out: PathBuf,
    /// How many days the certificate is valid
    #[arg(long, default_value_t = NODE_DAYS, value_parser = clap::value_parser!(u32).range(1..=36500))]
    days: u32,
}

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme cluster cert renew --ca shop/operator            all nodes in shop\n  gramme cluster cert renew --ca shop/operator shop/n1    one\n  gramme cluster cert renew --ca shop/operator --host db.example\n                                                          all, adding a name\n\nOnly node.pem changes: copy it to the node, which reads it without a restart."
)]
struct Renew {
    /// The directory with ca.pem and ca.key
    #[arg(long, value_name = "DIR", value_parser = gramme_cli::paths::whole())]
    ca: PathBuf,
    /// Directories with a node.pem [default: all next to the --ca directory]
    #[arg(value_name = "DIR")]
    nodes: Vec<PathBuf>,
    /// An additional name or IP address by which clients reach these nodes, such as a load balancer's; may be repeated
    #[arg(long, value_name = "HOST")]
    host: Vec<String>,
    /// How many days the certificates are valid
    #[arg(long, default_value_t = NODE_DAYS, value_parser = clap::value_parser!(u32).range(1..=36500))]
    days: u32,
}

impl Cert {
    pub(super) fn run(self) -> Result<(), Failure> {
        match self.action {
            Action::Issue(issue) => issue.run(self.json),
            Action::Renew(renew) => renew.run(self.json),
            Action::List(list) => list.run(self.json),
            Action::Sync(sync) => sync.run(self.json),
        }
    }
}

impl Issue {
    fn run(self, json: bool) -> Result<(), Failure> {
        check_hosts(&self.host)?;
        let authority = Authority::load(&self.ca)?;
        create_dir(&self.out)?;
        authority.issue(&self.out, &self.host, self.days)?;
        Report::read(&[self.out.join(NODE_CERT)])?.print(json)
    }
}

impl Renew {
    fn run(self, json: bool) -> Result<(), Failure> {
        check_hosts(&self.host)?;
        let authority = Authority::load(&self.ca)?;
        let directories = if self.nodes.is_empty() { node_directories(&self.ca)? } else { self.nodes };
        let certs: Vec<PathBuf> = directories.iter().map(|directory| directory.join(NODE_CERT)).collect();
        let old = certs.iter().map(|path| CertInfo::read(path)).collect::<Result<Vec<_>, _>>()?;
        for (path, old) in certs.iter().zip(&old) {
            let key = old.public_key().ok_or_else(|| {
                Failure::failed(format!(
                    "{} was not issued by gramme: have it renewed by the program that issued it",
                    path.display()
                ))
            })?;
            let new = authority.sign(&key, merge_hosts(&old.hosts, &self.host), self.days)?;
            if !CertInfo::is_issued_by(std::slice::from_ref(old), authority.trusted()) {
                remark(&format!(
                    "warning  {} was from another CA: if its key was stolen with that CA, run `gramme cluster rekey`",
                    path.display()
                ));
            }
            files::replace(path, new.as_bytes(), Secrecy::Public)?;
        }
        Report::read(&certs)?.print(json)?;
        if json {
            return Ok(());
        }
        print_text("\nCopy each to its node, which reads it without a restart:\n")?;
        for (path, old) in certs.iter().zip(&old) {
            let host = old.hosts.first().map_or("HOST", String::as_str);
            print_text(&format!("  scp {} root@{}:/etc/gramme/", path.display(), for_scp(host)))?;
        }
        Ok(())
    }
}

/// Returns the hosts that all node certificates share, such as a load balancer's name. Omits the hosts in `own`, which belong to individual
/// nodes.
pub(crate) fn shared_hosts(ca: &Path, own: &[&str]) -> Vec<String> {
    // Ignores errors: without the other nodes' files there is nothing to share.
    let nodes = node_directories(ca).unwrap_or_default();
    let mut certs = nodes.iter().filter_map(|node| CertInfo::read(&node.join(NODE_CERT)).ok());
    let mut shared = certs.next().map(|cert| cert.hosts).unwrap_or_default();
    certs.for_each(|cert| shared.retain(|host| cert.hosts.contains(host)));
    shared.retain(|host| !own.iter().any(|own| normalize_host(own) == normalize_host(host)));
    shared
}

/// Returns the union of both lists, in order.
pub(crate) fn merge_hosts(hosts: &[String], more: &[String]) -> Vec<String> {
    let mut all = hosts.to_vec();
    for host in more {
        if !all.contains(host) {
            all.push(host.clone());
        }
    }
    all
}

/// Rejects a `--host` that is not valid in a certificate.
pub(crate) fn check_hosts(hosts: &[String]) -> Result<(), Failure> {
    match hosts.iter().find(|host| !is_host(host)) {
        None => Ok(()),
        Some(bad) => Err(Failure::usage(format!(
            "--host {bad:?} is not a host: write an IP address or a name, without a port"
        ))),
    }
}

/// Returns the sibling directories of the CA's directory that contain a node certificate.
fn node_directories(ca: &Path) -> Result<Vec<PathBuf>, Failure> {
    let canonical = ca.canonicalize().map_err(|e| Failure::io("cannot find", ca, &e))?;
    // Prefer the path as given: it is shorter, and easier to reuse in a command.
    let given = ca.parent().filter(|_| ca.file_name().is_some());
    let parent = match given {
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None => canonical.parent().unwrap_or(&canonical),
    };
    let mut nodes = directories_in(parent)?;
    nodes.retain(|directory| directory.join(NODE_CERT).exists());
    if nodes.is_empty() {
        return Err(Failure::failed(format!(
            "no directory in {} contains a {NODE_CERT}: name the directories of the nodes",
            parent.display()
        )));
    }
    Ok(nodes)
}

fn directories_in(directory: &Path) -> Result<Vec<PathBuf>, Failure> {
    let entries = std::fs::read_dir(directory).map_err(|e| Failure::io("cannot read", directory, &e))?;
    let mut directories: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    directories.retain(|path| path.is_dir());
    directories.sort();
    Ok(directories)
}

/// Returns whether this is an IP address or could be a host name.
pub(crate) fn is_host(host: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let name = normalize_host(host);
    let is_label = |label: &str| (1..=63).contains(&label.len()) && label.chars().all(is_allowed);
    host.parse::<std::net::IpAddr>().is_ok() || name.len() <= 253 && name.split('.').all(is_label)
}

/// Returns a host as it appears in certificates: in lower case, and without the trailing dot of a fully qualified name.
pub(crate) fn normalize_host(host: &str) -> String {
    match host.parse::<std::net::IpAddr>() {
        Ok(ip) => ip.to_string(),
        Err(_) => host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase(),
    }
}

/// Formats a host for `scp` and URLs, which need IPv6 addresses in brackets.
pub(crate) fn for_scp(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}
