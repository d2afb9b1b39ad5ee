//! Measures what a link between two regions costs their clients, if each node has a core and a disk of its own
//! (`docs/benchmarks.md#regions`). A region of three nodes serves the same load without a link, with one, and while it catches up after a
//! network partition.

mod load;
#[cfg(test)]
mod slow_link;

use super::scale::{call, options, run_call};
use crate::harness::cluster::Cluster;
use crate::workload::nemesis::Fault;
use crate::workload::options::{RegionOptions, RunOptions};
use crate::world::log::Trace;
use clap::Args;
use gramme_core::bucket::{BucketSettings, Mode};
use gramme_node::request::AdminRequest;
use load::{BUCKET, Latency, Load};
use serde::Serialize;
use std::process::ExitCode;
use std::rc::Rc;

/// Measure the latency of clients in linked regions, with a core for each node.
///
/// Example: gramme-sim regions --cut-seconds 60
#[derive(Args, Clone, Copy, Debug)]
pub struct RegionArguments {
    /// Requests per second in each region; half are writes
    #[arg(long, default_value_t = 2000, value_parser = clap::value_parser!(u64).range(30..=100_000))]
    rate: u64,
    /// How many keys the clients use, except that they write new ones while the link is down
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    keys: u64,
    /// How long the link is down; each second takes about 15 MB of memory at the default rate
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u64).range(10..=3600))]
    cut_seconds: u64,
    /// How long the steady states are measured
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct Results {
    unlinked: Phase,
    linked: Phase,
    catching_up: Phase,
    /// The writes during the network partition, and how many of them a node of the other region lacks afterwards.
    missed_writes: usize,
    lacking_writes: usize,
}

#[derive(Debug, Serialize)]
struct Phase {
    seconds: u64,
    #[serde(flatten)]
    latency: Latency,
    /// How busy the cores were, in per cent.
    cpu_percent: u64,
    /// The pull sessions that have ended, within regions and between them.
    pulls: u64,
    failed: u64,
}

/// Runs the command. Fails if a request has failed, or a write has not arrived.
pub fn run_cli(arguments: &RegionArguments) -> ExitCode {
    let results = match measure(arguments) {
        Ok(results) => results,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::FAILURE;
        }
    };
    match arguments.json {
        true => println!("{}", serde_json::json!(results)),
        false => print!("{}", table(&results)),
    }
    let failed = results.unlinked.failed + results.linked.failed + results.catching_up.failed;
    if failed == 0 && results.lacking_writes == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn measure(arguments: &RegionArguments) -> Result<Results, String> {
    eprintln!("simulating a region without a link");
    let alone = Setup::start(1, arguments);
    let unlinked = alone.measure(|seconds| seconds == arguments.seconds);
    alone.end()?;

    eprintln!("simulating two linked regions");
    let both = Setup::start(2, arguments);
    let linked = both.measure(|seconds| seconds == arguments.seconds);
    eprintln!("simulating the network partition");
    on_links_between_regions(&both.cluster, |from, to| Fault::Cut { from, to });
    both.load.writes_new_keys.set(true);
    both.run(arguments.cut_seconds);
    both.load.writes_new_keys.set(false);
    on_links_between_regions(&both.cluster, |from, to| Fault::Mend { from, to });
    eprintln!("simulating the catch-up");
    let catching_up =
        both.measure(|seconds| seconds > 10 * arguments.cut_seconds || both.load.has_all_arrived());
    let (missed_writes, lacking_writes) = both.load.count_new_keys();
    both.end()?;
    Ok(Results { unlinked, linked, catching_up, missed_writes, lacking_writes })
}

/// Regions of [`NODES`] nodes under load.
struct Setup {
    cluster: Cluster,
    load: Rc<Load>,
}

impl Setup {
    fn start(regions: usize, arguments: &RegionArguments) -> Setup {
        let options = region_options(regions);
        let world = options.new_world(0, 0, Trace::Off);
        world.add_cores();
        let cluster = Cluster::new(world.clone(), &options);
        (0..options.hosts).for_each(|host| cluster.start(host));
        world.run_until(SETTLE_S * SECOND_NS);
        let settings = BucketSettings { mode: Mode::Lww, ..BucketSettings::default_for(BUCKET) };
        run_call(&cluster, SECOND_NS, 0, AdminRequest::SetBucket(BUCKET.to_string(), settings).into());
        world.run_until(2 * SETTLE_S * SECOND_NS);
        let setup =
            Setup { load: Load::start(&cluster, arguments.keys, arguments.rate / NODES as u64), cluster };
        setup.run(arguments.seconds);
        setup
    }

    fn run(&self, seconds: u64) {
        let world = self.cluster.world();
        for _ in 0..seconds {
            world.run_until(world.now() + SECOND_NS);
            if (world.now() / SECOND_NS).is_multiple_of(60) {
                eprintln!("  minute {}", world.now() / SECOND_NS / 60);
            }
        }
    }

    /// Runs second by second, until `is_over` holds for the number of seconds so far.
    fn measure(&self, is_over: impl Fn(u64) -> bool) -> Phase {
        let (world, hosts) = (self.cluster.world(), self.cluster.options().hosts);
        let busy_ns = || (0..hosts).map(|host| world.busy_ns(host)).sum::<u64>() / hosts as u64;
        let pulls =
            || world.log.borrow().count_of("pull_whole") + world.log.borrow().count_of("region_pull_whole");
        let (busy_before, pulls_before, mut seconds) = (busy_ns(), pulls(), 0);
        self.load.take_latency();
        while seconds == 0 || !is_over(seconds) {
            self.run(1);
            seconds += 1;
        }
        let cpu_percent = (busy_ns() - busy_before) * 100 / (seconds * SECOND_NS);
        let (latency, failed) = (self.load.take_latency(), self.load.failed.take());
        Phase { seconds, latency, cpu_percent, pulls: pulls() - pulls_before, failed }
    }

    fn end(&self) -> Result<(), String> {
        let error = self.cluster.world().fatal_error();
        self.cluster.world().end();
        error.map_or(Ok(()), |error| Err(format!("{}: {}", error.rule, error.text)))
    }
}

fn on_links_between_regions(cluster: &Cluster, fault: impl Fn(usize, usize) -> Fault) {
    let options = cluster.options();
    for from in 0..options.hosts {
        let others = (0..options.hosts).filter(|&to| options.region_of(to) != options.region_of(from));
        others.for_each(|to| cluster.inject(fault(from, to)));
    }
}

fn region_options(regions: usize) -> RunOptions {
    let mut options = options(NODES);
    (options.hosts, options.spares) = (regions * NODES, 0);
    options.regions = (regions > 1).then_some(RegionOptions {
        count: regions,
        are_linked: true,
        is_audit_daily: true,
        ..RegionOptions::default()
    });
    (options.cache_bytes, options.disk.has_index, options.disk.write_mb_per_s) = (64 << 20, true, 500);
    options
}

fn table(results: &Results) -> String {
    let percentiles = |phase: &Phase| {
        let Latency { read_p50_us, read_p99_us, write_p50_us, write_p99_us } = phase.latency;
        [read_p50_us, read_p99_us, write_p50_us, write_p99_us]
    };
    let mut text = format!("{:<12}", "");
    text.extend(["read p50", "read p99", "write p50", "write p99"].map(|title| format!("{title:>16}")));
    text += "   CPU   pulls  failed\n";
    let Results { unlinked, linked, catching_up, missed_writes, lacking_writes } = results;
    for (name, phase, baseline) in
        [("unlinked", unlinked, unlinked), ("linked", linked, unlinked), ("catching up", catching_up, linked)]
    {
        text += &format!("{name:<12}");
        let cell =
            |(us, baseline_us): (u64, u64)| format!("{us:>7} us {:.2}x", us as f64 / baseline_us as f64);
        text.extend(percentiles(phase).into_iter().zip(percentiles(baseline)).map(cell));
        text += &format!("{:>4} % {:>7} {:>7}\n", phase.cpu_percent, phase.pulls, phase.failed);
    }
    text + &format!(
        "Each ratio compares with the line above. After {} s, {lacking_writes} of {missed_writes} missed writes are still lacking.\n",
        catching_up.seconds
    )
}

const NODES: usize = 3;
const SETTLE_S: u64 = 6;
const SECOND_NS: u64 = 1_000_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    const FEW_KEYS: RegionArguments =
        RegionArguments { rate: 90, keys: 3, cut_seconds: 10, seconds: 1, json: false };

    #[test]
    fn both_regions_serve_throughout_and_get_all_writes_that_they_missed() {
        let results = measure(&FEW_KEYS).expect("a healthy cluster");
        assert!(results.missed_writes > 600 && results.lacking_writes == 0, "{results:?}");
        assert!(results.catching_up.failed == 0 && results.catching_up.pulls > 0, "{results:?}");
    }

    #[test]
    fn keys_that_are_overwritten_before_their_push_cause_no_pulls() {
        let both = Setup::start(2, &FEW_KEYS);
        let phase = both.measure(|seconds| seconds == 20);
        assert!(both.cluster.world().log.borrow().count_of("region_overwritten_seen") > 20);
        assert_eq!((phase.pulls, phase.failed), (0, 0));
        both.end().expect("a healthy cluster");
    }
}
