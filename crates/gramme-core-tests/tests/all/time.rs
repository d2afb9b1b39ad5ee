//! Tests of the hybrid clock: its stamps ascend, it steps back after running far ahead, it never repeats a stamp, and it does not follow
//! another node's broken clock.

use crate::common::cases;
use gramme_core::limits::CLOCK_AHEAD_MS_MAX;
use gramme_core::{Hlc, Stamp};
use proptest::prelude::*;
use std::collections::BTreeSet;

const NOW: u64 = 1_760_000_000_000;
const DAY: u64 = 24 * 3600 * 1000;
const TEN_YEARS: u64 = 10 * 365 * 24 * 3600 * 1000;

#[test]
fn stamps_of_one_millisecond_count_up_and_the_next_millisecond_starts_anew() {
    let mut hlc = Hlc::default();
    assert_eq!((hlc.next(NOW).ms(), hlc.last().counter()), (NOW, 0));
    assert_eq!((hlc.next(NOW).ms(), hlc.last().counter()), (NOW, 1));
    assert_eq!((hlc.next(NOW + 1).ms(), hlc.last().counter()), (NOW + 1, 0));
}

#[test]
fn more_events_in_one_millisecond_than_its_counter_holds_run_into_the_next_and_never_back() {
    let mut hlc = Hlc::default();
    let mut before = hlc.next(NOW);
    for _ in 0..3 * (1 << 16) {
        let stamp = hlc.next(NOW);
        assert!(stamp > before);
        before = stamp;
    }
    assert_eq!(before, Stamp::from_ms(NOW + 3), "three milliseconds ahead, and said so in its milliseconds");
    assert!(hlc.next(NOW + 1) > before);
}

#[test]
fn a_time_that_goes_back_a_little_does_not_take_stamps_back() {
    let mut hlc = Hlc::default();
    let before = hlc.next(NOW);
    let after = hlc.next(NOW - CLOCK_AHEAD_MS_MAX);
    assert!(after > before);
    assert_eq!(after.ms(), NOW);
}

/// A node whose system clock was a day ahead must not keep stamping a day ahead after the clock is corrected.
#[test]
fn a_clock_that_ran_a_day_ahead_steps_back_and_gives_no_stamp_twice() {
    let mut hlc = Hlc::default();
    let mut given = BTreeSet::new();
    for time in [NOW, NOW + DAY, NOW, NOW + DAY, NOW - DAY, 0, NOW, NOW + DAY] {
        for _ in 0..3 {
            let stamp = hlc.next(time);
            assert_eq!((stamp.ms(), hlc.reading(time)), (time, time));
            assert!(given.insert(stamp), "{stamp:?} was given before");
        }
    }
}

#[test]
fn a_remote_stamp_is_followed_up_to_half_a_second_and_no_further() {
    let mut hlc = Hlc::default();
    hlc.next(NOW);
    let near = Stamp::from_ms(NOW + CLOCK_AHEAD_MS_MAX);
    assert!(hlc.observe(near, NOW));
    assert!(hlc.next(NOW) > near, "an answer is stamped after its question");
    let before = hlc.last();
    let far = Stamp::from_ms(NOW + CLOCK_AHEAD_MS_MAX + 1);
    assert!(!hlc.observe(far, NOW) && !hlc.observe(Stamp(u64::MAX), NOW));
    assert_eq!(hlc.last(), before, "the clock did not move");
}

#[test]
fn a_time_that_48_bits_cannot_hold_is_the_last_one_they_can() {
    assert_eq!(Stamp::from_ms(u64::MAX).ms(), (1 << 48) - 1);
    assert_eq!(Stamp::from_ms(1 << 48), Stamp::from_ms((1 << 48) - 1));
}

proptest! {
    #![proptest_config(cases(1000))]

    #[test]
    fn stamps_ascend_or_step_back_to_a_time_far_behind_and_stay_near_it(
        steps in proptest::collection::vec((0..4u8, 0..2 * TEN_YEARS), 1..60),
    ) {
        let mut hlc = Hlc::default();
        let (mut before, mut wall) = (Stamp::default(), NOW);
        let mut given = BTreeSet::new();
        for (op, x) in steps {
            match op {
                0 => wall = NOW - TEN_YEARS + x,
                1 => wall += x % 1000,
                2 => {
                    let remote = Stamp::from_ms(wall + x % 1000);
                    let followed = hlc.observe(remote, wall);
                    prop_assert_eq!(followed, x % 1000 <= CLOCK_AHEAD_MS_MAX);
                }
                _ => {}
            }
            let stamp = hlc.next(wall);
            prop_assert!(given.insert(stamp));
            prop_assert!(stamp > before || before.ms() > wall + CLOCK_AHEAD_MS_MAX);
            prop_assert!(stamp.ms() <= wall + CLOCK_AHEAD_MS_MAX + 1);
            before = stamp;
        }
    }
}
