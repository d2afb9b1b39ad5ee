//! `gramme backup create`: copies every partition from a quorum of its homes, while they keep serving requests.

use super::dir::BackupDir;
use super::keys::{EncryptionFlags, Keys};
use super::location::Location;
use super::manifest::{Manifest, UsersFile};
use super::read::Row;
use super::save::{Saved, Target};
use super::users;
use bytes::Bytes;
use clap::Args;
use gramme_api::settings::Buckets;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{counted, grouped, print_json, print_text, remark};
use gramme_cli::progress::Progress;
use gramme_client::{Client, Records};
use gramme_core::backup::Rows;
use gramme_core::{ClusterId, Key};
use serde_json::{Value as Json, json};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::runtime::Handle;
use tokio::task::{JoinError, spawn_blocking};

#[derive(Args)]
pub(super) struct Create {
    /// The directory for all backups, or s3://BUCKET/PREFIX
    #[arg(value_parser = Location::parser())]
    dir: Location,
    /// Store every record, instead of the changes since the last backup
    #[arg(long)]
    full: bool,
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
        let keys = self.encryption.load()?;
        self.nodes.clone().with_client(|client| async move { self.create(client, keys).await })
    }

    async fn create(self, client: Client, keys: Keys) -> Result<(), Failure> {
        let mut status = super::status(&client).await?;
        // A new cluster is briefly at level 0, at which the backup would not be compressed.
        if status.node.level == 0 {
            users::wait_for_formats(&client).await;
            status = super::status(&client).await?;
        }
        let backup_dir = BackupDir::create(&self.dir)?;
        let (cluster, region) = (status.cluster, status.region_id);
        let partitions = u16::try_from(status.layout.partitions).ok().filter(|count| *count > 0);
        let (Ok(id), Some(partitions)) = (cluster.parse::<ClusterId>(), partitions) else {
            return Err(Failure::failed("the node does not say which cluster it belongs to"));
        };
        self.check_keys(&backup_dir, &cluster, &keys)?;
        let now = name_of(SystemTime::now());
        let time = backup_dir.next_time(&now)?;
        if time != now {
            remark(&format!(
                "An earlier backup is dated {time}, but it is {now}: check this machine's clock. The new backup is named after that one, so that it counts as newer."
            ));
        }
        // Read before any row: a group that is still there at a restore has then had all rows of its bucket.
        let Buckets::<Json> { groups, .. } = parse(&client.buckets().await?)?;
        let target =
            Arc::new(Target::begin(backup_dir, &time, id, partitions, self.full, keys, status.node.level)?);
        let mut progress = Progress::begin(Some(u64::from(partitions)), self.json);
        let copied = copy_all(&client, &target, &mut progress).await;
        let time = progress.end();
        let completed = async {
            let saved = copied?;
            let written = saved.iter().map(|saved| saved.written).sum();
            let compressed =
                target.compresses.then(|| saved.iter().filter_map(|saved| saved.compressed_bytes).sum());
            let parts: Vec<_> = saved.into_iter().map(|saved| saved.part).collect();
            let users = Some(users::save(&client, &target.backup).await?);
            let Buckets::<Json> { buckets, .. } = parse(&client.buckets().await?)?;
            let manifest = Manifest { region, buckets, groups, users, ..target.manifest(parts) };
            target.backup.complete(&manifest).map(|()| (manifest, written, compressed))
        };
        let (manifest, written, compressed) =
            completed.await.inspect_err(|_| target.backup.backup_dir.storage.abandon(&target.backup.name))?;
        self.print_result(&manifest, &target.backup.keys, written, compressed, time.as_secs_f64())
    }

    /// Compares the keys with those of the cluster's newest backup, so that a forgotten flag does not expose the data.
    fn check_keys(&self, backup_dir: &BackupDir, cluster: &str, keys: &Keys) -> Result<(), Failure> {
        if self.encryption.unencrypted {
            return Ok(());
        }
        let newest = backup_dir.newest_readable_of(cluster)?;
        let Some(previous) = newest.filter(|previous| previous.encryption.is_some()) else { return Ok(()) };
        if !keys.encrypts() {
            return Err(Failure::usage(format!(
                "backup {} is encrypted, but no key is given for the new one: add --identity or --recipient, or else --unencrypted",
                previous.name
            )));
        }
        if previous.recipients() != keys.recipients() {
            remark(&format!(
                "Backup {} is encrypted to other keys, so the new one stores everything. Keep those keys until it is pruned.",
                previous.name
            ));
        }
        Ok(())
    }

    fn print_result(
        &self,
        manifest: &Manifest,
        keys: &Keys,
        written: u64,
        compressed: Option<u64>,
        seconds: f64,
    ) -> Result<(), Failure> {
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
        let compressed = match compressed.filter(|bytes| *bytes < written) {
            Some(bytes) => format!(", compressed to {}", grouped(bytes)),
            None => String::new(),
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

/// Copies all partitions, a few at a time. Returns the parts in order.
async fn copy_all(
    client: &Client,
    target: &Arc<Target>,
    progress: &mut Progress,
) -> Result<Vec<Saved>, Failure> {
    let mut waiting = 0..target.partitions;
    let mut running = VecDeque::new();
    let mut parts = Vec::new();
    let mut records = 0;
    loop {
        while running.len() < CONCURRENCY
            && let Some(partition) = waiting.next()
        {
            running.push_back(tokio::spawn(copy(client.clone(), target.clone(), partition)));
        }
        let Some(first) = running.pop_front() else { return Ok(parts) };
        let saved = first.await.map_err(task_ended)??;
        records += saved.part.result().records;
        parts.push(saved);
        progress.at(records, parts.len() as u64);
    }
}

/// Copies one partition. Storage is accessed on other threads, so that the requests for other partitions do not time out meanwhile.
async fn copy(client: Client, target: Arc<Target>, partition: u16) -> Result<Saved, Failure> {
    let first = read(&client, partition, None).await?;
    let runtime = Handle::current();
    let save = move || {
        let (seen, mut first) = (first.seen.clone(), Some(first));
        if let Some(saved) = seen.as_ref().and_then(|seen| target.reuse(partition, seen)) {
            return Ok(saved);
        }
        let rows = || {
            let (rows, next) =
                first.take().map_or((Bytes::new(), Some(None)), |page| (page.rows, page.next.map(Some)));
            ClusterRows {
                client: &client,
                runtime: &runtime,
                partition,
                page: Rows::new(rows),
                next,
                last: None,
            }
        };
        target.save(partition, rows, seen)
    };
    spawn_blocking(save).await.map_err(task_ended)?
}

/// The rows of a partition, which are fetched a page at a time. Blocks meanwhile.
struct ClusterRows<'c> {
    client: &'c Client,
    runtime: &'c Handle,
    partition: u16,
    page: Rows,
    /// The position after which the next page begins, if there is such a page.
    next: Option<Option<String>>,
    last: Option<Key>,
}

impl ClusterRows<'_> {
    fn next_row(&mut self) -> Result<Option<Row>, Failure> {
        let partition = self.partition;
        let damaged =
            |problem: String| Failure::failed(format!("a page of partition {partition} arrived {problem}"));
        loop {
            if let Some(row) = self.page.next() {
                let (key, record) =
                    row.map_err(|bad| damaged(format!("damaged at byte {}: {}", bad.at, bad.error)))?;
                let is_in_order = self.last.replace(key.clone()).is_none_or(|last| last < key);
                return if is_in_order {
                    Ok(Some((key, record)))
                } else {
                    Err(damaged("out of order".to_owned()))
                };
            }
            let Some(after) = self.next.take() else { return Ok(None) };
            let (client, (sender, receiver)) = (self.client.clone(), std::sync::mpsc::channel());
            self.runtime
                .spawn(async move { sender.send(read(&client, partition, after.as_deref()).await).is_ok() });
            let page = receiver.recv().map_err(|_| Failure::failed("the backup was given up"))??;
            (self.page, self.next) = (Rows::new(page.rows), page.next.map(Some));
        }
    }
}

impl Iterator for ClusterRows<'_> {
    type Item = Result<Row, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_row().transpose()
    }
}

fn task_ended(error: JoinError) -> Failure {
    Failure::failed(format!("a copying task ended: {error}"))
}

/// Reads a page of a partition, and retries if its homes are temporarily unavailable.
async fn read(client: &Client, partition: u16, after: Option<&str>) -> Result<Records, Failure> {
    let mut attempts = 0;
    loop {
        match client.records(partition, after).await {
            Ok(page) => return Ok(page),
            Err(error) => {
                attempts += 1;
                if attempts == ATTEMPTS_MAX || error.kind() == gramme_client::Kind::Argument {
                    return Err(Failure::failed(format!(
                        "partition {partition} could not be copied: {error}"
                    )));
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

/// Returns the time as the name of a backup, such as `20261122T080000Z`. Such names sort by time.
fn name_of(now: SystemTime) -> String {
    let ms = now.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis());
    gramme_text::time::compact(u64::try_from(ms).unwrap_or(u64::MAX))
}

/// The number of partitions that are copied at the same time.
const CONCURRENCY: usize = 4;
const ATTEMPTS_MAX: usize = 5;
const PAUSE: std::time::Duration = std::time::Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn names_sort_as_their_times_do() {
        for (seconds, name) in [
            (0, "19700101T000000Z"),
            (951_782_399, "20000228T235959Z"),
            (951_782_400, "20000229T000000Z"),
            (1_795_334_400, "20261122T080000Z"),
        ] {
            assert_eq!(name_of(UNIX_EPOCH + Duration::from_secs(seconds)), name);
        }
    }
}
