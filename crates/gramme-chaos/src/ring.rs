//! The "ring" scenario: new nodes join, and then the same number of original nodes leave, while clients read, write and delete. In the
//! middle of each transfer a node is killed and restarted. No data may be lost or resurrected, and no request may fail for a client that
//! tries a second node.
//!
//! Growing and shrinking are one round each, with the same clients and checks as other rounds. The killed node alternates between one that
//! receives partitions and one that hands them over. The timing comes from the nodes' own reports of their transfers.

use super::Chaos;
use super::report::{RingChange, Round};
use super::run::Run;
use super::test_cluster::TestCluster;
use super::verdict::Grade;
use gramme_api::layout::{Committed, LayoutNumber, Layouts};
use gramme_api::plan::Plan;
use gramme_api::requests;
use gramme_api::transfers::TransferSummary;
use gramme_cli::api::{Responses, parse};
use gramme_cli::failure::Failure;
use gramme_cli::ring_change::{fetch_transfers, is_done};
use gramme_client::{Client, Options};
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How many nodes join, and how many leave after that.
pub(super) const JOINING: usize = 3;
/// The usual number of nodes at the beginning.
pub(super) const MEMBERS: u16 = 3;

/// Runs the scenario.
pub(super) async fn ring(cluster: &mut TestCluster, options: &Chaos) -> Result<Grade, Failure> {
    let mut run = Run::new(options);
    for resize in Resize::grow_then_shrink(cluster.members().len()) {
        round(cluster, options, &mut run, resize).await?;
    }
    run.end(cluster).await
}

/// The nodes that join or leave in a round.
pub(super) enum Resize {
    Grow(Vec<usize>),
    Shrink(Vec<usize>),
}

impl Resize {
    /// Returns the two steps of the scenario, for a cluster of this many nodes.
    pub(super) fn grow_then_shrink(nodes: usize) -> [Resize; 2] {
        [Resize::Grow((nodes..nodes + JOINING).collect()), Resize::Shrink((0..JOINING).collect())]
    }

    pub(super) fn as_str(&self) -> &'static str {
        match self {
            Resize::Grow(_) => "grow",
            Resize::Shrink(_) => "shrink",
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
    resize: Resize,
) -> Result<(), Failure> {
    let load = run.begin(&cluster.urls_by_region())?;
    sleep(options.quarter()).await;
    let changed = change(cluster, options, &resize, Kills::OneInEachTransfer).await?;
    sleep(options.quarter()).await;
    let fault = resize.as_str();
    let description = format!("{fault} to {}: {}", cluster.members().len(), changed.describe());
    let mut round = Round { description, fault, changed: Some(changed), ..Round::default() };
    let results = load.end(&mut round).await?;
    run.settle(cluster, round, results).await
}

/// Stages and commits a ring change, kills nodes during it if asked to, and waits until it has finished. Then it stops the nodes that have
/// left.
pub(super) async fn change(
    cluster: &mut TestCluster,
    options: &Chaos,
    resize: &Resize,
    kills: Kills,
) -> Result<RingChange, Failure> {
    let until = Instant::now() + Duration::from_secs(options.settle_secs);
    let client = Client::without_asking(&cluster.urls(), Options::default())?;
    match resize {
        Resize::Grow(nodes) => {
            for &node in nodes {
                cluster.add_node(node).await?;
                stage(&client, requests::RingChange::join(TestCluster::name(node)), until).await?;
            }
        }
        Resize::Shrink(nodes) => {
            for &node in nodes {
                stage(&client, requests::RingChange::leave(TestCluster::name(node)), until).await?;
            }
        }
    }
    let plan: Plan = parse(&client.plan().await?)?;
    let begun = Instant::now();
    let committed: Committed = parse(&client.commit(&plan.hash, false).await?)?;
    let layouts: Vec<LayoutNumber> = committed.layouts.iter().map(|layout| layout.number).collect();
    let mut killed = Vec::new();
    for &layout in layouts.iter().filter(|_| kills == Kills::OneInEachTransfer) {
        let fills = killed.len() % 2 == 0;
        if let Some(node) = node_in_transfer(cluster, layout, fills, until).await? {
            cluster.kill(node).await;
            sleep(options.quarter()).await;
            cluster.restart(node).await?;
            killed.push(format!("{} (layout {})", TestCluster::name(node), layout.version));
        }
    }
    let last = layouts.last().copied().unwrap_or_default();
    wait_until(until, "the ring to be changed", async || is_done(&fetch_progress(cluster).await.0, last))
        .await?;
    let took = begun.elapsed();
    if let Resize::Shrink(nodes) = resize {
        for &node in nodes {
            let url = cluster.url(node);
            let is_gone = async || {
                client
                    .layout_of(&url)
                    .await
                    .is_ok_and(|layout| parse::<Layouts>(&layout).is_ok_and(|layout| layout.is_gone))
            };
            wait_until(until, "a node that leaves to hand over its data", is_gone).await?;
            cluster.remove_node(node).await;
        }
    }

    Ok(RingChange { moved: plan.replicas, layouts: layouts.len(), took, killed })
}

/// Stages a change, and tries again for a while, because the cluster may not know a new node yet.
async fn stage(client: &Client, change: requests::RingChange, until: Instant) -> Result<(), Failure> {
    loop {
        match client.stage(&json!(change)).await {
            Ok(_) => return Ok(()),
            Err(error) if Instant::now() >= until => return Err(error.into()),
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Waits until data starts to move for a layout. Returns a node that is receiving data if `fills` is set, or else one that is sending it.
/// Returns `None` if all nodes switched to the layout before a transfer was observed.
async fn node_in_transfer(
    cluster: &TestCluster,
    layout: LayoutNumber,
    fills: bool,
    until: Instant,
) -> Result<Option<usize>, Failure> {
    let mut found = None;
    wait_until(until, "a transfer to begin", async || {
        let (layouts, transfers) = fetch_progress(cluster).await;
        let is_target = layouts.iter().any(|one| one.target.number == layout);
        if is_target && transfers.iter().any(|one| one.incoming > 0) {
            found = busiest_node(cluster, &transfers, fills);
        }
        found.is_some() || is_done(&layouts, layout)
    })
    .await?;
    Ok(found)
}

/// Returns the node with the most partitions left to receive if `fills` is set, or else that node's main source.
fn busiest_node(cluster: &TestCluster, transfers: &[TransferSummary], fills: bool) -> Option<usize> {
    let filling = transfers.iter().max_by_key(|one| one.incoming)?;
    if fills {
        return cluster.named(&filling.name);
    }
    let from = filling.from.iter().max_by_key(|one| one.partitions)?;
    cluster.named(&from.name)
}

/// Returns the layouts and the transfers that the nodes report.
async fn fetch_progress(cluster: &TestCluster) -> (Vec<Layouts>, Vec<TransferSummary>) {
    let Ok(client) = Client::without_asking(&cluster.urls(), Options::default()) else {
        return Default::default();
    };
    let (layouts, transfers) = tokio::join!(client.layouts(), fetch_transfers(&client));
    (Responses::parse(layouts).nodes, transfers)
}

async fn wait_until(
    until: Instant,
    what: &str,
    mut is_true: impl AsyncFnMut() -> bool,
) -> Result<(), Failure> {
    while !is_true().await {
        if Instant::now() >= until {
            return Err(Failure::failed(format!("it took too long for {what}: see --settle-secs")));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

const POLL_INTERVAL: Duration = Duration::from_millis(20);
