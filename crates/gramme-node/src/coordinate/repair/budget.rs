//! Limits a shard's concurrent read repairs, and the rate of its extra reads.

use crate::env::Mono;
use gramme_core::Key;
use gramme_core::limits::{FOLLOW_UP_READS_PER_S, READ_REPAIRS_BYTES_MAX, READ_REPAIRS_MAX};
use std::collections::BTreeSet;

/// The read repairs that one shard has under way.
#[derive(Debug, Default)]
pub(crate) struct Repairs {
    keys: BTreeSet<Key>,
    bytes: usize,
    /// A token bucket, in thousandths, for reads that found nothing and want to ask further homes.
    tokens: u64,
    filled_at: Mono,
}

impl Repairs {
    /// Begins the repair of a key; `false` if the key is being repaired already, or too many keys are.
    pub(crate) fn begin(&mut self, key: &Key, bytes: usize) -> bool {
        let fits = self.keys.len() < READ_REPAIRS_MAX
            && (self.bytes + bytes <= READ_REPAIRS_BYTES_MAX || self.keys.is_empty());
        if !fits || !self.keys.insert(key.clone()) {
            return false;
        }
        self.bytes += bytes;
        true
    }

    pub(crate) fn end(&mut self, key: &Key, bytes: usize) {
        if self.keys.remove(key) {
            self.bytes -= bytes;
        }
    }

    /// Whether a read that found nothing may ask further homes after its response. Consumes a token if so.
    pub(crate) fn try_extra_read(&mut self, now: Mono) -> bool {
        let micros = u64::try_from(now.since(self.filled_at).as_micros()).unwrap_or(u64::MAX);
        let fresh = micros.saturating_mul(FOLLOW_UP_READS_PER_S) / 1000;
        if fresh > 0 {
            self.filled_at = now;
            self.tokens = self.tokens.saturating_add(fresh).min(FOLLOW_UP_READS_PER_S * 1000 / 4);
        }
        let allowed = self.tokens >= 1000;
        self.tokens -= if allowed { 1000 } else { 0 };
        allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(n: usize) -> Key {
        Key::new("b", n.to_string().as_bytes()).expect("a sound key")
    }

    #[test]
    fn one_repair_per_key_and_so_many_at_all() {
        let mut repairs = Repairs::default();
        assert!(repairs.begin(&key(0), 10));
        assert!(!repairs.begin(&key(0), 10));
        assert!((1..READ_REPAIRS_MAX).all(|n| repairs.begin(&key(n), 10)));
        assert!(!repairs.begin(&key(READ_REPAIRS_MAX), 10));
        repairs.end(&key(0), 10);
        assert!(repairs.begin(&key(READ_REPAIRS_MAX), 10));
    }

    #[test]
    fn large_records_take_more_room_and_one_always_fits() {
        let mut repairs = Repairs::default();
        assert!(repairs.begin(&key(0), 2 * READ_REPAIRS_BYTES_MAX));
        assert!(!repairs.begin(&key(1), 1));
        repairs.end(&key(0), 2 * READ_REPAIRS_BYTES_MAX);
        assert!(repairs.begin(&key(1), 1));
    }

    #[test]
    fn looking_aside_has_a_pace() {
        let mut repairs = Repairs::default();
        let second = |n: u64| Mono(n * 1_000_000_000);
        assert!(!repairs.try_extra_read(Mono(0)));
        let burst = (0..).take_while(|_| repairs.try_extra_read(second(10))).count() as u64;
        assert_eq!(burst, FOLLOW_UP_READS_PER_S / 4);
        assert!(!repairs.try_extra_read(second(10)));
    }
}
