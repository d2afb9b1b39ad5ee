//! Shared fixtures for the versioning tests: dots, siblings, and a model replica.
#![allow(dead_code, unreachable_pub)]

use bytes::Bytes;
use gramme_core::record::checksum;
use gramme_core::{
    Clock, Content, Context, Dot, Incarnation, Key, NodeId, Record, RequestId, Sibling, Stamp,
};

/// The `n`-th event of incarnation `incarnation`.
pub fn dot(incarnation: u64, n: u64) -> Dot {
    Dot::new(Incarnation(incarnation), n)
}

/// The clock that has seen exactly this event.
pub fn clock_of(dot: Dot) -> Clock {
    let mut clock = Clock::new();
    clock.add_dot(dot);
    clock
}

/// A value with this dot and request id. Its stamp is derived from the dot.
pub fn sibling(dot: Dot, request: u128, value: &str) -> Sibling {
    with_content(dot, request, Content::Value(Bytes::copy_from_slice(value.as_bytes())))
}

/// A delete.
pub fn tombstone(dot: Dot, request: u128) -> Sibling {
    with_content(dot, request, Content::Tombstone)
}

pub fn with_content(dot: Dot, request: u128, content: Content) -> Sibling {
    Sibling {
        dot,
        checksum: checksum(&content),
        content,
        stamp: Stamp::from_ms(1_700_000_000_000 + dot.n),
        request: RequestId(request),
        author: NodeId(dot.incarnation.0),
        ttl_ms: 0,
        content_type: Bytes::new(),
        meta: Vec::new(),
    }
}

/// A model of one key's replica: its record, incarnation and dot counter.
#[derive(Clone, Debug, Default)]
pub struct Replica {
    pub record: Record,
    pub incarnation: u64,
    pub n: u64,
}

impl Replica {
    pub fn new(incarnation: u64) -> Replica {
        Replica { record: Record::new(), incarnation, n: 0 }
    }

    /// Coordinates a put of `value`, and returns the context that the client receives.
    pub fn put(&mut self, context: &Context, value: &str) -> Context {
        let request = u128::from(self.incarnation) << 64 | u128::from(self.n + 1);
        self.put_as(context, request, value)
    }

    /// The same, with a request id chosen by the client.
    pub fn put_as(&mut self, context: &Context, request: u128, value: &str) -> Context {
        self.n += 1;
        self.coordinate(context, sibling(dot(self.incarnation, self.n), request, value))
    }

    /// Coordinates a put whose client has read nothing, and which overwrites the local record.
    pub fn put_without_read(&mut self, request: u128, value: &str) {
        self.n += 1;
        let sibling = sibling(dot(self.incarnation, self.n), request, value);
        self.record = self.record.put_without_read(&self.read(), sibling);
    }

    /// Coordinates a delete.
    pub fn delete(&mut self, context: &Context) -> Context {
        self.n += 1;
        let request = u128::from(self.incarnation) << 64 | u128::from(self.n);
        self.coordinate(context, tombstone(dot(self.incarnation, self.n), request))
    }

    fn coordinate(&mut self, context: &Context, sibling: Sibling) -> Context {
        let next_context = context.after_put(&sibling, NodeId(self.incarnation));
        self.record = self.record.put(context, sibling);
        next_context
    }

    /// Merges an incoming record. Like a real replica it checks the tripwire, and starts a new incarnation if it has lost data.
    pub fn receive(&mut self, record: &Record) {
        if self.record.remembers_less_than(record, Incarnation(self.incarnation)) {
            self.restart();
        }
        self.record = self.record.join(record);
    }

    /// Starts a new incarnation, keeping the record.
    pub fn restart(&mut self) {
        self.incarnation += 1000;
        self.n = 0;
    }

    /// Silently loses the key's record.
    pub fn forget(&mut self) -> Record {
        std::mem::take(&mut self.record)
    }

    pub fn read(&self) -> Context {
        Context::from_record(&self.record, None)
    }

    pub fn values(&self) -> Vec<String> {
        values(&self.record)
    }
}

/// The values of a record, sorted, so that they can be compared with what a test expects.
pub fn values(record: &Record) -> Vec<String> {
    let text = |s: &Sibling| match &s.content {
        Content::Value(value) => Some(String::from_utf8_lossy(value).into_owned()),
        Content::Elements(_) => Some("elements".into()),
        Content::Tombstone => None,
    };
    let mut values: Vec<String> = record.siblings().iter().filter_map(text).collect();
    values.sort();
    values
}

/// Joins all these records.
pub fn joined<'a>(records: impl IntoIterator<Item = &'a Record>) -> Record {
    records.into_iter().fold(Record::new(), |all, record| all.join(record))
}

pub fn key(name: &str) -> Key {
    Key::new("carts", name.as_bytes()).expect("a test's key is valid")
}

/// Runs `default` cases of a property, unless PROPTEST_CASES is set.
pub fn cases(default: u32) -> proptest::test_runner::Config {
    let from_env = std::env::var("PROPTEST_CASES").ok().and_then(|n| n.parse().ok());
    proptest::test_runner::Config::with_cases(from_env.unwrap_or(default))
}

/// In a build with planted faults, plants the one that this process is to run with.
pub fn plant_requested_fault() {
    #[cfg(planted)]
    crate::planted::plant_what_is_asked_for();
}
