//! The result of a query, computed from a scan by the rules of the manual. It shares no code with the engine.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use serde_json::{Number, Value, json};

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
    let sort: Vec<&str> =
        query["sort"].as_str().into_iter().chain(query["order"].as_array().into_iter().flatten().map(text)).collect();
    let directed = |order: Ordering, path: &str| {
        if path.starts_with('-') == (query["reverse"] == true) { order } else { order.reverse() }
    };
    let mut found: Vec<_> = scan.iter().filter(|(key, document)| selects(query, key, document)).collect();
    found.sort_by(|(key, document), (other_key, other)| {
        let by_paths = sort.iter().map(|signed| {
            let path = signed.trim_start_matches('-');
            let rank = |document| values(document, path).pop().map(|value| Rank::of(&meaning(path, value)));
            directed(rank(document).cmp(&rank(other)), signed)
        });
        by_paths.fold(Ordering::Equal, Ordering::then).then(directed(key.cmp(other_key), sort.first().unwrap_or(&"")))
    });
    found.into_iter().skip(query["skip"].as_u64().unwrap_or(0) as usize).map(|(key, _)| key.clone()).collect()
}

/// A document with only the query's fields, which are top-level members.
pub(super) fn selected(document: &Value, query: &Value) -> Value {
    match query["fields"].as_array() {
        None => document.clone(),
        Some(_) if document.is_array() => Value::Array(Vec::new()),
        Some(paths) => {
            paths.iter().map(text).filter_map(|path| Some((&path[1..], document.pointer(path)?.clone()))).collect()
        }
    }
}

/// What a value stands for, if its path is named after a type or is a sum. All times are full hours of one day.
fn meaning(path: &str, value: &Value) -> Value {
    match (path, value.as_str()) {
        ("/number" | "/stock", Some(digits)) => digits.parse().map_or_else(|_| value.clone(), Value::Number),
        ("/text", Some(text)) => text.to_lowercase().replace('é', "e").into(),
        ("/time", Some(time)) => {
            (time[11..13].parse::<i8>().unwrap() - time[19..22].parse::<i8>().unwrap()).to_string().into()
        }
        _ => value.clone(),
    }
}

/// A document with the query's defaults.
fn completed(document: &Value, query: &Value) -> Value {
    fn complete(value: &mut Value, names: &[&str], default: &Value) {
        match (value, names) {
            (Value::Object(members), [name]) => _ = members.entry(*name).or_insert_with(|| default.clone()),
            (Value::Array(items), ["*", rest @ ..]) => items.iter_mut().for_each(|item| complete(item, rest, default)),
            (Value::Object(members), [name, rest @ ..]) if members.contains_key(*name) => {
                complete(&mut members[*name], rest, default);
            }
            _ => {}
        }
    }
    let mut document = document.clone();
    for (path, default) in query["defaults"].as_object().into_iter().flatten() {
        complete(&mut document, &path.split('/').skip(1).collect::<Vec<_>>(), default);
    }
    document
}

/// What a condition or a total sees at a path.
fn meanings(document: &Value, path: &str, query: &Value) -> Vec<Value> {
    let document = if query["defaults"].get(path).is_some() { &completed(document, query) } else { document };
    visible(document, path, query).into_iter().map(|value| meaning(path, value)).collect()
}

/// The values at a path. If the query is about one element of a list, that list has no other.
fn visible<'a>(document: &'a Value, path: &str, query: &Value) -> Vec<&'a Value> {
    let Some(list) = query["list"].as_str().filter(|list| path.starts_with(list)) else {
        return values(document, path);
    };
    values(values(document, list)[query["element"].as_u64().unwrap() as usize], &path[list.len()..])
}

/// What totals see at a path with at most one `*`: the value of each element that meets the conditions on its own. A
/// document without elements counts as one.
fn counted(document: &Value, path: &str, query: &Value) -> Vec<Option<Value>> {
    let list = path.find('*').map(|at| &path[..=at]);
    let len = list.map_or(0, |list| values(document, list).len());
    if len == 0 {
        return vec![meanings(document, path, query).pop()];
    }
    let about = |element: usize| {
        let mut query = query.clone();
        query["list"] = json!(list);
        query["element"] = json!(element);
        query
    };
    let matching = (0..len).map(about).filter(|query| meets(query, document));
    matching.map(|query| meanings(document, path, &query).pop()).collect()
}

pub(super) fn totals(scan: &Scan, query: &Value) -> Vec<Total> {
    let mut groups: BTreeMap<Rank, (u64, i128)> = BTreeMap::new();
    if query["by"].is_null() {
        groups.insert(Rank::Absent, (0, 0));
    }
    for key in keys(scan, query) {
        let at = |name: &str| query[name].as_str().map_or_else(|| vec![None], |path| counted(&scan[&key], path, query));
        let amount: i128 = at("sum").iter().flatten().filter_map(Value::as_number).map(thousandths).sum();
        let own: BTreeSet<Rank> = at("by").iter().map(|value| value.as_ref().map_or(Rank::Absent, Rank::of)).collect();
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
pub(super) fn parse_totals(totals: &Value, query: &Value) -> Vec<Total> {
    let parse = |total: &Value| {
        let group = total.get("group").map_or(Rank::Absent, |group| Rank::of(&meaning(text(&query["by"]), group)));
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
        && meets(query, document)
}

fn meets(query: &Value, document: &Value) -> bool {
    query["where"].as_array().into_iter().flatten().all(|condition| holds(condition, document, query))
}

fn holds(condition: &Value, document: &Value, query: &Value) -> bool {
    let path = condition["path"].as_str().unwrap_or_default();
    let operand = &condition["value"];
    let operands = || operand.as_array().unwrap().iter();
    let all_hold = |group: &Value, value, query| group.as_array().unwrap().iter().all(|one| holds(one, value, query));
    let found = meanings(document, path, query);
    let has = |operator, operand| found.iter().any(|value| compares(value, operator, &meaning(path, operand)));
    let of_element = query["defaults"]
        .get(format!("{path}/*/m"))
        .map(|default| json!({"defaults": {"/m": default}}))
        .unwrap_or_default();
    match condition["op"].as_str().unwrap_or("eq") {
        "exists" => !visible(document, path, query).is_empty(),
        "absent" => visible(document, path, query).is_empty(),
        "any" => operands().any(|group| all_hold(group, document, query)),
        "element" => {
            visible(document, &format!("{path}/*"), query).into_iter().any(|one| all_hold(operand, one, &of_element))
        }
        "in" => operands().any(|one| has("eq", one)),
        "nin" => !operands().any(|one| has("eq", one)),
        operator => has(operator, operand),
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
        "contains" => value.as_str().is_some_and(|value| value.contains(text(operand))),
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

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}
