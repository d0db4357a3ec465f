//! The comparison of two versions of a document.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use serde_json::Value;

use super::conditions::ANY;
use super::guard::WriteKind;
use crate::FieldPath;
use crate::document::{
    self, ArrayForm, Declarations, Form, ValueType, elements, is_same_value, member_path, parts, sums, unescaped,
};
use crate::query::{QueryPath, instant};

/// The document or an element, before and after a write.
pub(super) struct Target<'a> {
    pub(super) path: String,
    pub(super) values: [Option<&'a Value>; 2],
}

impl Target<'_> {
    pub(super) fn kind(&self) -> WriteKind {
        match self.values {
            [_, None] => WriteKind::Delete,
            [None, _] => WriteKind::Create,
            _ => WriteKind::Update,
        }
    }
}

/// The names that lead from a value to those that may change.
pub(super) struct Allowed<'a>(Vec<&'a [String]>);

impl<'a> Allowed<'a> {
    pub(super) fn of(paths: &'a [QueryPath]) -> Self {
        Self(paths.iter().map(QueryPath::names).collect())
    }

    /// The same for the value at a relative path.
    pub(super) fn at(&self, path: &str) -> Self {
        let rest = |names: &&'a [String]| {
            let is_match = names.iter().zip(parts(path)).all(|(name, part)| name == ANY || *name == unescaped(part));
            is_match.then(|| names.get(parts(path).count()..).unwrap_or_default())
        };
        Self(self.0.iter().filter_map(rest).collect())
    }

    pub(super) fn is_all(&self) -> bool {
        self.0.iter().any(|names| names.is_empty())
    }
}

/// Whether a field is at, above or below a path.
pub(super) fn overlaps(path: &QueryPath, field: &FieldPath) -> bool {
    let is_alike =
        |(name, part): (&String, &str)| name == ANY || *name == unescaped(part) || elements::parse(part).is_some();
    field.is_of_the_application() && path.names().iter().zip(parts(field.as_str())).all(is_alike)
}

/// The first changed path at or below the values to which `names` lead from `path`.
pub(super) fn changed_path(
    declarations: &Declarations,
    path: &str,
    names: &[String],
    allowed: &Allowed<'_>,
    [before, after]: [Option<&Value>; 2],
) -> Option<String> {
    if allowed.is_all() || before.zip(after).map_or(before == after, |(before, after)| is_same_value(before, after)) {
        return None;
    }
    let below = |part: &str, values| {
        let names = names.get(1..).unwrap_or_default();
        changed_path(declarations, &format!("{path}{part}"), names, &allowed.at(part), values)
    };
    if let Some(name) = names.first().filter(|name| *name != ANY) {
        return below(&member_path("", name), [child(before, name), child(after, name)]);
    }
    let [old, new] = [before, after].map(|value| children(value, declarations.form(path)));
    let inner = paired(&old, &new).into_iter().find_map(|(part, values)| below(part, values));
    if inner.is_some() || !names.is_empty() {
        return inner;
    }
    let are_elements_free = allowed.at("/*").is_all();
    let is_changed = match (before.unwrap_or(&Value::Null), after.unwrap_or(&Value::Null)) {
        (Value::Object(_), Value::Object(_)) => false,
        (Value::Array(_), Value::Array(_)) => {
            !are_elements_free && !old.iter().map(|one| &one.0).eq(new.iter().map(|one| &one.0))
        }
        // The first allowed member needs its object.
        (Value::Null, Value::Object(_)) | (Value::Object(_), Value::Null) => allowed.0.is_empty(),
        (Value::Null, Value::Array(_)) | (Value::Array(_), Value::Null) => !are_elements_free,
        (old, new) => before.is_none() || after.is_none() || !is_alike(declarations, path, old, new),
    };
    is_changed.then(|| path.to_owned())
}

/// Whether two values differ at most in the spelling of declared numbers and of times in UTC.
pub(super) fn is_alike(declarations: &Declarations, path: &str, one: &Value, other: &Value) -> bool {
    is_same_value(one, other)
        || is_same_value(&respelled(declarations, path, one), &respelled(declarations, path, other))
}

fn respelled(declarations: &Declarations, path: &str, value: &Value) -> Value {
    match value {
        Value::Array(items) => {
            let path = member_path(path, ANY);
            items.iter().map(|item| respelled(declarations, &path, item)).collect()
        }
        Value::Object(members) => {
            let member =
                |(name, one): (&String, _)| (name.clone(), respelled(declarations, &member_path(path, name), one));
            Value::Object(members.iter().map(member).collect())
        }
        _ => {
            let spelling = match declarations.type_of(path) {
                Some(ValueType::Number | ValueType::Integer) => sums::amount_of(value).map(|number| number.to_string()),
                Some(ValueType::Time) => {
                    value.as_str().filter(|text| instant::may_be_utc(text)).and_then(instant::fixed_width)
                }
                _ => None,
            };
            spelling.map_or_else(|| value.clone(), Value::from)
        }
    }
}

/// The elements or members at a path that ends with its only `*`.
///
/// An array without ids first keeps the elements that are unchanged, also if they have moved. The others are paired in
/// their order, except in a set.
pub(super) fn elements<'a>(
    declarations: &Declarations,
    each: &QueryPath,
    documents: [Option<&'a Value>; 2],
) -> Vec<Target<'a>> {
    let names = &each.names()[..each.names().len() - 1];
    let path = each.as_str().strip_suffix("/*").expect("the guard was parsed");
    let containers = documents.map(|document| names.iter().fold(document, |value, name| child(value, name)));
    let form = declarations.form(path);
    let [Some(Value::Array(old)), Some(Value::Array(new))] = containers else {
        return by_name(path, containers, form);
    };
    if matches!(form, Some(Form::Array(ArrayForm::List(_)))) {
        return by_name(path, containers, form);
    }
    let mut sources = equal_elements(old, new, |item| respelled(declarations, each.as_str(), item));
    let kept: BTreeSet<usize> = sources.iter().flatten().copied().collect();
    let mut rest = (0..old.len()).filter(|index| !kept.contains(index));
    for source in sources.iter_mut().filter(|source| source.is_none() && form != Some(&Form::Array(ArrayForm::Set))) {
        *source = rest.next();
    }
    let target = |index: usize, values| Target { path: format!("{path}/{index}"), values };
    let present =
        sources.iter().enumerate().map(|(at, source)| target(at, [source.map(|from| &old[from]), Some(&new[at])]));
    present.chain(rest.map(|at| target(at, [Some(&old[at]), None]))).collect()
}

fn by_name<'a>(path: &str, containers: [Option<&'a Value>; 2], form: Option<&Form>) -> Vec<Target<'a>> {
    let [old, new] = containers.map(|value| children(value, form));
    paired(&old, &new).into_iter().map(|(part, values)| Target { path: format!("{path}{part}"), values }).collect()
}

/// For each new element, the index of an old one with the same `key`. No old element is used twice.
pub(super) fn equal_elements(old: &[Value], new: &[Value], key: impl Fn(&Value) -> Value) -> Vec<Option<usize>> {
    let text = |item| document::text(&document::normalized(key(item)));
    let mut unused: BTreeMap<Bytes, VecDeque<usize>> = BTreeMap::new();
    for (index, item) in old.iter().enumerate() {
        unused.entry(text(item)).or_default().push_back(index);
    }
    new.iter().map(|item| unused.get_mut(&text(item))?.pop_front()).collect()
}

/// The values to which `names` lead from the value at `path`, with their own paths.
pub(super) fn values_at<'a>(
    declarations: &Declarations,
    path: &str,
    names: &[String],
    value: &'a Value,
) -> Vec<(String, &'a Value)> {
    let Some((name, rest)) = names.split_first() else { return vec![(path.to_owned(), value)] };
    let found = if name == ANY {
        children(Some(value), declarations.form(path))
    } else {
        Vec::from_iter(child(Some(value), name).map(|member| (member_path("", name), member)))
    };
    found.into_iter().flat_map(|(part, one)| values_at(declarations, &format!("{path}{part}"), rest, one)).collect()
}

/// The old and the new value of each relative path. Those that only the new version has are last.
fn paired<'p, 'v>(
    old: &'p [(String, &'v Value)],
    new: &'p [(String, &'v Value)],
) -> Vec<(&'p str, [Option<&'v Value>; 2])> {
    let mut unpaired: BTreeMap<&str, &Value> = new.iter().map(|(part, value)| (&**part, *value)).collect();
    let mut pairs: Vec<_> =
        old.iter().map(|(part, value)| (&**part, [Some(*value), unpaired.remove(&**part)])).collect();
    pairs.extend(unpaired.into_iter().map(|(part, value)| (part, [None, Some(value)])));
    pairs
}

/// The members or elements with their relative paths. Those of a list have their ids, so none can take another's place.
fn children<'v>(value: Option<&'v Value>, form: Option<&Form>) -> Vec<(String, &'v Value)> {
    let items = match value {
        Some(Value::Object(members)) => {
            return members.iter().map(|(name, one)| (member_path("", name), one)).collect();
        }
        Some(Value::Array(items)) => items,
        _ => return Vec::new(),
    };
    let mut used = BTreeSet::new();
    let mut children = Vec::new();
    for (index, item) in items.iter().enumerate() {
        let element = match form {
            Some(Form::Array(form @ ArrayForm::List(_))) => form.id_of(item).map(|id| form.element("", id)),
            _ => None,
        };
        let part = element.filter(|part| used.insert(part.clone())).unwrap_or_else(|| format!("/{index}"));
        children.push((part, item));
    }
    children
}

fn child<'v>(value: Option<&'v Value>, name: &str) -> Option<&'v Value> {
    match value? {
        Value::Array(items) => items.get(name.parse::<usize>().ok()?),
        other => other.get(name),
    }
}
