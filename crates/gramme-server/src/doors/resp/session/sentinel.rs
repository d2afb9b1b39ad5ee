//! SENTINEL: tells clients which node to use. Every node acts as a Sentinel, and all report the same node as the master, whatever master
//! name the client asks for. Any node serves any command, so the master has no special role.

pub(in crate::doors::resp) mod failover;

use super::{Session, unknown_subcommand, word, wrong_arity};
use crate::doors::resp::RespShard;
use crate::service::Service;
use bytes::Bytes;
use gramme_core::NodeId;
use gramme_wire::resp::Reply;

/// `SENTINEL subcommand [name]`.
pub(in crate::doors::resp) async fn sentinel(shard: &RespShard, args: &[Bytes]) -> Reply {
    let service = &*shard.service;
    let subcommand = &*word(&args[1]);
    let failover = &shard.redis.failover;
    if let ("master" | "get-master-addr-by-name", [name]) = (subcommand, &args[2..])
        && let Err(refusal) = failover.remember(name)
    {
        return refusal;
    }
    let master = failover.master(service).await;
    match (subcommand, &args[2..], master) {
        // Report no master until this node is ready, so that the client tries the next node.
        ("masters", [], None) => Reply::Array(Vec::new()),
        ("get-master-addr-by-name", [_], None) => Reply::NoArray,
        ("master" | "sentinels" | "replicas" | "slaves" | "ckquorum", [_], None) => {
            Reply::err("No such master with that name")
        }
        ("masters", [], Some(master)) => {
            Reply::Array(NAMES.iter().map(|name| describe_master(service, name, &master)).collect())
        }
        ("master", [name], Some(master)) => describe_master(service, &String::from_utf8_lossy(name), &master),
        ("get-master-addr-by-name", [_], Some((_, address))) => {
            let (host, port) = split_address(&address);
            Reply::texts([host, port])
        }
        ("sentinels", [_], _) => Reply::Array(others(service).iter().map(describe_sentinel).collect()),
        ("replicas" | "slaves", [_], _) => Reply::Array(Vec::new()),
        ("ckquorum", [_], _) => Reply::Simple("OK A failover needs no quorum of Sentinels"),
        ("myid", [], _) => Reply::Text(run_id(service.node())),
        _ if SUBCOMMANDS.contains(&subcommand) => wrong_arity(&format!("sentinel|{subcommand}")),
        _ => unknown_subcommand("SENTINEL", &args[1]),
    }
}

impl Session {
    /// `ROLE`.
    pub(in crate::doors::resp) fn role(&mut self, _: &RespShard, _: &[Bytes]) -> Reply {
        Reply::Array(vec![Reply::Text("master".into()), Reply::Integer(0), Reply::Array(Vec::new())])
    }
}

fn describe_master(service: &Service, name: &str, (node, address): &failover::Node) -> Reply {
    let (host, port) = split_address(address);
    let others = others(service).len().to_string();
    let fields = [
        ("name", name),
        ("ip", &host),
        ("port", &port),
        ("runid", &run_id(*node)),
        ("flags", "master"),
        ("link-pending-commands", "0"),
        ("link-refcount", "1"),
        ("last-ping-sent", "0"),
        ("last-ok-ping-reply", "0"),
        ("last-ping-reply", "0"),
        ("down-after-milliseconds", "1000"),
        ("info-refresh", "0"),
        ("role-reported", "master"),
        ("role-reported-time", "0"),
        ("config-epoch", "0"),
        ("num-slaves", "0"),
        ("num-other-sentinels", &others),
        ("quorum", "1"),
        ("failover-timeout", "1000"),
        ("parallel-syncs", "1"),
    ];
    map(&fields)
}

fn describe_sentinel((node, address): &(NodeId, String)) -> Reply {
    let (host, port) = split_address(address);
    let id = run_id(*node);
    map(&[("name", &id), ("ip", &host), ("port", &port), ("runid", &id), ("flags", "sentinel")])
}

fn map(fields: &[(&str, &str)]) -> Reply {
    let text = |text: &str| Reply::Text(text.to_owned());
    Reply::Map(fields.iter().map(|(name, value)| (text(name), text(value))).collect())
}

/// Returns the Redis addresses of the other members, if they are or were connected to this node.
pub(super) fn others(service: &Service) -> Vec<(NodeId, String)> {
    let layout = service.layout();
    let ids = layout.members().iter().map(|member| member.id).filter(|&id| id != service.node());
    let doors = ids.filter_map(|id| service.cluster.roster.doors(id).map(|doors| (id, doors.resp)));
    doors.filter(|(_, address)| !address.is_empty()).collect()
}

/// Splits an address into host and port. An IPv6 host loses its brackets.
pub(super) fn split_address(address: &str) -> (String, String) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.trim_matches(['[', ']']).to_owned(), port.to_owned())
}

/// Returns a node's id padded to forty digits, like a Redis run id.
pub(super) fn run_id(node: NodeId) -> String {
    format!("{:0>40}", node.to_string())
}

const SUBCOMMANDS: [&str; 8] =
    ["masters", "master", "get-master-addr-by-name", "sentinels", "replicas", "slaves", "ckquorum", "myid"];
/// The master names that SENTINEL MASTERS lists.
const NAMES: [&str; 2] = ["mymaster", "gramme"];
