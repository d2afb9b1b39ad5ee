//! The `redis` workload: concurrent Redis clients transfer money, take locks and work on queues, at all nodes at once.
//!
//! A run is a series of phases, each with its own keys. While all nodes can reach each other, even during a ring change, the replies must
//! be ones that a single Redis server could have given. A phase with a fault is checked against the weaker guarantees that apply during
//! faults, and is followed by a healthy phase. The `strict` workload has the same clients in a strict bucket.

pub(super) mod clients;
mod report;
pub(super) mod strict;

use super::ring::{self, Kills, Resize};
use super::test_cluster::TestCluster;
use super::verdict::Grade;
use super::{Chaos, Workload, faults, settle};
use clients::{Clients, History};
use fastrand::Rng;
use gramme_check::redis::{Operation, Verdict, check_strict, check_with_faults, final_reads};
use gramme_cli::clock::now_ms;
use gramme_cli::failure::Failure;
use gramme_cli::output::remark;
use report::{Phase, Report, Rules};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How far the clocks of two nodes may differ, in microseconds.
pub(super) const CLOCK_ERROR_US: u64 = 50_000;

/// Runs a healthy phase, and then for each round a phase with a fault and another healthy one.
pub(super) async fn with_faults(cluster: &mut TestCluster, options: &Chaos) -> Result<Grade, Failure> {
    let mut run = Run::new(options);
    let mut rng = Rng::with_seed(options.seed);
    let (nodes, times) = (cluster.redis_addresses(), options.times());
    settle::recover(cluster, run.deadline()).await?;
    run.healthy_phase(&nodes, options.quarter() * 2).await?;
    for fault in options.faults.iter().cycle().take(options.rounds.into()) {
        let mut plan = faults::draw(*fault, cluster.topology, &mut rng);
        plan.prepare(cluster).await?;
        let clients = run.start_clients(&nodes);
        sleep(plan.lead(options.quarter(), &times)).await;
        let injected = plan.inject(cluster, &times).await;
        sleep(options.quarter()).await;
        let history = clients.stop().await?;
        injected?;
        settle::recover(cluster, run.deadline()).await?;
        let finals = clients::read(&nodes, final_reads(&history.operations), run.deadline()).await?;
        let phase = Phase::new(plan.description.clone(), Rules::WithFaults, &history, &plan.nodes());
        run.check(phase, history, move |history| check_with_faults(history, &finals, CLOCK_ERROR_US)).await?;
        run.healthy_phase(&nodes, options.quarter()).await?;
    }
    run.report.print(cluster.dead(), options.json)
}

/// Runs one phase in which nodes join, and one in which the first nodes leave. No node is killed.
pub(super) async fn with_ring_changes(cluster: &mut TestCluster, options: &Chaos) -> Result<Grade, Failure> {
    let mut run = Run::new(options);
    if options.workload == Workload::Strict {
        strict::convert(cluster, run.deadline()).await?;
    }
    for resize in Resize::grow_then_shrink(cluster.members().len()) {
        settle::recover(cluster, run.deadline()).await?;
        let mut nodes = cluster.redis_addresses();
        if let Resize::Shrink(leaving) = &resize {
            // A node that has left refuses commands, so the clients use those that stay.
            nodes.drain(..leaving.len());
        }
        let clients = run.start_clients(&nodes);
        sleep(options.quarter()).await;
        let changed = ring::change(cluster, options, &resize, Kills::None).await;
        sleep(options.quarter()).await;
        let history = clients.stop().await?;
        changed?;
        run.check_strictly(format!("{} to {} nodes", resize.as_str(), cluster.members().len()), history)
            .await?;
    }
    run.report.print(cluster.dead(), options.json)
}

/// Runs one healthy phase against servers that are already running.
pub(super) async fn at_servers(addresses: &[String], options: &Chaos) -> Result<Grade, Failure> {
    for address in addresses {
        clients::ping(address).await?;
    }
    let mut run = Run::new(options);
    run.healthy_phase(addresses, Duration::from_secs(options.round_secs)).await?;
    run.report.print(Vec::new(), options.json)
}

struct Run<'a> {
    options: &'a Chaos,
    /// Keeps the keys of this run apart from those of earlier runs at the same servers.
    started_ms: u64,
    report: Report,
}

impl Run<'_> {
    fn new(options: &Chaos) -> Run<'_> {
        Run { options, started_ms: now_ms(), report: Report::default() }
    }

    fn start_clients(&self, nodes: &[String]) -> Clients {
        let phase = self.report.phases.len() as u64;
        let prefix = format!("chaos-{}-{phase}", self.started_ms);
        let earlier_requests = self.report.phases.iter().map(|phase| phase.requests).sum();
        let seed = self.options.seed.wrapping_add(phase);
        Clients::start(nodes, self.options.clients as usize, seed, &prefix, earlier_requests, Duration::ZERO)
    }

    async fn healthy_phase(&mut self, nodes: &[String], duration: Duration) -> Result<(), Failure> {
        let clients = self.start_clients(nodes);
        sleep(duration).await;
        self.check_strictly("healthy".into(), clients.stop().await?).await
    }

    async fn check_strictly(&mut self, name: String, history: History) -> Result<(), Failure> {
        let phase = Phase::new(name, Rules::Strict, &history, &[]);
        self.check(phase, history, |history| check_strict(history, CLOCK_ERROR_US)).await
    }

    /// Runs a checker on another thread, because this one runs the proxy between the nodes.
    async fn check(
        &mut self,
        mut phase: Phase,
        history: History,
        checker: impl FnOnce(&[Operation]) -> Verdict + Send + 'static,
    ) -> Result<(), Failure> {
        let checked = tokio::task::spawn_blocking(move || checker(&history.operations)).await;
        phase.checked = checked.map_err(|e| Failure::failed(format!("the checker crashed: {e}")))?;
        if !self.options.json {
            remark(&format!("phase {}: {}: {}", self.report.phases.len() + 1, phase.name, phase.verdict()));
        }
        self.report.phases.push(phase);
        Ok(())
    }

    fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_secs(self.options.settle_secs)
    }
}
