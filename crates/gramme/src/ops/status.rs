//! `gramme status`: shows the cluster's health on one screen. The queried node polls all members and evaluates their replies
//! (`/v1/cluster/overview`). This command only formats the result.

mod feeds;
pub(crate) mod load;
mod regions;
mod restore_points;
pub(crate) mod revoked;
mod strict;

use crate::ops::top::latency::Histogram;
use clap::Args;
use gramme_api::layout::Layouts;
use gramme_api::overview::{ListedProblem, NodeOverview, Overview, State};
use gramme_api::status::Status as NodeStatus;
use gramme_api::transfers::TransferSummary;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::natural;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{counted, lines_hiding, print_json, print_text, table};
use gramme_cli::overview::{statuses, versions};
use gramme_cli::ring_change::{describe_change, fetch_transfers, non_member_notice, partitions, remarks};
use gramme_client::Client;
use gramme_text::figures::{bytes, span};
use load::Load;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme status\n  gramme status --load\n  gramme status --node http://127.0.0.1:7410 --json"
)]
pub(crate) struct Status {
    /// Show where client requests go: the busiest partitions, and each node's share
    #[arg(long)]
    load: bool,
    /// Print each node's response as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Status {
    pub(crate) fn run(self) -> Result<(), Failure> {
        self.nodes.clone().with_client(|client| async move {
            let prints_response = self.json && !self.load;
            let mut response =
                if prints_response { client.overview().await? } else { client.compact_overview().await? };
            let mut overview: Overview = parse(&response)?;
            if !self.json {
                overview.nodes.sort_by_cached_key(|node| natural::key(&node.name));
            }
            if self.load {
                let load = Load::from_responses(client.loads().await)?;
                let nodes = &overview.nodes;
                return if self.json {
                    print_json(&load.json(nodes))
                } else {
                    print_text(&load.render(nodes))
                };
            }
            let ring = RingStatus::fetch(&client).await;
            if !self.json {
                let mut lines = ring.lines();
                let outside: Vec<String> =
                    non_member_layouts(&client).await.iter().filter_map(non_member_notice).collect();
                lines.retain(|line| !outside.contains(line));
                lines.extend(outside);
                return print_text(&render(&overview, &lines));
            }
            response["ring"] = ring.json();
            print_json(&response)
        })
    }
}

/// The ring as the queried node sees it and, during a change, the transfers of all nodes.
enum RingStatus {
    Known { layout: Box<Layouts>, transfers: Vec<TransferSummary> },
    Unknown(String),
}

impl RingStatus {
    async fn fetch(client: &Client) -> RingStatus {
        let response = client.layout().await.map_err(|error| error.to_string());
        match response
            .and_then(|json| parse::<Layouts>(&json).map_err(|failure| failure.message().to_owned()))
        {
            Ok(layout) => {
                let transfers = if layout.changing { fetch_transfers(client).await } else { Vec::new() };
                RingStatus::Known { layout: Box::new(layout), transfers }
            }
            Err(error) => RingStatus::Unknown(error),
        }
    }

    fn json(&self) -> Json {
        match self {
            RingStatus::Known { layout, transfers } => {
                let (received, total) = partitions(transfers);
                json!({ "layout": layout, "partitions_there": received, "partitions": total })
            }
            RingStatus::Unknown(error) => json!({ "error": error }),
        }
    }

    fn lines(&self) -> Vec<String> {
        match self {
            RingStatus::Known { layout, transfers } => {
                let change = describe_change(layout, transfers)
                    .map(|change| format!("the ring is changing: {change}"));
                change.into_iter().chain(remarks(layout)).collect()
            }
            RingStatus::Unknown(error) => {
                vec![format!("warning  cannot determine whether the ring is changing: {error}")]
            }
        }
    }
}

/// Fetches the layouts of the nodes that reported that they are not members.
pub(crate) async fn non_member_layouts(client: &Client) -> Vec<Layouts> {
    let requests = client
        .outside()
        .into_iter()
        .map(|node| async move { parse::<Layouts>(&client.layout_of(&node).await.ok()?).ok() });
    let mut layouts = Vec::new();
    for layout in requests {
        layouts.extend(layout.await);
    }
    layouts
}

fn render(overview: &Overview, ring: &[String]) -> String {
    let (local, nodes) = (&overview.local, &overview.nodes);
    let zones: BTreeSet<&String> = nodes.iter().map(|node| &node.described.zone).collect();
    let mut text = format!(
        "{:<10}{}\ncluster {}  v{}   {}, {}, {} partitions, N={}\n",
        overview.verdict.level.as_str().to_uppercase(),
        overview.verdict.sentence,
        local.cluster,
        local.version,
        counted(zones.len() as u64, "zone", "zones"),
        counted(nodes.len() as u64, "node", "nodes"),
        local.layout.partitions,
        local.layout.n,
    );
    let mut rows = table([
        "NODE",
        "ZONE",
        "STATE",
        "OWNS",
        "STORED",
        "MEMORY",
        "HINTS",
        "IN FLIGHT",
        "P99",
        "FSYNC",
        "UPTIME",
    ]);
    for node in nodes {
        let status = node.status.as_ref();
        let or_dash = |cell: Option<String>| cell.unwrap_or_else(|| "-".to_string());
        let metric = |format: fn(&NodeStatus) -> String| or_dash(status.map(format));
        let star = if node.described.is_self { "*" } else { "" };
        // Hide the latency of a node that is down, because it would be stale.
        let p99_us = Some(node.described.p99_us).filter(|us| *us > 0 && node.state != State::Down);
        rows.add_row([
            format!("{}{star}", node.name),
            node.described.zone.clone(),
            node.state.to_string(),
            format!("{:.1}%", node.share * 100.0),
            metric(|status| bytes(status.store.stored_bytes)),
            or_dash(status.and_then(|status| Some(format!("{}%", status.memory.percent()?)))),
            metric(|status| status.node.hints.to_string()),
            metric(|status| status.node.in_flight.to_string()),
            or_dash(p99_us.map(micros)),
            metric(|status| micros(status.store.sync_mean_us)),
            metric(|status| span(status.node.uptime_ms / 1000)),
        ]);
    }
    text.push_str(&lines_hiding(&rows, &["IN FLIGHT", "OWNS", "FSYNC", "P99"]));
    for table in
        [regions::render(overview), strict::render(overview), feeds::render(overview)].into_iter().flatten()
    {
        text.push_str(&format!("\n\n{table}"));
    }
    if let Some(line) = buffered(nodes) {
        text.push_str(&format!("\n{line}"));
    }
    text.extend(nodes.iter().filter_map(connections).map(|line| format!("\n{line}")));
    if let Some(line) = versions(nodes) {
        text.push_str(&format!("\n{line}"));
    }
    text.extend(restore_points::render(overview).map(|line| format!("\n{line}")));
    text.extend(revoked::summary(overview).map(|line| format!("\n{line}")));
    for (bucket, keys) in conflicts(nodes) {
        let keys = counted(keys, "key has", "keys have");
        text.push_str(&format!("\nbucket {bucket}: {keys} several values: gramme ls {bucket} --conflicts"));
    }
    ring.iter().for_each(|line| text.push_str(&format!("\n{line}")));
    for ListedProblem { subject, problem, .. } in overview.list_problems() {
        text.push_str(&format!("\nwarning  {subject}: {problem}"));
    }
    text.push_str("\n* the queried node. P99: 99th percentile latency of its recent requests to each");
    text
}

/// Returns the number of keys with several values, for each bucket that has any.
pub(crate) fn conflicts(nodes: &[NodeOverview]) -> BTreeMap<String, u64> {
    let mut counts = BTreeMap::new();
    for report in statuses(nodes).flat_map(|status| &status.conflicts.buckets) {
        *counts.entry(report.bucket.clone()).or_default() += report.keys;
    }
    counts
}

/// Describes a node's connections, if they are enough to matter for its memory.
fn connections(node: &NodeOverview) -> Option<String> {
    let clients = &node.status.as_ref()?.node.clients;
    let count = (clients.http + clients.resp) as u64;
    (count >= CONNECTIONS_SHOWN_FROM).then(|| {
        let (connections, memory) =
            (counted(count, "connection", "connections"), bytes(count * IDLE_CONNECTION_BYTES));
        format!("{} has {connections} of clients, which take at least {memory}", node.name)
    })
}

const CONNECTIONS_SHOWN_FROM: u64 = 1000;
/// HTTP and TLS take more, and so does a connection with a request in progress.
const IDLE_CONNECTION_BYTES: u64 = 3 << 10;

/// Describes the window in which a crash could lose a buffered write, if there were any such writes.
fn buffered(nodes: &[NodeOverview]) -> Option<String> {
    let mut all = Histogram::default();
    statuses(nodes).for_each(|status| all.merge(&Histogram::new(&status.latency.buffered)));
    let (p999, longest) = (micros(all.quantile_us(0.999)?), micros(all.quantile_us(1.0)?));
    Some(format!(
        "99.9% of buffered writes were on disk within {p999} of being acknowledged, all within {longest}"
    ))
}

fn micros(us: u64) -> String {
    if us < 10_000 { format!("{:.1} ms", us as f64 / 1000.0) } else { format!("{} ms", us / 1000) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;

    #[test]
    fn a_healthy_cluster_fits_one_screen() {
        let node = |index: usize| {
            json!({
                "name": format!("n{index}"), "state": "up", "colour": "green", "share": 1.0 / 3.0,
                "described": { "zone": format!("z{index}"), "self": index == 0, "p99_us": index * 1500 },
                "says": {
                    "node": { "hints": 0, "in_flight": 2, "uptime_ms": 65_000 },
                    "store": { "stored_bytes": 1_536_000, "sync_mean_us": 850 },
                    "memory": { "used_bytes": 420, "limit_bytes": if index > 0 { 1000 } else { 0 } },
                },
                "problems": [],
            })
        };
        let mut overview = json!({
            "verdict": {
                "level": "healthy",
                "sentence": "3 of 3 nodes up; any 1 may fail without failing a request at quorum",
            },
            "nodes": [node(0), node(1), node(2)],
            "asked": { "cluster": "c1", "version": "0.1.0", "layout": { "n": 3, "partitions": 256 } },
        });
        let expected = "HEALTHY   3 of 3 nodes up; any 1 may fail without failing a request at quorum\n\
            cluster c1  v0.1.0   3 zones, 3 nodes, 256 partitions, N=3\n\
            NODE  ZONE  STATE  OWNS   STORED   MEMORY  HINTS  IN FLIGHT  P99     FSYNC   UPTIME\n\
            n0*   z0    up     33.3%  1.5 MiB  -       0      2          -       0.8 ms  1 min\n\
            n1    z1    up     33.3%  1.5 MiB  42%     0      2          1.5 ms  0.8 ms  1 min\n\
            n2    z2    up     33.3%  1.5 MiB  42%     0      2          3.0 ms  0.8 ms  1 min\n\
            * the queried node. P99: 99th percentile latency of its recent requests to each";
        assert_eq!(render(&fixture(&overview), &[]), expected);

        let mut busy = overview.clone();
        busy["nodes"][1]["says"]["node"]["clients"] = json!({ "http": 192, "resp": 8000 });
        let output = render(&fixture(&busy), &[]);
        assert!(
            output.contains("\nn1 has 8,192 connections of clients, which take at least 24 MiB\n"),
            "{output}"
        );

        overview["change"] =
            json!({ "problems": [{ "what": "it waits for n3", "remedy": "start it again" }] });
        overview["nodes"][0]["says"]["latency"] = json!({ "buffered": [[5381, 9999], [12_177, 1]] });
        for node in 0..2_usize {
            let buckets = json!([{ "bucket": "carts", "keys": 2 - node, "crowded": 0 }]);
            overview["nodes"][node]["says"]["conflicts"] =
                json!({ "versions": [4994, 5, 1, 0], "buckets": buckets });
        }
        (overview["nodes"][2]["says"], overview["nodes"][2]["colour"]) = (Json::Null, "red".into());
        overview["nodes"][2]["problems"] = json!([{ "what": "it is down", "remedy": "start it again" }]);
        let output = render(&fixture(&overview), &["n4 asks to join: gramme cluster join n4".to_string()]);
        let buffered =
            "\n99.9% of buffered writes were on disk within 5.4 ms of being acknowledged, all within 12 ms\n";
        assert!(output.contains(buffered), "{output}");
        let versions =
            "\n99.88% of reads found one value, 0.10% two and 0.02% more since the nodes started\n";
        assert!(output.contains(versions), "{output}");
        let conflicts = "\nbucket carts: 3 keys have several values: gramme ls carts --conflicts\n";
        assert!(output.contains(conflicts), "{output}");
        assert!(output.contains("\nn4 asks to join: gramme cluster join n4\nwarning  n2"), "{output}");
        assert!(
            output.contains("\nwarning  n2: it is down: start it again\nwarning  the ring: it waits for n3"),
            "{output}"
        );
    }

    #[test]
    fn a_zone_that_is_down_gets_one_warning() {
        let problems = json!([{ "what": "it is down", "remedy": "start it again" }]);
        let node = |name: &str, in_outage: bool| json!({ "name": name, "in_outage": in_outage, "problems": problems });
        let overview = json!({
            "nodes": [node("n1", true), node("n2", true), node("n3", false)],
            "outages": [{ "subject": "zone a", "what": "all its 2 nodes are down", "remedy": "start them" }],
        });
        let output = render(&fixture(&overview), &[]);
        let warnings: Vec<&str> = output.lines().filter_map(|line| line.strip_prefix("warning  ")).collect();
        assert_eq!(
            warnings,
            ["zone a: all its 2 nodes are down: start them", "n3: it is down: start it again"]
        );
    }

    #[test]
    fn times_are_short() {
        assert_eq!([0, 850, 12_345].map(micros), ["0.0 ms", "0.8 ms", "12 ms"]);
    }
}
