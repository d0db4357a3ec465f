//! Renders records as responses, for each kind of keyspace.

use bytes::Bytes;
use polyarch_crdt::merge::Merged;
use polyarch_crdt::{CausalContext, Dot, FieldPath, Hlc, Record, Sibling, counter, document, lww, mv};
use polyarch_protocol::Feature;
use polyarch_protocol::catalog::{Catalog, KeyspaceKind};
use polyarch_protocol::client::{RecordView, SiblingView};
use polyarch_protocol::edit::{ExplainedField, FieldOutcome};
use polyarch_protocol::peer::ClusterId;
use polyarch_protocol::{KeyspaceId, RecordKey, context_scope, plural};
use serde_json::Value;

use crate::service::merge::Merging;

/// The inputs for rendering a record.
pub(crate) struct Renderer<'a> {
    pub(crate) catalog: &'a Catalog,
    pub(crate) merging: &'a Merging,
    pub(crate) cluster_id: ClusterId,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) kind: KeyspaceKind,
}

impl Renderer<'_> {
    /// Renders a record with a context that lists all its siblings. An element of a set is rendered with its set.
    /// `expiry_dots` are the write sets of the key's deadlines.
    pub(crate) fn record(&self, record_key: &RecordKey, record: &Record, expiry_dots: &[Dot]) -> RecordView {
        let siblings = record.siblings(&FieldPath::opaque());
        let shown: Vec<Sibling> = match self.kind {
            KeyspaceKind::Lww => lww(siblings).into_iter().cloned().collect(),
            KeyspaceKind::Mv | KeyspaceKind::Set => mv(siblings).to_vec(),
            KeyspaceKind::Doc => return self.document(record_key, record, expiry_dots),
            KeyspaceKind::Counter => return counted(record),
        };
        let context = self.sealed(record_key, &self.context(record, expiry_dots));
        RecordView { siblings: shown.into_iter().map(view).collect(), context }
    }

    fn context(&self, record: &Record, expiry_dots: &[Dot]) -> CausalContext {
        let context = CausalContext::of(record);
        // An older release cannot open a context with renewals.
        if self.catalog.schema().supports(Feature::LifetimeConditions) {
            context.with_expiries(expiry_dots)
        } else {
            context
        }
    }

    fn sealed(&self, record_key: &RecordKey, context: &CausalContext) -> Option<polyarch_crdt::SealedContext> {
        let cluster_id = self.cluster_id.to_bytes();
        let scope = context_scope(&cluster_id, record_key);
        self.catalog.cluster_keys().sealing().map(|key| context.seal(key, &scope))
    }

    fn shown(&self, record: &Record) -> Option<document::ShownDocument> {
        let merge = |path: &FieldPath, siblings: &[Sibling]| {
            self.merging.field(self.catalog, self.keyspace, path, siblings).merged.into_value()
        };
        document::show(record, merge)
    }

    fn document(&self, record_key: &RecordKey, record: &Record, expiry_dots: &[Dot]) -> RecordView {
        let Some(shown) = self.shown(record) else { return RecordView::default() };
        let (hlc, dot) = shown.last;
        // No node writes a document that is too deep. Its dots suffice to replace it.
        let context = self.context(record, expiry_dots);
        let context = context.clone().with_document(&shown.value).unwrap_or(context);
        let siblings = vec![SiblingView { dot, hlc, value: document::text(&shown.value) }];
        RecordView { siblings, context: self.sealed(record_key, &context) }
    }

    /// Explains the value that a read of a record returns.
    pub(crate) fn explained(&self, record: &Record) -> Vec<ExplainedField> {
        if self.kind == KeyspaceKind::Counter {
            return explained_counter(record);
        }
        let document = match self.kind {
            KeyspaceKind::Doc => self.shown(record).map(|shown| shown.value),
            _ => None,
        };
        let leaves = document.as_ref().and_then(|document| document::leaves(document).ok()).unwrap_or_default();
        let fields = record.fields().iter().filter(|field| !field.siblings().is_empty());
        let explained = |field: &polyarch_crdt::Field| {
            let (rule, outcome) = match (&document, self.kind) {
                (Some(_), _) => self.field_outcome(leaves.get(field.path()).copied(), field),
                (None, KeyspaceKind::Lww) => (Some("lww".to_owned()), opaque_outcome(field, true)),
                (None, _) => (None, opaque_outcome(field, false)),
            };
            let siblings = field.siblings().iter().cloned().map(view).collect();
            ExplainedField { path: field.path().clone(), siblings, outcome, rule }
        };
        fields.map(explained).collect()
    }

    /// `shown`: the document's value at this field.
    fn field_outcome(&self, shown: Option<&Value>, field: &polyarch_crdt::Field) -> (Option<String>, FieldOutcome) {
        let merged = self.merging.field(self.catalog, self.keyspace, field.path(), field.siblings());
        let text = |value: &Value| document::text(value);
        let outcome = match (&merged.merged, merged.obstacle) {
            (Merged::Agreed(value) | Merged::Merged(value) | Merged::Kept(value), _) if shown != Some(value) => {
                FieldOutcome::Hidden
            }
            (Merged::Agreed(value), _) => FieldOutcome::Agreed(text(value)),
            (Merged::Merged(value), _) => FieldOutcome::Merged(text(value)),
            (Merged::Kept(value), Some(obstacle)) => FieldOutcome::NotMerged(text(value), obstacle),
            (Merged::Kept(value), None) => FieldOutcome::Kept(text(value)),
        };
        let rule = self.catalog.field_rule(self.keyspace, field.path()).map(|rule| rule.rule.clone());
        (rule, outcome)
    }
}

/// Explains a counter by the amount that each process added.
fn explained_counter(record: &Record) -> Vec<ExplainedField> {
    let part = |(sibling, part): (Sibling, i128)| view(Sibling { value: part.to_string().into(), ..sibling });
    let field = |value: i128| ExplainedField {
        path: FieldPath::opaque(),
        siblings: counter::parts(record).into_iter().map(part).collect(),
        outcome: FieldOutcome::Merged(value.to_string().into()),
        rule: Some("sum".to_owned()),
    };
    counter::value(record).map(field).into_iter().collect()
}

/// Explains a set by its elements.
pub(crate) fn explained_set(set: RecordView) -> Vec<ExplainedField> {
    let field = |siblings: Vec<SiblingView>| ExplainedField {
        path: FieldPath::opaque(),
        outcome: FieldOutcome::Merged(plural(siblings.len(), "element").into()),
        siblings,
        rule: Some("union".to_owned()),
    };
    Some(set.siblings).filter(|siblings| !siblings.is_empty()).map(field).into_iter().collect()
}

/// The outcome of a value that is not a document.
fn opaque_outcome(field: &polyarch_crdt::Field, is_lww: bool) -> FieldOutcome {
    let siblings = field.siblings();
    let latest = lww(siblings).map_or_else(Bytes::new, |latest| latest.value.clone());
    match siblings.windows(2).all(|pair| pair[0].value == pair[1].value) {
        true => FieldOutcome::Agreed(latest),
        false if is_lww => FieldOutcome::Merged(latest),
        false => FieldOutcome::Kept(latest),
    }
}

fn counted(record: &Record) -> RecordView {
    RecordView { siblings: counter::shown(record).map(view).into_iter().collect(), context: None }
}

pub(super) fn view(sibling: Sibling) -> SiblingView {
    SiblingView { dot: sibling.dot, hlc: sibling.hlc, value: sibling.value }
}

/// Renders a set from the records of its elements.
pub(crate) fn set<'a>(elements: impl IntoIterator<Item = (&'a [u8], &'a Record)>) -> RecordView {
    let element = |(element, record): (&[u8], &Record)| {
        let last = record.siblings(&FieldPath::opaque()).iter().max_by_key(|s| (s.hlc, s.dot))?;
        Some(SiblingView { dot: last.dot, hlc: last.hlc, value: Bytes::copy_from_slice(element) })
    };
    RecordView { siblings: elements.into_iter().filter_map(element).collect(), context: None }
}

/// The approximate size of a sibling's view without its value.
pub(crate) const VIEW_BYTES: usize = size_of::<Hlc>() + 24;
