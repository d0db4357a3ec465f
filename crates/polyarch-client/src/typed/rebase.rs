//! Applies the changes of a typed document to the stored one, which can have members that the type does not have.
//!
//! `stored` is the document, and `before` the same after a round trip through the type, which can drop members and add
//! defaults. Neither is a change by the application. `after` is the JSON of the changed value.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use polyarch_crdt::document::{ArrayForm, Declarations, Form, is_same_value, member_path, normalized};
use serde_json::Value;

use super::model::{Members, Model};
use super::variants::{unknown_words, with_unknown_words};

/// The member that identifies the elements of an array without a declaration.
const DEFAULT_ID: &str = "id";

/// The document to store.
///
/// # Errors
/// The path of a value with unknown members, if a new value may be its changed or moved form. A guess could attach the
/// members to the wrong object.
pub(super) fn rebase(
    model: Model,
    declared: &Declarations,
    stored: &Value,
    before: &Value,
    after: &Value,
) -> Result<Value, String> {
    let mut rebase =
        Rebase { model, document: stored, declared, removed: Vec::new(), added: Vec::new(), changed: Vec::new() };
    let result = rebase.value("", stored, before, after)?;
    rebase.check_replacements()?;
    rebase.check_moves()?;
    Ok(result)
}

/// Whether the result of [`rebase`] can depend on the declared ids of lists.
pub(super) fn needs_declarations(stored: &Value, before: &Value, after: &Value) -> bool {
    match stored {
        _ if before == after => false,
        Value::Object(members) => {
            members.iter().any(|(name, one)| needs_declarations(one, &before[name], &after[name]))
        }
        Value::Array(items) if has_other_elements(items, before) => true,
        _ => has_unknown_members(stored, before),
    }
}

/// Whether the type spells an element differently, or has added a default to it.
fn has_other_elements(stored: &[Value], before: &Value) -> bool {
    let read: BTreeSet<String> = before.as_array().into_iter().flatten().map(Value::to_string).collect();
    stored.iter().any(|item| !read.contains(&item.to_string()))
}

struct Rebase<'a> {
    model: Model,
    document: &'a Value,
    declared: &'a Declarations,
    removed: Vec<Original>,
    added: Vec<Value>,
    /// The objects that were changed in place, each with its new value.
    changed: Vec<(Original, Value)>,
}

/// A value before the change.
struct Original {
    path: String,
    before: Value,
    has_unknown_data: bool,
}

impl Original {
    fn new(path: &str, stored: &Value, before: &Value) -> Self {
        // A type often omits its own empty members.
        let is_data = |value: &Value| !value.is_null() && value.as_array().is_none_or(|items| !items.is_empty());
        let has_unknown_data =
            has_more(stored, before, is_data) || (stored.is_object() && !unknown_words(stored, before).is_empty());
        Self { path: path.to_owned(), before: before.clone(), has_unknown_data }
    }
}

impl Rebase<'_> {
    fn value(&mut self, path: &str, stored: &Value, before: &Value, after: &Value) -> Result<Value, String> {
        match (stored, before, after) {
            _ if before == after => Ok(stored.clone()),
            (Value::Object(members), Value::Object(read), Value::Object(new)) => {
                if has_unknown_members(stored, before) && self.model.changes_variant(self.document, members, read, new)
                {
                    return Ok(after.clone());
                }
                let has_declared_id = path.strip_suffix("/*").is_some_and(|list| self.declared_list(list).is_some());
                if !has_declared_id {
                    self.changed.push((Original::new(path, stored, before), after.clone()));
                }
                self.object(path, members, read, new)
            }
            (Value::Array(items), Value::Array(read), Value::Array(after)) if has_unknown_members(stored, before) => {
                self.array(path, items, read, after)
            }
            (Value::Array(items), Value::Array(read), Value::Array(new)) if has_other_elements(items, before) => {
                let form = self.form_of(path, [items, read, new]);
                if self.declared_list(path).as_ref() == Some(&form) && originals(&form, items, read).is_some() {
                    return self.array(path, items, read, new);
                }
                self.remove(path, stored, before);
                self.replace(before, after);
                let originals: Vec<&Value> = if self.is_set(path) {
                    self.model.originals(self.document, items, read).unwrap_or_default()
                } else {
                    items
                        .iter()
                        .zip(read)
                        .map(|(item, read)| if is_rounded(item, read) { item } else { read })
                        .collect()
                };
                Ok(with_originals(originals, read, new))
            }
            _ => {
                self.remove(path, stored, before);
                Ok(self.replace(before, after))
            }
        }
    }

    fn object(&mut self, path: &str, stored: &Members, before: &Members, after: &Members) -> Result<Value, String> {
        let below = |name: &str| member_path(path, name);
        // A renamed field keeps its stored name, which older programs and the declarations know.
        let Self { model, document, .. } = *self;
        let may_have_alias = stored.keys().any(|name| !before.contains_key(name));
        let stored_name = |name: &String, value: &Value| {
            let is_possible = may_have_alias && !stored.contains_key(name) && before.get(name) != after.get(name);
            is_possible.then(|| model.alias(document, stored, name, value)).flatten().unwrap_or_else(|| name.clone())
        };
        let mut result = stored.clone();
        for (name, before) in before.iter().filter(|(name, _)| !after.contains_key(*name)) {
            if let Some(stored) = result.remove(&stored_name(name, before)) {
                self.remove(&below(name), &stored, before);
            }
        }
        for (name, after) in after {
            let read = before.get(name);
            let name = &stored_name(name, after);
            let value = match (stored.get(name), read) {
                (Some(stored), Some(before)) => self.value(&below(name), stored, before, after)?,
                (Some(Value::Object(stored)), None) if let Value::Object(after) = after => {
                    self.object(&below(name), stored, &Members::new(), after)?
                }
                (None, Some(default)) if default == after => continue,
                _ => self.add(after),
            };
            result.insert(name.clone(), value);
        }
        Ok(Value::Object(result))
    }

    /// Pairs elements by their ids, or else by their equal JSON.
    fn array(&mut self, path: &str, stored: &[Value], before: &[Value], after: &[Value]) -> Result<Value, String> {
        let form = self.form_of(path, [stored, before, after]);
        // With several substitutes, the positions do not show which word each one stands for.
        let is_ambiguous = form == ArrayForm::Set
            && stored.len() == before.len()
            && unknown_words(&before.into(), &stored.into()).len() > 1
            && unknown_words(&stored.into(), &before.into()).len() > 1;
        let originals = if is_ambiguous {
            self.model.originals(self.document, stored, before)
        } else {
            originals(&form, stored, before)
        };
        let Some(originals) = originals else {
            if after.is_empty() {
                return Ok(Value::Array(Vec::new()));
            }
            return with_unknown_words(stored, before, after).ok_or_else(|| path.to_owned());
        };
        let mut unpaired: BTreeMap<_, VecDeque<_>> = BTreeMap::new();
        for (stored, before) in originals.into_iter().zip(before) {
            unpaired.entry(identity(&form, before)).or_default().push_back((stored, before));
        }
        let mut paired = BTreeSet::new();
        let mut result = Vec::new();
        for after in after {
            let id = identity(&form, after);
            result.push(match unpaired.get_mut(&id).and_then(VecDeque::pop_front) {
                Some((stored, before)) => self.value(&format!("{path}/*"), stored, before, after)?,
                None => self.add(after),
            });
            paired.insert(id);
        }
        for (id, removed) in unpaired {
            // Of several elements that look equal, it is not known which ones remain.
            if !removed.is_empty() && paired.contains(&id) {
                return Err(path.to_owned());
            }
            for (stored, before) in removed {
                self.remove(path, stored, before);
            }
        }
        Ok(Value::Array(result))
    }

    fn is_set(&self, path: &str) -> bool {
        self.declared.form(path) == Some(&Form::Array(ArrayForm::Set))
    }

    fn declared_list(&self, path: &str) -> Option<ArrayForm> {
        match self.declared.form(path) {
            Some(Form::Array(form @ ArrayForm::List(_))) => Some(form.clone()),
            _ => None,
        }
    }

    fn form_of(&self, path: &str, versions: [&[Value]; 3]) -> ArrayForm {
        let form = self.declared_list(path).unwrap_or_else(|| ArrayForm::List(DEFAULT_ID.to_owned()));
        let has_distinct_ids = |items: &[Value]| {
            let ids: BTreeSet<String> = items.iter().filter_map(|item| identity(&form, item)).collect();
            ids.len() == items.len()
        };
        if versions.into_iter().all(has_distinct_ids) { form } else { ArrayForm::Set }
    }

    /// The unchanged elements of an array are not new.
    fn replace(&mut self, before: &Value, after: &Value) -> Value {
        let (Value::Array(old), Value::Array(new)) = (before, after) else { return self.add(after) };
        let old: BTreeSet<String> = old.iter().map(Value::to_string).collect();
        let new = new.iter().filter(|item| !old.contains(&item.to_string()));
        self.added.extend(new.cloned());
        after.clone()
    }

    fn add(&mut self, after: &Value) -> Value {
        self.added.push(after.clone());
        after.clone()
    }

    fn remove(&mut self, path: &str, stored: &Value, before: &Value) {
        self.removed.push(Original::new(path, stored, before));
    }

    /// A new object can be a changed copy of a removed one that has some of its member names.
    fn check_replacements(&self) -> Result<(), String> {
        let added: BTreeSet<&str> = self.added.iter().flat_map(member_names).collect();
        for removed in self.removed.iter().filter(|removed| removed.has_unknown_data) {
            let names = member_names(&removed.before);
            if !names.is_disjoint(&added) || (names.is_empty() && !added.is_empty()) {
                return Err(removed.path.clone());
            }
        }
        Ok(())
    }

    /// An object that seems changed can be another one that was moved there, as when elements are renumbered.
    fn check_moves(&self) -> Result<(), String> {
        let added: BTreeSet<String> = self.added.iter().map(without_id).collect();
        let mut removed = BTreeMap::<String, bool>::new();
        for original in &self.removed {
            *removed.entry(without_id(&original.before)).or_default() |= original.has_unknown_data;
        }
        for (original, after) in &self.changed {
            let source = removed.get(&without_id(after));
            let is_replaced = source.is_some() || added.contains(&without_id(&original.before));
            if source == Some(&true) || (is_replaced && original.has_unknown_data) {
                return Err(original.path.clone());
            }
        }
        Ok(())
    }
}

/// `after` with the stored form of its untouched elements. The type may round them, and in a set another spelling is a new
/// element, which would undo a concurrent removal.
fn with_originals(originals: Vec<&Value>, before: &[Value], after: &[Value]) -> Value {
    let mut by_read: BTreeMap<String, VecDeque<&Value>> = BTreeMap::new();
    for (read, original) in before.iter().zip(originals) {
        by_read.entry(read.to_string()).or_default().push_back(original);
    }
    let stored =
        |item: &Value| by_read.get_mut(&item.to_string()).and_then(VecDeque::pop_front).unwrap_or(item).clone();
    after.iter().map(stored).collect()
}

/// Whether a read differs from the stored value only by the precision of `f32`, or by the spelling of numbers.
fn is_rounded(stored: &Value, read: &Value) -> bool {
    match (stored, read) {
        (Value::Object(stored), Value::Object(read)) => {
            let has_member = |(name, one)| read.get::<String>(name).is_some_and(|other| is_rounded(one, other));
            stored.len() == read.len() && stored.iter().all(has_member)
        }
        (Value::Array(stored), Value::Array(read)) => {
            stored.len() == read.len() && stored.iter().zip(read).all(|(one, other)| is_rounded(one, other))
        }
        (Value::Number(number), _) if read.is_f64() && !is_same_value(stored, read) => {
            number.as_f64().map(|exact| f64::from(exact as f32)) == read.as_f64()
        }
        _ => is_same_value(stored, read),
    }
}

fn identity(form: &ArrayForm, item: &Value) -> Option<String> {
    form.id_of(item).map(|id| normalized(id.clone()).to_string())
}

/// The stored form of each element of `before`. `None` if the type has dropped elements, or reordered some without ids.
fn originals<'a>(form: &ArrayForm, stored: &'a [Value], before: &[Value]) -> Option<Vec<&'a Value>> {
    if stored.len() != before.len() {
        return None;
    }
    if *form == ArrayForm::Set {
        let all: Value = stored.into();
        let unknown = unknown_words(&all, &before.into());
        return stored
            .iter()
            .zip(before)
            .map(|(stored, before)| agrees(stored, before, &unknown).then_some(stored))
            .collect();
    }
    let by_id: BTreeMap<_, _> = stored.iter().map(|item| (identity(form, item), item)).collect();
    before.iter().map(|item| by_id.get(&identity(form, item)).copied()).collect()
}

/// Whether two values are equal in all members that both have, apart from the `unknown` words of the first.
fn agrees(one: &Value, other: &Value, unknown: &BTreeSet<&str>) -> bool {
    match (one, other) {
        (Value::Object(one), Value::Object(other)) => {
            one.iter().all(|(name, one)| other.get(name).is_none_or(|other| agrees(one, other, unknown)))
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| agrees(one, other, unknown))
        }
        _ => is_same_value(one, other) || one.as_str().is_some_and(|word| unknown.contains(word)),
    }
}

fn without_id(value: &Value) -> String {
    let mut value = value.clone();
    if let Value::Object(members) = &mut value {
        members.remove(DEFAULT_ID);
    }
    value.to_string()
}

fn has_unknown_members(stored: &Value, before: &Value) -> bool {
    has_more(stored, before, |_| true) || (stored.is_array() && !unknown_words(stored, before).is_empty())
}

/// Counts members instead of comparing elements, because a set in the type can have another order.
fn has_more(stored: &Value, before: &Value, is_counted: fn(&Value) -> bool) -> bool {
    let known = member_counts(before, |_| true);
    member_counts(stored, is_counted).iter().any(|(path, count)| known.get(path).is_none_or(|known| known < count))
}

fn member_names(value: &Value) -> BTreeSet<&str> {
    member_counts(value, |_| true).into_keys().flatten().collect()
}

/// How often each member occurs, by the names that lead to it.
fn member_counts(value: &Value, is_counted: fn(&Value) -> bool) -> BTreeMap<Vec<&str>, usize> {
    let mut counts = BTreeMap::new();
    let mut open = vec![(Vec::new(), value)];
    while let Some((path, value)) = open.pop() {
        for item in value.as_array().into_iter().flatten() {
            open.push((path.clone(), item));
        }
        for (name, member) in value.as_object().into_iter().flatten().filter(|(_, member)| is_counted(member)) {
            let path = [path.as_slice(), &[name.as_str()]].concat();
            *counts.entry(path.clone()).or_default() += 1;
            open.push((path, member));
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Rebases the change of a type that has every member but `note`.
    fn without_notes(stored: &Value, after: &Value) -> Result<Value, String> {
        fn read(value: &Value) -> Value {
            match value {
                Value::Array(items) => items.iter().map(read).collect(),
                Value::Object(members) => {
                    members.iter().filter(|(name, _)| *name != "note").map(|(name, one)| (name, read(one))).collect()
                }
                _ => value.clone(),
            }
        }
        rebase(Model::of::<Value>(), &Declarations::NONE, stored, &read(stored), after)
    }

    #[test]
    fn only_the_applications_changes_reach_the_stored_document() {
        let cases = [
            // Unknown fields stay, even when the last known field of their object is removed.
            (json!({"a": {"x": 1, "y": 2}}), json!({"a": {"x": 1}}), json!({"a": {}}), json!({"a": {"y": 2}})),
            // A default is written only when it changes.
            (json!({}), json!({"a": 0, "b": 0}), json!({"a": 0, "b": 1}), json!({"b": 1})),
            // An integer that was read as a float is not rewritten.
            (json!({"a": 1, "b": 1}), json!({"a": 1.0, "b": 1}), json!({"a": 1.0, "b": 2}), json!({"a": 1, "b": 2})),
            (json!({"a": {"x": 1, "y": 2}}), json!({"a": {"x": 1}}), json!({"a": null}), json!({"a": null})),
            (json!([1]), json!([1]), json!([1, 2]), json!([1, 2])),
            // The type omits an empty object, and an absent option.
            (json!({"a": {"y": 2}}), json!({}), json!({"a": {"x": 1}}), json!({"a": {"x": 1, "y": 2}})),
            (json!([{"x": 1, "y": null}]), json!([{"x": 1}]), json!([{"x": 2}]), json!([{"x": 2}])),
        ];
        for (stored, before, after, expected) in cases {
            assert_eq!(rebase(Model::of::<Value>(), &Declarations::NONE, &stored, &before, &after), Ok(expected));
        }
    }

    #[test]
    fn an_element_with_an_id_keeps_its_unknown_members_when_it_changes_and_moves() {
        let stored = json!([{"id": 1, "qty": 1, "note": "a"}, {"id": 2, "qty": 1, "note": "b"}]);
        let after = json!([{"id": 3, "qty": 7}, {"id": 2, "qty": 5}, {"id": 1, "qty": 1}]);
        let expected = json!([{"id": 3, "qty": 7}, {"id": 2, "qty": 5, "note": "b"}, stored[0]]);
        assert_eq!(without_notes(&stored, &after), Ok(expected));
        assert_eq!(without_notes(&stored, &json!([{"id": 2, "qty": 1}])), Ok(json!([stored[1]])));
    }

    #[test]
    fn an_unchanged_element_without_an_id_keeps_its_unknown_members() {
        let stored = json!([{"qty": 1, "note": "a"}, {"qty": 2}]);
        assert_eq!(without_notes(&stored, &json!([{"qty": 3}, {"qty": 1}])), Ok(json!([{"qty": 3}, stored[0]])));
    }

    #[test]
    fn a_change_that_could_lose_or_misplace_unknown_members_is_rejected() {
        let item = json!({"id": 1, "note": "a"});
        let cases = [
            (json!({"a": [{"qty": 1, "note": "a"}]}), json!({"a": [{"qty": 2}]})),
            (json!({"a": [{"qty": 1, "note": "a"}, {"qty": 1}]}), json!({"a": [{"qty": 1}]})),
            (json!({"a": [item]}), json!({"a": [{"id": 2}]})),
            (json!({"a": [item], "b": []}), json!({"a": [], "b": [{"id": 1}]})),
            (json!({"a": item}), json!({"b": {"id": 1}})),
            (json!({"a": [{"note": "a"}]}), json!({"a": [{"qty": 1}]})),
            (json!({"a": {"id": 2}, "b": [item]}), json!({"a": {"id": 1}, "b": []})),
            (json!({"a": [item, {"id": 2, "qty": 2}]}), json!({"a": [{"id": 1, "qty": 2}]})),
            (json!({"a": [item]}), json!({"a": [{"id": 1, "qty": 2}, {"id": 2}]})),
        ];
        for (stored, after) in cases {
            assert!(without_notes(&stored, &after).is_err_and(|path| path.starts_with("/a")), "{stored}");
        }
    }

    #[test]
    fn a_sorted_set_of_renamed_variants_loses_only_the_removed_one() {
        #[derive(PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
        enum Tag {
            #[serde(alias = "a_old")]
            A,
            #[serde(alias = "b_old")]
            B,
        }
        let [stored, before, after] = [json!(["b_old", "a_old"]), json!(["A", "B"]), json!(["B"])];
        assert_eq!(
            rebase(Model::of::<BTreeSet<Tag>>(), &Declarations::NONE, &stored, &before, &after),
            Ok(json!(["b_old"]))
        );
    }

    #[test]
    fn a_type_that_sorts_its_elements_needs_their_ids() {
        let stored = json!([{"sku": "b", "note": 2}, {"sku": "a", "note": 1}]);
        let before = json!([{"sku": "a"}, {"sku": "b"}]);
        let after = json!([{"sku": "a"}]);
        assert!(needs_declarations(&stored, &before, &after));
        let mut declared = Declarations::NONE;
        assert!(rebase(Model::of::<Value>(), &declared, &stored, &before, &after).is_err());
        declared.forms.push(("".parse().unwrap(), "@list:sku".parse().unwrap()));
        assert_eq!(rebase(Model::of::<Value>(), &declared, &stored, &before, &after), Ok(json!([stored[1]])));
    }
}
