//! The subcommands of `gramme`, and their dispatch.

pub(crate) mod paths;
mod tools;
pub(crate) mod verbs;

use crate::data::{bucket, del, get, ls, put};
use crate::node::{config, convert, server};
use crate::ops::activity::{lists, monitor};
use crate::ops::{apply, bench, doctor, repair, ring, status, top, transfers, user};
use crate::{cluster, completions, version};
use clap::{Parser, Subcommand};
use gramme_cli::failure::Failure;
use rustix::fs::Mode;

/// A leaderless, always-writeable key-value store.
#[derive(Parser)]
#[command(
    name = "gramme",
    version,
    about = "A leaderless, always-writeable key-value store: Amazon's Dynamo made real",
    after_help = "Start here:\n  gramme dev                     a cluster of three nodes on this machine\n  gramme put carts u42 pen       then, from another terminal\n  gramme get carts u42\n\nExit codes: 0 done, 1 failed, 2 wrong usage, 3 the key has siblings, 4 there is no such key."
)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start a cluster of several nodes on this machine
    Dev(gramme_dev::Dev),
    /// Start one node
    Server(server::Server),
    /// Create a cluster; change its members and what each stores
    Cluster(cluster::Cluster),
    /// Rewrite the store of a stopped node for another engine
    Convert(convert::Convert),
    /// Check a settings file for mistakes, or change the logging of running nodes
    Config(config::Config),
    /// Read a key
    Get(get::Get),
    /// Write a key
    #[command(visible_alias = "set")]
    Put(put::Put),
    /// Delete a key
    #[command(visible_aliases = ["delete", "rm"])]
    Del(del::Del),
    /// List the keys of a bucket
    #[command(visible_alias = "list")]
    Ls(ls::Ls),
    /// Store the rows of a TSV, CSV or JSON lines file, or the keys of a Redis
    Import(tools::Import),
    /// Write the rows of a bucket to a file, or the keys of the Redis door to a Redis
    Export(tools::Export),
    /// Print the changes of a bucket, or pass them to a command
    Feed(tools::Feed),
    /// Copy the records of a running cluster to a directory or S3, and manage such copies
    Backup(tools::Backup),
    /// Restore a backup
    Restore(tools::Restore),
    /// Show the state of the cluster on one screen
    Status(status::Status),
    /// Watch the cluster at work: rates, latencies and background work, updated every second; or the busiest clients and keys
    Top(top::Top),
    /// List the slowest requests of all nodes, and where their time went
    Slow(lists::Slow),
    /// Follow the requests of all nodes
    Monitor(monitor::Monitor),
    /// List who has deleted which keys
    Audit(lists::Audit),
    /// Find current and imminent problems of a cluster or its machines, and what to do about them
    Doctor(doctor::Doctor),
    /// Show which data nodes receive and hand over during a ring change
    Transfers(transfers::Transfers),
    /// Show how the replicas of each partition compare; compare or reread them now
    Repair(repair::Repair),
    /// Show which nodes are the homes of a key, and what each of them holds
    Ring(ring::Ring),
    /// Show or change a bucket's settings
    Bucket(bucket::Bucket),
    /// Show, add, change and remove users
    User(user::User),
    /// Make buckets and users match a file
    Apply(apply::Apply),
    /// Inject faults into a cluster of real processes, and check the responses that its clients got
    Chaos(tools::Chaos),
    /// Measure the throughput and latency of a cluster, or of any Redis server
    Bench(bench::Bench),
    /// Print completions for a shell
    Completions(completions::Completions),
    /// Print the version
    Version(version::Version),
}

impl Arguments {
    /// Runs the command.
    pub(crate) fn run(self) -> Result<(), Failure> {
        // These write nothing but the directories of nodes, where the storage engine creates files of its own.
        if matches!(
            self.command,
            Command::Dev(_) | Command::Server(_) | Command::Convert(_) | Command::Chaos(_)
        ) {
            rustix::process::umask(Mode::RWXG | Mode::RWXO);
        }
        match self.command {
            Command::Dev(dev) => dev.run(),
            Command::Server(server) => server.run(),
            Command::Cluster(cluster) => cluster.run(),
            Command::Convert(convert) => convert.run(),
            Command::Config(config) => config.run(),
            Command::Get(get) => get.run(),
            Command::Put(put) => put.run(),
            Command::Del(del) => del.run(),
            Command::Ls(ls) => ls.run(),
            Command::Import(import) => import.run(),
            Command::Export(export) => export.run(),
            Command::Feed(feed) => feed.run(),
            Command::Backup(backup) => backup.run(),
            Command::Restore(restore) => restore.run(),
            Command::Status(status) => status.run(),
            Command::Top(top) => top.run(),
            Command::Slow(slow) => slow.run(),
            Command::Monitor(monitor) => monitor.run(),
            Command::Audit(audit) => audit.run(),
            Command::Doctor(doctor) => doctor.run(),
            Command::Transfers(transfers) => transfers.run(),
            Command::Repair(repair) => repair.run(),
            Command::Ring(ring) => ring.run(),
            Command::Bucket(bucket) => bucket.run(),
            Command::User(user) => user.run(),
            Command::Apply(apply) => apply.run(),
            Command::Chaos(chaos) => chaos.run(),
            Command::Bench(bench) => bench.run(),
            Command::Completions(completions) => completions.run(),
            Command::Version(version) => version.run(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Arguments;
    use clap::{CommandFactory, Parser};

    fn refusal(line: &str) -> String {
        match Arguments::try_parse_from(line.split(' ')) {
            Ok(_) => panic!("{line} was taken"),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn the_command_line_is_sound() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn a_slip_is_answered_with_what_was_meant() {
        for (line, meant) in [
            ("gramme statsu", "status"),
            ("gramme import f.tsv --bucket b --kye name", "--key"),
            ("gramme dev --node 3", "--nodes"),
            ("gramme dev kil 1", "kill"),
            ("gramme cluster joni n4", "join"),
            ("gramme cluster leave n3 --lots", "--lost"),
            ("gramme cluster commit 8f3c01d2 --wiat", "--wait"),
            ("gramme transfers pasue", "pause"),
            ("gramme dev --engine fjal", "fjall"),
            ("gramme export b --format tvs", "tsv"),
        ] {
            let message = refusal(line);
            assert!(message.contains(meant), "{line}: {message}");
        }
    }

    #[test]
    fn names_of_formats_and_the_like_may_be_written_in_capitals() {
        for line in [
            "gramme import f --bucket b --format CSV",
            "gramme export b --format JSONL",
            "gramme dev --engine Log",
            "gramme chaos --faults KILL,Stop",
            "gramme convert dir --to FJALL",
        ] {
            assert!(Arguments::try_parse_from(line.split(' ')).is_ok(), "{line}");
        }
    }

    #[test]
    fn every_command_shows_an_example_in_its_help() {
        let command = Arguments::command();
        for sub in command.get_subcommands() {
            let help = sub.clone().render_long_help().to_string();
            assert!(help.contains("Example"), "gramme {} --help has none:\n{help}", sub.get_name());
        }
    }

    #[test]
    fn the_examples_fit_a_terminal() {
        fn check(command: &clap::Command) {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            // Clap wraps long lines, which is right only for a whole paragraph.
            let is_prose = |paragraph: &&str| !paragraph.contains('\n') && !paragraph.starts_with(' ');
            for line in help.split("\n\n").filter(|paragraph| !is_prose(paragraph)).flat_map(str::lines) {
                assert!(line.chars().count() <= 80, "gramme {}: {line}", command.get_name());
            }
            command.get_subcommands().for_each(check);
        }
        check(&Arguments::command());
    }

    #[test]
    fn every_command_that_reports_can_do_so_in_json() {
        fn takes_json(command: &clap::Command) -> bool {
            let is_json = |argument: &clap::Arg| {
                let other = argument.get_visible_aliases().unwrap_or_default();
                argument.get_long() == Some("json") || other.contains(&"json")
            };
            command.get_arguments().any(is_json)
                || command.has_subcommands() && command.get_subcommands().all(takes_json)
        }
        let command = Arguments::command();
        for sub in
            command.get_subcommands().filter(|sub| !["server", "completions"].contains(&sub.get_name()))
        {
            assert!(takes_json(sub), "gramme {} has no --json", sub.get_name());
        }
    }
}
