//! The result of a query, computed from a scan by the rules of the manual. It shares no code with the node.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use serde_json::{Number, Value};

use crate::http::api::text;

/// The documents of a keyspace by their keys.
pub(super) type Scan = BTreeMap<String, Value>;

/// The place of a value in the order of all values.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Absent,
    Null,
    Boolean(bool),
    Thousandths(i128),
    Text(String),
    Array(String),
    Object(String),
}

impl Rank {
    fn of(value: &Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(value) => Self::Boolean(*value),
            Value::Number(number) => Self::Thousandths(thousandths(number)),
            Value::String(value) => Self::Text(value.clone()),
            Value::Array(_) => Self::Array(with_integers(value).to_string()),
            Value::Object(_) => Self::Object(with_integers(value).to_string()),
        }
    }
}

/// A group, its count and its sum.
pub(super) type Total = (Rank, u64, Option<f64>);

/// The keys of a query's documents, in its order.
pub(super) fn keys(scan: &Scan, query: &Value) -> Vec<String> {
    let mut found: Vec<(Rank, String)> = Vec::new();
    for (key, document) in scan.iter().filter(|(key, document)| selects(query, key, document)) {
        let value = query["sort"].as_str().and_then(|path| values(document, path).pop());
        found.push((value.map_or(Rank::Absent, Rank::of), key.clone()));
    }
    found.sort();
    if query["reverse"] == true {
        found.reverse();
    }
    found.into_iter().map(|(_, key)| key).collect()
}

pub(super) fn totals(scan: &Scan, query: &Value) -> Vec<Total> {
    let mut groups: BTreeMap<Rank, (u64, i128)> = BTreeMap::new();
    if query["by"].is_null() {
        groups.insert(Rank::Absent, (0, 0));
    }
    for key in keys(scan, query) {
        let at = |name: &str| query[name].as_str().map(|path| values(&scan[&key], path)).unwrap_or_default();
        let amount: i128 = at("sum").into_iter().filter_map(Value::as_number).map(thousandths).sum();
        let mut own: BTreeSet<Rank> = at("by").into_iter().map(Rank::of).collect();
        if own.is_empty() {
            own.insert(Rank::Absent);
        }
        for group in own {
            let (count, sum) = groups.entry(group).or_default();
            *count += 1;
            *sum += amount;
        }
    }
    let nearest = |sum: i128| query["sum"].is_string().then(|| format!("{sum}e-3").parse().unwrap());
    groups.into_iter().map(|(group, (count, sum))| (group, count, nearest(sum))).collect()
}

/// The member `totals` of a response.
pub(super) fn parse_totals(totals: &Value) -> Vec<Total> {
    let parse = |total: &Value| {
        let group = total.get("group").map_or(Rank::Absent, Rank::of);
        (group, total["count"].as_u64().unwrap(), total["sum"].as_f64())
    };
    totals.as_array().unwrap().iter().map(parse).collect()
}

/// The values of a document at a path.
pub(super) fn values<'a>(document: &'a Value, path: &str) -> Vec<&'a Value> {
    let mut found = vec![document];
    for name in path.split('/').skip(1) {
        let members = |value: &'a Value| -> Vec<&'a Value> {
            match value {
                Value::Array(items) if name == "*" => items.iter().collect(),
                Value::Object(members) if name == "*" => members.values().collect(),
                _ => value.pointer(&format!("/{name}")).into_iter().collect(),
            }
        };
        found = found.into_iter().flat_map(members).collect();
    }
    found
}

fn selects(query: &Value, key: &str, document: &Value) -> bool {
    query["prefix"].as_str().is_none_or(|prefix| key.starts_with(prefix))
        && query["start"].as_str().is_none_or(|start| key >= start)
        && query["end"].as_str().is_none_or(|end| key < end)
        && query["where"].as_array().into_iter().flatten().all(|condition| holds(condition, document))
}

fn holds(condition: &Value, document: &Value) -> bool {
    let found = values(document, text(&condition["path"]));
    match condition["op"].as_str().unwrap_or("eq") {
        "exists" => !found.is_empty(),
        "absent" => found.is_empty(),
        operator => found.iter().any(|value| compares(value, operator, &condition["value"])),
    }
}

fn compares(value: &Value, operator: &str, operand: &Value) -> bool {
    let order = Rank::of(value).cmp(&Rank::of(operand));
    let has_type = discriminant(value) == discriminant(operand);
    match operator {
        "eq" => order.is_eq(),
        "ne" => order.is_ne(),
        "lt" => has_type && order.is_lt(),
        "lte" => has_type && order.is_le(),
        "gt" => has_type && order.is_gt(),
        "gte" => has_type && order.is_ge(),
        "in" => operand.as_array().unwrap().iter().any(|one| compares(value, "eq", one)),
        "prefix" => value.as_str().is_some_and(|value| value.starts_with(text(operand))),
        _ => panic!("`{operator}` is no operator"),
    }
}

/// The numbers of the tests have at most three decimal places.
fn thousandths(number: &Number) -> i128 {
    match number.as_i128() {
        Some(integer) => integer * 1_000,
        None => format!("{:.3}", number.as_f64().unwrap()).replace('.', "").parse().unwrap(),
    }
}

/// The value with `20` instead of `20.0`.
fn with_integers(value: &Value) -> Value {
    match value {
        Value::Number(number) if thousandths(number) % 1_000 == 0 => {
            Number::from_i128(thousandths(number) / 1_000).unwrap().into()
        }
        Value::Array(items) => items.iter().map(with_integers).collect(),
        Value::Object(members) => members.iter().map(|(name, value)| (name.clone(), with_integers(value))).collect(),
        _ => value.clone(),
    }
}
