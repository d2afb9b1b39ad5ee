//! `gramme chaos`: injects faults into a cluster of real processes, one at a time, while clients send requests. The checkers of
//! `gramme-check` then verify the responses that the clients got. The command fails if a guarantee was broken.
//!
//! A *round* here is one fault: clients send requests before, during and after it, and then stop. The cluster gets time to converge by
//! itself. The homes are compared before any key is read, because read repair would hide differences. At the end of the run, the keys of
//! all rounds are checked once more.
//!
//! This module treats nodes as black boxes. It uses only their ports, processes, directories and links.
#![forbid(unsafe_code)]

mod catch_up;
mod counts;
mod deletes;
mod direct;
mod events;
mod faults;
mod foreground;
mod load;
mod proxy;
mod redis;
mod regions;
mod report;
mod ring;
mod run;
mod settle;
mod test_cluster;
mod verdict;

use clap::{Args, ValueEnum};
use faults::{Fault, Times};
use gramme_cli::failure::Failure;
use gramme_cli::nodes::runtime;
use gramme_cli::output::remark;
use regions::Topology;
use report::Round;
use run::Run;
use std::path::{Path, PathBuf};
use std::time::Duration;
use test_cluster::TestCluster;
use tokio::task::LocalSet;
use tokio::time::sleep;
use verdict::Grade;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme chaos                     five nodes, ten rounds of every fault\n  gramme chaos --faults stop --stop-secs 15 --rounds 5\n  gramme chaos --faults wipe,old-copy --copy-age-secs 600 --json\n  gramme chaos --faults ocean,kill,wipe    two regions\n  gramme chaos --scenario events   what ordinary faults cost clients\n  gramme chaos --scenario catch-up --writes 100000\n  gramme chaos --scenario deletes\n  gramme chaos --scenario ring\n  gramme chaos --scenario direct\n  gramme chaos --workload redis    transfers, locks and queues of Redis clients\n  gramme chaos --workload redis --scenario ring\n  gramme chaos --workload strict   the same in a strict bucket\n  gramme chaos --redis 127.0.0.1:7401,127.0.0.1:7411\n\nExits with 1 if a guarantee was violated or something took too long; the directory with all logs is then kept."
)]
pub struct Chaos {
    /// The initial number of nodes [default: 5, 3 for ring, 9 for direct, 3 in each region for ocean]
    #[arg(long, value_parser = clap::value_parser!(u16).range(3..=9))]
    nodes: Option<u16>,
    /// The number of rounds; each injects the next of the faults
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    rounds: u16,
    /// Run one scenario with measurements, instead of rounds
    #[arg(long, ignore_case = true)]
    scenario: Option<Scenario>,
    /// Which events the scenario `events` runs, each for --round-secs [default: all]
    #[arg(long, value_delimiter = ',', ignore_case = true)]
    events: Vec<events::Event>,
    /// What the clients do
    #[arg(long, default_value = "http", ignore_case = true)]
    workload: Workload,
    /// Only run the redis workload against these existing servers for --round-secs, with no faults. The keys are not deleted afterwards
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', conflicts_with_all = ["workload", "nodes", "rounds", "scenario", "faults", "port", "dir"])]
    redis: Vec<String>,
    /// How many writes or deletes the scenario has [default: 100000, 10000 for deletes]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    writes: Option<u32>,
    /// The seed of all random choices; the timing of the processes still varies
    #[arg(long, default_value_t = 7)]
    seed: u64,
    /// Which faults to use, in turn
    #[arg(long, value_delimiter = ',', ignore_case = true, default_values = ["kill", "stop", "cut", "wipe", "old-copy"])]
    faults: Vec<Fault>,
    /// How long the clients run in each round, in seconds, including the fault in the middle
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(2..=3600))]
    round_secs: u64,
    /// How long a node is frozen, in seconds
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u64).range(1..=3600))]
    stop_secs: u64,
    /// How old the copy of a directory is when it is restored, in seconds
    #[arg(long, default_value_t = 30)]
    copy_age_secs: u64,
    /// How long a cluster may take to converge after a round, or to change its ring, in seconds
    #[arg(long, default_value_t = 60)]
    settle_secs: u64,
    /// Has no effect: nodes always remove tombstones that all homes have seen
    #[arg(long)]
    keep_tombstones: bool,
    /// How many clients write at once
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=256))]
    clients: u32,
    /// How many rarely used keys each round has, besides a dozen hot ones
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    cold_keys: u32,
    /// The first port; each node uses four [default: a free range from 12000 up]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// The directory of the cluster [default: a new one, which is removed if all went well]
    #[arg(long, value_name = "DIR", value_parser = gramme_cli::paths::whole())]
    dir: Option<PathBuf>,
    /// Print the results as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Workload {
    /// Puts, gets and deletes over HTTP, in buckets of both modes
    Http,
    /// Transfers, locks, queues and counters with Redis commands, transactions and scripts
    Redis,
    /// The same as `redis`, in a strict bucket: no fault may change a reply
    Strict,
}

/// A scenario that runs instead of rounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Scenario {
    /// A node that missed many writes comes back and catches up
    CatchUp,
    /// Nodes remove tombstones, keep them while a home is down, and remove them when it is back
    Deletes,
    /// Three nodes join, then three leave, while a node is killed in the middle of each transfer
    Ring,
    /// Compare clients that contact a home of the key with clients that contact any node: table 2 of the paper
    Direct,
    /// Measure what restarts, deaths, a slow disk and network faults cost the Redis and HTTP clients of the other nodes
    Events,
}

impl Chaos {
    pub fn run(self) -> Result<(), Failure> {
        if self.keep_tombstones {
            remark(
                "gramme: --keep-tombstones has no effect: nodes always remove tombstones that all homes have seen",
            );
        }
        let is_events = self.scenario == Some(Scenario::Events);
        if !is_events && !self.events.is_empty() {
            return Err(Failure::usage("--events needs --scenario events"));
        }
        if is_events && self.nodes.is_some() {
            return Err(Failure::usage("each event has its own number of nodes: leave out --nodes"));
        }
        if !self.redis.is_empty() {
            let grade =
                runtime()?.block_on(LocalSet::new().run_until(redis::at_servers(&self.redis, &self)))?;
            return grade.failure().map_or(Ok(()), |message| Err(Failure::failed(message)));
        }
        if self.workload != Workload::Http && self.scenario.is_some_and(|scenario| scenario != Scenario::Ring)
        {
            return Err(Failure::usage(
                "the redis and strict workloads support only the ring scenario: leave out --workload",
            ));
        }
        if self.has_regions() && (self.scenario.is_some() || self.workload != Workload::Http) {
            return Err(Failure::usage(
                "the fault ocean supports only rounds of HTTP clients: leave out --scenario and --workload",
            ));
        }
        let dir = match &self.dir {
            Some(dir) => dir.clone(),
            None => std::env::temp_dir().join(format!("gramme-chaos-{}", std::process::id())),
        };
        let grade = if is_events {
            events::events(&self, &dir)?
        } else {
            runtime()?.block_on(LocalSet::new().run_until(self.rounds(&dir)))?
        };
        match grade.failure() {
            Some(message) => Err(failure_with_logs(&format!("{message} (seed {})", self.seed), &dir)),
            None if self.dir.is_none() => test_cluster::remove_dir(&dir),
            None => Ok(()),
        }
    }

    async fn rounds(&self, dir: &Path) -> Result<Grade, Failure> {
        let later = if self.scenario == Some(Scenario::Ring) { ring::JOINING } else { 0 };
        let mut cluster = TestCluster::start(dir, self.port, self.topology(), later).await?;
        let timeout = Duration::from_secs(self.settle_secs);
        let grade = match self.scenario {
            None if self.workload == Workload::Redis => redis::with_faults(&mut cluster, self).await,
            None if self.workload == Workload::Strict => redis::strict::with_faults(&mut cluster, self).await,
            Some(_) if self.workload != Workload::Http => redis::with_ring_changes(&mut cluster, self).await,
            Some(Scenario::CatchUp) => {
                let writes = self.writes.unwrap_or(CATCH_UP_WRITES);
                catch_up::catch_up(&mut cluster, writes, timeout, self.json).await
            }
            Some(Scenario::Deletes) => {
                let writes = self.writes.unwrap_or(DELETES);
                deletes::deletes(&mut cluster, writes, timeout, self.json).await
            }
            Some(Scenario::Ring) => ring::ring(&mut cluster, self).await,
            Some(Scenario::Direct) => direct::direct(&mut cluster, self.json).await,
            Some(Scenario::Events) => unreachable!("each event starts its own cluster"),
            None => self.faults(&mut cluster).await,
        };
        cluster.stop().await;
        grade.map_err(|failure| failure_with_logs(failure.message(), dir))
    }

    async fn faults(&self, cluster: &mut TestCluster) -> Result<Grade, Failure> {
        let mut run = Run::new(self);
        let times = self.times();
        for number in 0..self.rounds {
            let fault = self.faults[usize::from(number) % self.faults.len()];
            let mut plan = faults::draw(fault, cluster.topology, &mut run.rng);
            let mut round =
                Round { description: plan.description.clone(), fault: fault.as_str(), ..Round::default() };
            plan.prepare(cluster).await?;
            let load = run.begin(&cluster.urls_by_region())?;
            sleep(plan.lead(self.quarter(), &times)).await;
            let started = plan.inject(cluster, &times).await;
            sleep(self.quarter()).await;
            let results = load.end(&mut round).await?;
            round.started_in = started?;
            run.settle(cluster, round, results).await?;
        }
        run.end(cluster).await
    }

    fn has_regions(&self) -> bool {
        self.faults.contains(&Fault::Ocean)
    }

    /// Returns the nodes that the run begins with.
    fn topology(&self) -> Topology {
        let usual = match self.scenario {
            None if self.has_regions() => NODES_PER_REGION,
            Some(Scenario::Ring) => ring::MEMBERS,
            Some(Scenario::Direct) => direct::MEMBERS,
            _ => NODES,
        };
        Topology {
            regions: if self.has_regions() { 2 } else { 1 },
            nodes_per_region: self.nodes.unwrap_or(usual).into(),
        }
    }

    /// Returns a quarter of the time for which the clients of a round work.
    fn quarter(&self) -> Duration {
        Duration::from_secs(self.round_secs) / 4
    }

    fn times(&self) -> Times {
        Times {
            hold: Duration::from_secs(self.round_secs) / 2,
            stop: Duration::from_secs(self.stop_secs),
            copy_age: Duration::from_secs(self.copy_age_secs),
        }
    }
}

fn failure_with_logs(message: &str, dir: &Path) -> Failure {
    Failure::failed(format!("{message}; the nodes' logs are in {}", dir.display()))
}

const NODES: u16 = 5;
const NODES_PER_REGION: u16 = 3;
const CATCH_UP_WRITES: u32 = 100_000;
const DELETES: u32 = 10_000;
