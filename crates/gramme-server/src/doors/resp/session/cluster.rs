//! CLUSTER: tells cluster-mode clients where the nodes are. Every node serves every key, so the cluster appears as one shard, whose master
//! has all hash slots. A client that scans, counts or subscribes at every master thus sees each key once, even if its view is outdated.
//! The master depends on the client's address, which spreads the clients over the nodes.

use super::sentinel::{others, run_id, split_address};
use super::{unknown_subcommand, word, wrong_arity};
use crate::config::settings::RedisRole;
use crate::doors::resp::RespShard;
use crate::doors::resp::commands::keyspace;
use crate::doors::resp::conn::scope::Scope;
use crate::service::readiness::Readiness;
use crate::service::{Service, readiness};
use bytes::Bytes;
use gramme_commands::numbers::integer;
use gramme_core::NodeId;
use gramme_wire::resp::{HASH_SLOTS, Reply, hash_slot};
use md5::{Digest, Md5};

/// `CLUSTER subcommand [argument]`.
pub(in crate::doors::resp) async fn cluster(shard: &RespShard, scope: Scope, args: &[Bytes]) -> Reply {
    let service = &shard.service;
    if let Some(refusal) = refusal(service).or_else(|| refusal_for_library(shard, scope)) {
        return refusal;
    }
    let subcommand = &*word(&args[1]);
    match (subcommand, &args[2..]) {
        ("myid", []) => Reply::Text(run_id(service.node())),
        ("myshardid", []) => Reply::Text(run_id(NodeId(0))),
        ("keyslot", [key]) => Reply::Integer(hash_slot(key).into()),
        ("countkeysinslot", [slot]) => match integer(slot) {
            Ok(slot) => match u16::try_from(slot).ok().filter(|&slot| slot < HASH_SLOTS) {
                Some(slot) => keyspace::count_in_slot(shard, scope, slot).await,
                None => Reply::err("Invalid slot"),
            },
            Err(error) => error,
        },
        ("links", []) => Reply::Array(Vec::new()),
        ("info", []) => info(service, &readiness::evaluate(service).await),
        ("slots" | "shards" | "nodes", []) | ("replicas" | "slaves", [_]) => {
            let status = readiness::evaluate(service).await;
            // After CLUSTERDOWN, the client tries the next node.
            if let Some(lacking) = status.unavailable_reason() {
                return Reply::Error(format!("CLUSTERDOWN this node cannot serve: {lacking}"));
            }
            let nodes = nodes(shard, scope, &status);
            let lines = nodes.iter().map(|node| line(node, nodes[0].id, service.node()));
            match subcommand {
                "slots" => slots_reply(&nodes),
                "shards" => shards_reply(&nodes),
                "nodes" => Reply::Verbatim(lines.map(|line| line + "\n").collect()),
                _ => Reply::texts(lines.skip(1).filter(|_| args[2] == run_id(nodes[0].id))),
            }
        }
        _ if SUBCOMMANDS.contains(&subcommand) => wrong_arity(&format!("cluster|{subcommand}")),
        _ if CHANGES.contains(&subcommand) => Reply::err(format_args!(
            "CLUSTER {} is not supported: nodes join and leave with gramme cluster join and leave, and keys are rebalanced automatically",
            subcommand.to_ascii_uppercase()
        )),
        _ => unknown_subcommand("CLUSTER", &args[1]),
    }
}

/// A node as clients in cluster mode see it.
struct Node {
    id: NodeId,
    host: String,
    port: i64,
}

/// Returns the client's master, and then its replicas: the reachable nodes, in an order that all nodes compute alike (rendezvous hashing).
fn nodes(shard: &RespShard, scope: Scope, status: &Readiness) -> Vec<Node> {
    let (service, client) = (&shard.service, shard.redis.clients.find(scope.client_id));
    let address = client.map(|client| client.address.ip().to_canonical().to_string()).unwrap_or_default();
    let mut known = others(service);
    known.retain(|(id, _)| !status.unreachable.contains(id));
    known.push((service.node(), service.cluster.hello.resp.clone()));
    known.sort_by_cached_key(|(id, _)| <[u8; 16]>::from(Md5::digest(format!("{address} {id}"))));
    let node = |(id, address): (NodeId, String)| {
        let (host, port) = split_address(&address);
        Node { id, host, port: port.parse().unwrap_or(0) }
    };
    known.into_iter().map(node).collect()
}

fn info(service: &Service, status: &Readiness) -> Reply {
    let state = if status.unavailable_reason().is_none() { "ok" } else { "fail" };
    let epoch = service.layout().version();
    let lines = [
        ("cluster_state", state.to_owned()),
        ("cluster_slots_assigned", HASH_SLOTS.to_string()),
        ("cluster_slots_ok", HASH_SLOTS.to_string()),
        ("cluster_slots_pfail", "0".to_owned()),
        ("cluster_slots_fail", "0".to_owned()),
        ("cluster_known_nodes", status.members.to_string()),
        ("cluster_size", "1".to_owned()),
        ("cluster_current_epoch", epoch.to_string()),
        ("cluster_my_epoch", epoch.to_string()),
    ];
    Reply::Verbatim(lines.iter().map(|(name, value)| format!("{name}:{value}\r\n")).collect())
}

/// Builds the CLUSTER SLOTS reply. A node has three elements, as before Redis 7, because go-redis 8 rejects a fourth and no client needs it.
fn slots_reply(nodes: &[Node]) -> Reply {
    let endpoint = |node: &Node| {
        Reply::Array(vec![
            Reply::Text(node.host.clone()),
            Reply::Integer(node.port),
            Reply::Text(run_id(node.id)),
        ])
    };
    Reply::Array(vec![Reply::Array(all_slots().into_iter().chain(nodes.iter().map(endpoint)).collect())])
}

fn shards_reply(nodes: &[Node]) -> Reply {
    let text = |text: &str| Reply::Text(text.to_owned());
    let describe = |(position, node): (usize, &Node)| {
        Reply::Map(vec![
            (text("id"), Reply::Text(run_id(node.id))),
            (text("port"), Reply::Integer(node.port)),
            (text("ip"), text(&node.host)),
            (text("endpoint"), text(&node.host)),
            (text("role"), text(if position == 0 { "master" } else { "replica" })),
            (text("replication-offset"), Reply::Integer(0)),
            (text("health"), text("online")),
        ])
    };
    let described = Reply::Array(nodes.iter().enumerate().map(describe).collect());
    Reply::Array(vec![Reply::Map(vec![
        (text("slots"), Reply::Array(all_slots().into())),
        (text("nodes"), described),
    ])])
}

/// Returns a node's line in CLUSTER NODES. The cluster bus port is 0, since no node has one.
fn line(Node { id, host, port }: &Node, master: NodeId, own: NodeId) -> String {
    let myself = if *id == own { "myself," } else { "" };
    let role = match *id == master {
        true => format!("master - 0 0 0 connected 0-{}", HASH_SLOTS - 1),
        false => format!("slave {} 0 0 0 connected", run_id(master)),
    };
    format!("{} {host}:{port}@0 {myself}{role}", run_id(*id))
}

fn all_slots() -> [Reply; 2] {
    [0, i64::from(HASH_SLOTS) - 1].map(Reply::Integer)
}

/// Returns the error for a command that only a Redis Cluster has, if this node claims to be a standalone server.
pub(in crate::doors::resp) fn refusal(service: &Service) -> Option<Reply> {
    (service.redis_role == RedisRole::Standalone)
        .then(|| Reply::err("This instance has cluster support disabled"))
}

/// rueidis and its port valkey-go choose cluster mode whenever CLUSTER SLOTS works, and then panic on keys in several slots.
fn refusal_for_library(shard: &RespShard, scope: Scope) -> Option<Reply> {
    let client =
        shard.redis.clients.find(scope.client_id).filter(|_| shard.service.redis_role == RedisRole::Both)?;
    let is_affected = matches!(&client.state().library[..], b"rueidis" | b"valkey");
    is_affected.then(|| {
        Reply::err("This instance has cluster support disabled for this client: give it one address, or set server.redis_role to cluster")
    })
}

const SUBCOMMANDS: [&str; 11] = [
    "myid",
    "myshardid",
    "keyslot",
    "countkeysinslot",
    "replicas",
    "slaves",
    "links",
    "info",
    "slots",
    "shards",
    "nodes",
];
/// The unsupported subcommands that reconfigure a Redis Cluster.
const CHANGES: [&str; 14] = [
    "addslots",
    "addslotsrange",
    "bumpepoch",
    "delslots",
    "delslotsrange",
    "failover",
    "flushslots",
    "forget",
    "meet",
    "replicate",
    "reset",
    "saveconfig",
    "set-config-epoch",
    "setslot",
];
