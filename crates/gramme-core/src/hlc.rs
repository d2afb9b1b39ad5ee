//! A hybrid logical clock: milliseconds plus a counter. A node gives its events ascending stamps. Once it has seen another node's stamp, it
//! issues only greater ones.
//!
//! Stamps are advisory: they choose the last writer among concurrent values, drive expiry, and are shown to users. Dots decide which write
//! replaced which. So a wrong system clock can choose a worse winner among concurrent values, but cannot make a node lose one.
//!
//! Invariant: an [`Hlc`] never issues a stamp twice. Its stamps ascend unless it has run more than [`CLOCK_AHEAD_MS_MAX`] ahead of the wall
//! time that its caller passes in. In that case it steps back to the wall time, because its writes would otherwise hide other nodes' newer
//! writes until their clocks caught up. It also steps back on request. It ignores any stamp from another node that is more than that limit ahead.

use crate::limits::CLOCK_AHEAD_MS_MAX;
use core::fmt;

/// A point in hybrid time: 48 bits of milliseconds since 1970, 16 bits of counter.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp(pub u64);

impl Stamp {
    /// Returns the first stamp of a millisecond. Times past the year 10889 count as the last millisecond that fits.
    pub const fn from_ms(ms: u64) -> Stamp {
        Stamp(if ms > MS_MAX { MS_MAX << 16 } else { ms << 16 })
    }

    /// Returns the milliseconds since 1970.
    pub const fn ms(self) -> u64 {
        self.0 >> 16
    }

    /// Returns the counter, which orders the stamps of one millisecond.
    pub const fn counter(self) -> u16 {
        self.0 as u16
    }
}

impl fmt::Debug for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", self.ms(), self.counter())
    }
}

/// One node's hybrid clock. It never reads the system clock: the caller passes in the wall time.
#[derive(Clone, Debug, Default)]
pub struct Hlc {
    last: Stamp,
    /// The counter of the first stamp in each millisecond. It grows with each step back, so that the clock does not repeat stamps that it
    /// issued while it ran ahead.
    first: u16,
    /// The last result of [`Hlc::reading`].
    read_ms: u64,
}

impl Hlc {
    /// Returns the stamp of an event that happens here at this time.
    pub fn next(&mut self, wall_ms: u64) -> Stamp {
        let ran_ahead = is_ahead(self.last, wall_ms);
        if ran_ahead {
            self.first = self.first.saturating_add(STEP);
        }
        let now = Stamp(Stamp::from_ms(wall_ms).0 | u64::from(self.first));
        self.last = if ran_ahead { now } else { now.max(Stamp(self.last.0 + 1)) };
        self.last
    }

    /// Observes another node's stamp, so that later local events get greater ones. Returns `false` and ignores the stamp if it is more than
    /// [`CLOCK_AHEAD_MS_MAX`] ahead.
    pub fn observe(&mut self, remote: Stamp, wall_ms: u64) -> bool {
        let is_followed = !is_ahead(remote, wall_ms);
        if is_followed {
            self.last = self.last.max(remote);
        }
        is_followed
    }

    /// Returns the time used for expiry, in milliseconds since 1970. It is never below an earlier reading, or a stamp that this clock
    /// issued or followed, unless that reading or stamp is too far ahead of `wall_ms`.
    pub fn reading(&mut self, wall_ms: u64) -> u64 {
        let before = Stamp::from_ms(self.read_ms).max(self.last);
        self.read_ms = if is_ahead(before, wall_ms) { wall_ms } else { before.ms().max(wall_ms) };
        self.read_ms
    }

    /// Steps back to a wall time that replaces a wrong one. Otherwise the stamps of the wrong time would count again once they were less
    /// than [`CLOCK_AHEAD_MS_MAX`] ahead, and the time for expiry would leap.
    pub fn step_back(&mut self, wall_ms: u64) {
        if self.last.ms() > wall_ms {
            self.first = self.first.saturating_add(STEP);
            self.last = Stamp(Stamp::from_ms(wall_ms).0 | u64::from(self.first));
        }
        self.read_ms = self.read_ms.min(wall_ms);
    }

    /// Returns the last stamp that this clock issued or followed.
    pub fn last(&self) -> Stamp {
        self.last
    }
}

/// How much `first` grows with each step back: more than the number of stamps that a node issues in a millisecond.
const STEP: u16 = 1 << 12;
const MS_MAX: u64 = (1 << 48) - 1;

fn is_ahead(stamp: Stamp, wall_ms: u64) -> bool {
    stamp.ms().saturating_sub(wall_ms) > CLOCK_AHEAD_MS_MAX
}
