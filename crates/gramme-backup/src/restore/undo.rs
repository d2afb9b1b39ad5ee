//! `--undo`: reverts the keys that differ between the states at both ends of a window, unless they were written since.
//!
//! A key's *tag* changes with every write. Each row is sent with the tag that its key had at the end of the window, and the cluster
//! leaves alone a key that has another.

use super::keys::PROGRESS_ROWS;
use super::pass::Sending;
use super::selection::{Found, Selection};
use super::settings::Modes;
use super::state::SavedState;
use super::summary::Count;
use gramme_cli::failure::Failure;
use gramme_cli::progress::Progress;
use gramme_core::codec::{encode_record, reread_record};
use gramme_core::{Key, Record};
use std::collections::HashMap;
use xxhash_rust::xxh3::xxh3_128;

/// Returns what has happened to the keys that had a value before the window, and to those that had none. The buckets' modes and the
/// cluster's time decide whether a record has a value.
pub(super) async fn undo(
    [before, after]: [&SavedState; 2],
    selection: &Selection,
    sending: &Sending<'_>,
    (modes, now_ms): (&Modes, u64),
) -> Result<(Count, Count), Failure> {
    let bytes = [before, after, before].map(|state| state.backup.manifest.bytes());
    let mut progress = Progress::begin(Some(bytes.into_iter().fold(0, u64::saturating_add)), sending.is_json);
    let (mut found, mut read) = (Found::new(selection, before), 0);
    // Calls `visit` for each selected key that has a value.
    let mut for_each_tag = |state: &SavedState, done_bytes: u64, visit: &mut dyn FnMut(Key, u64)| {
        let mut rows = state.rows();
        while let Some((key, record)) = rows.next()? {
            found.add(&key, &record);
            if let Some(key) = selection.destination(key)
                && let tag @ 1.. = reread_record(&record).visible_tag(modes.of(key.bucket()), now_ms)
            {
                visit(key, tag);
            }
            read += 1;
            if read % PROGRESS_ROWS == 0 {
                progress.at(read, done_bytes + rows.bytes);
            }
        }
        Ok::<_, Failure>(())
    };
    let (mut tags, mut created) = (HashMap::<u128, [u64; 2]>::new(), Vec::new());
    for_each_tag(before, 0, &mut |key, tag| _ = tags.insert(xxh3_128(key.as_bytes()), [tag, 0]))?;
    for_each_tag(after, bytes[0], &mut |key, tag| match tags.get_mut(&xxh3_128(key.as_bytes())) {
        Some([_, at_end]) => *at_end = tag,
        None => created.push((key, tag)),
    })?;
    found.check("that window")?;

    let (mut deletes, nothing) = (sending.deletes()?, encode_record(&Record::new()));
    for (key, tag) in created {
        deletes.add(0, &key, &with_tag(tag, &nothing)).await?;
    }
    let (deleted, mut writes, mut rows) = (deletes.finish().await?, sending.writes(None)?, before.rows());
    while let Some((key, record)) = rows.next()? {
        if let Some(&[at_start, at_end]) = tags.get(&xxh3_128(key.as_bytes()))
            && at_start != at_end
            && writes.add(0, &key, &with_tag(at_end, &record)).await?
        {
            progress.at(read + writes.count.read, bytes[0] + bytes[1] + rows.bytes);
        }
    }
    let written = writes.finish().await?;
    progress.end();
    Ok((written, deleted))
}

fn with_tag(tag: u64, record: &[u8]) -> Vec<u8> {
    [&tag.to_le_bytes(), record].concat()
}
