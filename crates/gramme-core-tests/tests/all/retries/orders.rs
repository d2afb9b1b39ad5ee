//! Every interleaving of one request at one to three coordinators with a reader that overwrites.

use crate::common::{dot, joined, sibling};
use gramme_core::codec::encode_record;
use gramme_core::{Context, Record, RequestId};
use std::collections::BTreeSet;

const REQUEST: u128 = 7;
const OVERWRITER: u128 = 8;

/// A state of a model with three replicas. Messages may be lost, so every prefix of an interleaving is also a final state.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct World {
    records: [Vec<u8>; 3],
    counters: [u64; 3],
    /// The retry of the request still on its way to each replica.
    retries: [bool; 3],
    /// Records on their way: to whom, and the bytes.
    wire: Vec<(usize, Vec<u8>)>,
    overwritten: Overwritten,
    delivered: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Overwritten {
    NotYet,
    Unseen,
    ByAReader,
}

const DELIVERED_MAX: usize = 8;

#[test]
fn whatever_the_order_a_request_leaves_one_sibling_or_none_if_a_reader_overwrote_it() {
    let mut worlds = 0;
    for coordinators in 1..=3 {
        let empty = encode_record(&Record::new()).to_vec();
        let start = World {
            records: [empty.clone(), empty.clone(), empty],
            counters: [0; 3],
            retries: [true, coordinators > 1, coordinators > 2],
            wire: vec![],
            overwritten: Overwritten::NotYet,
            delivered: 0,
        };
        let mut seen = BTreeSet::new();
        let mut pending = vec![start];
        while let Some(world) = pending.pop() {
            if seen.contains(&world) {
                continue;
            }
            world.check();
            pending.extend(world.next());
            seen.insert(world);
        }
        worlds += seen.len();
    }
    assert!(worlds > 10_000, "the walk is not vacuous: {worlds}");
}

impl World {
    fn record(&self, at: usize) -> Record {
        decode(&self.records[at])
    }

    fn next(&self) -> Vec<World> {
        let mut next = Vec::new();
        if self.delivered == DELIVERED_MAX {
            return next;
        }
        for at in (0..3).filter(|&at| self.retries[at]) {
            let mut world = self.clone();
            world.retries[at] = false;
            world.put(at, &Context::blind(), REQUEST, "retried");
            next.push(world);
        }
        for message in 0..self.wire.len() {
            let mut world = self.clone();
            let (to, bytes) = world.wire.remove(message);
            let mut record = world.record(to).join(&decode(&bytes));
            record.collapse_retries();
            world.store(to, &record);
            next.push(world);
        }
        if self.overwritten == Overwritten::NotYet {
            for read_mask in 1..8usize {
                for at in 0..3 {
                    next.push(self.overwrite(read_mask, at));
                }
            }
        }
        next.iter_mut().for_each(|world| world.delivered += 1);
        next
    }

    /// A client reads the replicas in `read_mask`, and overwrites what it saw at replica `at`.
    fn overwrite(&self, read_mask: usize, at: usize) -> World {
        let shown: Vec<Record> = (0..3).filter(|i| read_mask >> i & 1 == 1).map(|i| self.record(i)).collect();
        let mut merged = joined(&shown);
        merged.collapse_retries();
        let saw = merged.sibling_of(RequestId(REQUEST)).is_some();
        let mut world = self.clone();
        world.overwritten = if saw { Overwritten::ByAReader } else { Overwritten::Unseen };
        world.put(at, &Context::from_record(&merged, None), OVERWRITER, "overwriter");
        world
    }

    /// Coordinates a put and sends the record to the two others; a request whose sibling is here already
    /// adopts its dot.
    fn put(&mut self, at: usize, context: &Context, request: u128, value: &str) {
        let record = self.record(at);
        let record = if record.sibling_of(RequestId(request)).is_some() {
            record
        } else {
            self.counters[at] += 1;
            let mut after =
                record.put(context, sibling(dot(at as u64 + 1, self.counters[at]), request, value));
            after.collapse_retries();
            after
        };
        self.store(at, &record);
        for to in (0..3).filter(|&to| to != at) {
            self.wire.push((to, self.records[at].clone()));
        }
        self.wire.sort();
    }

    fn store(&mut self, at: usize, record: &Record) {
        self.records[at] = encode_record(record).to_vec();
    }

    /// Anti-entropy from here, in two orders, with all that is on the wire lost.
    fn check(&self) {
        let ends = [[0, 1, 2], [2, 0, 1]].map(|order| {
            let mut records = [self.record(0), self.record(1), self.record(2)];
            for _ in 0..2 {
                for from in order {
                    for to in (0..3).filter(|&to| to != from) {
                        records[to] = records[to].join(&records[from]);
                        records[to].collapse_retries();
                    }
                }
            }
            assert!(records.iter().all(|r| r.siblings() == records[0].siblings()), "all agree");
            let count = |request| records[0].siblings().iter().filter(|s| s.request.0 == request).count();
            (count(REQUEST), count(OVERWRITER))
        });
        assert_eq!(ends[0], ends[1], "both orders end alike");
        let (requests, overwriters) = ends[0];
        match self.overwritten {
            Overwritten::NotYet => assert!(requests <= 1 && overwriters == 0),
            Overwritten::Unseen => assert!(requests <= 1 && overwriters == 1),
            Overwritten::ByAReader => assert_eq!((requests, overwriters), (0, 1)),
        }
        let reached_somebody =
            (0..3).any(|at| self.counters[at] > 0) && self.overwritten == Overwritten::NotYet;
        assert!(!reached_somebody || requests == 1, "a write that nobody overwrote is there");
    }
}

fn decode(bytes: &[u8]) -> Record {
    gramme_core::codec::decode_record(&bytes::Bytes::copy_from_slice(bytes)).expect("own bytes")
}
