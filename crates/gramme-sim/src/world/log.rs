//! The events of a run, in order. The log always hashes and counts them, and writes them out on demand.
//!
//! The hash covers every poll, delivery, sync, fault and client call with its simulated time. If two runs of one plan
//! differ, their hashes differ, and the first different line of their logs shows where something other than the plan
//! influenced a run.

use std::collections::BTreeMap;
use xxhash_rust::xxh3::Xxh3;

/// The event log of one run.
pub struct Log {
    hash: Xxh3,
    trace: Trace,
    counts: BTreeMap<&'static str, u64>,
    lines: u64,
}

/// Where the log writes its lines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Trace {
    #[default]
    Off,
    /// To standard output, as it happens.
    Print,
    Keep(Vec<String>),
}

impl Log {
    pub fn new(trace: Trace) -> Log {
        Log { hash: Xxh3::new(), trace, counts: BTreeMap::new(), lines: 0 }
    }

    /// Adds an event at `now` (nanoseconds). `kind` and the numbers go into the hash. `text` is called only if the log
    /// writes lines.
    pub fn event(&mut self, now: u64, kind: &'static str, a: u64, b: u64, text: impl FnOnce() -> String) {
        self.lines += 1;
        self.hash.update(kind.as_bytes());
        self.hash.update(&now.to_le_bytes());
        self.hash.update(&a.to_le_bytes());
        self.hash.update(&b.to_le_bytes());
        if self.trace != Trace::Off {
            let line = format!("{:>12.6} {kind:<8} {}", now as f64 / 1e9, text());
            match &mut self.trace {
                Trace::Off => {}
                Trace::Print => println!("{line}"),
                Trace::Keep(lines) => lines.push(line),
            }
        }
    }

    /// Counts one more event of this name.
    pub fn count(&mut self, event: &'static str) {
        *self.counts.entry(event).or_default() += 1;
    }

    /// Counts `count` more events of this name.
    pub fn count_many(&mut self, event: &'static str, count: u64) {
        *self.counts.entry(event).or_default() += count;
    }

    /// Returns how often each event was counted.
    pub fn counts(&self) -> &BTreeMap<&'static str, u64> {
        &self.counts
    }

    pub fn count_of(&self, event: &str) -> u64 {
        self.counts.get(event).copied().unwrap_or(0)
    }

    /// Returns the hash of all events so far.
    pub fn digest(&self) -> u64 {
        self.hash.digest()
    }

    /// Returns the lines that were kept in memory, if any.
    pub fn kept(&self) -> &[String] {
        match &self.trace {
            Trace::Keep(lines) => lines,
            Trace::Off | Trace::Print => &[],
        }
    }
}
