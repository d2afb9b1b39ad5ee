//! Tests what a home does when a neighbour forwards the overwritten writes of another region's push.

use crate::world::*;
use gramme_core::codec::encode_record;
use gramme_core::{Clock, Context, Dot, Incarnation, Record, RegionId};
use gramme_wire::{Overwritten, PeerRequest, RegionCall, RegionRequest};

/// Tells the home that `record` has overwritten the write `dot`.
fn announce_overwritten(harness: &Harness, record: &Record, dot: Dot) {
    let writes = Clock::from_intervals([dot.into()]);
    let overwritten = Overwritten { key: key("cart"), clock: record.clock.clone(), writes };
    let request = RegionRequest::Overwritten(vec![overwritten]);
    let call = RegionCall { from: RegionId(1), to: RegionId(1), reply_to: String::new(), request };
    harness.receive(harness.list[1], 1, 500_000, PeerRequest::Region(Box::new(call)));
}

#[test]
fn an_overwritten_write_counts_as_seen_only_once_the_home_has_the_record_that_replaced_it() {
    let harness = Harness::at_home();
    let (pen, pen_dot) = (foreign(9, 1, "pen"), Dot::new(Incarnation(9), 1));
    let book = pen.put(&Context::from_record(&pen, None), foreign(9, 2, "book").siblings()[0].clone());

    announce_overwritten(&harness, &book, pen_dot);
    assert!(!harness.seen().1.has(pen_dot));

    harness.receive(harness.list[1], 2, 500_000, merge("cart", encode_record(&book)));
    assert!(!harness.seen().1.has(pen_dot));
    announce_overwritten(&harness, &book, pen_dot);
    assert!(harness.seen().1.has(pen_dot));
}
