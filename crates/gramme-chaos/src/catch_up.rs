//! The "catch-up" scenario: a node is down during many writes. After it restarts, it must catch up quickly, without slowing down other
//! clients much.
//!
//! Some clients send requests at a steady rate, not as fast as they can. The scenario compares their latency before the node is killed and
//! while it catches up. It does not measure throughput.

use super::foreground::{Foreground, Latencies, each_key};
use super::settle::{homes_of, reported_problems};
use super::test_cluster::TestCluster;
use super::verdict::{Grade, Verdict};
use gramme_cli::failure::Failure;
use gramme_cli::output::{counted, grouped, print_json, print_text};
use gramme_client::{Client, Options};
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The results of the scenario.
struct Results {
    writes: u32,
    wrote_in: Duration,
    failed: u32,
    served_after: Duration,
    converged_after: Option<Duration>,
    problems: Vec<String>,
    before: Latencies,
    during: Latencies,
}

/// Runs the scenario.
pub(super) async fn catch_up(
    cluster: &mut TestCluster,
    writes: u32,
    timeout: Duration,
    as_json: bool,
) -> Result<Grade, Failure> {
    let client = Client::without_asking(&cluster.urls(), Options::default())?;
    let foreground = Foreground::begin(&cluster.urls())?;
    foreground.warm_up().await;
    sleep(BASELINE).await;
    let before = foreground.take();
    cluster.kill(DOWN).await;
    let begun = Instant::now();
    let failed = each_key(&cluster.urls(), writes, async |client: &Client, number| {
        client.put(BUCKET, key(number).as_bytes(), vec![b'v'; VALUE_BYTES]).await.is_ok()
    })
    .await?;
    let wrote_in = begun.elapsed();
    // Wait before restarting the node, so that the load from the writes does not affect the measured latency.
    foreground.warm_up().await;
    let begun = Instant::now();
    let served_after = cluster.restart(DOWN).await?;
    let (converged_after, problems) = loop {
        let remaining = pending_work(cluster, &client, writes).await;
        if remaining.is_empty() {
            break (Some(begun.elapsed()), remaining);
        }
        if begun.elapsed() > timeout {
            break (None, remaining);
        }
        sleep(POLL_INTERVAL).await;
    };
    let during = foreground.take();
    foreground.stop();
    let results =
        Results { writes, wrote_in, failed, served_after, converged_after, problems, before, during };
    results.print(as_json)
}

/// Returns the pending work that the nodes report. If there is none, checks a sample of keys instead, and reports how many are missing at
/// some home.
async fn pending_work(cluster: &TestCluster, client: &Client, writes: u32) -> Vec<String> {
    let mut remaining = reported_problems(cluster, client).await;
    if remaining.is_empty() {
        let mut lacking = 0;
        for number in (0..writes).step_by((writes / SAMPLE).max(1) as usize) {
            let all_hold = homes_of(client, BUCKET, &key(number)).await.is_some_and(|homes| {
                homes.iter().all(|home| home.record().is_some_and(|record| record.siblings.len() == 1))
            });
            lacking += u32::from(!all_hold);
        }
        if lacking > 0 {
            remaining
                .push(format!("{lacking} of {} keys are missing at some of their homes", writes.min(SAMPLE)));
        }
    }
    remaining
}

impl Results {
    fn print(&self, as_json: bool) -> Result<Grade, Failure> {
        let steady = self.during.percentile(99) <= 2 * self.before.percentile(99);
        let in_time = self.converged_after.is_some_and(|took| took <= MINUTE);
        let mut verdict = Verdict::default();
        verdict.add(
            self.failed > 0,
            Grade::Broken,
            counted(self.failed.into(), "write failed", "writes failed"),
        );
        verdict.add(!in_time, Grade::Slow, "not everything was there within a minute");
        verdict.add(!steady, Grade::Slow, "p99 rose to more than twice its value before");
        if as_json {
            print_json(&json!({
                "writes": self.writes,
                "failed": self.failed,
                "wrote_ms": self.wrote_in.as_millis() as u64,
                "served_after_ms": self.served_after.as_millis() as u64,
                "whole_after_ms": self.converged_after.map(|took| took.as_millis() as u64),
                "amiss": self.problems,
                "p50_us": { "before": self.before.percentile(50), "during": self.during.percentile(50) },
                "p99_us": { "before": self.before.percentile(99), "during": self.during.percentile(99) },
                "foreground": { "before": self.before.count(), "during": self.during.count() },
                "within_a_minute": self.failed == 0 && in_time,
                "p99_within_twice": steady,
            }))?;
            return Ok(verdict.grade);
        }
        print_text(&format!(
            "{} writes in {:.1} s while node {DOWN} was down, {} of them failed\n\
             it served again after {:.1} s, and everything was everywhere {}\n\
             foreground p50 {} us before, {} us while it caught up; p99 {} us before, {} us while it caught up",
            grouped(self.writes.into()),
            self.wrote_in.as_secs_f64(),
            self.failed,
            self.served_after.as_secs_f64(),
            match self.converged_after {
                Some(took) => format!("after {:.1} s", took.as_secs_f64()),
                None => format!("NOT in time: {}", self.problems.join("; ")),
            },
            self.before.percentile(50),
            self.during.percentile(50),
            self.before.percentile(99),
            self.during.percentile(99),
        ))?;
        verdict.conclude("within a minute, and p99 within twice its value before")
    }
}

fn key(number: u32) -> String {
    format!("key-{number}")
}

const DOWN: usize = 1;
const BUCKET: &str = "catch-up";
const VALUE_BYTES: usize = 100;
const BASELINE: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const SAMPLE: u32 = 2_000;
const MINUTE: Duration = Duration::from_secs(60);
