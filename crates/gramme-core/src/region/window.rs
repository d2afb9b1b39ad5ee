//! A congestion window for one shard's transfers to or from another region. It follows their delay: how much longer than a round trip
//! they take. So it fills a link without queueing much more than a second of data, however many shards share that link.

use core::ops::RangeInclusive;

/// How much may be in flight, in any unit. Times are in nanoseconds.
#[derive(Clone, Debug)]
pub struct Window {
    size: u64,
    sizes: RangeInclusive<u64>,
    halved_at: u64,
}

/// A transfer that has ended.
#[derive(Clone, Copy, Debug)]
pub struct Transfer {
    pub size: u64,
    pub began: u64,
    pub ended: u64,
    /// The round trip time of the link.
    pub round_trip: u64,
}

impl Window {
    pub const fn new(size: u64, sizes: RangeInclusive<u64>) -> Window {
        Window { size, sizes, halved_at: 0 }
    }

    pub fn size(&self) -> u64 {
        self.size
    }

    /// Adjusts the window. `in_flight` includes the transfer: a window that is hardly used does not grow.
    pub fn adjust(&mut self, transfer: Transfer, in_flight: u64) {
        let delay = transfer.ended.saturating_sub(transfer.began).saturating_sub(transfer.round_trip);
        // The transfers that were in flight at the last halving say nothing about the new size.
        if transfer.began < self.halved_at {
            return;
        }
        if delay > DELAY_MAX {
            (self.size, self.halved_at) = ((self.size / 2).max(*self.sizes.start()), transfer.ended);
        } else if delay < DELAY_MAX / 2 && 2 * in_flight >= self.size {
            self.size = (self.size + transfer.size).min(*self.sizes.end());
        }
    }
}

const DELAY_MAX: u64 = 1_000_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn transfer(began_ms: u64, ended_ms: u64) -> Transfer {
        Transfer {
            size: 1,
            began: began_ms * 1_000_000,
            ended: ended_ms * 1_000_000,
            round_trip: 100_000_000,
        }
    }

    #[test]
    fn quick_transfers_open_a_window_that_is_in_use() {
        let mut window = Window::new(2, 1..=8);
        (0..20).for_each(|_| window.adjust(transfer(0, 200), 1));
        assert_eq!(window.size(), 3);
        (0..20).for_each(|_| window.adjust(transfer(0, 200), 8));
        assert_eq!(window.size(), 8);
    }

    #[test]
    fn slow_transfers_that_were_in_flight_together_halve_it_once() {
        let mut window = Window::new(8, 1..=8);
        (0..8).for_each(|page| window.adjust(transfer(0, 2000 + page), 8));
        assert_eq!(window.size(), 4);
        (1..9).for_each(|turn| window.adjust(transfer(3000 * turn, 3000 * turn + 2000), 4));
        assert_eq!(window.size(), 1);
    }
}
