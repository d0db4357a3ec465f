//! What an order key shows of its value, so that totals can use the entries of an index instead of documents.

use serde_json::Value;

use super::order::{DECIMAL, kind, number_of_key, string_of_key};
use super::{QueryPath, instant};
use crate::decimal::Decimal;
use crate::document::{ValueType, normalized};

/// How a value differs from the others that have its order key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Spelling {
    /// The key has all of the value.
    Exact,
    /// A date without a time of day.
    Date,
    /// A time in UTC, with any number of decimal places.
    Utc,
    /// Any other, such as a time with an offset, a number in a string, or text with capitals.
    Other,
}

impl Spelling {
    /// All spellings, in the order of their discriminants.
    pub const ALL: [Self; 4] = [Self::Exact, Self::Date, Self::Utc, Self::Other];

    /// That of a value with this key.
    pub fn of(path: &QueryPath, value: &Value, key: &[u8]) -> Self {
        let text = match value {
            Value::Null | Value::Bool(_) => return Self::Exact,
            // A large float has other digits than the integer with its key.
            Value::Number(number) if number.as_f64().is_some_and(|float| float.abs() < 1e15) => return Self::Exact,
            Value::String(text) => text,
            _ => return Self::Other,
        };
        let may_be_time = matches!(path.value_type(), None | Some(ValueType::Time));
        if may_be_time && text.len() == instant::DATE_BYTES && text.as_bytes()[4] == b'-' {
            return if instant::parse(text).is_some() { Self::Date } else { Self::Exact };
        }
        if may_be_time && instant::may_be_utc(text) {
            return if instant::parse(text).is_some() { Self::Utc } else { Self::Exact };
        }
        match key {
            [kind::STRING, own @ .., _] if own.iter().map(|byte| byte.wrapping_sub(1)).eq(text.bytes()) => Self::Exact,
            _ => Self::Other,
        }
    }

    /// The normalized value that has this spelling and a key, if only one has.
    pub fn value(self, key: &[u8]) -> Option<Value> {
        match (self, key) {
            (Self::Date, _) => Some(string_of_key(key)?.get(..instant::DATE_BYTES)?.into()),
            (Self::Exact, [kind::NULL]) => Some(Value::Null),
            (Self::Exact, [kind::BOOLEAN, value]) => Some(Value::Bool(*value == 1)),
            (Self::Exact, [kind::NUMBER, ..]) => Some(normalized(amount_of_key(key)?.to_json().into())),
            (Self::Exact, _) => string_of_key(key).map(Value::String),
            _ => None,
        }
    }
}

/// The number in a key, unless it is a float beyond the exact integers.
pub fn amount_of_key(key: &[u8]) -> Option<Decimal> {
    let Some((is_negative, exponent, digits)) = decimal_in(key) else {
        return number_of_key(key).filter(|_| key.len() == FLOAT_KEY_BYTES).as_ref().map(Decimal::of_json);
    };
    let digits: String = digits.map(|digit| char::from(b'0' + digit)).collect();
    Decimal::parse(format!("{}0.{digits}0e{exponent}", if is_negative { "-" } else { "" }).as_bytes())
}

/// Like [`amount_of_key`] and much faster, for a number of at most 15 digits that has at most six decimal places.
#[inline]
pub fn millionths_of_key(key: &[u8]) -> Option<i64> {
    let Some((is_negative, exponent, digits)) = decimal_in(key) else {
        let float = number_of_key(key).filter(|_| key.len() == FLOAT_KEY_BYTES)?.as_f64()?;
        let millionths = (float * 1e6).round();
        // No two decimals of 15 digits have the same nearest float.
        return (millionths.abs() < 1e15 && (millionths / 1e6).to_bits() == float.to_bits())
            .then_some(millionths as i64);
    };
    let zeros = u32::try_from(exponent + 6 - digits.len() as i64).ok().filter(|_| exponent <= 9)?;
    let magnitude = digits.fold(0, |number, digit| 10 * number + i64::from(digit)) * 10_i64.pow(zeros);
    Some(if is_negative { -magnitude } else { magnitude })
}

const FLOAT_KEY_BYTES: usize = 9;

/// The sign of a declared number, and the exponent and the digits of its form `0.DIGITS`.
#[inline]
fn decimal_in(key: &[u8]) -> Option<(bool, i64, impl ExactSizeIterator<Item = u8>)> {
    let (is_negative, magnitude) = match key.strip_prefix(&DECIMAL)? {
        [1, magnitude @ .., _, _] => (true, magnitude),
        [3, magnitude @ .., _] => (false, magnitude),
        _ => (false, &b"5000"[..]),
    };
    let digit = move |byte: &u8| if is_negative { b'9' - byte } else { byte - b'0' };
    let (exponent, digits) = magnitude.split_at_checked(4)?;
    let exponent = exponent.iter().map(digit).fold(0, |number, digit| 10 * number + i64::from(digit));
    Some((is_negative, exponent - 5_000, digits.iter().map(digit)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::document::{parse, sums};
    use crate::query::typed_key;

    proptest! {
        #[test]
        fn a_key_has_the_amount_of_its_number(text in r"-?(0|[1-9][0-9]{0,9})(\.[0-9]{1,7})?(e-?[0-9])?") {
            let Ok(value) = parse(text.as_bytes()) else { return Ok(()) };
            let amount = sums::amount_of(&value).unwrap();
            for declared in [None, Some(ValueType::Number)] {
                let key = typed_key(declared, &value);
                prop_assert!(amount_of_key(&key).map_or(key.len() > FLOAT_KEY_BYTES, |own| own == amount));
                let scaled = millionths_of_key(&key).map(|own| Decimal::parse(format!("{own}e-6").as_bytes()).unwrap());
                prop_assert!(scaled.map_or(text.len() > 6 || text.contains('e'), |own| own == amount));
            }
        }
    }
}
