//! Tests that another thread does the work of a large write, and that the shard serves other keys meanwhile.

use super::{edit, hash, relay_all};
use crate::refusals::command;
use crate::world::*;
use gramme_core::collection;
use gramme_core::limits::BULK_FROM;
use gramme_node::request::{Get, Request, Response};
use gramme_node::rows::KIND_ELEMENT;
use gramme_storage::memory::MemoryEngine;
use gramme_wire::resp::Reply;
use gramme_wire::transact::Run;
use gramme_wire::{Body, PeerRequest};

fn run(harness: &Harness, text: &str) -> Pending {
    let run = Run::pipeline(vec![command(text)]);
    let pending = harness.request(Request::Run(Box::new(run)));
    harness.pass_ms(5);
    pending
}

fn replies(pending: &Pending) -> Vec<Reply> {
    let Response::Ran(ran) = pending.response() else { panic!("the run has failed") };
    ran.replies
}

fn finish_pooled_work(harness: &Harness) {
    harness.world.pool.take().into_iter().flatten().for_each(|work| work());
    harness.world.run();
    harness.pass_ms(5);
}

fn element_rows(harness: &Harness) -> usize {
    harness.world.disk.rows(&[0, 0, KIND_ELEMENT]).len()
}

/// Regression test: storing or deleting 100,000 elements stalled the shard for half a second.
#[test]
fn a_primary_serves_other_keys_while_it_stores_or_deletes_a_large_collection() {
    let harness = Harness::only_member(MemoryEngine::new());
    harness.pass_ms(1_000);
    let members: String = (0..BULK_FROM).map(|number| format!(" {number}")).collect();
    for (text, reply, rows) in
        [(format!("SADD large{members}"), BULK_FROM, BULK_FROM), ("DEL large".to_owned(), 1, 0)]
    {
        harness.world.pool.replace(Some(Vec::new()));
        let large = run(&harness, &text);
        assert_eq!(replies(&run(&harness, "SET small v")), [Reply::Ok]);
        assert!(large.is_pending());
        finish_pooled_work(&harness);
        assert_eq!((replies(&large), element_rows(&harness)), (vec![Reply::Integer(reply as i64)], rows));
    }
}

#[test]
fn another_home_fetches_a_large_write_and_stores_it_with_the_help_of_another_thread() {
    let (first, second) = (Harness::at_home(), Harness::at_second_home());
    second.world.pool.replace(Some(Vec::new()));
    let _put = first.request(edit(0..BULK_FROM as u32, Some("value"), 1));
    let is_small = |body: &Body| !matches!(body, Body::Request(PeerRequest::Merge { record, .. }) if record.len() > 1_000);
    assert!(relay_all(&[&first, &second]).iter().all(is_small));
    assert_eq!(element_rows(&second), 0);
    finish_pooled_work(&second);
    relay_all(&[&first, &second]);
    assert_eq!(element_rows(&second), BULK_FROM);

    let second = second.restarted();
    let get =
        second.request(Request::Get(Get { r: Some(gramme_core::bucket::Level::One), ..Get::new(hash()) }));
    assert_eq!(collection::visible(&get.got().record, 0).map(|fields| fields.len()), Some(BULK_FROM));
}
