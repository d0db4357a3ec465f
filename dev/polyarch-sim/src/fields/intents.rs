//! What a user means by changing one member of a document.

use std::collections::BTreeMap;

use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::document::{ArrayForm, ShownDocument, StoredForm};
use polyarch_crdt::totals::Amount;
use serde_json::{Map, Value, json};

use super::schema::Schema;
use super::workload::decimal;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Intent {
    /// Replaces what was read at the path.
    Value(Value),
    /// Like `Value`, with the 0 from which a sum starts. It yields to a concurrent value.
    Base,
    /// Adds to a sum.
    Change(Value),
    /// Removes what was read at the path.
    Remove,
    /// Like `Remove`, and also discards the node's remnants.
    Create,
    /// Writes `{}` to keep an object.
    Keep,
}

/// Derives the intents of one write.
pub(super) struct Intents<'a> {
    pub(super) read: Option<&'a ShownDocument>,
    pub(super) reading_schema: &'a Schema,
    pub(super) schema: &'a Schema,
    /// Whether the write has a context, and is no resolution.
    pub(super) adds: bool,
    /// The field that a patch writes even if it is equal.
    pub(super) named: Option<String>,
    /// Whether the node still has the plain values that were read, and so knows that they were no arrays.
    pub(super) knows_read: &'a dyn Fn(&str) -> bool,
    pub(super) found: Vec<(String, Intent)>,
    /// Whether a list has an element without a distinct id.
    pub(super) has_invalid_ids: bool,
}

impl Intents<'_> {
    /// Adds the intents for a member of the root.
    pub(super) fn change(&mut self, path: &str, old: Option<&Value>, new: Option<&Value>) {
        let Some(new) = new else { return self.push(path, Intent::Remove) };
        let stored = self.read.and_then(|read| read.forms.get(path)).filter(|_| old.is_some());
        let declared = self.schema.form(path);
        let form = match declared {
            "@set" => Some(ArrayForm::Set),
            _ => declared.strip_prefix("@list:").map(|id| ArrayForm::List(id.to_owned())),
        };
        let has_form = matches!((stored, &form), (Some(StoredForm::Elements(held, _)), Some(form)) if held == form);
        let may_have_elements = match old {
            Some(Value::Array(items)) => !items.is_empty(),
            Some(Value::Object(members)) if stored.is_none() && !members.is_empty() => false,
            Some(_) => !(self.knows_read)(path),
            None => false,
        };
        match (new, form) {
            (Value::Object(members), _)
                if !members.is_empty() && declared != "@whole" && stored != Some(&StoredForm::Whole) =>
            {
                let known = old.and_then(Value::as_object);
                if known.is_none() {
                    self.push(path, Intent::Create);
                }
                self.edit(path, known, members);
                let is_reduced = known.is_some_and(|known| known.keys().any(|name| !members.contains_key(name)));
                if is_reduced && self.schema.members("").contains(&&path[1..]) {
                    self.push(path, Intent::Keep);
                }
            }
            (Value::Array(items), Some(form)) if has_form || !may_have_elements => {
                self.elements(path, &form, old.and_then(Value::as_array).filter(|_| has_form), items);
            }
            _ => {
                if old.is_none() {
                    self.push(path, Intent::Create);
                }
                self.assign(path, old, new);
            }
        }
    }

    pub(super) fn push(&mut self, path: &str, intent: Intent) {
        self.found.push((path.to_owned(), intent));
    }

    fn assign(&mut self, path: &str, old: Option<&Value>, new: &Value) {
        let schema = if old.is_some() { self.reading_schema } else { self.schema };
        if !(self.adds && schema.form(path) == "@sum" && new.is_number() && old.is_none_or(Value::is_number)) {
            return self.push(path, Intent::Value(new.clone()));
        }
        if old.is_none() {
            self.push(path, Intent::Base);
        }
        let amount = decimal(Some(new)).minus(&decimal(old));
        if amount != Decimal::default() {
            self.push(path, Intent::Change(Value::Number(amount.to_json())));
        }
    }

    fn edit(&mut self, path: &str, old: Option<&Map<String, Value>>, new: &Map<String, Value>) {
        for name in old.into_iter().flat_map(Map::keys).filter(|name| !new.contains_key(*name)) {
            self.push(&format!("{path}/{name}"), Intent::Remove);
        }
        for (name, value) in new {
            let member = format!("{path}/{name}");
            let before = old.and_then(|old| old.get(name));
            if before != Some(value) || self.named.as_ref() == Some(&member) {
                self.assign(&member, before, value);
            }
        }
    }

    fn elements(&mut self, path: &str, form: &ArrayForm, old: Option<&Vec<Value>>, new: &[Value]) {
        let by_path = |items: &'_ [Value]| -> BTreeMap<String, Value> {
            items.iter().filter_map(|item| Some((form.element(path, form.id_of(item)?), item.clone()))).collect()
        };
        let before = old.map(|items| by_path(items)).unwrap_or_default();
        let after = by_path(new);
        self.has_invalid_ids |= *form != ArrayForm::Set && after.len() < new.len();
        if old.is_none() {
            self.push(path, Intent::Create);
            self.push(&form.anchor(path), Intent::Value(json!(true)));
        }
        for element in before.keys().filter(|element| !after.contains_key(*element)) {
            self.push(element, Intent::Remove);
        }
        for (element, item) in after.iter().filter(|(element, item)| before.get(*element) != Some(item)) {
            if !before.contains_key(element) {
                self.push(element, Intent::Create);
            }
            match item.as_object() {
                Some(members) => self.edit(element, before.get(element).and_then(Value::as_object), members),
                None => self.push(element, Intent::Value(json!(true))),
            }
        }
    }
}
