//! Coordinators that lose data: riak_kv#679, its five variants, and the counterexamples kept by its property tests. In each, a coordinator
//! loses a key and writes it again. In Riak the new write reused an old dot or claimed an old write's history, and an acknowledged value
//! vanished.
//!
//! Each case is a script over the replicas `a b c` and the fallback `f`:
//!
//! - `a+`: a blind put at a
//! - `a~`, `a-`: a put or a delete at a, by a client that has just read a
//! - `a>b`: a's record reaches b
//! - `a!`: a silently loses the key
//! - `a^`: a starts a new incarnation
//! - `a=`, `a<`: a's record is backed up, or restored from the backup
//!
//! Afterwards every replica's record reaches all others, in many different orders.

use crate::common::{Replica, cases, dot};
use gramme_core::{Clock, Context, Dot, Record};
use proptest::prelude::*;
use std::collections::BTreeSet;

#[test]
fn kv679_dataloss() {
    survives("a+ a>b a>c a~ a>b a>c a! a+ a>b", &["1", "2"]);
    survives("a+ a>b a~ a>b a~ a>b a>c a! a+ a+ a>b", &["2", "3", "4"]);
    survives("a+ a>b a>c a! a^ a+ a>b", &["0", "1"]);
    // The client of the last write has read the survivors, so nothing else may be left.
    survives("a+ a>b a>c a~ a>b a>c a! b>a a~ a>c", &["2"]);
}

#[test]
fn kv679_dataloss_fb() {
    // c is down, f stands in and keeps an old copy; a restarts without the key; f repairs a; a writes again.
    survives("a+ a>b a>f a~ a>b a>c a! a^ f>a a+ a>b", &["1", "2"]);
    survives("a+ a>f a~ a>b a>c a! a^ f>a a~ a>f", &["1", "2"]);
}

#[test]
fn kv679_dataloss_fb2() {
    // The same within one incarnation of a: the old copy arrives by handoff while a is unaware of its loss.
    survives("a+ a>b a>f a~ a>b a>c a! f>a a+ a>b", &["1", "2"]);
    survives("a+ a>f a~ a>b a>c a~ a>b a>c a! f>a a+ f>a a+ a>b", &["2", "3", "4"]);
}

#[test]
fn kv679_tombstone() {
    // The key is deleted while f stands in for c; a and b reclaim the tombstone; the key is recreated; then f hands off its tombstone,
    // which must not delete the new value.
    survives("a+ a>b a>c a- a>b a>f a! b! a+ a>b f>a f>b", &["2"]);
    survives("a+ a>b a>c a- a>b a>f a! b! f>a a+ a>b f>b", &["2"]);
    survives("a+ a>b a>c a- a>b a>f a! b! b+ b>a f>a f>b", &["2"]);
}

#[test]
fn kv679_tombstone2() {
    // The crashed home c comes back with the deleted value: the tombstone still removes that, and only that.
    survives("a+ a>b a>c a- a>b a>f a! b! a+ a>b c^ c>a f>a c>b", &["2"]);
    survives("a+ a>b a>c a- a>b a>f a! b! c^ c>a a+ a>b f>a", &["2"]);
    survives("a+ a>b a>c a- a>b a>f a! b! f>a c^ c>b a+ a>b", &["2"]);
}

#[test]
fn kv679_uid() {
    // Two incarnations from one directory: the copy and the original write without knowing of each other.
    survives("a+ a>b a= a^ a+ a>b a< a^ a+ a>c", &["0", "1", "2"]);
    survives("a+ a= a~ a>b a>c a< a^ a~ a>b", &["1", "2"]);
}

#[test]
fn kv679_eqc_the_fallback_lies() {
    survives("a+ a>f f>b a! b>a a+ f>a a>c", &["0", "1"]);
    survives("a+ a>b a! a+ a>f b>a a~ f>a a>b", &["2"]);
    survives("a+ a>b a>f a! f>a a! a+ a>c b>a a+ a>b", &["0", "1", "2"]);
}

#[test]
fn kv679_eqc_forget_twice() {
    survives("a+ a>b a! a+ a>b a! a+ a>c", &["0", "1", "2"]);
    survives("a+ a>b a~ a>c a! c>a a! a+ a>c", &["1", "2"]);
}

#[test]
fn kv679_eqc_an_old_backup_writes_on() {
    survives("a+ a= a~ a>b a~ a>c a< a^ a+ a>b", &["2", "3"]);
    survives("a+ a>b a= a~ a>c a< a^ b>a a~ a>b", &["1", "2"]);
}

proptest! {
    #![proptest_config(cases(1500))]

    /// One replica loses the key and restarts, at any time. Every write that reaches two replicas, before or after, survives.
    #[test]
    fn one_loss_that_is_noticed_loses_nothing(before in script(), loser in 0..4usize, after in script()) {
        let name = ["a", "b", "c", "f"][loser];
        check(&format!("{before} {name}! {name}^ {after}"), 2);
    }

    #[test]
    fn no_loss_loses_nothing_even_of_what_one_replica_alone_has(script in script()) {
        check(&script, 1);
    }
}

/// Random scripts without losses.
fn script() -> impl Strategy<Value = String> {
    let name = || prop_oneof![3 => Just("a"), 1 => Just("b"), 1 => Just("c"), 1 => Just("f")];
    let step = prop_oneof![
        4 => (name(), prop_oneof![Just("+"), Just("~"), Just("-")]).prop_map(|(at, op)| format!("{at}{op}")),
        5 => (name(), name()).prop_map(|(from, to)| format!("{from}>{to}")),
        1 => name().prop_map(|at| format!("{at}^")),
    ];
    proptest::collection::vec(step, 0..14).prop_map(|steps| steps.join(" "))
}

/// A write, and what its client had seen.
struct Write {
    dot: Dot,
    seen: Clock,
    holders: BTreeSet<usize>,
}

#[derive(Default)]
struct World {
    replicas: Vec<Replica>,
    backups: Vec<Record>,
    writes: Vec<Write>,
}

impl World {
    fn play(script: &str) -> World {
        let mut world = World {
            replicas: (1..=4).map(Replica::new).collect(),
            backups: vec![Record::new(); 4],
            ..World::default()
        };
        for step in script.split_whitespace() {
            world.step(step.as_bytes());
        }
        world
    }

    fn step(&mut self, step: &[u8]) {
        let index = |name: u8| b"abcf".iter().position(|&n| n == name).expect("a replica's name");
        let at = index(step[0]);
        match step[1] {
            b'+' => self.write(at, Context::blind(), false),
            b'~' => self.write(at, self.replicas[at].read(), false),
            b'-' => self.write(at, self.replicas[at].read(), true),
            b'>' => self.deliver(at, index(step[2])),
            b'!' => drop(self.replicas[at].forget()),
            b'^' => self.replicas[at].restart(),
            b'=' => self.backups[at] = self.replicas[at].record.clone(),
            b'<' => self.replicas[at].record = self.backups[at].clone(),
            other => panic!("no such step: {}", other as char),
        }
        for write in &mut self.writes {
            write.holders.extend((0..4).filter(|&i| self.replicas[i].record.clock.covers(write.dot)));
        }
    }

    fn write(&mut self, at: usize, seen: Context, delete: bool) {
        let replica = &mut self.replicas[at];
        match delete {
            true => replica.delete(&seen),
            false => replica.put(&seen, &self.writes.len().to_string()),
        };
        let dot = dot(replica.incarnation, replica.n);
        assert!(self.writes.iter().all(|w| w.dot != dot), "the dot {dot} names two writes");
        self.writes.push(Write { dot, seen: seen.clock, holders: BTreeSet::from([at]) });
    }

    fn deliver(&mut self, from: usize, to: usize) {
        let record = self.replicas[from].record.clone();
        self.replicas[to].receive(&record);
    }

    /// Delivers every replica's record to all others, in this order.
    fn settle(&mut self, order: &[(usize, usize)]) {
        for &(from, to) in order.iter().chain(order) {
            self.deliver(from, to);
        }
    }

    /// Whether a write is visible, or was overwritten by a write whose client had seen it and which is itself in the final record's
    /// history.
    fn accounted(&self, write: &Write) -> bool {
        let record = &self.replicas[0].record;
        record.sibling(write.dot).is_some()
            || self.writes.iter().any(|by| by.seen.covers(write.dot) && record.clock.covers(by.dot))
    }
}

/// A sample of the orders of the twelve deliveries: every rotation, forwards and backwards.
fn orders() -> impl Iterator<Item = Vec<(usize, usize)>> {
    let pairs: Vec<(usize, usize)> =
        (0..4).flat_map(|from| (0..4).map(move |to| (from, to))).filter(|(from, to)| from != to).collect();
    (0..pairs.len()).flat_map(move |offset| {
        let mut forth = pairs.clone();
        forth.rotate_left(offset);
        let back: Vec<_> = forth.iter().rev().copied().collect();
        [forth, back]
    })
}

/// Plays a script, settles in every order, and checks that every write that `copies` replicas had is there.
fn check(script: &str, copies: usize) -> Vec<String> {
    let mut outcomes = BTreeSet::new();
    for order in orders() {
        let mut world = World::play(script);
        world.settle(&order);
        for (number, write) in world.writes.iter().enumerate() {
            assert!(
                write.holders.len() < copies || world.accounted(write),
                "write {number} ({}) is lost: {script}, settled as {order:?}",
                write.dot
            );
        }
        for replica in &world.replicas {
            let dots = |r: &Replica| r.record.siblings().iter().map(|s| s.dot).collect::<Vec<_>>();
            assert_eq!(dots(replica), dots(&world.replicas[0]), "all agree: {script}");
        }
        outcomes.insert(world.replicas[0].values());
    }
    assert_eq!(outcomes.len(), 1, "every order ends alike: {script}");
    outcomes.pop_first().expect("one outcome")
}

fn survives(script: &str, values: &[&str]) {
    assert_eq!(check(script, 2), values, "{script}");
}
