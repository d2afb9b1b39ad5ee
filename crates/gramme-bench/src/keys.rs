//! Key distributions: uniform, Zipfian, or skewed towards the newest keys.

use fastrand::Rng;
use serde::{Deserialize, Serialize};

/// How requests are spread over the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Spread {
    /// Every key is as likely as any other.
    Uniform,
    /// The n-th most popular key gets 1/n^0.99 as many requests as the first one, as in YCSB.
    Zipfian,
    /// Like `Zipfian`, with the newest key as the most popular one.
    Latest,
}

/// The keys from 0 to `count - 1`, and how requests are spread over them.
pub(crate) struct Keys {
    spread: Spread,
    count: u64,
    /// The sum of 1/i^THETA over all keys.
    zeta: f64,
}

/// The exponent that YCSB uses.
const THETA: f64 = 0.99;

impl Keys {
    pub(crate) fn new(spread: Spread, count: u64) -> Keys {
        let zeta = if spread == Spread::Uniform { 0.0 } else { (1..=count).map(weight).sum() };
        Keys { spread, count, zeta }
    }

    /// Adds a key, and returns it.
    pub(crate) fn add(&mut self) -> u64 {
        self.count += 1;
        self.zeta += if self.spread == Spread::Uniform { 0.0 } else { weight(self.count) };
        self.count - 1
    }

    pub(crate) fn draw(&self, rng: &mut Rng) -> u64 {
        match self.spread {
            Spread::Uniform => rng.u64(0..self.count),
            // Popular keys must not be neighbours: stores that keep keys in order would read them from one block.
            Spread::Zipfian => scatter(self.rank(rng)) % self.count,
            Spread::Latest => self.count - 1 - self.rank(rng),
        }
    }

    /// Draws a zero-based rank from a Zipfian distribution, by the method of Gray et al., "Quickly generating billion-record synthetic
    /// databases", SIGMOD 1994.
    fn rank(&self, rng: &mut Rng) -> u64 {
        let (drawn, first_two) = (rng.f64(), 1.0 + weight(2));
        let part = drawn * self.zeta;
        if part < 1.0 || self.count == 1 {
            return 0;
        }
        if part < first_two {
            return 1;
        }
        let count = self.count as f64;
        let eta = (1.0 - (2.0 / count).powf(1.0 - THETA)) / (1.0 - first_two / self.zeta);
        let rank = count * (eta * drawn - eta + 1.0).powf(1.0 / (1.0 - THETA));
        (rank as u64).min(self.count - 1)
    }
}

fn weight(rank: u64) -> f64 {
    (rank as f64).powf(-THETA)
}

/// Mixes the bits of a number (the finaliser of SplitMix64).
fn scatter(number: u64) -> u64 {
    let mixed = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many of 100,000 requests each of 1,000 keys gets.
    fn counts(spread: Spread) -> Vec<u32> {
        let (keys, mut rng) = (Keys::new(spread, 1000), Rng::with_seed(7));
        let mut counts = vec![0; 1000];
        (0..100_000).for_each(|_| counts[keys.draw(&mut rng) as usize] += 1);
        counts
    }

    #[test]
    fn requests_are_spread_as_asked() {
        let even = counts(Spread::Uniform);
        assert!(even.iter().all(|&count| (50..200).contains(&count)), "{even:?}");
        let latest = counts(Spread::Latest);
        // The weights of 1,000 keys add up to about 7.7, so the first key gets an eighth of all requests.
        assert!((11_000..15_000).contains(&latest[999]), "{}", latest[999]);
        assert!((5_000..8_000).contains(&latest[998]), "{}", latest[998]);
        let (newest, oldest) = (latest[500..].iter().sum::<u32>(), latest[..500].iter().sum::<u32>());
        assert!(newest > 8 * oldest, "{newest} and {oldest}");
        let mut scattered = counts(Spread::Zipfian);
        assert!(scattered[0] < 11_000 || scattered[1] < 5_000, "the popular keys are no neighbours");
        scattered.sort_unstable();
        assert!(scattered[999] >= 11_000);
    }

    #[test]
    fn a_new_key_is_the_newest() {
        let mut keys = Keys::new(Spread::Latest, 1);
        let mut rng = Rng::with_seed(1);
        assert_eq!(keys.draw(&mut rng), 0);
        assert_eq!(keys.add(), 1);
        let newest = (0..1000).filter(|_| keys.draw(&mut rng) == 1).count();
        assert!(newest > 500, "{newest}");
    }
}
