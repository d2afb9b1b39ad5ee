//! Tests of the frontier's rules: which records are reclaimed, which clocks are stripped, which states arrive too late, and what readers
//! see when the homes' frontiers differ (`docs/protocol/deletes.md`).

use crate::common::{Replica, clock_of, dot, sibling, tombstone, values};
use gramme_core::merkle;
use gramme_core::reclaim::{
    Admission, Reply, Settling, admit, canonical, fill, furthest, has_lost_data, is_behind, purge,
    reclaimable, session_holds, stable, strip_clock,
};
use gramme_core::{Context, Frontier, Incarnation, Key, Record};

fn frontier(bases: &[(u64, u64)]) -> Frontier {
    Frontier::from_bases(bases.iter().map(|&(incarnation, n)| (Incarnation(incarnation), n)))
}

/// A value at 1.1 that a delete at 1.2 has overwritten.
fn deleted() -> Record {
    let mut home = Replica::new(1);
    home.put(&Context::blind(), "cart");
    home.delete(&home.read());
    home.record
}

fn value_at(incarnation: u64, n: u64) -> Record {
    Record::new().put(&Context::blind(), sibling(dot(incarnation, n), u128::from(n), "v"))
}

/// The record with the shortest clock that this frontier allows, if that is shorter than the record's.
fn strip(record: &Record, frontier: &Frontier) -> Option<Record> {
    Some(strip_clock(record.clone(), record, frontier, 0)).filter(|bare| bare != record)
}

fn reply<'a>(record: &'a Record, frontier: &'a Frontier) -> Reply<'a> {
    Reply { record, frontier }
}

#[test]
fn a_frontier_is_what_every_home_has_reported() {
    let (a, b) = (frontier(&[(1, 5), (2, 1)]), frontier(&[(1, 3)]));
    assert_eq!(stable([Some(&a), Some(&b)]), b);
    assert_eq!(stable([Some(&a), None, Some(&b)]), Frontier::none(), "one that is silent holds all back");
    assert_eq!(stable([]), Frontier::none());
}

#[test]
fn a_tombstone_goes_once_its_whole_past_is_everywhere() {
    let record = deleted();
    assert!(reclaimable(&record, &frontier(&[(1, 2)]), 0));
    assert!(!reclaimable(&record, &frontier(&[(1, 1)]), 0));
    assert!(!reclaimable(&record, &Frontier::none(), 0));
    assert!(!reclaimable(&Record::new(), &frontier(&[(1, 2)]), 0), "there is nothing to delete");
    assert!(!reclaimable(&value_at(1, 1), &frontier(&[(1, 2)]), 0), "a value stays");
}

#[test]
fn a_tombstone_stays_while_its_clock_covers_what_somebody_has_not_seen() {
    // The delete at 2.1 covers 1.9, which one home has never seen: if the tombstone were reclaimed, 1.9 would be new there.
    let covered = value_at(1, 9);
    let record = covered.put(&Context::from_record(&covered, None), tombstone(dot(2, 1), 7));
    assert!(!reclaimable(&record, &frontier(&[(2, 1)]), 0));
    assert!(reclaimable(&record, &frontier(&[(1, 9), (2, 1)]), 0));
}

#[test]
fn a_tombstone_beside_a_value_stays_with_it() {
    let record = deleted().join(&value_at(2, 1));
    assert!(!reclaimable(&record, &frontier(&[(1, 2), (2, 1)]), 0));
    let stripped = strip(&record, &frontier(&[(1, 2), (2, 1)])).expect("its past is everywhere");
    assert_eq!(stripped.siblings(), record.siblings());
}

/// One home reclaimed the tombstone before the concurrent value arrived, while the other had both by then. No home drops just the
/// tombstone: in an `lww` bucket it decides what is read.
#[test]
fn a_tombstone_that_only_some_homes_have_beside_a_value_is_a_difference_that_audits_and_reads_end() {
    let (tombstone, value) = (deleted(), value_at(2, 1));
    assert!(reclaimable(&tombstone, &frontier(&[(1, 2)]), 0));
    let r = frontier(&[(1, 2), (2, 1)]);
    let (alone, both) = (value.clone(), strip(&tombstone.join(&value), &r).expect("its past is everywhere"));
    let key = Key::new("b", b"k").expect("a sound key");
    let item = |record: &Record| merkle::item(&key, record);
    assert_ne!(item(&alone), item(&both), "trees show it");

    let replies = [reply(&alone, &r), reply(&both, &r)];
    let filled = fill(&replies, 0);
    assert_eq!(filled.record.siblings(), both.siblings());
    assert_eq!(filled.conflicts, [], "nobody has lost anything");
    assert!(is_behind(replies[0], &filled.record) && !is_behind(replies[1], &filled.record));
    let Admission::Join(given) = admit(&alone, &both, &r, &r, 0) else { panic!("it comes from one as far") };
    let after = alone.join(&given);
    assert_eq!(item(&after), item(&both));
    assert!(
        strip(&after, &r).is_none() && !reclaimable(&after, &r, 0),
        "and it stays for as long as the value does"
    );
    // A home whose frontier is behind cannot bring back what this one has reclaimed.
    let Admission::Join(given) = admit(&alone, &both, &r, &frontier(&[(1, 2)]), 0) else {
        panic!("the value is there")
    };
    assert_eq!(alone.join(&given).siblings(), alone.siblings());
    let filled = fill(&[reply(&alone, &r), reply(&both, &frontier(&[(1, 2)]))], 0);
    assert_eq!(filled.record.siblings(), alone.siblings());
}

#[test]
fn a_clock_grows_lean_only_once_its_whole_past_is_everywhere() {
    // Four incarnations wrote the key, one after the other.
    let write = |before: &Record, n: u64| {
        before.put(&Context::from_record(before, None), sibling(dot(n, 1), u128::from(n), "v"))
    };
    let before = (1..=3).fold(Record::new(), |record, n| write(&record, n));
    let after = write(&before, 4);
    let seen = frontier(&[(1, 1), (2, 1), (3, 1)]);
    let shorter = strip_clock(after.clone(), &before, &seen, 2);
    assert_eq!(shorter.siblings(), after.siblings());
    assert!(!shorter.clock.covers(dot(1, 1)) && !shorter.clock.covers(dot(2, 1)));
    assert!(shorter.clock.covers(dot(3, 1)), "another home still shows the value that 4.1 has replaced");
    assert_eq!(strip_clock(after.clone(), &before, &seen, 4), after, "it is short enough");
    let behind = frontier(&[(1, 1), (2, 1)]);
    assert_eq!(
        strip_clock(after.clone(), &before, &behind, 2),
        after,
        "a home may still show what 3.1 has replaced"
    );
}

#[test]
fn a_home_that_has_reclaimed_a_tombstone_keeps_it_in_the_clock_of_the_next_write() {
    let deleted = Record::new().put(&Context::blind(), tombstone(dot(1, 1), 1));
    let after = Record::new().put(&Context::from_record(&deleted, None), sibling(dot(2, 1), 2, "v"));
    let stored = strip_clock(after.clone(), &Record::new(), &frontier(&[(1, 1)]), 0);
    assert_eq!(deleted.join(&stored).siblings(), after.siblings(), "another home still has the tombstone");
}

#[test]
fn an_expired_value_goes_like_a_tombstone_but_only_by_a_sure_time() {
    let mut value = sibling(dot(1, 1), 1, "v");
    value.ttl_ms = 10;
    let expires = value.expires_ms().expect("it has a lifetime");
    let (record, r) = (Record::new().put(&Context::blind(), value), frontier(&[(1, 1)]));
    assert!(reclaimable(&record, &r, expires) && !reclaimable(&record, &r, expires - 1));
    assert!(!reclaimable(&record, &r, 0), "a node that is not sure of the time removes nothing for it");
    assert!(!reclaimable(&record, &Frontier::none(), expires));
    let beside = record.join(&value_at(2, 1));
    assert!(!reclaimable(&beside, &frontier(&[(1, 1), (2, 1)]), expires), "a value beside it lives");
    // One home has reclaimed it, and the other has not yet.
    let (gone, replies) =
        (Record::new(), |past| fill(&[reply(&Record::new(), &r), reply(&record, &r)], past));
    assert_eq!(replies(expires), Default::default(), "nothing is lost, and nobody is repaired");
    assert_eq!(replies(0).conflicts, [dot(1, 1)]);
    assert_eq!(admit(&gone, &record, &r, &r, expires), Admission::Stale);
}

#[test]
fn a_frontier_settles_once_everyone_has_what_anyone_had() {
    let (a, b) = (frontier(&[(1, 5)]), frontier(&[(1, 5), (2, 3)]));
    let reports = |frontiers: [&Frontier; 2]| (stable(frontiers.map(Some)), furthest(frontiers.map(Some)));
    let mut settling = Settling::default();
    let (all, any) = reports([&a, &b]);
    assert_eq!(settling.settle(all.clone(), any.clone()), None);
    assert_eq!(settling.settle(all, any), None, "the first home still lacks 2.3");
    let (all, any) = reports([&b, &b]);
    assert_eq!(settling.settle(all, any), Some(a), "what all had seen before");
}

/// The receiver is at R = {1: 5, 2: 3} and lacks what arrives.
#[test]
fn stamp_rule() {
    let here = frontier(&[(1, 5), (2, 3)]);
    let rows: [(&str, u64, u64, Frontier, bool); 10] = [
        ("below, from a fallback", 1, 4, Frontier::none(), true),
        ("at the frontier, from a fallback", 1, 5, Frontier::none(), true),
        ("above, from a fallback", 1, 6, Frontier::none(), false),
        ("of a life the frontier does not know", 3, 1, Frontier::none(), false),
        ("below, from one as far", 1, 4, here.clone(), false),
        ("below, from one further", 1, 4, frontier(&[(1, 9), (2, 3), (3, 1)]), false),
        ("below, from one behind in the dot's own life", 1, 4, frontier(&[(1, 3), (2, 3)]), true),
        ("below, from one behind in another life only", 1, 4, frontier(&[(1, 5), (2, 2)]), true),
        ("below, from one without an entry of another life", 1, 4, frontier(&[(1, 5)]), true),
        ("above, from one behind", 2, 4, frontier(&[(1, 1)]), false),
    ];
    for (case, incarnation, n, stamp, is_stale) in rows {
        let incoming = value_at(incarnation, n);
        let arrival = admit(&Record::new(), &incoming, &here, &stamp, 0);
        assert_eq!(arrival == Admission::Stale, is_stale, "{case}");
        if let Admission::Join(record) = arrival {
            assert_eq!(*record, incoming, "{case}: all of it is joined");
        }
        assert_ne!(
            admit(&Record::new(), &incoming, &Frontier::none(), &stamp, 0),
            Admission::Stale,
            "{case}"
        );
        assert_ne!(admit(&incoming, &incoming, &here, &stamp, 0), Admission::Stale, "{case}: it is there");
    }
}

#[test]
fn a_stale_sibling_takes_its_dot_along_and_its_fresh_brother_stays() {
    // The state of a hint holder: a zombie at 1.4 beside a fresh write at 3.1.
    let incoming = value_at(1, 4).join(&value_at(3, 1));
    let Admission::Join(rest) = admit(&Record::new(), &incoming, &frontier(&[(1, 5)]), &Frontier::none(), 0)
    else {
        panic!("a fresh write must be taken");
    };
    assert_eq!(rest.siblings().len(), 1);
    assert!(!rest.clock.covers(dot(1, 4)), "or the receiver would claim to have overwritten it");
    assert!(rest.clock.covers(dot(3, 1)));
}

#[test]
fn what_the_local_clock_covers_is_overwritten_here_and_not_stale() {
    let mut home = Replica::new(1);
    home.put(&Context::blind(), "old");
    let old = home.record.clone();
    home.put(&home.read(), "new");
    let arrival = admit(&home.record, &old, &frontier(&[(1, 1)]), &Frontier::none(), 0);
    assert!(matches!(arrival, Admission::Join(_)), "the join drops it by the clock");
}

#[test]
fn a_tombstone_that_would_go_at_once_is_not_taken_from_anyone() {
    let here = frontier(&[(1, 2)]);
    assert_eq!(admit(&Record::new(), &deleted(), &here, &here, 0), Admission::Stale);
    let zombie = value_at(1, 1);
    assert_ne!(
        admit(&zombie, &deleted(), &here, &here, 0),
        Admission::Stale,
        "it still removes what it covers"
    );
}

#[test]
fn a_late_tombstone_is_taken_where_it_bears_that_something_here_was_overwritten() {
    // The delete 1.2 is everywhere, and reclaimed here. Then a duplicate of the write that it overwrote came from a hint store. Another
    // home, which still had the delete, collapsed the duplicate and recorded that as its event 5.1.
    let duplicate = value_at(9, 1);
    let collapsed =
        deleted().join(&Record::from_parts(duplicate.clock.clone(), vec![], vec![]).expect("a clock"));
    let collapsed = collapsed.with_event(dot(5, 1));
    let here = frontier(&[(1, 2)]);
    let Admission::Join(taken) = admit(&duplicate, &collapsed, &here, &Frontier::none(), 0) else {
        panic!("it is news")
    };
    let joined = duplicate.join(&taken);
    assert_eq!(joined.siblings(), deleted().siblings(), "the twin is gone");
    assert!(!reclaimable(&joined, &here, 0) && reclaimable(&joined, &frontier(&[(1, 2), (5, 1), (9, 1)]), 0));
    let value = value_at(1, 2).join(&collapsed.without(&[dot(1, 2)]));
    assert_eq!(
        admit(&duplicate, &value, &here, &Frontier::none(), 0),
        Admission::Stale,
        "no value comes back"
    );

    let behind = Frontier::none();
    let filled = fill(&[reply(&duplicate, &here), reply(&collapsed, &behind)], 0).record;
    assert!(values(&filled).is_empty(), "and no reader is shown the twin");
    assert!(is_behind(reply(&duplicate, &here), &filled), "a node that shows it is told");
}

/// Walk 36749: the duplicate reached a home after it had ignored the other home's state. It kept the duplicate, and the other home did not.
#[test]
fn a_late_tombstone_is_taken_if_it_covers_a_write_that_may_still_arrive() {
    let (duplicate, here) = (value_at(9, 1), frontier(&[(1, 2)]));
    let collapsed =
        deleted().join(&Record::from_parts(duplicate.clock.clone(), vec![], vec![]).expect("a clock"));
    let Admission::Join(taken) = admit(&Record::new(), &collapsed, &here, &Frontier::none(), 0) else {
        panic!("it is news")
    };
    assert!(values(&taken.join(&duplicate)).is_empty());
    let everywhere = frontier(&[(1, 2), (9, 1)]);
    assert!(reclaimable(&taken, &everywhere, 0));
    assert_eq!(admit(&Record::new(), &collapsed, &everywhere, &Frontier::none(), 0), Admission::Stale);
}

#[test]
fn a_late_tombstone_does_not_come_back_for_what_is_left_out_itself() {
    // Two hint stores with old states, of which one overwrote what the other still shows; all of it is gone at home.
    let older = value_at(2, 1);
    let past = Record::from_parts(older.clock.clone(), vec![], vec![]).expect("a clock");
    let late = deleted().join(&past).join(&value_at(3, 1));
    let (home, r) = (value_at(4, 1), frontier(&[(1, 2), (2, 1), (3, 1)]));
    let none = Frontier::none();
    let filled = fill(&[reply(&home, &r), reply(&late, &none), reply(&older, &none)], 0).record;
    assert_eq!(filled.siblings(), home.siblings());
}

#[test]
fn what_was_reclaimed_is_no_amnesia() {
    let shown = deleted();
    assert!(has_lost_data(&Record::new(), &shown, Incarnation(1), &frontier(&[(1, 1)])));
    assert!(!has_lost_data(&Record::new(), &shown, Incarnation(1), &frontier(&[(1, 2)])));
    assert!(!has_lost_data(&Record::new(), &shown, Incarnation(2), &Frontier::none()));
}

#[test]
fn a_read_does_not_show_what_one_home_has_reclaimed_and_a_hint_holder_still_has() {
    let (zombie, nothing) = (value_at(1, 1), Record::new());
    let (home, none) = (frontier(&[(1, 2)]), Frontier::none());
    let filled = fill(&[reply(&zombie, &none), reply(&nothing, &home)], 0);
    assert!(filled.record.is_empty() && filled.conflicts.is_empty());
    // A fresh write beside it is shown, and the context does not claim the zombie.
    let both = zombie.join(&value_at(3, 1));
    let filled = fill(&[reply(&nothing, &home), reply(&both, &none)], 0);
    assert_eq!(filled.record.siblings().len(), 1);
    assert!(!filled.record.clock.covers(dot(1, 1)));
    // Without a home whose frontier covers it, the value is returned.
    assert_eq!(values(&fill(&[reply(&zombie, &none)], 0).record), ["v"]);
}

#[test]
fn homes_that_have_reclaimed_and_not_yet_reclaimed_agree_and_need_no_repair() {
    let (tombstone, nothing, r) = (deleted(), Record::new(), frontier(&[(1, 2)]));
    let (behind, none) = (frontier(&[(1, 1)]), Frontier::none());
    for theirs in [&r, &behind, &none] {
        let replies = [reply(&nothing, &r), reply(&tombstone, theirs)];
        let filled = fill(&replies, 0);
        assert!(filled.record.is_empty(), "{theirs:?}");
        assert!(!replies.iter().any(|reply| is_behind(*reply, &filled.record)), "{theirs:?}");
    }
}

#[test]
fn homes_that_stripped_at_different_moments_need_no_repair() {
    let mut home = Replica::new(1);
    home.put(&Context::blind(), "old");
    home.put(&home.read(), "new");
    let r = frontier(&[(1, 2)]);
    let stripped = strip(&home.record, &r).expect("its past is everywhere");
    let none = Frontier::none();
    let replies = [reply(&stripped, &r), reply(&home.record, &none)];
    let filled = fill(&replies, 0);
    assert_eq!(values(&filled.record), ["new"]);
    assert!(!replies.iter().any(|reply| is_behind(*reply, &filled.record)));
    assert_eq!(canonical(&stripped, &r, 0), canonical(&home.record, &r, 0));
    // A difference in clocks alone needs no repair: readers see the same.
    let longer_clock =
        home.record.join(&Record::from_parts(clock_of(dot(3, 1)), vec![], vec![]).expect("sound parts"));
    assert!(!is_behind(reply(&home.record, &none), &longer_clock));
    // One that misses a write is behind, whatever its frontier.
    let newer =
        filled.record.put(&Context::from_record(&filled.record, None), sibling(dot(2, 1), 9, "newest"));
    assert!(is_behind(replies[0], &newer));
}

#[test]
fn homes_equally_far_that_disagree_keep_the_value_and_say_so() {
    let (kept, lost, r) = (value_at(1, 1), Record::new(), frontier(&[(1, 1)]));
    let replies = [reply(&lost, &r), reply(&kept, &r), reply(&lost, &r)];
    let filled = fill(&replies, 0);
    assert_eq!(values(&filled.record), ["v"], "a vote would lose an acknowledged write");
    assert_eq!(filled.conflicts, [dot(1, 1)]);
    assert!(is_behind(replies[0], &filled.record));
    // The repair carries its receiver's frontier, so it is admitted.
    assert_ne!(admit(&lost, &filled.record, &r, &r, 0), Admission::Stale);
}

#[test]
fn a_session_holds_below_the_frontier_of_a_home_that_answered() {
    let (nothing, r) = (Record::new(), frontier(&[(1, 5)]));
    let min = deleted().clock;
    assert!(session_holds(&min, [reply(&nothing, &r)]));
    assert!(!session_holds(&min, [reply(&nothing, &frontier(&[(1, 1)]))]));
    assert!(session_holds(&min, [reply(&deleted(), &Frontier::none())]));
    let mut further = min;
    further.add_dot(dot(2, 1));
    assert!(!session_holds(&further, [reply(&nothing, &r)]));
}

#[test]
fn a_refilled_replica_gives_up_what_its_source_has_reclaimed_and_nothing_else() {
    let (mine, at_source) = (value_at(1, 1).join(&value_at(2, 1)), Record::new());
    let source = frontier(&[(1, 1)]);
    let left = purge(&mine, &at_source, &source, &Frontier::none()).expect("1.1 is dead");
    assert_eq!(left.siblings().len(), 1);
    assert!(left.clock.covers(dot(1, 1)), "it is dead everywhere, so it may be covered");
    assert_eq!(purge(&mine, &at_source, &source, &source), None, "what was mine to know is mine to judge");
    assert_eq!(purge(&value_at(1, 1), &at_source, &source, &Frontier::none()), Some(Record::new()));
    assert_eq!(purge(&mine, &mine, &source, &Frontier::none()), None);
    let further = frontier(&[(1, 1), (3, 4)]);
    assert_eq!(
        purge(&value_at(1, 1), &at_source, &further, &source),
        Some(Record::new()),
        "a source before it had not come so far, and may have shown what was overwritten since"
    );
}

#[test]
fn a_refilled_replica_keeps_the_tombstone_that_carries_what_only_it_knows() {
    let source = frontier(&[(1, 2)]);
    let known = deleted();
    assert_eq!(purge(&known, &Record::new(), &source, &Frontier::none()), Some(Record::new()));
    // The replica has removed a retry's duplicate, 2.7, and recorded the removal as 3.1.
    let removal = known.with_event(dot(2, 7)).with_event(dot(3, 1));
    assert_eq!(purge(&removal, &Record::new(), &source, &Frontier::none()), None);
}

#[test]
fn a_record_whose_siblings_were_all_overwritten_goes_like_a_tombstone() {
    let nothing_left = Record::from_parts(deleted().clock, vec![], vec![]).expect("a clock");
    assert!(reclaimable(&nothing_left, &frontier(&[(1, 2)]), 0));
    assert!(!reclaimable(&nothing_left, &frontier(&[(1, 1)]), 0));
    assert!(!reclaimable(&Record::new(), &frontier(&[(1, 2)]), 0), "there is nothing to remove");
}

/// Walk 549: a disk has silently lost the row of 1.2, so 1.1, which it had overwritten, is all that is left.
#[test]
fn a_late_value_overwrites_nothing_here_through_the_values_beside_it() {
    let mut home = Replica::new(1);
    home.put(&Context::blind(), "old");
    let left = home.record.clone();
    home.put(&home.read(), "new");
    let beside = value_at(3, 1);
    let (local, late) = (left.join(&beside), home.record.join(&beside));
    let all = frontier(&[(1, 2), (3, 1)]);
    let Admission::Join(admitted) = admit(&local, &late, &all, &Frontier::none(), 0) else {
        panic!("it has 3.1")
    };
    assert_eq!(local.join(&admitted).siblings(), local.siblings());

    // With another new value it is the same, and the new one comes in.
    let late = late.join(&value_at(4, 1));
    let Admission::Join(admitted) = admit(&local, &late, &all, &Frontier::none(), 0) else {
        panic!("4.1 is new")
    };
    assert_eq!(values(&local.join(&admitted)), ["old", "v", "v"]);
}

#[test]
fn the_clock_of_late_values_overwrites_nothing_here() {
    let first = value_at(3, 1);
    let second = first.put(&Context::from_record(&first, None), sibling(dot(1, 1), 2, "v"));
    let here = frontier(&[(1, 2), (3, 1)]);
    assert_eq!(admit(&first, &second, &here, &Frontier::none(), 0), Admission::Stale);
}

/// Two worlds get the same writes and the same messages. In one of them every replica strips clocks whenever
/// it may. They always show the same.
#[test]
fn strip_equivalence() {
    for seed in 1..=2000u64 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut unstripped: Vec<Replica> = (1..=3).map(Replica::new).collect();
        let mut stripped = unstripped.clone();
        let mut contexts = vec![Context::blind()];
        for _ in 0..60 {
            let (at, to) = (rng.usize(..3), rng.usize(..3));
            match rng.usize(..8) {
                0..=2 => {
                    let earlier = contexts[rng.usize(..contexts.len())].clone();
                    let read = unstripped[at].read();
                    let context = if rng.usize(..2) == 0 { earlier } else { read };
                    let deletes = rng.usize(..4) == 0;
                    for world in [&mut unstripped, &mut stripped] {
                        if deletes {
                            world[at].delete(&context)
                        } else {
                            world[at].put(&context, "v")
                        };
                    }
                    contexts.push(unstripped[at].read());
                }
                3..=5 => {
                    for world in [&mut unstripped, &mut stripped] {
                        let record = world[at].record.clone();
                        world[to].record = world[to].record.join(&record);
                    }
                }
                _ => {
                    // What everyone has seen: everything, once all have everything; else nothing.
                    let all = crate::common::joined(unstripped.iter().map(|replica| &replica.record));
                    if unstripped.iter().all(|replica| replica.record == all) {
                        let tops =
                            (1..=3).map(|i| (i, all.clock.last_of(Incarnation(i)).map_or(0, |r| r.hi)));
                        let r = frontier(&tops.collect::<Vec<_>>());
                        if let Some(bare) = strip(&stripped[at].record, &r) {
                            stripped[at].record = bare;
                        }
                    }
                }
            }
            for (a, b) in unstripped.iter().zip(&stripped) {
                assert_eq!(a.record.siblings(), b.record.siblings(), "seed {seed}");
            }
        }
    }
}

#[test]
fn the_frontier_does_not_wait_for_a_write_that_was_lost_with_its_only_disk() {
    let (mut settling, survived) = (Settling::default(), frontier(&[(1, 4)]));
    assert_eq!(settling.settle(survived.clone(), frontier(&[(1, 5)])), None);
    assert_eq!(settling.settle(survived.clone(), survived.clone()), None, "the wait begins again");
    assert_eq!(settling.settle(survived.clone(), survived.clone()), Some(survived));
}
