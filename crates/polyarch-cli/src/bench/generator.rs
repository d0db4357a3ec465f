//! Generation of keys and values. It is deterministic for a seed, so that runs are comparable.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::plan::{Distribution, Records};

/// Values are slices of this many random bytes, at random offsets.
const RANDOM_BYTES: usize = 1 << 20;

/// The generator of one client's keys and values.
pub(super) struct Generator {
    random: Random,
    /// `None` for a uniform distribution.
    zipf: Option<Zipf>,
    records: Records,
    values: Bytes,
}

impl Generator {
    /// `values` comes from [`random_bytes`], which all clients share.
    pub(super) fn new(records: Records, values: Bytes, seed: u64) -> Self {
        let zipf = (records.distribution == Distribution::Zipfian).then(|| Zipf::of(records.keys));
        Self { random: Random(seed), zipf, records, values }
    }

    pub(super) fn key(&mut self) -> String {
        let index = self.index();
        self.key_at(index)
    }

    /// Generates `count` distinct keys.
    pub(super) fn keys(&mut self, count: u64) -> Vec<String> {
        let mut indices = BTreeSet::new();
        while (indices.len() as u64) < count {
            let mut index = self.index();
            // With few keys or a skewed distribution, sampling again would keep returning the same keys.
            while !indices.insert(index) {
                index = (index + 1) % self.records.keys;
            }
        }
        indices.into_iter().map(|index| self.key_at(index)).collect()
    }

    pub(super) fn key_at(&self, index: u64) -> String {
        format!("k{index:0width$}", width = self.records.sizes.key_bytes as usize - 1)
    }

    /// The value shares the random bytes, so that no copy adds to the measured latency.
    pub(super) fn value(&mut self) -> Bytes {
        let from = self.random.below(RANDOM_BYTES as u64) as usize;
        self.values.slice(from..from + self.records.sizes.value_bytes as usize)
    }

    pub(super) fn coin(&mut self) -> bool {
        self.random.below(2) == 0
    }

    fn index(&mut self) -> u64 {
        match &self.zipf {
            Some(zipf) => scatter(zipf.rank(&mut self.random), self.records.keys),
            None => self.random.below(self.records.keys),
        }
    }
}

/// The buffer is long enough for the longest value at the last offset.
pub(super) fn random_bytes() -> Bytes {
    let mut random = Random(0);
    let words = RANDOM_BYTES / 4;
    (0..words).flat_map(|_| random.next().to_le_bytes()).collect()
}

/// Scatters popular keys over the key space, because real keys are not sorted by popularity. Each rank has its own key,
/// since the factor is prime and greater than any number of keys.
fn scatter(rank: u64, keys: u64) -> u64 {
    rank * 2_147_483_647 % keys
}

/// A distribution of ranks from 0 on, in which the frequency of the n-th is proportional to `n` to the power of
/// -[`SKEW`].
///
/// It uses rejection sampling (Devroye, *Non-Uniform Random Variate Generation*, 1986, II.3). A point is sampled under
/// an invertible curve that bounds the ranks' step function from above, and is accepted with the ratio of the step's
/// height to the curve's. A table of all ranks would need one entry per key.
struct Zipf {
    keys: u64,
    /// The area under the curve, which is 1 up to 1, and `x` to the power of -[`SKEW`] from there on.
    area: f64,
}

/// As in the Yahoo! Cloud Serving Benchmark (Cooper et al., 2010).
const SKEW: f64 = 0.99;

impl Zipf {
    fn of(keys: u64) -> Self {
        let area = 1.0 + ((keys as f64).powf(1.0 - SKEW) - 1.0) / (1.0 - SKEW);
        Self { keys, area }
    }

    fn rank(&self, random: &mut Random) -> u64 {
        loop {
            let left = random.fraction() * self.area;
            let (place, height) = match left <= 1.0 {
                true => (left, 1.0),
                false => {
                    let place = ((left - 1.0) * (1.0 - SKEW) + 1.0).powf(1.0 / (1.0 - SKEW));
                    (place, place.powf(-SKEW))
                }
            };
            let step = (place.floor() + 1.0).powf(-SKEW);
            if random.fraction() * height < step {
                // Rounding can give a rank that is one too large.
                return (place as u64).min(self.keys - 1);
            }
        }
    }
}

/// SplitMix64 (Steele, Lea, Flood 2014). It is uniform enough to choose keys, and is reproducible from a seed.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `bound`. The bias is 2^-64 times the bound.
    fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next()) * u128::from(bound)) >> 64) as u64
    }

    /// From 0 to less than 1.
    fn fraction(&mut self) -> f64 {
        (self.next() >> 11) as f64 / (1_u64 << 53) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::plan::Sizes;

    fn draw(keys: u64, distribution: Distribution) -> Generator {
        let sizes = Sizes { value_bytes: 1 << 20, key_bytes: 16 };
        Generator::new(Records { keys, distribution, sizes }, random_bytes(), 0)
    }

    #[test]
    fn keys_and_values_have_their_lengths_and_all_keys_occur() {
        for distribution in [Distribution::Uniform, Distribution::Zipfian] {
            let mut draw = draw(10, distribution);
            let drawn: BTreeSet<String> = (0..1_000).map(|_| draw.key()).collect();
            assert_eq!(drawn.len(), 10, "{distribution:?}");
            assert!(drawn.iter().all(|key| key.len() == 16));
            assert!((0..100).all(|_| draw.value().len() == 1 << 20));
        }
    }

    #[test]
    fn a_batch_has_different_keys_even_if_it_takes_all_there_are() {
        for distribution in [Distribution::Uniform, Distribution::Zipfian] {
            let keys: BTreeSet<String> = draw(100, distribution).keys(100).into_iter().collect();
            assert_eq!(keys.len(), 100, "{distribution:?}");
        }
    }

    #[test]
    fn key_frequencies_follow_the_zipf_distribution() {
        const DRAWN: usize = 200_000;
        let (zipf, mut random, mut times) = (Zipf::of(100), Random(7), [0_u32; 100]);
        (0..DRAWN).for_each(|_| times[zipf.rank(&mut random) as usize] += 1);
        let all: f64 = (1..=100).map(|n| f64::from(n).powf(-SKEW)).sum();
        for n in [1, 2, 10, 100] {
            let expected = f64::from(n).powf(-SKEW) / all * DRAWN as f64;
            let drawn = f64::from(times[n as usize - 1]);
            assert!((drawn / expected - 1.0).abs() < 0.15, "{n}: {drawn} times, not {expected:.0}");
        }
        assert_eq!(Zipf::of(1).rank(&mut random), 0);
    }

    #[test]
    fn each_rank_has_a_key_of_its_own() {
        for keys in [1, 2, 100, 65_536] {
            assert_eq!((0..keys).map(|rank| scatter(rank, keys)).collect::<BTreeSet<_>>().len() as u64, keys);
        }
    }
}
