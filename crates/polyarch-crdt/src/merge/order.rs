//! A total order of JSON values, for the rules that select the greatest value.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde_json::{Number, Value};

/// `null`, `false`, `true`, numbers by their size, strings, arrays, objects. Only equal texts are equal: `1` comes
/// before `1.0`.
pub(crate) fn compare(one: &Value, two: &Value) -> Ordering {
    match (one, two) {
        (Value::Bool(one), Value::Bool(two)) => one.cmp(two),
        (Value::Number(one), Value::Number(two)) => compare_numbers(one, two),
        (Value::String(one), Value::String(two)) => one.cmp(two),
        (Value::Array(one), Value::Array(two)) => {
            in_turn(one.iter().zip(two).map(|(one, two)| compare(one, two))).then_with(|| one.len().cmp(&two.len()))
        }
        (Value::Object(one), Value::Object(two)) => {
            // Sort members regardless of the order in which this build of `serde_json` keeps them.
            let (one, two): (BTreeMap<_, _>, BTreeMap<_, _>) = (one.iter().collect(), two.iter().collect());
            let members = one.iter().zip(&two).map(|(one, two)| one.0.cmp(two.0).then_with(|| compare(one.1, two.1)));
            in_turn(members).then_with(|| one.len().cmp(&two.len()))
        }
        _ => rank(one).cmp(&rank(two)),
    }
}

fn in_turn(mut orders: impl Iterator<Item = Ordering>) -> Ordering {
    orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
}

fn rank(value: &Value) -> u8 {
    match value {
        Value::Null => 0,
        Value::Bool(_) => 1,
        Value::Number(_) => 2,
        Value::String(_) => 3,
        Value::Array(_) => 4,
        Value::Object(_) => 5,
    }
}

/// Exact even for an integer that no float represents, because a comparison that rounds is not a total order.
fn compare_numbers(one: &Number, two: &Number) -> Ordering {
    let by_size = match (integer(one), integer(two)) {
        (Some(one), Some(two)) => one.cmp(&two),
        (Some(one), None) => compare_mixed(one, float(two)),
        (None, Some(two)) => compare_mixed(two, float(one)).reverse(),
        (None, None) => float(one).partial_cmp(&float(two)).unwrap_or(Ordering::Equal),
    };
    by_size.then_with(|| integer(two).is_some().cmp(&integer(one).is_some())).then_with(|| {
        // Zero has two texts, `0.0` and `-0.0`.
        float(two).is_sign_negative().cmp(&float(one).is_sign_negative())
    })
}

fn integer(number: &Number) -> Option<i128> {
    number.as_i64().map(i128::from).or_else(|| number.as_u64().map(i128::from))
}

fn float(number: &Number) -> f64 {
    number.as_f64().unwrap_or(0.0)
}

fn compare_mixed(integer: i128, float: f64) -> Ordering {
    // The conversion saturates at the ends of the range, which are far beyond every JSON integer here.
    let whole = float.trunc() as i128;
    integer.cmp(&whole).then_with(|| 0.0_f64.partial_cmp(&float.fract()).unwrap_or(Ordering::Equal))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_are_in_one_order() {
        let ordered = [
            json!(null),
            json!(false),
            json!(true),
            json!(-1e300),
            json!(i64::MIN),
            json!(-1.5),
            json!(-1),
            json!(0),
            json!(0.0),
            json!(0.5),
            json!(1),
            json!(1.0),
            json!(9_007_199_254_740_992_i64),
            json!(9_007_199_254_740_992.0),
            json!(9_007_199_254_740_993_i64),
            json!(u64::MAX),
            json!(1e300),
            json!(""),
            json!("a"),
            json!([]),
            json!([1]),
            json!([1, 0]),
            json!([2]),
            json!({}),
            json!({"a": 1}),
            json!({"a": 2}),
            json!({"b": 0}),
        ];
        for (at, one) in ordered.iter().enumerate() {
            for (other_at, other) in ordered.iter().enumerate() {
                assert_eq!(compare(one, other), at.cmp(&other_at), "{one} and {other}");
            }
        }
        assert_eq!(compare(&json!(-0.0), &json!(0.0)), Ordering::Less);
    }
}
