//! The `strict` workload: the Redis clients use a strict bucket. So the rules of a single Redis server apply during faults too, and clients
//! of the nodes that reach a majority must get no error.

use super::report::{Phase, Rules};
use super::{CLOCK_ERROR_US, Run, clients};
use crate::test_cluster::TestCluster;
use crate::verdict::Grade;
use crate::{Chaos, faults, settle};
use fastrand::Rng;
use gramme_api::status::Colour;
use gramme_api::strict::{StrictBuckets, StrictState};
use gramme_check::redis::{check_strict, final_reads};
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_client::{Client, Options};
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Runs one phase for each round. In every other turn through the faults, they hit the leader.
pub(crate) async fn with_faults(cluster: &mut TestCluster, options: &Chaos) -> Result<Grade, Failure> {
    let (mut run, mut rng) = (Run::new(options), Rng::with_seed(options.seed));
    let (nodes, times) = (cluster.redis_addresses(), options.times());
    convert(cluster, run.deadline()).await?;
    for (round, fault) in options.faults.iter().cycle().take(options.rounds.into()).enumerate() {
        let leader = wait_for_voters(cluster, run.deadline()).await?;
        let mut plan = match (round / options.faults.len()).is_multiple_of(2) {
            true => faults::draw_at(leader, *fault, cluster.topology, &mut rng),
            false => faults::draw(*fault, cluster.topology, &mut rng),
        };
        plan.prepare(cluster).await?;
        let leader = wait_for_voters(cluster, run.deadline()).await?;
        let clients = run.start_clients(&nodes);
        sleep(plan.lead(options.quarter(), &times)).await;
        let injected = plan.inject(cluster, &times).await;
        sleep(options.quarter()).await;
        let clock = clients.clock();
        let mut history = clients.stop().await?;
        injected?;
        settle::recover(cluster, run.deadline()).await?;
        let hit = plan.nodes();
        let name = format!("{}; node {leader} led", plan.description);
        // Both ends of a single broken link still reach a majority.
        let phase = Phase::new(name, Rules::Strict, &history, if hit.len() == 1 { &hit } else { &[] });
        history.operations.extend(
            clients::read_with_clock(&nodes, final_reads(&history.operations), run.deadline(), clock).await?,
        );
        run.check(phase, history, |history| check_strict(history, CLOCK_ERROR_US)).await?;
    }
    run.report.print(cluster.dead(), options.json)
}

/// Makes the bucket of the Redis clients strict.
pub(super) async fn convert(cluster: &TestCluster, deadline: Instant) -> Result<(), Failure> {
    settle::recover(cluster, deadline).await?;
    let client = Client::without_asking(&cluster.urls(), Options::default())?;
    client.set_bucket("default", &json!({ "consistency": "strict" })).await?;
    wait_for_voters(cluster, deadline).await.map(drop)
}

/// Waits until the bucket is open and all its homes vote. Returns the leader.
async fn wait_for_voters(cluster: &TestCluster, deadline: Instant) -> Result<usize, Failure> {
    let client = Client::without_asking(&cluster.urls(), Options::default())?;
    loop {
        let response = client.strict_buckets().await?;
        let StrictBuckets { buckets } = parse(&response)?;
        let healthy = buckets
            .first()
            .filter(|bucket| bucket.colour == Colour::Green && bucket.state == StrictState::Open);
        if let Some(leader) = healthy.and_then(|bucket| cluster.named(bucket.leader.as_ref()?)) {
            return Ok(leader);
        }
        if Instant::now() >= deadline {
            return Err(Failure::failed(format!(
                "the strict bucket did not recover within --settle-secs: {response}"
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(100);
