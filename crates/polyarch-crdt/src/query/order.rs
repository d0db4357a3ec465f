//! The order of values, as the order of byte strings.
//!
//! No key is the beginning of another, so keys can be concatenated. A key begins with its type: absent, null, booleans,
//! numbers, strings, arrays and objects.

use serde_json::{Number, Value};

use crate::document::{normalized, text};
use crate::number::as_integer;

/// The key of a missing value. It precedes all others.
pub const ABSENT: &[u8] = &[0];
/// The first key of a value that exists, and the end of all keys.
pub(super) const PRESENT: [u8; 2] = [1, 7];
/// From this magnitude on, one float stands for several integers.
const FLOAT_EXACT_MAX: f64 = (1_u64 << 53) as f64;

/// The key of a value. Values that differ only in the spelling of their numbers have the same key.
pub fn order_key(value: &Value) -> Vec<u8> {
    match value {
        Value::Null => vec![1],
        Value::Bool(value) => vec![2, u8::from(*value)],
        Value::Number(number) => number_key(number),
        Value::String(value) => text_key(4, value.as_bytes()),
        Value::Array(_) => text_key(5, &text(&normalized(value.clone()))),
        Value::Object(_) => text_key(6, &text(&normalized(value.clone()))),
    }
}

/// The length of the key that these bytes begin with, or of all of them if they end within it.
pub fn key_len(bytes: &[u8]) -> usize {
    let len = match bytes {
        [2, ..] => 2,
        [3, rest @ ..] if let Some(bits) = rest.first_chunk() => {
            let bits = u64::from_be_bytes(*bits);
            let magnitude = f64::from_bits(if bits >> 63 == 0 { !bits } else { bits }).abs();
            if magnitude >= FLOAT_EXACT_MAX { 11 } else { 9 }
        }
        [3..=u8::MAX, ..] => bytes.iter().position(|byte| *byte == 0).map_or(bytes.len(), |end| end + 1),
        _ => 1,
    };
    len.min(bytes.len())
}

/// The least byte string after all that begin with these bytes, of which the first is a type.
pub fn successor(bytes: &[u8]) -> Vec<u8> {
    let last = bytes.iter().rposition(|byte| *byte < u8::MAX).expect("a key begins with its type");
    [&bytes[..last], &[bytes[last] + 1]].concat()
}

/// UTF-8 has no byte 255, so adding 1 to each byte frees 0 for the end.
fn text_key(kind: u8, text: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(text.len() + 2);
    key.push(kind);
    key.extend(text.iter().map(|byte| byte + 1));
    key.push(0);
    key
}

/// The nearest float, and for a large number its distance from that.
fn number_key(number: &Number) -> Vec<u8> {
    let integer = as_integer(number).as_ref().unwrap_or(number).as_i128();
    let float = integer.map_or_else(|| number.as_f64().unwrap_or_default(), |integer| integer as f64);
    let bits = if float < 0.0 { !float.to_bits() } else { float.to_bits() | 1 << 63 };
    let mut key = [&[3][..], &bits.to_be_bytes()].concat();
    if float.abs() >= FLOAT_EXACT_MAX {
        let beyond_integers = if float < 0.0 { i16::MIN } else { i16::MAX };
        let distance = integer.map_or(beyond_integers, |integer| (integer - float as i128) as i16);
        key.extend((distance.cast_unsigned() ^ 1 << 15).to_be_bytes());
    }
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> Vec<u8> {
        order_key(&text.parse().unwrap())
    }

    #[test]
    fn keys_rise_with_types_and_exact_values_and_none_begins_with_another() {
        let rising = r#"null false true -1e300 -9223372036854776000.0 -9223372036854775808 -9223372036854775807 -1.5 -1
            -1e-300 0 0.1 1 9007199254740991 9007199254740992 9007199254740993 1e19 10000000000000000001
            18446744073709551615 1.8446744073709552e19 1e300 "" "\u0000" "1" "a" "a\u0000" "ab" "\uffff" "😀" [1] {}"#;
        let keys: Vec<Vec<u8>> = std::iter::once(ABSENT.to_vec()).chain(rising.split_whitespace().map(key)).collect();
        for pair in keys.windows(2) {
            assert!(successor(&pair[0]) <= pair[1], "{pair:?}");
            assert_eq!(key_len(&pair.concat()), pair[0].len(), "{pair:?}");
        }
    }

    #[test]
    fn the_spelling_of_numbers_is_irrelevant() {
        for (one, other) in [("20", "20.0"), ("0", "-0.0"), ("1e19", "10000000000000000000"), ("[2.0]", "[2]")] {
            assert_eq!(key(one), key(other), "{one}");
        }
    }
}
