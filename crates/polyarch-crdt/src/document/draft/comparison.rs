//! The comparison of a new value with the read, and its storage in the declared forms.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde_json::Value;

use super::{Assumed, Edits, WritingNode};
use crate::document::pointer::{is_within, member_path};
use crate::document::{
    ArrayForm, DocumentError, FIELD_BYTES_MAX, PATHS_BYTES_MAX, STORED_FIELD_BYTES_MAX, check_length, text, value_of,
};
use crate::position::{self, End};
use crate::{CausalContext, FieldPath, Record, seeded_bug};

/// Collects the edits that turn the read into new values.
pub(super) struct Comparison<'a> {
    pub(super) node: WritingNode<'a>,
    pub(super) record: &'a Record,
    /// It is empty for a rewrite.
    pub(super) read: &'a CausalContext,
    pub(super) assumed: &'a Assumed,
    /// Whether a changed sum is added to, instead of overwritten.
    pub(super) adds: bool,
    /// As for [`Draft::restoring`](super::Draft::restoring).
    pub(super) restores: bool,
    /// The fields that are written even if they are equal.
    pub(super) forced: Vec<&'a str>,
    /// The total length of the paths so far.
    pub(super) bytes: usize,
    pub(super) edits: &'a mut Edits,
}

impl Comparison<'_> {
    /// Writes the parts of a value that differ from the read.
    pub(super) fn change(&mut self, path: &str, new: &Value) -> Result<(), DocumentError> {
        let is_whole = || self.read.is_whole(path) || self.is_declared_whole(path);
        let Some(members) = new.as_object().filter(|members| !members.is_empty() && !is_whole()) else {
            if !self.differs(path, new) {
                return Ok(());
            }
            check_length(path, FIELD_BYTES_MAX)?;
            return self.store(path, new);
        };
        let mut removed = self.read.members(path);
        if self.read.shows_leaf(path) && !self.read.has_shown(&path.into(), &Value::Object(Default::default())) {
            removed = BTreeSet::from([path]);
        }
        for (name, member) in members {
            let path = self.counted(member_path(path, name), STORED_FIELD_BYTES_MAX)?;
            removed.remove(&*path);
            self.change(&path, member)?;
        }
        self.edits.cleared.extend(removed.into_iter().map(FieldPath::from));
        Ok(())
    }

    /// Writes a value other than an object that is stored by its members.
    pub(super) fn store(&mut self, path: &str, new: &Value) -> Result<(), DocumentError> {
        match new {
            Value::Number(_) | Value::String(_) if self.adds && self.add(path, new)? => {}
            Value::Array(items)
                if let Some(form) = self.array_form(path)
                    && (!self.restores || has_form(path, &form, items)) =>
            {
                self.store_elements(path, &form, items)?;
            }
            _ => {
                if self.adds {
                    self.check_enclosed_sums(path, new)?;
                }
                self.put(path, text(new));
            }
        }
        Ok(())
    }

    fn is_declared_whole(&self, path: &str) -> bool {
        self.node.declarations.is_whole(path) && !(seeded_bug("leaves-stay-leaves") && self.read.shows(path))
    }

    pub(super) fn differs(&self, path: &str, new: &Value) -> bool {
        if self.forced.iter().any(|field| is_within(field, path)) {
            return true;
        }
        match new {
            _ if self.read.shows_leaf(path) => !self.read.has_shown(&path.into(), new),
            Value::Object(members) if !members.is_empty() => {
                members.len() != self.read.members(path).len()
                    || members.iter().any(|(name, member)| self.differs(&member_path(path, name), member))
            }
            _ => true,
        }
    }

    pub(super) fn put(&mut self, path: &str, value: Bytes) {
        self.edits.puts.insert(path.into(), value);
    }

    fn checked(&mut self, path: String) -> Result<String, DocumentError> {
        self.counted(path, FIELD_BYTES_MAX)
    }

    fn counted(&mut self, path: String, bytes_max: usize) -> Result<String, DocumentError> {
        self.bytes += path.len();
        check_length(&path, bytes_max)?;
        if self.bytes > PATHS_BYTES_MAX { Err(DocumentError::TooManyFields) } else { Ok(path) }
    }

    /// The form in which an array is stored, unless it is one value. An array that has elements keeps its form, because
    /// two writers that both converted it would undo each other's removals.
    fn array_form(&self, path: &str) -> Option<ArrayForm> {
        let declared = self.node.declarations.array_form(path)?;
        let field = FieldPath::from(path);
        let mut values = self.record.siblings(&field).iter().map(value_of);
        let has_no_elements = !self.read.shows_leaf(path)
            || self.read.has_shown(&field, &Value::Array(Vec::new()))
            || values.any(|value| !value.is_array() && self.read.has_shown(&field, &value));
        let is_converted = has_no_elements || seeded_bug("convert-on-write");
        (is_converted || self.read.array_form(path) == Some(declared)).then(|| declared.clone())
    }

    fn store_elements(&mut self, path: &str, form: &ArrayForm, items: &[Value]) -> Result<(), DocumentError> {
        let is_known = self.read.array_form(path) == Some(form);
        if !is_known && self.read.shows(path) {
            // The value that the array replaces can hide elements of this form.
            self.edits.cleared.insert(path.into());
        }
        let anchor = self.checked(form.anchor(path))?;
        if !is_known || self.read.dots(&FieldPath::from(&*anchor)).is_empty() {
            self.put(&anchor, Bytes::from_static(b"true"));
        }
        let mut removed = if is_known { self.read.members(path) } else { BTreeSet::new() };
        let mut elements = Vec::with_capacity(items.len());
        let mut distinct = BTreeSet::new();
        for (index, item) in items.iter().enumerate() {
            let element = form.id_of(item).map(|id| self.checked(form.element(path, id))).transpose()?;
            let is_distinct = element.as_ref().is_some_and(|element| distinct.insert(element.clone()));
            if let (ArrayForm::List(id), false) = (form, is_distinct) {
                return Err(DocumentError::ElementId { path: path.to_owned(), index, id: id.clone() });
            }
            let Some(element) = element else { continue };
            removed.remove(&*element);
            self.change(&element, if *form == ArrayForm::Set { &Value::Bool(true) } else { item })?;
            if let ArrayForm::List(id) = form {
                // The field of its position is no longer than that of its id.
                self.checked(member_path(&element, id))?;
                self.restore_id(&element, id, item);
            } else if self.adds && !self.read.shows(&element) {
                self.check_enclosed_sums(&element, item)?;
            }
            elements.push(element);
        }
        self.edits.cleared.extend(removed.into_iter().map(FieldPath::from));
        if *form != ArrayForm::Set {
            self.place(&elements);
        }
        Ok(())
    }

    /// Stores the id of a changed element again if a concurrent removal has left it only in the element's path. Otherwise
    /// the element would vanish with its last other member.
    fn restore_id(&mut self, element: &str, name: &str, item: &Value) {
        let path = member_path(element, name);
        let is_lost = self.read.shows_leaf(&path) && self.read.dots(&FieldPath::from(&*path)).is_empty();
        if is_lost && self.differs(element, item) && !self.is_declared_whole(element) {
            self.put(&path, text(&item[name]));
        }
    }

    /// Keeps the longest run of elements that are still in order, and gives the others new positions.
    fn place(&mut self, elements: &[String]) {
        let read = self.read;
        let position = |element: &String| read.position(element).filter(|_| read.shows(element));
        let kept = longest_run(&elements.iter().map(position).collect::<Vec<_>>());
        debug_assert!(kept.iter().map(|index| position(&elements[*index])).is_sorted_by(|one, next| one < next));
        let WritingNode { dot, now_ms, .. } = self.node;
        let mut previous: Option<Bytes> = None;
        for (index, element) in elements.iter().enumerate() {
            let next = kept.range(index..).next().and_then(|next| position(&elements[*next]));
            let placed = match (previous.as_deref(), next) {
                (_, Some(own)) if kept.contains(&index) => Bytes::copy_from_slice(own),
                (Some(previous), Some(next)) => position::between(previous, next, dot),
                (None, Some(next)) => position::beyond(End::Left, Some(next), now_ms, dot),
                (previous, None) => position::beyond(End::Right, previous, now_ms, dot),
            };
            if !kept.contains(&index) {
                self.edits.positions.insert(FieldPath::from(&**element), placed.clone());
            }
            previous = Some(placed);
        }
    }
}

/// Whether each element of an array can have fields of its own.
fn has_form(path: &str, form: &ArrayForm, items: &[Value]) -> bool {
    let mut distinct = BTreeSet::new();
    let mut is_valid =
        |element: String| element.len() <= FIELD_BYTES_MAX && (distinct.insert(element) || *form == ArrayForm::Set);
    items.iter().all(|item| form.id_of(item).is_some_and(|id| is_valid(form.element(path, id))))
}

/// The indexes of a longest strictly increasing subsequence of the positions that exist.
pub(crate) fn longest_run<T: Ord>(positions: &[Option<T>]) -> BTreeSet<usize> {
    // For each length, the run that ends with the smallest position.
    let mut ends: Vec<usize> = Vec::new();
    let mut before = vec![None; positions.len()];
    for (index, position) in positions.iter().enumerate().filter(|(_, position)| position.is_some()) {
        let len = ends.partition_point(|end| positions[*end] < *position);
        before[index] = len.checked_sub(1).map(|shorter| ends[shorter]);
        match ends.get_mut(len) {
            Some(end) => *end = index,
            None => ends.push(index),
        }
    }
    let last = ends.last().copied().filter(|_| !seeded_bug("move-everything"));
    std::iter::successors(last, |index| before[*index]).collect()
}
