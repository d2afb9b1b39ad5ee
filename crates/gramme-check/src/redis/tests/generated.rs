//! Runs the workload against the model with concurrent clients. Histories of correct stores must pass, and those of broken ones fail.

use crate::redis::model::{Interval, Model};
use crate::redis::workload::Rng;
use crate::redis::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Store {
    Correct,
    /// Correct, but some requests fail, with an honest outcome.
    Failing,
    /// Runs a request on the state at its invocation, and so overwrites what happened since.
    Unlocked,
    /// Acknowledges some writes that it drops.
    Forgetful,
    /// Reports `not_applied` for some requests that it applies.
    Lying,
}

/// Runs the next atomic step of an operation. A store with one model for all groups is slow, so a run has one mix.
fn execute(model: &Model, operation: &Operation, now: u64) -> (Model, Reply) {
    let mut execution = model.begin(Interval { earliest: now, latest: now }, false);
    let reply = match &operation.request {
        Request::Watch(keys) => execution.watch(operation.client, keys),
        Request::Multi { commands, watched } => execution.exec(operation.client, commands, *watched),
        request => execution.command(&request.commands()[operation.replies.len()]),
    };
    (execution.model, reply)
}

/// Returns a history of six clients, and its final reads.
fn run(seed: u64, mix: Mix, store: Store, length: usize) -> (Vec<Operation>, Vec<Operation>) {
    let (mut rng, mut workload) = (Rng::new(seed, 99), Workload::new(seed, "test", &[mix]));
    let (mut model, mut history, mut now) = (Model::default(), Vec::new(), 0);
    let mut in_flight: [Option<(Operation, Model)>; 6] = Default::default();
    while history.len() < length || in_flight.iter().any(Option::is_some) {
        now += rng.below(500);
        let client = rng.below(6) as usize;
        let Some((mut operation, at_invocation)) = in_flight[client].take() else {
            if history.len() < length {
                let request = workload.next(client);
                let operation = Operation { client, invoked: now, returned: 0, request, replies: Vec::new() };
                in_flight[client] = Some((operation, model.clone()));
            }
            continue;
        };
        if operation.replies.len() == operation.request.failed(Reply::Nil).len() {
            operation.returned = now;
            workload.observe(client, &operation.replies);
            history.push(operation);
            continue;
        }
        let (after, reply) =
            execute(if store == Store::Unlocked { &at_invocation } else { &model }, &operation, now);
        let (is_applied, reply) = match (store, rng.below(60)) {
            (Store::Failing, 0) => (false, Reply::NotApplied),
            (Store::Failing, 1) => (rng.below(2) == 0, Reply::MaybeApplied),
            (Store::Forgetful, 0..10) => (false, reply),
            (Store::Lying, 0..10) => (true, Reply::NotApplied),
            _ => (true, reply),
        };
        if is_applied {
            model = after;
        }
        operation.replies.push(reply);
        in_flight[client] = Some((operation, model.clone()));
    }
    let read = |request| {
        let mut read =
            Operation { client: 6, invoked: now + 1, returned: now + 1, request, replies: Vec::new() };
        read.replies.push(execute(&model, &read, now + 1).1);
        read
    };
    let finals = final_reads(&history).into_iter().map(read).collect();
    (history, finals)
}

#[test]
fn histories_of_a_correct_store_pass_both_checkers() {
    for (seed, mix) in (0..5).flat_map(|seed| Mix::ALL.map(|mix| (seed, mix))) {
        for store in [Store::Correct, Store::Failing] {
            let (history, finals) = run(seed, mix, store, 120);
            assert_eq!(check_reads_durable(&history, &finals), []);
            let mut verdict = check_with_faults(&history, &finals, 0);
            verdict.excused.retain(|&excuse| (store, excuse) != (Store::Failing, Excuse::PopWithoutReply));
            assert_eq!(verdict, Verdict::default(), "{seed} {mix:?} {store:?}");
            assert_eq!(
                check_strict(&[history, finals].concat(), 0),
                Verdict::default(),
                "{seed} {mix:?} {store:?}"
            );
        }
    }
}

#[test]
fn a_history_over_several_generations_of_keys_is_decided() {
    let (history, _) = run(1, Mix::Registers, Store::Correct, 4500);
    assert_eq!(check_strict(&history, 0), Verdict::default());
}

#[test]
fn every_mix_shows_every_broken_store_to_the_strict_checker() {
    for mix in Mix::ALL {
        for store in [Store::Unlocked, Store::Forgetful, Store::Lying] {
            let is_caught = |seed| !check_strict(&run(seed, mix, store, 150).0, 0).anomalies.is_empty();
            assert!((0..3).any(is_caught), "{mix:?} {store:?}");
        }
    }
}

#[test]
fn lost_and_refused_writes_show_after_faults_too() {
    for mix in [Mix::Registers, Mix::Queue, Mix::Counter, Mix::Journal, Mix::SlowScript] {
        for store in [Store::Forgetful, Store::Lying] {
            let is_caught = |seed| {
                let (history, finals) = run(seed, mix, store, 150);
                !check_with_faults(&history, &finals, 0).anomalies.is_empty()
            };
            assert!((0..10).any(is_caught), "{mix:?} {store:?}");
        }
    }
}
