//! Reads whole records from the cluster for a backup, and restores them.

use crate::client::Client;
use crate::error::Error;
use crate::problem::refusal;
use crate::request::{Ask, IDEMPOTENCY_KEY, fresh_request_id};
use bytes::Bytes;
use gramme_core::RequestId;
use gramme_core::limits::restore_ms;
use hyper::Method;
use serde_json::Value as Json;
use std::time::Duration;

/// A page of a partition's records.
#[derive(Clone, Debug)]
pub struct Records {
    /// The rows, in the layout that docs/format/backup.md describes.
    pub rows: Bytes,
    /// The cursor of the next page; `None` if this was the last page.
    pub next: Option<String>,
    /// A hash of the writes that the partition's homes have merged. If a later page has the same hash, nobody has
    /// written in the partition in between. `None` if the homes have not merged the same writes.
    pub seen: Option<String>,
}

/// The ways to restore the rows of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Back {
    /// The cluster joins the records with its own. Values that were overwritten or deleted after the backup do not come
    /// back.
    Joined,
    /// The cluster writes the values as new ones, but only to keys that have no value.
    Anew,
    /// The cluster writes the values as new ones, and they replace the values that are there.
    Over,
    /// The cluster writes nothing, and says how many keys `Over` would change.
    Look,
    /// The cluster makes each key what its row shows, and deletes it if the row has only a tombstone. Keys that others have written
    /// since stay as they are. See [`Restoring::of`].
    Own,
}

/// One run of a restore. If a client sends the same rows twice in one run, the cluster writes them only once. In
/// another run it writes them again.
#[derive(Clone, Debug)]
pub struct Restoring {
    back: Back,
    run: RequestId,
}

impl Restoring {
    /// Begins a run.
    pub fn begin(back: Back) -> Result<Restoring, Error> {
        Ok(Restoring { back, run: fresh_request_id()? })
    }
}

impl Restoring {
    /// Begins a run of [`Back::Own`] for a store with this name. A later run for the same store changes what this one has written.
    pub fn of(store: u64) -> Result<Restoring, Error> {
        let run = fresh_request_id()?;
        Ok(Restoring { back: Back::Own, run: RequestId(u128::from(store) << 64 | u128::from(run.0 as u64)) })
    }
}

impl Client {
    /// Returns a page of one partition's whole records, for a backup. `after` is the [`Records::next`] of the previous
    /// page.
    pub async fn records(&self, partition: u16, after: Option<&str>) -> Result<Records, Error> {
        let mut path = format!("{RECORDS}?partition={partition}");
        if let Some(after) = after {
            path.push_str(&format!("&after={after}"));
        }
        let mut ask = Ask::new(Method::GET, path);
        ask.granted = Some(COPY_TIME);
        let answer = self.exchange.call(&ask).await?;
        if !answer.status.is_success() {
            return Err(refusal(&answer));
        }
        let header = |name: &str| {
            let value = answer.headers.get(name)?;
            value.to_str().ok().map(str::to_string)
        };
        let (next, seen) = (header("gramme-next"), header("gramme-seen"));
        Ok(Records { rows: answer.body, next, seen })
    }

    /// Restores rows of a backup, as docs/http-operators.md describes it, and returns the rows that the cluster
    /// could not store. With `anew`, the cluster writes the values as new ones to keys that have none. Otherwise values that
    /// were overwritten or deleted after the backup do not come back. [`Client::give_back`] has more options, and writes a
    /// row only once if it gets it twice in one run.
    pub async fn restore(&self, rows: Bytes, anew: bool) -> Result<Json, Error> {
        let back = if anew { Back::Anew } else { Back::Joined };
        self.give_back(rows, &Restoring::begin(back)?).await
    }

    /// Restores rows of a backup, as docs/http-operators.md describes it. Returns how many keys that changed, and
    /// which rows the cluster could not store.
    pub async fn give_back(&self, rows: Bytes, restoring: &Restoring) -> Result<Json, Error> {
        let query = match restoring.back {
            Back::Joined => "anew=0",
            Back::Anew => "anew=1",
            Back::Over => "overwrite=1",
            Back::Look => "overwrite=look",
            Back::Own => "overwrite=own",
        };
        let mut ask = Ask::new(Method::POST, format!("{RECORDS}?{query}"))
            .header(IDEMPOTENCY_KEY, &restoring.run.to_string())?;
        ask.granted = Some(COPY_TIME + Duration::from_millis(restore_ms(rows.len())));
        ask.body = rows;
        self.json(&ask).await
    }
}

/// How long a node may take for a page of records, since it may have to read them from disk.
const COPY_TIME: Duration = Duration::from_secs(5);
const RECORDS: &str = "/v1/cluster/records";
