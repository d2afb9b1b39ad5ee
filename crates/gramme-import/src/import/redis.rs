//! `gramme import redis://HOST:PORT` and `gramme import dump.rdb`: copy the keys of a Redis, Valkey or KeyDB server. The user repeats the
//! import until the applications switch over. Exit code 0 means that no differences remain.
//!
//! Each write's request id starts with a hash of the source's address. So the cluster knows which keys were last written by an import from
//! the same source, which is called their *owner*. It leaves all other keys alone, so no write made directly to Gramme is lost.

mod address;
mod copy;
pub(super) mod dump;
mod fetch;
mod keyspace;
pub(super) mod live;
mod report;
mod servers;
pub(crate) mod source;
mod stream;
mod topology;
mod upload;

pub(crate) use address::Address;
use clap::Args;
use copy::Value;
use gramme_api::requests::BucketChange;
use gramme_api::settings::Bucket;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::progress::Progress;
use gramme_client::{Client, Listing};
use gramme_core::Key;
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use gramme_core::limits::{DATABASES, KEY_BYTES_MAX};
use report::{Difference, KeyName, Report};
use serde_json::json;
use upload::Upload;

/// The flags of `gramme import` that apply only to Redis servers and dumps.
#[derive(Args)]
#[group(id = "redis")]
pub(super) struct Options {
    /// The server that made the dump, or an earlier address of this server, such as redis://10.0.0.9:6379; may be repeated
    #[arg(long, value_name = "ADDRESS")]
    from: Vec<String>,
    /// Differences between Redis and Gramme that should not fail the import
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    accept: Vec<Difference>,
    /// Delete previously imported keys even if their database is now empty on the server
    #[arg(long)]
    allow_empty: bool,
}

impl Options {
    /// Rejects these flags when importing a file of rows.
    pub(super) fn refuse_for_rows(&self) -> Result<(), Failure> {
        if !self.from.is_empty() {
            return Err(Failure::usage(
                "--from names the server that made a dump, and this is not a dump: leave it out",
            ));
        }
        if !self.accept.is_empty() || self.allow_empty {
            return Err(Failure::usage(
                "--accept and --allow-empty are for Redis servers and dumps, and this is neither: leave them out",
            ));
        }
        Ok(())
    }

    /// Returns the addresses of `--from` as HOST:PORT.
    fn earlier_addresses(&self) -> Result<Vec<String>, Failure> {
        self.from.iter().map(|text| Ok(Address::parse(text)?.host_port())).collect()
    }
}

/// The state that server and dump imports share: the upload to the cluster, and the report.
struct RedisImport<'c> {
    client: &'c Client,
    upload: Upload,
    report: Report,
    progress: Progress,
    /// The databases whose buckets are ready for keys.
    is_open: [bool; DATABASES],
}

impl<'c> RedisImport<'c> {
    /// Starts an import. New keys belong to the first of the `owners`. The import may change and delete keys that belong to any of them.
    fn begin(client: &'c Client, owners: &[String], is_json: bool) -> Result<RedisImport<'c>, Failure> {
        Ok(RedisImport {
            client,
            upload: Upload::new(client, owners)?,
            report: Report::default(),
            progress: Progress::begin(None, is_json),
            is_open: [false; DATABASES],
        })
    }

    /// Waits for the last rows, and prints the report.
    async fn end(mut self, source: &str, options: &Options, is_json: bool) -> Result<(), Failure> {
        self.flush().await?;
        self.report.print(source, self.progress.end().as_secs_f64(), &options.accept, is_json)
    }

    fn count_key(&mut self) {
        self.report.keys += 1;
        self.progress.at(self.report.keys, 0);
    }

    /// Stores a key from the source, or reports why it is skipped.
    async fn store(&mut self, name: KeyName, value: Result<Value, String>) -> Result<(), Failure> {
        self.count_key();
        match key_for(&name).and_then(|key| Ok((key, value?))) {
            Ok((key, value)) => {
                self.open(name.database).await?;
                value.losses.iter().for_each(|loss| self.report.differs(*loss, &name));
                self.upload.add(name, &key, Some(value), &mut self.report).await
            }
            Err(reason) => {
                self.report.fail(format!("{name}: {reason}"));
                Ok(())
            }
        }
    }

    /// Deletes a key that the source does not have, if an import of the same source wrote it.
    async fn delete(&mut self, name: KeyName) -> Result<(), Failure> {
        // A key that Gramme cannot store cannot exist in the cluster.
        let Ok(key) = key_for(&name) else { return Ok(()) };
        self.upload.add(name, &key, None, &mut self.report).await
    }

    /// Waits until the cluster has stored all rows so far.
    async fn flush(&mut self) -> Result<(), Failure> {
        self.upload.flush(&mut self.report).await
    }

    /// Sets a database's bucket to `lww`, the mode that Redis clients expect.
    async fn open(&mut self, database: usize) -> Result<(), Failure> {
        if std::mem::replace(&mut self.is_open[database], true) {
            return Ok(());
        }
        let bucket = BUCKETS_OF_DATABASES[database];
        if parse::<Bucket>(&self.client.bucket(bucket).await?)?.is_lww() {
            return Ok(());
        }
        if self.client.list(bucket, Listing::default())?.next().await?.is_some() {
            return Err(Failure::failed(format!(
                "bucket {bucket} keeps siblings and has keys, so Redis clients cannot use it as database {database}: empty it first"
            )));
        }
        self.client.set_bucket(bucket, &json!(BucketChange::lww())).await?;
        Ok(())
    }
}

/// Returns the corresponding Gramme key, or the reason why there is none.
fn key_for(name: &KeyName) -> Result<Key, String> {
    let bucket = BUCKETS_OF_DATABASES
        .get(name.database)
        .ok_or_else(|| format!("Gramme has only the databases 0 to {}", DATABASES - 1))?;
    Key::new(bucket, &name.key)
        .map_err(|_| format!("a key has 1 to {KEY_BYTES_MAX} bytes, and this one has {}", name.key.len()))
}
