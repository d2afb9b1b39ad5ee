//! A random walk over two or three regions of two homes each, with the production rules of [`gramme_core::region::rules`] and
//! [`gramme_core::reclaim`]. Its steps are:
//!
//! - puts and deletes, with contexts from any region;
//! - replication within a region, pushes between regions, and reports, all of which may be late, duplicated or lost;
//! - pulls within a region, and pulls from another region in three separate steps;
//! - crashes, reclaiming, and the pruning of clocks;
//! - links that are added or parked, and that the homes of a region adopt one by one.
//!
//! A coordinator syncs a write before it sends it, so all writes count as acknowledged, and crashes leave no holes. The simulator tests how
//! holes are closed across regions.

pub(super) mod cases;
mod exchange;
mod world;

use super::step::Broken;
use super::{Invariant, Options, Tally, Violation};
use crate::model::check::ensure;
use gramme_core::region::LinkState;
use std::collections::BTreeSet;
use world::{HOMES, KEYS, World, neighbour, region_of, writer_of};

pub(super) fn walk(seed: u64, steps: usize, trace: Option<&mut Vec<String>>) -> Result<Tally, Violation> {
    let mut world = World::new(seed, trace);
    for _ in 0..steps {
        world.step();
    }
    world.settle();
    match world.broken.take().map_or_else(|| (0..KEYS).try_for_each(|key| world.check(key)), Err) {
        Ok(()) => Ok(world.tally),
        Err((invariant, detail)) => Err(Violation {
            seed,
            steps,
            options: Options { regions: true, ..Options::default() },
            invariant,
            detail,
        }),
    }
}

impl World<'_> {
    fn step(&mut self) {
        let (at, other) = (self.rng.index(self.homes.len()), self.rng.index(self.homes.len()));
        match self.rng.below(100) {
            0..=13 => self.client(at, other),
            14..=31 => self.receive(),
            32..=36 => self.push(at, other),
            37..=42 => self.sync(at),
            43..=47 => self.pull_from_neighbour(at),
            48..=52 => self.report(at, neighbour(at)),
            53..=59 => self.report(at, other),
            60..=71 => self.pull_from_region(at, other),
            72..=76 => self.reclaim(at),
            77 => self.crash(at),
            78..=80 => self.change_link(region_of(at), region_of(other)),
            81..=86 => self.adopt_links(at),
            // Single steps would rarely get a frontier anywhere.
            87..=95 => self.exchange_within(region_of(at)),
            _ => self.exchange_between(at, other),
        }
    }

    /// Lets the homes of a region catch up with each other, and reclaim what they can.
    fn exchange_within(&mut self, region: usize) {
        let homes = region * HOMES..(region + 1) * HOMES;
        homes.clone().for_each(|at| self.immediately(|world| world.pull_from_neighbour(at)));
        homes.clone().for_each(|at| self.sync(at));
        homes.clone().for_each(|at| self.immediately(|world| world.report(at, neighbour(at))));
        homes.for_each(|at| self.reclaim(at));
    }

    /// Lets a home pull from another region, and both regions report to each other.
    fn exchange_between(&mut self, at: usize, other: usize) {
        for (from, to) in [(other, at), (other, neighbour(at)), (at, other), (at, neighbour(other))] {
            self.immediately(|world| world.report(from, to));
        }
        (0..3).for_each(|_| self.pull_from_region(at, other));
    }

    /// Links all regions and lets them converge. The messages that are still in flight arrive once tombstones have been removed.
    fn settle(&mut self) {
        let regions = self.links.len();
        self.links = vec![vec![Some(LinkState::Linked); regions]; regions];
        (0..self.homes.len()).for_each(|at| self.adopt_links(at));
        let mut late = if self.has_parked { Vec::new() } else { std::mem::take(&mut self.wire) };
        for round in 0..ROUNDS {
            for (own, other) in (0..regions).flat_map(|own| (0..regions).map(move |other| (own, other))) {
                self.exchange_between(own * HOMES, other * HOMES + round % HOMES);
                self.exchange_within(own);
            }
            if round == ROUNDS - 3 {
                late.drain(..).for_each(|message| self.deliver(message));
            }
        }
    }

    fn check(&self, key: usize) -> Result<(), Broken> {
        let values = |at: usize| -> BTreeSet<usize> {
            let siblings = self.homes[at].live.records[key].siblings().iter();
            siblings.filter(|sibling| !sibling.is_dead(0)).map(writer_of).collect()
        };
        let shown = values(0);
        for (at, home) in self.homes.iter().enumerate() {
            let (here, record) = (values(at), &home.live.records[key]);
            ensure(here == shown, Invariant::Convergence, || {
                format!("key {key}: home 0 shows {shown:?}, home {at} {here:?}")
            })?;
            ensure(record.is_empty() || !here.is_empty(), Invariant::TombstonesGo, || {
                format!("key {key}: home {at} keeps {:?}", record.clock)
            })?;
        }
        for (number, _) in
            self.writes.iter().enumerate().filter(|(_, write)| write.key == key && !write.is_delete)
        {
            let replaced_by = self.writes.iter().position(|other| other.past.has(number));
            match (shown.contains(&number), replaced_by) {
                (false, None) => {
                    return Err((Invariant::NoLoss, format!("key {key}: write {number} is gone")));
                }
                (true, Some(by)) => {
                    return Err((
                        Invariant::NoResurrection,
                        format!("key {key}: write {number} is visible, although {by} replaced it"),
                    ));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

const ROUNDS: usize = 9;
