//! The steps of the walk, and how likely each is.

use super::world::{ClientContext, FALLBACK, HOMES, KEYS, NODES, Past, World};
use super::{Invariant, Options, Tally, Violation, check};
use gramme_core::Context;
use std::rc::Rc;

pub(super) fn walk(
    seed: u64,
    steps: usize,
    options: Options,
    trace: Option<&mut Vec<String>>,
) -> Result<Tally, Violation> {
    if options.regions {
        return super::regions::walk(seed, steps, trace);
    }
    if options.caches {
        return super::caches::walk(seed, steps, trace);
    }
    let mut world = World::new(seed, trace);
    if options.counts {
        (world.counts, world.clients_retry) = (true, false);
        // Only calm walks (without crashes) limit how many runs a counter keeps. After a crash, a late message could bring back a run that
        // the homes have forgotten, and the run would count again. Real records take a long time to collect enough runs for that, but short
        // walks with this low limit do not.
        world.runs_kept = if options.calm { 2 } else { usize::MAX };
    }
    if options.sets {
        (world.sets, world.clients_retry) = (true, false);
    }
    for _ in 0..steps {
        if options.calm {
            world.calm_step()
        } else {
            world.step(options.silent_loss)
        }
        if world.broken.is_some() {
            break;
        }
    }
    if world.broken.is_none() {
        world.broken = check::settle_and_check(&mut world, options.silent_loss).err();
    }
    match world.broken {
        None => Ok(world.tally),
        Some((invariant, detail)) => Err(Violation { seed, steps, options, invariant, detail }),
    }
}

impl World<'_> {
    fn step(&mut self, silent_loss: bool) {
        match self.rng.below(100) {
            0..=17 => self.client(),
            18..=38 => self.receive(),
            39..=41 => self.lose_a_message(),
            42..=57 => self.at_running_node(|world, at| world.sync(at)),
            58..=69 => self.pull_somewhere(),
            70..=75 => self.report_somewhere(),
            // Skip the exchange. A home that has silently lost a key still reports that it has seen the key's writes. If the other homes
            // then get those writes only in late messages, they drop them, and no rule can prevent that.
            76..=79 if silent_loss => self.report_somewhere(),
            76..=79 => {
                let pulls = self.rng.chance(500);
                self.exchange(pulls);
            }
            80..=83 => {
                let at = self.rng.index(HOMES.len());
                if self.reclaims && self.nodes[at].alive {
                    self.reclaim(at);
                }
            }
            84..=85 => {
                let at = self.rng.index(NODES);
                self.log(|| format!("node {at} crashes and restarts"));
                self.restart(at);
            }
            86 => {
                let at = self.rng.index(NODES);
                self.nodes[at].alive = false;
            }
            87 => {
                let node = &mut self.nodes[self.rng.index(NODES)];
                if !node.durable.is_joining() {
                    node.backup = Some(node.durable.clone());
                }
            }
            88 => self.disk_fault(),
            89..=90 if silent_loss => self.lose_a_key_silently(),
            91..=92 => self.hand_over(),
            93..=96 => (0..3).for_each(|_| self.close_somewhere()),
            _ if self.clients_retry => self.retry(),
            _ => self.client(),
        }
    }

    fn calm_step(&mut self) {
        match self.rng.below(100) {
            0..=24 => self.client(),
            25..=69 => self.receive(),
            70..=74 => self.pull_somewhere(),
            _ => self.exchange(false),
        }
    }

    /// Lets all running homes report to each other at once what they have seen, and reclaim what they can. If `pulls` is set, they first
    /// pull from each other.
    fn exchange(&mut self, pulls: bool) {
        let in_flight = std::mem::take(&mut self.wire);
        let up: Vec<usize> = HOMES.into_iter().filter(|&at| self.nodes[at].alive).collect();
        for phase in [pulls, false] {
            up.iter().for_each(|&at| self.sync(at));
            for (&from, &to) in up.iter().flat_map(|from| up.iter().map(move |to| (from, to))) {
                match phase {
                    _ if from == to => {}
                    true => self.pull(from, to),
                    false => self.report(from, to),
                }
            }
            while let Some(message) = self.wire.pop() {
                self.deliver(message);
            }
        }
        self.wire = in_flight;
        if self.reclaims {
            up.into_iter().for_each(|at| self.reclaim(at));
        }
    }

    fn report_somewhere(&mut self) {
        let (from, to) = (self.rng.index(HOMES.len()), self.rng.index(HOMES.len()));
        if from != to && self.nodes[from].alive {
            self.report(from, to);
        }
    }

    fn at_running_node(&mut self, then: impl FnOnce(&mut Self, usize)) {
        let at = self.rng.index(NODES);
        if self.nodes[at].alive {
            then(self, at);
        }
    }

    /// Lets a client write without a context, with any context that a client ever got, or after a read.
    fn client(&mut self) {
        let (key, at) = (self.rng.index(KEYS), self.rng.index(NODES));
        if !self.nodes[at].alive {
            return;
        }
        if self.counts {
            return self.count(at, key);
        }
        if self.sets {
            return self.change_set(at, key);
        }
        match self.rng.below(10) {
            0..=1 => {
                let delete = self.rng.chance(200);
                let blind =
                    ClientContext { key, context: Rc::default(), past: Past::default(), from_put: false };
                self.write(at, &blind, delete);
            }
            2..=4 if !self.contexts.is_empty() => {
                let context = self.contexts[self.rng.index(self.contexts.len())].clone();
                let delete = self.rng.chance(400);
                self.write(at, &context, delete);
            }
            _ => {
                let mask = self.rng.draw();
                let mut nodes: Vec<usize> =
                    (0..NODES).filter(|&i| self.nodes[i].alive && mask >> i & 1 == 1).collect();
                if nodes.is_empty() {
                    nodes.push(at);
                }
                let (record, past) = self.read(key, &nodes);
                let context = ClientContext {
                    key,
                    context: Rc::new(Context::from_record(&record, None)),
                    past,
                    from_put: false,
                };
                self.contexts.push(context.clone());
                if self.rng.chance(700) {
                    let delete = self.rng.chance(450);
                    self.write(at, &context, delete);
                }
            }
        }
    }

    /// Retries a random earlier write at a random coordinator.
    fn retry(&mut self) {
        let at = self.rng.index(NODES);
        if self.nodes[at].alive && !self.writes.is_empty() {
            let number = self.rng.index(self.writes.len());
            self.tally.retries += 1;
            self.attempt(at, number);
        }
    }

    /// Delivers a message, sometimes twice, and sometimes after a long delay.
    fn receive(&mut self) {
        if self.rng.chance(40) && !self.late.is_empty() {
            let at = self.rng.index(self.late.len());
            let message = self.late.swap_remove(at);
            self.deliver(message);
        } else if !self.wire.is_empty() {
            let at = self.rng.index(self.wire.len());
            let twice = self.rng.chance(150);
            let message = if twice { self.wire[at].clone() } else { self.wire.swap_remove(at) };
            self.deliver(message);
        }
    }

    fn lose_a_message(&mut self) {
        if !self.wire.is_empty() {
            let at = self.rng.index(self.wire.len());
            self.wire.swap_remove(at);
        }
    }

    fn pull_somewhere(&mut self) {
        let (from, to) = (self.rng.index(NODES), self.rng.index(NODES));
        if from != to && from != FALLBACK && self.nodes[from].alive && self.nodes[to].alive {
            self.pull(from, to);
        }
    }

    /// Takes one node's data away: its disk is lost or replaced by a backup, or a home leaves its partition and takes
    /// it back without a restart.
    fn disk_fault(&mut self) {
        if self.tally.disk_faults + self.tally.silent_losses > 0 {
            return;
        }
        let at = self.rng.index(NODES);
        let backup = if self.rng.chance(500) { self.nodes[at].backup.clone() } else { None };
        self.tally.disk_faults += 1;
        self.log(|| format!("node {at} loses its disk; backup: {}", backup.is_some()));
        self.quarantine(at, backup);
    }

    /// Removes one key from a home's memory and disk, without the home noticing it.
    fn lose_a_key_silently(&mut self) {
        let (at, key) = (self.rng.index(HOMES.len()), self.rng.index(KEYS));
        let node = &mut self.nodes[at];
        if self.tally.disk_faults + self.tally.silent_losses > 0 || node.live.records[key].is_empty() {
            return;
        }
        node.live.records[key] = Rc::default();
        node.durable.records[key] = Rc::default();
        self.tally.silent_losses += 1;
        self.log(|| format!("node {at} loses key {key} silently"));
    }

    /// Destroys the fallback's whole hint store, with its incarnation, when two homes have durably seen everything in
    /// it.
    fn hand_over(&mut self) {
        let hints = &self.nodes[FALLBACK];
        let seen_by = |at: usize| {
            let home = &self.nodes[at].durable;
            let siblings = hints.live.records.iter().flat_map(|record| record.siblings());
            !home.is_joining() && siblings.into_iter().all(|s| home.seen.has(s.dot))
        };
        let empty = hints.live.records.iter().all(|record| record.is_empty());
        if hints.alive && !empty && HOMES.into_iter().filter(|&at| seen_by(at)).count() >= 2 {
            self.tally.handoffs += 1;
            self.log(|| "the fallback has handed over and destroys its hint store".into());
            self.drop_hints();
        }
    }
}

/// A broken invariant, with a description.
pub(super) type Broken = (Invariant, String);
