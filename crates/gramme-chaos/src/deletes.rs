//! The "deletes" scenario. While all nodes are up, they must remove all tombstones within a time limit. While a home is down, the others
//! must keep the tombstones, and report which node they are waiting for. Once that home is back, all nodes must remove the tombstones.
//!
//! The scenario uses each node's own count of tombstones, and also queries the homes of a sample of keys. The count alone is not enough,
//! because a node that has not counted yet reports 0.

use super::foreground::{Foreground, Latencies, each_key};
use super::settle::homes_of;
use super::test_cluster::TestCluster;
use super::verdict::{Grade, Verdict};
use gramme_api::status::Status;
use gramme_cli::api::Responses;
use gramme_cli::failure::Failure;
use gramme_cli::output::{counted, grouped, print_json, print_text};
use gramme_client::{Client, Options, Write};
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The results of the scenario.
#[derive(Default)]
struct Results {
    deletes: u32,
    failed: u32,
    latencies: Latencies,
    /// With all nodes up: how long it took until the last tombstone was removed.
    up: Option<Duration>,
    /// How long one node was down.
    down_for: Duration,
    /// What was left at the end of that time: the tombstones that the nodes counted, and how many sampled keys the
    /// homes still held.
    down_tombstones: u64,
    down_stored: u32,
    /// The members that the nodes reported waiting for.
    waits_for: Vec<String>,
    /// After the node's return: how long it took until the last tombstone was removed.
    back: Option<Duration>,
    /// What is left at the end.
    leftovers: Leftovers,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Leftovers {
    /// The number of tombstones that the nodes count.
    counted: u64,
    /// The number of sampled keys for which some home still stores something, or does not respond.
    stored: u32,
    /// The members that the nodes wait for.
    waits_for: Vec<String>,
    silent: u32,
}

impl Leftovers {
    fn is_empty(&self) -> bool {
        self.counted == 0 && self.stored == 0 && self.silent == 0
    }
}

/// Runs the scenario.
pub(super) async fn deletes(
    cluster: &mut TestCluster,
    deletes: u32,
    timeout: Duration,
    as_json: bool,
) -> Result<Grade, Failure> {
    let client = Client::without_asking(&cluster.urls(), Options::default())?;
    let foreground = Foreground::begin(&cluster.urls())?;
    foreground.warm_up().await;
    let mut results = Results { deletes, ..Results::default() };

    results.failed += write(cluster, "up", deletes).await?;
    results.failed += delete(cluster, "up", deletes).await?;
    (results.up, results.leftovers) = wait_until_reclaimed(&client, "up", deletes, timeout).await;
    results.latencies = foreground.take();
    if results.up.is_none() {
        foreground.stop();
        return results.print(as_json);
    }

    results.failed += write(cluster, "down", deletes).await?;
    cluster.kill(DOWN).await;
    results.failed += delete(cluster, "down", deletes).await?;
    let begun = Instant::now();
    sleep(timeout).await;
    let leftovers = count_leftovers(&client, "down", deletes).await;
    results.down_for = begun.elapsed();
    (results.down_tombstones, results.down_stored) = (leftovers.counted, leftovers.stored);
    results.waits_for = leftovers.waits_for;
    cluster.restart(DOWN).await?;
    (results.back, results.leftovers) = wait_until_reclaimed(&client, "down", deletes, timeout).await;
    foreground.stop();
    results.print(as_json)
}

async fn write(cluster: &TestCluster, phase: &'static str, count: u32) -> Result<u32, Failure> {
    each_key(&cluster.urls(), count, async move |client: &Client, number| {
        client.put(BUCKET, key(phase, number).as_bytes(), vec![b'v'; VALUE_BYTES]).await.is_ok()
    })
    .await
}

/// Deletes the keys of a phase, half of them without a context.
async fn delete(cluster: &TestCluster, phase: &'static str, count: u32) -> Result<u32, Failure> {
    each_key(&cluster.urls(), count, async move |client: &Client, number| {
        let key = key(phase, number);
        let context = match number % 2 {
            0 => None,
            _ => match client.get(BUCKET, key.as_bytes()).await {
                Ok(got) => got.context().cloned(),
                Err(_) => return false,
            },
        };
        let write_options = Write { context, ..Write::default() };
        client.delete(BUCKET, key.as_bytes(), &write_options).await.is_ok()
    })
    .await
}

/// Waits until no tombstone is left, and returns how long that took.
async fn wait_until_reclaimed(
    client: &Client,
    phase: &str,
    count: u32,
    timeout: Duration,
) -> (Option<Duration>, Leftovers) {
    let begun = Instant::now();
    loop {
        let leftovers = count_leftovers(client, phase, count).await;
        if leftovers.is_empty() {
            return (Some(begun.elapsed()), leftovers);
        }
        if begun.elapsed() > timeout {
            return (None, leftovers);
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn count_leftovers(client: &Client, phase: &str, count: u32) -> Leftovers {
    let mut leftovers = Leftovers::default();
    let statuses = Responses::<Status>::parse(client.statuses().await);
    leftovers.silent = statuses.silent.len() as u32;
    for status in statuses.nodes {
        leftovers.counted += status.store.tombstones;
        leftovers.waits_for.extend(status.store.reclaim_blocked_by);
    }
    leftovers.waits_for.sort();
    leftovers.waits_for.dedup();
    // Sample keys only if the nodes count no tombstones or a node is silent. Otherwise it would only waste time.
    if leftovers.counted == 0 || leftovers.silent > 0 {
        for number in (0..count).step_by((count / SAMPLE).max(1) as usize) {
            let homes = homes_of(client, BUCKET, &key(phase, number)).await;
            leftovers.stored +=
                u32::from(homes.is_none_or(|homes| homes.iter().any(|home| home.record().is_some())));
        }
    }
    leftovers
}

impl Results {
    /// Returns the scenario's verdict. A tombstone that is removed too early lets a deleted value come back.
    fn verdict(&self) -> Verdict {
        let name = format!("node-{DOWN}");
        let stayed = self.down_tombstones > 0 && self.down_stored > 0 && self.waits_for.contains(&name);
        let mut verdict = Verdict::default();
        let failed = counted(self.failed.into(), "request failed", "requests failed");
        verdict.add(self.failed > 0, Grade::Broken, failed);
        if self.up.is_none() {
            verdict.add(true, Grade::Slow, "tombstones were not removed in time although all nodes were up");
            return verdict;
        }
        let early =
            "tombstones were removed while a home was down, or no node named the one that they wait for";
        verdict.add(!stayed, Grade::Broken, early);
        let late = "tombstones were not removed in time although all nodes were up again";
        verdict.add(self.back.is_none(), Grade::Slow, late);
        verdict
    }

    fn print(&self, as_json: bool) -> Result<Grade, Failure> {
        let verdict = self.verdict();
        if as_json {
            let millis = |took: Duration| took.as_millis() as u64;
            print_json(&json!({
                "kept": verdict.grade == Grade::Kept,
                "deletes": self.deletes,
                "failed": self.failed,
                "foreground_p99_us": self.latencies.percentile(99),
                "gone_ms": self.up.map(millis),
                "down": {
                    "for_ms": millis(self.down_for),
                    "tombstones": self.down_tombstones,
                    "waits_for": self.waits_for,
                },
                "gone_after_return_ms": self.back.map(millis),
                "left": { "tombstones": self.leftovers.counted, "held": self.leftovers.stored, "waits_for": self.leftovers.waits_for },
            }))?;
            return Ok(verdict.grade);
        }
        let after = |took: Option<Duration>| match took {
            Some(took) => format!("gone {:.1} s after the last of them", took.as_secs_f64()),
            None => format!(
                "NOT gone in time: {} counted, {} of {SAMPLE} keys held, waiting for {:?}",
                grouped(self.leftovers.counted),
                self.leftovers.stored,
                self.leftovers.waits_for
            ),
        };
        print_text(&format!(
            "{} deletes under load with all nodes up, {} requests failed: their tombstones were {}",
            grouped(self.deletes.into()),
            self.failed,
            after(self.up)
        ))?;
        if self.up.is_some() {
            print_text(&format!(
                "as many with node {DOWN} down: {} tombstones were there {:.0} s later, waiting for {}\n\
                 after it had returned they were {}",
                grouped(self.down_tombstones),
                self.down_for.as_secs_f64(),
                if self.waits_for.is_empty() { "nobody".to_string() } else { self.waits_for.join(", ") },
                after(self.back)
            ))?;
        }
        verdict.conclude("tombstones were removed in time, kept while a home was down, and removed in time after its return")
    }
}

fn key(phase: &str, number: u32) -> String {
    format!("{phase}-{number}")
}

const DOWN: usize = 1;
const BUCKET: &str = "deletes";
const VALUE_BYTES: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const SAMPLE: u32 = 500;
