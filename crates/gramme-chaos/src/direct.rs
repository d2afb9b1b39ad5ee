//! The "direct" scenario measures the benefit of clients that know the homes of a key (section 6.4 and table 2 of the Dynamo paper).
//!
//! Two kinds of clients alternate on the same cluster, for two seconds each. One kind uses all nodes round-robin, as a load balancer does,
//! and a node that is not a home forwards the request. The other kind knows the ring and contacts a home.
//!
//! Messages between nodes are delayed by one to three milliseconds, because on one machine a hop would cost next to nothing. Writes are
//! buffered, because the fsyncs of nine nodes on one disk would hide the difference.

use super::proxy::Link;
use super::test_cluster::TestCluster;
use super::verdict::{Grade, Verdict};
use gramme_bench::processor_time;
use gramme_cli::failure::Failure;
use gramme_cli::output::{lines, print_json, print_line, table};
use gramme_client::{Client, Write};
use serde_json::{Value as Json, json};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::time::{interval, sleep};

/// The measurements of one kind of client.
#[derive(Default)]
struct Results {
    /// The latencies of reads and of writes, in microseconds.
    latencies: [Vec<u32>; 2],
    failed: u32,
    cpu: Duration,
}

/// Runs the scenario.
pub(super) async fn direct(cluster: &mut TestCluster, as_json: bool) -> Result<Grade, Failure> {
    let urls = cluster.urls();
    let nodes: Vec<usize> = cluster.members().iter().copied().collect();
    let pairs = nodes.iter().flat_map(|&from| nodes.iter().map(move |&to| (from, to)));
    let distance = |(from, to): (usize, usize)| Link::Late(HOP * (1 + (from + to) as u32 % 3));
    cluster.network.set(pairs.filter(|(from, to)| from != to).map(|pair| (pair, distance(pair))));
    let balanced = Client::builder().spread(true).direct(false).without_asking(&urls)?;
    let direct = Client::builder().spread(true).direct(true).without_asking(&urls)?;
    let mut results = [Results::default(), Results::default()];
    for turn in 0..=TURNS {
        for (client, results) in [&balanced, &direct].into_iter().zip(&mut results) {
            let measured = work(cluster, client, turn).await?;
            // The first turn is a warm-up: it creates the keys, and the clients learn the ring.
            if turn > 0 {
                results.add(measured);
            }
        }
    }
    cluster.network.heal();
    print_results(&results, as_json)
}

/// Runs clients at a steady rate for one turn.
async fn work(cluster: &TestCluster, client: &Client, turn: u32) -> Result<Results, Failure> {
    let (shared, stop) = (Rc::new(RefCell::new(Results::default())), Rc::new(Cell::new(false)));
    let processes = cluster.processes();
    let before = processor_time(&processes);
    let mut running = Vec::new();
    for number in 0..CLIENTS {
        let (client, shared, stop) = (client.clone(), shared.clone(), stop.clone());
        running.push(tokio::task::spawn_local(async move {
            let mut pace = interval(PACE);
            let mut step = number * 7 + turn;
            while !stop.get() {
                pace.tick().await;
                step += 1;
                let key = format!("key-{}", step * 31 % KEYS);
                let (begun, is_write) = (Instant::now(), turn == 0 || step.is_multiple_of(2));
                let is_done = if is_write {
                    let write = Write { buffered: Some(true), ..Write::default() };
                    client.put_with(BUCKET, &key, step.to_string(), &write).await.is_ok()
                } else {
                    client.get(BUCKET, key.as_bytes()).await.is_ok()
                };
                let took = begun.elapsed().as_micros().min(u32::MAX.into()) as u32;
                let mut shared = shared.borrow_mut();
                shared.latencies[usize::from(is_write)].push(took);
                shared.failed += u32::from(!is_done);
            }
        }));
    }
    sleep(TURN).await;
    stop.set(true);
    for worker in running {
        worker.await.map_err(|e| Failure::failed(format!("a client of the run broke: {e}")))?;
    }
    let mut results = shared.take();
    results.cpu = processor_time(&processes).zip(before).map_or(Duration::ZERO, |(now, before)| now - before);
    Ok(results)
}

impl Results {
    fn add(&mut self, other: Results) {
        for (took, others) in self.latencies.iter_mut().zip(other.latencies) {
            took.extend(others);
        }
        self.failed += other.failed;
        self.cpu += other.cpu;
    }

    /// Returns the p99.9 of reads and of writes, then the means of reads and of writes, in milliseconds.
    fn cells(&self) -> [f64; 4] {
        let ms = |took: &Vec<u32>| {
            let mut sorted = took.clone();
            sorted.sort_unstable();
            let p999 = sorted.get(sorted.len() * 999 / 1000).copied().unwrap_or_default();
            let mean = took.iter().map(|us| f64::from(*us)).sum::<f64>() / took.len().max(1) as f64;
            [f64::from(p999) / 1000.0, mean / 1000.0]
        };
        let [reads, writes] = [ms(&self.latencies[0]), ms(&self.latencies[1])];
        [reads[0], writes[0], reads[1], writes[1]]
    }

    fn cpu_us(&self) -> f64 {
        let done = self.latencies.iter().map(Vec::len).sum::<usize>().max(1);
        self.cpu.as_secs_f64() * 1e6 / done as f64
    }
}

fn print_results([balanced, direct]: &[Results; 2], as_json: bool) -> Result<Grade, Failure> {
    let mut verdict = Verdict::default();
    let failed = balanced.failed + direct.failed;
    verdict.add(failed > 0, Grade::Broken, format!("{failed} requests failed"));
    let (before, after) = (balanced.cells(), direct.cells());
    let is_lower = before.iter().zip(&after).all(|(before, after)| after < before);
    verdict.add(!is_lower, Grade::Slow, "not all four figures are lower for clients that know the homes");
    if as_json {
        let to_json = |cells: [f64; 4], results: &Results| -> Json {
            json!({
                "read_p999_ms": cells[0], "write_p999_ms": cells[1],
                "read_mean_ms": cells[2], "write_mean_ms": cells[3],
                "requests": results.latencies.iter().map(Vec::len).sum::<usize>(),
                "failed": results.failed, "cpu_us": results.cpu_us(),
            })
        };
        print_json(
            &json!({ "balanced": to_json(before, balanced), "direct": to_json(after, direct), "lower": is_lower }),
        )?;
        return Ok(verdict.grade);
    }
    let mut rows =
        table(["REQUESTS GO TO", "READ P99.9", "WRITE P99.9", "READ MEAN", "WRITE MEAN", "SERVER CPU"]);
    let mut row = |name: &str, [read_p999, write_p999, read_mean, write_mean]: [f64; 4], cpu: String| {
        let latencies = [
            format!("{read_p999:.1} ms"),
            format!("{write_p999:.1} ms"),
            format!("{read_mean:.2} ms"),
            format!("{write_mean:.2} ms"),
        ];
        rows.add_row([name.to_string()].into_iter().chain(latencies).chain([cpu]));
    };
    row("any node", before, format!("{:.0} us", balanced.cpu_us()));
    row("a home of the key", after, format!("{:.0} us", direct.cpu_us()));
    row("the paper: any node", PAPER[0], "-".to_string());
    row("the paper: a home", PAPER[1], "-".to_string());
    print_line(&lines(&rows))?;
    verdict.conclude("all four figures are lower for clients that know the homes")
}

/// Table 2 of the paper: the 99.9th percentile of reads and writes, and their means, in milliseconds.
const PAPER: [[f64; 4]; 2] = [[68.9, 68.5, 3.9, 4.02], [30.4, 30.4, 1.55, 1.9]];
/// The number of nodes. With only three, every node would be a home of every key.
pub(super) const MEMBERS: u16 = 9;
const HOP: Duration = Duration::from_millis(1);
const TURNS: u32 = 10;
const TURN: Duration = Duration::from_secs(2);
const CLIENTS: u32 = 16;
/// The time between two requests of one client; 16 clients send 800 requests a second.
const PACE: Duration = Duration::from_millis(20);
const KEYS: u32 = 1_009;
const BUCKET: &str = "default";
