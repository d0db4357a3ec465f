//! Floating-point numbers in arguments and replies.

use std::fmt;

pub use polyarch_crdt::decimal::parse_float;
use serde::{Deserialize, Serialize};

use crate::{Arguments, ErrorReply};

pub(crate) const NOT_FLOAT: ErrorReply = ErrorReply::fixed("ERR value is not a valid float");
/// Integers up to this size are printed with all their digits.
const INTEGER_MAX: f64 = (1_u64 << 62) as f64;

/// A number that equals another if its bits do. It prints as Redis prints a score.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Float(u64);

impl Float {
    /// The number.
    pub fn get(self) -> f64 {
        f64::from_bits(self.0)
    }
}

impl From<f64> for Float {
    fn from(number: f64) -> Self {
        Self(number.to_bits())
    }
}

impl fmt::Display for Float {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = self.get();
        if number.is_nan() {
            return f.write_str("nan");
        }
        if number.is_infinite() || (number.fract() == 0.0 && number.abs() <= INTEGER_MAX) {
            return write!(f, "{number:.0}");
        }
        let scientific = format!("{number:e}");
        let (mantissa, exponent) = scientific.split_once('e').expect("a finite number has an exponent");
        let exponent: i32 = exponent.parse().expect("an exponent is an integer");
        let places = mantissa.split_once('.').map_or(0, |(_, fraction)| fraction.len() as i32) - exponent;
        if (-7..7).contains(&places) || exponent.abs() < 4 {
            return write!(f, "{number}");
        }
        write!(f, "{mantissa}e{exponent:+}")
    }
}

impl Arguments<'_> {
    /// A number, which can be infinite.
    pub(crate) fn float(self, index: usize) -> Result<f64, ErrorReply> {
        parse_float(&self.all[index]).ok_or(NOT_FLOAT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_printed_as_redis_prints_them() {
        let texts = "0 -3 inf -inf 0.1 0.30000000000000004 0.000001 1e-7 1.25e-5 1700000000.123456 \
            1.7000000001234567e+9 1152921504606846976 1e+20 12345678901234500000 -1.5e+300";
        for text in texts.split(' ') {
            assert_eq!(Float::from(parse_float(text.as_bytes()).unwrap()).to_string(), text);
        }
    }

    #[test]
    fn spaces_nan_overflows_and_underflows_are_rejected() {
        for text in ["", " 1", "1 ", "1_0", "nan", "1e309", "-1e-400"] {
            assert_eq!(parse_float(text.as_bytes()), None, "{text}");
        }
    }
}
