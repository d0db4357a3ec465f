//! The assembly of a document from its fields.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::elements::{self, ArrayForm, form_of};
use super::pointer::{member_path, unescaped};
use super::{DOCUMENT_DEPTH_MAX, contenders, has_whole_object};
use crate::merge::order::compare;
use crate::{Dot, Field, FieldPath, Hlc, Record, Sibling, seeded_bug};

/// A document as a read returns it.
#[derive(Debug, Clone, PartialEq)]
pub struct ShownDocument {
    /// The document.
    pub value: Value,
    /// The timestamp and dot of its last write.
    pub last: (Hlc, Dot),
    /// The objects and arrays of `value` that are not stored as plain leaves.
    pub forms: BTreeMap<FieldPath, StoredForm>,
}

/// How an object or array is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoredForm {
    /// As one value.
    Whole,
    /// By elements, which have these paths in the order of the array.
    Elements(ArrayForm, Vec<String>),
}

impl ShownDocument {
    /// The returned value of each field, and each array that is stored by elements.
    pub fn leaves(&self) -> BTreeMap<FieldPath, &Value> {
        let mut leaves = BTreeMap::new();
        let mut open = vec![(String::new(), &self.value)];
        while let Some((path, value)) = open.pop() {
            match (self.forms.get(&*path), value) {
                (None, Value::Object(members)) if !members.is_empty() => {
                    open.extend(members.iter().map(|(name, member)| (member_path(&path, name), member)));
                    continue;
                }
                (Some(StoredForm::Elements(ArrayForm::Set, elements)), _) => {
                    leaves.extend(elements.iter().map(|element| (FieldPath::from(&**element), &Value::Bool(true))));
                }
                (Some(StoredForm::Elements(_, elements)), Value::Array(items)) => {
                    debug_assert_eq!(elements.len(), items.len());
                    open.extend(elements.iter().cloned().zip(items));
                }
                _ => {}
            }
            leaves.insert(FieldPath::from(&*path), value);
        }
        leaves
    }
}

/// Assembles a document from a [`Split::kept`](super::Split::kept) record. `merge` returns a field's value, given its
/// siblings, of which there is at least one. Returns `None` if no value is live.
pub fn show(record: &Record, merge: impl FnMut(&FieldPath, &[Sibling]) -> Value) -> Option<ShownDocument> {
    show_fields(record, record.fields().iter(), merge)
}

/// Like [`show`], with only some of the record's fields.
pub(crate) fn show_fields<'a>(
    record: &'a Record,
    fields: impl Iterator<Item = &'a Field>,
    mut merge: impl FnMut(&FieldPath, &[Sibling]) -> Value,
) -> Option<ShownDocument> {
    let mut root = TreeNode::default();
    for field in fields.filter(|field| field.path().is_of_the_application()) {
        let Some(last) = field.siblings().iter().map(|sibling| (sibling.hlc, sibling.dot)).max() else { continue };
        let is_whole = has_whole_object(field.siblings()) && !seeded_bug("leaves-hide-whole");
        let value = merge(field.path(), &contenders(field.siblings()));
        root.insert(field.path().as_str(), Leaf { value, last, is_whole });
    }
    let last = root.last?;
    let mut assembly = Assembly { positions: elements::positions(record), forms: BTreeMap::new() };
    let value = assembly.value(root);
    Some(ShownDocument { value, last, forms: assembly.forms })
}

/// A node of a document's tree: its own leaf, and its members or elements by their parts of the path.
#[derive(Default)]
struct TreeNode<'a> {
    path: &'a str,
    leaf: Option<Leaf>,
    members: BTreeMap<&'a str, TreeNode<'a>>,
    /// The last write at the node or below it.
    last: Option<(Hlc, Dot)>,
}

struct Leaf {
    value: Value,
    last: (Hlc, Dot),
    /// Whether the field has a whole object, so that no field below it is returned.
    is_whole: bool,
}

impl<'a> TreeNode<'a> {
    /// Beyond the depth limit, the rest of the path is one name. No writer creates such a field, and a peer that sends
    /// one must not overflow the stack.
    fn insert(&mut self, path: &'a str, leaf: Leaf) {
        debug_assert!(path.is_empty() || path.starts_with('/'), "each part follows a separator");
        let mut node = self;
        for part in path.splitn(DOCUMENT_DEPTH_MAX + 1, '/').skip(1) {
            node.last = node.last.max(Some(leaf.last));
            let path = &path[..node.path.len() + 1 + part.len()];
            node = node.members.entry(part).or_insert_with(|| Self { path, ..Self::default() });
        }
        node.last = node.last.max(Some(leaf.last));
        node.leaf = Some(leaf);
    }
}

struct Assembly<'a> {
    positions: BTreeMap<&'a str, &'a [u8]>,
    forms: BTreeMap<FieldPath, StoredForm>,
}

impl Assembly<'_> {
    /// The value of the shape that was written last. `{}` yields to any other, and a whole object to none.
    fn value(&mut self, TreeNode { path, leaf, mut members, .. }: TreeNode<'_>) -> Value {
        let latest = members.iter().map(|(part, node)| (node.last, *part)).max();
        let is_returned = |leaf: &Leaf| match latest {
            Some((last, _)) => leaf.is_whole || (Some(leaf.last) > last && leaf.value != Value::Object(Map::new())),
            None => true,
        };
        if let Some(Leaf { value, .. }) = leaf.filter(is_returned) {
            if value.as_object().is_some_and(|members| !members.is_empty()) {
                self.forms.insert(path.into(), StoredForm::Whole);
            }
            return value;
        }
        let latest = latest.map_or("", |(_, part)| part);
        members.retain(|part, _| form_of(part) == form_of(latest));
        match elements::parse(latest) {
            Some((form, _)) => self.array(path, form, members),
            None => {
                Value::Object(members.into_iter().map(|(part, node)| (unescaped(part), self.value(node))).collect())
            }
        }
    }

    fn array(&mut self, path: &str, form: ArrayForm, members: BTreeMap<&str, TreeNode<'_>>) -> Value {
        debug_assert!(members.keys().all(|part| !form_of(part).is_empty()), "an array has no members by name");
        let mut items: Vec<(&str, Value)> = Vec::new();
        for (part, node) in members {
            if let Some((_, Some(id))) = elements::parse(part) {
                items.push((node.path, form.with_id(self.value(node), id)));
            }
        }
        if form == ArrayForm::Set {
            items.sort_by(|(_, one), (_, other)| compare(one, other));
        } else {
            // An element loses its position if it is edited concurrently with its removal.
            items.sort_by_key(|(element, _)| {
                (!self.positions.contains_key(element), self.positions.get(element).copied())
            });
        }
        let (elements, items) = items.into_iter().map(|(element, item)| (element.to_owned(), item)).unzip();
        self.forms.insert(path.into(), StoredForm::Elements(form, elements));
        Value::Array(items)
    }
}
