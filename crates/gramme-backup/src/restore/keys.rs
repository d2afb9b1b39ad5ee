//! Brings the selected keys back to a saved state. It checks the selection before any change, and deletes before it writes, so that the
//! saved keys have room.

use super::pass::Sending;
use super::selection::{Found, Selection};
use super::settings::{Modes, RestoredSettings};
use super::state::{KeySet, SavedState};
use super::summary::Count;
use gramme_cli::failure::Failure;
use gramme_cli::progress::Progress;
use gramme_client::{Back, Listing, RowOrigin};
use gramme_core::codec::{encode_record, reread_record};
use gramme_core::{Key, Record};

/// Fails if the state lacks a selected name. Before keys are overwritten, it also fails for any damage. With `exact`, which has the
/// buckets' modes and the cluster's time, it returns the keys that will have a value.
pub(super) fn survey(
    state: &SavedState,
    selection: &Selection,
    sending: &Sending<'_>,
    exact: Option<(&Modes, u64)>,
) -> Result<KeySet, Failure> {
    let (mut found, mut keys, mut rows) = (Found::new(selection, state), KeySet::default(), state.rows());
    let reads_all = matches!(sending.mode, Back::Over | Back::Look);
    let (mut progress, mut read) = (Progress::begin(Some(state.backup.manifest.bytes()), sending.is_json), 0);
    while (reads_all || !found.has_all())
        && let Some((key, record)) = rows.next()?
    {
        found.add(&key, &record);
        if let Some((modes, now_ms)) = exact
            && let Some(key) = selection.destination(key)
            && reread_record(&record).has_visible_value(modes.of(key.bucket()), now_ms)
        {
            keys.insert(key.as_bytes());
        }
        read += 1;
        if read % PROGRESS_ROWS == 0 {
            progress.at(read, rows.bytes);
        }
    }
    progress.end();
    found.check(&state.title()).map(|()| keys)
}

/// Deletes the selected keys that the cluster has now, except for `saved`.
pub(super) async fn delete_others(
    selection: &Selection,
    sending: &Sending<'_>,
    settings: &RestoredSettings,
    saved: &KeySet,
) -> Result<Count, Failure> {
    let buckets = match &selection.into {
        Some(into) => vec![into.clone()],
        None if selection.is_everything() => sending.client.bucket_names().await?,
        None => selection.buckets.iter().cloned().collect(),
    };
    let listing = Listing { prefix: selection.prefix.clone().into(), ..Listing::default() };
    let (mut pass, nothing) = (sending.deletes()?, encode_record(&Record::new()));
    for bucket in buckets.iter().filter(|bucket| !settings.is_refused(bucket)) {
        let mut list = sending.client.list(bucket, listing.clone())?;
        while let Some(entry) = list.next().await.or_else(unless_refused)? {
            let key = Key::new(bucket, &entry.key).map_err(|bad| Failure::failed(bad.to_string()))?;
            if selection.has_key(&entry.key) && !saved.contains(key.as_bytes()) {
                pass.add(0, &key, &nothing).await?;
            }
        }
    }
    pass.finish().await
}

/// A backup of an earlier release may have a bucket whose name is refused while it is empty.
pub(super) fn unless_refused<T>(error: gramme_client::Error) -> Result<Option<T>, gramme_client::Error> {
    if error.problem_type() == "no_such_database" { Ok(None) } else { Err(error) }
}

/// Sends the selected rows. After [`delete_others`], `saved` has the only keys that are left to write.
pub(super) async fn write_rows(
    state: &SavedState,
    selection: &Selection,
    sending: &Sending<'_>,
    (settings, origin): (&RestoredSettings, Option<RowOrigin>),
    saved: Option<&KeySet>,
) -> Result<Count, Failure> {
    let mut progress = Progress::begin(Some(state.backup.manifest.bytes()), sending.is_json);
    let (mut pass, mut rows, mut number) = (sending.writes(origin)?, state.rows(), 0);
    while let Some((key, record)) = rows.next()? {
        number += 1;
        let has_sent = match selection.destination(key) {
            None => false,
            Some(key) if settings.is_refused(key.bucket()) => {
                pass.count.add_withheld();
                false
            }
            Some(key) if saved.is_some_and(|saved| !saved.contains(key.as_bytes())) => {
                pass.count.add_empty();
                false
            }
            Some(key) => pass.add(number, &key, &record).await?,
        };
        if has_sent || number % PROGRESS_ROWS == 0 {
            progress.at(pass.count.read, rows.bytes);
        }
    }
    let count = pass.finish().await?;
    progress.end();
    Ok(count)
}

pub(super) const PROGRESS_ROWS: u64 = 1024;
