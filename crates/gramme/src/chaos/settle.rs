//! The end of a round. The cluster gets time to converge by itself, without any read. Then the contents of the homes are compared, and
//! their Merkle trees. Only after that is every key read.
//!
//! Two moments are measured. The cluster has *converged* ("whole" in the report) when no work is pending and all homes of every key have
//! the same versions. It is *healthy* when it has converged, every node considers every other one up, and all Merkle trees have since
//! compared equal. A node that was frozen may be suspect for a while, which breaks no guarantee unless it lasts.

use super::load::{left_of, place};
use super::test_cluster::TestCluster;
use crate::ops::repair::copies_waiting;
use crate::support::failure::Failure;
use gramme_check::{Key, Left};
use gramme_client::{Client, Error};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How and when the cluster converged.
#[derive(Debug)]
pub(super) struct Settled {
    /// How long it took until all homes of every key agreed and no work was pending, or `None` on a timeout.
    pub(super) whole: Option<Duration>,
    /// How long it took until all nodes also considered each other up and all Merkle trees were equal, or `None` on a timeout.
    pub(super) healthy: Option<Duration>,
    /// What is still wrong.
    pub(super) amiss: Vec<String>,
    /// Keys whose homes still hold different versions.
    pub(super) differ: Vec<Key>,
}

/// Waits until no node reports pending work, the homes of every key have the same versions, and the Merkle trees of all partitions agree.
pub(super) async fn settle(
    cluster: &TestCluster,
    client: &Client,
    keys: &[Key],
    within: Duration,
) -> Settled {
    let begun = Instant::now();
    let mut differ = keys.to_vec();
    let mut whole = None;
    let mut asked = false;
    loop {
        let mut amiss = amiss(cluster, client).await;
        if amiss.is_empty() && whole.is_none() {
            differ = differing(client, &differ).await;
            whole = differ.is_empty().then(|| begun.elapsed());
        }
        if whole.is_some() {
            amiss.extend(suspected(client).await);
            let answers = if asked { client.repairs().await } else { client.repair_now().await };
            asked = true;
            amiss.extend(unequal_trees(answers));
        }
        let healthy = (whole.is_some() && amiss.is_empty()).then(|| begun.elapsed());
        if healthy.is_some() || begun.elapsed() >= within {
            if whole.is_none() {
                differ = differing(client, &differ).await;
            }
            return Settled { whole, healthy, amiss, differ };
        }
        sleep(BETWEEN_LOOKS).await;
    }
}

/// Returns which nodes consider which others not to be up.
async fn suspected(client: &Client) -> Vec<String> {
    let mut amiss = Vec::new();
    for status in client.statuses().await.into_iter().filter_map(|(_, status)| status.ok()) {
        let members = status["members"].as_array().into_iter().flatten();
        for member in members.filter(|member| member["self"] != true && member["health"] != "up") {
            amiss.push(format!("{} calls {} {}", status["node"]["name"], member["name"], member["health"]));
        }
    }
    amiss
}

/// Returns which nodes have replicas whose Merkle trees have not compared equal since the comparison was requested.
fn unequal_trees(answers: Vec<(String, Result<Json, Error>)>) -> Vec<String> {
    let of = |(address, answer): (String, Result<Json, Error>)| match answer {
        Ok(status) => match copies_waiting(&status) {
            0 => None,
            left => Some(format!("the trees of {left} copies at {} do not agree yet", status["name"])),
        },
        Err(why) => Some(format!("{address} does not say how its trees compare: {why}")),
    };
    answers.into_iter().filter_map(of).collect()
}

/// Returns the problems and pending work that the nodes report. Anything that a release does not report counts as done.
pub(super) async fn amiss(cluster: &TestCluster, client: &Client) -> Vec<String> {
    let mut amiss = Vec::new();
    let mut heard = 0;
    for (node, status) in client.statuses().await {
        let Ok(status) = status else {
            amiss.push(format!("{node} does not answer"));
            continue;
        };
        heard += 1;
        let own = &status["node"];
        let name = own["name"].as_str().unwrap_or(&node).to_string();
        if own["standing"] != "continuous" {
            amiss.push(format!("{name} is {}", own["standing"]));
        }
        if own["hints"].as_u64().unwrap_or(0) > 0 {
            amiss.push(format!("{name} holds {} hints", own["hints"]));
        }
        if status["store"]["broken"].is_string() {
            amiss.push(format!("{name}: {}", status["store"]["broken"]));
        }
        // Count only members that are down, because a suspect one may still have all its data.
        let members = status["members"].as_array().into_iter().flatten();
        for member in members.filter(|member| member["self"] != true && member["health"] == "down") {
            amiss.push(format!("{name} thinks {} is {}", member["name"], member["health"]));
        }
    }
    let all = cluster.there().len();
    if heard < all && amiss.is_empty() {
        amiss.push(format!("{heard} of {all} nodes answer"));
    }
    amiss
}

/// Returns the keys whose homes have different versions. It inspects the homes directly, which causes no read repair.
async fn differing(client: &Client, keys: &[Key]) -> Vec<Key> {
    let parts = keys.chunks(keys.len().div_ceil(AT_ONCE).max(1)).map(|part| {
        let (client, part) = (client.clone(), part.to_vec());
        let of_part = async move {
            let mut differing = Vec::new();
            for key in part {
                if !holds_the_same(&client, key).await {
                    differing.push(key);
                }
            }
            differing
        };
        tokio::task::spawn_local(of_part)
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

async fn holds_the_same(client: &Client, key: Key) -> bool {
    let (bucket, name) = place(key);
    let Ok(ring) = client.ring(bucket, name.as_bytes()).await else { return false };
    let held: BTreeSet<Option<Vec<String>>> =
        ring["homes"].as_array().into_iter().flatten().map(versions).collect();
    held.len() == 1 && !held.contains(&None)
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

pub(super) async fn read_all(client: &Client, keys: &[Key]) -> Result<BTreeMap<Key, Left>, Failure> {
    let all = gramme_client::Read { consistency: Some(ALL.to_string()), ..Default::default() };
    let mut left = BTreeMap::new();
    for key in keys {
        let (bucket, name) = place(*key);
        let (got, _) = client.get_with(bucket, name.as_bytes(), &all).await.map_err(|e| {
            Failure::failed(format!("with every fault healed {name} cannot be read from all its homes: {e}"))
        })?;
        left.insert(*key, left_of(&got));
    }
    Ok(left)
}

const AT_ONCE: usize = 16;
const BETWEEN_LOOKS: Duration = Duration::from_millis(250);
const ALL: &str = "r=all; timeout=10s";
