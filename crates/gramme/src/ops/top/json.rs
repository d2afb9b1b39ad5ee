//! Formats each poll of `gramme top` as a line of JSON, for scripts.

use super::activity::Activity;
use super::ring;
use super::view::{Rate, View};
use crate::ops::status::load::Load;
use gramme_api::overview::NodeOverview;
use gramme_text::time::iso;
use serde_json::{Value as Json, json};

/// Returns the line for a response that arrived at `time_ms`.
pub(super) fn response_line(view: &View, load: Option<&Load>, time_ms: u64) -> Json {
    let overview = &view.overview;
    let shares = load.map(|load| load.shares(view.nodes())).unwrap_or_default();
    let nodes = view.nodes().iter().zip(&view.rows).enumerate().map(|(index, (node, row))| {
        let status = node.status.as_ref();
        let memory = status.map(|status| &status.memory);
        let silent = row.silent_for(view.at);
        json!({
            "name": node.name,
            "zone": node.described.zone,
            "weight": node.described.weight,
            "state": node.state,
            "colour": node.colour,
            "silent_ms": silent.map(|(time, _)| time.as_millis() as u64),
            "get": row.rates.as_ref().map(|rates| rate(&rates[0])),
            "put": row.rates.as_ref().map(|rates| rate(&rates[1])),
            "hints": status.map(|status| status.node.hints),
            "tombstones": status.map(|status| status.store.tombstones),
            "owns": node.share,
            "carries": shares.get(index).map(|share| share.carries),
            "stored_bytes": status.map(|status| status.store.stored_bytes),
            "disk_bytes": status.map(|status| status.machine.disk_bytes),
            "disk_free_bytes": status.map(|status| status.machine.disk_free_bytes),
            "memory_used_bytes": memory.map(|memory| memory.used_bytes),
            "memory_limit_bytes": memory.map(|memory| memory.limit_bytes),
            "problems": node.problems,
        })
    });
    let all = view.totals();
    let mut line = json!({
        "time": iso(time_ms),
        "asked": overview.local.node.name,
        "cluster": overview.local.cluster,
        "verdict": overview.verdict,
        "outages": overview.outages,
        "get": all.as_ref().map(|rates| rate(&rates[0])),
        "put": all.as_ref().map(|rates| rate(&rates[1])),
        "nodes": nodes.collect::<Vec<_>>(),
        "going_on": Activity::from_view(view).json(),
        "change": ring::json(&overview.change),
        "load": load.map(|load| load_json(load, view.nodes())),
    });
    if !overview.regions.is_empty() {
        line["regions"] = json!(overview.regions);
    }
    line
}

/// Returns the line for a request that failed at `time_ms`.
pub(super) fn error_line(error: &str, time_ms: u64) -> Json {
    json!({ "time": iso(time_ms), "error": error })
}

fn rate(rate: &Rate) -> Json {
    json!({
        "per_s": rate.per_s,
        "p50_us": rate.latency.quantile_us(0.5),
        "p99_us": rate.latency.quantile_us(0.99),
        "p999_us": rate.latency.quantile_us(0.999),
    })
}

fn load_json(load: &Load, members: &[NodeOverview]) -> Json {
    let hottest = load.hottest().into_iter().next().map(|(partition, rate)| {
        json!({ "partition": partition, "reads_per_s": rate.reads, "writes_per_s": rate.writes, "homes": rate.homes })
    });
    let hot_key = |(key, rate): &(_, f64)| {
        let mut entry = json!(key);
        entry["requests_per_s"] = json!(rate);
        entry
    };
    json!({
        "hot_keys": Vec::from_iter(load.hot_keys().iter().map(hot_key)),
        "requests_per_s": load.total(),
        "imbalance": load.imbalance(&load.shares(members), members),
        "hottest": hottest,
        "busy": load.busy(),
    })
}
