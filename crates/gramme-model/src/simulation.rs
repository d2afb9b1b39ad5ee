//! One seed: commands and ring changes under faults, then healing, then the verdict.

use crate::case::{Case, Coverage};
use crate::check::{Violation, check};
use crate::faults::Faults;
use crate::history::{Command, Kind, Time};
use crate::mutation::Mutation;
use crate::replica::Standing;
use crate::ring::{KEYS, PARTITIONS, Partition, keys_of, partition_of};
use crate::set::Set;
use crate::world::{Place, World};

const STEPS_WITH_FAULTS: Time = 1000;
/// For each goal of the healed cluster.
const STEPS_TO_HEAL: Time = 5000;
const CLIENTS: usize = 5;

pub struct Outcome {
    pub violation: Option<Violation>,
    pub coverage: Coverage,
}

pub fn simulate(seed: u64, mutation: Option<Mutation>) -> Outcome {
    World::new(seed, mutation, None).run()
}

/// Also returns a line for each event. Nodes are `n`, partitions `p`, values `a` and their attempt, and terms `v`iew.number.owner.
pub fn trace(seed: u64, mutation: Option<Mutation>) -> (Outcome, Vec<String>) {
    let mut world = World::new(seed, mutation, Some(Vec::new()));
    (world.run(), world.trace.unwrap_or_default())
}

impl World {
    fn run(&mut self) -> Outcome {
        let setup =
            format!("{:?}, {:?}", self.rings.each_ref().map(|ring| ring.layouts[0]), self.faults.odds);
        self.note(format_args!("homes {setup}"));
        // With fewer keys, more commands build on one another.
        let keys = (0..KEYS).step_by(self.rng.usize(1..=2)).collect();
        for _ in 0..STEPS_WITH_FAULTS {
            self.step();
            self.add_load(keys);
        }
        Outcome { violation: self.judge().err(), coverage: self.coverage.clone() }
    }

    pub(crate) fn judge(&mut self) -> Result<(), Violation> {
        self.note(format_args!("the faults end"));
        self.faults = Faults::none();
        let healed = self.heal();
        for _ in 0..check(&self.history)? {
            self.coverage.note(Case::UnansweredTookEffect, true);
        }
        healed?;
        if self.one_in(8) {
            // A cluster without disks loses its data when all nodes restart, but must come back by itself.
            self.all_nodes().iter().for_each(|node| self.lose_disk(node));
            self.in_flight.clear();
            self.read_all("come back after the loss of all disks")?;
        }
        Ok(())
    }

    fn heal(&mut self) -> Result<(), Violation> {
        self.step_until("answer every run", |world| world.waiting_clients() == 0)?;
        self.step_until("converge", |world| (0..PARTITIONS).all(|partition| world.has_converged(partition)))?;
        for node in &self.nodes {
            let records = node.homes.iter().flat_map(|home| home.replica.records);
            self.history.exposed.extend(records.map(|record| record.version.value));
        }
        self.read_all("answer a last read")
    }

    fn read_all(&mut self, goal: &'static str) -> Result<(), Violation> {
        self.step();
        self.submit(
            0,
            Command { kind: Kind::Update, keys: (0..KEYS).collect(), writes: Set::default(), anchor: 0 },
        );
        self.step_until(goal, |world| world.waiting_clients() == 0)
    }

    fn step_until(
        &mut self,
        goal: &'static str,
        is_reached: impl Fn(&Self) -> bool,
    ) -> Result<(), Violation> {
        for _ in 0..STEPS_TO_HEAL {
            if is_reached(self) {
                return Ok(());
            }
            self.step();
        }
        Err(Violation::Stuck(goal))
    }

    fn waiting_clients(&self) -> usize {
        self.nodes.iter().map(|node| node.pending.len()).sum()
    }

    /// The ring change has ended. All homes vote, have the same records with every sloppy write, and have forgotten all rounds.
    fn has_converged(&self, partition: Partition) -> bool {
        let homes = self.current_homes(partition);
        let Some(node) = homes.iter().next() else { return false };
        let versions = self.home(Place { node, partition }).replica.versions();
        let settled = self.nodes_where(partition, |home| {
            let replica = &home.replica;
            replica.standing == Standing::Votes
                && replica.applied == replica.end()
                && replica.ledger.open.is_empty()
                && replica.ledger.committed.is_empty()
                && replica.versions() == versions
        });
        let mut sloppy = self.history.sloppy.iter().filter(|write| partition_of(write.key) == partition);
        !self.rings[partition].view.is_joint()
            && settled.includes(homes)
            && sloppy.all(|write| versions[write.key] >= write.version)
    }

    pub(crate) fn step(&mut self) {
        self.now += 1;
        self.deliver_due();
        for node in 0..self.nodes.len() {
            if self.faults.paused_until[node] > self.now {
                continue;
            }
            self.tick_door(node);
            for at in (0..PARTITIONS).map(|partition| Place { node, partition }) {
                if self.home(at).sync_ends.is_some_and(|ends| ends <= self.now) {
                    self.sync(at);
                }
            }
        }
        let at = self.any_place();
        if self.faults.paused_until[at.node] <= self.now {
            self.tick(at);
        }
        self.inject_faults(at);
        self.change_ring(at.partition);
        self.observe_sloppy_writes();
    }

    fn any_place(&mut self) -> Place {
        Place { node: self.rng.usize(..self.nodes.len()), partition: self.rng.usize(..PARTITIONS) }
    }

    /// The timers of one partition at one node.
    fn tick(&mut self, at: Place) {
        if self.happens(self.faults.odds.gossip) {
            self.home_mut(at).view = self.rings[at.partition].view;
        }
        if self.one_in(4) {
            self.home_mut(at).replica.trim();
        }
        self.leave(at);
        self.pull(at);
        self.consider_takeover(at);
        self.as_primary(at, |primary| primary.tick());
        if self.happens(self.faults.odds.repair) {
            self.repair(at);
        }
    }

    /// Commits a layout that adds, drops or replaces one home, or retires the older of two layouts.
    fn change_ring(&mut self, partition: Partition) {
        let ring = &self.rings[partition];
        let (view, homes) = (ring.view, ring.newest(ring.view));
        if view.is_joint() {
            let installed = self.nodes_where(partition, |home| {
                home.primary.as_ref().is_some_and(|it| {
                    it.term.view == view && self.is_quorum(partition, it.term, it.synced_through(0))
                })
            });
            let is_filled = self.nodes_where(partition, |home| home.disk.filled == view).includes(homes);
            if !is_filled || installed.len() == 0 && !self.mutated(Mutation::RetireEarly) {
                return;
            }
            self.coverage.note(Case::LayoutRetired, true);
        } else if self.happens(self.faults.odds.ring_change) {
            let joining =
                self.pick(self.all_nodes().filter(|node| !homes.contains(node))).filter(|_| !self.one_in(6));
            let leaving = self.pick(homes).filter(|_| homes.len() > 2 && !self.one_in(6));
            let layout = homes.iter().chain(joining).filter(|&node| Some(node) != leaving).collect();
            self.rings[partition].layouts.push(layout);
        } else {
            return;
        }
        let ring = &mut self.rings[partition];
        ring.view.0 += 1;
        let live = ring.live(ring.view).to_vec();
        self.note(format_args!("p{partition} enters view {}: {live:?}", view.0 + 1));
    }

    fn add_load(&mut self, used: Set) {
        let node = self.rng.usize(..self.nodes.len());
        let Some(key) = self.pick(used).filter(|_| self.faults.paused_until[node] <= self.now) else {
            return;
        };
        let anchor = partition_of(key);
        if self.happens(self.faults.odds.sloppy_write) && self.current_homes(anchor).contains(node) {
            let homes = self.current_homes(anchor).filter(|_| self.one_in(4)).with(node);
            self.write_sloppily(homes, key);
        }
        if self.waiting_clients() >= CLIENTS || !self.happens(self.faults.odds.new_run) {
            return;
        }
        let kind = [Kind::PlainSet, Kind::Conditional, Kind::Update, Kind::Update, Kind::Update]
            [self.rng.usize(..5)];
        let others = match self.rng.u8(..3) {
            _ if kind == Kind::PlainSet => Set::default(),
            0 => used & keys_of(anchor),
            _ => used,
        };
        let keys = others.filter(|_| self.one_in(3)).with(key);
        let is_read = kind == Kind::Update && self.one_in(2);
        let writes = keys.filter(|it| !is_read && (it == key || self.rng.bool()));
        self.submit(node, Command { kind, keys, writes, anchor });
    }
}
