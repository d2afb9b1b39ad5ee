//! The "ring" scenario: new nodes join, and then as many of the original nodes leave, while clients read, write and delete. In the middle
//! of each transfer a node is killed and restarted. No data may be lost or come back, and no request may fail for a client that tries a
//! second node.
//!
//! Growing and shrinking are one round each, with the same clients and checks as other rounds. The killed node alternates between one that
//! receives partitions and one that hands them over. The timing comes from the nodes' own reports of their transfers.

use super::Chaos;
use super::report::{Changed, Round};
use super::run::Run;
use super::test_cluster::TestCluster;
use super::verdict::Grade;
use crate::cluster::{Number, is_done, number};
use crate::ops::ring_change::coming;
use crate::support::failure::Failure;
use gramme_client::{Client, Error, Options};
use serde_json::{Value as Json, json};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How many nodes join, and how many leave after that.
pub(super) const COME: usize = 3;
/// The usual number of nodes at the beginning.
pub(super) const MEMBERS: u16 = 3;

/// Runs the scenario.
pub(super) async fn ring(cluster: &mut TestCluster, options: &Chaos) -> Result<Grade, Failure> {
    let mut run = Run::new(options);
    for turn in Turn::grow_then_shrink(cluster.there().len()) {
        round(cluster, options, &mut run, turn).await?;
    }
    run.end(cluster).await
}

/// The nodes that join or leave in a round.
pub(super) enum Turn {
    Grow(Vec<usize>),
    Shrink(Vec<usize>),
}

impl Turn {
    /// Returns the two steps of the scenario, for a cluster of this many nodes.
    pub(super) fn grow_then_shrink(nodes: usize) -> [Turn; 2] {
        [Turn::Grow((nodes..nodes + COME).collect()), Turn::Shrink((0..COME).collect())]
    }

    pub(super) fn as_str(&self) -> &'static str {
        match self {
            Turn::Grow(_) => "grow",
            Turn::Shrink(_) => "shrink",
        }
    }
}

/// Whether nodes are killed during a change of the ring.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kills {
    None,
    OneInEachTransfer,
}

async fn round(
    cluster: &mut TestCluster,
    options: &Chaos,
    run: &mut Run<'_>,
    turn: Turn,
) -> Result<(), Failure> {
    let load = run.begin(&cluster.urls())?;
    sleep(options.quarter()).await;
    let changed = change(cluster, options, &turn, Kills::OneInEachTransfer).await?;
    sleep(options.quarter()).await;
    let fault = turn.as_str();
    let what = format!("{fault} to {}: {}", cluster.there().len(), changed.words());
    let mut round = Round { what, fault, changed: Some(changed), ..Round::default() };
    let of_round = load.end(&mut round).await?;
    run.settle(cluster, round, of_round).await
}

/// Stages and commits a ring change, kills nodes during it if asked to, and waits until it has finished. Then it stops the nodes that have
/// left.
pub(super) async fn change(
    cluster: &mut TestCluster,
    options: &Chaos,
    turn: &Turn,
    kills: Kills,
) -> Result<Changed, Failure> {
    let until = Instant::now() + Duration::from_secs(options.settle_secs);
    let client = Client::without_asking(&cluster.urls(), Options::default())?;
    match turn {
        Turn::Grow(nodes) => {
            for &node in nodes {
                cluster.come(node).await?;
                stage(&client, json!({ "change": "join", "node": TestCluster::name(node) }), until).await?;
            }
        }
        Turn::Shrink(nodes) => {
            for &node in nodes {
                stage(&client, json!({ "change": "leave", "node": TestCluster::name(node) }), until).await?;
            }
        }
    }
    let plan = client.plan().await?;
    let begun = Instant::now();
    let committed = client.commit(plan["hash"].as_str().unwrap_or_default(), false).await?;
    let layouts: Vec<Number> = committed["layouts"].as_array().into_iter().flatten().map(number).collect();
    let mut killed = Vec::new();
    for &layout in layouts.iter().filter(|_| kills == Kills::OneInEachTransfer) {
        let fills = killed.len() % 2 == 0;
        if let Some(node) = in_the_middle(cluster, layout, fills, until).await? {
            cluster.kill(node).await;
            sleep(options.quarter()).await;
            cluster.restart(node).await?;
            killed.push(format!("{} (layout {})", TestCluster::name(node), layout.1));
        }
    }
    let last = layouts.last().copied().unwrap_or_default();
    until_true(until, "the ring to be changed", async || is_done(&told(cluster).await.0, last)).await?;
    let took = begun.elapsed();
    if let Turn::Shrink(nodes) = turn {
        for &node in nodes {
            let url = cluster.url(node);
            let is_gone = async || client.layout_of(&url).await.is_ok_and(|layout| layout["is_gone"] == true);
            until_true(until, "a node that leaves to hand over its data", is_gone).await?;
            cluster.go(node).await;
        }
    }
    let moved = plan["replicas"].as_u64().unwrap_or(0);
    Ok(Changed { moved, layouts: layouts.len(), took, killed })
}

/// Stages a change, and tries again for a while, because the cluster may not know a new node yet.
async fn stage(client: &Client, change: Json, until: Instant) -> Result<(), Failure> {
    loop {
        match client.stage(&change).await {
            Ok(_) => return Ok(()),
            Err(why) if Instant::now() >= until => return Err(why.into()),
            Err(_) => sleep(BETWEEN_LOOKS).await,
        }
    }
}

/// Waits until data moves for a layout. Returns a node that is receiving data, or one that is handing it over. Returns `None` if all nodes
/// read from the layout before a transfer was observed.
async fn in_the_middle(
    cluster: &TestCluster,
    layout: Number,
    fills: bool,
    until: Instant,
) -> Result<Option<usize>, Failure> {
    let mut found = None;
    until_true(until, "a transfer to begin", async || {
        let (layouts, transfers) = told(cluster).await;
        let is_gone_to = layouts.iter().any(|one| number(&one["target"]) == layout);
        if is_gone_to && transfers.iter().any(|one| coming(one) > 0) {
            found = node_of(cluster, &transfers, fills);
        }
        found.is_some() || is_done(&layouts, layout)
    })
    .await?;
    Ok(found)
}

/// Returns the node that has the most partitions left to receive, or the source from which it still needs the most.
fn node_of(cluster: &TestCluster, transfers: &[Json], fills: bool) -> Option<usize> {
    let filling = transfers.iter().max_by_key(|one| coming(one))?;
    if fills {
        return cluster.named(filling["name"].as_str()?);
    }
    let from = filling["from"].as_array()?.iter().max_by_key(|one| one["partitions"].as_u64())?;
    cluster.named(from["name"].as_str()?)
}

/// Returns the layouts and the transfers that the nodes report.
async fn told(cluster: &TestCluster) -> (Vec<Json>, Vec<Json>) {
    let Ok(client) = Client::without_asking(&cluster.urls(), Options::default()) else {
        return Default::default();
    };
    let answers = |all: Vec<(String, Result<Json, Error>)>| {
        all.into_iter().filter_map(|(_, answer)| answer.ok()).collect()
    };
    let (layouts, transfers) = tokio::join!(client.layouts(), client.transfers());
    (answers(layouts), answers(transfers))
}

async fn until_true(
    until: Instant,
    what: &str,
    mut is_true: impl AsyncFnMut() -> bool,
) -> Result<(), Failure> {
    while !is_true().await {
        if Instant::now() >= until {
            return Err(Failure::failed(format!("it took too long for {what}: see --settle-secs")));
        }
        sleep(BETWEEN_LOOKS).await;
    }
    Ok(())
}

const BETWEEN_LOOKS: Duration = Duration::from_millis(20);
