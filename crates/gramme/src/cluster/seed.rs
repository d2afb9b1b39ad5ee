//! `gramme cluster seed`: writes the one directory that all nodes of a self-forming cluster share, such as the pods of the Helm chart.

use super::cert::files::replace;
use super::cert::{Authority, CA_CERT, NODE_CERT, NODE_DAYS, NODE_KEY, Secrecy, check_hosts, create_dir};
use super::init::random_token;
use clap::Args;
use gramme_cli::failure::Failure;
use gramme_cli::new_cluster::CLUSTER_FILE;
use gramme_cli::output::{print_json, print_text};
use gramme_server::cluster_file::ClusterFile;
use gramme_server::seed_file::{Founder, SeedFile};
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme cluster seed n1 n2 n3 --out secret\n  gramme cluster seed db-0 db-1 db-2 --domain db-peers.shop.svc --out secret\n  gramme cluster seed --adopt shop --domain db-peers.shop.svc --out secret\n\nIt writes a seed, a token and one certificate for all nodes, and changes nothing if they are there. See docs/kubernetes.md."
)]
pub(super) struct Seed {
    /// The names of the founders, which use ports 7400 to 7402
    #[arg(value_name = "NAME", required_unless_present_any = ["adopt", "cluster_file"], conflicts_with = "adopt")]
    founders: Vec<String>,
    /// Every node's host is its name, a dot, and this [default: its name alone]
    #[arg(long)]
    domain: Option<String>,
    /// Another name or IP address for the certificate, such as a load balancer's; may be repeated
    #[arg(long, value_name = "NAME")]
    host: Vec<String>,
    /// The replication factor
    #[arg(long, default_value_t = 3, conflicts_with = "adopt")]
    n: usize,
    /// How many partitions the ring has, a power of two; cannot be changed later
    #[arg(long, value_name = "Q", default_value_t = 1024, conflicts_with = "adopt")]
    partitions: usize,
    /// Take the cluster file, the token and the CA from this directory of `gramme cluster init`
    #[arg(long, value_name = "DIR", value_parser = gramme_cli::paths::whole())]
    adopt: Option<PathBuf>,
    /// Also write the cluster file that follows from the seed, so that its secret can be rotated
    #[arg(long, conflicts_with = "adopt")]
    cluster_file: bool,
    /// The directory to write
    #[arg(long, value_name = "DIR", value_parser = gramme_cli::paths::whole())]
    out: PathBuf,
    /// Print the cluster's id as JSON
    #[arg(long)]
    json: bool,
}

impl Seed {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (seed_file, cluster_file) = (self.out.join(SEED_FILE), self.out.join(CLUSTER_FILE));
        let is_new = !seed_file.exists() && !cluster_file.exists();
        if is_new {
            self.create()?;
        }
        let (cluster, beside) = crate::node::seeded::read_cluster(&seed_file).map_err(Failure::failed)?;
        if self.cluster_file && beside.is_none() {
            replace(&cluster_file, &cluster.encode(), Secrecy::OwnerOnly)?;
        }
        if self.json {
            return print_json(&json!({ "cluster": cluster.cluster.to_string(), "created": is_new }));
        }
        let verb = if is_new { "now has" } else { "already has" };
        print_text(&format!("{} {verb} the files of cluster {}", self.out.display(), cluster.cluster))
    }

    /// The file that defines the cluster comes last, so that an interrupted command can be repeated.
    fn create(&self) -> Result<(), Failure> {
        check_hosts(&Vec::from_iter(
            self.host.iter().map(|host| host.strip_prefix("*.").unwrap_or(host).to_owned()),
        ))?;
        let (cluster, authority, token, last_file) = match &self.adopt {
            Some(directory) => {
                let (cluster, operator) = (find_cluster_file(directory)?, directory.join("operator"));
                let token = super::cert::files::read_text(&operator.join(TOKEN))?;
                (cluster.clone(), Authority::load(&operator)?, token, (CLUSTER_FILE, cluster.encode()))
            }
            None => {
                let seed = self.new_seed()?;
                let cluster = seed.derive().map_err(Failure::usage)?;
                let text = toml::to_string(&seed).map_err(|e| Failure::failed(e.to_string()))?;
                let authority = Authority::generate(&format!("Gramme cluster {}", cluster.cluster))?;
                (cluster, authority, random_token()?, (SEED_FILE, text.into_bytes()))
            }
        };
        create_dir(&self.out)?;
        if self.out.join("gramme.toml").exists() || self.out.join("ca.key").exists() {
            return Err(Failure::usage(format!(
                "{} is a directory of `gramme cluster init`: choose another --out",
                self.out.display()
            )));
        }
        [CA_CERT, NODE_CERT, NODE_KEY]
            .iter()
            .for_each(|name| drop(std::fs::remove_file(self.out.join(name))));
        let members = cluster.layout.members().iter().flat_map(|member| [&member.address, &member.http]);
        let members = members
            .filter_map(|address| Some(address.rsplit_once(':')?.0.trim_matches(['[', ']']).to_owned()));
        let hosts =
            self.domain.iter().map(|domain| format!("*.{domain}")).chain(members).chain(self.host.clone());
        let days = if self.adopt.is_some() { NODE_DAYS } else { DAYS };
        authority.issue(&self.out, &Vec::from_iter(std::collections::BTreeSet::from_iter(hosts)), days)?;
        replace(&self.out.join(TOKEN), token.trim().as_bytes(), Secrecy::OwnerOnly)?;
        replace(&self.out.join(last_file.0), &last_file.1, Secrecy::OwnerOnly)
    }

    fn new_seed(&self) -> Result<SeedFile, Failure> {
        let founder = |name: &String| {
            let host = self.domain.as_ref().map_or(name.clone(), |domain| format!("{name}.{domain}"));
            check_hosts(std::slice::from_ref(&host))?;
            Ok(Founder { name: name.clone(), address: format!("{host}:7402"), http: format!("{host}:7400") })
        };
        let founders = self.founders.iter().map(founder).collect::<Result<_, Failure>>()?;
        let seed = random_token()? + &random_token()?;
        Ok(SeedFile { format: SeedFile::FORMAT, seed, n: self.n, partitions: self.partitions, founders })
    }
}

/// Writes the files of a new cluster into an empty directory.
pub(super) fn write(
    out: &Path,
    founders: Vec<String>,
    (domain, host): (&str, &[String]),
    (n, partitions): (usize, usize),
) -> Result<(), Failure> {
    let (domain, host, out) = (Some(domain.to_owned()), host.to_vec(), out.to_owned());
    Seed { founders, domain, host, n, partitions, adopt: None, cluster_file: false, out, json: false }
        .create()
}

/// Reads the cluster file of any node in a directory of `gramme cluster init`.
fn find_cluster_file(directory: &Path) -> Result<ClusterFile, Failure> {
    let entries = directory.read_dir().map_err(|e| Failure::io("cannot look into", directory, &e))?;
    let path =
        entries.flatten().map(|entry| entry.path().join(CLUSTER_FILE)).filter(|path| path.exists()).min();
    let missing = || {
        Failure::usage(format!(
            "{} has no node's directory: give the --out of `gramme cluster init`",
            directory.display()
        ))
    };
    ClusterFile::read(&path.ok_or_else(missing)?).map_err(|e| Failure::failed(e.to_string()))
}

pub(crate) const SEED_FILE: &str = "seed.toml";
pub(crate) const TOKEN: &str = "token";
/// Nobody renews the certificate, so it lasts as long as the CA.
pub(crate) const DAYS: u32 = 3650;
