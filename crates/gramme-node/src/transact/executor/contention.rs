//! Detects whether the rounds of a door's own queue often conflict with those of other doors. If so, the door sends its runs to a queue
//! that all doors share, where they are batched under the same locks.

use crate::env::Mono;
use gramme_core::limits::CONTENDED_MS;
use std::cell::Cell;
use std::time::Duration;

#[derive(Default)]
pub(crate) struct Contention {
    /// Rises while more than one round in five restarts, or more than one in two waits.
    score: Cell<u8>,
    until: Cell<Mono>,
}

/// How a round has fared with its locks.
#[derive(Clone, Copy)]
pub(crate) enum Conflict {
    None,
    Waited,
    Restarted,
}

impl Contention {
    const HIGH: u8 = 16;

    pub(crate) fn note(&self, conflict: Conflict, now: Mono) {
        let score = match conflict {
            Conflict::None => self.score.get().saturating_sub(1),
            Conflict::Waited => self.score.get() + 1,
            Conflict::Restarted => self.score.get() + 4,
        };
        self.score.set(score.min(Contention::HIGH));
        if score >= Contention::HIGH {
            self.until.set(now + Duration::from_millis(CONTENDED_MS));
        }
    }

    pub(crate) fn is_high(&self, now: Mono) -> bool {
        now < self.until.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether contention is high after a hundred rounds, of which `per_ten` in ten have this conflict.
    fn is_high_after(conflict: Conflict, per_ten: u32) -> bool {
        let contention = Contention::default();
        for round in 0..100 {
            contention.note(if round % 10 < per_ten { conflict } else { Conflict::None }, Mono(0));
        }
        assert!(!contention.is_high(Mono(0) + Duration::from_millis(CONTENDED_MS)));
        contention.is_high(Mono(0))
    }

    #[test]
    fn contention_is_high_for_a_while_once_many_rounds_begin_again() {
        assert_eq!([1, 3].map(|per_ten| is_high_after(Conflict::Restarted, per_ten)), [false, true]);
    }

    /// Rounds that take their locks in the order of their ages never restart. On nine nodes, their pipelines used to run one after another.
    #[test]
    fn contention_is_high_once_most_rounds_wait() {
        assert_eq!([4, 7].map(|per_ten| is_high_after(Conflict::Waited, per_ten)), [false, true]);
    }
}
