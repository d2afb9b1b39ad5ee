//! `gramme bench`: measures the throughput and latency of a cluster, or of any server that speaks the Redis protocol.

mod commands;

use clap::{Args, ValueEnum};
use gramme_api::OWN_AUTHORITY;
use gramme_api::status::{Addresses, MemberAddress};
use gramme_bench::{
    CHECKED_SIZE_MIN, CommandWorkload, Door, Latency, Load, Mix, Pace, Report, Spread, Stage, Tls, Workload,
    plot,
};
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{counted, grouped, lines, print_json, print_text, remark, table};
use gramme_cli::progress::Steps;
use serde_json::Value as Json;
use std::fs;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme bench                                32 clients, half reads, 10 seconds\n  gramme bench --rate 5000 --svg load.svg     5,000 per second, with a chart\n  gramme bench --pipeline 16\n  gramme bench --ycsb a --http\n  gramme bench --redis 127.0.0.1:6379 --json >redis.json\n  gramme bench --svg both.svg --beside redis.json\n  gramme bench --check --seconds 60           also verify all writes\n  gramme bench --commands set,incr,lpop,job   commands other than GET and SET\n\nThe keys are called bench:000000000000 and so on. They stay in the store."
)]
pub(crate) struct Bench {
    #[command(flatten)]
    nodes: Nodes,
    /// Measure these Redis-compatible servers instead; prefix them with rediss:// for TLS
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', conflicts_with = "http")]
    redis: Vec<String>,
    /// Use HTTP instead of the Redis protocol
    #[arg(long)]
    http: bool,
    /// The number of clients; each waits for a reply before it sends its next request
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    clients: u32,
    /// How many operations each client sends before it reads the replies. Against a Redis Cluster it is always 1
    #[arg(long, default_value_t = 1, conflicts_with_all = ["http", "rate", "wait"], value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pipeline: u32,
    /// Schedule this many operations per second, whether or not the store keeps up; latency then counts from an operation's scheduled time
    /// [default: as fast as the clients can]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: Option<u32>,
    /// Simulate the daily cycle of load over this many days: --rate is the load at noon, and at night it falls to a fifth
    #[arg(long, value_name = "DAYS", requires = "rate", default_value_t = 0, hide_default_value = true, value_parser = clap::value_parser!(u32).range(0..=1000))]
    days: u32,
    /// How long to run, in seconds
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    /// The number of keys
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    keys: u64,
    /// The size of values, in bytes [default: 100, or 1000 with --ycsb]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=16 << 20))]
    size: Option<u32>,
    /// The percentage of operations that are reads; the rest are writes
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u8).range(0..=100))]
    reads: u8,
    /// How requests are distributed over the keys
    #[arg(long, default_value = "zipfian", ignore_case = true)]
    spread: Distribution,
    /// Use the operation mix and key distribution of a Yahoo! Cloud Serving Benchmark workload
    #[arg(long, value_name = "A|B|C|D|F", conflicts_with_all = ["reads", "spread"], value_parser = ycsb)]
    ycsb: Option<char>,
    /// Measure these workloads of Redis commands instead, one after the other
    #[arg(long, value_name = "WORKLOAD", value_delimiter = ',', value_parser = commands::workload_parser(), conflicts_with_all = ["http", "pipeline", "rate", "reads", "spread", "ycsb", "no_fill", "check", "patience_ms", "svg"])]
    commands: Vec<CommandWorkload>,
    /// Do not write every key first
    #[arg(long)]
    no_fill: bool,
    /// Read all keys afterwards, and fail if an acknowledged write was lost
    #[arg(long)]
    check: bool,
    /// Report how much CPU time this server process and its children use per operation
    #[arg(long = "pid", value_name = "PID", value_delimiter = ',')]
    pids: Vec<u32>,
    /// Have Redis wait until this many replicas confirm each write (WAIT)
    #[arg(long, value_name = "REPLICAS", requires = "redis", value_parser = clap::value_parser!(u32).range(1..=100))]
    wait: Option<u32>,
    /// With --wait: the master and those replicas must have synced each write (WAITAOF, Redis 7.2)
    #[arg(long, requires = "wait")]
    aof: bool,
    /// How long a client waits before it tries another node, in milliseconds
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=600_000))]
    patience_ms: u64,
    /// The random seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Write a chart of the result to this SVG file
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// An earlier result (from --json) to plot next to this one
    #[arg(long, value_name = "FILE", requires = "svg")]
    beside: Vec<PathBuf>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// How requests are distributed over the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Distribution {
    /// A few keys get most of the requests
    Zipfian,
    /// All keys are equally likely
    Uniform,
    /// The most recently written keys get most of the requests
    Latest,
}

fn ycsb(text: &str) -> Result<char, String> {
    let mut letters = text.chars();
    match (letters.next().filter(|letter| Mix::ycsb(*letter).is_some()), letters.next()) {
        (Some(letter), None) => Ok(letter.to_ascii_uppercase()),
        _ if text.eq_ignore_ascii_case("e") => {
            Err("E scans keys in order, which no such command does".into())
        }
        _ => Err("the workloads are A, B, C, D and F".into()),
    }
}

impl Bench {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let earlier = self.beside.iter().map(|file| read_result(file)).collect::<Result<Vec<_>, _>>()?;
        let load = self.load()?;
        if !self.commands.is_empty() {
            return commands::run(&load, &self.commands, self.json);
        }
        let mut steps = Steps::begin(self.seconds, self.json);
        let report = load.run(|stage| {
            let (done, message) = progress_of(stage);
            steps.at(done, &message);
        });
        steps.end();
        let report = report.map_err(Failure::failed)?;
        if let Some(file) = &self.svg {
            let names: Vec<String> = self.beside.iter().map(|file| plot_label(file)).collect();
            let mut results: Vec<(&str, &Report)> = names.iter().map(String::as_str).zip(&earlier).collect();
            results.push(("this run", &report));
            fs::write(file, plot::svg(&title(&report), &results))
                .map_err(|e| Failure::failed(format!("{} cannot be written: {e}", file.display())))?;
        }
        if self.json {
            print_json(&serde_json::to_value(&report).map_err(std::io::Error::from)?)?;
        } else {
            print_text(&render(&report))?;
        }
        if !self.pids.is_empty() && report.cpu_us.is_none() {
            remark("a server's process has ended, so nobody knows the processor time of the servers");
        }
        let lost = report.checked.as_ref().map_or(0, |checked| checked.lost);
        if lost > 0 {
            return Err(Failure::failed(format!(
                "{} lost an acknowledged write",
                counted(lost, "key", "keys")
            )));
        }
        if report.reads.count + report.writes.count == 0 {
            return Err(Failure::failed("no operation succeeded"));
        }
        Ok(())
    }

    fn load(&self) -> Result<Load, Failure> {
        let (mix, spread) = match self.ycsb.and_then(Mix::ycsb) {
            Some(workload) => workload,
            None => (Mix::with_reads(self.reads), self.spread.into()),
        };
        let size = self.size.unwrap_or(if self.ycsb.is_some() { 1000 } else { 100 }) as usize;
        if self.check && size < CHECKED_SIZE_MIN {
            return Err(Failure::usage(format!(
                "--check needs values of at least {CHECKED_SIZE_MIN} bytes (--size)"
            )));
        }
        if self.pipeline > 1 && self.ycsb == Some('F') {
            return Err(Failure::usage("workload F reads before each write: leave --pipeline out"));
        }
        let addresses = self.addresses()?;
        let nodes = addresses.iter().map(|address| resolve(address)).collect::<Result<Vec<_>, _>>()?;
        Ok(Load {
            tls: self.tls(&addresses, &nodes)?,
            nodes,
            door: if self.http { Door::Http } else { Door::Resp },
            token: self.nodes.token()?,
            wait: self.wait,
            waits_for_disk: self.aof,
            workload: Workload { mix, spread, keys: self.keys, size },
            clients: self.clients as usize,
            pipeline: self.pipeline as usize,
            pace: self.rate.map(|rate| Pace { rate: f64::from(rate), days: self.days }),
            duration: Duration::from_secs(self.seconds),
            timeout: Duration::from_millis(self.patience_ms),
            seed: self.seed,
            fills: !self.no_fill,
            checks: self.check,
            processes: self.pids.clone(),
        })
    }

    /// Returns the addresses from `--redis`, or else those of all cluster members.
    fn addresses(&self) -> Result<Vec<String>, Failure> {
        if !self.redis.is_empty() {
            return Ok(self.redis.clone());
        }
        let mut addresses = Vec::new();
        let door = if self.http { "http" } else { "resp" };
        self.nodes.with_client(async |client| {
            let status: Addresses = parse(&client.status().await?)?;
            let address = |member: MemberAddress| if self.http { Some(member.http) } else { member.resp };
            addresses.extend(status.members.into_iter().filter_map(address));
            Ok(())
        })?;
        if addresses.is_empty() {
            return Err(Failure::failed(format!("no member of the cluster says where its {door} door is")));
        }
        Ok(addresses)
    }

    /// Returns the clients' TLS settings for these nodes, or `None` without TLS.
    fn tls(&self, addresses: &[String], nodes: &[SocketAddr]) -> Result<Option<Tls>, Failure> {
        let is_cluster = self.redis.is_empty();
        let uses_tls = match is_cluster {
            true => addresses
                .iter()
                .try_fold(false, |any, member| self.nodes.uses_tls_for(member).map(|one| any || one))?,
            false => addresses.iter().any(|address| address.trim().starts_with("rediss://")),
        };
        if !uses_tls {
            return Ok(None);
        }
        let authority = self.nodes.ca();
        let mut config = gramme_cli::tls::client_config(authority.as_deref())?;
        if is_cluster && authority.is_some() {
            config.alpn_protocols = vec![OWN_AUTHORITY.to_vec()];
        }
        let name = |address: &String| {
            let host = host_port(address).rsplit_once(':')?.0;
            host.trim_matches(['[', ']']).to_owned().try_into().ok()
        };
        let names = nodes.iter().zip(addresses).filter_map(|(node, address)| Some((*node, name(address)?)));
        Ok(Some(Tls { config: config.into(), names: names.collect() }))
    }
}

impl From<Distribution> for Spread {
    fn from(distribution: Distribution) -> Spread {
        match distribution {
            Distribution::Zipfian => Spread::Zipfian,
            Distribution::Uniform => Spread::Uniform,
            Distribution::Latest => Spread::Latest,
        }
    }
}

/// Returns the `host:port` of an address, which may be a URL.
fn host_port(address: &str) -> &str {
    let address = address.trim().trim_end_matches('/');
    ["redis://", "rediss://", "http://"]
        .iter()
        .find_map(|scheme| address.strip_prefix(scheme))
        .unwrap_or(address)
}

fn resolve(address: &str) -> Result<SocketAddr, Failure> {
    let addresses = host_port(address)
        .to_socket_addrs()
        .map_err(|e| Failure::usage(format!("{address} is no HOST:PORT: {e}")))?;
    addresses.into_iter().next().ok_or_else(|| Failure::usage(format!("{address} has no address")))
}

fn read_result(file: &Path) -> Result<Report, Failure> {
    let invalid = |reason: String| {
        Failure::usage(format!("{} is not a result of gramme bench --json: {reason}", file.display()))
    };
    let text = fs::read_to_string(file).map_err(|e| invalid(e.to_string()))?;
    let json: Json = serde_json::from_str(&text).map_err(|e| invalid(e.to_string()))?;
    serde_json::from_value(json).map_err(|e| invalid(e.to_string()))
}

fn plot_label(file: &Path) -> String {
    file.file_stem().map_or_else(|| file.display().to_string(), |name| name.to_string_lossy().into_owned())
}

/// Returns the completed steps and a status message for the progress bar.
fn progress_of(stage: Stage<'_>) -> (u64, String) {
    match stage {
        Stage::Filling(..) => (0, "writes every key once".into()),
        Stage::Working(second, elapsed) => (
            elapsed as u64,
            format!(
                "{}/s, 99th percentile {}, {} failed",
                grouped(second.done),
                millis(second.p99_us),
                second.failed
            ),
        ),
        Stage::Checking(..) => (u64::MAX, "reads the keys again".into()),
    }
}

fn title(report: &Report) -> String {
    let Workload { mix, keys, size, .. } = report.workload;
    let up_to = if report.days > 0 { "up to " } else { "" };
    let pace = report
        .rate
        .map_or("as fast as they can".into(), |rate| format!("{up_to}{} a second", grouped(rate as u64)));
    format!(
        "{}, {pace}, {} % reads, {} of {size} bytes",
        counted(report.clients as u64, "client", "clients"),
        mix.reads,
        counted(keys, "key", "keys")
    )
}

fn render(report: &Report) -> String {
    let mut rows = table(["", "OPERATIONS", "P50", "P90", "P99", "P99.9", "P99.99", "MAX"]);
    for (name, times) in [("reads", &report.reads), ("writes", &report.writes)] {
        let &Latency { count, p50_us, p90_us, p99_us, p999_us, p9999_us, max_us } = times;
        if count > 0 {
            let times = [p50_us, p90_us, p99_us, p999_us, p9999_us, max_us].map(millis);
            rows.add_row([name.to_string(), grouped(count)].into_iter().chain(times));
        }
    }
    let mut output = vec![
        title(report),
        String::new(),
        lines(&rows),
        String::new(),
        format!("{} operations a second", grouped(report.done_per_second as u64)),
        format!("{} failed, {} were sent to a second node", grouped(report.failed), grouped(report.retried)),
        format!("the longest time without an answer was {}", millis(report.gap_us)),
    ];
    output.extend(
        report.reasons.iter().map(|(reason, count)| format!("  {} times: {reason}", grouped(*count))),
    );
    if report.unsent > 0 {
        let unsent = grouped(report.unsent);
        output.push(format!(
            "{unsent} operations were due and never sent: the store did not keep up with the rate"
        ));
    }
    if report.missing > 0 {
        output.push(format!("{} found no value", counted(report.missing, "read", "reads")));
    }
    if let Some(cpu_us) = report.cpu_us {
        output.push(format!("the servers used {cpu_us:.1} us of processor time for each operation"));
    }
    if let Some(checked) = &report.checked {
        let keys = grouped(checked.keys - checked.unread);
        let examples = checked.examples.join(", ");
        output.push(match checked.lost {
            0 => format!("{keys} keys show what was acknowledged last"),
            lost => format!("{} of {keys} keys lost an acknowledged write: {examples}", grouped(lost)),
        });
        if checked.unread > 0 {
            output.push(format!("{} keys could not be read", grouped(checked.unread)));
        }
    }
    output.join("\n")
}

/// Formats microseconds as milliseconds.
fn millis(us: u64) -> String {
    let ms = us as f64 / 1000.0;
    if ms < 10.0 { format!("{ms:.2} ms") } else { format!("{ms:.0} ms") }
}
