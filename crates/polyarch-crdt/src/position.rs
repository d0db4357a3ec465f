//! The positions of list elements, which sort as bytes.
//!
//! A position is a sequence of components, each a number and the dot of the write that chose it. The dot makes concurrent
//! pushes distinct records. A push takes its number from the clock, so those of different sites interleave by time.
//!
//! A component is the number (8 bytes), the server id (4), the epoch (4) and the seq (8), all big-endian.

use bytes::Bytes;

use crate::{Dot, seeded_bug};

const COMPONENT_BYTES: usize = 24;
/// Pushes on the left are below this number, and pushes on the right above it.
const MIDDLE: u64 = 1 << 63;
/// The least distance between pushes, which leaves numbers for insertions.
const PUSH_STEP: u64 = 1 << 8;
const NUMBERS_PER_MS: u64 = 1 << 18;
/// Halving would use up a component after 64 insertions next to one element.
const INSERT_STEP: u64 = 1 << 32;

type Component = [u8; COMPONENT_BYTES];

/// An end of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The start.
    Left,
    /// The end.
    Right,
}

/// A position beyond `outermost`, which is the position at that end.
pub fn beyond(end: End, outermost: Option<&[u8]>, now_ms: u64, dot: Dot) -> Bytes {
    let clock = now_ms.saturating_mul(NUMBERS_PER_MS).min(MIDDLE / 2);
    let outermost = outermost.map_or(MIDDLE, number_of);
    let number = match end {
        End::Left => outermost.saturating_sub(PUSH_STEP).min(MIDDLE - clock),
        End::Right => outermost.saturating_add(PUSH_STEP).max(MIDDLE + clock),
    };
    Bytes::copy_from_slice(&component(number, dot))
}

/// A position between two others. It is longer than they are if no number is left between them.
pub fn between(before: &[u8], after: &[u8], dot: Dot) -> Bytes {
    let mut position = Vec::new();
    let mut lower_components = before.chunks(COMPONENT_BYTES);
    loop {
        let lower = lower_components.next();
        let upper = after.strip_prefix(&position[..]).filter(|rest| !rest.is_empty());
        let low = lower.map_or(0, number_of);
        let high = upper.map_or(u64::MAX, number_of);
        let half = high.saturating_sub(low) / 2;
        if half > 0 {
            let number = match (lower, upper) {
                (Some(_), None) => low + half.min(INSERT_STEP),
                (None, Some(_)) => high - half.min(INSERT_STEP),
                _ => low + half,
            };
            debug_assert!(low < number && number < high);
            position.extend(component(number, dot));
            return position.into();
        }
        // No position ends with the number 0, so zeros sort before the rest of `after`.
        position.extend(lower.unwrap_or(&[0; COMPONENT_BYTES]));
    }
}

fn number_of(position: &[u8]) -> u64 {
    position.first_chunk().copied().map_or(0, u64::from_be_bytes)
}

fn component(number: u64, dot: Dot) -> Component {
    let mut bytes = [0; COMPONENT_BYTES];
    bytes[..8].copy_from_slice(&number.to_be_bytes());
    if !seeded_bug("position-without-dot") {
        bytes[8..12].copy_from_slice(&dot.origin.server_id.to_be_bytes());
        bytes[12..16].copy_from_slice(&dot.origin.epoch.to_be_bytes());
        bytes[16..].copy_from_slice(&dot.seq.to_be_bytes());
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Origin;

    /// Inserts at the ranks that `rank_of` returns for each length, and returns the length of the longest position.
    fn insert_many(rank_of: fn(usize) -> usize) -> usize {
        let dot = |server_id| Dot::new(Origin::new(server_id, 1), 1);
        let mut list = vec![beyond(End::Right, None, 5, dot(1)), beyond(End::Right, None, 5, dot(2))];
        for step in 0..1_000 {
            let rank = rank_of(list.len());
            list.insert(rank, between(&list[rank - 1], &list[rank], dot(step % 3)));
        }
        assert!(list.is_sorted_by(|one, next| one < next));
        list.iter().map(Bytes::len).max().unwrap()
    }

    #[test]
    fn insertions_keep_the_order_and_stay_short_next_to_one_element() {
        assert_eq!(insert_many(|_| 1), 2 * COMPONENT_BYTES);
        assert_eq!(insert_many(|len| len - 1), 2 * COMPONENT_BYTES);
        assert!(insert_many(|len| len / 2) < 1_000);
    }
}
