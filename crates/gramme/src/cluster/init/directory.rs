//! Writes a node's directory: its settings, and all the files that they refer to.

use super::list::{NodeSpec, host_of, port_of};
use super::operator::Operator;
use crate::cluster::cert::directory::TOKEN;
use crate::cluster::cert::{
    CA_CERT, NODE_CERT, NODE_DAYS, NODE_KEY, Secrecy, create_dir, merge_hosts, normalize_host, write_new,
};
use gramme_cli::failure::Failure;
use gramme_cli::new_cluster::{CLUSTER_FILE, SETTINGS_FILE};
use gramme_core::NodeId;
use gramme_server::cluster_file::ClusterFile;
use std::path::PathBuf;

/// The inputs for one node's directory.
pub(super) struct Directory<'a> {
    pub(super) path: PathBuf,
    pub(super) node: &'a NodeSpec,
    pub(super) id: NodeId,
    pub(super) file: &'a ClusterFile,
    /// The addresses that a joining node dials. Empty for the first members.
    pub(super) seeds: &'a [String],
    /// Additional names by which clients reach every node.
    pub(super) hosts: &'a [String],
    pub(super) redis_role: Option<&'a str>,
}

impl Directory<'_> {
    /// Writes the directory, with certificates and a token if an operator is given.
    pub(super) fn write(&self, operator: Option<&Operator>) -> Result<(), Failure> {
        create_dir(&self.path)?;
        self.file.write(&self.path.join(CLUSTER_FILE)).map_err(|e| Failure::failed(e.to_string()))?;
        let role = self.redis_role.map(|role| format!("redis_role = \"{}\"\n", role.to_ascii_lowercase()));
        let settings = match operator {
            None => {
                self.local_settings() + &role.map(|line| format!("\n[server]\n{line}")).unwrap_or_default()
            }
            Some(operator) => {
                let hosts = merge_hosts(&self.node.hosts(), self.hosts);
                operator.authority.issue(&self.path, &hosts, NODE_DAYS)?;
                write_new(&self.path.join(TOKEN), operator.token.as_bytes(), Secrecy::OwnerOnly)?;
                write_new(&self.path.join("gramme.service"), UNIT.as_bytes(), Secrecy::Public)?;
                self.secure_settings() + &role.unwrap_or_default()
            }
        };
        write_new(&self.path.join(SETTINGS_FILE), settings.as_bytes(), Secrecy::Public)
    }

    fn header(&self) -> String {
        let (name, cluster) = (&self.node.name, self.file.cluster);
        format!("# Node {name} of cluster {cluster}. Every key is explained in docs/settings.md.\n\n")
    }

    /// Returns the settings of a node that only its own machine can reach.
    fn local_settings(&self) -> String {
        format!(
            "{header}[node]\nid = \"{id}\"\n\n[cluster]\nfile = \"{CLUSTER_FILE}\"\n\n[storage]\ndata_dir = \"data\"\n\n\
             [listen]\nhttp = \"{http}\"\nresp = \"{resp}\"\npeer = \"{peer}\"\n\n\
             # Listeners that other machines can reach must be secured: a token for clients, TLS between nodes.\n\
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
    fn secure_settings(&self) -> String {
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
            text += &format!("{door} = \"{}\"\n", listen_address(address));
        }
        if joins {
            text += &format!("advertise = \"{}\"\n", node.address);
        }
        text += &format!(
            "\n# Clients use TLS, and present this token or a user's. Health checks (/livez and /readyz) need neither.\n\
             [security]\ntoken_file = \"{TOKEN}\"\n\n\
             [tls]\ncert = \"{NODE_CERT}\"\nkey = \"{NODE_KEY}\"\nca = \"{CA_CERT}\"\nclients = \"required\"\n\n\
             # After a stop signal, keep serving for this long, while load balancers move clients away.\n\
             [server]\ndrain_seconds = {DRAIN_SECONDS}\n"
        );
        text
    }
}

/// Returns the listen address for an advertised address. On many systems the machine's own name resolves to 127.0.1.1, which no other
/// machine can reach. So a node that is known by name listens on all addresses, both IPv4 and IPv6, because the name may resolve to either.
fn listen_address(address: &str) -> String {
    match host_of(address).parse::<std::net::IpAddr>() {
        Ok(_) => address.to_owned(),
        Err(_) if normalize_host(host_of(address)) == "localhost" => address.to_owned(),
        Err(_) => format!("[::]:{}", port_of(address).unwrap_or_default()),
    }
}

fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}

/// The systemd unit, which the Debian package also installs.
const UNIT: &str = include_str!("../../../../../deploy/systemd/gramme.service");
/// Where the service keeps data: its `StateDirectory`.
const DATA: &str = "/var/lib/gramme";
/// How long a stopping node keeps serving. This is slightly longer than a load balancer takes to notice, if it checks every two or three
/// seconds and acts on the third failure.
const DRAIN_SECONDS: u64 = 10;
