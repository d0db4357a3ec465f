//! The read of a conflicting key, and the write that resolves it.

use bytes::Bytes;
use polyarch_client::{
    Action, ConflictOrder, ConflictQuery, ConflictState, ConflictValue, ConflictView, DocumentRead, Dot, Error,
    ExplainedField, Explanation, FieldEdit, FieldOutcome, FieldPath, KeyspaceKind, Record, Remnant, ReviewAction,
    Session, SiblingView, Supersede, Written,
};
use polyarch_crdt::document::{self, DocumentError, elements, is_within, member_at};
use polyarch_model::api::conflict::REMNANT_RULE;
use polyarch_model::api::edit::CHANGES_RULE;
use polyarch_redis::Component;
use serde_json::Value;

use super::ConflictId;
use crate::commands::data::declarations::declarations_of;
use crate::commands::data::text::{is_redis, parse_document};

/// A read of a key for resolving its conflicts. The resolving write replaces the values of this read. A value that
/// arrived since remains as a sibling, which is a new conflict.
pub(crate) struct ConflictRead<'a> {
    session: &'a Session,
    id: &'a ConflictId,
    kind: KeyspaceKind,
    is_redis: bool,
    read: DocumentRead,
    record: Option<Record>,
    /// Without those of remnants.
    fields: Vec<ExplainedField>,
    /// Whether the value of a field includes the changes of a sum.
    has_sums: bool,
    /// The values that the resolving write replaces.
    context: Supersede,
}

impl<'a> ConflictRead<'a> {
    pub(crate) async fn of(session: &'a Session, id: &'a ConflictId) -> Result<Self, Error> {
        // A write between the two reads appears in the second, which the reviewer sees, and is not in the context of
        // the first.
        let read = session.get_with_remnants(&id.keyspace, &id.key).await?;
        let Explanation { kind, mut fields, .. } = session.explain(&id.keyspace, &id.key).await?;
        let has_sums = fields.iter().any(|field| field.rule.as_deref() == Some(CHANGES_RULE));
        fields.retain(|field| !matches!(field.rule.as_deref(), Some(REMNANT_RULE | CHANGES_RULE)));
        let is_redis = kind == KeyspaceKind::Lww && is_redis(session, &id.keyspace).await?;
        let fields = if kind == KeyspaceKind::Doc { fields } else { listed_conflicts(session, id).await? };
        let record = read.record();
        let context = if kind == KeyspaceKind::Counter {
            // The read of a counter has no context.
            Supersede::of_conflict(fields.iter().flat_map(|field| &field.siblings).map(|put| put.dot))
        } else if record.is_none() && read.remnants().is_empty() {
            Supersede::Nothing
        } else {
            read.shown()
        };
        Ok(Self { session, id, kind, is_redis, read, record, fields, has_sums, context })
    }

    /// Makes the resolving write replace the values of an earlier read instead.
    pub(super) fn set_context(&mut self, context: Supersede) {
        self.context = context;
    }

    /// Whether this read has returned the same context.
    pub(super) fn has_context(&self, context: &Supersede) -> bool {
        self.read.shown() == *context
    }

    /// Whether both reads have found the same values. Their contexts omit the hidden types of a Redis key.
    pub(super) fn is_same_as(&self, other: &ConflictRead<'_>) -> bool {
        self.has_context(&other.read.shown()) && self.fields == other.fields
    }

    /// Whether the key has values that no context names: the increments of a counter, or a hidden type.
    pub(super) fn has_unnamed_values(&self) -> bool {
        self.kind == KeyspaceKind::Counter || self.has_hidden_type()
    }

    /// Whether the value of a field includes the changes of a sum.
    pub(super) fn has_sums(&self) -> bool {
        self.has_sums
    }

    /// Whether a Redis key has values of a type that another type hides.
    pub(super) fn has_hidden_type(&self) -> bool {
        self.is_redis && self.fields.iter().any(|field| field.path.as_str() == Component::TYPE_PATH)
    }

    /// Whether all conflicts of the key are in the elements of a Redis collection.
    pub(crate) fn is_collection(&self) -> bool {
        self.is_redis && self.fields.iter().all(|field| field.path.is_below(&FieldPath::opaque()))
    }

    /// Whether the key holds a document, whose fields are resolved one by one.
    pub(crate) fn is_document(&self) -> bool {
        self.kind == KeyspaceKind::Doc
    }

    /// The fields that have different live values or shapes. `only` restricts the result to one field.
    pub(crate) fn contested(&self, only: Option<&FieldPath>) -> Vec<&ExplainedField> {
        let differs = |field: &ExplainedField| {
            field.siblings.windows(2).any(|pair| !document::is_same_text(&pair[0].value, &pair[1].value))
        };
        let has_another_shape = |field: &ExplainedField| {
            let mut others = self.fields.iter().map(|other| &other.path);
            others.any(|other| self.clash(other, &field.path))
        };
        let is_contested = |field: &ExplainedField| !self.is_document() || differs(field) || has_another_shape(field);
        let is_meant = |field: &ExplainedField| only.is_none_or(|only| field.path == *only);
        self.fields.iter().filter(|field| is_meant(field) && is_contested(field)).collect()
    }

    /// Whether two fields cannot both be returned.
    fn clash(&self, one: &FieldPath, other: &FieldPath) -> bool {
        if self.is_document() {
            return elements::clash(one.as_str(), other.as_str());
        }
        one.is_below(other) || other.is_below(one)
    }

    /// The values that edits replace, with their fields. Except in a document, only conflicting values are known.
    pub(super) fn replaced_by(&self, edits: &[FieldEdit]) -> Vec<(&FieldPath, &Bytes)> {
        let mut values: Vec<(&FieldPath, &Bytes)> = Vec::new();
        for field in &self.fields {
            values.extend(field.siblings.iter().map(|sibling| (&field.path, &sibling.value)));
        }
        for field in self.remnants().iter().flat_map(|remnant| remnant.values.fields()) {
            values.extend(field.siblings().iter().map(|sibling| (field.path(), &sibling.value)));
        }
        let replaces = |edit: &FieldEdit, path: &FieldPath| {
            edit.path == FieldPath::opaque()
                || is_within(path.as_str(), edit.path.as_str())
                || self.clash(&edit.path, path)
        };
        values.retain(|&(path, _)| edits.iter().any(|edit| replaces(edit, path)));
        values
    }

    /// The parts of a document that the read has omitted.
    pub(crate) fn remnants(&self) -> &[Remnant] {
        self.read.remnants()
    }

    /// The outermost remnant that contains a field.
    pub(crate) fn remnant_at(&self, field: &FieldPath) -> Option<&Remnant> {
        self.remnants().iter().find(|remnant| is_within(field.as_str(), remnant.path.as_str()))
    }

    /// The edits that discard all remnants, or `only` the one that contains a field.
    pub(crate) fn discarding(&self, only: Option<&FieldPath>) -> Vec<FieldEdit> {
        let mut edits = self.read.discarding();
        edits.retain(|edit| only.is_none_or(|field| is_within(field.as_str(), edit.path.as_str())));
        edits
    }

    /// Whether the key has a remnant, or a conflict that no merge rule resolves.
    pub(crate) fn is_open(&self) -> bool {
        !self.remnants().is_empty()
            || self.contested(None).iter().any(|field| !matches!(field.outcome, FieldOutcome::Merged(_)))
    }

    /// The initial text for a manual resolution: the whole document, or else the latest value.
    pub(crate) fn draft(&self, values: &[SiblingView]) -> Vec<u8> {
        if self.is_document() {
            return format!("{:#}\n", self.document()).into_bytes();
        }
        let values = values.iter().filter(|sibling| sibling.value != ConflictValue::DELETE);
        let latest = values.max_by_key(|sibling| (sibling.hlc, sibling.dot));
        latest.map(|latest| latest.value.to_vec()).unwrap_or_default()
    }

    /// The edits that turn the key's value into this text. They resolve `fields` even if those are unchanged.
    pub(crate) fn rewritten(&self, text: &[u8], fields: &[&ExplainedField]) -> Result<Vec<FieldEdit>, DocumentError> {
        match self.is_document() {
            true => rewritten(&self.document(), &parse_document(text)?, fields.iter().map(|field| &field.path)),
            false => Ok(vec![FieldEdit { path: FieldPath::opaque(), put: Some(Bytes::copy_from_slice(text)) }]),
        }
    }

    /// The document that the read returned.
    fn document(&self) -> Value {
        self.record
            .as_ref()
            .and_then(|record| record.single_value().ok())
            .map_or(Value::Null, |text| document::read(text))
    }

    /// Changes fields; a value that is not a document is one field.
    pub(crate) async fn change(&self, mut edits: Vec<FieldEdit>) -> Result<Written, Error> {
        if self.is_redis && edits.len() > 1 {
            edits.retain(|edit| edit.path.as_str() != Component::TYPE_PATH);
        }
        let action = match self.is_document() || edits.iter().any(|edit| edit.path != FieldPath::opaque()) {
            true => Action::SetFields(edits),
            false => edits.pop().and_then(|edit| edit.put).map_or(Action::Delete, Action::Put),
        };
        self.resolve(action).await
    }

    /// The field edits that have the effect of a merge patch.
    pub(super) fn edits_of_patch(&self, text: &[u8]) -> Result<Vec<FieldEdit>, DocumentError> {
        patch_edits(&self.document(), &document::parse(text)?)
    }

    /// Applies a merge patch. With declarations it is sent as field edits, because a patch with a context would add to a
    /// sum, and replace a remnant instead of completing it.
    pub(crate) async fn patch(&self, text: Bytes) -> Result<Written, Error> {
        if self.is_document()
            && !declarations_of(self.session, &self.id.keyspace).await?.is_empty()
            && let Ok(edits) = self.edits_of_patch(&text)
        {
            return self.resolve(Action::SetFields(edits)).await;
        }
        self.resolve(Action::Patch(text)).await
    }

    /// Applies an action to the key as the resolution of its conflicts.
    async fn resolve(&self, action: Action) -> Result<Written, Error> {
        let supersede = self.context.clone();
        self.session.review(self.id.review(ReviewAction::Resolve { action, supersede })).await
    }
}

/// The unresolved conflicts of a key that is not a document. An explanation omits deletes and the values that they
/// hide. That of a Redis key also has sums and deadlines, and only the first fields of a hash.
async fn listed_conflicts(session: &Session, id: &ConflictId) -> Result<Vec<ExplainedField>, Error> {
    let query = ConflictQuery {
        keyspace: Some(id.keyspace.clone()),
        key: Some(id.key.clone()),
        states: vec![ConflictState::Open, ConflictState::Claimed, ConflictState::Merged],
        since_ms: 0,
        limit: u32::MAX,
        order: ConflictOrder::Newest,
        after: None,
    };
    let sibling = |ConflictValue { dot, known }| known.map(|(hlc, value)| SiblingView { dot, hlc, value });
    let field = |ConflictView { field, values, rule, state, .. }| {
        let siblings: Vec<SiblingView> = values.into_iter().filter_map(sibling).collect();
        // A resolution needs only the variant.
        let outcome = if state == ConflictState::Merged { FieldOutcome::Merged } else { FieldOutcome::Kept };
        ExplainedField { path: field, siblings, outcome: outcome(Bytes::new()), rule }
    };
    Ok(session.conflicts(query).await?.conflicts.into_iter().map(field).collect())
}

/// The edits that set each of these fields to the value of one write, if that write has one.
pub(crate) fn written_by(dot: Dot, fields: &[&ExplainedField]) -> Vec<FieldEdit> {
    let edit = |field: &&ExplainedField| {
        let sibling = field.siblings.iter().find(|sibling| sibling.dot == dot)?;
        let put = (sibling.value != ConflictValue::DELETE).then(|| sibling.value.clone());
        Some(FieldEdit { path: field.path.clone(), put })
    };
    fields.iter().filter_map(edit).collect()
}

/// The edits that turn one document into another. They also rewrite these fields if they are unchanged.
fn rewritten<'a>(
    before: &Value,
    after: &Value,
    fields: impl Iterator<Item = &'a FieldPath>,
) -> Result<Vec<FieldEdit>, DocumentError> {
    let mut edits = document::difference(before, after)?;
    let fields: Vec<&FieldPath> = fields.collect();
    for path in &fields {
        let overlaps = |edit: &FieldEdit| {
            edit.path == **path || edit.path.is_below(path) || (path.is_below(&edit.path) && edit.put.is_some())
        };
        let Some(value) = member_at(after, path.as_str()).filter(|_| !edits.iter().any(overlaps)) else { continue };
        // An object that is stored by its members is written with those.
        let has_members = value.as_object().is_some_and(|members| !members.is_empty());
        let is_returned_member =
            |other: &&FieldPath| other.is_below(path) && member_at(after, other.as_str()).is_some();
        if !(has_members && fields.iter().any(is_returned_member)) {
            edits.push(FieldEdit { path: (*path).clone(), put: Some(document::text(value)) });
        }
    }
    Ok(edits)
}

/// The field edits that have the effect of a merge patch on a document.
fn patch_edits(before: &Value, patch: &Value) -> Result<Vec<FieldEdit>, DocumentError> {
    let mut edits = Vec::new();
    for (path, value) in document::leaves(patch)? {
        let is_unchanged = value.is_object() && member_at(before, path.as_str()).is_some_and(Value::is_object);
        if !is_unchanged {
            edits.push(FieldEdit { path, put: (!value.is_null()).then(|| document::text(value)) });
        }
    }
    Ok(edits)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_conflicting_field_is_resolved_even_by_its_returned_value() {
        let before = json!({"city": "Paris", "name": "Ada", "title": "Lady", "phone": "1"});
        let after = json!({"city": "London", "name": "Ada", "title": "Lady"});
        let contested = ["/title", "/city", "/phone"].map(FieldPath::from);
        let edits = rewritten(&before, &after, contested.iter()).unwrap();
        let mut edits: Vec<_> = edits.iter().map(|edit| (edit.path.as_str(), edit.put.as_deref())).collect();
        edits.sort_unstable();
        let expected = [("/city", Some(&br#""London""#[..])), ("/phone", None), ("/title", Some(&br#""Lady""#[..]))];
        assert_eq!(edits, expected);
    }
}
