//! Handles requests about this node and its cluster: status, load, the homes of a key, health and metrics.

use super::busy;
use super::load;
use crate::doors::http::admit;
use crate::doors::http::data::output;
use crate::doors::http::failed;
use crate::doors::http::input;
use crate::doors::http::problem::Problem;
use crate::net::Door;
use crate::service::Service;
use crate::service::readiness;
use crate::telemetry::host_report;
use crate::telemetry::load::imbalance_of;
use crate::telemetry::metrics::Format;
use crate::telemetry::tally;
use crate::telemetry::tally::Tally;
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use gramme_core::collection::elements_of;
use gramme_core::gossip::user::Right;
use gramme_core::limits::REQUEST_MS;
use gramme_core::{Member, NodeId, PartitionId, Record};
use gramme_node::Ring;
use gramme_node::request::{self, AdmissionStatus, Call, Health, Lag, PeerStatus, Refilling, Status};
use gramme_storage::Engine;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

/// `GET /v1/cluster/status`. Clients use it to discover the other nodes, so any user may call it, but without the `metrics` permission it
/// returns only the members' addresses.
pub(crate) async fn status(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<Value>, Problem> {
    input::query(&parts.uri, &[])?;
    let full = status_json(&service).await;
    if admit::authenticate(&service, &parts.headers).is_some_and(|user| user.may(Right::Metrics)) {
        return Ok(Json(full));
    }
    let members = full["members"].as_array().map_or(&[][..], Vec::as_slice).iter();
    let members: Vec<Value> = members
        .map(|member| json!({ "id": member["id"], "name": member["name"], "http": member["http"], "resp": member["resp"] }))
        .collect();
    Ok(Json(json!({ "cluster": full["cluster"], "version": full["version"], "members": members })))
}

/// Returns the status: what this node knows of itself and its cluster.
pub(super) async fn status_json(service: &Service) -> Value {
    let shards = service.statuses().await;
    let ring = service.cluster.ring();
    let layout = &ring.reads;
    let members = service.cluster.members();
    let members: Vec<Value> =
        members.iter().map(|member| member_json(service, &ring, &shards, member)).collect();
    let blocking: BTreeSet<String> = shards
        .iter()
        .flat_map(|shard| &shard.reclaim_blocked_by)
        .map(|&id| service.cluster.name_of(id))
        .collect();
    let stats = service.store.stats();
    let mean_us = stats.sync_nanos.checked_div(stats.syncs).unwrap_or(0) / 1000;
    let (trust, store) = {
        let identity = service.cluster.identity.lock().await;
        (identity.trust(), identity.store())
    };
    let complete = shards.iter().all(|shard| shard.complete);
    let tallies = service.metrics.tallies();
    let mut latency = tally::latency_json(&tallies);
    latency["before"] = service.metrics.latency_history.json(Instant::now());
    json!({
        "cluster": service.cluster.hello.cluster.to_string(),
        "version": env!("CARGO_PKG_VERSION"),
        "layout": {
            "version": layout.version(),
            "hash": layout.hash().to_string(),
            "n": layout.n(),
            "partitions": layout.partitions(),
            "spread": host_report::spread_json(layout),
        },
        "node": {
            "id": service.node().to_string(),
            "name": service.name,
            "standing": if complete { "continuous" } else { "unproven" },
            "trust": trust,
            "store": store.to_string(),
            "level": service.cluster.users.level(),
            "draining": service.is_draining(),
            "uptime_ms": service.started.elapsed().as_millis() as u64,
            "shards": service.shards.count(),
            "homes": shards.iter().map(|shard| shard.homes).sum::<usize>(),
            "filling": shards.iter().map(|shard| shard.filling).sum::<usize>(),
            "hints": shards.iter().map(|shard| shard.hints.hints).sum::<u64>(),
            "hint_bytes": shards.iter().map(|shard| shard.hints.bytes).sum::<u64>(),
            "hint_bytes_max": shards.iter().map(|shard| shard.hints.bytes_max).sum::<u64>(),
            "hint_stores": shards.iter().map(|shard| shard.hints.stores).sum::<usize>(),
            "hint_oldest_ms": shards.iter().map(|shard| shard.hints.oldest_ms).max(),
            "hint_alarm": shards.iter().any(|shard| shard.hints.alarm),
            "in_flight": shards.iter().map(|shard| shard.in_flight).sum::<usize>(),
            "disk_stalls": shards.iter().any(|shard| shard.disk_stalls),
            "clock": { "sure": shards.iter().all(|shard| shard.clock.sure), "ahead_ms": shards[0].clock.ahead_ms },
            "background": background_json(&shards),
            "clients": { "http": service.clients(Door::Http), "resp": service.clients(Door::Resp) },
        },
        "refilling": refilling_json(service, &shards),
        "behind": behind_json(service, &shards),
        "members": members,
        "store": {
            "engine": service.store.name(),
            "stored_bytes": stats.stored_bytes,
            "batches": stats.batches,
            "syncs": stats.syncs,
            "sync_mean_us": mean_us,
            "sync_max_us": stats.sync_nanos_max / 1000,
            "broken": shards.iter().find_map(|shard| shard.broken.clone()),
            "full": shards.iter().any(|shard| shard.full),
            "damaged_rows": shards.iter().map(|shard| shard.damaged).sum::<usize>(),
            "damaged_partitions": shards.iter().map(|shard| shard.damaged_partitions).sum::<usize>(),
            // Nodes of release 5feb7bb compare this with their own setting.
            "reclaim": true,
            "tombstones": shards.iter().map(|shard| shard.tombstones).sum::<u64>(),
            "reclaim_blocked_by": blocking,
            "holes": shards.iter().map(|shard| shard.holes).sum::<usize>(),
        },
        "memory": service.memory.json(),
        "audits": {
            "oldest_ms": shards.iter().map(|shard| shard.audits.oldest_ms).max(),
            "verified_ms": shards.iter().filter_map(|shard| shard.audits.verified_ms).max(),
            "pairs": shards.iter().map(|shard| shard.audits.pairs).sum::<usize>(),
            "missing": shards.iter().map(|shard| shard.audits.missing).sum::<usize>(),
            "different": shards.iter().map(|shard| shard.audits.different).sum::<usize>(),
            "interval_ms": shards.iter().map(|shard| shard.audits.interval_ms).max(),
        },
        "latency": latency,
        "conflicts": conflicts_json(&tallies, &shards),
        "load": load::brief_json(service),
        "machine": service.host.json().await,
    })
}

/// Returns the partitions that are being refilled after data loss, and the homes from which they still need data.
fn refilling_json(service: &Service, shards: &[Status]) -> Vec<Value> {
    let entry = |refilling: &Refilling| {
        let from: Vec<String> = refilling.from.iter().map(|home| service.cluster.name_of(*home)).collect();
        json!({ "partition": refilling.partition.0, "from": from })
    };
    shards.iter().flat_map(|shard| &shard.refilling).map(entry).collect()
}

/// Returns, for each partition and each of its other homes, how many writes this node was missing at their last comparison.
fn behind_json(service: &Service, shards: &[Status]) -> Vec<Value> {
    let entry = |lag: &Lag| {
        json!({
            "partition": lag.partition.0,
            "peer": service.cluster.name_of(lag.peer),
            "unseen": lag.unseen,
            "known_for_ms": lag.known_for.as_millis() as u64,
        })
    };
    shards.iter().flat_map(|shard| &shard.behind).map(entry).collect()
}

/// Returns how often keys had siblings, and how many keys in each bucket have siblings now.
fn conflicts_json(tallies: &[Arc<Tally>], shards: &[Status]) -> Value {
    let mut buckets: BTreeMap<&str, [usize; 2]> = BTreeMap::new();
    for conflicts in shards.iter().flat_map(|shard| &shard.conflicts) {
        let [keys, crowded] = buckets.entry(&conflicts.bucket).or_default();
        (*keys, *crowded) = (*keys + conflicts.keys, *crowded + conflicts.crowded);
    }
    let entry = |(bucket, [keys, crowded]): (&str, [usize; 2])| json!({ "bucket": bucket, "keys": keys, "crowded": crowded });
    let mut object = tally::conflicts_json(tallies);
    object["buckets"] = buckets.into_iter().map(entry).collect();
    object
}

/// Returns the pacing of background work across all shards: rates are summed, and times are the maximum.
fn background_json(shards: &[Status]) -> Value {
    let per_shard =
        |metric: fn(&AdmissionStatus) -> u64| shards.iter().map(move |shard| metric(&shard.admission));
    json!({
        "budget_bytes_per_s": per_shard(|a| a.budget_bytes_per_s).sum::<u64>(),
        "drawn_bytes_per_s": per_shard(|a| a.drawn_bytes_per_s).sum::<u64>(),
        "foreground_p99_us": per_shard(|a| a.foreground_p99_us).max(),
        "limit_us": per_shard(|a| a.limit_us).max(),
        "sync_p99_us": per_shard(|a| a.sync_p99_us).max(),
        "waiting": per_shard(|a| a.waiting as u64).sum::<u64>(),
    })
}

fn member_json(service: &Service, ring: &Ring, shards: &[Status], member: &Member) -> Value {
    let is_self = member.id == service.node();
    let statuses: Vec<PeerStatus> = shards
        .iter()
        .filter_map(|shard| shard.peers.iter().find(|peer| peer.node == member.id))
        .copied()
        .collect();
    let (http, resp) = doors_of(service, member);
    let health = statuses.iter().map(|peer| peer.health).max();
    json!({
        "id": member.id.to_string(),
        "name": member.name,
        "zone": member.zone,
        "weight": member.weight,
        "slots": ring.reads.slots_of(member.id),
        "peer": ring.peers.get(&member.id).map_or(&member.address, |peer| &peer.address),
        "http": http,
        "resp": resp,
        "self": is_self,
        "connected": is_self || (!statuses.is_empty() && statuses.iter().all(|peer| peer.connected)),
        "health": match health {
            _ if is_self => "up",
            Some(Health::Up) => "up",
            Some(Health::Suspect) => "suspect",
            Some(Health::Down) | None => "down",
        },
        "colour": match health {
            _ if is_self => "green",
            Some(Health::Up) => "green",
            Some(Health::Suspect) => "yellow",
            Some(Health::Down) | None => "red",
        },
        "without_rounds": ring.without_rounds.contains(&member.id),
        "degraded": statuses.iter().any(|peer| peer.degraded),
        "p50_us": statuses.iter().map(|peer| peer.p50_us).max().unwrap_or(0),
        "p99_us": statuses.iter().map(|peer| peer.p99_us).max().unwrap_or(0),
    })
}

/// Returns the addresses of a member's HTTP and Redis doors. The latter is `None` if unknown.
pub(super) fn doors_of(service: &Service, member: &Member) -> (String, Option<String>) {
    let hello = &service.cluster.hello;
    let (http, resp) = match service.cluster.roster.doors(member.id) {
        _ if member.id == service.node() => (hello.http.clone(), hello.resp.clone()),
        Some(doors) => (doors.http, doors.resp),
        None => (member.http.clone(), String::new()),
    };
    (http, Some(resp).filter(|resp| !resp.is_empty()))
}

/// `GET /v1/cluster/load`: returns this node's client requests per partition over the last minute or two, and the large collections that
/// change often.
pub(crate) async fn load(State(service): State<Arc<Service>>, parts: Parts) -> Result<Json<Value>, Problem> {
    input::query(&parts.uri, &[])?;
    let layout = service.layout();
    let (window, requests) = service.load.recent(Instant::now());
    let partitions = requests.iter().enumerate().filter(|(_, asked)| asked.all() > 0).map(|(at, asked)| {
        let homes = layout.homes(PartitionId(at as u16)).iter();
        let homes: Vec<String> = homes.map(|home| service.cluster.name_of(*home)).collect();
        json!({ "partition": at, "reads": asked.reads, "writes": asked.writes, "homes": homes })
    });
    Ok(Json(json!({
        "node": service.node().to_string(),
        "name": service.name,
        "window_ms": window.as_millis() as u64,
        "imbalance": imbalance_of(&layout, &requests),
        "partitions": partitions.collect::<Vec<_>>(),
        "busy": busy::json(&service, &parts.headers).await,
    })))
}

/// `GET /v1/ring/{bucket}/{key}`: returns the key's homes, and what each one stores.
pub(crate) async fn ring(State(service): State<Arc<Service>>, parts: Parts) -> Result<Json<Value>, Problem> {
    let key = input::key_of(&parts.uri, RING)?;
    let call = Call::new(REQUEST_MS, request::Request::Locate(key.clone()));
    let located = match service.shards.call(call).await {
        request::Response::Located(located) => located,
        other => return Err(failed(other)),
    };
    let name = |node: NodeId| service.cluster.name_of(node);
    let homes = located.homes.iter().map(|(node, stored)| {
        let mut home = json!({ "node": node.to_string(), "name": name(*node) });
        match stored {
            Ok(record) => {
                home["holds"] =
                    record.as_ref().map_or(Value::Null, |record| record_json(record, located.now_ms))
            }
            Err(error) => home["error"] = error.clone().into(),
        }
        home
    });
    let homes: Vec<Value> = homes.collect();
    let fallbacks =
        located.fallbacks.iter().map(|&node| json!({ "node": node.to_string(), "name": name(node) }));
    let mut object = json!({ "bucket": key.bucket() });
    output::put_key(&mut object, key.key());
    object["partition"] = located.partition.0.into();
    object["homes"] = homes.into();
    object["fallbacks"] = fallbacks.collect();
    Ok(Json(object))
}

fn record_json(record: &Record, now_ms: u64) -> Value {
    let siblings = record.siblings().iter().map(|sibling| {
        let elements = elements_of(sibling).filter(|_| sibling.is_live(now_ms));
        let bytes = sibling
            .live_value(now_ms)
            .map(|value| value.len() as u64)
            .or(elements.map(|elements| elements.bytes()));
        json!({
            "id": sibling.dot.to_string(),
            "time": crate::keys::written_at(sibling),
            "bytes": bytes,
            "deleted": bytes.is_none(),
        })
    });
    json!({ "etag": format!("{:016x}", record.tag()), "siblings": siblings.collect::<Vec<_>>() })
}

/// `GET /livez`: shows only that the process is alive.
pub(crate) async fn livez() -> &'static str {
    "ok\n"
}

/// `GET /readyz`: reports whether clients should use this node. With `?verbose`, lists each check.
pub(crate) async fn readyz(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Response<Body>, Problem> {
    let verbose = !input::query(&parts.uri, &["verbose"])?.is_empty();
    let checks = readiness::checks(&service).await;
    let ready = checks.iter().all(|(_, passed, _)| *passed);
    let mut text = String::new();
    if verbose {
        for (name, passed, detail) in &checks {
            text.push_str(&format!("[{}] {name}: {detail}\n", if *passed { "+" } else { "-" }));
        }
    }
    text.push_str(if ready { "ok\n" } else { "not ready\n" });
    let mut response = Response::new(Body::from(text));
    if !ready {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    Ok(response)
}

/// `GET /metrics`: returns the metrics in the format that the client accepts.
pub(crate) async fn metrics(State(service): State<Arc<Service>>, headers: HeaderMap) -> Response<Body> {
    let accepted = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let format = Format::accepted(&accepted.collect::<Vec<_>>().join(","));
    let mut response = Response::new(Body::from(service.metrics.text(format)));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(format.media()));
    response
}

pub(crate) const RING: &str = "/v1/ring/";
