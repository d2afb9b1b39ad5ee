//! The text that `gramme dev` prints when its cluster is ready: the nodes, and some commands to try.

use super::control::node_table;
use super::directory::DevCluster;
use gramme_cli::output::{counted, lines};
use serde_json::Value as Json;
use std::time::Duration;

/// Returns the text. `active` has the nodes that were not removed, and `status` describes every node.
pub(super) fn text(cluster: &DevCluster, active: &[usize], status: &[Json], elapsed: Duration) -> String {
    let listed: Vec<Json> = active.iter().take(LISTED_MAX).map(|node| status[*node].clone()).collect();
    let columns =
        [("NODE", "node"), ("REGION", "region"), ("HTTP", "http"), ("REDIS", "resp"), ("PEERS", "peer")];
    let mut nodes = lines(&node_table(&listed, &columns));
    if active.len() > LISTED_MAX {
        nodes.push_str(&format!("\nand {} more: {}", active.len() - LISTED_MAX, cluster.command("status")));
    }
    let (regions, examples) = match &cluster.spec.regions[..] {
        names @ [_, other, ..] => (
            format!(
                "Regions {} are linked, with a round trip of {} ms.\n",
                names.join(", "),
                cluster.region_delay.as_millis()
            ),
            region_examples(cluster, active, other),
        ),
        _ => (String::new(), examples(cluster, active)),
    };
    format!(
        "{} in {dir}, ready in {:.1} s\n\n{nodes}\n\n{regions}In a browser: http://{}/ui\n\nTry\n  {}\n\n\
         Ctrl-C stops all nodes; {dir} {fate}.",
        counted(active.len() as u64, "node", "nodes"),
        elapsed.as_secs_f64(),
        cluster.http(first(active)),
        examples.join("\n  "),
        dir = cluster.dir.display(),
        fate = if cluster.is_temporary { "is then deleted" } else { "keeps the data" },
    )
}

fn examples(cluster: &DevCluster, active: &[usize]) -> Vec<String> {
    let (first, last) = (first(active), active.last().copied().unwrap_or(0));
    let (second, node) = (active.get(1).copied().unwrap_or(first), node_flag(cluster, first));
    vec![
        format!("curl -X PUT -d pen http://{}/v1/kv/carts/u42", cluster.http(first)),
        format!("curl -i http://{}/v1/kv/carts/u42", cluster.http(last)),
        format!("{} set greeting hello", redis_cli(cluster, second)),
        format!("gramme import FILE.tsv --bucket packages --key COLUMN{node}"),
        format!("gramme status{node}"),
        cluster.command(&format!("kill {second}")),
    ]
}

/// Returns commands that write in the first region and in `other`, with and without the link.
fn region_examples(cluster: &DevCluster, active: &[usize], other: &str) -> Vec<String> {
    let here = first(active);
    let there =
        active.iter().copied().find(|node| cluster.spec.region_of(*node) == Some(other)).unwrap_or(here);
    vec![
        format!("curl -X PUT -d pen http://{}/v1/kv/carts/u42", cluster.http(here)),
        format!("curl -i http://{}/v1/kv/carts/u42", cluster.http(there)),
        cluster.command("cut"),
        format!("{} incr visits", redis_cli(cluster, here)),
        format!("{} incr visits", redis_cli(cluster, there)),
        format!("gramme status{}", node_flag(cluster, here)),
        cluster.command("restore"),
        format!("gramme status{}", node_flag(cluster, there)),
        format!("{} get visits", redis_cli(cluster, there)),
    ]
}

/// `active` is never empty: a cluster has at least N members.
fn first(active: &[usize]) -> usize {
    active.first().copied().unwrap_or(0)
}

/// Returns the flag with which a command contacts a node, or nothing if it does so by default.
fn node_flag(cluster: &DevCluster, node: usize) -> String {
    match cluster.http(node).as_str() {
        "127.0.0.1:7400" => String::new(),
        address => format!(" --node http://{address}"),
    }
}

fn redis_cli(cluster: &DevCluster, node: usize) -> String {
    format!("redis-cli -p {}", cluster.resp(node).rsplit_once(':').map_or("", |(_, port)| port))
}

/// How many nodes are listed. A larger cluster also reports its progress while it starts.
pub(super) const LISTED_MAX: usize = 10;
