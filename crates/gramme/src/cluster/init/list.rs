//! The list of nodes for `gramme cluster init`, read from a file or derived from the hosts on the command line.

use super::{OPERATOR, random_node_id};
use crate::cluster::cert::{for_scp, is_host, normalize_host};
use gramme_cli::failure::Failure;
use gramme_core::Member;
use serde::Deserialize;
use std::path::Path;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeList {
    #[serde(default)]
    node: Vec<NodeSpec>,
}

/// A node as the operator describes it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NodeSpec {
    pub(super) name: String,
    pub(super) address: String,
    pub(super) http: String,
    resp: Option<String>,
    #[serde(default = "default_zone")]
    pub(super) zone: String,
    #[serde(default = "default_weight")]
    weight: u32,
}

/// Reads a list of nodes in TOML.
pub(super) fn read_list(path: &Path) -> Result<Vec<NodeSpec>, Failure> {
    let text = std::fs::read_to_string(path).map_err(|e| Failure::io("cannot read", path, &e))?;
    let list: NodeList = toml::from_str(&text).map_err(|e| {
        Failure::usage(format!("{} is not a list of nodes: {}", path.display(), e.to_string().trim_end()))
    })?;
    if list.node.is_empty() {
        return Err(Failure::usage(format!("{} lists no node: write a [[node]] for each", path.display())));
    }
    Ok(list.node)
}

/// Returns a node for each host, named n1, n2 and so on, skipping the names in `taken`.
pub(super) fn from_hosts(hosts: &[String], taken: &[String]) -> Result<Vec<NodeSpec>, Failure> {
    let names = (1..).map(|number| format!("n{number}")).filter(|name| !taken.contains(name));
    let node = |(index, (host, name)): (usize, (&String, String))| {
        if !is_host(host) {
            return Err(Failure::usage(format!(
                "{host:?} is not a host: write an IP address or a name, without a port; --nodes FILE takes other ports"
            )));
        }
        let host = &normalize_host(host);
        if hosts[..index].iter().any(|earlier| normalize_host(earlier) == *host) {
            return Err(Failure::usage(format!(
                "{host} is listed twice: each node needs a machine of its own; `gramme dev` runs several on this one"
            )));
        }
        let with_port = |port: u16| format!("{}:{port}", for_scp(host));
        let (address, http) = (with_port(7402), with_port(7400));
        Ok(NodeSpec { name, address, http, resp: None, zone: default_zone(), weight: default_weight() })
    };
    hosts.iter().zip(names).enumerate().map(node).collect()
}

impl NodeSpec {
    /// Returns the node as a member of the first layout, with a new id.
    pub(super) fn member(&self) -> Result<Member, Failure> {
        self.check()?;
        Ok(Member {
            id: random_node_id()?,
            name: self.name.clone(),
            address: self.address.clone(),
            http: self.http.clone(),
            zone: self.zone.clone(),
            weight: self.weight,
        })
    }

    /// Checks the name and the addresses.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        if self.name.is_empty() || self.name.starts_with('.') || !self.name.chars().all(is_allowed) {
            return Err(Failure::usage(format!(
                "{:?} is not a valid node name: use a-z A-Z 0-9 - _ . and do not begin with a dot",
                self.name
            )));
        }
        for (field, address) in [("address", &self.address), ("http", &self.http)] {
            if port_of(address).is_none() {
                return Err(Failure::usage(format!(
                    "node {}: {field} is {address:?}: write host:port, such as \"10.0.0.1:7402\"",
                    self.name
                )));
            }
        }
        if !self.is_local() {
            self.check_remote()?;
        }
        Ok(())
    }

    /// The additional checks for a node that other machines can reach.
    fn check_remote(&self) -> Result<(), Failure> {
        if self.name == OPERATOR {
            return Err(Failure::usage(format!(
                "a node cannot be named {OPERATOR}: the directory of that name holds the CA's key"
            )));
        }
        let host = host_of(&self.address);
        if !is_host(host) || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_unspecified()) {
            return Err(Failure::usage(format!(
                "node {}: address is {:?}: name the host as the other nodes reach it, since its certificate is for that host",
                self.name, self.address
            )));
        }
        Ok(())
    }

    /// Returns where the node's Redis door listens.
    pub(super) fn resp(&self) -> String {
        self.resp.clone().unwrap_or_else(|| next_port(&self.http))
    }

    /// Returns whether only this machine can reach the node.
    pub(super) fn is_local(&self) -> bool {
        [&self.address, &self.http, &self.resp()].into_iter().all(|address| is_loopback(address))
    }

    /// Returns the host at which other nodes reach the node.
    pub(super) fn host(&self) -> &str {
        host_of(&self.address)
    }

    /// Returns all hosts by which peers and clients reach the node. The one for peers comes first.
    pub(super) fn hosts(&self) -> Vec<String> {
        let resp = self.resp();
        let mut hosts: Vec<String> = vec![self.host().to_owned()];
        for host in [host_of(&self.http), host_of(&resp)] {
            let is_any = host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_unspecified());
            if !is_any && is_host(host) && !hosts.iter().any(|known| known == host) {
                hosts.push(host.to_owned());
            }
        }
        hosts
    }

    /// Returns the address at which clients reach the HTTP door.
    pub(super) fn url(&self) -> String {
        let host = host_of(&self.http);
        let is_any = host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_unspecified());
        let host = normalize_host(if is_any { self.host() } else { host });
        format!("https://{}:{}", for_scp(&host), port_of(&self.http).unwrap_or_default())
    }
}

/// Rejects loopback peer addresses, unless the whole cluster uses them. `members` are the cluster's existing nodes.
pub(super) fn check_reachable(specs: &[NodeSpec], members: &[Member]) -> Result<(), Failure> {
    let existing = members.iter().map(|member| &member.address);
    if specs.iter().map(|node| &node.address).chain(existing).all(|address| is_loopback(address)) {
        return Ok(());
    }
    match specs.iter().find(|node| is_loopback(&node.address)) {
        None => Ok(()),
        Some(node) => Err(Failure::usage(format!(
            "node {}: {} is a loopback address, which other machines cannot reach: write the address at which the other nodes reach it",
            node.name,
            host_of(&node.address)
        ))),
    }
}

/// Returns whether two of the nodes run on one machine.
pub(super) fn shares_a_machine(specs: &[NodeSpec]) -> bool {
    let hosts: Vec<&str> = specs.iter().map(NodeSpec::host).collect();
    (1..hosts.len()).any(|index| hosts[..index].contains(&hosts[index]))
}

/// Returns whether the host is `localhost` or a loopback IP address.
fn is_loopback(address: &str) -> bool {
    let host = normalize_host(host_of(address));
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Returns the host of `host:port`, without the brackets around an IPv6 address.
pub(super) fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

pub(super) fn port_of(address: &str) -> Option<u16> {
    let (host, port) = address.rsplit_once(':')?;
    port.parse().ok().filter(|&port| port > 0 && !host.is_empty())
}

/// Returns the address with the next port on the same host.
fn next_port(http: &str) -> String {
    let host = http.rsplit_once(':').map_or(http, |(host, _)| host);
    format!("{host}:{}", port_of(http).unwrap_or_default().saturating_add(1))
}

fn default_zone() -> String {
    "default".to_string()
}

fn default_weight() -> u32 {
    1
}
