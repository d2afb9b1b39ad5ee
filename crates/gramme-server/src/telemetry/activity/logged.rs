//! The copy of a request that the slow log, the watchers and the deletes keep, and the filter that selects among them.

use super::{Finished, Sender};
use crate::net::Door;
use crate::telemetry::metrics::RequestResult;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use gramme_api::activity::{self as api, FinishedRequest};
use gramme_api::ring::KeyName;
use gramme_commands::glob::Pattern;
use gramme_core::Key;
use gramme_wire::transact::Waits;
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub(crate) struct Logged {
    /// When the request ended, in cluster time.
    pub(crate) at_ms: u64,
    pub(crate) took: Duration,
    pub(crate) sender: api::Sender,
    /// From CLIENT SETNAME and nothing else, as SLOWLOG shows it.
    pub(crate) name: Bytes,
    /// Shortened as in Redis's SLOWLOG.
    pub(crate) words: Vec<Bytes>,
    queued: Vec<Bytes>,
    pub(super) bucket: Option<String>,
    pub(super) keys: Vec<Key>,
    key_count: u64,
    result: RequestResult,
    received_bytes: u64,
    sent_bytes: u64,
    waits: Waits,
}

impl Logged {
    /// Copies a request, with the first of its keys that `matcher` accepts.
    pub(super) fn new(request: &Finished<'_>, matcher: &Matcher, at_ms: u64) -> Logged {
        let Finished { result, received_bytes, sent_bytes, took, details, .. } = *request;
        let (keys, key_count) = details.keys(KEYS_MAX, |bucket, key| matcher.accepts_key(bucket, key));
        let sender = details.sender();
        Logged {
            at_ms,
            took,
            sender: sender.describe(request.door, true),
            name: Bytes::copy_from_slice(&sender.name[..sender.name.len().min(NAME_BYTES_MAX)]),
            words: shortened(details.words()),
            queued: shortened(&details.queued()),
            bucket: request.bucket.map(str::to_owned),
            keys,
            key_count,
            result,
            received_bytes,
            sent_bytes,
            waits: details.waits(),
        }
    }

    /// Describes the delete of a key, or else of all keys of a bucket or of all databases.
    pub(super) fn delete(
        (sender, door): (&Sender<'_>, Door),
        command: &[u8],
        (bucket, key): (Option<&str>, Option<&Key>),
        result: RequestResult,
        at_ms: u64,
    ) -> Logged {
        let keys = Vec::from_iter(key.and_then(|key| Key::new(key.bucket(), key.key()).ok()));
        Logged {
            at_ms,
            took: Duration::ZERO,
            sender: sender.describe(door, true),
            name: Bytes::new(),
            words: vec![command.to_ascii_uppercase().into()],
            queued: Vec::new(),
            bucket: bucket.map(str::to_owned),
            key_count: keys.len() as u64,
            keys,
            result,
            received_bytes: 0,
            sent_bytes: 0,
            waits: Waits::default(),
        }
    }

    /// Returns about how much memory this takes, or how long its JSON is.
    pub(super) fn bytes(&self) -> usize {
        let words = self.words.iter().chain(&self.queued).map(|word| word.len() + size_of::<Bytes>());
        let keys = self.keys.iter().map(|key| key.as_bytes().len() + size_of::<Key>());
        let names = self.sender.client_name.len() + self.name.len();
        size_of::<Logged>() + 64 + names + words.chain(keys).sum::<usize>()
    }

    /// The node that gathers the answers adds the name of this one.
    pub(super) fn describe(&self) -> FinishedRequest {
        let words = self.words.iter().chain(&self.queued);
        FinishedRequest {
            time: gramme_text::time::iso(self.at_ms),
            node: String::new(),
            sender: self.sender.clone(),
            words: words.map(|word| String::from_utf8_lossy(word).into_owned()).collect(),
            bucket: self.bucket.clone(),
            keys: self.keys.iter().map(key_name).collect(),
            key_count: self.key_count,
            outcome: self.result.as_str().to_owned(),
            received_bytes: self.received_bytes,
            sent_bytes: self.sent_bytes,
            took_us: self.took.as_micros() as u64,
            waits: divide(self.took, self.waits),
        }
    }
}

pub(crate) fn key_name(key: &Key) -> KeyName {
    let text = std::str::from_utf8(key.key()).ok().map(str::to_owned);
    let key_base64 = text.is_none().then(|| STANDARD.encode(key.key()));
    KeyName { bucket: key.bucket().to_owned(), key: text, key_base64 }
}

/// Divides a request's time. The waits of commands that have run concurrently are scaled down to it.
fn divide(took: Duration, waits: Waits) -> api::Waits {
    let (took_us, total_us) = (took.as_micros(), waits.total().as_micros());
    let part = |us: u32| (u128::from(us) * took_us / total_us.max(took_us).max(1)) as u64;
    let parts = [waits.queue_us, waits.lock_us, waits.run_us, waits.disk_us, waits.peer_us].map(part);
    let [queue_us, lock_us, run_us, disk_us, peer_us] = parts;
    api::Waits {
        queue_us,
        lock_us,
        run_us,
        disk_us,
        peer_us,
        other_us: took_us as u64 - parts.iter().sum::<u64>(),
    }
}

fn shortened(words: &[Bytes]) -> Vec<Bytes> {
    let short = |word: &Bytes| match word.len().saturating_sub(WORD_BYTES_MAX) {
        0 => Bytes::copy_from_slice(word),
        more => [&word[..WORD_BYTES_MAX], format!("... ({more} more bytes)").as_bytes()].concat().into(),
    };
    if words.len() <= WORDS_MAX {
        return words.iter().map(short).collect();
    }
    let more = format!("... ({} more arguments)", words.len() - WORDS_MAX + 1);
    words[..WORDS_MAX - 1].iter().map(short).chain([more.into()]).collect()
}

/// Selects requests. They must match all that is given.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Filter {
    pub(crate) bucket: Option<String>,
    /// A pattern as in KEYS.
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) user: Option<String>,
}

/// A [`Filter`] with its pattern parsed.
#[derive(Default)]
pub(super) struct Matcher {
    filter: Filter,
    pattern: Option<Pattern>,
}

impl Matcher {
    pub(super) fn new(filter: Filter) -> Option<Matcher> {
        let pattern = filter.key.as_deref().map(Pattern::parse).transpose().ok()?;
        Some(Matcher { filter, pattern })
    }

    pub(super) fn accepts_user(&self, user: &str) -> bool {
        self.filter.user.as_ref().is_none_or(|wanted| wanted == user)
    }

    pub(super) fn accepts_bucket(&self, bucket: &str) -> bool {
        self.filter.bucket.as_ref().is_none_or(|wanted| wanted == bucket)
    }

    fn accepts_key(&self, bucket: &str, key: &[u8]) -> bool {
        self.accepts_bucket(bucket) && self.pattern.as_ref().is_none_or(|pattern| pattern.matches(key))
    }

    fn accepts_without_keys(&self, bucket: Option<&str>) -> bool {
        self.pattern.is_none() && (self.filter.bucket.is_none() || self.filter.bucket.as_deref() == bucket)
    }

    pub(super) fn accepts(&self, request: &Finished<'_>) -> bool {
        let mut is_accepted = self.accepts_without_keys(request.bucket);
        if !is_accepted {
            request
                .details
                .visit_keys(&mut |bucket, key| is_accepted = is_accepted || self.accepts_key(bucket, key));
        }
        is_accepted && self.accepts_user(request.details.sender().user())
    }

    pub(super) fn accepts_logged(&self, logged: &Logged) -> bool {
        let has_key = || logged.keys.iter().any(|key| self.accepts_key(key.bucket(), key.key()));
        self.accepts_user(&logged.sender.user)
            && (self.accepts_without_keys(logged.bucket.as_deref()) || has_key())
    }
}

const KEYS_MAX: usize = 8;
const NAME_BYTES_MAX: usize = 4096;
const WORDS_MAX: usize = 32;
const WORD_BYTES_MAX: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_commands_are_remembered_by_their_beginning() {
        let short = shortened(&[Bytes::from_static(b"SET"), vec![b'x'; WORD_BYTES_MAX + 5].into()]);
        assert!(short[0] == "SET" && short[1].ends_with(b"x... (5 more bytes)"));
        let many = shortened(&vec![Bytes::from_static(b"k"); 40]);
        assert_eq!((many.len(), &*many[31]), (WORDS_MAX, &b"... (9 more arguments)"[..]));
    }

    #[test]
    fn the_parts_of_a_request_add_up_to_its_time() {
        let waits = Waits { lock_us: 300, peer_us: 100, ..Waits::default() };
        let parts = |us| {
            let api::Waits { lock_us, peer_us, other_us, .. } = divide(Duration::from_micros(us), waits);
            [lock_us, peer_us, other_us]
        };
        assert_eq!([parts(500), parts(200), parts(0)], [[300, 100, 100], [150, 50, 0], [0, 0, 0]]);
    }
}
