//! What an application's type does with JSON. Serde does not describe a type, so these functions try values on it.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::document::{Declarations, Form, member_path, normalized, sums, unescaped};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::decoding::{from_json, values_in};

/// A hash set of two elements keeps their order in half of all round trips.
const ORDER_PROBES: usize = 48;

pub(super) type Members = Map<String, Value>;

/// A type without its type parameter.
#[derive(Debug, Clone, Copy)]
pub(super) struct Model {
    /// Deserializes a document, and serializes the result.
    pub(super) round_trip: fn(Value) -> Result<Value, serde_json::Error>,
}

impl Model {
    pub(super) fn of<T: Serialize + DeserializeOwned>() -> Self {
        Self { round_trip: |json| serde_json::to_value(from_json::<T>(json)?) }
    }

    /// The member of `object` that the type reads as its field `name`, because of `#[serde(alias)]`. `object` is a part
    /// of `document`, and `value` is valid for the field.
    pub(super) fn alias(self, document: &Value, object: &Members, name: &str, value: &Value) -> Option<String> {
        let pointer = pointer_of(document, object)?;
        let mut probe = document.clone();
        probe.pointer_mut(&pointer)?[name] = value.clone();
        (self.round_trip)(probe.clone()).err().filter(|error| error.to_string().starts_with("duplicate field"))?;
        let is_alias = |other: &&String| {
            let mut probe = probe.clone();
            probe.pointer_mut(&pointer).and_then(Value::as_object_mut).map(|members| members.remove(*other));
            (self.round_trip)(probe).is_ok()
        };
        object.keys().find(is_alias).cloned()
    }

    /// The stored form of each element of `read`, which the type may have renamed and sorted. `stored` is an array in
    /// `document`.
    pub(super) fn originals<'a>(self, document: &Value, stored: &'a [Value], read: &[Value]) -> Option<Vec<&'a Value>> {
        let is_it = |one: &Value| one.as_array().is_some_and(|items| std::ptr::eq(&items[..], stored));
        let (pointer, _) = values_in(String::new(), document).find(|(_, one)| is_it(one))?;
        let mut probe = document.clone();
        let mut by_form: BTreeMap<String, Vec<&Value>> = BTreeMap::new();
        for item in stored.iter().rev() {
            *probe.pointer_mut(&pointer)? = vec![item.clone()].into();
            let form = (self.round_trip)(probe.clone()).ok()?.pointer(&pointer)?[0].to_string();
            by_form.entry(form).or_default().push(item);
        }
        read.iter().map(|item| by_form.get_mut(&item.to_string())?.pop()).collect()
    }

    /// `base` with the members of a concurrent value that neither it nor the type has.
    pub(super) fn with_unknown_members(self, base: Value, other: &Value) -> Value {
        fn add(base: &mut Value, other: &Value, read: &Value) {
            let (Value::Object(base), Value::Object(other)) = (base, other) else { return };
            for (name, one) in other {
                match (base.get_mut(name), read.get(name)) {
                    (Some(base), Some(read)) => add(base, one, read),
                    (None, None) => drop(base.insert(name.clone(), one.clone())),
                    _ => {}
                }
            }
        }
        let Ok(read) = (self.round_trip)(other.clone()) else { return base };
        let mut result = base.clone();
        add(&mut result, other, &read);
        // The alias of a field that `base` has only looks unknown.
        if (self.round_trip)(result.clone()).is_ok() { result } else { base }
    }

    /// `after` with the sums that the type omits because they have reached 0. Their removal would reset them instead.
    pub(super) fn with_zeros(self, declared: &Declarations, before: &Value, after: &Value) -> Value {
        let mut places = Vec::new();
        find_removed_sums(declared, "", before, after, &mut places);
        let with_zeros = |places: &[(String, &str)]| {
            let mut result = after.clone();
            for (object, name) in places {
                result.pointer_mut(object).expect("it was found in `after`")[name] = 0.into();
            }
            result
        };
        if !places.is_empty() {
            // An option and the entry of a map keep a 0, so their absence means something else.
            let read = (self.round_trip)(with_zeros(&places)).unwrap_or_default();
            places.retain(|(object, name)| {
                read.pointer(object).is_some_and(|object| object.is_object() && object.get(name).is_none())
            });
        }
        with_zeros(&places)
    }

    /// What the type reads at a pointer of `document` if its object does not have that member.
    pub(super) fn default_at(self, document: &Value, pointer: &str) -> Option<Value> {
        let (object, name) = pointer.rsplit_once('/')?;
        let mut probe = document.clone();
        probe.pointer_mut(object)?.as_object_mut()?.remove(&unescaped(name));
        (self.round_trip)(probe).ok()?.pointer(pointer).cloned()
    }

    /// Whether the type has an enum at a pointer.
    pub(super) fn is_enum(self, document: &Value, pointer: &str) -> bool {
        let mut probe = document.clone();
        probe.pointer_mut(pointer).into_iter().for_each(|value| *value = true.into());
        let message = (self.round_trip)(probe).err().map(|error| error.to_string()).unwrap_or_default();
        message.contains("tagged enum") || message.contains("expected string or map")
    }

    /// Whether `object`, a part of `document` that the type has read as `before`, is replaced by another variant.
    pub(super) fn changes_variant(self, document: &Value, object: &Members, before: &Members, after: &Members) -> bool {
        let Some(pointer) = pointer_of(document, object).filter(|pointer| self.is_enum(document, pointer)) else {
            return false;
        };
        let mut probe = document.clone();
        probe.pointer_mut(&pointer).into_iter().for_each(|value| *value = Members::new().into());
        let message = (self.round_trip)(probe).err().map(|error| error.to_string()).unwrap_or_default();
        let lacks_member = |one: &Members, other: &Members| other.keys().any(|name| !one.contains_key(name));
        match message.split_once("missing field `").and_then(|(_, rest)| rest.split_once('`')) {
            Some((tag, _)) => before.get(tag) != after.get(tag),
            None => lacks_member(before, after) && lacks_member(after, before),
        }
    }

    /// `after` with the order of `before` in each unchanged hash set. Two equal ones can have different orders.
    pub(super) fn with_order_of(self, before: &Value, after: &Value) -> Value {
        let mut reordered = Vec::new();
        find_reordered("", before, after, &mut reordered);
        let mut result = after.clone();
        for (pointer, items) in
            reordered.into_iter().filter(|(pointer, items)| self.has_no_order(after, pointer, items))
        {
            result.pointer_mut(&pointer).into_iter().for_each(|array| *array = items.into());
        }
        result
    }

    /// Whether the array at a pointer is a set that does not keep its order. It has `items` in another order.
    fn has_no_order(self, document: &Value, pointer: &str, items: &[Value]) -> bool {
        let read = |items: Value| {
            let mut probe = document.clone();
            *probe.pointer_mut(pointer)? = items;
            (self.round_trip)(probe).ok()?.pointer(pointer)?.as_array().cloned()
        };
        let is_set = read([items, &items[..1]].concat().into()).is_some_and(|read| read.len() == items.len());
        let reversed: Vec<Value> = items.iter().rev().cloned().collect();
        let mut orders = [items, &reversed].into_iter().cycle().take(ORDER_PROBES);
        is_set && orders.any(|order| read(order.into()).is_some_and(|read| read != order))
    }
}

fn pointer_of(document: &Value, object: &Members) -> Option<String> {
    let is_it = |one: &Value| one.as_object().is_some_and(|members| std::ptr::eq(members, object));
    values_in(String::new(), document).find(|(_, one)| is_it(one)).map(|(pointer, _)| pointer)
}

/// Collects the arrays of `before` whose elements `after` has in another order.
fn find_reordered<'a>(pointer: &str, before: &'a Value, after: &Value, found: &mut Vec<(String, &'a [Value])>) {
    let sorted = |items: &[Value]| {
        let mut texts: Vec<String> = items.iter().map(Value::to_string).collect();
        texts.sort_unstable();
        texts
    };
    match (before, after) {
        _ if before == after => {}
        (Value::Object(members), _) => {
            for (name, one) in members {
                find_reordered(&member_path(pointer, name), one, &after[name], found);
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() && sorted(old) == sorted(new) => {
            found.push((pointer.to_owned(), old));
        }
        (Value::Array(old), Value::Array(new)) => {
            for (index, (one, other)) in old.iter().zip(new).enumerate() {
                find_reordered(&format!("{pointer}/{index}"), one, other, found);
            }
        }
        _ => {}
    }
}

/// Collects the pointers of the numbers in the objects that only `after` has, outside of arrays.
pub(super) fn find_new_numbers(pointer: &str, before: &Value, after: &Value, found: &mut Vec<String>) {
    for (name, member) in after.as_object().into_iter().flatten() {
        if member.is_object() && before[name] != *member {
            find_new_numbers(&member_path(pointer, name), &before[name], member, found);
        } else if !before.is_object() && sums::amount_of(member).is_some() {
            found.push(member_path(pointer, name));
        }
    }
}

/// Whether [`Model::with_zeros`] can have any effect.
pub(super) fn may_remove_sum(before: &Value, after: &Value) -> bool {
    match (before, after) {
        _ if before == after => false,
        (Value::Object(before), Value::Object(after)) => before.iter().any(|(name, one)| match after.get(name) {
            Some(other) => may_remove_sum(one, other),
            None => sums::amount_of(one).is_some(),
        }),
        // Only the declarations tell which elements belong together, but that is irrelevant if all have the same numbers.
        (Value::Array(before), Value::Array(after)) => {
            let values = before.iter().flat_map(|item| values_in(String::new(), item));
            let numbers: BTreeSet<String> =
                values.filter(|(_, one)| sums::amount_of(one).is_some()).map(|(pointer, _)| pointer).collect();
            after.iter().any(|item| numbers.iter().any(|pointer| item.pointer(pointer).is_none()))
        }
        _ => false,
    }
}

/// Collects the pointer in `after` of each object that has lost a sum, with the sum's name.
fn find_removed_sums<'a>(
    declared: &Declarations,
    pointer: &str,
    before: &'a Value,
    after: &Value,
    found: &mut Vec<(String, &'a str)>,
) {
    match (before, after, declared.form(pointer)) {
        (Value::Object(before), Value::Object(after), _) => {
            for (name, one) in before {
                let inner = member_path(pointer, name);
                match after.get(name) {
                    Some(other) => find_removed_sums(declared, &inner, one, other, found),
                    None if declared.is_sum(&inner) => found.push((pointer.to_owned(), name)),
                    None => {}
                }
            }
        }
        (Value::Array(before), Value::Array(after), Some(Form::Array(form))) => {
            let id = |item: &Value| form.id_of(item).map(|id| normalized(id.clone()).to_string());
            let by_id: BTreeMap<_, _> = before.iter().map(|item| (id(item), item)).collect();
            for (index, item) in after.iter().enumerate() {
                if let Some(former) = by_id.get(&id(item)) {
                    find_removed_sums(declared, &format!("{pointer}/{index}"), former, item, found);
                }
            }
        }
        _ => {}
    }
}
