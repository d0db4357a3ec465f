//! The built-in rules that order values, by the declared type of their field.

use serde_json::Value;

use super::order::compare;
use super::{Candidate, rules};
use crate::document::{Declarations, ValueType};
use crate::query::typed_key;

/// The result of the rule with this name, or the reason why its conflict stays open. `None` if no type affects the rule.
pub fn merge_by_type(
    rule: &str,
    declarations: &Declarations,
    path: &str,
    candidates: &[Candidate],
) -> Option<Result<Value, String>> {
    match rule {
        "max" | "min" => {}
        "union" => return Some(Ok(union(declarations.type_of(&format!("{path}/*"))?, candidates))),
        _ => return None,
    }
    let values: Vec<&Value> = candidates.iter().map(|one| &one.value).filter(|value| !value.is_null()).collect();
    // Queries compare times in UTC as instants without a type too.
    let is_utc = |value: &&Value| value.as_str().is_some_and(|text| text.ends_with('Z')) && ValueType::Time.fits(value);
    let evident = || values.iter().all(is_utc).then_some(ValueType::Time);
    let Some(declared) = declarations.type_of(path).or_else(evident) else {
        return doubt(rule, candidates, &values).map(Err);
    };
    let compared = if declared.is_numeric() { ValueType::Number } else { declared };
    if let Some(misfit) = values.iter().find(|value| !compared.fits(value)) {
        return Some(Err(format!("it cannot compare the values: {}", declared.error(path, misfit))));
    }
    extreme(rule, compared, &values).map(|(_, value)| Ok(value.clone()))
}

/// The greatest or least value, with its order key. The spelling breaks a tie.
fn extreme<'a>(rule: &str, declared: ValueType, values: &[&'a Value]) -> Option<(Vec<u8>, &'a Value)> {
    values.iter().map(|value| (typed_key(Some(declared), value), *value)).max_by(|one, other| {
        let order = one.0.cmp(&other.0).then_with(|| compare(one.1, other.1));
        if rule == "max" { order } else { order.reverse() }
    })
}

/// Without a type, strings that all look like numbers or times have two orders. Only a declaration can choose.
fn doubt(rule: &str, candidates: &[Candidate], values: &[&Value]) -> Option<String> {
    values.iter().find(|value| value.is_string())?;
    let likely =
        [ValueType::Number, ValueType::Time].into_iter().find(|one| values.iter().all(|value| one.fits(value)))?;
    let untyped = (rules::RULES.iter().find(|one| one.name == rule)?.merge)("", candidates)?;
    (typed_key(Some(likely), &untyped) != extreme(rule, likely, values)?.0).then(|| {
        format!("the values have another order as {likely}s than as text; declare the type {likely} or string")
    })
}

/// Two spellings of a text are both kept, because they can be different words.
fn union(declared: ValueType, candidates: &[Candidate]) -> Value {
    let mut all = rules::union(candidates);
    if let Value::Array(elements) = &mut all {
        elements.sort_by_cached_key(|element| typed_key(Some(declared), element));
        if declared != ValueType::Text {
            elements.dedup_by_key(|element| typed_key(Some(declared), element));
        }
    }
    all
}
