//! A client's write of a document, from its operation to the writes of fields.
//!
//! A [`Draft`] compares the operation with the writer's *read*: its context, or else the node's document. The result is
//! [`Edits`] of stored fields in the declared forms, which are checked against the required fields and against what the
//! node now returns. The edits then become writes, which supersede what the writer read.
//!
//! A *rewrite* removes what its context saw at a path, writes everything in the declared form, and overwrites the
//! numbers. Resolutions and conversions are rewrites. So is a field edit that replaces an object with an object, with
//! one exception: the edit has a context, and the object is the document or has declared forms. The resolution of a sum
//! replaces only its bases, so that two equal resolutions keep each other's changes.

mod changes;
mod comparison;
mod conversion;
mod excerpt;
mod fields;
mod removals;
mod writes;

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde_json::Value;

use self::changes::Assumed;
use self::comparison::Comparison;
pub(crate) use self::comparison::longest_run;
pub use self::excerpt::excerpt;
use super::pointer::{is_within, member_at, outer_paths};
use super::{
    Declarations, Directive, DocumentError, FieldEdit, FieldWrite, ParsedWrite, ShownDocument, Split, StoredForm,
    checked, conflicting, elements, has_whole_object, latest, patch_edits, replacing_held, replacing_shown, show, sums,
    value_of,
};
use crate::decimal::Decimal;
use crate::{AppliedSet, CausalContext, Dot, Field, FieldPath, Record, Sibling, seeded_bug};

/// What a client does to a document.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Operation<'a> {
    /// Writes the values in which this document differs from the read.
    Put(&'a Value),
    /// Applies a JSON merge patch.
    Patch(&'a Value),
    /// Sets or removes these fields. An edit of a [`sums::totals_field`] adds to a sum, and a [`Directive`] describes
    /// the write.
    Fields(&'a [FieldEdit]),
    /// Rewrites or removes these fields. An edit inside a remnant keeps the remnant's other values.
    Resolve(&'a [FieldEdit]),
    /// Resolves the fields that this JSON merge patch names.
    ResolveByPatch(&'a Value),
    /// Like [`Operation::Put`], but changed numbers are overwritten.
    ResolveByPut(&'a Value),
    /// Removes the document.
    Delete,
    /// Rewrites the values that are not in their declared form. With a context, these edits must have them as they were
    /// read, and the document must be unchanged.
    Convert(&'a [FieldEdit]),
}

/// The read on which a write is based.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Basis<'a> {
    /// The node's document. Numbers are overwritten.
    Held,
    /// An absent document. Numbers are overwritten.
    Nothing,
    /// The read that returned this context. Changes of sums are added.
    Context(&'a CausalContext),
}

/// The node that runs a write.
#[derive(Debug, Clone, Copy)]
pub struct WritingNode<'a> {
    /// The keyspace's declarations.
    pub declarations: &'a Declarations,
    /// Its applied-set.
    pub applied: &'a AppliedSet,
    /// The dot that the write will have. If the process has not written yet, the origin is [`crate::Origin::RESERVED`].
    pub dot: Dot,
    /// Its wall clock, in Unix milliseconds.
    pub now_ms: u64,
}

/// A write of one document.
#[derive(Debug)]
pub struct Draft<'a> {
    node: WritingNode<'a>,
    /// The node's record without its expired values.
    record: &'a Record,
    held: Split<'a>,
    basis: Basis<'a>,
    context: Cow<'a, CausalContext>,
    /// Whether only the leaves of the operation matter, because neither the keyspace nor the document has more.
    is_plain: bool,
    restores: bool,
    /// The node's document, with the siblings that the context has read.
    document: OnceCell<Option<ShownDocument>>,
}

/// The checked edits of a write.
#[derive(Debug, Default)]
pub struct Edits {
    /// The new values of stored fields.
    puts: BTreeMap<FieldPath, Bytes>,
    /// The paths at which the write removes or rewrites everything.
    cleared: BTreeSet<FieldPath>,
    /// The objects that get the value `{}` in addition to their members.
    anchors: BTreeSet<FieldPath>,
    /// What is added to sums.
    amounts: BTreeMap<FieldPath, Decimal>,
    /// The sums whose new value replaces only their base.
    rebased: BTreeSet<FieldPath>,
    /// The new positions of elements.
    positions: BTreeMap<FieldPath, Bytes>,
}

impl Edits {
    /// Whether the write adds to a sum, so that a repetition would count twice.
    pub fn adds(&self) -> bool {
        !self.amounts.is_empty()
    }

    /// The number of values that the write stores.
    pub fn put_count(&self) -> usize {
        self.puts.len()
    }

    fn new(all: Vec<FieldEdit>) -> Self {
        let mut edits = Self::default();
        for FieldEdit { path, put } in all {
            match put {
                Some(value) => _ = edits.puts.insert(path, value),
                None => _ = edits.cleared.insert(path),
            }
        }
        edits
    }

    /// Whether nothing that the writer read at a path remains.
    fn clear(&self, path: &str) -> bool {
        outer_paths(path).chain([path]).any(|outer| self.cleared.contains(outer))
    }

    /// Whether anything that the writer read at a path is changed.
    fn touch(&self, path: &str) -> bool {
        let mut others = self.cleared.iter().chain(self.amounts.keys()).chain(self.positions.keys());
        self.clear(path) || self.put_within(path) || others.any(|other| is_within(other.as_str(), path))
    }

    /// Whether a value is put or added at a path or below it.
    fn fill(&self, path: &str) -> bool {
        self.put_within(path) || self.amounts.keys().any(|number| is_within(number.as_str(), path))
    }

    /// Whether a value is put at a path or below it.
    fn put_within(&self, path: &str) -> bool {
        let path = FieldPath::from(path);
        let next = self.puts.range(path.children_from()..).next();
        self.puts.contains_key(&path) || next.is_some_and(|(field, _)| field.is_below(&path))
    }
}

impl<'a> Draft<'a> {
    /// A write at a node that has `record`, without its expired values.
    pub fn new(node: WritingNode<'a>, record: &'a Record, basis: Basis<'a>) -> Self {
        Self::of_part(node, record, record, basis)
    }

    /// Like [`Draft::new`] with [`Basis::Held`], for the operation of which `excerpt` is the [`excerpt`] of `record`.
    pub fn on_excerpt(node: WritingNode<'a>, record: &Record, excerpt: &'a Record) -> Self {
        debug_assert!(excerpt.fields().iter().all(|field| record.siblings(field.path()) == field.siblings()));
        Self::of_part(node, record, excerpt, Basis::Held)
    }

    fn of_part(node: WritingNode<'a>, whole: &Record, record: &'a Record, basis: Basis<'a>) -> Self {
        let held = node.declarations.required.split(record);
        let is_leaf = |field: &Field| {
            let path = field.path();
            path.is_of_the_application() && !elements::is_in_array(path.as_str()) && !has_whole_object(field.siblings())
        };
        let is_plain = node.declarations.is_empty()
            && !matches!(basis, Basis::Context(context) if !context.is_plain())
            && whole.fields().iter().all(is_leaf);
        let context = match basis {
            Basis::Context(context) => Cow::Borrowed(context),
            Basis::Nothing => Cow::Owned(CausalContext::empty()),
            Basis::Held if is_plain => Cow::Owned(CausalContext::of(record)),
            Basis::Held => {
                let mut shown = show(&held.kept, |_, siblings| latest(siblings));
                shown.iter_mut().for_each(|shown| shown.value = super::normalized(shown.value.take()));
                Cow::Owned(CausalContext::of(record).with_read(node.declarations, record, &held, shown.as_ref()))
            }
        };
        Self { node, record, held, basis, context, is_plain, restores: false, document: OnceCell::new() }
    }

    /// If the write `restores` values, an array that cannot have its declared form is stored as one value, as it was before.
    #[must_use]
    pub fn restoring(self, restores: bool) -> Self {
        Self { restores, ..self }
    }

    /// Whether a put writes all its leaves and supersedes nothing, so that [`Draft::creation`] has its writes.
    pub fn creates(&self) -> bool {
        self.is_plain && self.record.is_empty() && self.context.is_empty()
    }

    /// The complete writes of a put that [creates](Self::creates) its document. `None` for any other put, and for one
    /// that was parsed without its [leaves](ParsedWrite::with_leaves).
    pub fn creation(&self, put: &mut ParsedWrite) -> Option<Vec<FieldWrite>> {
        put.leaves.take_if(|_| self.creates())
    }

    /// What the writer has read.
    pub fn context(&self) -> &CausalContext {
        &self.context
    }

    /// The node's record as reads use it.
    pub fn kept(&self) -> &Record {
        &self.held.kept
    }

    /// The edits of an operation. `has_rule` returns whether a merge rule can select another value of a field than the
    /// latest.
    ///
    /// # Errors
    /// If the operation is invalid, its result is missing a required field, or it changes an object that is gone.
    pub fn edits(
        &self,
        operation: Operation<'_>,
        has_rule: &dyn Fn(&FieldPath) -> bool,
    ) -> Result<Edits, DocumentError> {
        let mut edits = match operation {
            Operation::Delete => Edits::new(vec![FieldEdit { path: FieldPath::opaque(), put: None }]),
            Operation::Put(document) if !self.is_plain => self.put(document, false)?,
            Operation::ResolveByPut(document) if !self.is_plain => self.put(document, true)?,
            Operation::Put(document) | Operation::ResolveByPut(document) if matches!(self.basis, Basis::Held) => {
                Edits::new(replacing_held(self.record, document)?)
            }
            Operation::Put(document) | Operation::ResolveByPut(document) => {
                Edits::new(replacing_shown(&self.context, document)?)
            }
            Operation::Patch(patch) | Operation::ResolveByPatch(patch) if self.is_plain => self.patch(patch)?,
            Operation::Patch(patch) => self.stored(self.patch(patch)?, Assumed::NOTHING, has_rule, false)?,
            Operation::ResolveByPatch(patch) => {
                self.stored(self.resolution(self.patch_with_remnants(patch)?)?, Assumed::NOTHING, has_rule, true)?
            }
            Operation::Fields(edits) => self.fields(edits, has_rule)?,
            Operation::Resolve(edits) if self.is_plain => Edits::new(checked(edits)?),
            Operation::Resolve(edits) => {
                self.stored(self.resolution(self.leaves(edits)?)?, Assumed::NOTHING, has_rule, true)?
            }
            Operation::Convert(edits) => self.conversion(&without_directives(edits))?,
        };
        if matches!(operation, Operation::Resolve(_) | Operation::ResolveByPatch(_) | Operation::ResolveByPut(_)) {
            self.keep_changes(&mut edits);
        }
        debug_assert!(
            edits.puts.keys().chain(&edits.cleared).all(FieldPath::is_of_the_application),
            "no internal field is edited"
        );
        debug_assert!(edits.positions.keys().all(|element| elements::is_in_array(element.as_str())));
        debug_assert!(edits.rebased.iter().all(|number| edits.puts.contains_key(number)), "a resolved sum has a base");
        edits.anchors = self.anchors(&edits);
        self.check_objects(&edits)?;
        Ok(edits)
    }

    fn put(&self, document: &Value, is_resolution: bool) -> Result<Edits, DocumentError> {
        self.check_members(document, true)?;
        let mut edits = Edits::default();
        // Without a context, a put replaces all values, so it resolves all conflicts.
        let is_held = matches!(self.basis, Basis::Held);
        let forced = conflicting(self.kept()).filter(|_| is_held).map(|field| field.path().as_str()).collect();
        let comparison = self.comparison(&mut edits);
        Comparison { forced, adds: comparison.adds && !is_resolution, ..comparison }.change("", document)?;
        Ok(edits)
    }

    fn fields(&self, all: &[FieldEdit], has_rule: &dyn Fn(&FieldPath) -> bool) -> Result<Edits, DocumentError> {
        let mut assumed = Assumed::of(all)?;
        let mut fields = without_directives(all);
        assumed.complete_objects(|object| self.may_have_object(object), &mut fields);
        let fields = self.narrowed(fields)?;
        if fields.is_empty() {
            return Ok(Edits::default());
        }
        self.check_indexes(&fields)?;
        let mut edits = if self.is_plain && !fields.iter().any(is_addition) {
            Edits::new(checked(&fields)?)
        } else {
            self.stored(self.field_edits(&fields)?, &assumed, has_rule, false)?
        };
        self.mark_defaults(&mut edits, &assumed);
        Ok(edits)
    }

    /// False only if the read shows that nothing is at a path. The context of a plain write can have dots alone.
    fn may_have_object(&self, path: &str) -> bool {
        let has_dots = self.is_plain && self.context.dots_within(path).next().is_some();
        has_dots || self.context.shows(path) || matches!(self.basis, Basis::Nothing)
    }

    /// Whether the writer read another value at a path.
    fn differs(&self, path: &str, value: &Value) -> bool {
        self.comparison(&mut Edits::default()).differs(path, value)
    }

    /// The leaves that a patch writes or removes.
    fn patch(&self, patch: &Value) -> Result<Edits, DocumentError> {
        Ok(Edits::new(patch_edits(&*self.patch_target(patch)?, patch)?))
    }

    fn comparison<'e>(&'e self, edits: &'e mut Edits) -> Comparison<'e> {
        let adds = matches!(self.basis, Basis::Context(_));
        Comparison {
            node: self.node,
            record: self.record,
            read: &self.context,
            assumed: Assumed::NOTHING,
            adds,
            restores: self.restores,
            forced: Vec::new(),
            bytes: 0,
            edits,
        }
    }

    /// The result `null` stands for an absent document, unless the whole document `is_replaced`.
    fn check_members(&self, result: &Value, is_replaced: bool) -> Result<(), DocumentError> {
        let required = &self.node.declarations.required;
        let is_new = is_replaced && !self.restores;
        let missing = if is_new { required.missing_in_document(result) } else { required.missing("", result) };
        match missing.filter(|_| !seeded_bug("accepts-remnant")) {
            Some(path) => Err(DocumentError::MissingMember { path: path.as_str().to_owned() }),
            None => Ok(()),
        }
    }

    fn document(&self) -> Option<&ShownDocument> {
        let select = |path: &FieldPath, siblings: &[Sibling]| match siblings {
            [only] => value_of(only),
            _ => {
                let was_read = siblings.iter().map(value_of).find(|value| self.context.has_shown(path, value));
                was_read.unwrap_or_else(|| latest(siblings))
            }
        };
        self.document.get_or_init(|| show(self.kept(), select)).as_ref()
    }

    fn value(&self) -> Option<&Value> {
        self.document().map(|shown| &shown.value)
    }

    /// The required objects from which the edits remove a member. Each gets the value `{}`, so that it remains if a
    /// concurrent write removes its other members.
    fn anchors(&self, edits: &Edits) -> BTreeSet<FieldPath> {
        let required = &self.node.declarations.required;
        if required.is_empty() || seeded_bug("object-vanishes") {
            return BTreeSet::new();
        }
        let removed = edits.cleared.iter().map(FieldPath::as_str);
        let removed = removed.filter(|path| self.context.shows(path) && !edits.put_within(path));
        let objects = removed.flat_map(elements::containers).filter(|(_, form)| form.is_empty());
        let kept = objects.filter(|(object, _)| required.is_member(object) && !edits.clear(object));
        kept.map(|(object, _)| object.into()).collect()
    }

    /// Rejects values inside an object or array that the writer read and the node no longer returns. They would be a
    /// fragment.
    fn check_objects(&self, edits: &Edits) -> Result<(), DocumentError> {
        let Basis::Context(context) = self.basis else { return Ok(()) };
        if (self.held.remnants.is_empty() && context.lists_exactly(self.record)) || seeded_bug("edits-the-deleted") {
            return Ok(());
        }
        let written = edits.puts.keys().chain(edits.amounts.keys()).chain(edits.positions.keys()).chain(&edits.anchors);
        let mut containers: BTreeSet<_> = written.flat_map(|path| elements::containers(path.as_str())).collect();
        containers.extend(edits.anchors.iter().map(|object| (object.as_str(), "")));
        for (path, form) in containers.into_iter().filter(|(path, _)| !edits.clear(path)) {
            let was_read = match elements::parse(form) {
                Some((form, _)) => context.array_form(path) == Some(&form),
                None => !context.shows_leaf(path) && context.shows(path),
            };
            if was_read && !self.returns(path, form) && !self.is_behind(path) {
                return Err(DocumentError::Outdated { path: path.to_owned() });
            }
        }
        self.check_forms(edits)
    }

    /// Whether the node returns an object at a path, or an array of this form.
    fn returns(&self, path: &str, form: &str) -> bool {
        let Some(shown) = self.document() else { return false };
        match (elements::parse(form), shown.forms.get(path)) {
            (Some((form, _)), Some(StoredForm::Elements(held, _))) => form == *held,
            (Some(_), _) => false,
            (None, _) => member_at(&shown.value, path).is_some_and(Value::is_object),
        }
    }

    /// Whether the node has not applied all values that the writer read at a path.
    fn is_behind(&self, path: &str) -> bool {
        let totals = self.context.dots_within(sums::totals_field(path).as_str());
        let mut dots = self.context.dots_within(path).chain(totals);
        dots.any(|(_, dot)| !self.node.applied.includes(dot)) && !seeded_bug("behind-is-deleted")
    }
}

fn without_directives(edits: &[FieldEdit]) -> Vec<FieldEdit> {
    edits.iter().filter(|edit| Directive::of(edit).is_none()).cloned().collect()
}

fn is_addition(edit: &FieldEdit) -> bool {
    sums::number_of_totals(&edit.path).is_some()
}
