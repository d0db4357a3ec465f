//! The sorted set: members whose scores are cells.

use bytes::{Buf, Bytes};

use super::Collection;
use crate::{Draft, Float, parse_float};

const SIGN: u64 = 1 << 63;

#[derive(Debug)]
pub(super) struct SortedSet;

impl Collection for SortedSet {
    fn name(&self) -> &'static str {
        "zset"
    }

    fn position(&self) -> usize {
        3
    }

    fn marker_path(&self) -> &'static str {
        "/type/set/list/zset"
    }

    fn key_tag(&self) -> u8 {
        b'z'
    }

    fn key_terminator(&self) -> u8 {
        2
    }

    fn has_long_names(&self) -> bool {
        true
    }

    fn has_values(&self) -> bool {
        true
    }

    fn sort_key(&self, member: &[u8], record: &Draft) -> Option<Vec<u8>> {
        Some(sort_key(score_of(&record.value().unwrap_or_default()), member))
    }

    fn element_of_sort_key(&self, sort_key: Bytes) -> Bytes {
        split_sort_key(sort_key).0
    }

    fn stored_value(&self, shown: Bytes, _: Option<&[u8]>) -> Result<Bytes, &'static str> {
        parse_float(shown.trim_ascii()).map(score_text).ok_or("a score that is not a number")
    }

    fn to_json(&self, elements: Vec<(String, String)>) -> (&'static str, serde_json::Value) {
        ("members", elements.into_iter().collect())
    }
}

/// The score that is nearest to a cell's value. Concurrent increments can add up to an infinite one.
pub(crate) fn score_of(value: &[u8]) -> f64 {
    str::from_utf8(value).ok().and_then(|text| text.parse().ok()).map_or(0.0, normalized)
}

pub(crate) fn score_text(score: f64) -> Bytes {
    Float::from(normalized(score)).to_string().into()
}

/// Replaces NaN and -0 with 0.
pub(crate) fn normalized(score: f64) -> f64 {
    if score.is_nan() || score == 0.0 { 0.0 } else { score }
}

/// Eight bytes that sort as the score does, and then the member.
pub(crate) fn sort_key(score: f64, member: &[u8]) -> Vec<u8> {
    let bits = normalized(score).to_bits();
    let ordered = if bits & SIGN == 0 { bits | SIGN } else { !bits };
    [&ordered.to_be_bytes(), member].concat()
}

pub(crate) fn split_sort_key(mut key: Bytes) -> (Bytes, f64) {
    let ordered = key.get_u64();
    (key, f64::from_bits(if ordered & SIGN == 0 { !ordered } else { ordered & !SIGN }))
}
