//! `gramme backup create`: makes one backup, from a snapshot unless the user asks for none.

use super::job::{ClusterInfo, Created, Job};
use super::keys::{EncryptionFlags, Keys};
use super::location::Location;
use super::manifest::UsersFile;
use super::metrics;
use super::source::Source;
use clap::Args;
use gramme_cli::clock::now_ms;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{counted, grouped, print_json, print_text, remark};
use gramme_cli::snapshot::{self, SnapshotFlags};
use gramme_client::{Client, RecordsSource};
use gramme_text::time::iso;
use serde_json::json;
use std::path::PathBuf;

#[derive(Args)]
pub(super) struct Create {
    /// The directory for all backups, or s3://BUCKET/PREFIX
    #[arg(value_parser = Location::parser())]
    dir: Location,
    /// Store every record, instead of the changes since the last backup
    #[arg(long)]
    full: bool,
    #[command(flatten)]
    moment: SnapshotFlags,
    /// Write the backup's time and whether it is a snapshot to this file, for Prometheus's node exporter
    #[arg(long, value_name = "FILE", value_parser = gramme_cli::paths::whole())]
    metrics_file: Option<PathBuf>,
    #[command(flatten)]
    encryption: EncryptionFlags,
    /// Print the result as JSON, and no progress
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Create {
    pub(super) fn run(self) -> Result<(), Failure> {
        let keys = self.encryption.load(&self.dir)?;
        self.nodes.clone().with_client(|client| async move { self.create(client, keys).await })
    }

    async fn create(self, client: Client, keys: Keys) -> Result<(), Failure> {
        let cluster = ClusterInfo::read(&client).await?;
        let job = Job::open(&self.dir, &self.encryption, keys, cluster.id, self.full, self.json)?;
        let created = self.copy(&client, &job, &cluster).await?;
        self.print_result(&created, &job.keys)?;
        let gauges = [
            ("gramme_backup_last_success_timestamp_seconds", now_ms() / 1000),
            ("gramme_backup_is_snapshot", created.manifest.snapshot.is_some().into()),
        ];
        self.metrics_file.iter().try_for_each(|path| metrics::write(path, &gauges))
    }

    /// Begins again if a snapshot is lost.
    async fn copy(&self, client: &Client, job: &Job, cluster: &ClusterInfo) -> Result<Created, Failure> {
        let mut attempts = 1;
        loop {
            let Some(snapshot) = self.moment.take(client).await? else {
                return job.run(client, cluster, &Source::new(client, RecordsSource::Live), None, None).await;
            };
            let source = Source::new(client, RecordsSource::Snapshot(snapshot.id));
            let result = job.run(client, cluster, &source, Some(snapshot), None).await;
            snapshot.close(client).await;
            let Some(reason) = source.error().filter(|_| result.is_err()) else { return result };
            if attempts == SNAPSHOTS_MAX {
                return Err(snapshot::failure(&format!("{SNAPSHOTS_MAX} snapshots were lost"), reason));
            }
            remark(&format!("The backup begins again with a new snapshot: {reason}"));
            attempts += 1;
        }
    }

    fn print_result(&self, created: &Created, keys: &Keys) -> Result<(), Failure> {
        let &Created { ref manifest, written, compressed, time, .. } = created;
        let (seconds, snapshot) =
            (time.as_secs_f64(), manifest.snapshot.map(|snapshot| iso(snapshot.time_ms)));
        if self.json {
            return print_json(&json!({
                "backup": manifest.name,
                "records": manifest.records(),
                "users": manifest.users.as_ref().map(|users| users.users),
                "bytes": manifest.bytes(),
                "written": written,
                "written_compressed": compressed,
                "partitions": manifest.partitions,
                "reused": manifest.reused(),
                "recipients": keys.recipients(),
                "snapshot": snapshot,
                "no_snapshot": manifest.no_snapshot,
                "lost_after": manifest.lost_after(),
                "seconds": seconds,
            }));
        }
        let users = match &manifest.users {
            Some(UsersFile { users: users @ 1.., .. }) => {
                format!(" and {}", counted(*users, "user", "users"))
            }
            _ => String::new(),
        };
        let reused = match manifest.reused() as u64 {
            0 => String::new(),
            some => format!(
                "; {} unchanged since the last backup",
                counted(some, "partition is", "partitions are")
            ),
        };
        let new =
            if written < manifest.bytes() { format!(" ({} new)", grouped(written)) } else { String::new() };
        let compressed = if compressed < written {
            format!(", compressed to {}", grouped(compressed))
        } else {
            String::new()
        };
        let encrypted = if keys.encrypts() { ", encrypted" } else { "" };
        print_text(&format!(
            "backup {}: {}{users} in {} bytes{new}{compressed}{encrypted}, in {seconds:.1} s{reused}",
            manifest.name,
            counted(manifest.records(), "record", "records"),
            grouped(manifest.bytes()),
        ))
    }
}

/// How many snapshots a backup tries to read.
const SNAPSHOTS_MAX: usize = 3;
