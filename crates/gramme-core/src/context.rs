//! A context identifies what a client has seen of a key. The client receives it as an opaque token in a response, and sends it with its
//! next write. The write then replaces exactly what the client has seen (the paper, 4.1 and 4.4).
//!
//! A token is bound to its cluster (a 64-bit MAC under the cluster's secret) and to its key. A node refuses a token that is garbled,
//! forged, or from another cluster or key. It never treats such a token as empty, since that would turn an update into a blind write.

use crate::clock::Clock;
use crate::codec::{BadBytes, Reader, Writer, read_clock, write_clock};
use crate::hlc::Stamp;
use crate::id::{Dot, Key, NodeId, RequestId};
use crate::limits::{CONTEXT_INTERVALS_MAX, SPENT_MAX};
use crate::record::{Record, Sibling, Spent};
use alloc::string::String;
use alloc::vec::Vec;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use core::fmt;
use core::hash::Hasher;
use siphasher::sip::SipHasher24;

/// The cluster's secret, under which contexts are signed.
pub type Secret = [u8; 16];

/// What a client has seen of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Context {
    /// The clock of the record that the client was shown, or as much of that clock as fits into a token.
    pub clock: Clock,
    /// The replica that replied fastest to the read. It should coordinate the write (the paper, 5).
    pub preferred: Option<NodeId>,
    /// The writes whose siblings the client was shown, so that coordinators recognise late retries of them.
    pub requests: Vec<Spent>,
}

impl Context {
    /// Returns the context of a client that has seen nothing. A write with this context is a blind write.
    pub const fn blind() -> Context {
        Context { clock: Clock::new(), preferred: None, requests: Vec::new() }
    }

    /// Returns the context of a client that was shown `record`.
    pub fn from_record(record: &Record, preferred: Option<NodeId>) -> Context {
        Context { clock: Context::clock_of(record), preferred, requests: record.requests_seen() }
    }

    /// Like [`Context::from_record`], but also covers values that the client has seen to be gone, as far as they fit into a token.
    pub fn with_removed(record: &Record, removed: &[Dot], preferred: Option<NodeId>) -> Context {
        let mut context = Context::from_record(record, preferred);
        if !removed.is_empty() {
            let mut clock = record.clock.clone();
            removed.iter().for_each(|&dot| clock.add_dot(dot));
            context.clock = bounded(&clock, record.siblings().iter().map(|s| s.dot));
        }
        context
    }

    /// Returns only the clock of the context that `from_record` would return.
    pub fn clock_of(record: &Record) -> Clock {
        bounded(&record.clock, record.siblings().iter().map(|s| s.dot))
    }

    /// Returns the client's context after its put: what this context covers, plus the new write. It *never* includes the record's clock,
    /// which would cover siblings that the client was not shown.
    ///
    /// The context also carries the put's request id. A retry may have left a duplicate of the put on another node, and that duplicate must
    /// not reappear as a sibling once the put is overwritten.
    pub fn after_put(&self, written: &Sibling, coordinator: NodeId) -> Context {
        let mut clock = self.clock.clone();
        clock.add_dot(written.dot);
        Context {
            clock: bounded(&clock, [written.dot]),
            preferred: Some(coordinator),
            requests: alloc::vec![written.spent()],
        }
    }

    /// Returns the URL-safe token for this key, signed with this cluster's secret.
    pub fn to_token(&self, key: &Key, secret: &Secret) -> String {
        let mut w = Writer::new();
        w.u8(VERSION);
        w.u64(key_hash(key));
        w.u64(self.preferred.map_or(0, |node| node.0));
        write_clock(&mut w, &self.clock);
        w.varint(self.requests.len() as u64);
        for s in &self.requests {
            w.u128(s.request.0);
            w.u64(s.checksum);
            w.u64(s.stamp.0);
        }
        let mac = mac(w.as_slice(), secret);
        w.u64(mac);
        URL_SAFE_NO_PAD.encode(w.as_slice())
    }

    /// Parses a token, and checks that this cluster signed it for this key.
    pub fn from_token(token: &str, key: &Key, secret: &Secret) -> Result<Context, BadContext> {
        let bytes = URL_SAFE_NO_PAD.decode(token.trim()).map_err(|_| BadContext::Garbled)?;
        let body_len = bytes.len().checked_sub(8).ok_or(BadContext::Garbled)?;
        let (body, signature) = bytes.split_at(body_len);
        if body.first() != Some(&VERSION) {
            return Err(BadContext::Version);
        }
        // The signatures are compared as integers, so that the comparison's timing reveals nothing about them.
        let signature = Reader::new(signature).u64().map_err(|_| BadContext::Garbled)?;
        if signature != mac(body, secret) {
            return Err(BadContext::Garbled);
        }
        let (context, token_key_hash) = read_body(body).map_err(|_| BadContext::Garbled)?;
        if token_key_hash != key_hash(key) { Err(BadContext::OtherKey) } else { Ok(context) }
    }
}

/// Why a node refused a token. The write that came with the token has changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadContext {
    /// The text is not a token, or was truncated, altered, or signed by another cluster.
    Garbled,
    /// The token has a format that this release does not know.
    Version,
    /// The token is valid, but belongs to another key.
    OtherKey,
}

impl fmt::Display for BadContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            BadContext::Garbled => {
                "the context is corrupt or was issued by another cluster: read the key again and use the context that it returns"
            }
            BadContext::Version => {
                "the context has a format that this release does not support: read the key again and use the context that it returns"
            }
            BadContext::OtherKey => {
                "the context belongs to another key: use the one that came with this key's last read or write"
            }
        })
    }
}

impl core::error::Error for BadContext {}

fn read_body(body: &[u8]) -> Result<(Context, u64), BadBytes> {
    let mut r = Reader::new(body);
    r.u8()?;
    let token_key_hash = r.u64()?;
    let preferred = Some(NodeId(r.u64()?)).filter(|node| node.0 != 0);
    let clock = read_clock(&mut r)?;
    let count = r.count(SPENT_MAX)?;
    let requests = r.list(count, |r| {
        let (request, checksum, stamp) = (RequestId(r.u128()?), r.u64()?, Stamp(r.u64()?));
        Ok(Spent { request, checksum, stamp, sequence: 0, was_read: true })
    })?;
    r.end()?;
    Ok((Context { clock, preferred, requests }, token_key_hash))
}

/// Returns the clock, trimmed to fit into a token. Without trimming, nodes would refuse the token, and the key could never be written
/// again.
///
/// A clock with too many intervals keeps only those that contain the `needed` dots: the siblings that the client was shown, or its own
/// write. A put with the trimmed context may replace fewer siblings. Those that it misses disappear when the record is merged with a copy
/// in which they were overwritten.
fn bounded(clock: &Clock, needed: impl IntoIterator<Item = Dot>) -> Clock {
    if clock.intervals().len() <= CONTEXT_INTERVALS_MAX {
        return clock.clone();
    }
    let needed = clock.intervals_containing(needed);
    Clock::from_intervals(needed.intervals().iter().take(CONTEXT_INTERVALS_MAX).copied())
}

fn key_hash(key: &Key) -> u64 {
    xxhash_rust::xxh3::xxh3_64(key.as_bytes())
}

fn mac(body: &[u8], secret: &Secret) -> u64 {
    let mut sip = SipHasher24::new_with_key(secret);
    sip.write(body);
    sip.finish()
}

const VERSION: u8 = 1;
