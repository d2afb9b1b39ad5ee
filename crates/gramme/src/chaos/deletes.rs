//! The "deletes" scenario. While all nodes are up, they must remove all tombstones within a time limit. While a home is down, the others
//! must keep the tombstones, and report which node they are waiting for. After its return, all nodes must remove them.
//!
//! The scenario uses each node's own count of tombstones, and also queries the homes of a sample of keys. The count alone is not enough,
//! because a node that has not counted yet reports 0.

use super::foreground::{Foreground, Took, each_key};
use super::test_cluster::TestCluster;
use super::verdict::{Grade, Verdict};
use crate::support::failure::Failure;
use crate::support::output::{counted, grouped, print_json, print_line};
use gramme_client::{Client, Options, Write};
use serde_json::{Value as Json, json};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The results of the scenario.
#[derive(Default)]
struct Figures {
    deletes: u32,
    failed: u32,
    took: Took,
    /// With all nodes up: how long it took until the last tombstone was removed.
    up: Option<Duration>,
    /// How long one node was down.
    down_for: Duration,
    /// What was left at the end of that time: the tombstones that the nodes counted, and how many sampled keys the
    /// homes still held.
    down_tombstones: u64,
    down_held: u32,
    /// The members that the nodes reported waiting for.
    waits_for: Vec<String>,
    /// After the node's return: how long it took until the last tombstone was removed.
    back: Option<Duration>,
    /// What is left at the end.
    left: Left,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Left {
    /// The number of tombstones that the nodes count.
    counted: u64,
    /// The number of sampled keys for which some home still stores something, or does not respond.
    held: u32,
    /// The members that the nodes wait for.
    waits_for: Vec<String>,
    silent: u32,
}

impl Left {
    fn is_nothing(&self) -> bool {
        self.counted == 0 && self.held == 0 && self.silent == 0
    }
}

/// Runs the scenario.
pub(super) async fn deletes(
    cluster: &mut TestCluster,
    deletes: u32,
    within: Duration,
    as_json: bool,
) -> Result<Grade, Failure> {
    let client = Client::without_asking(&cluster.urls(), Options::default())?;
    let foreground = Foreground::begin(&cluster.urls())?;
    sleep(WARM_UP).await;
    foreground.take();
    let mut figures = Figures { deletes, ..Figures::default() };

    figures.failed += write_and_delete(cluster, "up", deletes).await?;
    (figures.up, figures.left) = gone(&client, "up", deletes, within).await;
    figures.took = foreground.take();
    if figures.up.is_none() {
        foreground.stop();
        return figures.print(as_json);
    }

    figures.failed += write(cluster, "down", deletes).await?;
    cluster.kill(DOWN).await;
    figures.failed += delete(cluster, "down", deletes).await?;
    let begun = Instant::now();
    sleep(within).await;
    let left = left(&client, "down", deletes).await;
    figures.down_for = begun.elapsed();
    (figures.down_tombstones, figures.down_held) = (left.counted, left.held);
    figures.waits_for = left.waits_for;
    cluster.restart(DOWN).await?;
    (figures.back, figures.left) = gone(&client, "down", deletes, within).await;
    foreground.stop();
    figures.print(as_json)
}

async fn write_and_delete(cluster: &TestCluster, phase: &'static str, count: u32) -> Result<u32, Failure> {
    Ok(write(cluster, phase, count).await? + delete(cluster, phase, count).await?)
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
        let ask = Write { context, ..Write::default() };
        client.delete(BUCKET, key.as_bytes(), &ask).await.is_ok()
    })
    .await
}

/// Waits until no tombstone is left, and returns how long that took.
async fn gone(client: &Client, phase: &str, count: u32, within: Duration) -> (Option<Duration>, Left) {
    let begun = Instant::now();
    loop {
        let left = left(client, phase, count).await;
        if left.is_nothing() {
            return (Some(begun.elapsed()), left);
        }
        if begun.elapsed() > within {
            return (None, left);
        }
        sleep(BETWEEN_LOOKS).await;
    }
}

async fn left(client: &Client, phase: &str, count: u32) -> Left {
    let mut left = Left::default();
    for (_, status) in client.statuses().await {
        let Ok(status) = status else {
            left.silent += 1;
            continue;
        };
        left.counted += status["store"]["tombstones"].as_u64().unwrap_or(0);
        let names = status["store"]["reclaim_blocked_by"].as_array().into_iter().flatten();
        left.waits_for.extend(names.filter_map(Json::as_str).map(str::to_string));
    }
    left.waits_for.sort();
    left.waits_for.dedup();
    // Sample keys only if the nodes count no tombstones or a node is silent. Otherwise it would only waste time.
    if left.counted == 0 || left.silent > 0 {
        for number in (0..count).step_by((count / SAMPLE).max(1) as usize) {
            let ring = client.ring(BUCKET, key(phase, number).as_bytes()).await;
            let homes = ring.as_ref().ok().and_then(|ring| ring["homes"].as_array());
            left.held +=
                u32::from(homes.is_none_or(|homes| !homes.iter().all(|home| home["holds"].is_null())));
        }
    }
    left
}

impl Figures {
    /// Returns the scenario's verdict. A tombstone that is removed too early lets a deleted value come back.
    fn verdict(&self) -> Verdict {
        let name = format!("node-{DOWN}");
        let stayed = self.down_tombstones > 0 && self.down_held > 0 && self.waits_for.contains(&name);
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
                "foreground_p99_us": self.took.at(99),
                "gone_ms": self.up.map(millis),
                "down": {
                    "for_ms": millis(self.down_for),
                    "tombstones": self.down_tombstones,
                    "waits_for": self.waits_for,
                },
                "gone_after_return_ms": self.back.map(millis),
                "left": { "tombstones": self.left.counted, "held": self.left.held, "waits_for": self.left.waits_for },
            }))?;
            return Ok(verdict.grade);
        }
        let after = |took: Option<Duration>| match took {
            Some(took) => format!("gone {:.1} s after the last of them", took.as_secs_f64()),
            None => format!(
                "NOT gone in time: {} counted, {} of {SAMPLE} keys held, waiting for {:?}",
                grouped(self.left.counted),
                self.left.held,
                self.left.waits_for
            ),
        };
        print_line(&format!(
            "{} deletes under load with all nodes up, {} requests failed: their tombstones were {}",
            grouped(self.deletes.into()),
            self.failed,
            after(self.up)
        ))?;
        if self.up.is_some() {
            print_line(&format!(
                "as many with node {DOWN} down: {} tombstones were there {:.0} s later, waiting for {}\n\
                 after it had returned they were {}",
                grouped(self.down_tombstones),
                self.down_for.as_secs_f64(),
                if self.waits_for.is_empty() { "nobody".to_string() } else { self.waits_for.join(", ") },
                after(self.back)
            ))?;
        }
        print_line(&match verdict.grade {
            Grade::Kept => {
                "KEPT: tombstones were removed in time, kept while a home was down, and removed in time after its return"
                    .to_string()
            }
            _ => verdict.to_string(),
        })?;
        Ok(verdict.grade)
    }
}

fn key(phase: &str, number: u32) -> String {
    format!("{phase}-{number}")
}

const DOWN: usize = 1;
const BUCKET: &str = "deletes";
const VALUE_BYTES: usize = 100;
const WARM_UP: Duration = Duration::from_secs(3);
const BETWEEN_LOOKS: Duration = Duration::from_millis(500);
const SAMPLE: u32 = 500;
