//! Finds the buckets, users, clients and keys with the most requests, bytes or time, in bounded memory.
//!
//! Time is cut into windows, at the same moments on all nodes. In the open window, one sketch of heavy hitters for each measure decides
//! which rows stay. A row's figures count from when it last came in, so they are too low by at most 1 % of the window's total. A closed
//! window keeps only its largest rows.

use super::{Finished, key_name};
use datasketches::frequencies::FrequentItemsSketch;
use gramme_api::activity::{Figures, Sender, Top, TopRow};
use gramme_api::ring::KeyName;
use gramme_core::Key;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum By {
    Bucket,
    User,
    Client,
    Key,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Measure {
    Requests,
    Bytes,
    Time,
}

impl Measure {
    const ALL: [Measure; 3] = [Measure::Requests, Measure::Bytes, Measure::Time];

    fn of(self, figures: &Figures) -> u64 {
        match self {
            Measure::Requests => figures.requests,
            Measure::Bytes => figures.received_bytes.saturating_add(figures.sent_bytes),
            Measure::Time => figures.time_us,
        }
    }
}

/// What a row is about.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum Subject {
    Bucket(String),
    Sender(Box<Sender>),
    /// As in [`Key::as_bytes`].
    Key(Vec<u8>),
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Estimate {
    figures: Figures,
    /// The variance of `figures.requests`.
    variance: u64,
}

impl Estimate {
    fn add(&mut self, more: &Estimate) {
        let (sum, add) = (&mut self.figures, |sum: &mut u64, more: u64| *sum = sum.saturating_add(more));
        add(&mut sum.requests, more.figures.requests);
        add(&mut sum.errors, more.figures.errors);
        add(&mut sum.received_bytes, more.figures.received_bytes);
        add(&mut sum.sent_bytes, more.figures.sent_bytes);
        add(&mut sum.time_us, more.figures.time_us);
        add(&mut self.variance, more.variance);
    }

    /// Whether it rests on about four samples, or on requests that were not sampled. Otherwise every rare key that happens to be sampled
    /// would seem to have had hundreds of requests.
    fn is_reliable(&self) -> bool {
        self.variance.saturating_mul(4) <= self.figures.requests.saturating_pow(2)
    }
}

/// A sampled request, prepared outside the lock.
pub(super) struct Sample {
    whole: Estimate,
    subjects: Vec<(By, Subject)>,
    /// A request's bytes and time are divided among its keys.
    of_each_key: Estimate,
}

impl Sample {
    pub(super) fn of(request: &Finished<'_>, weight: u64) -> Sample {
        let estimate = |parts: u64| Estimate {
            figures: Figures {
                requests: weight,
                errors: weight * u64::from(request.is_error()),
                received_bytes: weight * request.received_bytes / parts,
                sent_bytes: weight * request.sent_bytes / parts,
                time_us: weight * request.took.as_micros() as u64 / parts,
            },
            variance: weight * (weight - 1),
        };
        let ((keys, count), sender) = (request.details.keys(KEYS_MAX, |_, _| true), request.details.sender());
        let client = sender.describe(request.door, sender.earlier_requests >= REQUESTS_WITHOUT_PORT);
        let user = Sender { user: client.user.clone(), ..Sender::default() };
        let mut subjects =
            vec![(By::User, Subject::Sender(user.into())), (By::Client, Subject::Sender(client.into()))];
        subjects.extend(request.bucket.map(|bucket| (By::Bucket, Subject::Bucket(bucket.to_owned()))));
        subjects.extend(keys.iter().map(|key| (By::Key, Subject::Key(key.as_bytes().to_vec()))));
        Sample { whole: estimate(1), subjects, of_each_key: estimate(count.max(1)) }
    }
}

#[derive(Default)]
struct Table {
    /// By the hashes of their subjects, which are the items of the sketches.
    rows: HashMap<u64, (Subject, Estimate)>,
    /// One for each [`Measure`] while the window is open.
    sketches: Vec<FrequentItemsSketch<u64>>,
}

impl Table {
    fn add(&mut self, hash: u64, subject: Subject, estimate: &Estimate) {
        self.sketches.resize_with(3, || FrequentItemsSketch::new(SKETCH_SIZE).expect("a power of two"));
        for (sketch, measure) in self.sketches.iter_mut().zip(Measure::ALL) {
            sketch.update_with_weight(hash, measure.of(&estimate.figures));
        }
        self.rows.entry(hash).or_insert((subject, Estimate::default())).1.add(estimate);
        if self.rows.len() > 3 * SKETCH_SIZE {
            self.rows.retain(|hash, _| self.sketches.iter().any(|sketch| sketch.lower_bound(hash) > 0));
        }
    }

    fn close(&mut self) {
        let mut rest = Vec::from_iter(std::mem::take(self).rows);
        for measure in Measure::ALL {
            rest.sort_unstable_by_key(|(_, (_, estimate))| measure.of(&estimate.figures));
            self.rows.extend(rest.drain(rest.len().saturating_sub(ROWS_MAX)..));
        }
    }
}

struct Window {
    /// Its start, in windows since 1970.
    number: u64,
    total: Estimate,
    /// One for each [`By`].
    tables: [Table; 4],
}

/// The latest windows, the oldest first.
#[derive(Default)]
pub(super) struct Windows {
    windows: VecDeque<Window>,
    hasher: RandomState,
}

/// One node's part of a [`Top`].
#[derive(Serialize, Deserialize)]
pub(crate) struct NodeTop {
    window_ms: u64,
    total: Estimate,
    rows: Vec<(Subject, Estimate)>,
}

impl Windows {
    pub(super) fn add(&mut self, Sample { whole, subjects, of_each_key }: Sample, now_ms: u64) {
        let number = now_ms / WINDOW_MS;
        // A request that was prepared just before another thread has opened a window counts for that one.
        if self.windows.back().is_none_or(|open| !(number..=number + 1).contains(&open.number)) {
            self.windows.back_mut().into_iter().flat_map(|open| &mut open.tables).for_each(Table::close);
            let oldest = now_ms.saturating_sub(TOP_SPAN_MAX.as_millis() as u64) / WINDOW_MS;
            self.windows.retain(|window| (oldest..number).contains(&window.number));
            self.windows.push_back(Window { number, total: Estimate::default(), tables: Default::default() });
        }
        let open = self.windows.back_mut().expect("one was just opened");
        open.total.add(&whole);
        for (by, subject) in subjects {
            let estimate = if by == By::Key { &of_each_key } else { &whole };
            open.tables[by as usize].add(self.hasher.hash_one(&subject), subject, estimate);
        }
    }

    /// Returns the largest rows of the windows that overlap the last `span_ms`.
    pub(super) fn top(&self, by: By, sort: Measure, span_ms: u64, started_ms: u64, now_ms: u64) -> NodeTop {
        let oldest = now_ms.saturating_sub(span_ms) / WINDOW_MS;
        let (mut total, mut sums) = (Estimate::default(), HashMap::new());
        for window in self.windows.iter().filter(|window| window.number >= oldest) {
            total.add(&window.total);
            for (hash, (subject, estimate)) in &window.tables[by as usize].rows {
                sums.entry(hash).or_insert((subject, Estimate::default())).1.add(estimate);
            }
        }
        let mut rows = Vec::from_iter(sums.into_values());
        rows.sort_unstable_by_key(|(_, estimate)| {
            Reverse((estimate.is_reliable(), sort.of(&estimate.figures)))
        });
        let rows = rows.into_iter().take(ROWS_MAX).map(|(subject, estimate)| (subject.clone(), estimate));
        NodeTop {
            window_ms: now_ms.saturating_sub(started_ms.max(oldest * WINDOW_MS)),
            total,
            rows: rows.collect(),
        }
    }
}

/// Adds up the answers of named nodes. Leaves out the keys that `may_read` does not accept.
pub(crate) fn merge(answers: Vec<(String, NodeTop)>, sort: Measure, may_read: impl Fn(&Key) -> bool) -> Top {
    let (mut window_ms, mut total) = (0, Estimate::default());
    let mut sums: BTreeMap<Subject, (Estimate, Vec<String>)> = BTreeMap::new();
    for (node, answer) in answers {
        window_ms = answer.window_ms.max(window_ms);
        total.add(&answer.total);
        for (subject, estimate) in answer.rows {
            let (sum, nodes) = sums.entry(subject).or_default();
            sum.add(&estimate);
            nodes.push(node.clone());
        }
    }
    let reliable = sums.into_iter().filter(|(_, (estimate, _))| estimate.is_reliable());
    let mut rows = Vec::from_iter(reliable.filter_map(|(subject, (Estimate { figures, .. }, nodes))| {
        let (key, sender) = match subject {
            Subject::Bucket(bucket) => (Some(KeyName { bucket, ..KeyName::default() }), Sender::default()),
            Subject::Sender(sender) => (None, *sender),
            Subject::Key(key) => {
                (Some(key_name(&Key::from_joined(key).ok().filter(&may_read)?)), Sender::default())
            }
        };
        Some(TopRow { key, sender, figures, nodes })
    }));
    rows.sort_by_key(|row| Reverse(sort.of(&row.figures)));
    rows.truncate(ROWS_MAX);
    Top { window_ms, rows, total: total.figures, missing: Vec::new() }
}

/// How far back the windows go.
pub(crate) const TOP_SPAN_MAX: Duration = Duration::from_secs(120);
const WINDOW_MS: u64 = 10_000;
/// A sketch of this size holds 384 items, and errs by at most 0.7 % of its total.
const SKETCH_SIZE: usize = 512;
/// How many rows an answer has, and a closed window for each measure.
const ROWS_MAX: usize = 100;
/// How many keys of one request are counted.
const KEYS_MAX: usize = 32;
/// The first requests of a connection count for its host, or a client that connects for each request would have no row.
const REQUESTS_WITHOUT_PORT: u64 = 16;

#[cfg(test)]
impl Windows {
    pub(super) fn row_count(&self) -> usize {
        self.windows.iter().flat_map(|window| &window.tables).map(|table| table.rows.len()).sum()
    }
}
