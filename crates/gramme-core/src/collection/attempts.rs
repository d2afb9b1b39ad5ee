//! Which of a collection's recent writes are attempts at the same request (`docs/protocol/data-types.md#removals`). If two coordinators
//! have applied one addition, a merge needs the marks of both to see that removing either copy has removed the other.

mod codec;

use super::{Edit, EditOp, Horizon, Version};
use crate::clock::Clock;
use crate::id::{Dot, Incarnation, RequestId};
use crate::record::Sibling;
use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cmp::Reverse;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// What a coordinator knows about a write that another one may apply too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempt {
    First,
    /// Some node is out of reach or has writes to hand over, or a region lags.
    FirstDuringOutage,
    Retry,
    /// A round's change that is stored without its change id. The lost primary may have stored it under this dot, with no mark.
    Resent(Dot),
}

/// Each class has its own limit, so that acknowledged additions do not push out those which were probably applied twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    First = 0,
    /// A write that repeats one whose outcome is unknown.
    Retry = 1,
    /// A first attempt whose client got `maybe_applied` or no reply.
    InDoubt = 2,
    /// The change id of a [resent](Attempt::Resent) change. No frontier covers it, so it goes with the mark of that retry.
    ChangeId = 3,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Mark {
    /// See [`attempt_id`].
    id: u64,
    dot: Dot,
    class: Class,
}

/// The marks of additions, oldest first.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Attempts(Vec<Mark>);

impl Attempts {
    pub(super) fn from_siblings<'s>(siblings: impl IntoIterator<Item = &'s Sibling>) -> Attempts {
        siblings.into_iter().filter_map(Attempts::from_sibling).reduce(Attempts::join).unwrap_or_default()
    }

    fn join(self, other: Attempts) -> Attempts {
        let (mut all, mut positions) = (Vec::<Mark>::new(), BTreeMap::new());
        for mark in self.0.into_iter().chain(other.0) {
            match positions.entry(mark.dot) {
                Entry::Vacant(entry) => {
                    entry.insert(all.len());
                    all.push(mark);
                }
                Entry::Occupied(entry) => all[*entry.get()].class = all[*entry.get()].class.max(mark.class),
            }
        }
        Attempts(all)
    }

    /// Drops the marks of writes that all homes have seen, and sets those in doubt apart. Those without room stay first attempts.
    pub(super) fn advance(&mut self, horizon: Horizon<'_>) {
        let is_settled = |mark: &Mark| horizon.frontier.covers(mark.dot);
        if !horizon.keeps_attempts {
            self.0.retain(|mark| !is_settled(mark));
        }
        let unsettled = self.0.iter().filter(|mark| mark.class == Class::InDoubt && !is_settled(mark));
        let room = IN_DOUBT_MAX.saturating_sub(unsettled.count());
        let is_in_doubt =
            |mark: &&mut Mark| mark.class == Class::First && horizon.in_doubt.contains(&mark.dot);
        self.0.iter_mut().filter(is_in_doubt).take(room).for_each(|mark| mark.class = Class::InDoubt);
        self.limit(Class::InDoubt, IN_DOUBT_MAX);
        if self.0.iter().any(|mark| mark.class == Class::ChangeId) {
            let retries = self.0.iter().filter(|mark| mark.class == Class::Retry);
            let retried = BTreeSet::from_iter(retries.map(|mark| mark.id));
            self.0.retain(|mark| mark.class != Class::ChangeId || retried.contains(&mark.id));
        }
    }

    /// Whether another attempt has made these additions already.
    pub(super) fn contains(&self, request: RequestId, edits: &[Edit]) -> bool {
        attempt_id(request, edits).is_some_and(|id| self.0.iter().any(|mark| mark.id == id))
    }

    /// Marks a write as an attempt at its request, if it adds elements.
    pub(super) fn add(&mut self, request: RequestId, edits: &[Edit], attempt: Attempt, dot: Dot) {
        let Some(id) = attempt_id(request, edits) else { return };
        if let Attempt::Resent(change_dot) = attempt {
            self.0.push(Mark { id, dot: change_dot, class: Class::ChangeId });
        }
        if matches!(attempt, Attempt::Retry | Attempt::Resent(_)) {
            self.0.push(Mark { id, dot, class: Class::Retry });
            self.limit(Class::Retry, RETRIES_MAX);
        } else {
            self.0.push(Mark { id, dot, class: Class::First });
            self.limit_first_attempts(dot.incarnation, attempt == Attempt::FirstDuringOutage);
        }
    }

    /// Drops the oldest marks of a class beyond a limit.
    fn limit(&mut self, class: Class, max: usize) {
        let excess = self.0.iter().filter(|mark| mark.class == class).count().saturating_sub(max);
        self.0.extract_if(.., |mark| mark.class == class).take(excess).for_each(drop);
    }

    /// Keeps the newest first attempts, those from the beginning of an outage on, and the last ones of other coordinators. Their replies may
    /// have been lost, and their retries arrive only when the outage ends. So it is the marks in between that are dropped.
    fn limit_first_attempts(&mut self, coordinator: Incarnation, is_outage: bool) {
        let spared = self.last_attempts_of_others(coordinator);
        let may_go = |mark: &Mark| {
            mark.class == Class::First && (mark.dot.incarnation == coordinator || !spared.contains(&mark.dot))
        };
        let older = self.0.iter().filter(|mark| may_go(mark)).count().saturating_sub(NEWEST_MAX);
        let kept = older.saturating_sub(usize::from(!is_outage)).min(OLDER_MAX - spared.len());
        let mut position = 0;
        self.0.retain(|mark| {
            position += usize::from(may_go(mark));
            !may_go(mark) || position <= kept || position > older
        });
    }

    /// Returns the last first attempt of each other coordinator, then the one before that, and so on.
    fn last_attempts_of_others(&self, coordinator: Incarnation) -> Vec<Dot> {
        let attempts = self.0.iter().filter(|mark| mark.class == Class::First).map(|mark| mark.dot);
        let mut dots = Vec::from_iter(attempts.filter(|dot| dot.incarnation != coordinator));
        dots.sort_unstable_by_key(|dot| (dot.incarnation, Reverse(dot.n)));
        let by_coordinator = dots.chunk_by(|one, other| one.incarnation == other.incarnation);
        let mut ranked =
            Vec::from_iter(by_coordinator.flat_map(|dots| dots.iter().take(OTHERS_MAX).enumerate()));
        ranked.sort_unstable();
        ranked.into_iter().take(OTHERS_MAX).map(|(_, dot)| *dot).collect()
    }

    pub(super) fn twins(mut self) -> Twins {
        self.0.sort_unstable_by_key(|mark| mark.id);
        let mut twins = Twins::default();
        for marks in self.0.chunk_by(|one, other| one.id == other.id).filter(|marks| marks.len() > 1) {
            twins.request_of.extend(marks.iter().map(|mark| (mark.dot, twins.requests.len())));
            twins.requests.push(marks.iter().map(|mark| mark.dot).collect());
        }
        twins
    }
}

/// Returns `None` if the edits add nothing. A client may reuse a request id, so the edits count too.
fn attempt_id(request: RequestId, edits: &[Edit]) -> Option<u64> {
    let mut id = None;
    for Edit { name, to } in edits {
        if let EditOp::Value(value) = to {
            let seed = id.unwrap_or_else(|| xxh3_64(&request.0.to_le_bytes()));
            id = Some(xxh3_64_with_seed(value, xxh3_64_with_seed(name, seed)));
        }
    }
    id
}

/// The requests that were applied more than once.
#[derive(Default)]
pub(super) struct Twins {
    /// The dots of each request's attempts.
    requests: Vec<Vec<Dot>>,
    /// For each of these dots, its position in `requests`.
    request_of: BTreeMap<Dot, usize>,
}

impl Twins {
    /// Whether a side has removed the copy of `version` that another attempt at its write had added.
    pub(super) fn is_removed(&self, version: &Version, versions: &[Version], seen: &Clock) -> bool {
        let Some(&request) = self.request_of.get(&version.dot) else { return false };
        let twins = || self.requests[request].iter().copied().filter(|&twin| twin != version.dot);
        let is_there = |dot: Dot| versions.iter().any(|other| other.dot == dot && !other.adds);
        !version.adds && twins().any(|twin| seen.covers(twin)) && !twins().any(is_there)
    }
}

/// Every write of the key carries the marks, at about 10 bytes each. So the older ones are kept only if they are from an outage.
const NEWEST_MAX: usize = 512;
const OLDER_MAX: usize = 2048;
/// These count among the older ones.
const OTHERS_MAX: usize = 12;
const RETRIES_MAX: usize = 256;
const IN_DOUBT_MAX: usize = 256;
