//! The numbers of a rule. Lua has only doubles, and a document also has 64-bit integers.
//!
//! Each large number among the candidates gets a double of its own: the nearest that no smaller one has. A rule can then
//! compare them exactly, and one that it returns is converted back.

use std::collections::BTreeMap;

use serde_json::{Number, Value};

/// From this magnitude on, several integers can have the same nearest double.
const LARGE_MIN: u128 = 1 << 53;
/// From this magnitude on, no integer is near.
const LARGE_END: u128 = 1 << 65;

/// The doubles that stand for large numbers in one call.
#[derive(Default)]
pub(super) struct Numbers {
    /// By magnitude.
    doubles: BTreeMap<u128, f64>,
    /// By the bits of their doubles.
    originals: BTreeMap<u64, Number>,
}

impl Numbers {
    pub(super) fn of<'a>(values: impl Iterator<Item = &'a Value>) -> Self {
        let mut large = Vec::new();
        values.for_each(|value| collect_large(value, &mut large));
        // Of an integer and an equal double, the integer is returned.
        large.sort_by_key(|number| (magnitude(number), number.is_f64()));
        let mut numbers = Self::default();
        let mut previous = 0.0_f64;
        for number in large {
            let magnitude = magnitude(number);
            previous = *numbers.doubles.entry(magnitude).or_insert((magnitude as f64).max(previous.next_up()));
            let bits = numbers.to_lua(number).to_bits();
            numbers.originals.entry(bits).or_insert_with(|| number.clone());
        }
        numbers
    }

    pub(super) fn to_lua(&self, number: &Number) -> f64 {
        let nearest = number.as_f64().unwrap_or_default();
        self.doubles.get(&magnitude(number)).map_or(nearest, |double| double.copysign(nearest))
    }

    /// Returns `None` for an infinity or NaN.
    pub(super) fn to_json(&self, double: f64) -> Option<Number> {
        if let Some(original) = self.originals.get(&double.to_bits()) {
            Some(original.clone())
        } else if double.fract() == 0.0 && double.abs() <= LARGE_MIN as f64 {
            Some((double as i64).into())
        } else {
            Number::from_f64(double)
        }
    }
}

fn collect_large<'a>(value: &'a Value, large: &mut Vec<&'a Number>) {
    match value {
        Value::Number(number) if (LARGE_MIN..LARGE_END).contains(&magnitude(number)) => large.push(number),
        Value::Array(items) => items.iter().for_each(|item| collect_large(item, large)),
        Value::Object(members) => members.values().for_each(|member| collect_large(member, large)),
        _ => {}
    }
}

/// The absolute value without its fraction. It is exact for every large number.
fn magnitude(number: &Number) -> u128 {
    number.as_i128().map_or_else(|| number.as_f64().unwrap_or_default().abs() as u128, i128::unsigned_abs)
}
