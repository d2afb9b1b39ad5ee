//! The end of a round. The cluster gets time to converge by itself, without any reads. Then the homes' records and Merkle trees are
//! compared. Only after that is every key read.
//!
//! Two moments are measured. The cluster has *converged* ("whole" in the report) when no work is pending and all homes of every key have
//! the same versions. It is *healthy* when, in addition, every node considers every other one up, and a fresh comparison finds all Merkle
//! trees equal. A node that was frozen may stay suspect for a while, which breaks no guarantee unless it lasts.

use super::load::{place, values_of};
use super::test_cluster::TestCluster;
use gramme_api::repair::Repair;
use gramme_api::ring::{Home, HomeReply, Placement};
use gramme_api::status::{Health, Standing, Status};
use gramme_check::{FinalState, Key};
use gramme_cli::api::{Responses, parse};
use gramme_cli::failure::Failure;
use gramme_client::{Client, Error, Options};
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
) -> Result<Settled, Failure> {
    let connect = |urls: &Vec<String>| Client::without_asking(urls, Options::default());
    let regions = cluster.urls_by_region().iter().map(connect).collect::<Result<Vec<_>, _>>()?;
    let begun = Instant::now();
    let mut differ = keys.to_vec();
    let mut converged = None;
    let mut is_repair_started = false;
    loop {
        let mut problems = reported_problems(cluster, client).await;
        if problems.is_empty() && converged.is_none() {
            differ = differing(&regions, &differ).await;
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
                differ = differing(&regions, &differ).await;
            }
            return Ok(Settled { converged, healthy, problems, differ });
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until all nodes are up, have their data, and have handed off their hints.
pub(super) async fn recover(cluster: &TestCluster, deadline: Instant) -> Result<(), Failure> {
    let client = Client::without_asking(&cluster.urls(), Options::default())?;
    while let Some(problem) = reported_problems(cluster, &client).await.first() {
        if Instant::now() >= deadline {
            return Err(Failure::failed(format!(
                "the cluster did not recover within --settle-secs: {problem}"
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns one line for each case of a node that does not consider another one up.
async fn suspected(client: &Client) -> Vec<String> {
    let mut problems = Vec::new();
    for status in Responses::<Status>::parse(client.statuses().await).nodes {
        for member in status.members.iter().filter(|member| member.health != Health::Up) {
            problems.push(format!("{} calls {} {}", status.node.name, member.name, member.health));
        }
    }
    problems
}

/// Returns one line for each node that has Merkle trees which the requested comparison has not yet found equal.
fn unequal_trees(responses: Vec<(String, Result<Json, Error>)>) -> Vec<String> {
    let Responses { nodes, silent, .. } = Responses::<Repair>::parse(responses);
    let unequal = nodes
        .iter()
        .filter(|node| node.unverified() > 0)
        .map(|node| format!("the trees of {} copies at {} do not agree yet", node.unverified(), node.name));
    let silent = silent
        .iter()
        .map(|(address, error)| format!("{address} does not say how its trees compare: {error}"));
    unequal.chain(silent).collect()
}

/// Returns the problems and pending work that the nodes report. Anything that a release does not report counts as done.
pub(super) async fn reported_problems(cluster: &TestCluster, client: &Client) -> Vec<String> {
    let Responses { nodes, silent, .. } = Responses::<Status>::parse(client.statuses().await);
    let mut problems: Vec<String> =
        silent.iter().map(|(node, _)| format!("{node} does not answer")).collect();
    for Status { node, store, members, regions, .. } in &nodes {
        let name = &node.name;
        if node.standing != Standing::Continuous {
            problems.push(format!("{name} is {}", node.standing));
        }
        if node.hints > 0 {
            problems.push(format!("{name} holds {} hints", node.hints));
        }
        problems.extend(store.broken.as_ref().map(|error| format!("{name}: {error}")));
        for region in regions.iter().filter(|region| !region.reachable || region.incoming_writes > 0) {
            problems.push(format!("{name} is not in sync with region {}", region.name));
        }
        // Count only members that are down, because a suspect one may still have all its data.
        for member in members.iter().filter(|member| member.health == Health::Down) {
            problems.push(format!("{name} thinks {} is down", member.name));
        }
    }
    let (responding, all) = (nodes.len(), cluster.members().len());
    if responding < all && problems.is_empty() {
        problems.push(format!("{responding} of {all} nodes answer"));
    }
    problems
}

/// Returns the keys whose homes have different versions. It inspects the homes directly, which causes no read repair.
async fn differing(regions: &[Client], keys: &[Key]) -> Vec<Key> {
    let parts = keys.chunks(keys.len().div_ceil(CONCURRENCY).max(1)).map(|part| {
        let (regions, part) = (regions.to_vec(), part.to_vec());
        let task = async move {
            let mut differing = Vec::new();
            for key in part {
                if !homes_agree(&regions, key).await {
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

/// Returns what each home of a key holds, or `None` if the cluster does not say. This causes no read repair.
pub(super) async fn homes_of(client: &Client, bucket: &str, key: &str) -> Option<Vec<Home>> {
    let ring = client.ring(bucket, key.as_bytes()).await.ok()?;
    Some(parse::<Placement>(&ring).ok()?.homes)
}

async fn homes_agree(regions: &[Client], key: Key) -> bool {
    let ((bucket, name), mut distinct) = (place(key), BTreeSet::new());
    for client in regions {
        let Some(homes) = homes_of(client, bucket, &name).await else { return false };
        distinct.extend(homes.iter().map(versions));
    }
    distinct.len() == 1 && !distinct.contains(&None)
}

/// Returns the ids of a home's versions, without deleted ones, or `None` if the home did not reply.
fn versions(home: &Home) -> Option<Vec<String>> {
    let HomeReply::Holds(record) = &home.reply else { return None };
    let siblings = record.iter().flat_map(|record| &record.siblings);
    let live = siblings.filter(|sibling| !sibling.deleted);
    let mut names: Vec<String> = live.map(|sibling| sibling.id.clone()).collect();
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
