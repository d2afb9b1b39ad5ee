//! The checkers, one rule per file. Each reads only the *evidence*: the clients' history and the contents of the disks. The evidence may
//! come from simulated nodes or from real processes.

pub mod active_active;
pub mod cache;
pub mod client_view;
pub mod conditions;
pub mod convergence;
pub mod counter;
pub mod coverage;
pub mod evidence;
pub mod exemption;
pub mod expiry;
pub mod fields;
pub mod flush;
pub mod frozen;
pub mod history;
pub mod jobs;
pub mod lists;
pub mod no_loss;
pub mod phantom;
pub mod queue;
pub mod quorum_reads;
pub mod redis;
pub mod resurrection;
pub mod ring;
pub mod sessions;
pub mod siblings;
pub mod watches;

use crate::check::evidence::{Evidence, Violation};
use crate::check::exemption::Exemption;
use crate::check::history::{History, PutOp};
use crate::workload::redis::is_redis_key;
use gramme_core::{Content, Dot, Key, Outcome, Record, RequestId, Sibling};
use std::collections::{BTreeMap, BTreeSet};

/// Returns all violations of all rules. With regions, it is called once for each.
pub fn all(evidence: &Evidence) -> Vec<Violation> {
    let checks: [fn(&Evidence) -> Vec<Violation>; 23] = [
        ring::check,
        no_loss::check,
        coverage::check,
        resurrection::check,
        sessions::check,
        quorum_reads::check,
        convergence::check,
        siblings::check,
        phantom::check,
        frozen::check,
        lists::check,
        expiry::check,
        client_view::check,
        fields::check,
        counter::check,
        conditions::check,
        queue::check,
        watches::check,
        redis::check,
        cache::check,
        flush::check,
        jobs::check,
        active_active::check,
    ];
    let violations = checks.iter().flat_map(|check| check(evidence));
    violations
        .filter(|violation| {
            !evidence.excuse(Exemption::SilentLoss, follows_from_silent_loss(evidence, violation))
        })
        .collect()
}

fn follows_from_silent_loss(evidence: &Evidence, violation: &Violation) -> bool {
    let has_vanished = match &violation.key {
        Some(key) => evidence.may_have_vanished(key),
        // The Redis checkers judge several keys together.
        None => evidence.claims.disk_lied || evidence.vanished.iter().any(is_redis_key),
    };
    has_vanished && !HOLDS_ALWAYS.contains(&violation.rule)
}

/// The rules that hold even for a key whose row one disk has lost without a trace.
const HOLDS_ALWAYS: [&str; 7] =
    [no_loss::RULE, convergence::RULE, phantom::RULE, frozen::RULE, lists::RULE, ring::RULE, expiry::RULE];

/// The evidence about each key's writes.
struct Writes<'a> {
    by_key: BTreeMap<&'a Key, Vec<&'a PutOp>>,
    dots: BTreeMap<RequestId, BTreeSet<Dot>>,
    /// For each key, the dots of its *burials*: tombstones that nodes wrote to replace expired values.
    burials: BTreeMap<Key, BTreeSet<Dot>>,
    buries: bool,
}

impl<'a> Writes<'a> {
    fn new(evidence: &'a Evidence) -> Writes<'a> {
        let mut by_key: BTreeMap<&Key, Vec<&PutOp>> = BTreeMap::new();
        let History { puts, .. } = &evidence.history;
        for op in puts.iter().filter(|op| op.may_exist()) {
            by_key.entry(&op.key).or_default().push(op);
        }
        let buries = evidence.claims.buries;
        let mut writes = Writes { by_key, dots: evidence.dots(), burials: BTreeMap::new(), buries };
        for (_, key, record) in evidence.observations() {
            let burials = record.siblings().iter().filter(|sibling| writes.is_burial(key, sibling));
            let burials: Vec<Dot> = burials.map(|sibling| sibling.dot).collect();
            if !burials.is_empty() {
                writes.burials.entry(key.clone()).or_default().extend(burials);
            }
        }
        writes
    }

    /// Returns the writes of a key that may exist, in the order in which they began.
    fn for_key(&self, key: &Key) -> &[&'a PutOp] {
        self.by_key.get(key).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the dots of a write: none if no client ever saw it, several if it was retried.
    fn dots(&self, request: RequestId) -> &BTreeSet<Dot> {
        self.dots.get(&request).unwrap_or(&NONE)
    }

    /// Whether the write `by` may have replaced `op`. There are two ways. The client of `by` may have seen a dot of `op`. Or `by`
    /// overwrites whatever its coordinator has, and one of its attempts was still in flight when `op` began. Abandoned attempts count too,
    /// because a retried write may be executed twice.
    fn may_replace(&self, by: &PutOp, op: &PutOp) -> bool {
        let knew = |dots: &BTreeSet<Dot>| dots.iter().any(|&dot| by.shown.covers(dot));
        let shown = by.sent.is_some() && (knew(self.dots(op.request)) || knew(self.burials_of(op)));
        by.request != op.request && (shown || (by.supersedes && by.is_in_flight(op.invoked)))
    }

    /// Returns the dots of the tombstones that may have buried an attempt at this write. If an attempt expired before any client saw it,
    /// its dot is unknown. A client that saw the tombstone then counts as having seen the write.
    fn burials_of(&self, op: &PutOp) -> &BTreeSet<Dot> {
        let has_unseen_attempt = self.may_be_buried(op) && self.dots(op.request).len() < op.attempts.len();
        self.burials.get(&op.key).filter(|_| has_unseen_attempt).unwrap_or(&NONE)
    }

    /// Whether a node may have replaced the write by a tombstone, because its value expired.
    fn may_be_buried(&self, op: &PutOp) -> bool {
        self.buries && op.has_ttl()
    }

    /// Whether a sibling is a tombstone that no client wrote.
    fn is_burial(&self, key: &Key, sibling: &Sibling) -> bool {
        let is_known = self.for_key(key).iter().any(|op| op.request == sibling.request);
        self.buries && sibling.content == Content::Tombstone && !is_known
    }

    /// Whether `record` is a possible state of a node that has merged the write.
    fn may_know(&self, record: &Record, op: &PutOp) -> bool {
        self.is_known_to(record, op) || self.may_leave_no_trace(op)
    }

    /// Whether a record has the write, or covers its dot.
    fn is_known_to(&self, record: &Record, op: &PutOp) -> bool {
        record.sibling_of(op.request).is_some()
            || self.dots(op.request).iter().any(|&dot| record.clock.covers(dot))
    }

    /// Whether the write is a delete, may have expired, or may have been replaced. Nodes remove tombstones and prune clocks, so a record
    /// may then show nothing of it.
    fn may_leave_no_trace(&self, op: &PutOp) -> bool {
        let replaced = || self.for_key(&op.key).iter().rev().any(|by| self.may_replace(by, op));
        op.is_delete() || self.may_be_buried(op) || replaced()
    }
}

/// Whether `op` was acknowledged and has permanently replaced this dot, judging by its request and response.
fn replaced_by(op: &PutOp, dot: Dot) -> bool {
    let response = op.done.as_ref().filter(|_| op.supersedes);
    let in_response = response.is_some_and(|done| done.clock.covers(dot) && dot != done.dot);
    op.outcome == Outcome::Applied && (in_response || op.sent.as_ref().is_some_and(|sent| sent.covers(dot)))
}

static NONE: BTreeSet<Dot> = BTreeSet::new();
