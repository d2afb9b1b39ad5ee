//! INFO and TIME, which clients and tools use to inspect a server.

use super::config::eviction_policy;
use super::sentinel::run_id;
use crate::config::settings::RedisRole;
use crate::doors::resp::conn::scope::Scope;
use crate::doors::resp::state::stats::{InfoStats, Line};
use crate::doors::resp::{RespShard, word};
use crate::keys::{buckets, databases};
use crate::net::Door;
use crate::service::Service;
use crate::telemetry::memory::status_bytes;
use bytes::Bytes;
use gramme_commands::REDIS_VERSION;
use gramme_core::bucket::Evict;
use gramme_core::gossip::user::Right;
use gramme_storage::Engine;
use gramme_wire::resp::Reply;
use std::fmt::{Display, Write as _};
use std::sync::Arc;

/// `INFO [section...]`.
pub(in crate::doors::resp) async fn info(
    session: Option<&super::Session>,
    shard: &RespShard,
    scope: Scope,
    args: &[Bytes],
) -> Reply {
    let wanted: Vec<String> = args[1..].iter().map(word).collect();
    let all =
        wanted.is_empty() || wanted.iter().any(|name| matches!(&**name, "all" | "everything" | "default"));
    let mut text = String::new();
    let is_wanted = |name: &str| all || wanted.iter().any(|wanted| wanted.eq_ignore_ascii_case(name));
    let mut sections =
        sections(shard, scope, wanted.is_empty() && session.is_some_and(may_be_old_redis_py)).await;
    if is_wanted("Keyspace") {
        let may_see = |database: usize| match session.map(super::Session::who) {
            Some(who) => who.is_none_or(|who| {
                who.may(Right::Metrics) || who.may_with(Right::Read, databases::BUCKETS[database], b"")
            }),
            // A script knows only whether its user may read everything, or has all permissions in the current database.
            None => scope.may_read_all || !scope.has_limits && database == scope.database,
        };
        let mut sizes = InfoStats::sizes(shard).await;
        sizes.retain(|(name, _)| name.trim_start_matches("db").parse().is_ok_and(may_see));
        sections.push(("Keyspace", sizes));
    }
    for (name, lines) in sections.iter().filter(|(name, _)| is_wanted(name)) {
        write_section(&mut text, name, lines);
    }
    if wanted.iter().any(|name| matches!(&**name, "all" | "everything" | "commandstats")) {
        write_section(&mut text, "Commandstats", &InfoStats::commands(&shard.service));
    }
    if is_wanted("Errorstats") {
        write_section(&mut text, "Errorstats", &InfoStats::errors(&shard.service));
    }
    Reply::Verbatim(text)
}

fn write_section(text: &mut String, name: &str, lines: &[(impl Display, String)]) {
    // Writing to a `String` never fails.
    let _ = write!(text, "{}# {name}\r\n", if text.is_empty() { "" } else { "\r\n" });
    lines.iter().for_each(|(field, value)| _ = write!(text, "{field}:{value}\r\n"));
}

/// Whether the client may be a redis-py that refuses cluster mode unless a bare INFO says `cluster_enabled:1`. That applies to versions up
/// to some 5.0 release. Versions before 5.0 send no library name, so any client without one may be such a version.
fn may_be_old_redis_py(session: &super::Session) -> bool {
    let state = session.client_entry.client().state();
    state.library.is_empty()
        || state.library.starts_with(b"redis-py") && state.library_version.starts_with(b"5.0.")
}

async fn sections(shard: &RespShard, scope: Scope, may_need_cluster: bool) -> Vec<(&'static str, Vec<Line>)> {
    let service = &*shard.service;
    let shards = service.statuses().await;
    let stats = service.store.stats();
    let role = service.redis_role;
    let claims_cluster = role == RedisRole::Cluster || role == RedisRole::Both && may_need_cluster;
    let uptime = service.started.elapsed().as_secs();
    let port = service.addresses.resp.port();
    let is_loading = shard.redis.loading_reason(service).await.is_some();
    let connected =
        shards.first().map_or(0, |shard| shard.peers.iter().filter(|peer| peer.connected).count());
    vec![
        (
            "Server",
            vec![
                ("redis_version", REDIS_VERSION.into()),
                ("server_name", "gramme".into()),
                ("gramme_version", env!("CARGO_PKG_VERSION").into()),
                ("redis_mode", role.mode().into()),
                ("os", std::env::consts::OS.into()),
                ("arch_bits", usize::BITS.to_string()),
                ("process_id", std::process::id().to_string()),
                ("run_id", run_id(service.node())),
                ("tcp_port", port.to_string()),
                ("uptime_in_seconds", uptime.to_string()),
                ("uptime_in_days", (uptime / 86_400).to_string()),
                ("availability_zone", service.availability_zone().unwrap_or_default()),
            ],
        ),
        (
            "Clients",
            vec![
                ("connected_clients", service.clients(Door::Resp).to_string()),
                ("maxclients", service.connection_limit.clients_max().to_string()),
                ("blocked_clients", (Arc::strong_count(&shard.redis.blocked) - 1).to_string()),
                ("tracking_clients", shard.redis.tracking.sizes()[0].to_string()),
            ],
        ),
        ("Memory", memory_lines(service, eviction_policy(service, scope).await)),
        (
            "Persistence",
            vec![
                ("loading", i32::from(is_loading).to_string()),
                ("aof_enabled", i32::from(service.store.name() != "memory").to_string()),
                ("rdb_last_bgsave_status", "ok".into()),
            ],
        ),
        (
            "Stats",
            [
                InfoStats::counters(shard),
                vec![
                    ("store_batches", stats.batches.to_string()),
                    ("store_syncs", stats.syncs.to_string()),
                    ("store_bytes", stats.stored_bytes.to_string()),
                ],
            ]
            .concat(),
        ),
        ("CPU", cpu_lines()),
        ("Replication", vec![("role", "master".into()), ("connected_slaves", "0".into())]),
        // In the role `both`, `redis_mode` stays `standalone` even if `cluster_enabled` is 1, because StackExchange.Redis allows only database 0 in a cluster.
        ("Cluster", vec![("cluster_enabled", u8::from(claims_cluster).to_string())]),
        (
            "Gramme",
            vec![
                ("gramme_cluster", service.cluster.hello.cluster.to_string()),
                ("gramme_node", service.node().to_string()),
                ("gramme_members", service.layout().members().len().to_string()),
                ("gramme_peers_connected", connected.to_string()),
                ("gramme_copies", service.layout().n().to_string()),
                ("gramme_hints", shards.iter().map(|shard| shard.hints.hints).sum::<u64>().to_string()),
            ],
        ),
    ]
}

/// Returns the process's memory usage and limit.
fn memory_lines(service: &Service, evict: Evict) -> Vec<Line> {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let memory = service.memory.read();
    let metrics = [
        ("used_memory", "used_memory_human", Some(memory.used_bytes)),
        ("used_memory_rss", "used_memory_rss_human", status_bytes(&status, "VmRSS:")),
        ("used_memory_peak", "used_memory_peak_human", Some(service.memory.peak_bytes())),
        ("maxmemory", "maxmemory_human", Some(memory.limits.limit_bytes)),
    ];
    let mut lines = Vec::new();
    for (name, human_name, bytes) in metrics {
        let Some(bytes) = bytes else { continue };
        let (unit, shift) = if bytes < 1 << 30 { ('M', 20) } else { ('G', 30) };
        lines.push((name, bytes.to_string()));
        lines.push((human_name, format!("{:.2}{unit}", bytes as f64 / f64::from(1 << shift))));
    }
    lines.push(("maxmemory_policy", evict.redis_name().into()));
    lines
}

/// Returns the process's CPU time in seconds, if the OS reports it.
fn cpu_lines() -> Vec<Line> {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The process name is in parentheses and may contain spaces. The times are the 12th and 13th fields after it.
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace().skip(11);
    let seconds = fields.filter_map(|ticks| ticks.parse::<f64>().ok()).map(|ticks| ticks / TICKS_PER_S);
    ["used_cpu_user", "used_cpu_sys"].into_iter().zip(seconds.map(|time| format!("{time:.2}"))).collect()
}

/// `GRAMME.BUCKETS`.
pub(in crate::doors::resp) async fn buckets(service: &Service) -> Reply {
    match buckets::buckets(service).await {
        Ok(buckets) => Reply::texts(buckets),
        Err(failure) => Reply::Failed(failure),
    }
}

/// `TIME`: returns the cluster's time, in seconds and microseconds.
pub(in crate::doors::resp) fn time(service: &Service) -> Reply {
    let ms = service.cluster.time_ms();
    Reply::texts([(ms / 1000).to_string(), (ms % 1000 * 1000).to_string()])
}

/// The unit of the times in `/proc`, regardless of the kernel's tick rate.
const TICKS_PER_S: f64 = 100.0;
