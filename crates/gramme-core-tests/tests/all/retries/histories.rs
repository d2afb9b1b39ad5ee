//! Tests with random histories that joins and collapses converge in any order.

use crate::common::{Replica, cases};
use gramme_core::{Context, Record, RequestId};
use proptest::prelude::*;
use std::collections::BTreeSet;

/// A step of three replicas that take retries of four writes.
#[derive(Clone, Debug)]
enum Step {
    Put { at: usize, request: u128, context: Option<usize> },
    Read { at: usize },
    Send { from: usize, to: usize, collapse: bool },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        3 => (0..3usize, 1..=4u128, proptest::option::of(any::<usize>()))
            .prop_map(|(at, request, context)| Step::Put { at, request, context }),
        2 => (0..3usize).prop_map(|at| Step::Read { at }),
        3 => (0..3usize, 0..3usize, any::<bool>())
            .prop_map(|(from, to, collapse)| Step::Send { from, to, collapse }),
    ];
    proptest::collection::vec(step, 1..25)
}

/// Returns every state of a history. Each request is always written with the same context, as retries are.
fn states(steps: &[Step]) -> Vec<Record> {
    let mut replicas = [Replica::new(1), Replica::new(2), Replica::new(3)];
    let mut contexts: Vec<Context> = Vec::new();
    let mut by_request: [Option<Context>; 5] = Default::default();
    let mut states = Vec::new();
    for step in steps {
        match *step {
            Step::Put { at, request, context } => {
                let nth = context.and_then(|nth| nth.checked_rem(contexts.len()));
                let fresh = nth.map_or(Context::blind(), |nth| contexts[nth].clone());
                let context = by_request[request as usize].get_or_insert(fresh).clone();
                let next_context = replicas[at].put_as(&context, request, "v");
                replicas[at].record.collapse_retries();
                contexts.push(next_context);
            }
            Step::Read { at } => contexts.push(replicas[at].read()),
            Step::Send { from, to, collapse } => {
                let record = replicas[from].record.clone();
                replicas[to].receive(&record);
                if collapse {
                    replicas[to].record.collapse_retries();
                }
            }
        }
        states.extend(replicas.iter().map(|r| r.record.clone()));
    }
    states.dedup();
    states
}

proptest! {
    #![proptest_config(cases(1500))]

    #[test]
    fn joins_and_collapses_in_any_order_end_with_the_same_siblings(
        steps in steps(),
        order in any::<u64>(),
        collapses in any::<u64>(),
    ) {
        let states = states(&steps);
        let mut forth = Record::new();
        for state in &states {
            forth = forth.join(state);
        }
        forth.collapse_retries();
        let mut shuffled = states;
        shuffle(&mut shuffled, order);
        let mut other = Record::new();
        for (at, state) in shuffled.iter().enumerate() {
            other = other.join(state);
            if collapses >> (at % 64) & 1 == 1 {
                other.collapse_retries();
            }
        }
        other.collapse_retries();
        prop_assert_eq!(forth.siblings(), other.siblings());
        prop_assert_eq!(&forth.clock, &other.clock);
        let again = { let mut again = other.clone(); again.collapse_retries(); again };
        prop_assert_eq!(again, other, "a collapse is final");
        let requests: BTreeSet<RequestId> = forth.siblings().iter().map(|s| s.request).collect();
        prop_assert_eq!(requests.len(), forth.siblings().len(), "one sibling of each request");
    }
}

fn shuffle(states: &mut [Record], seed: u64) {
    fastrand::Rng::with_seed(seed).shuffle(states);
}
