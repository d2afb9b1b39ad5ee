//! Tests of retried writes (`docs/protocol.md#retries`): only one sibling remains, a late duplicate of an overwritten write never comes
//! back, and the order of joins and collapses does not matter.

mod collapse;
mod forgotten;
mod histories;
mod orders;

use crate::common::{Replica, dot, joined, sibling, values};
use gramme_core::{Context, NodeId, Record, Seen};

#[test]
fn of_the_twins_of_a_retry_the_greatest_dot_stays_and_the_clock_keeps_both() {
    let (mut a, mut b) = (Replica::new(1), Replica::new(2));
    a.put_as(&Context::blind(), 7, "v");
    b.put_as(&Context::blind(), 7, "v");
    let mut both = a.record.join(&b.record);
    assert_eq!(both.siblings().len(), 2, "join alone does not collapse");
    both.collapse_retries();
    assert_eq!(both.siblings().len(), 1);
    assert_eq!(both.siblings()[0].dot, dot(2, 1));
    assert!(both.clock.covers(dot(1, 1)) && both.clock.covers(dot(2, 1)));
}

#[test]
fn one_request_id_for_two_contents_is_two_writes() {
    let mut a = Replica::new(1);
    a.put_as(&Context::blind(), 7, "v");
    a.put_as(&Context::blind(), 7, "w");
    a.record.collapse_retries();
    assert_eq!(a.values(), ["v", "w"]);
}

#[test]
fn a_late_retry_of_an_overwritten_write_is_dropped() {
    let (mut a, mut b) = (Replica::new(1), Replica::new(2));
    a.put_as(&Context::blind(), 7, "old");
    let seen = a.read();
    a.put_as(&seen, 8, "new");
    b.put_as(&Context::blind(), 7, "old");
    let mut both = a.record.join(&b.record);
    both.collapse_retries();
    assert_eq!(values(&both), ["new"]);
}

#[test]
fn a_reader_overwrites_at_a_coordinator_that_never_had_what_it_read() {
    // The context itself carries the write's request id, so its late duplicate is recognised even there.
    let (mut a, mut b, mut c) = (Replica::new(1), Replica::new(2), Replica::new(3));
    a.put_as(&Context::blind(), 7, "old");
    let seen = a.read();
    b.put_as(&seen, 8, "new");
    c.put_as(&Context::blind(), 7, "old");
    let mut both = b.record.join(&c.record);
    both.collapse_retries();
    assert_eq!(values(&both), ["new"]);
}

#[test]
fn a_home_that_overwrote_what_it_never_had_still_has_to_be_told_of_it() {
    // The first attempt is at a, and stays; the second, at b, is overwritten by b's next write. A reader of that overwrites it at a, whose
    // record then covers b's events but does not know what they overwrote.
    let (mut a, mut b) = (Replica::new(1), Replica::new(2));
    a.put_as(&Context::blind(), 7, "first");
    let second_attempt = b.put_as(&Context::blind(), 7, "first");
    let overwritten = b.put_as(&second_attempt, 8, "second");
    a.put_as(&overwritten, 9, "third");
    assert_eq!(a.values(), ["first", "third"], "the context names the second write alone");
    let mut at_b = b.record.join(&a.record);
    at_b.collapse_retries();
    assert_eq!(values(&at_b), ["third"]);

    let mut seen_at_a = Seen::new();
    for sibling in a.record.siblings() {
        seen_at_a.add(sibling.dot);
    }
    assert!(at_b.siblings().iter().all(|s| seen_at_a.has(s.dot)), "no sibling of it is new to a");
    assert!(at_b.is_new_to(&seen_at_a), "but b's last event is");
    let mut at_a = a.record.join(&at_b);
    at_a.collapse_retries();
    assert_eq!(values(&at_a), ["third"]);

    seen_at_a.add(dot(2, 2));
    assert!(!at_a.is_new_to(&seen_at_a), "what the last event knew is all there was to know");
}

#[test]
fn a_writer_overwrites_its_own_write_while_a_twin_of_that_is_still_travelling() {
    // Attempt one reached a and its response was lost; attempt two was acknowledged by b, whose context the client uses at c. Neither
    // attempt may come back next to the new value.
    let (mut a, mut b, mut c) = (Replica::new(1), Replica::new(2), Replica::new(3));
    a.put_as(&Context::blind(), 7, "first");
    let acknowledged = b.put_as(&Context::blind(), 7, "first");
    c.put_as(&acknowledged, 8, "second");
    for order in [[&a, &b, &c], [&c, &b, &a], [&b, &c, &a]] {
        let mut all = joined(order.map(|r| &r.record));
        all.collapse_retries();
        assert_eq!(values(&all), ["second"]);
    }
}

#[test]
fn two_writes_that_overwrote_each_other_do_not_both_vanish() {
    // Both are tried at a and at b, which cannot reach each other; each coordinator lets the later arrival overwrite what it finds. So each
    // write has overwritten the other.
    let (mut a, mut b) = (Replica::new(1), Replica::new(2));
    a.put_without_read(7, "first");
    a.put_without_read(8, "second");
    b.put_without_read(8, "second");
    b.put_without_read(7, "first");
    for order in [[&a, &b], [&b, &a]] {
        let mut both = joined(order.map(|r| &r.record));
        assert!(!both.collapse_retries());
        assert_eq!(values(&both), ["first", "second"], "as if neither had seen the other");
    }
}

#[test]
fn two_writes_that_overwrote_each_other_do_not_both_vanish_beside_a_third() {
    // The second write's client had read the write in between; a late retry of the first overwrote what it found.
    let (mut a, mut b) = (Replica::new(1), Replica::new(2));
    b.put_without_read(7, "first");
    b.put_as(&b.read(), 5, "between");
    let shown = b.read();
    a.put_as(&shown, 8, "second");
    a.put_without_read(7, "first");
    b.put_as(&shown, 8, "second");
    b.put_as(&Context::blind(), 9, "third");
    let mut late = Record::new();
    for state in [&a.record, &b.record] {
        late = late.join(state);
        late.collapse_retries();
    }
    assert_eq!(values(&late), ["second", "third"]);
    for order in [[&a, &b], [&b, &a]] {
        let mut both = joined(order.map(|r| &r.record));
        assert!(both.collapse_retries());
        assert_eq!(
            values(&both),
            ["second", "third"],
            "the first had been overwritten by someone who saw it"
        );
        assert!(!both.collapse_retries(), "what stays does not go at the next look");
    }
}

#[test]
fn a_late_twin_that_overwrote_what_it_found_stays_as_its_only_trace() {
    // The third write's own retry was acknowledged from its remembered request id, so its coordinator had the only copy.
    let (mut a, mut b) = (Replica::new(1), Replica::new(2));
    b.put_without_read(7, "first");
    b.put_as(&b.read(), 8, "second");
    a.put_as(&b.read(), 9, "third");
    a.put_without_read(7, "first");
    b.put_as(&Context::blind(), 10, "fourth");
    let mut both = a.record.join(&b.record);
    both.collapse_retries();
    assert_eq!(values(&both), ["first", "fourth"]);
    // Once a client that read everything has overwritten it, no duplicate remains.
    let mut c = Replica::new(3);
    c.record = both.clone();
    c.put_as(&Context::from_record(&both, None), 11, "last");
    let mut again = c.record.join(&a.record);
    again.collapse_retries();
    assert_eq!(values(&again), ["last"]);
}

#[test]
fn a_late_retry_beside_the_write_that_had_found_and_overwritten_it_is_dropped() {
    let (mut a, mut b) = (Replica::new(1), Replica::new(2));
    a.put_without_read(7, "old");
    a.put_without_read(8, "new");
    b.put_without_read(7, "old");
    let mut both = a.record.join(&b.record);
    assert!(both.collapse_retries());
    assert_eq!(values(&both), ["new"]);
}

#[test]
fn a_write_that_repeats_its_own_request_id_is_not_its_own_overwriter() {
    let mut a = Replica::new(1);
    a.put_as(&Context::blind(), 7, "v");
    let seen = a.read();
    a.put_as(&seen, 7, "v");
    a.record.collapse_retries();
    assert_eq!(a.values(), ["v"]);
}

#[test]
fn a_context_after_a_put_names_the_put() {
    let written = sibling(dot(1, 1), 7, "v");
    let after = Context::blind().after_put(&written, NodeId(3));
    assert_eq!(after.requests, [written.spent()]);
    assert_eq!(after.preferred, Some(NodeId(3)));
    assert!(after.clock.covers(dot(1, 1)));
}
