//! The workload: the mix of operations, the keys and the value size.

use crate::keys::{Keys, Spread};
use fastrand::Rng;
use serde::{Deserialize, Serialize};

/// The percentage of each kind of operation. The rest are updates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mix {
    pub reads: u8,
    /// Writes of a new key.
    pub inserts: u8,
    /// Read-modify-write operations.
    pub modifies: u8,
}

/// A workload: what clients do with which keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Workload {
    pub mix: Mix,
    /// The distribution of requests over the keys.
    pub spread: Spread,
    /// The initial number of keys.
    pub keys: u64,
    /// The value size in bytes.
    pub size: usize,
}

impl Mix {
    /// A mix with this percentage of reads, and updates for the rest.
    pub fn with_reads(percent: u8) -> Mix {
        Mix { reads: percent, inserts: 0, modifies: 0 }
    }

    /// Returns a workload of the Yahoo! Cloud Serving Benchmark by its letter: A, B, C, D or F. E is missing, since it
    /// needs scans.
    pub fn ycsb(letter: char) -> Option<(Mix, Spread)> {
        Some(match letter.to_ascii_lowercase() {
            'a' => (Mix::with_reads(50), Spread::Zipfian),
            'b' => (Mix::with_reads(95), Spread::Zipfian),
            'c' => (Mix::with_reads(100), Spread::Zipfian),
            'd' => (Mix { reads: 95, inserts: 5, modifies: 0 }, Spread::Latest),
            'f' => (Mix { reads: 50, inserts: 0, modifies: 50 }, Spread::Zipfian),
            _ => return None,
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    Write,
    /// A read and then a write.
    Modify,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Operation {
    pub(crate) kind: Kind,
    pub(crate) key: u64,
    /// Identifies the written value. It is unique to this write.
    pub(crate) number: u64,
}

/// Generates random operations.
pub(crate) struct Generator {
    mix: Mix,
    keys: Keys,
    rng: Rng,
    number: u64,
}

impl Generator {
    pub(crate) fn new(workload: &Workload, seed: u64) -> Generator {
        let keys = Keys::new(workload.spread, workload.keys);
        Generator { mix: workload.mix, keys, rng: Rng::with_seed(seed), number: workload.keys }
    }

    pub(crate) fn next(&mut self) -> Operation {
        let drawn = self.rng.u8(0..100);
        let Mix { reads, inserts, modifies } = self.mix;
        let (kind, key) = if drawn < reads {
            (Kind::Read, self.keys.draw(&mut self.rng))
        } else if drawn < reads + inserts {
            (Kind::Write, self.keys.add())
        } else {
            let kind = if drawn < reads + inserts + modifies { Kind::Modify } else { Kind::Write };
            (kind, self.keys.draw(&mut self.rng))
        };
        self.number += 1;
        Operation { kind, key, number: self.number }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn workload(letter: char) -> Workload {
        let (mix, spread) = Mix::ycsb(letter).expect("a workload");
        Workload { mix, spread, keys: 100, size: 10 }
    }

    #[test]
    fn the_workloads_of_ycsb_have_its_shares() {
        for (letter, reads, modifies, keys) in
            [('a', 50, 0, 100), ('B', 95, 0, 100), ('c', 100, 0, 100), ('d', 95, 0, 600), ('f', 50, 50, 100)]
        {
            let mut generator = Generator::new(&workload(letter), 1);
            let all: Vec<Operation> = (0..10_000).map(|_| generator.next()).collect();
            let share =
                |kind: Kind| (all.iter().filter(|operation| operation.kind == kind).count() + 50) / 100;
            assert!(share(Kind::Read).abs_diff(reads) <= 1, "{letter}");
            assert!(share(Kind::Modify).abs_diff(modifies) <= 1, "{letter}");
            let last = all.iter().map(|operation| operation.key + 1).max().unwrap_or(0);
            assert!(last.abs_diff(keys) <= 60, "{letter}: {last} keys");
        }
        assert_eq!(Mix::ycsb('e'), None);
    }
}
