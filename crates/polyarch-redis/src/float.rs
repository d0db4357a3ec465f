//! Floating-point numbers in replies.

use std::fmt;

use serde::{Deserialize, Serialize};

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
        if number == 0.0 || number.is_infinite() || (1e-6..1e17).contains(&number.abs()) {
            return write!(f, "{number}");
        }
        f.write_str(&format!("{number:e}").replace('e', "e+").replace("+-", "-"))
    }
}
