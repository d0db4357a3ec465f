//! The presentation of an array that is stored by elements and conflicts with another value at its path.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::{EMPTY_OBJECT, elements, latest, member_at, show_fields, text};
use crate::{Field, FieldPath, Record, Sibling};

/// The [kept](super::Split::kept) record in which each such array is one more value at its path, so that a reviewer
/// compares complete arrays.
pub fn with_conflicting_arrays(record: &Record) -> Cow<'_, Record> {
    let mut arrays: BTreeMap<(&str, &str), Vec<&Field>> = BTreeMap::new();
    for field in record.fields().iter().filter(|field| !field.siblings().is_empty()) {
        if let Some(array) = conflicting_array(record, field.path()) {
            arrays.entry(array).or_default().push(field);
        }
    }
    if arrays.is_empty() {
        return Cow::Borrowed(record);
    }
    let mut presented = record.clone();
    presented.retain_siblings(|path, _| conflicting_array(record, path).is_none());
    for ((path, _), fields) in arrays {
        let Some(shown) = show_fields(record, fields.into_iter(), |_, siblings| latest(siblings)) else { continue };
        let (hlc, dot) = shown.last;
        let array = member_at(&shown.value, path).map(|array| Sibling { dot, hlc, value: text(array) });
        presented.add_siblings(&path.into(), array);
    }
    Cow::Owned(presented)
}

/// The path and the form of the outermost array that contains a field and has another value at its path.
fn conflicting_array<'p>(record: &Record, field: &'p FieldPath) -> Option<(&'p str, &'p str)> {
    if !field.is_of_the_application() || !elements::is_in_array(field.as_str()) {
        return None;
    }
    elements::containers(field.as_str()).filter(|(_, form)| !form.is_empty()).find(|(path, form)| {
        let mut all = record.fields_from(&format!("{path}/~[")).iter().filter(|field| !field.siblings().is_empty());
        let has_other_form = |field: &Field| !field.path().as_str()[path.len() + 1..].starts_with(form);
        record.siblings(&FieldPath::from(*path)).iter().any(|sibling| sibling.value != EMPTY_OBJECT)
            || all.next().is_some_and(has_other_form)
            || all.next_back().is_some_and(has_other_form)
    })
}
