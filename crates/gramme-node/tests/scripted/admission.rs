//! How background work is paced while clients are served.

use crate::world::*;
use gramme_core::limits::BACKGROUND_BYTES_START;
use gramme_node::probe::Work;
use std::cell::RefCell;
use std::future::Future;
use std::rc::Rc;

/// The kinds of background work that have been granted a slice, in order.
type Granted = Rc<RefCell<Vec<Work>>>;

fn request_slice(harness: &Harness, granted: &Granted, work: Work, bytes: u64) {
    let (admission, granted) = (harness.node.admission().clone(), granted.clone());
    harness.world.spawn_task(async move {
        admission.slice(work, bytes).await;
        granted.borrow_mut().push(work);
    });
    harness.world.run();
}

#[test]
fn slices_go_out_at_the_pace_of_the_budget_most_urgent_first() {
    let harness = Harness::at_home();
    let granted = Granted::default();
    for work in [Work::Scrub, Work::Reclaim, Work::Exchange, Work::Handoff] {
        request_slice(&harness, &granted, work, BACKGROUND_BYTES_START);
    }
    harness.pass_ms(1);
    assert_eq!(*granted.borrow(), [Work::Handoff], "one second's budget is spent at once");
    harness.pass_ms(1100);
    assert_eq!(*granted.borrow(), [Work::Handoff, Work::Exchange]);
    harness.pass_ms(2200);
    assert_eq!(*granted.borrow(), [Work::Handoff, Work::Exchange, Work::Reclaim, Work::Scrub]);
}

#[test]
fn the_urgent_never_stops_the_rest() {
    let harness = Harness::at_home();
    let granted = Granted::default();
    request_slice(&harness, &granted, Work::Scrub, 1);
    for _ in 0..20 {
        request_slice(&harness, &granted, Work::Handoff, BACKGROUND_BYTES_START / 100);
    }
    harness.pass_ms(500);
    let scrub_at = granted.borrow().iter().position(|&work| work == Work::Scrub);
    assert!(scrub_at.is_some_and(|at| at < 10), "{scrub_at:?}");
}

#[test]
fn a_slow_disk_takes_the_budget_down_and_a_quick_one_brings_it_back() {
    let harness = Harness::at_home();
    let granted = Granted::default();
    let budget = || harness.node.status().admission.budget_bytes_per_s;
    let write_that_takes_ms = |n: u64, ms: u64| {
        harness.world.disk.hold_commits(true);
        let mut put = put("k", "v", u128::from(n));
        put.w = Some(gramme_core::bucket::Level::One);
        let put = harness.request(write(put));
        harness.pass_ms(ms);
        harness.world.disk.hold_commits(false);
        harness.world.run();
        put.done();
    };
    for n in 0..60 {
        request_slice(&harness, &granted, Work::Exchange, BACKGROUND_BYTES_START / 2);
        write_that_takes_ms(n, 200);
        harness.pass_ms(500);
    }
    let reduced = budget();
    assert!(reduced < BACKGROUND_BYTES_START / 4, "{reduced} bytes per second");
    harness.pass_ms(200_000);
    assert_eq!(budget(), BACKGROUND_BYTES_START, "it grows no further while it is not in use");
    for _ in 0..20 {
        request_slice(&harness, &granted, Work::Exchange, BACKGROUND_BYTES_START);
        harness.pass_ms(1_000);
    }
    assert!(budget() > BACKGROUND_BYTES_START, "{} bytes per second", budget());
}

#[test]
fn one_who_goes_away_while_waiting_costs_nothing() {
    let harness = Harness::at_home();
    let granted = Granted::default();
    {
        let admission = harness.node.admission().clone();
        let mut gone = Box::pin(async move { admission.slice(Work::Handoff, u64::MAX / 4).await });
        let waker = std::task::Waker::noop();
        assert!(gone.as_mut().poll(&mut std::task::Context::from_waker(waker)).is_pending());
    }
    request_slice(&harness, &granted, Work::Scrub, 1);
    harness.pass_ms(5);
    assert_eq!(*granted.borrow(), [Work::Scrub]);
}
