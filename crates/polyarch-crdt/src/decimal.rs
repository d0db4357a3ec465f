//! Exact decimal numbers, in which float increments and the sums of documents are added.
//!
//! (Rejected: `f64` totals. Their sum depends on the order, a mark cannot be subtracted from them without an error, and
//! one node would not return the scores that Redis does.)

use std::fmt;

use bigdecimal::{BigDecimal, RoundingMode};
use serde::{Deserialize, Serialize};
use serde_json::Number;

use crate::totals::Amount;

/// The longest text of a number. It fits any exact sum of floats, and parsing a decimal takes quadratic time.
pub const FLOAT_BYTES_MAX: usize = 768;
/// Enough decimal places for the shortest form of every `f64`.
const PLACES_MAX: i64 = 340;

/// A finite number. It is stored and printed without an exponent.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Decimal(BigDecimal);

impl Decimal {
    /// Whether [`Decimal::parse`] accepts a text.
    pub fn is_valid(text: &[u8]) -> bool {
        parse_float(text).is_some_and(f64::is_finite)
    }

    /// Parses a number within the range of an `f64`.
    pub fn parse(text: &[u8]) -> Option<Self> {
        // Only zero can have an exponent of any size.
        if parse_float(text).filter(|number| number.is_finite())? == 0.0 {
            return Some(Self::default());
        }
        Some(Self(str::from_utf8(text).ok()?.parse().ok()?).rounded(PLACES_MAX))
    }

    /// The value of a JSON number, as it is printed.
    pub fn of_json(number: &Number) -> Self {
        if let Some(integer) = number.as_i64() {
            return Self(integer.into());
        }
        let text = number.to_string();
        // The digits of a price fit in an integer, which is much faster to read.
        if let Some((whole, fraction)) = text.split_once('.')
            && let Ok(digits) = [whole, fraction].concat().parse::<i64>()
            && digits != 0
        {
            return Self(BigDecimal::new(digits.into(), fraction.len() as i64));
        }
        Self::parse(text.as_bytes()).unwrap_or_default()
    }

    /// The nearest JSON number: a 64-bit integer if that is exact, and otherwise a finite float.
    pub fn to_json(&self) -> Number {
        if let Some(integer) = self.small_integer() {
            return integer.into();
        }
        let text = String::from(self.clone());
        let nearest = || Number::from_f64(text.parse::<f64>().ok()?.clamp(f64::MIN, f64::MAX));
        text.parse().ok().and_then(Number::from_i128).or_else(nearest).expect("a decimal is finite")
    }

    /// Whether a JSON number has exactly this value.
    pub fn fits_json(&self) -> bool {
        Self::of_json(&self.to_json()) == *self
    }

    /// The number, if it is kept without decimal places and fits. Most are, and need no conversion through text.
    fn small_integer(&self) -> Option<i64> {
        let (digits, 0) = self.0.as_bigint_and_scale() else { return None };
        i64::try_from(&*digits).ok()
    }

    pub(crate) fn is_integer(&self) -> bool {
        self.0.is_integer()
    }

    /// The digits with their sign and without trailing zeros, and how many of them follow the decimal point.
    pub fn digits(&self) -> (String, i64) {
        let (digits, places) = self.0.normalized().into_bigint_and_exponent();
        (digits.to_string(), places)
    }

    /// The quotient, with at most this many decimal places. `None` for a division by zero.
    pub fn divided(&self, divisor: u64, places: i64) -> Option<Self> {
        // The library's division computes 100 digits, one at a time. These suffice to round for any 64-bit divisor.
        let scale = places.max(self.0.fractional_digit_count()) + 21;
        let (digits, _) = self.0.with_scale(scale).into_bigint_and_exponent();
        Some(Self(BigDecimal::new(digits.checked_div(&divisor.into())?, scale)).rounded(places))
    }

    /// A bound for the length of its text, which is cheaper than printing it.
    pub fn len_max(&self) -> usize {
        let (digits, places) = self.0.as_bigint_and_scale();
        (digits.bits() / 3 + places.unsigned_abs()) as usize + "-0.".len()
    }

    /// The number with at most this many decimal places.
    #[must_use]
    pub fn rounded(self, places: i64) -> Self {
        if self.0.fractional_digit_count() <= places {
            return self;
        }
        Self(self.0.with_scale_round(places, RoundingMode::HalfEven))
    }
}

impl Amount for Decimal {
    fn plus(&self, other: &Self) -> Self {
        Self(&self.0 + &other.0)
    }

    fn minus(&self, other: &Self) -> Self {
        Self(&self.0 - &other.0)
    }
}

impl From<i128> for Decimal {
    fn from(integer: i128) -> Self {
        Self(integer.into())
    }
}

impl From<Decimal> for String {
    fn from(number: Decimal) -> Self {
        number.small_integer().map_or_else(|| number.0.normalized().to_plain_string(), |integer| integer.to_string())
    }
}

/// Reads the stored form, which can exceed the range of an `f64`.
impl TryFrom<String> for Decimal {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if text.len() > FLOAT_BYTES_MAX || text.contains(['e', 'E']) {
            return Err("a decimal is too long or has an exponent");
        }
        // A change of a sum reads the total of every process, and most totals are small integers.
        if let Ok(integer) = text.parse::<i64>() {
            return Ok(Self(integer.into()));
        }
        text.parse().map(Self).map_err(|_| "a decimal is malformed")
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = String::from(self.clone());
        f.pad_integral(!text.starts_with('-'), "", text.trim_start_matches('-'))
    }
}

/// Parses a decimal number or an infinity. As Redis does, it rejects NaN and numbers that overflow or round to zero.
pub fn parse_float(text: &[u8]) -> Option<f64> {
    if text.len() > FLOAT_BYTES_MAX {
        return None;
    }
    let number: f64 = str::from_utf8(text).ok()?.parse().ok()?;
    let mut mantissa = text.iter().take_while(|byte| !matches!(byte, b'e' | b'E'));
    let is_out_of_range = (number == 0.0 || number.is_infinite()) && mantissa.any(|byte| matches!(byte, b'1'..=b'9'));
    (!number.is_nan() && !is_out_of_range).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_finite_float_is_a_decimal() {
        let texts = "1. .5 -.5 +.5e1 +007 1.E+3 -2.50e-3 -0 0e99999999999999999999".split(' ');
        let printed: Vec<String> =
            texts.map(|text| format!("{:+}", Decimal::parse(text.as_bytes()).unwrap())).collect();
        assert_eq!(printed.join(" "), "+1 +0.5 -0.5 +5 +7 +1000 -0.0025 +0 +0");
    }

    proptest::proptest! {
        #[test]
        fn a_json_number_has_the_digits_of_its_text(text in "-?(0|[1-9][0-9]{0,19})\\.[0-9]{1,9}(e-?[0-9]{1,2})?") {
            let number: Number = text.parse().unwrap();
            let parsed = Decimal::parse(number.to_string().as_bytes()).unwrap();
            assert_eq!(Decimal::of_json(&number).0.as_bigint_and_scale(), parsed.0.as_bigint_and_scale());
        }
    }

    #[test]
    fn stored_numbers_are_exact_on_both_sides_of_64_bits() {
        for text in ["0", "-7", "1000", "0.5", "9223372036854775807", "9223372036854775808", "-9223372036854775809"] {
            let stored = Decimal::try_from(text.to_owned()).unwrap();
            assert_eq!(stored.to_string(), text);
            assert_eq!(Some(stored), Decimal::parse(text.as_bytes()));
        }
    }

    #[test]
    fn no_short_text_becomes_a_long_number() {
        for text in ["1e999999999", "1e-999999999", "inf", "nan"] {
            assert!(Decimal::parse(text.as_bytes()).is_none(), "{text}");
            assert!(Decimal::try_from(text.to_owned()).is_err(), "{text}");
        }
    }
}
