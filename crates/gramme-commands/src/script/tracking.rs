//! Reports the keys that a script reads without declaring them, if its client tracks keys.
//!
//! The door must track a key before it is read. So a run that has read such keys is dropped, and repeated once the door has their names.

use super::Query;
use crate::Draft;
use bytes::Bytes;
use gramme_core::Key;
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use gramme_wire::resp::Reply;
use std::collections::BTreeSet;

/// The first word of the query. The names of the keys follow.
pub const QUERY: &str = "track";

/// Returns what a door adds to a script's query replies to ask for the names.
pub fn request() -> (Bytes, Reply) {
    (Bytes::new(), Reply::Ok)
}

pub(super) fn is_requested(draft: &Draft<'_>) -> bool {
    draft.query_replies.first().is_some_and(|(query, _)| query.is_empty())
}

/// Returns the query for a script that has ended, if the door lacks some of the keys that it has `read`.
pub(super) fn query(
    draft: &Draft<'_>,
    bucket: &str,
    mut read: BTreeSet<Bytes>,
    declared: &[Option<Key>],
) -> Option<Query> {
    declared.iter().flatten().for_each(|key| _ = read.remove(key.key()));
    if read.is_empty() {
        return None;
    }
    let queries = draft.query_replies.iter().filter_map(|(query, _)| Query::decode(query.clone()));
    let reports = Vec::from_iter(queries.filter(|query| query.words[0] == QUERY));
    reports.iter().flat_map(|report| &report.words[1..]).for_each(|name| _ = read.remove(name));
    let database = BUCKETS_OF_DATABASES.iter().position(|name| *name == bucket)? as u8;
    (!read.is_empty() && reports.len() < REPORTS_MAX)
        .then(|| Query { database, words: [QUERY.into()].into_iter().chain(read).collect() })
}

/// A script that reads other keys in every run must still finish.
const REPORTS_MAX: usize = 16;
