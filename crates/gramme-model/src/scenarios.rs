//! Scripted faults, for the rules whose violation takes so many coincidences that random seeds rarely or never find it.
//!
//! Here no node starts a term, learns a view or repairs a record unless the script says so. Afterwards the cluster heals as in any seed.

use crate::check::Violation;
use crate::faults::Faults;
use crate::history::{Command, Kind};
use crate::message::{Message, Repair, ToHome, ToPrimary};
use crate::mutation::Mutation;
use crate::ring::{Key, MAX_NODES, Node, Partition, partition_of};
use crate::set::Set;
use crate::world::{Envelope, Machine, Place, World};

/// Asserts that a script passes with all rules, and breaks safety without each of these.
fn assert_needed(mutations: &[Mutation], script: fn(&mut World)) {
    let verdict = |seed, mutation| {
        let mut world = World::new(seed, mutation, None);
        world.faults = Faults::default();
        world.nodes.resize_with(MAX_NODES, Machine::default);
        for (ring, homes) in world.rings.iter_mut().zip([[0, 1, 2], [2, 3, 4], [2, 3, 4]]) {
            ring.layouts = vec![Set::from_iter(homes)];
        }
        world.lead(0, 0);
        world.lead(3, 1);
        world.lead(4, 2);
        world.run_without(|_| false);
        script(&mut world);
        world.judge()
    };
    for seed in 0..10 {
        assert_eq!(verdict(seed, None), Ok(()), "seed {seed}");
    }
    for &mutation in mutations {
        let is_unsafe =
            |seed| verdict(seed, Some(mutation)).is_err_and(|it| !matches!(it, Violation::Stuck(_)));
        assert!((0..10).any(is_unsafe), "{mutation:?} is not found");
    }
}

impl World {
    fn lead(&mut self, node: Node, partition: Partition) {
        self.start_term(Place { node, partition });
    }

    /// Starts a term of partition 0 with a higher number than any so far.
    fn outbid(&mut self, node: Node) {
        (0..self.now).for_each(|_| self.lead(node, 0));
    }

    fn update(&mut self, door: Node, keys: &[Key]) {
        let (anchor, keys) = (partition_of(keys[0]), keys.iter().copied().collect());
        self.submit(door, Command { kind: Kind::Update, keys, writes: keys, anchor });
    }

    fn read(&mut self, door: Node, key: Key) {
        let (anchor, keys) = (partition_of(key), Set::default().with(key));
        self.submit(door, Command { kind: Kind::Update, keys, writes: Set::default(), anchor });
    }

    /// Commits a layout in which node 3 replaces node 2 in partition 0.
    fn commit_layout(&mut self) {
        self.rings[0].layouts.push(Set::from_iter([0, 1, 3]));
        self.rings[0].view.0 += 1;
    }

    fn learn_view(&mut self, nodes: &[Node]) {
        nodes.iter().for_each(|&node| self.nodes[node].homes[0].view = self.rings[0].view);
    }

    /// Completes the ring change while `absent` hears of no term, and then writes without nodes 0 and 2, a majority of the old layout.
    fn change_ring_without(&mut self, absent: Node, informed: &[Node]) {
        self.commit_layout();
        for _ in ["in both layouts", "in the new one"] {
            self.learn_view(informed);
            self.lead(1, 0);
            self.run_without(|it| it.crosses(&[absent]) && !it.is_repair());
        }
        self.update(1, &[0]);
        self.run_without(|it| it.crosses(&[0, 2]));
    }

    /// Runs until all that can happen has, and returns the messages that it has kept from arriving.
    fn run_without(&mut self, is_kept: impl Fn(&Envelope) -> bool) -> Vec<Envelope> {
        let mut kept = Vec::new();
        for _ in 0..300 {
            kept.extend(self.in_flight.iter_mut().flat_map(|due| due.extract_if(.., |it| is_kept(it))));
            self.step();
        }
        kept
    }
}

impl Envelope {
    fn crosses(&self, side: &[Node]) -> bool {
        side.contains(&self.from) != side.contains(&self.to.node)
    }

    fn is_vote(&self) -> bool {
        matches!(self.message, Message::Primary(ToPrimary::Vote(..)))
    }

    fn is_pulled_from(&self, node: Node) -> bool {
        self.from == node && matches!(self.message, Message::Repair(Repair::Pulled { .. }))
    }

    fn is_repair(&self) -> bool {
        matches!(self.message, Message::Repair(_))
    }
}

#[test]
fn a_deposed_primary_asks_about_a_forgotten_round() {
    assert_needed(&[Mutation::TrustTentativeAbort], |world| {
        // The second round builds on the first. Node 0 learns the outcome of neither.
        for keys in [[0, 2], [0, 4]] {
            world.update(1, &keys);
            world.run_without(|it| it.is_vote() && it.to.node == 0);
        }
        // Its successor commits both. The first is forgotten, while partition 2 stays in doubt about the second.
        world.lead(1, 0);
        world.run_without(|it| it.crosses(&[0]) || it.is_vote() && it.to.partition == 2);
        world.run_without(|it| it.crosses(&[0]) || it.is_vote() && it.to.partition == 2);
        // Node 0 hears that the first is missing, and aborts both. Partition 2 asks it.
        world.run_without(|it| match it.message {
            Message::Home(_) => it.crosses(&[0]),
            _ => it.is_vote() && it.from == 1,
        });
    });
}

#[test]
fn a_primary_misses_the_terms_of_a_ring_change() {
    assert_needed(&[Mutation::LeaveForgetsPromise], |world| {
        world.change_ring_without(0, &[0, 1, 2, 3]);
        world.read(0, 0);
        world.run_without(|it| it.crosses(&[0, 2]));
    });
}

#[test]
fn a_former_home_starts_a_term_in_a_retired_layout() {
    assert_needed(&[Mutation::TermsWithoutView], |world| {
        world.change_ring_without(2, &[0, 1, 3]);
        world.outbid(2);
        world.read(2, 0);
        world.run_without(|it| it.crosses(&[0, 2]));
    });
}

#[test]
fn an_old_install_reaches_a_refilled_home() {
    assert_needed(&[Mutation::RejoinSameTerm, Mutation::RefillFromOneHome], |world| {
        let is_install = |it: &Envelope| matches!(it.message, Message::Home(ToHome::Install { .. }));
        world.outbid(2);
        let mut late = world.run_without(|it| it.crosses(&[0]) || is_install(it));
        late.retain(|it| is_install(it) && it.to.node == 1);
        // Nodes 1 and 2 choose an entry, whose reply is lost.
        world.update(3, &[0]);
        let is_lost =
            |it: &Envelope| matches!(it.message, Message::Reply(_) | Message::Home(ToHome::Refused(_)));
        world.run_without(|it| it.crosses(&[0]) || is_lost(it));
        world.lose_disk(1);
        world.run_without(|it| !it.is_repair() || it.is_pulled_from(2));
        world.run_without(|it| !it.is_repair());
        // If node 1 took this log, it would vote without the entry.
        world.in_flight.push_front(late);
        world.outbid(0);
        world.run_without(|it| it.to.node == 2 || it.from == 2 && !is_install(it) || it.from == 0);
        world.run_without(|it| it.crosses(&[2]));
    });
}

#[test]
fn a_lost_promise_was_to_a_home_of_the_next_layout() {
    assert_needed(&[Mutation::RefillInOldView], |world| {
        world.commit_layout();
        world.learn_view(&[3]);
        world.lead(3, 0);
        world.run_without(|it| it.crosses(&[1, 3]));
        world.lose_disk(1);
        // Nodes 0 and 2 know nothing of the layout or of node 3's term, and take node 1 back.
        world.run_without(|it| it.crosses(&[3]));
        world.lead(0, 0);
        world.run_without(|it| it.crosses(&[3]));
        world.update(0, &[0]);
        world.run_without(|it| it.crosses(&[0, 1]));
        // With the lost promise, node 2 completes both majorities.
        world.run_without(|it| it.crosses(&[2, 3]));
        world.read(3, 0);
        world.run_without(|it| it.is_repair());
    });
}

#[test]
fn a_crash_takes_back_a_merge() {
    assert_needed(&[Mutation::CountBeforeSync], |world| {
        world.write_sloppily(Set::from_iter([1]), 1);
        world.nodes[1].homes[0].sync_ends = Some(usize::MAX);
        world.run_without(|_| false);
        world.crash(1);
        // Node 1 reaches the same count again, with another write.
        world.write_sloppily(Set::from_iter([1, 2]), 0);
        world.run_without(|it| it.crosses(&[2]));
        world.read(1, 0);
        world.run_without(|it| it.crosses(&[2]));
    });
}

#[test]
fn a_steady_flow_of_sloppy_writes_starves_no_run() {
    assert_needed(&[], |world| {
        world.read(0, 0);
        world.update(1, &[0]);
        world.update(2, &[0, 2]);
        for _ in 0..100 {
            world.write_sloppily(Set::from_iter([1, 2]), 0);
            world.step();
        }
        assert!(world.history.calls.iter().all(|call| call.answer.is_some()));
    });
}

#[test]
fn both_holders_of_a_sloppy_write_lose_their_disks_during_a_fill() {
    assert_needed(&[Mutation::FillFromLostHome], |world| {
        world.write_sloppily(Set::from_iter([1, 2]), 0);
        world.run_without(|it| it.crosses(&[0]));
        // Nodes 0 and 3 ask each holder just while it is empty. In between, node 1 is refilled and rejoins.
        world.commit_layout();
        world.learn_view(&[0, 3]);
        world.lose_disk(1);
        world.run_without(|it| !it.is_repair() || it.crosses(&[2]));
        world.run_without(|it| !it.is_repair() || it.is_pulled_from(2) && it.to.node != 1);
        world.lead(1, 0);
        world.run_without(|it| it.is_repair());
        world.lose_disk(2);
        world.run_without(|it| it.is_pulled_from(1) && it.to.node == 2);
        // They are a majority of the new layout.
        world.learn_view(&[0, 3]);
        world.lead(0, 0);
        world.read(0, 0);
        world.run_without(|it| it.crosses(&[0, 3]));
    });
}
