//! Builders for the keys, writes, records and replies of scripted tests, and short names for message kinds.

use super::{PARTITION, Sent};
use bytes::Bytes;
use gramme_core::codec::{decode_record, encode_record};
use gramme_core::record::{Content, checksum};
use gramme_core::{Context, Dot, Frontier, Incarnation, Key, NodeId, Record, RequestId, Sibling, Stamp};
use gramme_node::request::{Get, ListPage, Request};
use gramme_wire::{Body, Failure, PeerReply, PeerRequest, Put, Reason};

pub fn kind_of(body: &Body) -> &'static str {
    match body {
        Body::Request(PeerRequest::Relay(_)) => "relay",
        Body::Reply(PeerReply::Fenced { .. }) => "fenced",
        Body::Request(PeerRequest::Region(_)) | Body::Reply(PeerReply::Region(_)) => "region",
        Body::Request(PeerRequest::Read { .. }) => "read",
        Body::Reply(PeerReply::Read { .. }) => "read reply",
        Body::Request(PeerRequest::Merge { hint_for: None, .. }) => "merge",
        Body::Request(PeerRequest::Merge { hint_for: Some(_), .. }) => "hint",
        Body::Reply(PeerReply::Same) => "same reply",
        Body::Request(PeerRequest::Fetch { .. }) => "fetch",
        Body::Reply(PeerReply::Fetch { .. }) => "fetch reply",
        Body::Reply(PeerReply::Unknown) => "unknown reply",
        Body::Request(PeerRequest::Watch { .. }) => "watch",
        Body::Reply(PeerReply::Watched { .. }) => "watched reply",
        Body::Reply(PeerReply::Changed { .. }) => "changed reply",
        Body::Reply(PeerReply::Merge) => "merge reply",
        Body::Request(PeerRequest::Forward { .. }) => "forward",
        Body::Reply(PeerReply::Forward { .. }) => "forward reply",
        Body::Request(PeerRequest::Transact { .. }) => "transact",
        Body::Request(PeerRequest::MergeBatch { .. }) => "merge batch",
        Body::Reply(PeerReply::Stored { .. }) => "stored reply",
        Body::Request(PeerRequest::Check { .. }) => "check",
        Body::Reply(PeerReply::Checked { .. }) => "check reply",
        Body::Request(PeerRequest::LastUsed { .. }) => "last used",
        Body::Reply(PeerReply::LastUsed { .. }) => "last used reply",
        Body::Request(PeerRequest::MergeCommitted { .. }) => "committed merge",
        Body::Request(PeerRequest::Evict { .. }) => "evict",
        Body::Reply(PeerReply::Evicted) => "evicted reply",
        Body::Request(PeerRequest::NewestEvicted { .. }) | Body::Reply(PeerReply::NewestEvicted { .. }) => {
            "newest evicted"
        }
        Body::Request(PeerRequest::Held) | Body::Reply(PeerReply::Held { .. }) => "held",
        Body::Request(PeerRequest::Seen) => "seen",
        Body::Reply(PeerReply::Seen { .. }) => "seen reply",
        Body::Request(PeerRequest::Flush { .. }) => "flush",
        Body::Reply(PeerReply::Flushed { .. }) => "flushed reply",
        Body::Request(PeerRequest::Strict(_)) | Body::Reply(PeerReply::Strict(_)) => "strict",
        Body::Request(PeerRequest::Snapshot(_)) | Body::Reply(PeerReply::Snapshot(_)) => "snapshot",
        Body::Request(PeerRequest::Feed(_)) | Body::Reply(PeerReply::Feed(_)) => "feed",
        Body::Request(PeerRequest::Create { .. }) => "create",
        Body::Reply(PeerReply::Created { .. }) => "created reply",
        Body::Request(PeerRequest::Confirm { .. }) => "confirm",
        Body::Request(PeerRequest::Share { .. }) | Body::Reply(PeerReply::Shared(_)) => "share",
        Body::Reply(PeerReply::Confirmed { .. }) => "confirm reply",
        Body::Request(PeerRequest::ReadPrimary { .. }) => "read primary",
        Body::Request(PeerRequest::Set { .. }) => "set",
        Body::Request(PeerRequest::List { .. }) => "list",
        Body::Reply(PeerReply::List { .. }) => "list reply",
        Body::Request(PeerRequest::Copy { .. }) => "copy",
        Body::Reply(PeerReply::Copy { .. }) => "copy reply",
        Body::Request(PeerRequest::Ping) => "ping",
        Body::Reply(PeerReply::Ping { .. }) => "pong",
        Body::Request(PeerRequest::BucketsDigest { .. }) => "digest",
        Body::Request(PeerRequest::Buckets { .. }) => "buckets",
        Body::Request(PeerRequest::Reconcile(_)) => "reconcile",
        Body::Request(PeerRequest::TreeRoots { .. }) => "roots",
        Body::Request(PeerRequest::TreeNodes { .. }) => "nodes",
        Body::Reply(PeerReply::TreeNodes { .. }) => "nodes reply",
        Body::Request(PeerRequest::TreeKeys { .. }) => "keys",
        Body::Reply(PeerReply::TreeKeys { .. }) => "keys reply",
        Body::Request(PeerRequest::AuditDone) => "audit done",
        Body::Reply(PeerReply::Refused { .. }) => "refused",
        Body::Request(PeerRequest::Digests { .. }) => "digests",
        Body::Reply(PeerReply::Digests { .. }) => "digests reply",
        Body::Request(PeerRequest::Pull { .. }) => "pull",
        Body::Request(PeerRequest::PullMore { .. }) => "pull more",
        Body::Reply(PeerReply::Pull { .. }) => "pull reply",
        Body::Request(PeerRequest::Offer { .. }) => "offer",
        Body::Reply(PeerReply::Offer { .. }) => "offer reply",
        Body::Request(PeerRequest::Survey { .. }) => "survey",
        Body::Reply(PeerReply::Survey { .. }) => "survey reply",
        Body::Request(PeerRequest::Freeze { .. }) => "freeze",
        Body::Reply(PeerReply::Freeze { .. }) => "freeze reply",
        Body::Request(PeerRequest::Ends { .. }) => "ends",
        Body::Request(PeerRequest::Paxos(_)) => "paxos",
        Body::Reply(PeerReply::Paxos(_)) => "paxos reply",
        Body::Request(PeerRequest::Acceptor) | Body::Reply(PeerReply::Acceptor(_)) => "acceptor",
    }
}

pub fn key(name: &str) -> Key {
    Key::new("b", name.as_bytes()).expect("a sound key")
}

/// A merge request from a peer to a home, without a frontier.
pub fn merge(name: &str, record: Bytes) -> PeerRequest {
    PeerRequest::merge(key(name), record, None, Frontier::none())
}

pub fn put(name: &str, value: &'static str, request: u128) -> Put {
    let content = Content::Value(Bytes::from_static(value.as_bytes()));
    Put::new(key(name), content, RequestId(request))
}

pub fn delete(name: &str, request: u128) -> Put {
    Put::new(key(name), Content::Tombstone, RequestId(request))
}

pub fn write(put: Put) -> Request {
    Request::Put(Box::new(put))
}

pub fn get(name: &str) -> Get {
    Get::new(key(name))
}

pub fn read(name: &str) -> Request {
    Request::Get(get(name))
}

pub fn page() -> ListPage {
    ListPage {
        partition: PARTITION,
        bucket: "b".to_string(),
        prefix: Bytes::new(),
        after: None,
        keys_max: 100,
        values: true,
        r: None,
    }
}

/// A record written at another home: one value with the dot (incarnation, n).
pub fn foreign(incarnation: u64, n: u64, value: &'static str) -> Record {
    let content = Content::Value(Bytes::from_static(value.as_bytes()));
    Record::new().put(
        &Context::blind(),
        Sibling {
            dot: Dot::new(Incarnation(incarnation), n),
            checksum: checksum(&content),
            content,
            stamp: Stamp::from_ms(1_000_000 + n),
            request: RequestId(u128::from(incarnation) << 64 | u128::from(n)),
            author: NodeId(incarnation),
            ttl_ms: 0,
            content_type: Bytes::new(),
            meta: Vec::new(),
        },
    )
}

/// The read reply of a complete replica that has this record.
pub fn read_reply(record: &Record) -> PeerReply {
    let record = (!record.is_empty()).then(|| encode_record(record));
    PeerReply::Read { complete: true, record, frontier: Frontier::none() }
}

/// The read reply of an incomplete replica without the key, which does not prove that the key is missing.
pub fn unproven_nothing() -> PeerReply {
    PeerReply::Read { complete: false, record: None, frontier: Frontier::none() }
}

/// A refusal with the outcome `not_applied`.
pub fn refuse(reason: Reason) -> PeerReply {
    PeerReply::Refused { failure: Box::new(Failure::not_applied(reason)) }
}

/// The record that a merge carries.
pub fn record_in(sent: &Sent) -> Record {
    match &sent.body {
        Body::Request(PeerRequest::Merge { record, .. }) => {
            decode_record(record).expect("it was just encoded")
        }
        other => panic!("a merge was expected: {other:?}"),
    }
}

pub fn values_of(record: &Record) -> Vec<String> {
    let text = |s: &Sibling| match &s.content {
        Content::Value(value) => String::from_utf8_lossy(value).into_owned(),
        Content::Elements(_) => "elements".into(),
        Content::Tombstone => "deleted".to_string(),
    };
    let mut values: Vec<String> = record.siblings().iter().map(text).collect();
    values.sort();
    values
}
