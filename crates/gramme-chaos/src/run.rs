//! A run of several rounds, each with its own clients. After a round, once all replicas have converged, the responses that these clients
//! got are checked. At the end of the run, all rounds are checked once more.
//!
//! Each round has its own keys, so after a round only the cluster itself changes what is stored under them.

use super::counts::Counts;
use super::load::{ClientLog, Keys, SharedState, TTL_SECONDS, Worker};
use super::report::{self, Round};
use super::test_cluster::TestCluster;
use super::verdict::Grade;
use super::{Chaos, settle};
use fastrand::Rng;
use gramme_api::overview::Overview;
use gramme_check::{History, Key, Violation, judge};
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::output::remark;
use gramme_cli::overview::versions;
use gramme_client::{Client, Options};
use gramme_core::limits::REQUEST_MS;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::JoinHandle;

/// The state that all rounds share.
pub(super) struct Run<'a> {
    options: &'a Chaos,
    shared: Rc<SharedState>,
    /// The random choices of this run.
    pub(super) rng: Rng,
    history: History,
    counts: Counts,
    rounds: Vec<Round>,
}

/// The clients of a round while they work.
pub(super) struct Load {
    keys: Keys,
    shared: Rc<SharedState>,
    running: Vec<JoinHandle<ClientLog>>,
}

/// The keys of a round, and what its clients recorded.
pub(super) struct RoundResults {
    keys: Keys,
    history: History,
    counts: Counts,
}

impl Run<'_> {
    pub(super) fn new(options: &Chaos) -> Run<'_> {
        Run {
            options,
            shared: SharedState::new(),
            rng: Rng::with_seed(options.seed),
            history: History::default(),
            counts: Counts::default(),
            rounds: Vec::new(),
        }
    }

    /// Starts the clients of a round, which send their requests to the nodes of one region each.
    pub(super) fn begin(&self, regions: &[Vec<String>]) -> Result<Load, Failure> {
        self.begin_with_pause(regions, Duration::ZERO)
    }

    /// Like [`Run::begin`], with clients that pause between their steps.
    pub(super) fn begin_with_pause(&self, regions: &[Vec<String>], pause: Duration) -> Result<Load, Failure> {
        let keys = Keys { round: self.rounds.len() as u32, cold: self.options.cold_keys };
        self.shared.set_stop(false);
        let mut running = Vec::new();
        for client in 0..self.options.clients {
            // Each region gets clients of both classes.
            let urls = &regions[client as usize / 2 % regions.len()];
            let worker = Worker::new(client, urls, keys, self.options.seed, self.shared.clone())?;
            running.push(tokio::task::spawn_local(worker.work(pause)));
        }
        Ok(Load { keys, shared: self.shared.clone(), running })
    }

    /// Waits until the cluster has converged by itself, and checks the round.
    pub(super) async fn settle(
        &mut self,
        cluster: &mut TestCluster,
        mut round: Round,
        mut results: RoundResults,
    ) -> Result<(), Failure> {
        let client = Client::without_asking(&cluster.urls(), Options::default())?;
        let all: Vec<Key> = results.keys.all().collect();
        // This includes the keys of earlier rounds. No client has used them since, so only the cluster itself can
        // repair them.
        let all_rounds_keys: Vec<Key> =
            self.history.final_states.keys().chain(&all).copied().chain(results.counts.keys()).collect();
        let timeout = Duration::from_secs(self.options.settle_secs);
        round.settled(&settle::settle(cluster, &client, &all_rounds_keys, timeout).await?);
        // Clocks may differ slightly, and a late retry of a write restarts its TTL.
        tokio::time::sleep(Duration::from_secs(2 * TTL_SECONDS)).await;
        round.violations = results.judge(&client).await?;
        let RoundResults { history, counts, .. } = results;
        self.counts.extend(counts);
        round.died =
            cluster.dead().into_iter().map(|(node, log)| format!("node {node} died: {log}")).collect();
        self.history.writes.extend(history.writes);
        self.history.reads.extend(history.reads);
        self.history.final_states.extend(history.final_states);
        self.rounds.push(round);
        self.print_progress();
        Ok(())
    }

    fn print_progress(&self) {
        if let Some(round) = self.rounds.last().filter(|_| !self.options.json) {
            remark(&format!("round {}: {}: {}", self.rounds.len(), round.description, round.verdict()));
        }
    }

    /// Reads the keys of all rounds once more, because overwritten or deleted values may have come back late.
    pub(super) async fn end(mut self, cluster: &TestCluster) -> Result<Grade, Failure> {
        let client = Client::without_asking(&cluster.urls(), Options::default())?;
        let keys: Vec<Key> = self.history.final_states.keys().copied().collect();
        self.history.final_states = settle::read_all(&client, &keys).await?;
        let mut last = judge(&self.history, GRACE_US);
        last.extend(self.counts.judge(&client).await?);
        if !self.options.json
            && let Ok(overview) = client.overview().await
            && let Some(line) = versions(&parse::<Overview>(&overview)?.nodes)
        {
            remark(&line);
        }
        report::print(&self.rounds, last, self.options.json)
    }
}

impl RoundResults {
    /// Reads the final state of every key, and checks the clients' responses against it.
    pub(super) async fn judge(&mut self, client: &Client) -> Result<Vec<Violation>, Failure> {
        self.history.final_states = settle::read_all(client, &self.keys.all().collect::<Vec<_>>()).await?;
        let mut violations = judge(&self.history, GRACE_US);
        violations.extend(self.counts.judge(client).await?);
        Ok(violations)
    }
}

impl Load {
    /// Stops the clients after their current requests, and adds their results to the round.
    pub(super) async fn end(self, round: &mut Round) -> Result<RoundResults, Failure> {
        self.shared.set_stop(true);
        let (mut history, mut counts) = (History::default(), Counts::default());
        for worker in self.running {
            let log = worker.await.map_err(|e| Failure::failed(format!("a client of the run broke: {e}")))?;
            round.add(&log);
            history.writes.extend(log.writes);
            history.reads.extend(log.reads);
            counts.extend(log.counts);
        }
        Ok(RoundResults { keys: self.keys, history, counts })
    }
}

/// The time for which a server may still work on a request after its client has given up.
const GRACE_US: u64 = 2 * REQUEST_MS * 1000;
