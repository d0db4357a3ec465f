//! One prompt of a review, with all the values that the operator's decision can replace.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_client::{Dot, ExplainedField, FieldOutcome, FieldPath, Hlc, SiblingView};
use polyarch_crdt::document::elements;
use polyarch_crdt::{Record, Sibling, document};

use crate::commands::conflicts::written_by;

/// The values of one field and, in a document, those of all other shapes at its path: `/phone` and `/phone/home`.
/// Choosing one shape replaces the others, so they are presented together.
pub(super) struct Question<'a> {
    /// The outermost of the fields, or the array whose forms they are.
    pub(super) path: FieldPath,
    pub(super) fields: Vec<&'a ExplainedField>,
}

impl<'a> Question<'a> {
    /// The question that includes a field, given all conflicting fields; `None` if the field is not among them.
    pub(super) fn about(path: &FieldPath, mut fields: Vec<&'a ExplainedField>) -> Option<Self> {
        let own = &fields.iter().find(|field| field.path == *path)?.path;
        let others =
            fields.iter().map(|field| &field.path).filter(|other| elements::clash(own.as_str(), other.as_str()));
        let common = |other: &FieldPath| {
            let mut outer = [own.as_str()].into_iter().chain(own.ancestors());
            outer.find(|outer| document::is_within(other.as_str(), outer)).map(FieldPath::from)
        };
        let path = others.filter_map(common).min().unwrap_or_else(|| own.clone());
        fields.retain(|field| field.path == path || field.path.is_below(&path));
        Some(Self { path, fields })
    }

    /// For each write in GTID order, the value at this path if that write is chosen. Of equal results, only the first
    /// is listed.
    pub(super) fn choices(&self) -> Vec<SiblingView> {
        if let [field] = self.fields[..] {
            return field.siblings.clone();
        }
        let siblings = self.fields.iter().flat_map(|field| &field.siblings);
        let writes: BTreeMap<Dot, Hlc> = siblings.map(|sibling| (sibling.dot, sibling.hlc)).collect();
        let choice = |(dot, hlc)| Some(SiblingView { dot, hlc, value: self.taking(dot)? });
        let mut values = BTreeSet::new();
        writes.into_iter().filter_map(choice).filter(|choice| values.insert(choice.value.clone())).collect()
    }

    /// The value that results from one write's values, together with the fields that they do not exclude.
    fn taking(&self, dot: Dot) -> Option<Bytes> {
        let taken = written_by(dot, &self.fields);
        let mut record = Record::default();
        for field in &self.fields {
            if taken.iter().any(|edit| elements::clash(edit.path.as_str(), field.path.as_str())) {
                continue;
            }
            let shown = field.siblings.iter().max_by_key(|sibling| (sibling.dot == dot, sibling.hlc, sibling.dot))?;
            let value = match &field.outcome {
                FieldOutcome::Merged(value) if shown.dot != dot => value,
                _ => &shown.value,
            };
            record.add_siblings(&field.path, [Sibling { dot: shown.dot, hlc: shown.hlc, value: value.clone() }]);
        }
        let shown = document::show(&record, |_, siblings| document::latest(siblings))?;
        document::member_at(&shown.value, self.path.as_str()).map(document::text)
    }
}
