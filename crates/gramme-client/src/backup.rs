//! Reads complete records from the cluster for a backup, and restores them.

use crate::client::Client;
use crate::error::Error;
use crate::problem::refusal;
use crate::request::{IDEMPOTENCY_KEY, NodeRequest, RETRY, fresh_request_id};
use bytes::Bytes;
use gramme_api::status::RestorePoint;
use gramme_core::RequestId;
use gramme_core::limits::{SNAPSHOT_MS, restore_ms};
use hyper::Method;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

/// A page of a partition's records.
#[derive(Clone, Debug)]
pub struct Records {
    /// The rows, in the layout that docs/format/backup.md describes.
    pub rows: Bytes,
    /// The cursor of the next page; `None` if this was the last page.
    pub next: Option<String>,
    /// A hash of the writes that the partition's homes have merged. If a later page has the same hash, the partition was not written in
    /// between. `None` if the homes have not merged the same writes.
    pub seen: Option<String>,
}

/// Which records to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordsSource {
    /// Each as it is when its page is read.
    Live,
    /// Those of the snapshot with this id.
    Snapshot(u64),
    /// Those of this snapshot that may have changed since [`Follower::since`]. A key that is gone has a record of no bytes.
    Changes(u64),
}

/// Makes the nodes track which keys change from one snapshot to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Follower {
    /// A random number, which the follower keeps.
    pub id: u64,
    /// The last snapshot that it has stored.
    pub since: Option<u64>,
}

/// The restore mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Back {
    /// Merges the records with the cluster's own. Values that were overwritten or deleted after the backup do not come back.
    Joined,
    /// Stores the values as new writes, but only in keys that have no value.
    Anew,
    /// Stores the values as new writes, which replace the existing values.
    Over,
    /// A dry run: writes nothing, and reports how many keys `Over` would change.
    Look,
    /// Sets each key to its row's value, or deletes the key if the row has only a tombstone. Keys that other clients have written in the
    /// meantime are left alone. See [`Restoring::of`].
    Own,
}

/// One run of a restore. Rows that are sent twice in the same run are written only once. Another run writes them again.
#[derive(Clone, Debug)]
pub struct Restoring {
    back: Back,
    run: RequestId,
    /// The query parameters that are set to 1.
    flags: Vec<&'static str>,
    is_retry: bool,
}

impl Restoring {
    /// Begins a run.
    pub fn begin(back: Back) -> Result<Restoring, Error> {
        Ok(Restoring { back, run: fresh_request_id()?, flags: Vec::new(), is_retry: false })
    }

    /// With [`Back::Over`] or [`Back::Look`], lets a row without a value delete its key.
    #[must_use]
    pub fn exact(self) -> Restoring {
        self.with("exact")
    }

    /// In the same modes, leaves alone the keys that no longer have the tag with which their rows begin; see docs/http-operators.md.
    #[must_use]
    pub fn if_unchanged(self) -> Restoring {
        self.with("unchanged")
    }

    /// In the same modes, has the responses name the keys that change.
    #[must_use]
    pub fn with_names(self) -> Restoring {
        self.with("names")
    }

    /// For rows that were sent before. A key that an exact restore finds deleted then counts as deleted by it.
    #[must_use]
    pub fn retrying(self) -> Restoring {
        Restoring { is_retry: true, ..self }
    }

    fn with(mut self, flag: &'static str) -> Restoring {
        self.flags.push(flag);
        self
    }

    /// Begins a run of [`Back::Own`] for the store with this id. A later run for the same store may overwrite what this one wrote.
    pub fn of(store: u64) -> Result<Restoring, Error> {
        let run = fresh_request_id()?;
        let run = RequestId(u128::from(store) << 64 | u128::from(run.0 as u64));
        Ok(Restoring { back: Back::Own, run, flags: Vec::new(), is_retry: false })
    }
}

/// Where in a backup some rows come from. A restore needs this for the rows of buckets that were strict, or are now.
#[derive(Clone, Debug)]
pub struct RowOrigin {
    /// A hash of the backup's contents.
    pub backup: u64,
    /// The positions of the rows among all rows of the backup, from 1.
    pub rows: Vec<RangeInclusive<u64>>,
    /// The buckets that were strict, each with the id of its Raft group if the backup has that.
    pub strict: BTreeMap<String, Option<String>>,
}

impl RowOrigin {
    fn query(&self) -> String {
        let rows = self.rows.iter().map(|rows| format!("{}-{}", rows.start(), rows.end()));
        let strict = self.strict.iter().map(|(name, group)| match group {
            Some(group) => format!("{name}:{group}"),
            None => name.clone(),
        });
        let (rows, strict) = (Vec::from_iter(rows).join(","), Vec::from_iter(strict).join(","));
        format!("&backup={:016x}&rows={rows}&strict={strict}", self.backup)
    }
}

impl Client {
    /// Takes a snapshot of the cluster; see docs/http-operators.md. The nodes drop it if nobody reads it for two minutes.
    pub async fn take_snapshot(&self, follower: Option<Follower>) -> Result<Json, Error> {
        let query = match follower {
            None => String::new(),
            Some(Follower { id, since: None }) => format!("?follower={id:016x}"),
            Some(Follower { id, since: Some(since) }) => format!("?follower={id:016x}&since={since:016x}"),
        };
        let mut request = NodeRequest::new(Method::POST, format!("{SNAPSHOT}{query}"));
        request.timeout = Some(Duration::from_millis(SNAPSHOT_MS));
        self.json(&request).await
    }

    /// Lets the nodes drop a snapshot. A follower that has stored it passes `stored`, for the cluster's status and metrics.
    pub async fn close_snapshot(&self, id: u64, stored: Option<RestorePoint>) -> Result<(), Error> {
        let mut path = format!("{SNAPSHOT}?id={id:016x}");
        path.extend(
            stored.map(|point| format!("&age_ms={}&interval_ms={}", point.age_ms, point.interval_ms)),
        );
        let response = self.exchange.call(&NodeRequest::new(Method::DELETE, path)).await?;
        if response.status.is_success() { Ok(()) } else { Err(refusal(&response)) }
    }

    /// Returns which writes the cluster has had; see docs/http-operators.md.
    pub async fn writes(&self) -> Result<Json, Error> {
        let mut request = NodeRequest::new(Method::GET, WRITES.to_owned());
        request.timeout = Some(RECORDS_TIMEOUT);
        self.json(&request).await
    }

    /// Tells the cluster that a restore has made up for the writes of this encoded history.
    pub async fn settle_writes(&self, history: Bytes) -> Result<(), Error> {
        let mut request = NodeRequest::new(Method::POST, WRITES.to_owned());
        (request.timeout, request.body) = (Some(2 * RECORDS_TIMEOUT), history);
        let response = self.exchange.call(&request).await?;
        if response.status.is_success() { Ok(()) } else { Err(refusal(&response)) }
    }

    /// Returns a page of one partition's complete records, for a backup. `after` is the previous page's [`Records::next`].
    pub async fn records(&self, partition: u16, after: Option<&str>) -> Result<Records, Error> {
        self.records_from(RecordsSource::Live, partition, after).await
    }

    /// Like [`Client::records`], from a snapshot if `source` names one.
    pub async fn records_from(
        &self,
        source: RecordsSource,
        partition: u16,
        after: Option<&str>,
    ) -> Result<Records, Error> {
        let mut path = match source {
            RecordsSource::Live => format!("{RECORDS}?partition={partition}"),
            RecordsSource::Snapshot(id) => format!("{RECORDS}?partition={partition}&snapshot={id:016x}"),
            RecordsSource::Changes(id) => {
                format!("{RECORDS}?partition={partition}&snapshot={id:016x}&changes=1")
            }
        };
        if let Some(after) = after {
            path.push_str(&format!("&after={after}"));
        }
        let mut request = NodeRequest::new(Method::GET, path);
        request.timeout = Some(RECORDS_TIMEOUT);
        let response = self.exchange.call(&request).await?;
        if !response.status.is_success() {
            return Err(refusal(&response));
        }
        let header = |name: &str| {
            let value = response.headers.get(name)?;
            value.to_str().ok().map(str::to_string)
        };
        let (next, seen) = (header("gramme-next"), header("gramme-seen"));
        Ok(Records { rows: response.body, next, seen })
    }

    /// Restores rows of a backup (see docs/http-operators.md), and returns the rows that the cluster could not store. With `anew`, the
    /// values are stored as new writes in keys that have no value. Otherwise, values that were overwritten or deleted after the backup do
    /// not come back. [`Client::restore_rows`] has more options, and deduplicates rows within a run.
    pub async fn restore(&self, rows: Bytes, anew: bool) -> Result<Json, Error> {
        let back = if anew { Back::Anew } else { Back::Joined };
        self.restore_rows(rows, &Restoring::begin(back)?).await
    }

    /// Restores rows of a backup (see docs/http-operators.md). Returns how many keys changed, and which rows the cluster could not store.
    pub async fn restore_rows(&self, rows: Bytes, restoring: &Restoring) -> Result<Json, Error> {
        self.restore_rows_from(rows, restoring, None).await
    }

    /// Like [`Client::restore_rows`], for rows of a known origin.
    pub async fn restore_rows_from(
        &self,
        rows: Bytes,
        restoring: &Restoring,
        origin: Option<&RowOrigin>,
    ) -> Result<Json, Error> {
        let origin = origin.map(RowOrigin::query).unwrap_or_default();
        let query = match restoring.back {
            Back::Joined => "anew=0",
            Back::Anew => "anew=1",
            Back::Over => "overwrite=1",
            Back::Look => "overwrite=look",
            Back::Own => "overwrite=own",
        };
        let flags = String::from_iter(restoring.flags.iter().map(|flag| format!("&{flag}=1")));
        let mut request = NodeRequest::new(Method::POST, format!("{RECORDS}?{query}{flags}{origin}"))
            .header(IDEMPOTENCY_KEY, &restoring.run.to_string())?;
        if restoring.is_retry {
            request = request.header(RETRY, "1")?;
        }
        request.timeout = Some(RECORDS_TIMEOUT + Duration::from_millis(restore_ms(rows.len())));
        request.body = rows;
        self.json(&request).await
    }
}

/// How long a node may take for a page of records, since it may have to read them from disk.
const RECORDS_TIMEOUT: Duration = Duration::from_secs(5);
const RECORDS: &str = "/v1/cluster/records";
const SNAPSHOT: &str = "/v1/cluster/snapshot";
const WRITES: &str = "/v1/cluster/writes";
