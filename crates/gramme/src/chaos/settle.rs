//! The end of a round. The cluster gets time to converge by itself, without any read. Then the contents of the homes are compared, and
//! their Merkle trees. Only after that is every key read.
//!
//! Two moments are measured. The cluster has *converged* ("whole" in the report) when no work is pending and all homes of every key have
//! the same versions. It is *healthy* when it has converged, every node considers every other one up, and all Merkle trees have since
//! compared equal. A node that was frozen may be suspect for a while, which breaks no guarantee unless it lasts.

use super::load::{place, values_of};
use super::test_cluster::TestCluster;
use crate::ops::repair::copies_waiting;
use crate::support::failure::Failure;
use gramme_check::{FinalState, Key};
use gramme_client::{Client, Error};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How and when the cluster converged.
#[derive(Debug)]
pub(super) struct Settled {
    /// How long it took until all homes of every key agreed and no work was pending, or `None` on a timeout.
    pub(super) converged: Option<Duration>,
    /// How long it took until all nodes also considered each other up and all Merkle trees were equal, or `None` on a timeout.
    pub(super) healthy: Option<Duration>,
    /// What is still wrong.
    pub(super) problems: Vec<String>,
    /// Keys whose homes still hold different versions.
    pub(super) differ: Vec<Key>,
}

/// Waits until no node reports pending work, the homes of every key have the same versions, and the Merkle trees of all partitions agree.
pub(super) async fn settle(
    cluster: &TestCluster,
    client: &Client,
    keys: &[Key],
    timeout: Duration,
) -> Settled {
    let begun = Instant::now();
    let mut differ = keys.to_vec();
    let mut converged = None;
    let mut is_repair_started = false;
    loop {
        let mut problems = reported_problems(cluster, client).await;
        if problems.is_empty() && converged.is_none() {
            differ = differing(client, &differ).await;
            converged = differ.is_empty().then(|| begun.elapsed());
        }
        if converged.is_some() {
            problems.extend(suspected(client).await);
            let responses =
                if is_repair_started { client.repairs().await } else { client.repair_now().await };
            is_repair_started = true;
            problems.extend(unequal_trees(responses));
        }
        let healthy = (converged.is_some() && problems.is_empty()).then(|| begun.elapsed());
        if healthy.is_some() || begun.elapsed() >= timeout {
            if converged.is_none() {
                differ = differing(client, &differ).await;
            }
            return Settled { converged, healthy, problems, differ };
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns which nodes consider which others not to be up.
async fn suspected(client: &Client) -> Vec<String> {
    let mut problems = Vec::new();
    for status in client.statuses().await.into_iter().filter_map(|(_, status)| status.ok()) {
        let members = status["members"].as_array().into_iter().flatten();
        for member in members.filter(|member| member["self"] != true && member["health"] != "up") {
            problems
                .push(format!("{} calls {} {}", status["node"]["name"], member["name"], member["health"]));
        }
    }
    problems
}

/// Returns which nodes have replicas whose Merkle trees have not compared equal since the comparison was requested.
fn unequal_trees(responses: Vec<(String, Result<Json, Error>)>) -> Vec<String> {
    let problem = |(address, response): (String, Result<Json, Error>)| match response {
        Ok(status) => match copies_waiting(&status) {
            0 => None,
            left => Some(format!("the trees of {left} copies at {} do not agree yet", status["name"])),
        },
        Err(error) => Some(format!("{address} does not say how its trees compare: {error}")),
    };
    responses.into_iter().filter_map(problem).collect()
}

/// Returns the problems and pending work that the nodes report. Anything that a release does not report counts as done.
pub(super) async fn reported_problems(cluster: &TestCluster, client: &Client) -> Vec<String> {
    let mut problems = Vec::new();
    let mut responding = 0;
    for (node, status) in client.statuses().await {
        let Ok(status) = status else {
            problems.push(format!("{node} does not answer"));
            continue;
        };
        responding += 1;
        let own = &status["node"];
        let name = own["name"].as_str().unwrap_or(&node).to_string();
        if own["standing"] != "continuous" {
            problems.push(format!("{name} is {}", own["standing"]));
        }
        if own["hints"].as_u64().unwrap_or(0) > 0 {
            problems.push(format!("{name} holds {} hints", own["hints"]));
        }
        if status["store"]["broken"].is_string() {
            problems.push(format!("{name}: {}", status["store"]["broken"]));
        }
        // Count only members that are down, because a suspect one may still have all its data.
        let members = status["members"].as_array().into_iter().flatten();
        for member in members.filter(|member| member["self"] != true && member["health"] == "down") {
            problems.push(format!("{name} thinks {} is {}", member["name"], member["health"]));
        }
    }
    let all = cluster.members().len();
    if responding < all && problems.is_empty() {
        problems.push(format!("{responding} of {all} nodes answer"));
    }
    problems
}

/// Returns the keys whose homes have different versions. It inspects the homes directly, which causes no read repair.
async fn differing(client: &Client, keys: &[Key]) -> Vec<Key> {
    let parts = keys.chunks(keys.len().div_ceil(CONCURRENCY).max(1)).map(|part| {
        let (client, part) = (client.clone(), part.to_vec());
        let task = async move {
            let mut differing = Vec::new();
            for key in part {
                if !homes_agree(&client, key).await {
                    differing.push(key);
                }
            }
            differing
        };
        tokio::task::spawn_local(task)
    });
    let running: Vec<_> = parts.collect();
    let mut differing = Vec::new();
    for part in running {
        // A task fails only through a bug in this program. Nothing is then known of its keys, so all keys count as different.
        match part.await {
            Ok(part) => differing.extend(part),
            Err(_) => return keys.to_vec(),
        }
    }
    differing
}

async fn homes_agree(client: &Client, key: Key) -> bool {
    let (bucket, name) = place(key);
    let Ok(ring) = client.ring(bucket, name.as_bytes()).await else { return false };
    let distinct: BTreeSet<Option<Vec<String>>> =
        ring["homes"].as_array().into_iter().flatten().map(versions).collect();
    distinct.len() == 1 && !distinct.contains(&None)
}

/// Returns the ids of a home's versions, without deleted ones, or `None` if the home did not reply.
fn versions(home: &Json) -> Option<Vec<String>> {
    if home["error"].is_string() {
        return None;
    }
    let siblings = home["holds"]["siblings"].as_array().into_iter().flatten();
    let live = siblings.filter(|sibling| sibling["deleted"] != true);
    let mut names: Vec<String> = live.map(|sibling| sibling["id"].to_string()).collect();
    names.sort();
    Some(names)
}

pub(super) async fn read_all(client: &Client, keys: &[Key]) -> Result<BTreeMap<Key, FinalState>, Failure> {
    let all = gramme_client::Read { consistency: Some(ALL.to_string()), ..Default::default() };
    let mut values = BTreeMap::new();
    for key in keys {
        let (bucket, name) = place(*key);
        let (got, _) = client.get_with(bucket, name.as_bytes(), &all).await.map_err(|e| {
            Failure::failed(format!("with every fault healed {name} cannot be read from all its homes: {e}"))
        })?;
        values.insert(*key, values_of(&got));
    }
    Ok(values)
}

const CONCURRENCY: usize = 16;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const ALL: &str = "r=all; timeout=10s";
