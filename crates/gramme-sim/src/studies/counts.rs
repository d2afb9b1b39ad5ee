//! Counts the messages, socket writes, wake-ups and syncs of a Redis command, summed over a healthy cluster. Unlike times, the counts
//! are deterministic, so a test holds them.

use super::cost::start_cluster;
use crate::harness::cluster::{CallResult, Cluster};
use crate::world::traffic::Activity;
use bytes::Bytes;
use clap::Args;
use futures_util::future::join_all;
use gramme_core::{Content, Key, RequestId};
use gramme_node::request::{Call, Get, Request, Response};
use gramme_wire::Put;
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Command, Run};
use serde::Serialize;
use std::process::ExitCode;

#[derive(Args, Clone, Copy, Debug)]
pub struct CountsArguments {
    /// The number of nodes; each key has this many copies
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    nodes: u8,
    /// How long a message between two nodes takes, in microseconds
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..=20_000))]
    delay_us: u64,
    /// Print JSON instead of a table
    #[arg(long)]
    json: bool,
}

/// What one command costs on average.
#[derive(Debug, Serialize)]
struct Counts {
    command: &'static str,
    clients: usize,
    messages: f64,
    socket_writes: f64,
    wakeups: f64,
    syncs: f64,
    /// The mean latency at the client.
    latency_ms: f64,
}

/// Runs the command.
pub fn run_cli(&CountsArguments { nodes, delay_us, json }: &CountsArguments) -> ExitCode {
    let all = COMMANDS
        .into_iter()
        .flat_map(|command| CLIENTS.map(|clients| count(command, nodes.into(), clients, delay_us)));
    if json {
        println!("{}", serde_json::json!(all.collect::<Vec<_>>()));
        return ExitCode::SUCCESS;
    }
    println!("command  clients  messages  socket writes  wake-ups  syncs  latency, ms");
    for Counts { command, clients, messages, socket_writes, wakeups, syncs, latency_ms } in all {
        println!(
            "{command:<7}{clients:>9}{messages:>10.1}{socket_writes:>15.1}{wakeups:>10.1}{syncs:>7.2}{latency_ms:>13.1}"
        );
    }
    ExitCode::SUCCESS
}

/// Sends a command once for each key. The clients are spread over the nodes, and each waits for its reply.
fn count(command: &'static str, nodes: usize, clients: usize, delay_us: u64) -> Counts {
    let (world, cluster) = start_cluster(|options| {
        (options.hosts, options.n, options.cache_bytes) = (nodes, nodes, 16 << 20);
        options.usual_paths = true;
        (options.wall_offset_ms, options.drift_ppm) = (vec![0; nodes], vec![0; nodes]);
        (options.net.base_us, options.net.jitter_us, options.net.straggler_permille) = (delay_us, 50, 0);
        (options.disk.sync_us, options.disk.is_log, options.disk.has_index) = (500, true, true);
    });
    let send_all = |command: &'static str, prefix: &'static str| {
        let cluster = cluster.clone();
        let client = move |number: usize| send(cluster.clone(), number, clients, command, prefix);
        world
            .run_for(LIMIT_NS, join_all((0..clients).map(client)))
            .expect("the clients finish")
            .into_iter()
            .sum::<u64>()
    };
    // This also gives every partition a primary.
    send_all("SET", "string");
    world.traffic.take();
    world.activity.replace(Some(Activity::default()));
    let waited_ns = send_all(command, if matches!(command, "GET" | "SET") { "string" } else { "new" });
    let (traffic, activity) = (world.traffic.take(), world.activity.take().unwrap_or_default());
    world.end();
    let each = |total: u64| total as f64 / KEYS as f64;
    Counts {
        command,
        clients,
        messages: each(traffic.request_messages),
        socket_writes: each(activity.socket_writes.len() as u64),
        wakeups: each(activity.wakeups.len() as u64),
        syncs: each(activity.syncs),
        latency_ms: each(waited_ns) / 1e6,
    }
}

/// Sends the commands of one client. Returns how many nanoseconds they have taken.
async fn send(
    cluster: Cluster,
    client: usize,
    clients: usize,
    command: &'static str,
    prefix: &'static str,
) -> u64 {
    let began = cluster.world().now();
    for number in (client..KEYS).step_by(clients) {
        let call = Call::new(1000, request(command, format!("{prefix}:{number}")));
        let result = cluster.call(client % cluster.options().hosts, call).await;
        let has_succeeded = match &result {
            CallResult::Answered(Response::Ran(ran)) => {
                matches!(ran.replies[..], [Reply::Ok | Reply::Integer(1)])
            }
            CallResult::Answered(response) => !matches!(response, Response::Failed(_)),
            _ => false,
        };
        assert!(has_succeeded, "a healthy cluster serves every {command}: {result:?}");
    }
    cluster.world().now() - began
}

fn request(command: &str, name: String) -> Request {
    let (key, value) =
        (Key::new("default", name.as_bytes()).expect("a key"), Bytes::from_static(&[b'v'; 100]));
    let words: Vec<Bytes> = match command {
        "GET" => return Request::GetString(Get::new(key)),
        "SET" => return Request::SetString(Box::new(Put::new(key, Content::Value(value), RequestId(0)))),
        "INCR" => vec!["INCR".into(), name.into()],
        "HSET" => vec!["HSET".into(), name.into(), "field".into(), value],
        _ => vec!["SET".into(), name.into(), value, "NX".into()],
    };
    Request::Run(Box::new(Run::pipeline(vec![Command::new(0, words)])))
}

const COMMANDS: [&str; 5] = ["GET", "SET", "INCR", "HSET", "SET NX"];
const CLIENTS: [usize; 3] = [1, 33, 129];
const KEYS: usize = 1290;
const LIMIT_NS: u64 = 600_000_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    /// The limits are the figures of docs/benchmarks.md, rounded up.
    #[test]
    fn commands_take_no_more_messages_and_syncs_than_the_manual_says() {
        let limits = [
            ("GET", 1, 2.1, 0.1),
            ("SET", 1, 5.5, 3.1),
            ("INCR", 1, 7.5, 3.1),
            ("INCR", 129, 3.0, 0.3),
            ("HSET", 129, 3.0, 0.3),
            ("SET NX", 129, 3.0, 0.3),
        ];
        for (command, clients, messages, syncs) in limits {
            let counts = count(command, 3, clients, 200);
            assert!(counts.messages <= messages && counts.syncs <= syncs, "{counts:?}");
        }
    }

    #[test]
    fn five_copies_are_replicated_in_batches_too() {
        let [alone, together] = [1, 215].map(|clients| count("INCR", 5, clients, 200).messages);
        assert!(together < 0.7 * alone, "{together} messages, and {alone} with one client");
    }
}
