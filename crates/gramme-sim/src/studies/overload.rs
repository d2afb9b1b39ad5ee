//! Offers three nodes more requests than they can serve, from clients that time out and retry, and checks the aims of `docs/overload.md`.
//! Each message takes a fixed time of its host's core, and a disk may have a read rate, so a run is deterministic.

mod clients;

use super::cost::start_cluster;
use crate::harness::cluster::Cluster;
use crate::world::armed;
use clap::{Args, ValueEnum};
use clients::{Clients, Workload};
use gramme_node::request::{AdminRequest, Call};
use std::hash::RandomState;
use std::process::ExitCode;
use std::rc::Rc;

/// Overload a cluster with impatient clients, and check its goodput.
///
/// Example: gramme-sim overload --workload set
#[derive(Args, Clone, Debug)]
pub struct OverloadArguments {
    /// The workloads to run (default: all).
    #[arg(long, value_delimiter = ',')]
    workload: Vec<Workload>,
    /// Do not tell the nodes when a client leaves, to see the collapse that they avoid.
    #[arg(long)]
    hide_departures: bool,
    /// Begin the load so much later, which leads to another run.
    #[arg(long, default_value_t = 0)]
    delay_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bottleneck {
    Processor,
    Disk,
}

/// The offered load and the least goodput in percent of the peak, and the clients' timeout in milliseconds.
const STAGES: [(u64, u64, u64); 3] = [(150, 85, 1000), (300, 85, 500), (1000, 60, 500)];

pub fn run_cli(arguments: &OverloadArguments) -> ExitCode {
    let workloads =
        if arguments.workload.is_empty() { Workload::value_variants() } else { &arguments.workload };
    let mut misses = Vec::new();
    println!("workload  bottleneck  peak/s  1.5x    3x   10x  recovery");
    for &workload in workloads {
        for bottleneck in [Bottleneck::Processor, Bottleneck::Disk] {
            let missed = run(workload, bottleneck, arguments);
            misses.extend(missed.into_iter().map(|miss| format!("{workload:?}, {bottleneck:?}: {miss}")));
        }
    }
    misses.iter().for_each(|miss| eprintln!("{miss}"));
    ExitCode::from(u8::from(!misses.is_empty()))
}

/// Prints a row of the table, and returns the aims that were missed.
fn run(workload: Workload, bottleneck: Bottleneck, arguments: &OverloadArguments) -> Vec<String> {
    let cluster = start(workload, bottleneck);
    let (world, clients) =
        (cluster.world().clone(), Clients::new(&cluster, workload, arguments.hide_departures));
    world.run_until(world.now() + arguments.delay_ms * 1_000_000);
    let lost_peers = || ["relay_chosen", "deposed"].map(|event| world.log.borrow().count_of(event));
    let (mut misses, lost_at_start) = (Vec::new(), lost_peers());
    let peak =
        clients.closed_loop(if workload == Workload::Strict { STRICT_PEAK_CLIENTS } else { PEAK_CLIENTS }, 2);
    misses.extend(
        (clients.failures() > 0).then(|| format!("patient clients got {} errors", clients.failures())),
    );
    let mut row = format!("{:<10}{:<12}{peak:>6}", format!("{workload:?}"), format!("{bottleneck:?}"));
    for (offered, aim, timeout_ms) in STAGES {
        offer(&clients, peak, offered, timeout_ms, 2);
        let goodput = offer(&clients, peak, offered, timeout_ms, 2);
        row += &format!("{goodput:>4} %");
        misses.extend(
            (goodput < aim).then(|| format!("{goodput} % of the peak succeed when {offered} % are offered")),
        );
    }
    offer(&clients, peak, 50, 500, 2);
    let recovered = 2 * offer(&clients, peak, 50, 500, 2);
    println!("{row}{recovered:>8} %");
    misses.extend((recovered < 98).then(|| format!("{recovered} % succeed two seconds after the overload")));
    misses.extend(clients.verify());
    misses.extend(
        (lost_peers() != lost_at_start)
            .then(|| format!("busy peers were relayed or deposed: {:?}", lost_peers())),
    );
    misses.extend(world.fatal_error().map(|error| error.text));
    world.end();
    misses
}

/// Offers a percentage of the peak, and returns the percentage that succeeds meanwhile.
fn offer(clients: &Rc<Clients>, peak: u64, percent: u64, timeout_ms: u64, seconds: u64) -> u64 {
    // With fewer clients, the queue could not outgrow their timeout.
    100 * clients.open_loop(peak * percent / 100, 3 * peak / 2, timeout_ms, seconds) / peak.max(1)
}

fn start(workload: Workload, bottleneck: Bottleneck) -> Cluster {
    let (world, cluster) = start_cluster(|options| {
        (options.net.straggler_permille, options.disk.sync_us) = (0, 500);
        options.disk.has_index = bottleneck == Bottleneck::Processor;
        options.scrub_ms = SCRUB_MS;
    });
    if workload == Workload::Strict {
        // A thread's first random hasher asks the system for a seed, and the Raft library creates one.
        armed::exempt(RandomState::new);
        let (admin, call) =
            (cluster.clone(), Call::new(5000, AdminRequest::MakeStrict("default".to_owned()).into()));
        world.run_for(5 * SECOND_NS, async move { admin.call(0, call).await });
        world.run_until(world.now() + 5 * SECOND_NS);
    }
    match bottleneck {
        Bottleneck::Processor => world.add_steady_cores(MESSAGE_NS),
        Bottleneck::Disk => world.limit_reads(READS_PER_S),
    }
    cluster
}

const SECOND_NS: u64 = 1_000_000_000;
const PEAK_CLIENTS: usize = 96;
/// A leader runs one round at a time, so it takes more clients to keep it busy.
const STRICT_PEAK_CLIENTS: usize = 1000;
/// Slow machines keep the runs short.
const MESSAGE_NS: u64 = 150_000;
/// A scrub begins during every run, and must yield to the clients.
const SCRUB_MS: u64 = 20_000;
const READS_PER_S: u64 = 500;
