//! HyperLogLogs, with the hash function and the two string formats of Redis.

use std::f64::consts::LN_2;

use bytes::Bytes;

const INDEX_BITS: u32 = 14;
pub(crate) const REGISTERS: usize = 1 << INDEX_BITS;
/// The bits of a hash in which trailing zeros are counted.
const RANK_BITS: usize = 64 - INDEX_BITS as usize;
const HASH_SEED: u64 = 0xadc8_3b19;

/// The magic, the format, three unused bytes, and a cached count whose top bit marks it as stale.
const HEADER: [u8; 16] = *b"HYLL\0\0\0\0\0\0\0\0\0\0\0\x80";
const FORMAT_AT: usize = 4;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
/// A register has 6 bits.
const DENSE_BYTES: usize = HEADER.len() + REGISTERS / 4 * 3;
const SPARSE_BYTES_MAX: usize = 3_000;

/// For each register, the highest rank of the elements that hash to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HyperLogLog(Vec<u8>);

impl Default for HyperLogLog {
    fn default() -> Self {
        Self(vec![0; REGISTERS])
    }
}

impl HyperLogLog {
    /// Whether a string claims to be a HyperLogLog. It can still be corrupt.
    pub(crate) fn has_header(string: &[u8]) -> bool {
        string.len() >= HEADER.len()
            && string[..FORMAT_AT] == HEADER[..FORMAT_AT]
            && (string[FORMAT_AT] == SPARSE || (string[FORMAT_AT] == DENSE && string.len() == DENSE_BYTES))
    }

    pub(crate) fn decode(string: &[u8]) -> Option<Self> {
        if !Self::has_header(string) {
            return None;
        }
        let body = &string[HEADER.len()..];
        if string[FORMAT_AT] == SPARSE {
            return decode_sparse(body).map(Self);
        }
        let unpack = |&[low, middle, high]: &[u8; 3]| {
            [low & 63, (low >> 6 | middle << 2) & 63, (middle >> 4 | high << 4) & 63, high >> 2]
        };
        Some(Self(body.as_chunks().0.iter().flat_map(unpack).collect()))
    }

    pub(crate) fn encode(&self) -> Bytes {
        let pack = |&[a, b, c, d]: &[u8; 4]| [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2];
        let dense = || HEADER.into_iter().chain(self.0.as_chunks().0.iter().flat_map(pack)).collect();
        encode_sparse(&self.0).unwrap_or_else(dense).into()
    }

    /// Returns whether a register has changed.
    pub(crate) fn add(&mut self, element: &[u8]) -> bool {
        let hash = murmur2::murmur64a(element, HASH_SEED);
        let rank = (hash >> INDEX_BITS | 1 << RANK_BITS).trailing_zeros() as u8 + 1;
        let register = &mut self.0[hash as usize % REGISTERS];
        let is_higher = rank > *register;
        *register = rank.max(*register);
        is_higher
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (own, other) in self.0.iter_mut().zip(&other.0) {
            *own = *other.max(own);
        }
    }

    /// The number of distinct elements, by Ertl's improved estimator.
    pub(crate) fn estimate(&self) -> i64 {
        let mut counts = [0_u32; 64];
        self.0.iter().for_each(|rank| counts[usize::from(*rank)] += 1);
        let shares = counts.map(|count| f64::from(count) / REGISTERS as f64);
        let saturated = tau(1.0 - shares[RANK_BITS + 1]);
        let mean = shares[1..=RANK_BITS].iter().rfold(saturated, |sum, share| (sum + share) / 2.0) + sigma(shares[0]);
        (REGISTERS as f64 / (2.0 * LN_2) / mean).round() as i64
    }
}

/// A run is `00llllll` or `01llllll llllllll` for zeros, or `1rrrrrll` for a rank. Lengths and ranks start at 1.
fn decode_sparse(body: &[u8]) -> Option<Vec<u8>> {
    let mut registers = Vec::with_capacity(REGISTERS);
    let mut bytes = body.iter().copied();
    while let Some(byte) = bytes.next().filter(|_| registers.len() <= REGISTERS) {
        let (rank, more) = match byte >> 6 {
            0 => (0, byte.into()),
            1 => (0, u16::from_be_bytes([byte & 63, bytes.next()?])),
            _ => ((byte >> 2 & 31) + 1, (byte & 3).into()),
        };
        registers.resize(registers.len() + usize::from(more) + 1, rank);
    }
    (registers.len() == REGISTERS).then_some(registers)
}

/// Returns `None` if the dense format is needed.
fn encode_sparse(registers: &[u8]) -> Option<Vec<u8>> {
    let mut string = HEADER.to_vec();
    string[FORMAT_AT] = SPARSE;
    for run in registers.chunk_by(u8::eq) {
        match (run[0], run.len() - 1) {
            (0, more @ ..64) => string.push(more as u8),
            (0, more) => string.extend((0x4000 | more as u16).to_be_bytes()),
            (rank @ ..=32, _) => string.extend(run.chunks(4).map(|run| 0x80 | (rank - 1) << 2 | (run.len() as u8 - 1))),
            _ => return None,
        }
        if string.len() > SPARSE_BYTES_MAX {
            return None;
        }
    }
    Some(string)
}

/// The correction for the share `x` of empty registers: `x + Σ x^(2^k) · 2^(k-1)`.
fn sigma(x: f64) -> f64 {
    let powers = std::iter::successors(Some(x * x), |power| Some(power * power));
    (0..64).zip(powers).fold(x, |sum, (k, power)| sum + power * (1_u64 << k) as f64)
}

/// The correction for the share `1 - x` of saturated registers: `(1 - x - Σ (1 - x^(2^-k))² · 2^-k) / 3`.
fn tau(x: f64) -> f64 {
    let roots = std::iter::successors(Some(x.sqrt()), |root| Some(root.sqrt()));
    (1..64).zip(roots).fold(1.0 - x, |sum, (k, root)| sum - (1.0 - root) * (1.0 - root) / (1_u64 << k) as f64) / 3.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_keep_the_registers_and_estimates_are_close() {
        for (len, format) in [(0_i64, SPARSE), (1, SPARSE), (1_000, SPARSE), (5_000, DENSE), (100_000, DENSE)] {
            let mut sketch = HyperLogLog::default();
            (0..len).for_each(|element| _ = sketch.add(&element.to_le_bytes()));
            let string = sketch.encode();
            assert_eq!(string[FORMAT_AT], format);
            assert!((sketch.estimate() - len).abs() <= len / 40, "{len}");
            assert_eq!(HyperLogLog::decode(&string), Some(sketch));
            assert_eq!(HyperLogLog::decode(&string[..string.len() - 1]), None);
            assert_eq!(HyperLogLog::decode(&[&string[..], &[0x7f; 1 << 20]].concat()), None);
        }
    }
}
