//! Script calls that only the door can serve, because they query other nodes: KEYS, SCAN, PUBSUB and the like.
//!
//! The script stops at the first such call. The door computes the reply, and the script reruns with that reply available. The door sees
//! only stored data, so this module applies the draft's changes to the reply.

use super::{Calls, abort_if_unsupported, failed};
use crate::glob::Pattern;
use crate::script::watchdog::Abort;
use crate::{Draft, Interrupt, type_name, word};
use bytes::{Buf, BufMut, Bytes};
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use gramme_core::collection::elements_of;
use gramme_core::gossip::user::Denied;
use gramme_core::limits::{DBSIZE_COUNTED_MAX, SCRIPT_QUERIES_MAX};
use gramme_wire::resp::Reply;
use std::collections::BTreeSet;

/// A call that the door must serve. It travels between the executor and the door as bytes (`docs/format/wire.md`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    pub database: u8,
    /// Never empty. The first is the command's name in lower case.
    pub words: Vec<Bytes>,
}

impl Query {
    pub fn encode(&self) -> Bytes {
        let mut bytes = vec![self.database];
        for word in &self.words {
            bytes.put_u32(word.len() as u32);
            bytes.put_slice(word);
        }
        bytes.into()
    }

    pub fn decode(mut bytes: Bytes) -> Option<Query> {
        let (database, mut words) = (bytes.try_get_u8().ok()?, Vec::new());
        while bytes.has_remaining() {
            let length = bytes.try_get_u32().ok()? as usize;
            words.push((length <= bytes.len()).then(|| bytes.split_to(length))?);
        }
        (usize::from(database) < BUCKETS_OF_DATABASES.len() && !words.is_empty())
            .then_some(Query { database, words })
    }

    /// Returns what a door adds to a script's query replies to deny it these commands. It decodes as no query.
    pub fn denial(denied: Denied) -> Option<(Bytes, Reply)> {
        let names = Vec::from_iter(denied.iter().map(|command| command.command()));
        (!names.is_empty()).then(|| ([DENIAL, names.join(" ").as_bytes()].concat().into(), Reply::Ok))
    }

    /// Returns whether this and an encoded query are calls of SCAN that differ at most in their cursor.
    pub fn is_same_scan(&self, other: &Bytes) -> bool {
        Query::decode(other.clone()).is_some_and(|other| {
            self.database == other.database
                && [self, &other].iter().all(|query| query.words[0] == "scan")
                && self.words.get(2..) == other.words.get(2..)
        })
    }
}

impl Calls<'_> {
    /// Returns the door's reply to a command in the selected database.
    pub(super) fn query_door(
        &self,
        draft: &mut Draft<'_>,
        name: &'static str,
        arguments: &[Bytes],
    ) -> Result<Reply, Abort> {
        door_reply(draft, name, self.query(name, arguments))
    }

    pub(super) fn query(&self, name: &'static str, arguments: &[Bytes]) -> Query {
        let database = BUCKETS_OF_DATABASES.iter().position(|bucket| *bucket == self.bucket);
        let words = [&[Bytes::from(name)], arguments].concat();
        Query { database: database.expect("scripts run in databases") as u8, words }
    }

    /// Runs KEYS. The first of the `arguments` is the pattern.
    pub(super) fn keys(&self, draft: &mut Draft<'_>, arguments: &[Bytes]) -> Result<Reply, Abort> {
        match self.query_door(draft, "keys", arguments)? {
            Reply::Array(mut names) => {
                let mut written = self.written(draft, &arguments[0], None);
                names.iter().filter_map(key_name).for_each(|name| _ = written.remove(name));
                self.drop_deleted(draft, &mut names);
                names.extend(written.into_iter().map(Reply::Value));
                Ok(Reply::Array(names))
            }
            refusal => Ok(refusal),
        }
    }

    /// Runs SCAN. Keys that the draft has created are added to the last page.
    pub(super) fn scan(&self, draft: &mut Draft<'_>, arguments: &[Bytes]) -> Result<Reply, Abort> {
        let reply = self.query_door(draft, "scan", arguments)?;
        let Some((cursor, names)) = scan_page(&reply) else { return Ok(reply) };
        let mut names = names.to_vec();
        self.drop_deleted(draft, &mut names);
        if cursor == "0" {
            let option = |name| {
                arguments[1..]
                    .as_chunks()
                    .0
                    .iter()
                    .rfind(|[option, _]| word(option) == name)
                    .map(|[_, value]| value)
            };
            let mut written = self.written(
                draft,
                option("match").map_or(b"*", |pattern| pattern),
                option("type").map(word),
            );
            let this = self.query("scan", arguments);
            let pages = draft.query_replies.iter().filter(|(query, _)| this.is_same_scan(query));
            let listed = pages.filter_map(|(_, page)| scan_page(page)).flat_map(|(_, names)| names);
            listed.filter_map(key_name).for_each(|name| _ = written.remove(name));
            names.extend(written.into_iter().map(Reply::Value));
        }
        Ok(Reply::Array(vec![Reply::Text(cursor.to_owned()), Reply::Array(names)]))
    }

    /// Runs DBSIZE. The draft's changes are ignored for a large database, whose count is only an estimate anyway.
    pub(super) fn count_keys(&self, draft: &mut Draft<'_>) -> Result<Reply, Abort> {
        match self.query_door(draft, "dbsize", &[])? {
            Reply::Integer(count)
                if (count as u64) < DBSIZE_COUNTED_MAX && draft.changed_keys().next().is_some() =>
            {
                self.all_keys(draft, false).map(|names| Reply::Integer(names.len() as i64))
            }
            reply => Ok(reply),
        }
    }

    pub(super) fn random_key(&mut self, draft: &mut Draft<'_>) -> Result<Reply, Abort> {
        // The counter makes each call a distinct query.
        self.random_keys += 1;
        let mut names = vec![self.query_door(draft, "randomkey", &[self.random_keys.to_string().into()])?];
        self.drop_deleted(draft, &mut names);
        if names.is_empty() || names == [Reply::Null] && draft.changed_keys().next().is_some() {
            names = self.all_keys(draft, false)?;
        }
        Ok(draft
            .random()
            .checked_rem(names.len() as u64)
            .map_or(Reply::Null, |at| names.swap_remove(at as usize)))
    }

    /// Lists the database. For a flush, the query has the extra word `flush`, so that the door audits it.
    pub(super) fn all_keys(&self, draft: &mut Draft<'_>, is_flush: bool) -> Result<Vec<Reply>, Abort> {
        match self.keys(draft, &["*".into(), "flush".into()][..=usize::from(is_flush)])? {
            Reply::Array(names) => Ok(names),
            _ => Err(failed("keys", "the keys cannot be listed")),
        }
    }

    fn drop_deleted(&self, draft: &Draft<'_>, names: &mut Vec<Reply>) {
        let is_deleted = |name: &Bytes| {
            let key = gramme_core::Key::new(self.bucket, name).ok();
            key.and_then(|key| draft.change_of(&key))
                .is_some_and(|change| !change.sibling.is_live(draft.now_ms()))
        };
        names.retain(|name| !key_name(name).is_some_and(is_deleted));
    }

    /// Returns the keys that the draft has written, filtered by pattern and type.
    fn written(&self, draft: &Draft<'_>, pattern: &[u8], wanted_type: Option<String>) -> BTreeSet<Bytes> {
        let Ok(pattern) = Pattern::parse(pattern) else { return BTreeSet::new() };
        let type_of = |key| {
            type_name(draft.change_of(key).and_then(|change| Some(elements_of(&change.sibling)?.kind())))
        };
        let matching = draft.changed_keys().filter(|(key, has_value)| {
            *has_value
                && key.bucket() == self.bucket
                && pattern.matches(key.key())
                && wanted_type.as_ref().is_none_or(|wanted| wanted == type_of(key))
        });
        matching.map(|(key, _)| Bytes::copy_from_slice(key.key())).collect()
    }
}

/// Whether the script's user has a restriction on a command. The door says so before any reply, but after a request to track keys.
pub(super) fn is_denied(draft: &Draft<'_>, command: &str) -> bool {
    let names = draft.query_replies.iter().take(2).find_map(|(query, _)| query.strip_prefix(DENIAL));
    names.is_some_and(|names| names.split(|byte| *byte == b' ').any(|name| name == command.as_bytes()))
}

/// Whether the door has replied to a query, or to fewer than `max` others.
pub(super) fn may_ask(draft: &Draft<'_>, query: &Query, max: usize) -> bool {
    let query = query.encode();
    draft.query_replies.len() < max || draft.query_replies.iter().any(|(earlier, _)| *earlier == query)
}

/// Returns the door's reply to a query. If there is none yet, interrupts the script so that the door can provide it.
pub(super) fn door_reply(draft: &mut Draft<'_>, name: &str, query: Query) -> Result<Reply, Abort> {
    let query = query.encode();
    if let Some((_, reply)) = draft.query_replies.iter().find(|(earlier, _)| *earlier == query) {
        return abort_if_unsupported(name, reply.clone());
    }
    if draft.query_replies.len() < SCRIPT_QUERIES_MAX {
        draft.interrupt(Interrupt::NeedsQuery(query));
    }
    Err(failed(
        name,
        format_args!("a script may make at most {SCRIPT_QUERIES_MAX} distinct calls to commands like this"),
    ))
}

/// Returns the next cursor and the keys of a reply to SCAN.
pub fn scan_page(reply: &Reply) -> Option<(&str, &[Reply])> {
    let Reply::Array(parts) = reply else { return None };
    let [Reply::Text(cursor), Reply::Array(names)] = &parts[..] else { return None };
    Some((cursor, names))
}

fn key_name(reply: &Reply) -> Option<&Bytes> {
    if let Reply::Value(name) = reply { Some(name) } else { None }
}

const DENIAL: &[u8] = b"denied ";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_of_a_query_never_changes() {
        let query = Query { database: 15, words: vec!["scan".into(), "0".into(), "".into()] };
        let golden = Bytes::from_static(b"\x0f\0\0\0\x04scan\0\0\0\x010\0\0\0\0");
        assert_eq!(query.encode(), golden);
        assert_eq!(Query::decode(golden.clone()), Some(query));
        assert_eq!(Query::decode(golden.slice(..golden.len() - 1)), None);
    }
}
