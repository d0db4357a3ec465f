//! A client's write of a document, from its operation to the writes of fields.
//!
//! Every operation first becomes edits of leaves, relative to the writer's *read*: its context, or else the node's
//! document. A [`Draft`] then stores those edits in the declared forms, and checks them against the required members and
//! against what the node now returns.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde_json::Value;

use super::pointer::{self, is_within, member_at, outer_paths};
use super::{
    Declarations, DocumentError, EMPTY_OBJECT, FieldEdit, FieldWrite, Remnant, Split, checked, field_writes,
    has_whole_object, latest, patch_edits, read, replacing_held, replacing_shown, show, text, value_of,
};
use crate::{AppliedSet, CausalContext, Dot, Field, FieldPath, Record, Sibling, lww, seeded_bug};

/// What a client does to a document.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Operation<'a> {
    /// Writes the leaves in which this document differs from the read.
    Put(&'a Value),
    /// Applies a JSON merge patch.
    Patch(&'a Value),
    /// Sets or removes these fields.
    Fields(&'a [FieldEdit]),
    /// Like [`Operation::Fields`], but an edit inside a remnant keeps the remnant's other values.
    Resolve(&'a [FieldEdit]),
    /// Removes the document.
    Delete,
}

/// A write of one document.
#[derive(Debug)]
pub struct Draft<'a> {
    declarations: &'a Declarations,
    /// The node's record without its expired values.
    record: &'a Record,
    held: Split<'a>,
    applied: &'a AppliedSet,
    context: Cow<'a, CausalContext>,
    has_context: bool,
    /// Whether only the leaves of the operation matter, because neither the keyspace nor the document has more.
    is_plain: bool,
    /// The node's document, with the siblings that the context has read.
    document: OnceCell<Option<Value>>,
}

/// The checked edits of a write.
#[derive(Debug)]
pub struct Edits {
    all: Vec<FieldEdit>,
    /// The paths at which they remove or rewrite everything.
    cleared: BTreeSet<FieldPath>,
    /// The objects that get the value `{}` in addition to their members.
    anchors: BTreeSet<FieldPath>,
}

impl Edits {
    fn new(all: Vec<FieldEdit>) -> Self {
        let cleared = all.iter().filter(|edit| edit.put.is_none()).map(|edit| edit.path.clone()).collect();
        Self { all, cleared, anchors: BTreeSet::new() }
    }

    /// Whether nothing that the writer read at a path remains.
    fn clear(&self, path: &str) -> bool {
        outer_paths(path).chain([path]).any(|outer| self.cleared.contains(outer))
    }

    fn puts(&self) -> impl Iterator<Item = &FieldPath> {
        self.all.iter().filter(|edit| edit.put.is_some()).map(|edit| &edit.path)
    }

    fn apply_to(&self, document: &mut Value) {
        self.cleared.iter().for_each(|path| pointer::remove(document, path.as_str()));
        for FieldEdit { path, put } in &self.all {
            if let Some(value) = put {
                pointer::set(document, path.as_str(), read(value));
            }
        }
    }
}

impl<'a> Draft<'a> {
    /// A write at a node that has `applied`, and `record` without its expired values. Without a context, the writer
    /// counts as having read the node's document.
    pub fn new(
        declarations: &'a Declarations,
        record: &'a Record,
        applied: &'a AppliedSet,
        context: Option<&'a CausalContext>,
    ) -> Self {
        let held = declarations.required.split(record);
        let is_plain = declarations.is_empty()
            && context.is_none_or(CausalContext::is_plain)
            && !record.fields().iter().any(|field| has_whole_object(field.siblings()));
        let has_context = context.is_some();
        let context = context.map_or_else(|| Cow::Owned(own_context(record, &held, is_plain)), Cow::Borrowed);
        Self { declarations, record, held, applied, context, has_context, is_plain, document: OnceCell::new() }
    }

    /// What the writer has read.
    pub fn context(&self) -> &CausalContext {
        &self.context
    }

    /// The node's record without its remnants.
    pub fn kept(&self) -> &Record {
        &self.held.kept
    }

    /// The edits of an operation. `has_rule` returns whether a merge rule can select another value of a field than the
    /// latest.
    ///
    /// # Errors
    /// If the operation is invalid, its result is missing a required member, or it changes an object that is gone.
    pub fn edits(
        &self,
        operation: Operation<'_>,
        has_rule: &dyn Fn(&FieldPath) -> bool,
    ) -> Result<Edits, DocumentError> {
        let mut edits = Edits::new(self.leaf_edits(operation)?);
        if !self.is_plain {
            let result = match operation {
                Operation::Put(document) => Cow::Borrowed(document),
                _ => Cow::Owned(self.result(&edits, has_rule)?),
            };
            if let Some(path) = self.declarations.required.missing("", &result) {
                return Err(DocumentError::MissingMember { path: path.as_str().to_owned() });
            }
            edits = self.with_whole_objects(&edits, &result);
            edits.anchors = self.anchors(&edits, &result);
        }
        self.check_objects(&edits)?;
        Ok(edits)
    }

    /// The writes that replace what the writer read at the edited fields. [`Draft::complete`] must follow.
    pub fn field_writes(&self, edits: &Edits) -> Vec<FieldWrite> {
        field_writes(edits.all.clone(), self.context.fields())
    }

    /// Adds the writes that remnants, required objects and the conflict ledger need.
    pub fn complete(&self, edits: &Edits, writes: Vec<FieldWrite>) -> Vec<FieldWrite> {
        let mut writes = Writes(writes.into_iter().map(|write| (write.path.clone(), write)).collect());
        self.discards(edits).into_iter().for_each(|(path, dot)| writes.supersede(path, dot));
        edits.anchors.iter().for_each(|path| self.put_anchor(path, &mut writes));
        self.record_shapes(&mut writes);
        writes.0.into_values().collect()
    }

    /// The paths of the remnants that these fields belong to, as far as the node or the writer knows them.
    pub fn remnants_of<'p>(&self, fields: impl Iterator<Item = &'p FieldPath>) -> BTreeSet<FieldPath> {
        let remnants: BTreeSet<&FieldPath> =
            self.held.remnants.iter().map(|remnant| &remnant.path).chain(self.context.remnants()).collect();
        let mut found = BTreeSet::new();
        for field in fields.filter(|_| !remnants.is_empty()) {
            let mut paths = outer_paths(field.as_str()).chain([field.as_str()]).map(FieldPath::from);
            found.extend(paths.find(|path| remnants.contains(path)));
        }
        found
    }

    fn leaf_edits(&self, operation: Operation<'_>) -> Result<Vec<FieldEdit>, DocumentError> {
        match operation {
            Operation::Put(document) if self.has_context => replacing_shown(&self.context, document),
            Operation::Put(document) => replacing_held(self.kept(), document),
            Operation::Patch(patch) => patch_edits(self.document().unwrap_or(&Value::Null), patch),
            Operation::Fields(edits) => checked(edits),
            Operation::Resolve(edits) => self.completing(checked(edits)?),
            Operation::Delete => Ok(vec![FieldEdit { path: FieldPath::opaque(), put: None }]),
        }
    }

    fn document(&self) -> Option<&Value> {
        let select = |path: &FieldPath, siblings: &[Sibling]| match siblings {
            [only] => value_of(only),
            _ => {
                let was_read = siblings.iter().map(value_of).find(|value| self.context.has_shown(path, value));
                was_read.unwrap_or_else(|| latest(siblings))
            }
        };
        self.document.get_or_init(|| show(self.kept(), select).map(|shown| shown.value)).as_ref()
    }

    /// Turns the edits inside each remnant that the writer has read into a rewrite of it.
    fn completing(&self, mut edits: Vec<FieldEdit>) -> Result<Vec<FieldEdit>, DocumentError> {
        for remnant in self.held.remnants.iter().rev().filter(|remnant| !self.context.shows(&remnant.path)) {
            let is_inside = |edit: &FieldEdit| edit.path.is_below(&remnant.path);
            let is_replaced = edits.iter().any(|edit| is_within(remnant.path.as_str(), edit.path.as_str()));
            if is_replaced || !edits.iter().any(|edit| is_inside(edit) && edit.put.is_some()) {
                continue;
            }
            let mut seen: Remnant = remnant.clone();
            seen.values.retain_siblings(|path, sibling| self.context.dots(path).contains(&sibling.dot));
            let mut document = Value::Null;
            pointer::set(&mut document, remnant.path.as_str(), seen.value());
            Edits::new(edits.extract_if(.., |edit| is_inside(edit)).collect()).apply_to(&mut document);
            let put = member_at(&document, remnant.path.as_str()).map(text);
            edits.extend(checked(&[FieldEdit { path: remnant.path.clone(), put }])?);
        }
        Ok(edits)
    }

    /// The read with the edits. A context has only hashes, so unchanged leaves are `null`, except in the whole objects
    /// that the edits change.
    fn result(&self, edits: &Edits, has_rule: &dyn Fn(&FieldPath) -> bool) -> Result<Value, DocumentError> {
        let mut result = Value::Null;
        self.context.shown_fields().for_each(|path| pointer::set(&mut result, path.as_str(), Value::Null));
        let objects: BTreeSet<&str> = edits.all.iter().filter_map(|edit| self.whole_above(edit, edits)).collect();
        for object in objects.into_iter().filter(|object| !edits.clear(object)).map(FieldPath::from) {
            let own = self.context.is_whole(object.as_str()).then_some(&object);
            for path in own.into_iter().chain(self.context.shown_below(&object)) {
                let value = self.document().and_then(|document| member_at(document, path.as_str()));
                let is_undecided = self.kept().field(path).is_some_and(Field::is_in_conflict) && has_rule(path);
                let is_read = |value: &&Value| self.context.has_shown(path, value) || seeded_bug("completes-from-any");
                match value.filter(is_read).filter(|_| self.has_context || !is_undecided) {
                    Some(value) => pointer::set(&mut result, path.as_str(), value.clone()),
                    None => return Err(DocumentError::Outdated { path: object.as_str().to_owned() }),
                }
            }
        }
        edits.apply_to(&mut result);
        Ok(result)
    }

    /// The outermost object that contains an edit and is stored as one value. A rewrite uses only the declared form.
    fn whole_above<'e>(&self, edit: &'e FieldEdit, edits: &Edits) -> Option<&'e str> {
        let was_whole = |path: &str| self.context.is_whole(path) && !edits.clear(path);
        let mut objects = outer_paths(edit.path.as_str());
        // The removal of a value that the read did not return changes no object.
        if edit.put.is_none() && !self.context.shows(&edit.path) && !objects.clone().any(was_whole) {
            return None;
        }
        objects.find(|path| was_whole(path) || self.declarations.is_whole(path))
    }

    /// Replaces the edits inside each whole object with a put of its value in `result`.
    fn with_whole_objects(&self, edits: &Edits, result: &Value) -> Edits {
        let mut all = Vec::new();
        let mut objects: BTreeMap<&str, bool> = BTreeMap::new();
        for edit in &edits.all {
            match self.whole_above(edit, edits).filter(|_| !seeded_bug("leaves-stay-leaves")) {
                Some(object) => *objects.entry(object).or_default() |= edit.put.is_some(),
                None => all.push(edit.clone()),
            }
        }
        for (object, is_named) in objects {
            let path = FieldPath::from(object);
            let value = member_at(result, object).filter(|value| is_named || !self.context.has_shown(&path, value));
            all.extend(value.map(|value| FieldEdit { path, put: Some(text(value)) }));
        }
        Edits::new(all)
    }

    /// The required objects from which the edits remove a member. Each gets the value `{}`, so that it remains if a
    /// concurrent write removes its other members.
    fn anchors(&self, edits: &Edits, result: &Value) -> BTreeSet<FieldPath> {
        let is_removed = |path: &&FieldPath| self.context.shows(path) && member_at(result, path.as_str()).is_none();
        let objects = edits.cleared.iter().filter(is_removed).flat_map(FieldPath::ancestors);
        let is_required = |object: &&str| self.declarations.required.is_member(object) && !edits.clear(object);
        objects.filter(is_required).filter(|_| !seeded_bug("object-vanishes")).map(FieldPath::from).collect()
    }

    fn put_anchor(&self, path: &FieldPath, writes: &mut Writes) {
        let earlier = self.record.siblings(path).iter().filter(|sibling| sibling.value == EMPTY_OBJECT);
        for sibling in earlier.filter(|sibling| self.context.dots(path).contains(&sibling.dot)) {
            writes.supersede(path, sibling.dot);
        }
        writes.at(path).put.get_or_insert(Bytes::from_static(EMPTY_OBJECT));
    }

    /// Rejects values inside an object that the writer read and the node no longer returns. They would be a fragment.
    fn check_objects(&self, edits: &Edits) -> Result<(), DocumentError> {
        if !self.has_context || self.context.lists_exactly(self.kept()) || seeded_bug("edits-the-deleted") {
            return Ok(());
        }
        let mut objects: BTreeSet<&str> = edits.puts().flat_map(FieldPath::ancestors).collect();
        objects.extend(edits.anchors.iter().flat_map(|path| path.ancestors().chain([path.as_str()])));
        for object in objects.into_iter().filter(|object| !edits.clear(object)).map(FieldPath::from) {
            let was_read = self.context.shown_below(&object).next().is_some();
            let held = self.document().and_then(|document| member_at(document, object.as_str()));
            let is_behind = || self.context.dots_within(&object).any(|(_, dot)| !self.applied.includes(dot));
            if was_read && !held.is_some_and(Value::is_object) && !is_behind() {
                return Err(DocumentError::Outdated { path: object.as_str().to_owned() });
            }
        }
        Ok(())
    }

    /// The values of the remnants whose object, or a parent of it, the edits create or rewrite.
    fn discards(&self, edits: &Edits) -> Vec<(&FieldPath, Dot)> {
        let is_created = |remnant: &FieldPath| {
            let mut paths = outer_paths(remnant.as_str()).chain([remnant.as_str()]);
            let new = paths.find(|path| !self.context.shows(&(*path).into()) || edits.cleared.contains(*path));
            new.is_some_and(|new| edits.puts().any(|put| is_within(put.as_str(), new))) && !seeded_bug("remnant-leaks")
        };
        let seen = self.context.remnants().filter(|path| is_created(path));
        let mut discards: Vec<_> = seen.flat_map(|path| self.context.dots_within(path)).collect();
        for remnant in self.held.remnants.iter().filter(|remnant| is_created(&remnant.path)) {
            for field in remnant.values.fields() {
                discards.extend(field.siblings().iter().map(|sibling| (field.path(), sibling.dot)));
            }
        }
        discards
    }

    /// Makes the ledger keep a value that a new member supersedes while other members conflict with it.
    ///
    /// The ledger recognizes conflicting shapes by a write that supersedes both, so one of the members is written again.
    /// If this node does not have both shapes yet, the conflict stays open instead.
    fn record_shapes(&self, writes: &mut Writes) {
        let removals = writes.0.values().filter(|write| write.put.is_none() && !write.supersedes.is_empty());
        let has_members = |path: &FieldPath| self.context.dots_within(path).any(|(field, _)| field != path);
        let paths: Vec<FieldPath> = removals.map(|write| write.path.clone()).filter(has_members).collect();
        for path in paths {
            let dots = &writes.0[&path].supersedes;
            let is_known = dots.iter().all(|dot| self.applied.includes(*dot));
            let is_lost = |sibling: &Sibling| sibling.value != EMPTY_OBJECT && dots.contains(&sibling.dot);
            let members = || self.context.dots_within(&path).filter(|(field, _)| **field != path);
            let is_superseded = |field: &FieldPath| writes.0.get(field).is_some_and(|one| !one.supersedes.is_empty());
            let is_recorded = members().any(|(field, _)| is_superseded(field));
            if is_recorded || (is_known && !self.record.siblings(&path).iter().any(is_lost)) {
                continue;
            }
            let live = members().filter(|(field, _)| !writes.0.contains_key(*field)).find_map(|(field, dot)| {
                Some((field, lww(self.record.siblings(field)).filter(|sibling| sibling.dot == dot)?))
            });
            match live.filter(|_| is_known) {
                Some((field, sibling)) => {
                    writes.supersede(field, sibling.dot);
                    writes.at(field).put = Some(sibling.value.clone());
                }
                None => writes.at(&path).supersedes.clear(),
            }
        }
    }
}

/// The context of a writer that counts as having read the node's document.
fn own_context(record: &Record, held: &Split<'_>, is_plain: bool) -> CausalContext {
    let context = CausalContext::of(record).with_remnants(&held.remnants);
    if is_plain {
        return context;
    }
    match show(&held.kept, |_, siblings| latest(siblings)) {
        // No node writes a document that is too deep. Its dots suffice to replace it.
        Some(shown) => context.clone().with_document_of(&held.kept, &shown.value).unwrap_or(context),
        None => context,
    }
}

/// The writes of one record, by field.
struct Writes(BTreeMap<FieldPath, FieldWrite>);

impl Writes {
    fn at(&mut self, path: &FieldPath) -> &mut FieldWrite {
        let new = || FieldWrite { path: path.clone(), supersedes: Vec::new(), put: None };
        self.0.entry(path.clone()).or_insert_with(new)
    }

    fn supersede(&mut self, path: &FieldPath, dot: Dot) {
        let supersedes = &mut self.at(path).supersedes;
        if let Err(index) = supersedes.binary_search(&dot) {
            supersedes.insert(index, dot);
        }
    }
}
