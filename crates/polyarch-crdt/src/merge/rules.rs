//! The built-in merge rules. All except `union` select the greatest candidate by some total order.

use std::cmp::Ordering;

use serde_json::Value;

use super::Candidate;
use super::order::compare;

/// A built-in merge rule.
#[derive(Clone, Copy)]
pub struct Rule {
    /// The name by which a keyspace's rules refer to it.
    pub name: &'static str,
    /// A one-line description of its result.
    pub what: &'static str,
    pub(super) merge: fn(&str, &[Candidate]) -> Option<Value>,
}

/// The built-in rules that have no parameters.
pub const RULES: [Rule; 10] = [
    Rule { name: "all-true", what: "false if any value is false", merge: |_, all| greatest(all, |v| *v == false) },
    Rule { name: "any-true", what: "true if any value is true", merge: |_, all| greatest(all, |v| *v == true) },
    Rule { name: "keep", what: "keeps all values; reads return the latest", merge: |_, _| None },
    Rule { name: "longest", what: "the longest string", merge: |_, all| greatest(all, length) },
    Rule { name: "lww", what: "the last write, by HLC timestamp", merge: |_, all| latest(all) },
    Rule { name: "max", what: "the largest number", merge: |_, all| greatest(all, |v| v.is_number()) },
    Rule { name: "min", what: "the smallest number", merge: |_, all| smallest(all) },
    Rule { name: "prefer:first", what: "the first write, by HLC timestamp", merge: |_, all| earliest(all) },
    Rule { name: "review", what: "keeps all values until a reviewer resolves them", merge: |_, _| None },
    Rule { name: "union", what: "the distinct elements of all arrays, sorted", merge: |_, all| Some(union(all)) },
];

/// The value with the greatest key. The greatest value breaks a tie.
fn greatest<K: Ord>(candidates: &[Candidate], key: impl Fn(&Value) -> K) -> Option<Value> {
    let by_key = |one: &&Candidate, two: &&Candidate| {
        key(&one.value).cmp(&key(&two.value)).then_with(|| compare(&one.value, &two.value))
    };
    candidates.iter().max_by(by_key).map(|candidate| candidate.value.clone())
}

/// Numbers are preferred to all other types.
fn smallest(candidates: &[Candidate]) -> Option<Value> {
    let by_size = |one: &&Candidate, two: &&Candidate| -> Ordering {
        two.value.is_number().cmp(&one.value.is_number()).then_with(|| compare(&one.value, &two.value))
    };
    candidates.iter().min_by(by_size).map(|candidate| candidate.value.clone())
}

fn latest(candidates: &[Candidate]) -> Option<Value> {
    candidates.iter().max_by_key(|candidate| (candidate.hlc, candidate.dot)).map(|candidate| candidate.value.clone())
}

fn earliest(candidates: &[Candidate]) -> Option<Value> {
    candidates.iter().min_by_key(|candidate| (candidate.hlc, candidate.dot)).map(|candidate| candidate.value.clone())
}

/// The length in characters. A value that is not a string is measured as JSON.
fn length(value: &Value) -> usize {
    match value {
        Value::String(text) => text.chars().count(),
        other => other.to_string().chars().count(),
    }
}

/// A value that is not a list counts as a list of one.
pub(super) fn union(candidates: &[Candidate]) -> Value {
    let elements = candidates.iter().flat_map(|candidate| match &candidate.value {
        Value::Array(elements) => elements.as_slice(),
        other => std::slice::from_ref(other),
    });
    let mut elements: Vec<&Value> = elements.collect();
    elements.sort_unstable_by(|one, two| compare(one, two));
    elements.dedup();
    elements.into_iter().cloned().collect()
}
