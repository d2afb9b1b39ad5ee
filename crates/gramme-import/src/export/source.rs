//! Lists the keys of an export from a snapshot, unless the user asks for none.

use super::Export;
use gramme_cli::failure::Failure;
use gramme_cli::progress::Progress;
use gramme_cli::snapshot::{self, Snapshot};
use gramme_client::{Client, Entry, List, Listing};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

pub(super) struct Source {
    list: List,
    pub(super) snapshot: Option<Snapshot>,
    is_quiet: bool,
}

impl Source {
    pub(super) async fn open(export: &Export, client: &Client) -> Result<Source, Failure> {
        let prefix = export.prefix.clone().map(OsString::into_vec).unwrap_or_default();
        let list =
            client.list_exact(&export.bucket, Listing { prefix: prefix.into(), ..Listing::default() })?;
        // No client can change hidden values, and a snapshot has none.
        let (list, snapshot) = match export.hidden {
            true => (list.hidden(), None),
            false => match export.moment.take(client).await? {
                Some(snapshot) => (list.in_snapshot(snapshot.id), Some(snapshot)),
                None => (list, None),
            },
        };
        Ok(Source { list, snapshot, is_quiet: export.json })
    }

    pub(super) async fn next(&mut self, progress: &Progress) -> Result<Option<Entry>, Failure> {
        let resumed = self.list.resumed();
        let entry = self.list.next().await.map_err(|error| match self.snapshot {
            Some(_) => snapshot::failure("the snapshot cannot be read", &error.to_string()),
            None => error.into(),
        })?;
        if self.list.resumed() > resumed && !self.is_quiet {
            progress.remark("a node became unreachable; the export continues on another node");
        }
        Ok(entry)
    }
}
