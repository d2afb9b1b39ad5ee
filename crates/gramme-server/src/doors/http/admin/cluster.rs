//! Handles requests about this node and its cluster: status, load, the homes of a key, health and metrics.

use super::compact::{self, Form};
use super::{busy, changes, load};
use crate::doors::http::problem::Problem;
use crate::doors::http::{admit, failed, input};
use crate::keys::sizes::{self, Replicas};
use crate::net::Door;
use crate::service::{Service, readiness, regions};
use crate::telemetry::activity::key_name;
use crate::telemetry::load::imbalance_of;
use crate::telemetry::metrics::Format;
use crate::telemetry::recent::Totals;
use crate::telemetry::tally::Tally;
use crate::telemetry::{host_report, tally};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use axum::response::IntoResponse;
use gramme_api::layout::NodeName;
use gramme_api::ring::{self, Home, HomeReply, Placement};
use gramme_api::status::{self as api, Colour, Standing};
use gramme_api::traffic::{BucketConflicts, Conflicts, Latency, Load, PartitionLoad};
use gramme_core::collection::elements_of;
use gramme_core::gossip::user::Right;
use gramme_core::limits::REQUEST_MS;
use gramme_core::{Member, NodeId, PartitionId, Record};
use gramme_node::Ring;
use gramme_node::request::{self, Call, Health, Lag, PeerStatus, Refilling, Status};
use gramme_storage::Engine;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

/// `GET /v1/cluster/status`. Clients use it to discover the other nodes, so any user may call it, but without the `metrics` or `backup`
/// permission it returns only the members' addresses.
pub(crate) async fn status(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Response<Body>, Problem> {
    input::query(&parts.uri, &[])?;
    let mut status = local_status(&service).await;
    if admit::authenticate(&service, &parts.headers)
        .is_some_and(|user| user.may(Right::Metrics) || user.may(Right::Backup))
    {
        if Form::preferred(&parts.headers) == Form::Compact {
            compact::status(&mut status);
        }
        return Ok(compact::varies(Json(status).into_response()));
    }
    let api::Status { cluster, version, members, .. } = status;
    let address = |api::Member { id, name, http, resp, .. }| api::MemberAddress { id, name, http, resp };
    let members = members.into_iter().map(address).collect();
    Ok(Json(api::Addresses { cluster, version, members }).into_response())
}

/// Returns the status: what this node knows of itself and its cluster.
pub(super) async fn local_status(service: &Service) -> api::Status {
    let shards = service.statuses().await;
    let ring = service.cluster.ring();
    let layout = &ring.reads;
    let members = service.cluster.members();
    let tallies = service.metrics.tallies();
    api::Status {
        cluster: service.cluster.hello.cluster.to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        layout: api::LayoutSummary {
            version: layout.version(),
            hash: layout.hash().to_string(),
            n: layout.n() as u64,
            partitions: layout.partitions() as u64,
            spread: host_report::zone_spread(layout),
        },
        node: node_status(service, &shards).await,
        refilling: refills(service, &shards),
        behind: lags(service, &shards),
        members: members.iter().map(|member| member_status(service, &ring, &shards, member)).collect(),
        store: store_status(service, &shards),
        memory: service.memory.status(),
        audits: api::Audits {
            oldest_ms: max(&shards, |shard| shard.audits.oldest_ms),
            verified_ms: shards.iter().filter_map(|shard| shard.audits.verified_ms).max(),
            pairs: sum(&shards, |shard| shard.audits.pairs as u64),
            missing: sum(&shards, |shard| shard.audits.missing as u64),
            different: sum(&shards, |shard| shard.audits.different as u64),
            interval_ms: max(&shards, |shard| shard.audits.interval_ms),
        },
        latency: Latency {
            before: service.metrics.latency_history.oldest(Instant::now()),
            ..tally::latency(&tallies)
        },
        conflicts: conflicts(&tallies, &shards),
        load: load::summary(service),
        recent: service.metrics.recent.until(Totals::now(tally::requests(&tallies))),
        region: ring.newest.regions().name.clone(),
        region_id: (!ring.newest.regions().is_empty()).then(|| service.region_id().to_string()),
        regions: regions::status(service, &shards),
        feeds: service.metrics.feeds.status(),
        restore_point: service.metrics.restore_points.newest(Instant::now()),
        quotas: shards.iter().take(1).flat_map(|shard| &shard.quotas).map(quota).collect(),
        regions_ever_linked: ring.newest.regions().all().iter().map(|region| region.id.to_string()).collect(),
        secret: service.cluster.keyring.status(),
        machine: service.host.status().await,
    }
}

fn sum(shards: &[Status], metric: fn(&Status) -> u64) -> u64 {
    shards.iter().map(metric).sum()
}

fn max(shards: &[Status], metric: fn(&Status) -> u64) -> u64 {
    shards.iter().map(metric).max().unwrap_or(0)
}

async fn node_status(service: &Service, shards: &[Status]) -> api::Node {
    let (trust, store) = {
        let identity = service.cluster.identity.lock().await;
        (identity.trust(), identity.store())
    };
    api::Node {
        id: service.node().to_string(),
        name: service.name.clone(),
        zone: service.location.is_zone_set.then(|| service.location.zone.clone()),
        standing: Standing::new(shards.iter().all(|shard| shard.complete)),
        trust: trust.into(),
        store: store.to_string(),
        draining: service.is_draining(),
        uptime_ms: service.started.elapsed().as_millis() as u64,
        shards: service.shards.count() as u64,
        homes: sum(shards, |shard| shard.homes as u64),
        filling: sum(shards, |shard| shard.filling as u64),
        unseen: sum(shards, |shard| shard.unseen),
        hints: sum(shards, |shard| shard.hints.hints),
        hint_bytes: sum(shards, |shard| shard.hints.bytes),
        hint_bytes_max: sum(shards, |shard| shard.hints.bytes_max),
        hint_stores: sum(shards, |shard| shard.hints.stores as u64),
        hint_oldest_ms: max(shards, |shard| shard.hints.oldest_ms),
        hint_alarm: shards.iter().any(|shard| shard.hints.alarm),
        in_flight: sum(shards, |shard| shard.in_flight as u64),
        overload: overload(shards),
        disk_stalls: shards.iter().any(|shard| shard.disk_stalls),
        disk_stall_ms: Some(max(shards, |shard| shard.disk_stall.as_millis() as u64)).filter(|ms| *ms > 0),
        clock: api::Clock {
            sure: shards.iter().all(|shard| shard.clock.sure),
            ahead_ms: shards[0].clock.ahead_ms,
        },
        background: api::Background {
            budget_bytes_per_s: sum(shards, |shard| shard.admission.budget_bytes_per_s),
            drawn_bytes_per_s: sum(shards, |shard| shard.admission.drawn_bytes_per_s),
            foreground_p99_us: max(shards, |shard| shard.admission.foreground_p99_us),
            limit_us: max(shards, |shard| shard.admission.limit_us),
            sync_p99_us: max(shards, |shard| shard.admission.sync_p99_us),
            waiting: sum(shards, |shard| shard.admission.waiting as u64),
        },
        clients: api::Clients { http: service.clients(Door::Http), resp: service.clients(Door::Resp) },
    }
}

fn overload(shards: &[Status]) -> Option<api::Overload> {
    let overloaded = shards.iter().filter_map(|shard| Some((shard.queueing_delay, shard.overload.as_ref()?)));
    overloaded.max_by_key(|(delay, _)| *delay).map(|(delay, overload)| api::Overload {
        delay_ms: delay.as_millis() as u64,
        resource: if overload.is_disk_bound { "disk" } else { "processor" }.to_owned(),
        bucket: overload.bucket.clone(),
    })
}

fn store_status(service: &Service, shards: &[Status]) -> api::Store {
    let stats = service.store.stats();
    let blocking = shards.iter().flat_map(|shard| &shard.reclaim_blocked_by);
    let blocking: BTreeSet<String> = blocking.map(|&id| service.cluster.name_of(id)).collect();
    let mut hidden_keys = std::collections::BTreeMap::new();
    for (bucket, keys) in shards.iter().flat_map(|shard| &shard.hidden_keys) {
        *hidden_keys.entry(bucket.clone()).or_default() += keys;
    }
    api::Store {
        engine: service.store.name().to_owned(),
        stored_bytes: stats.stored_bytes,
        batches: stats.batches,
        syncs: stats.syncs,
        sync_mean_us: stats.sync_nanos.checked_div(stats.syncs).unwrap_or(0) / 1000,
        sync_max_us: stats.sync_nanos_max / 1000,
        broken: shards.iter().find_map(|shard| shard.broken.clone()),
        full: shards.iter().any(|shard| shard.full),
        damaged_rows: sum(shards, |shard| shard.damaged as u64),
        damaged_partitions: sum(shards, |shard| shard.damaged_partitions as u64),
        // Kept for clients that read it.
        reclaim: true,
        tombstones: sum(shards, |shard| shard.tombstones),
        reclaim_blocked_by: blocking.into_iter().collect(),
        holes: sum(shards, |shard| shard.holes as u64),
        hidden_keys,
    }
}

fn quota(status: &gramme_node::QuotaStatus) -> api::Quota {
    api::Quota {
        bucket: status.bucket.clone(),
        keys: status.used.keys,
        keys_max: status.quota.keys_max,
        bytes: status.used.bytes,
        bytes_max: status.quota.bytes_max,
        refuses_keys: status.reached.keys_max > 0,
        refuses_bytes: status.reached.bytes_max > 0,
    }
}

/// Returns the partitions that are being refilled after data loss, and the homes from which they still need data.
fn refills(service: &Service, shards: &[Status]) -> Vec<api::Refill> {
    let entry = |refilling: &Refilling| {
        let from: Vec<String> = refilling.from.iter().map(|home| service.cluster.name_of(*home)).collect();
        api::Refill { partition: refilling.partition.0, from }
    };
    shards.iter().flat_map(|shard| &shard.refilling).map(entry).collect()
}

/// Returns, for each partition and each of its other homes, how many writes this node was missing at their last comparison.
fn lags(service: &Service, shards: &[Status]) -> Vec<api::Lag> {
    let entry = |lag: &Lag| api::Lag {
        partition: lag.partition.0,
        peer: service.cluster.name_of(lag.peer),
        unseen: lag.unseen,
        known_for_ms: lag.known_for.as_millis() as u64,
        backlog: lag.is_backlog,
    };
    shards.iter().flat_map(|shard| &shard.behind).map(entry).collect()
}

/// Returns how often keys had siblings, and how many keys in each bucket have siblings now.
fn conflicts(tallies: &[Arc<Tally>], shards: &[Status]) -> Conflicts {
    let mut buckets: BTreeMap<&str, [usize; 2]> = BTreeMap::new();
    for conflicts in shards.iter().flat_map(|shard| &shard.conflicts) {
        let [keys, crowded] = buckets.entry(&conflicts.bucket).or_default();
        (*keys, *crowded) = (*keys + conflicts.keys, *crowded + conflicts.crowded);
    }
    let entry = |(bucket, [keys, crowded]): (&str, [usize; 2])| BucketConflicts {
        bucket: bucket.to_owned(),
        keys: keys as u64,
        crowded: crowded as u64,
    };
    Conflicts { buckets: buckets.into_iter().map(entry).collect(), ..tally::conflicts(tallies) }
}

fn member_status(service: &Service, ring: &Ring, shards: &[Status], member: &Member) -> api::Member {
    let is_self = member.id == service.node();
    let statuses: Vec<PeerStatus> = shards
        .iter()
        .filter_map(|shard| shard.peers.iter().find(|peer| peer.node == member.id))
        .copied()
        .collect();
    let (http, resp) = doors_of(service, member);
    let worst = if is_self { Some(Health::Up) } else { statuses.iter().map(|peer| peer.health).max() };
    let (health, colour) = match worst {
        Some(Health::Up) => (api::Health::Up, Colour::Green),
        Some(Health::Suspect) => (api::Health::Suspect, Colour::Yellow),
        Some(Health::Down) | None => (api::Health::Down, Colour::Red),
    };
    api::Member {
        id: member.id.to_string(),
        name: member.name.clone(),
        zone: member.zone.clone(),
        weight: member.weight,
        slots: ring.reads.slots_of(member.id),
        peer: ring.peers.get(&member.id).map_or(&member.address, |peer| &peer.address).clone(),
        http,
        resp,
        is_self,
        connected: is_self || (!statuses.is_empty() && statuses.iter().all(|peer| peer.connected)),
        relayed_by: statuses
            .iter()
            .find_map(|peer| peer.relayed_by)
            .map(|relay| service.cluster.name_of(relay)),
        health,
        colour,
        degraded: statuses.iter().any(|peer| peer.degraded),
        p50_us: statuses.iter().map(|peer| peer.p50_us).max().unwrap_or(0),
        p99_us: statuses.iter().map(|peer| peer.p99_us).max().unwrap_or(0),
    }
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
pub(crate) async fn load(State(service): State<Arc<Service>>, parts: Parts) -> Result<Json<Load>, Problem> {
    input::query(&parts.uri, &[])?;
    let layout = service.layout();
    let (window, requests) = service.load.recent(Instant::now());
    let partitions = requests.iter().enumerate().filter(|(_, count)| count.all() > 0).map(|(at, count)| {
        let homes = layout.homes(PartitionId(at as u16)).iter();
        let homes: Vec<String> = homes.map(|home| service.cluster.name_of(*home)).collect();
        PartitionLoad { partition: at as u16, reads: count.reads, writes: count.writes, homes }
    });
    Ok(Json(Load {
        node: service.node().to_string(),
        name: service.name.clone(),
        window_ms: window.as_millis() as u64,
        imbalance: imbalance_of(&layout, &requests),
        partitions: partitions.collect(),
        busy: busy::collections(&service, &parts.headers).await,
        hot_keys: busy::hot_keys(&service, &parts.headers, window),
    }))
}

/// `GET /v1/ring/{bucket}/{key}`: returns the key's homes, and what each one stores.
pub(crate) async fn ring(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<Placement>, Problem> {
    let key = input::key_of(&parts.uri, RING)?;
    let call = Call::new(REQUEST_MS, request::Request::Locate(key.clone()));
    let located = match service.shards.call(call).await {
        request::Response::Located(located) => located,
        other => return Err(failed(other)),
    };
    let name = |node: NodeId| service.cluster.name_of(node);
    let homes = located.homes.iter().map(|(node, stored)| {
        let reply = match stored {
            Ok(record) => HomeReply::Holds(record.as_ref().map(|record| describe(record, located.now_ms))),
            Err(error) => HomeReply::Error(error.clone()),
        };
        Home { node: node.to_string(), name: name(*node), reply }
    });
    let fallbacks =
        located.fallbacks.iter().map(|&node| NodeName { node: node.to_string(), name: name(node) });
    Ok(Json(Placement {
        key: key_name(&key),
        partition: located.partition.0,
        homes: homes.collect(),
        fallbacks: fallbacks.collect(),
    }))
}

fn describe(record: &Record, now_ms: u64) -> ring::Record {
    let siblings = record.siblings().iter().map(|sibling| {
        let elements = elements_of(sibling).filter(|_| sibling.is_live(now_ms));
        let bytes = sibling
            .live_value(now_ms)
            .map(|value| value.len() as u64)
            .or(elements.map(|elements| elements.bytes()));
        ring::Sibling {
            id: sibling.dot.to_string(),
            time: crate::keys::written_at(sibling),
            bytes,
            deleted: bytes.is_none(),
        }
    });
    ring::Record { etag: format!("{:016x}", record.tag()), siblings: siblings.collect() }
}

/// `GET /livez`: shows only that the process is alive.
pub(crate) async fn livez() -> &'static str {
    "ok\n"
}

/// `GET /readyz`: reports whether clients should use this node. With `?verbose`, lists each check, and says whether it is a member.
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
        text.extend(changes::membership(&service).await.map(|word| format!("ring: {word}\n")));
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
    let sum = sizes::local(&service, &sizes::all_partitions(&service), Replicas::FirstHome).await;
    let coverage = sum.partitions().len() as f64 / service.partitions() as f64;
    service.metrics.buckets.update(sum.into_buckets(), coverage);
    let mut response = Response::new(Body::from(service.metrics.text(format)));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(format.media()));
    response
}

pub(crate) const RING: &str = "/v1/ring/";
