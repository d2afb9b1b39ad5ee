//! The "catch-up" scenario: a node is down during many writes. After its return it must soon have all of them, without slowing down the
//! requests of other clients much.
//!
//! Some clients send requests at a steady rate, not as fast as they can. The scenario compares their latency before the node is killed and
//! while it catches up. It does not measure throughput.

use super::foreground::{Foreground, Took, each_key};
use super::settle::amiss;
use super::test_cluster::TestCluster;
use super::verdict::{Grade, Verdict};
use crate::support::failure::Failure;
use crate::support::output::{counted, grouped, print_json, print_line};
use gramme_client::{Client, Options};
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The results of the scenario.
struct Figures {
    writes: u32,
    wrote_in: Duration,
    failed: u32,
    served_after: Duration,
    whole_after: Option<Duration>,
    amiss: Vec<String>,
    before: Took,
    during: Took,
}

/// Runs the scenario.
pub(super) async fn catch_up(
    cluster: &mut TestCluster,
    writes: u32,
    within: Duration,
    as_json: bool,
) -> Result<Grade, Failure> {
    let client = Client::without_asking(&cluster.urls(), Options::default())?;
    let foreground = Foreground::begin(&cluster.urls())?;
    sleep(WARM_UP).await;
    foreground.take();
    sleep(BASELINE).await;
    let before = foreground.take();
    cluster.kill(DOWN).await;
    let begun = Instant::now();
    let failed = each_key(&cluster.urls(), writes, async |client: &Client, number| {
        client.put(BUCKET, key(number).as_bytes(), vec![b'v'; VALUE_BYTES]).await.is_ok()
    })
    .await?;
    let wrote_in = begun.elapsed();
    // Wait before restarting the node, so that the cost of the writes does not count.
    sleep(WARM_UP).await;
    foreground.take();
    let begun = Instant::now();
    let served_after = cluster.restart(DOWN).await?;
    let (whole_after, amiss) = loop {
        let left = left_to_do(cluster, &client, writes).await;
        if left.is_empty() {
            break (Some(begun.elapsed()), left);
        }
        if begun.elapsed() > within {
            break (None, left);
        }
        sleep(BETWEEN_LOOKS).await;
    };
    let during = foreground.take();
    foreground.stop();
    let figures = Figures { writes, wrote_in, failed, served_after, whole_after, amiss, before, during };
    figures.print(as_json)
}

/// Returns the pending work that the nodes report. If there is none, it queries the homes of a sample of keys, and reports how many of
/// those are missing at some home.
async fn left_to_do(cluster: &TestCluster, client: &Client, writes: u32) -> Vec<String> {
    let mut left = amiss(cluster, client).await;
    if left.is_empty() {
        let mut lacking = 0;
        for number in (0..writes).step_by((writes / SAMPLE).max(1) as usize) {
            let held = client.ring(BUCKET, key(number).as_bytes()).await;
            let all_hold = held.is_ok_and(|ring| {
                let homes = ring["homes"].as_array().cloned().unwrap_or_default();
                homes
                    .iter()
                    .all(|home| home["holds"]["siblings"].as_array().is_some_and(|held| held.len() == 1))
            });
            lacking += u32::from(!all_hold);
        }
        if lacking > 0 {
            left.push(format!("{lacking} of {} keys are missing at some of their homes", writes.min(SAMPLE)));
        }
    }
    left
}

impl Figures {
    fn print(&self, as_json: bool) -> Result<Grade, Failure> {
        let steady = self.during.at(99) <= 2 * self.before.at(99);
        let in_time = self.whole_after.is_some_and(|took| took <= MINUTE);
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
                "whole_after_ms": self.whole_after.map(|took| took.as_millis() as u64),
                "amiss": self.amiss,
                "p50_us": { "before": self.before.at(50), "during": self.during.at(50) },
                "p99_us": { "before": self.before.at(99), "during": self.during.at(99) },
                "foreground": { "before": self.before.count(), "during": self.during.count() },
                "within_a_minute": self.failed == 0 && in_time,
                "p99_within_twice": steady,
            }))?;
            return Ok(verdict.grade);
        }
        print_line(&format!(
            "{} writes in {:.1} s while node {DOWN} was down, {} of them failed\n\
             it served again after {:.1} s, and everything was everywhere {}\n\
             foreground p50 {} us before, {} us while it caught up; p99 {} us before, {} us while it caught up",
            grouped(self.writes.into()),
            self.wrote_in.as_secs_f64(),
            self.failed,
            self.served_after.as_secs_f64(),
            match self.whole_after {
                Some(took) => format!("after {:.1} s", took.as_secs_f64()),
                None => format!("NOT in time: {}", self.amiss.join("; ")),
            },
            self.before.at(50),
            self.during.at(50),
            self.before.at(99),
            self.during.at(99),
        ))?;
        print_line(&match verdict.grade {
            Grade::Kept => "KEPT: within a minute, and p99 within twice its value before".to_string(),
            _ => verdict.to_string(),
        })?;
        Ok(verdict.grade)
    }
}

fn key(number: u32) -> String {
    format!("key-{number}")
}

const DOWN: usize = 1;
const BUCKET: &str = "catch-up";
const VALUE_BYTES: usize = 100;
const WARM_UP: Duration = Duration::from_secs(3);
const BASELINE: Duration = Duration::from_secs(15);
const BETWEEN_LOOKS: Duration = Duration::from_millis(500);
const SAMPLE: u32 = 2_000;
const MINUTE: Duration = Duration::from_secs(60);
