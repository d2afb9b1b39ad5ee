//! The directory of one node: its settings and all files that they name.

use super::list::{Listed, host_of, port_of};
use super::operator::{Operator, TOKEN};
use crate::cluster::cert::{CA_CERT, NODE_CERT, NODE_DAYS, NODE_KEY, Secrecy, joined, plain_host, write_new};
use crate::cluster::{CLUSTER_FILE, SETTINGS_FILE};
use crate::support::failure::Failure;
use gramme_core::NodeId;
use gramme_server::cluster_file::ClusterFile;
use std::path::PathBuf;

/// What is needed to write the directory.
pub(super) struct Directory<'a> {
    pub(super) path: PathBuf,
    pub(super) node: &'a Listed,
    pub(super) id: NodeId,
    pub(super) file: &'a ClusterFile,
    /// Whom a node asks that is to join; empty for the first members.
    pub(super) seeds: &'a [String],
    /// By which names clients reach every node, besides its own.
    pub(super) hosts: &'a [String],
}

impl Directory<'_> {
    /// Writes the directory, with certificates and a token if an operator is given.
    pub(super) fn write(&self, operator: Option<&Operator>) -> Result<(), Failure> {
        std::fs::create_dir_all(&self.path).map_err(|e| Failure::io("cannot make", &self.path, &e))?;
        self.file.write(&self.path.join(CLUSTER_FILE)).map_err(|e| Failure::failed(e.to_string()))?;
        let settings = match operator {
            None => self.open_settings(),
            Some(operator) => {
                let hosts = joined(&self.node.hosts(), self.hosts);
                operator.authority.issue(&self.path, &hosts, NODE_DAYS)?;
                write_new(&self.path.join(TOKEN), operator.token.as_bytes(), Secrecy::OwnerOnly)?;
                write_new(&self.path.join("gramme.service"), UNIT.as_bytes(), Secrecy::Public)?;
                self.safe_settings()
            }
        };
        write_new(&self.path.join(SETTINGS_FILE), settings.as_bytes(), Secrecy::Public)
    }

    fn header(&self) -> String {
        let (name, cluster) = (&self.node.name, self.file.cluster);
        format!("# Node {name} of cluster {cluster}. Every key is explained in docs/settings.md.\n\n")
    }

    /// Returns the settings of a node that only its own machine can reach.
    fn open_settings(&self) -> String {
        format!(
            "{header}[node]\nid = \"{id}\"\n\n[cluster]\nfile = \"{CLUSTER_FILE}\"\n\n[storage]\ndata_dir = \"data\"\n\n\
             [listen]\nhttp = \"{http}\"\nresp = \"{resp}\"\npeer = \"{peer}\"\n\n\
             # Doors that other machines can reach need a lock: a token for clients, TLS between nodes.\n\
             # [security]\n# token_file = \"token\"\n\n\
             # [tls]\n# cert = \"node.pem\"\n# key = \"node.key\"\n# ca = \"ca.pem\"\n",
            header = self.header(),
            id = self.id,
            http = self.node.http,
            resp = self.node.resp(),
            peer = self.node.address,
        )
    }

    /// Returns the settings of a node that other machines can reach.
    fn safe_settings(&self) -> String {
        let node = self.node;
        let joins = !self.seeds.is_empty();
        let mut text = format!("{}[node]\nid = \"{}\"\n", self.header(), self.id);
        if joins {
            text += &format!("name = \"{}\"\nzone = {}\n", node.name, quoted(&node.zone));
        }
        text += &format!("\n[cluster]\nfile = \"{CLUSTER_FILE}\"\n");
        if joins {
            let seeds: Vec<String> = self.seeds.iter().map(|seed| quoted(seed)).collect();
            text += &format!("seeds = [{}]\n", seeds.join(", "));
        }
        text += &format!("\n[storage]\ndata_dir = \"{DATA}\"\n\n[listen]\n");
        for (door, address) in [("http", &node.http), ("resp", &node.resp()), ("peer", &node.address)] {
            text += &format!("{door} = \"{}\"\n", listening(address));
        }
        if joins {
            text += &format!("advertise = \"{}\"\n", node.address);
        }
        text += &format!(
            "\n# Clients use TLS, and show the token or that of a user. Health checks (/livez and /readyz) need neither.\n\
             [security]\ntoken_file = \"{TOKEN}\"\n\n\
             [tls]\ncert = \"{NODE_CERT}\"\nkey = \"{NODE_KEY}\"\nca = \"{CA_CERT}\"\nclients = \"required\"\n\n\
             # A node that is asked to stop serves on for so long, while balancers send clients elsewhere.\n\
             [server]\ndrain_seconds = {DRAIN_SECONDS}\n"
        );
        text
    }
}

/// Returns where to listen for connections to this address. On many systems a machine's own name means 127.0.1.1, which
/// no other machine reaches. So a node that is known by name listens at all addresses, of IPv4 and of IPv6: the name may
/// mean either.
fn listening(address: &str) -> String {
    match host_of(address).parse::<std::net::IpAddr>() {
        Ok(_) => address.to_owned(),
        Err(_) if plain_host(host_of(address)) == "localhost" => address.to_owned(),
        Err(_) => format!("[::]:{}", port_of(address).unwrap_or_default()),
    }
}

fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}

/// The service, as the package for Debian installs it too.
const UNIT: &str = include_str!("../../../../../deploy/systemd/gramme.service");
/// Where the service keeps data: its `StateDirectory`.
const DATA: &str = "/var/lib/gramme";
/// A little longer than balancers need that look every two or three seconds and believe the third answer.
const DRAIN_SECONDS: u64 = 10;
