//! The pace at which a shard merges the records that its region has missed, while it serves clients.
//!
//! The backlog has grown with the rate of writes, so the pace follows that rate. Catching up then takes less time than the outage did, and
//! under half as long if all regions write alike.

/// Hands out turns to all pulls of one shard. Times are in nanoseconds.
#[derive(Clone, Debug, Default)]
pub struct Pace {
    last_turn: u64,
    /// When the current measurement began, how many writes the shard had stored by then, and how many records it has pulled since.
    measuring: (u64, u64, u64),
    /// The writes per second in the last measurement, without those of pulls.
    writes_per_s: u64,
}

impl Pace {
    /// Counts one record. For every few, returns until when its pull must wait. `stored` counts all writes that the shard has stored.
    pub fn next_turn(&mut self, now: u64, stored: u64) -> Option<u64> {
        let (began, stored_before, pulled) = &mut self.measuring;
        let elapsed_ms = now.saturating_sub(*began) / 1_000_000;
        if elapsed_ms >= 1000 {
            self.writes_per_s = stored.saturating_sub(*stored_before + *pulled) * 1000 / elapsed_ms;
            (*began, *stored_before, *pulled) = (now, stored, 0);
        }
        *pulled += 1;
        if !pulled.is_multiple_of(RECORDS_TOGETHER) {
            return None;
        }
        let records_per_s = (self.writes_per_s * 5 / 4).max(RECORDS_PER_S_MIN);
        self.last_turn = self.last_turn.max(now) + RECORDS_TOGETHER * 1_000_000_000 / records_per_s;
        Some(self.last_turn)
    }
}

const RECORDS_TOGETHER: u64 = 8;
const RECORDS_PER_S_MIN: u64 = 2500;

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many records one pull merges in its tenth second, while the shard stores other writes at this rate.
    fn records_per_s(writes_per_s: u64) -> u64 {
        let (mut pace, mut now, mut pulled, mut before) = (Pace::default(), 0, 0, 0);
        while now < 10_000_000_000 {
            before = if now < 9_000_000_000 { pulled } else { before };
            now = pace.next_turn(now, pulled + now * writes_per_s / 1_000_000_000).unwrap_or(now);
            pulled += 1;
        }
        (pulled - before + 50) / 100 * 100
    }

    #[test]
    fn the_pace_follows_the_other_writes_and_not_its_own() {
        assert_eq!([0, 2000, 20_000].map(records_per_s), [2500, 2500, 25_000]);
    }
}
