//! Renders records as responses, for each kind of keyspace.
//!
//! The pass that renders a document also finds its open conflicts.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash};

use bytes::Bytes;
use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::document::{InPlace, ShownDocument, Split, sums};
use polyarch_crdt::merge::Merged;
use polyarch_crdt::register::{Kind, Register};
use polyarch_crdt::totals::Amount;
use polyarch_crdt::{
    CausalContext, ClusterKey, ContextSource, Dot, Field, FieldPath, Hlc, Record, Sibling, counter, document, lww,
};
use polyarch_model::api::conflict::REMNANT_RULE;
use polyarch_model::api::documents::{DeleteView, OpenConflict, RecordRead};
use polyarch_model::api::edit::{CHANGES_RULE, ExplainedField, FieldOutcome};
use polyarch_model::api::{RecordView, SiblingView};
use polyarch_model::cluster::catalog::{Catalog, KeyspaceKind};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::text::plural;
use polyarch_protocol::context_scope;
use polyarch_protocol::peer::ClusterId;
use polyarch_redis::Summary;
use polyarch_store::state::StoredRecord;
use serde_json::Value;

use super::readable::Readable;
use crate::rules::merge::Merging;

/// A document of this stored size fits in any response, so it needs no check of its limits.
const IN_PLACE_BYTES_MAX: usize = 128 << 10;

/// The inputs for rendering a record.
pub(crate) struct Renderer<'a> {
    pub(crate) catalog: &'a Catalog,
    pub(crate) merging: &'a Merging,
    pub(crate) cluster_id: ClusterId,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) kind: KeyspaceKind,
}

impl Renderer<'_> {
    /// Renders a record with a context that lists all its siblings. An element of a set is rendered with its set instead.
    pub(crate) fn read(&self, record_key: &RecordKey, record: &Readable<'_>) -> RecordRead {
        match record {
            Readable::Register(kind, register) => self.register(record_key, *kind, register),
            Readable::Fields(visible, _) if self.kind == KeyspaceKind::Counter => counted(visible).into(),
            Readable::Fields(visible, expiry_dots) => self.document(record_key, visible, Some(expiry_dots)),
        }
    }

    fn register(&self, record_key: &RecordKey, kind: Kind, register: &Register<'_>) -> RecordRead {
        // The previous release could not open the full context.
        let is_finished = self.catalog.schema().is_upgrade_finished();
        let context = if is_finished { register.full_context(kind) } else { register.context() };
        let context = self.sealed(record_key, |key, scope| context.seal(key, scope));
        let read =
            RecordRead::from(RecordView { siblings: register.shown(kind).cloned().map(view).collect(), context });
        if kind == Kind::Lww {
            return read;
        }
        let deletes = register.deletes().map(|marker| DeleteView { dot: marker.dot, hlc: marker.hlc });
        read.with_deletes(deletes.collect()).with_early_deadlines(register.early_deadlines().collect())
    }

    /// Renders the summary of a Redis key.
    pub(crate) fn redis_key(
        &self,
        record_key: &RecordKey,
        Summary { record, expiry_dots, .. }: &Summary,
    ) -> RecordView {
        let context = CausalContext::of(record).with_expiries(expiry_dots);
        let context = self.sealed(record_key, |key, scope| context.seal(key, scope));
        RecordView { siblings: lww(record.unnamed()).cloned().map(view).into_iter().collect(), context }
    }

    fn sealed<T>(&self, record_key: &RecordKey, seal: impl FnOnce(&ClusterKey, &[&[u8]]) -> T) -> Option<T> {
        let cluster_id = self.cluster_id.to_bytes();
        self.catalog.cluster_keys().sealing().map(|key| seal(key, &context_scope(&cluster_id, record_key)))
    }

    /// The value of a field. If no rule has merged its different values, it is added to `unmerged`.
    fn merge(&self, path: &FieldPath, siblings: &[Sibling], unmerged: &mut BTreeSet<FieldPath>) -> Value {
        let merged = self.merging.field(self.catalog, self.keyspace, path, siblings).merged;
        if matches!(merged, Merged::Kept(_)) {
            unmerged.insert(path.clone());
        }
        merged.into_value()
    }

    /// A document, and the fields whose different values no rule has merged.
    pub(crate) fn shown(&self, record: &Record) -> (Option<ShownDocument>, BTreeSet<FieldPath>) {
        let mut unmerged = BTreeSet::new();
        let shown = document::show(record, |path, siblings| self.merge(path, siblings, &mut unmerged));
        (shown, unmerged)
    }

    /// Renders a document. It has a context only if `expiry_dots` are given.
    pub(crate) fn document(&self, record_key: &RecordKey, record: &Record, expiry_dots: Option<&[Dot]>) -> RecordRead {
        let split = self.split(record);
        let read = expiry_dots.map(|expiry_dots| ContextSource {
            declarations: self.catalog.declarations(self.keyspace),
            record,
            split: &split,
            expiry_dots,
        });
        let sibling = |text: Bytes, last: (Hlc, Dot)| {
            // A change of a sum or of an order is a write too.
            let internal =
                record.fields_from("+/").iter().chain(split.kept.fields_from("@/")).flat_map(Field::siblings);
            let (hlc, dot) = internal.map(|sibling| (sibling.hlc, sibling.dot)).fold(last, Ord::max);
            SiblingView { dot, hlc, value: text }
        };
        let mut unmerged = BTreeSet::new();
        let printed = document::print(&split.kept, |path, siblings| self.merge(path, siblings, &mut unmerged));
        let (view, conflicts) = if let Some(printed) = printed {
            let context = read.and_then(|read| self.sealed(record_key, |key, scope| read.seal(&printed, key, scope)));
            let conflicts = open_conflicts(&split.kept, &unmerged, |field| printed.may_conflict(field));
            (RecordView { siblings: vec![sibling(printed.text.into(), printed.last)], context }, conflicts)
        } else {
            let (shown, unmerged) = self.shown(&split.kept);
            let siblings = shown.iter().map(|shown| sibling(document::text(&shown.value), shown.last)).collect();
            let context =
                read.and_then(|read| self.sealed(record_key, |key, scope| read.context(shown).seal(key, scope)));
            (RecordView { siblings, context }, open_conflicts(&split.kept, &unmerged, |_| true))
        };
        RecordRead::document(view, conflicts).with_remnants(split.remnants)
    }

    /// Renders a document from its stored bytes. Returns `None` for any record that has to be decoded.
    pub(crate) fn in_place(
        &self,
        record_key: &RecordKey,
        stored: &StoredRecord,
        has_context: bool,
    ) -> Option<RecordRead> {
        let bytes =
            stored.postcard().filter(|bytes| self.kind == KeyspaceKind::Doc && bytes.len() <= IN_PLACE_BYTES_MAX)?;
        let declarations = self.catalog.declarations(self.keyspace);
        let document = InPlace::new(bytes, &declarations.required)?;
        let printed = document.print()?;
        let mut context = None;
        if has_context {
            let seal = |key: &_, scope: &[&[u8]]| document.seal(&printed, declarations, key, scope);
            context = Some(self.sealed(record_key, seal)??);
        }
        let (hlc, dot) = printed.last;
        let siblings = vec![SiblingView { dot, hlc, value: printed.text.into() }];
        Some(RecordRead::document(RecordView { siblings, context }, Vec::new()))
    }

    fn split<'r>(&self, record: &'r Record) -> Split<'r> {
        self.catalog.declarations(self.keyspace).required.split(record)
    }

    /// Explains the value that a read of a record returns.
    pub(crate) fn explained(&self, record: &Record) -> Vec<ExplainedField> {
        if self.kind == KeyspaceKind::Counter {
            return explained_counter(record);
        }
        let Split { kept, remnants, .. } = self.split(record);
        let mut fields = self.explained_fields(&kept);
        fields.extend(remnants.iter().flat_map(|remnant| remnant.values.fields()).map(explained_remnant));
        fields.extend(record.fields().iter().filter_map(|field| explained_changes(record, field.path())));
        fields.sort_by(|one, other| one.path.cmp(&other.path));
        fields
    }

    fn explained_fields(&self, record: &Record) -> Vec<ExplainedField> {
        let document = match self.kind {
            KeyspaceKind::Doc => self.shown(record).0,
            _ => None,
        };
        let leaves = document.as_ref().map(ShownDocument::leaves).unwrap_or_default();
        // An empty object that has members again is neither a value of the document nor a conflict.
        let has_yielded = |field: &Field| {
            document.is_some()
                && !leaves.contains_key(field.path())
                && field.siblings().iter().all(|sibling| sibling.value == document::EMPTY_OBJECT)
                && !document::has_conflicting_shape(record, field.path())
        };
        // Positions and anchors are no values either.
        let is_structure = |field: &Field| {
            let name = field.path().as_str().rsplit('/').next();
            let is_anchor = matches!(name.and_then(document::elements::parse), Some((_, None)));
            !field.path().is_of_the_application()
                || (is_anchor && !document::has_conflicting_shape(record, field.path()))
        };
        let presented = document::with_conflicting_arrays(record);
        let fields = presented.fields().iter().filter(|field| !field.siblings().is_empty() && !has_yielded(field));
        let fields = fields.filter(|field| !is_structure(field));
        let explained = |field: &Field| {
            let (rule, outcome) = match (&document, self.kind) {
                // No rule merges two forms of an array.
                (Some(_), _) if field.siblings().len() > record.siblings(field.path()).len() => {
                    let shown = leaves.get(field.path()).map(|shown| document::text(shown));
                    (None, shown.map_or(FieldOutcome::Hidden, FieldOutcome::Kept))
                }
                (Some(_), _) => self.field_outcome(leaves.get(field.path()).copied(), field),
                (None, KeyspaceKind::Lww) => (Some("lww".to_owned()), opaque_outcome(field, true)),
                (None, _) => (None, opaque_outcome(field, false)),
            };
            let mut siblings: Vec<SiblingView> = field.siblings().iter().cloned().map(view).collect();
            for sibling in siblings.iter_mut().filter(|_| document.is_some()) {
                sibling.value.truncate(document::defaults::unmarked(&sibling.value).len());
            }
            ExplainedField { path: field.path().clone(), siblings, outcome, rule }
        };
        fields.map(explained).collect()
    }

    /// `shown`: the document's value at this field.
    fn field_outcome(&self, shown: Option<&Value>, field: &Field) -> (Option<String>, FieldOutcome) {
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

/// Hashes the parts of the catalog with which a keyspace's records are rendered, except for its types.
pub(crate) fn hash_rendering(catalog: &Catalog, keyspace: KeyspaceId, hasher: &mut DefaultHasher) {
    // Both determine the contexts.
    catalog.schema().level().number().hash(hasher);
    catalog.cluster_keys().sealing().map(|key| key.id).hash(hasher);
    hash_untyped(catalog, keyspace, hasher);
}

/// Hashes the required fields, the merge rules and the types of a keyspace.
pub(crate) fn hash_values(catalog: &Catalog, keyspace: KeyspaceId, hasher: &mut DefaultHasher) {
    hash_untyped(catalog, keyspace, hasher);
    declared_types(catalog, keyspace).for_each(|declared| declared.hash(hasher));
}

/// The patterns that have a type, each with that type. A new one is last, unless an earlier pattern would hide it.
pub(crate) fn declared_types(catalog: &Catalog, keyspace: KeyspaceId) -> impl Iterator<Item = (&str, &str)> {
    let typed = catalog.field_rules(keyspace).iter().filter(|assignment| assignment.value_type().is_some());
    typed.map(|assignment| (assignment.pattern.as_str(), assignment.rule.as_str()))
}

fn hash_untyped(catalog: &Catalog, keyspace: KeyspaceId, hasher: &mut DefaultHasher) {
    for member in catalog.declarations(keyspace).required.patterns() {
        member.hash(hasher);
    }
    for assignment in catalog.field_rules(keyspace).iter().filter(|assignment| assignment.value_type().is_none()) {
        let rule = assignment.rule.as_str();
        let version = catalog.present().into_iter().filter_map(|member| catalog.member_rule(member, rule)).max();
        let definition = catalog.stored_rule(rule).map(|stored| stored.version);
        (&assignment.pattern, rule, definition, version, catalog.members_without(rule).is_empty()).hash(hasher);
    }
}

/// The `unmerged` fields of a document, and those that conflict with another shape, which no rule merges.
fn open_conflicts(
    record: &Record,
    unmerged: &BTreeSet<FieldPath>,
    may_conflict: impl Fn(&Field) -> bool,
) -> Vec<OpenConflict> {
    let is_open = |path: &FieldPath| unmerged.contains(path) || document::has_conflicting_shape(record, path);
    let json = |sibling: &Sibling| SiblingView {
        dot: sibling.dot,
        hlc: sibling.hlc,
        value: document::text(&document::value_of(sibling)),
    };
    if !record.fields().iter().any(|field| !field.siblings().is_empty() && may_conflict(field) && is_open(field.path()))
    {
        return Vec::new();
    }
    let presented = document::with_conflicting_arrays(record);
    let is_array = |field: &Field| field.siblings().len() > record.siblings(field.path()).len();
    let live = presented.fields().iter().filter(|field| !field.siblings().is_empty());
    let open = live.filter(|field| is_array(field) || (may_conflict(field) && is_open(field.path())));
    open.map(|field| OpenConflict::new(field.path().clone(), field.siblings().iter().map(json).collect())).collect()
}

/// Explains the totals in a field by the amount that each process has added.
fn explained_changes(record: &Record, totals: &FieldPath) -> Option<ExplainedField> {
    let number = sums::number_of_totals(totals)?;
    let changes = sums::changes(record, number);
    let sum = changes.iter().map(|(_, added)| added.clone()).reduce(|sum, added| sum.plus(&added))?;
    let change =
        |(total, added): (&Sibling, Decimal)| view(Sibling { value: added.to_json().to_string().into(), ..*total });
    Some(ExplainedField {
        path: number.into(),
        siblings: changes.into_iter().map(change).collect(),
        outcome: FieldOutcome::Merged(sum.to_json().to_string().into()),
        rule: Some(CHANGES_RULE.to_owned()),
    })
}

fn explained_remnant(field: &Field) -> ExplainedField {
    ExplainedField {
        path: field.path().clone(),
        siblings: field.siblings().iter().cloned().map(view).collect(),
        outcome: FieldOutcome::Hidden,
        rule: Some(REMNANT_RULE.to_owned()),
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
fn opaque_outcome(field: &Field, is_lww: bool) -> FieldOutcome {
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

pub(crate) fn view(sibling: Sibling) -> SiblingView {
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
