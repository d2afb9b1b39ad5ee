//! `gramme repair`: shows whether the replicas of each partition agree, and starts audits manually. It queries every member about its own
//! replicas. The nodes do the work, so an audit continues if the command exits.

use clap::{Args, Subcommand};
use gramme_api::repair::{self, Comparison, Partition, Verification};
use gramme_api::status::{Member, Standing, Status as NodeStatus};
use gramme_cli::api::{Responses, parse, silent_json};
use gramme_cli::failure::Failure;
use gramme_cli::keys::key_name;
use gramme_cli::natural;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{counted, grouped, lines, print_json, print_line, print_text, table};
use gramme_client::{Client, Error};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme repair status\n  gramme repair now\n  gramme repair verify carts\n  gramme repair verify --all\n\nThe nodes also do all of this automatically. These commands show its status, or run it now."
)]
pub(crate) struct Repair {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Show how each node's partitions compare with their other homes
    #[command(after_help = "Example:\n  gramme repair status")]
    Status(Status),
    /// Compare all replicas now, and repair any differences
    #[command(after_help = "Example:\n  gramme repair now --wait 120")]
    Now(Now),
    /// Reread a bucket, or everything, on all of its homes
    #[command(after_help = "Examples:\n  gramme repair verify carts\n  gramme repair verify --all")]
    Verify(Verify),
}

#[derive(Args)]
struct Status {
    /// Print each node's response as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

#[derive(Args)]
struct Now {
    /// How long to wait, in seconds; the comparison continues after that
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    wait: u64,
    /// Print each node's last response as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

#[derive(Args)]
struct Verify {
    /// The bucket
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    bucket: Option<String>,
    /// Reread everything, and rebuild all Merkle trees
    #[arg(long)]
    all: bool,
    /// Print each node's last response as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Repair {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self.action {
            Action::Status(args) => args.nodes.clone().with_client(|client| async move {
                let reports = RepairReports::new(client.repairs().await)?;
                if args.json { print_json(&reports.json()) } else { print_text(&reports.screen()) }
            }),
            Action::Now(now) => {
                now.nodes.clone().with_client(|client| async move { now.watch(&client).await })
            }
            Action::Verify(verify) => {
                verify.nodes.clone().with_client(|client| async move { verify.watch(&client).await })
            }
        }
    }
}

impl Now {
    async fn watch(&self, client: &Client) -> Result<(), Failure> {
        let deadline = Instant::now() + Duration::from_secs(self.wait);
        let mut reports = RepairReports::new(client.repair_now().await)?;
        let mut shown = None;
        loop {
            let remaining = reports.waiting();
            if !self.json && shown != Some(remaining) {
                eprintln!("{} to be compared", counted(remaining, "copy", "copies"));
                shown = Some(remaining);
            }
            if remaining == 0 || Instant::now() >= deadline {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            reports = RepairReports::new(client.repairs().await)?;
        }
        reports.finish_now(self.json, self.wait, if self.json { print_line } else { print_text })
    }
}

impl Verify {
    async fn watch(&self, client: &Client) -> Result<(), Failure> {
        let mut reports = RepairReports::new(client.repair_verify(self.bucket.as_deref()).await)?;
        let mut shown = 0;
        while reports.verifying() {
            tokio::time::sleep(POLL_INTERVAL).await;
            reports = RepairReports::new(client.repairs().await)?;
            let (done, total) =
                (reports.verify_total(|verify| verify.done), reports.verify_total(|verify| verify.total));
            if !self.json && done > shown {
                eprintln!("{} of {} partitions read", grouped(done), grouped(total));
                shown = done;
            }
        }
        let status: NodeStatus = parse(&client.status().await?)?;
        reports.ignore_former_members(&status.members);
        reports.finish_verify(self.json, if self.json { print_line } else { print_text })
    }
}

/// Prints a command's result.
type Print = fn(&str) -> Result<(), Failure>;

/// The repair status of all nodes.
struct RepairReports {
    /// The responses, by node name.
    nodes: BTreeMap<String, repair::Repair>,
    /// The addresses of the nodes that did not respond, each with the reason.
    silent: Vec<(String, String)>,
}

impl RepairReports {
    fn new(responses: Vec<(String, Result<Json, Error>)>) -> Result<RepairReports, Failure> {
        let Responses { nodes, silent, .. } = Responses::<repair::Repair>::parse(responses).at_least_one()?;
        Ok(RepairReports {
            nodes: nodes.into_iter().map(|status| (status.name.clone(), status)).collect(),
            silent,
        })
    }

    /// The operator's list of nodes may still have the addresses of replaced machines.
    fn ignore_former_members(&mut self, members: &[Member]) {
        if members.iter().all(|member| self.nodes.contains_key(&member.name)) {
            self.silent.clear();
        }
    }

    fn json(&self) -> Json {
        json!({ "nodes": self.nodes.values().collect::<Vec<_>>(), "silent": silent_json(&self.silent) })
    }

    /// Prints the result of `repair now`. Fails if any replica was not compared within `wait` seconds.
    fn finish_now(&self, json: bool, wait: u64, print: Print) -> Result<(), Failure> {
        print(&if json { format!("{:#}", self.json()) } else { self.screen() })?;
        match self.waiting() {
            0 => Ok(()),
            remaining => Err(Failure::failed(format!(
                "{} could not be compared within {wait} s; the comparison continues: see `gramme repair status`",
                counted(remaining, "copy", "copies"),
            ))),
        }
    }

    /// Prints the result of `repair verify`. Fails if any data was unreadable, or a node did not respond.
    fn finish_verify(&self, json: bool, print: Print) -> Result<(), Failure> {
        print(&if json { format!("{:#}", self.json()) } else { self.render_verify() })?;
        if self.verify_total(|verify| verify.corrupt + verify.failed) == 0 && self.silent.is_empty() {
            return Ok(());
        }
        Err(Failure::failed(
            "some data could not be read: damaged rows are repaired from their other homes; check the disks",
        ))
    }

    /// Returns how many replicas have not been verified as equal since the last audit was requested.
    fn waiting(&self) -> u64 {
        self.nodes.values().map(|status| status.unverified()).sum()
    }

    fn verifying(&self) -> bool {
        self.nodes.values().any(|status| status.verify.as_ref().is_some_and(|verify| verify.running))
    }

    fn verify_total(&self, count: fn(&Verification) -> u64) -> u64 {
        self.nodes.values().filter_map(|status| status.verify.as_ref()).map(count).sum()
    }

    fn render_verify(&self) -> String {
        let mut rows = table(["NODE", "PARTITIONS", "KEYS", "UNREADABLE", "WRONG TREES", "NOT READ"]);
        for (name, status) in natural::sorted(&self.nodes, |(name, _)| name) {
            let Verification { done, keys, corrupt, mismatches, failed, .. } =
                status.verify.clone().unwrap_or_default();
            rows.add_row(
                [name.clone()].into_iter().chain([done, keys, corrupt, mismatches, failed].map(grouped)),
            );
        }
        self.with_silent(lines(&rows))
    }

    fn screen(&self) -> String {
        let mut rows = table([
            "NODE",
            "PEER",
            "PARTITIONS",
            "UNSEEN",
            "MISSING FOR",
            "OLDEST AUDIT",
            "NOT AUDITED",
            "DIFFERENT",
        ]);
        let mut remarks = Vec::new();
        for (name, status) in natural::sorted(&self.nodes, |(name, _)| name) {
            let mut by_peer: BTreeMap<&str, Vec<&Comparison>> = BTreeMap::new();
            status.comparisons().for_each(|peer| by_peer.entry(&peer.name).or_default().push(peer));
            for (peer, copies) in natural::sorted(by_peer, |(peer, _)| peer) {
                rows.add_row(copies_row(name, peer, &copies));
            }
            remarks.extend(remark(name, status));
        }
        let text = self.with_silent(lines(&rows));
        remarks.into_iter().fold(text, |text, remark| text + "\n" + &remark)
    }

    fn with_silent(&self, text: String) -> String {
        // Connection errors already start with the address.
        let silent = self.silent.iter().map(|(node, reason)| match reason.starts_with(node.as_str()) {
            true => format!("\nwarning  {reason}"),
            false => format!("\nwarning  {node}: {reason}"),
        });
        silent.fold(text, |text, line| text + &line)
    }
}

fn copies_row(name: &str, peer: &str, copies: &[&Comparison]) -> [String; 8] {
    let count =
        |filter: fn(&Comparison) -> bool| grouped(copies.iter().filter(|copy| filter(copy)).count() as u64);
    let oldest = |age: fn(&Comparison) -> Option<u64>| {
        copies.iter().filter_map(|copy| age(copy)).max().map_or_else(|| "-".to_string(), span)
    };
    [
        name.to_string(),
        peer.to_string(),
        grouped(copies.len() as u64),
        grouped(copies.iter().map(|copy| copy.unseen).sum()),
        oldest(|copy| copy.unseen_ms),
        oldest(|copy| copy.verified_ms),
        count(|copy| copy.verified_ms.is_none()),
        count(|copy| copy.differs_ms.is_some()),
    ]
}

fn remark(name: &str, status: &repair::Repair) -> Vec<String> {
    let partitions = |filter: fn(&Partition) -> bool| {
        status.partitions.iter().filter(|partition| filter(partition)).count() as u64
    };
    let mut remarks = Vec::new();
    let mut add = |count: u64, one: &str, many: &str, text: &str| {
        if count > 0 {
            remarks.push(format!("{name}: {} {text}", counted(count, one, many)));
        }
    };
    let unproven = partitions(|partition| partition.standing == Standing::Unproven);
    add(
        unproven,
        "partition is",
        "partitions are",
        "being refilled from the other homes, or not yet trusted",
    );
    add(partitions(|partition| partition.keys.is_none()), "Merkle tree", "Merkle trees", "still to be built");
    let keys: Vec<String> = status.damaged_keys.iter().map(key_name).collect();
    let key_list = if keys.is_empty() { String::new() } else { format!(": {}", keys.join(", ")) };
    add(status.damaged_rows, "row", "rows", &format!("cannot be read until repaired or rewritten{key_list}"));
    add(status.audits_waiting, "replica differs and is", "replicas differ and are", "waiting for an audit");
    for task in &status.tasks {
        let error = task.error.as_deref().unwrap_or_default();
        add(
            task.failed_partitions,
            "partition has",
            "partitions have",
            &format!("failed the last {} ({error})", task.name),
        );
    }
    remarks
}

fn span(ms: u64) -> String {
    match ms / 1000 {
        0 => format!("{ms} ms"),
        seconds @ 1..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    fn status(name: &str, asked_ms: Option<u64>, verified_ms: [Option<u64>; 2]) -> Json {
        let peer = |peer: &str, index: usize| json!({ "name": peer, "verified_ms": verified_ms[index], "differs_ms": null, "unseen": 3 * index, "unseen_ms": null });
        json!({
            "name": name, "asked_ms": asked_ms, "damaged_rows": 1, "damaged_keys": [{ "bucket": "carts", "key": "ann" }], "audits_waiting": 0, "verify": null,
            "partitions": [{ "partition": 0, "standing": "continuous", "keys": 7, "peers": [peer("n2", 0), peer("n3", 1)] }],
        })
    }

    fn reports(status: Json) -> RepairReports {
        let responses = vec![("http://h:1".to_string(), Ok(status))];
        RepairReports::new(responses).unwrap_or_else(|_| panic!("a node answered"))
    }

    #[test]
    fn a_copy_waits_until_it_was_verified_after_somebody_asked() {
        assert_eq!(reports(status("n1", Some(2000), [Some(100), Some(9000)])).waiting(), 1);
        assert_eq!(reports(status("n1", Some(2000), [Some(100), None])).waiting(), 1);
        assert_eq!(reports(status("n1", Some(2000), [Some(100), Some(1999)])).waiting(), 0);
    }

    #[test]
    fn the_screen_has_a_line_for_each_pair_of_nodes() {
        let screen = reports(status("n1", None, [Some(100), None])).screen();
        let expected = "NODE  PEER  PARTITIONS  UNSEEN  MISSING FOR  OLDEST AUDIT  NOT AUDITED  DIFFERENT\n\
            n1    n2    1           0       -            100 ms        0            0\n\
            n1    n3    1           3       -            -             1            0\n\
            n1: 1 row cannot be read until repaired or rewritten: carts/ann";
        assert_eq!(screen, expected);
    }

    #[test]
    fn a_silent_address_fails_a_verification_only_if_a_member_is_missing() {
        let finish = |members: Json| {
            let mut reports = reports(status("n1", None, [None, None]));
            reports.silent.push(("http://h:2".to_owned(), "connection refused".to_owned()));
            reports.ignore_former_members(&serde_json::from_value::<Vec<Member>>(members).unwrap());
            reports.finish_verify(false, |_| Ok(()))
        };
        finish(json!([{ "name": "n1" }])).unwrap();
        finish(json!([{ "name": "n1" }, { "name": "n2" }])).unwrap_err();
    }

    #[test]
    fn a_timeout_or_corrupt_rows_fail_the_command_with_and_without_json() {
        let compared = |verified_ms| reports(status("n1", Some(2000), [Some(100), verified_ms]));
        let verified = |corrupt: u64| {
            let mut status = status("n1", None, [None, None]);
            status["verify"] = json!({ "corrupt": corrupt });
            reports(status)
        };
        let discard: Print = |_| Ok(());
        for json in [false, true] {
            compared(Some(100)).finish_now(json, 60, discard).unwrap();
            let timeout = compared(None).finish_now(json, 60, discard).unwrap_err();
            assert!(timeout.message().starts_with("1 copy could not be compared within 60 s"), "{timeout:?}");
            verified(0).finish_verify(json, discard).unwrap();
            verified(1).finish_verify(json, discard).unwrap_err();
        }
    }
}
