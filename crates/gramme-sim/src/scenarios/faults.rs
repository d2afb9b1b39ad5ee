//! A builder for the faults of a scenario. A fault with a duration is added with its start and its end.

use crate::workload::admin::AdminCommand;
use crate::workload::nemesis::{Fault, TimedFault};
use crate::workload::options::RunOptions;
use crate::world::rng::Rng;
use std::ops::Range;

/// The faults of one run of a scenario, while they are being built.
pub struct Script {
    /// Random numbers from the run's seed.
    pub rng: Rng,
    pub hosts: usize,
    /// How long clients work, in milliseconds.
    pub length_ms: u64,
    /// The options of the run.
    pub options: RunOptions,
    zones: usize,
    faults: Vec<TimedFault>,
}

impl Script {
    /// Returns an empty script for a run.
    pub fn new(seed: u64, options: &RunOptions) -> Script {
        Script {
            rng: Rng::stream(seed, "scenario", 0),
            hosts: options.machines(),
            length_ms: options.length_ms,
            options: options.clone(),
            zones: options.zones.max(1),
            faults: Vec::new(),
        }
    }

    /// Returns the faults, in order of time.
    pub fn finish(mut self) -> Vec<TimedFault> {
        self.faults.sort_by_key(|timed| timed.at_ms);
        self.faults
    }

    /// Adds one fault at one time.
    pub fn at(&mut self, at_ms: u64, fault: Fault) {
        self.faults.push(TimedFault { at_ms, fault });
    }

    pub fn host(&mut self) -> usize {
        self.rng.index(self.hosts)
    }

    /// Returns two different random hosts.
    pub fn pair(&mut self) -> (usize, usize) {
        let first = self.host();
        (first, (first + 1 + self.rng.index(self.hosts - 1)) % self.hosts)
    }

    /// Returns the hosts of a zone.
    pub fn zone(&self, zone: usize) -> Vec<usize> {
        (0..self.hosts).filter(|host| host % self.zones == zone).collect()
    }

    pub fn zones(&self) -> usize {
        self.zones
    }

    /// Returns a random host of a zone.
    pub fn one_of(&mut self, zone: usize) -> usize {
        let hosts = self.zone(zone);
        self.rng.pick(&hosts)
    }

    /// Returns a random span that begins between `after` and `until`. It lasts at most `at_most` milliseconds, and at
    /// least a third of that.
    pub fn span(&mut self, after: u64, until: u64, at_most: u64) -> Range<u64> {
        let begin = self.rng.between(after, until.max(after + 1));
        begin..begin + self.rng.between(at_most / 3, at_most)
    }

    /// Cuts the links from `side` to all other hosts, and also the links back unless `one_way` is set.
    pub fn cut_off(&mut self, span: Range<u64>, side: &[usize], one_way: bool) {
        let apart = |from: usize, to: usize| {
            side.contains(&from) != side.contains(&to) && (!one_way || side.contains(&from))
        };
        self.cut(span, apart);
    }

    /// Partitions the hosts into two halves that cannot reach each other. Only one host, the bridge, reaches both.
    pub fn bridge(&mut self, span: Range<u64>) {
        let bridge = self.host();
        let half: Vec<bool> = (0..self.hosts).map(|_| self.rng.chance(500)).collect();
        self.cut(span, |from, to| from != bridge && to != bridge && half[from] != half[to]);
    }

    /// Cuts every link for which `apart` returns true.
    pub fn cut(&mut self, span: Range<u64>, apart: impl Fn(usize, usize) -> bool) {
        for from in 0..self.hosts {
            for to in (0..self.hosts).filter(|&to| to != from && apart(from, to)) {
                self.at(span.start, Fault::Cut { from, to });
                self.at(span.end, Fault::Mend { from, to });
            }
        }
    }

    /// Stops a host for a while.
    pub fn down(&mut self, span: Range<u64>, host: usize) {
        let off = self.rng.chance(500);
        self.at(span.start, if off { Fault::PowerOff { host } } else { Fault::Crash { host } });
        self.at(span.end, Fault::Start { host });
    }

    /// Lets an administrator stage these changes at a host, and then commit them.
    pub fn change(&mut self, at_ms: u64, host: usize, orders: &[AdminCommand]) {
        for &order in orders {
            self.at(at_ms, Fault::Order { host, order });
        }
        self.at(at_ms + 100, Fault::Order { host, order: AdminCommand::Commit });
    }

    /// Freezes a host's process for a while.
    pub fn frozen(&mut self, span: Range<u64>, host: usize) {
        self.at(span.start, Fault::Freeze { host });
        self.at(span.end, Fault::Thaw { host });
    }
}
