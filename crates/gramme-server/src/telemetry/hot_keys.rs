//! Finds the keys with the most requests in a sample of them, in bounded memory (Misra and Gries, "Finding repeated elements", 1982).

use gramme_core::Key;
use std::collections::BTreeMap;

/// The sampled requests per key. A count is too low by at most one in [`KEYS_MAX`] of all samples.
#[derive(Default)]
pub(super) struct HotKeys(BTreeMap<Key, u64>);

impl HotKeys {
    pub(super) fn add(&mut self, key: &Key) {
        if let Some(count) = self.0.get_mut(key) {
            *count += 1;
        } else if self.0.len() < KEYS_MAX {
            // A copy, since the key may be a slice of a client's buffer.
            self.0.extend(Key::new(key.bucket(), key.key()).ok().map(|key| (key, 1)));
        } else {
            self.0.retain(|_, count| std::mem::replace(count, *count - 1) > 1);
        }
    }
}

/// Whether the request with this number belongs to the sample. The numbers are scrambled, or a client that alternates between keys would
/// always be sampled at the same one.
pub(super) fn is_sampled(number: u64) -> bool {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15) < u64::MAX / SAMPLE_ONE_IN
}

/// Returns the estimated requests of the hottest keys, the hottest first. Omits those with too few samples for an estimate.
pub(super) fn hottest(windows: &[HotKeys]) -> Vec<(Key, u64)> {
    let mut counts: BTreeMap<&Key, u64> = BTreeMap::new();
    windows
        .iter()
        .flat_map(|window| &window.0)
        .for_each(|(key, count)| *counts.entry(key).or_default() += count);
    let frequent = counts.into_iter().filter(|(_, count)| *count >= SAMPLES_MIN);
    let mut hottest: Vec<(Key, u64)> =
        frequent.map(|(key, count)| (key.clone(), count * SAMPLE_ONE_IN)).collect();
    hottest.sort_by_key(|(_, requests)| std::cmp::Reverse(*requests));
    hottest
}

const KEYS_MAX: usize = 256;
const SAMPLE_ONE_IN: u64 = 32;
const SAMPLES_MIN: u64 = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_hot_keys_stand_out_among_many_others() {
        let mut window = HotKeys::default();
        for number in (0..400_000).filter(|&number| is_sampled(number)) {
            let name = match number % 32 {
                0..8 => "first".to_owned(),
                8 => "second".to_owned(),
                _ => number.to_string(),
            };
            window.add(&Key::new("default", name.as_bytes()).unwrap());
            assert!(window.0.len() <= KEYS_MAX);
        }
        let [(first, most), (second, fewer)] = &hottest(&[window])[..] else {
            panic!("only two keys are hot")
        };
        assert_eq!([first.key(), second.key()], [&b"first"[..], b"second"]);
        assert!((95_000..105_000).contains(most) && (10_000..13_500).contains(fewer), "{most} {fewer}");
    }
}
