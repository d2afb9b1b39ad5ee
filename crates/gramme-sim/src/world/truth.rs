//! The ground truth of a run: when hosts and links were out, and which disks had which traced writes. The checkers use it to decide whether
//! a command could have seen a write. All times are true times in microseconds.

use super::World;
use bytes::Bytes;
use gramme_core::codec::decode_record;
use gramme_core::{Content, NodeId, RequestId};
use gramme_node::rows::{KIND_DATA, KIND_ELEMENT, KIND_HINT, KIND_HINT_ELEMENT};
use gramme_storage::{Batch, Change};
use gramme_wire::{Body, Message, PeerRequest, Relayed};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The prefix of the keys whose writes are traced.
pub const TRACED_PREFIX: &str = "traced/";
/// The end of a span that has not ended.
pub const FOREVER: u64 = u64::MAX;

/// Identifies a traced write. It is part of the written value, as `<w17>`, so it can be found in replies and in rows of any format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Token(pub u32);

impl Token {
    pub fn find_all(bytes: &[u8]) -> impl Iterator<Item = Token> {
        bytes.split(|&byte| byte == b'<').skip(1).filter_map(|rest| {
            let digits = rest[..rest.iter().position(|&byte| byte == b'>')?].strip_prefix(b"w")?;
            str::from_utf8(digits).ok()?.parse().ok().map(Token)
        })
    }
}

impl std::fmt::Display for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "<w{}>", self.0)
    }
}

/// What is out of service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Component {
    /// The process of a host is down or frozen.
    Process(usize),
    /// The disk of a host fails or delays reads.
    Disk(usize),
    /// Frames from the first host to the second are lost or late.
    Link(usize, usize),
}

#[derive(Clone, Debug)]
pub struct Outage {
    pub component: Component,
    pub span: Range<u64>,
}

/// A write in a row of a host, from its sync until the row's removal. Overwriting the row does not end the copy, or else destroying a write
/// would excuse missing it.
#[derive(Clone, Debug)]
pub struct StoredCopy {
    pub host: usize,
    pub is_hint: bool,
    /// Whether the row got the token only as a prefix of a later write's value.
    pub is_prefix: bool,
    pub span: Range<u64>,
    /// When its record or one of that record's elements was damaged. The repair makes a new copy.
    pub rotted: Option<u64>,
}

/// A string that has become the durable value of a key at one of its homes.
#[derive(Clone, Debug)]
pub struct StoredString {
    pub host: usize,
    pub at: u64,
    pub row: Bytes,
    pub value: Bytes,
}

#[derive(Debug, Default)]
pub struct GroundTruth {
    pub outages: Vec<Outage>,
    /// The copies of each write, oldest first.
    pub copies: BTreeMap<Token, Vec<StoredCopy>>,
    /// The host that first handed each write to its disk or to a replica. If its disk is slow, another host has the first copy.
    pub first_writers: BTreeMap<Token, usize>,
    /// The host and the time of each loss of a data directory.
    pub wipes: Vec<(usize, u64)>,
    /// The strings of keys that are not traced, oldest first, if this run keeps them.
    pub strings: Option<Vec<StoredString>>,
    /// For each host and row, its writes and their positions in `copies`.
    rows: BTreeMap<(usize, Bytes), BTreeMap<Token, usize>>,
}

impl GroundTruth {
    pub fn add_outage(&mut self, component: Component, span: Range<u64>) {
        self.outages.push(Outage { component, span });
    }

    /// Ends the open outages of a component.
    pub fn end_outage(&mut self, component: Component, now: u64) {
        for outage in &mut self.outages {
            if outage.component == component && outage.span.end == FOREVER {
                outage.span.end = now;
            }
        }
    }

    /// When the last outage ends that ends at all. It may be that of a frame which is delayed for an hour.
    pub fn last_outage_end(&self) -> u64 {
        self.outages.iter().map(|outage| outage.span.end).filter(|&end| end != FOREVER).max().unwrap_or(0)
    }

    pub fn record_wipe(&mut self, host: usize, now: u64) {
        self.wipes.push((host, now));
        self.rows.retain(|(owner, _), _| *owner != host);
    }

    pub fn record_rot(&mut self, host: usize, row: &[u8], now: u64) {
        let record = record_of(row);
        for (_, positions) in
            self.rows.extract_if(.., |(owner, row), _| *owner == host && record_of(row) == record)
        {
            for (token, position) in positions {
                self.copies.entry(token).and_modify(|copies| copies[position].rotted = Some(now));
            }
        }
    }

    pub(super) fn record_batch(&mut self, host: usize, batch: &Batch) {
        for change in batch.changes.iter().filter(|change| is_traced(change.key())) {
            if let Change::Set(row, value) = change {
                self.record_writer(host, &[row, value]);
            }
        }
    }

    pub(super) fn record_replication(&mut self, host: usize, message: &Message) {
        match &message.body {
            Body::Request(
                PeerRequest::Merge { record, changes, .. }
                | PeerRequest::MergeCommitted { record, changes, .. },
            ) => self.record_writer(host, &[record, changes]),
            Body::Request(PeerRequest::MergeBatch { records, .. }) => {
                records.iter().for_each(|one| self.record_writer(host, &[&one.record]))
            }
            Body::Request(PeerRequest::Relay(relay)) if let Relayed::Message(message) = &relay.content => {
                self.record_replication(host, message)
            }
            _ => {}
        }
    }

    fn record_writer(&mut self, host: usize, parts: &[&Bytes]) {
        for token in parts.iter().flat_map(|part| Token::find_all(part)) {
            self.first_writers.entry(token).or_insert(host);
        }
    }

    fn record_string(&mut self, host: usize, change: Change, at: u64) {
        if let (Some(strings), Change::Set(row, encoded)) = (&mut self.strings, change)
            && let Ok(record) = decode_record(&encoded)
            && let Some(latest) = record.siblings().iter().max_by_key(|sibling| sibling.stamp)
            && let Content::Value(value) = &latest.content
        {
            strings.push(StoredString { host, at, row, value: value.clone() });
        }
    }

    fn record_change(&mut self, host: usize, change: Change, now: u64) {
        match change {
            _ if !is_traced(change.key()) => self.record_string(host, change, now),
            Change::Set(row, value) => {
                let is_hint = matches!(row[2], KIND_HINT | KIND_HINT_ELEMENT);
                let tokens: BTreeSet<Token> = Token::find_all(&row).chain(Token::find_all(&value)).collect();
                let is_prefix = |token: Token| {
                    let followed = format!("{token}<w");
                    value.windows(followed.len()).any(|window| window == followed.as_bytes())
                };
                let positions = self.rows.entry((host, row)).or_default();
                for token in tokens {
                    positions.entry(token).or_insert_with(|| {
                        let copies = self.copies.entry(token).or_default();
                        copies.push(StoredCopy {
                            host,
                            is_hint,
                            is_prefix: is_prefix(token),
                            span: now..FOREVER,
                            rotted: None,
                        });
                        copies.len() - 1
                    });
                }
            }
            Change::Remove(row) => {
                for (token, position) in self.rows.remove(&(host, row)).unwrap_or_default() {
                    self.copies.entry(token).and_modify(|copies| copies[position].span.end = now);
                }
            }
        }
    }
}

/// Returns the row of the record to which an element belongs, and any other row as it is.
pub fn record_of(row: &[u8]) -> Bytes {
    gramme_node::rows::record_row(row).unwrap_or_else(|| Bytes::copy_from_slice(row))
}

/// Whether the ground truth follows a row: that of a home's record, or any of a traced key.
pub(super) fn is_followed(row: &[u8]) -> bool {
    row.get(2) == Some(&KIND_DATA) || is_traced(row)
}

/// Whether a row holds data of a traced key, at a home or as a hint.
fn is_traced(row: &[u8]) -> bool {
    matches!(row.get(2), Some(&(KIND_DATA | KIND_HINT | KIND_ELEMENT | KIND_HINT_ELEMENT)))
        && row.windows(TRACED_PREFIX.len()).any(|window| window == TRACED_PREFIX.as_bytes())
}

impl World {
    /// Calls `record` with the ground truth and the time, if this run keeps it.
    pub(crate) fn record_truth(&self, record: impl FnOnce(&mut GroundTruth, u64)) {
        if let Some(truth) = self.truth.borrow_mut().as_mut() {
            record(truth, self.now() / 1000);
        }
    }

    /// Notes which node is asked to coordinate a put, if a message to it forwards one.
    pub(super) fn record_forward(&self, to: NodeId, message: &Message) {
        if let Body::Request(PeerRequest::Forward { put }) = &message.body {
            self.forwards.borrow_mut().entry(put.request).or_default().insert(to);
        } else if let Body::Request(PeerRequest::Relay(relay)) = &message.body
            && let Relayed::Message(message) = &relay.content
        {
            self.record_forward(relay.to, message);
        }
    }

    /// Whether a put was forwarded to another node than the one that has acknowledged it. Both may then have given it a dot.
    pub(crate) fn has_other_coordinator(&self, request: RequestId, coordinator: NodeId) -> bool {
        self.forwards
            .borrow()
            .get(&request)
            .is_some_and(|asked| asked.iter().any(|&node| node != coordinator))
    }

    /// Records the traced rows that have just become durable on a host.
    pub(super) fn record_stored(&self, host: usize) {
        for change in self.with_disk(host, |disk| std::mem::take(&mut disk.traced_changes)) {
            self.record_truth(|truth, now| truth.record_change(host, change, now));
        }
    }

    /// Records an outage if a working connection loses a frame (`None`), or delays it so long that the receiver seems lost.
    pub(super) fn record_frame(&self, from: usize, to: usize, delay_ns: Option<u64>) {
        let net = self.net.borrow();
        if delay_ns.is_none_or(|ns| ns > LATE_NS)
            && net.is_open(from, to)
            && net.connection(from, to).is_some()
        {
            let delay = delay_ns.unwrap_or(0) / 1000;
            self.record_truth(|truth, now| truth.add_outage(Component::Link(from, to), now..now + delay));
        }
    }
}

/// With this delay in both directions, a ping takes nearly as long as the silence after which a peer counts as lost.
const LATE_NS: u64 = 100_000_000;
