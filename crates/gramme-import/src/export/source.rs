//! Lists the keys of an export from a snapshot. If there is none, or it is lost on the way, the listing goes on with the current values.

use super::Export;
use bytes::Bytes;
use gramme_cli::failure::Failure;
use gramme_cli::progress::Progress;
use gramme_cli::snapshot::Snapshot;
use gramme_client::{Client, Entry, List, Listing};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

pub(super) struct Source<'e> {
    export: &'e Export,
    client: &'e Client,
    list: List,
    snapshot: Option<Snapshot>,
    /// Why some keys do not come from a snapshot.
    reason: Option<String>,
    last_key: Option<Bytes>,
}

impl<'e> Source<'e> {
    pub(super) async fn open(export: &'e Export, client: &'e Client) -> Result<Source<'e>, Failure> {
        let list = list_after(export, client, None)?;
        let (list, snapshot, reason) = match export.hidden {
            true => (list.hidden(), None, None),
            false => match export.moment.take(client).await? {
                Ok(snapshot) => (list.in_snapshot(snapshot.id), Some(snapshot), None),
                Err(reason) => (list, None, Some(reason)),
            },
        };
        Ok(Source { export, client, list, snapshot, reason, last_key: None })
    }

    pub(super) async fn next(&mut self, progress: &Progress) -> Result<Option<Entry>, Failure> {
        let resumed = self.list.resumed();
        let entry = match self.list.next().await {
            Err(error) if self.snapshot.is_some() && self.reason.is_none() => {
                let reason = self.reason.insert(error.to_string());
                self.export.moment.allow_none(reason)?;
                self.list = list_after(self.export, self.client, self.last_key.clone())?;
                self.list.next().await?
            }
            result => result?,
        };
        if self.list.resumed() > resumed && !self.export.json {
            progress.remark("a node became unreachable; the export continues on another node");
        }
        self.last_key = entry.as_ref().map(|entry| entry.key.clone());
        Ok(entry)
    }

    /// Returns the time of the snapshot if all keys have come from it, and otherwise perhaps a warning.
    pub(super) async fn close(self) -> (Option<u64>, Option<String>) {
        if let Some(snapshot) = self.snapshot {
            snapshot.close(self.client).await;
        }
        match self.reason {
            None => (self.snapshot.map(|snapshot| snapshot.time_ms), None),
            Some(reason) => (None, self.export.moment.warning("export", &reason)),
        }
    }
}

fn list_after(export: &Export, client: &Client, after: Option<Bytes>) -> Result<List, Failure> {
    let prefix = export.prefix.clone().map(OsString::into_vec).unwrap_or_default();
    Ok(client.list_exact(&export.bucket, Listing { prefix: prefix.into(), after, values: true })?)
}
