//! The changes of a document. [`Draft`] decides them, with what this module reads from the catalog and the staged state.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::document::{
    self, Basis, Declarations, DocumentError, Draft, FieldWrite, Operation, ParsedWrite, WritingNode, sums,
};
use polyarch_crdt::{Dot, FieldPath, Record, seeded_bug};
use polyarch_model::api::edit::Action;
use polyarch_model::api::{Refusal, Supersede};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::ledger::remnants;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use super::conditions::current_dots;
use super::resolutions::context_of_restore;
use super::resolve::dots;
use super::target::EditTarget;
use super::under_review::keep_conflicts_open;
use super::{Editor, Writer, additions};

/// The built-in rule whose conflicts only a reviewer resolves.
const REVIEW: &str = "review";
/// The built-in rules under which a read returns the latest value.
const RULES_OF_THE_LATEST: [&str; 3] = ["keep", "lww", REVIEW];

/// The documents of a write, each with the paths of the remnants that it discards or completes.
pub(super) type Documents = BTreeMap<RecordKey, BTreeSet<FieldPath>>;

impl<S: Storage> Editor<'_, S> {
    /// Appends the changes of a document. Returns the paths that the write set must mark for the ledger.
    pub(super) fn resolve_document(
        &mut self,
        target: &EditTarget,
        action: &Action,
        supersede: &Supersede,
        writer: Writer,
        changes: &mut Vec<Change>,
    ) -> Result<BTreeSet<FieldPath>, Refusal> {
        debug_assert_eq!(self.view.catalog.kind(target.keyspace), Some(KeyspaceKind::Doc));
        let stored = self.staged.shared_record(&target.record_key)?;
        let record = stored.visible(self.view.state.wall_ms());
        let declarations = self.view.catalog.declarations(target.keyspace);
        let context = match supersede {
            _ if writer == Writer::Reviewer
                && let Some(dots) = supersede.conflict_dots() =>
            {
                Some(context_of_restore(declarations, &record, action, &dots)?)
            }
            // Each field can have siblings. A context that no node sealed is rejected whatever its length.
            Supersede::Shown(context) if !supersede.is_all() => {
                Some(self.view.open_context(context, &target.record_key)?)
            }
            Supersede::Shown(_) | Supersede::Held | Supersede::Nothing => None,
        };
        let action = match action {
            Action::SetFields(fields) if writer == Writer::Leader && fields.iter().any(additions::is_addition) => {
                &Action::SetFields(additions::computed(fields, &declarations.required.split(&record).kept)?)
            }
            _ => action,
        };
        let basis = match &context {
            // The document may have changed since the survey.
            _ if writer == Writer::Reviewer && action.is_conversion() && is_settled(declarations, &record) => {
                Basis::Held
            }
            Some(context) => Basis::Context(context),
            None if *supersede == Supersede::Nothing => Basis::Nothing,
            None => Basis::Held,
        };
        let node = WritingNode {
            declarations,
            applied: self.view.applied,
            dot: self.view.next_dot(),
            now_ms: self.view.state.wall_ms(),
        };
        let is_creation = record.is_empty() && matches!(action, Action::Put(_));
        let mut parsed = match action {
            Action::Put(text) | Action::Patch(text) => Some(match self.parsed.take(text) {
                Some(parsed) => parsed,
                None if is_creation => self.view.catalog.parse_creation(target.keyspace, text)?,
                None => ParsedWrite::new(text)?,
            }),
            _ => None,
        };
        if let Some(layout) = self.view.catalog.layout(target.keyspace).filter(|_| is_creation && context.is_none())
            && let Some(writes) = parsed.as_mut().and_then(|put| put.declared_creation(layout, node.dot, node.now_ms))
        {
            debug_assert!(writes.is_sorted_by_key(|write| !write.path.is_of_the_application()));
            self.view.check_count(writes.partition_point(|write| write.path.is_of_the_application()))?;
            changes.extend(writes.into_iter().map(|write| target.change(write.path, Vec::new(), write.put)));
            self.well_typed.insert(target.record_key.clone());
            return Ok(BTreeSet::new());
        }
        let excerpt = match basis {
            Basis::Held if !record.is_empty() => {
                document::excerpt(node.declarations, &record, operation(action, parsed.as_ref(), writer))
            }
            _ => None,
        };
        let draft = match &excerpt {
            Some(excerpt) => Draft::on_excerpt(node, &record, excerpt),
            None => Draft::new(node, &record, basis),
        };
        let draft = draft.restoring(self.restores);
        if draft.creates() && matches!(action, Action::Put(_)) {
            parsed = parsed.map(ParsedWrite::with_leaves);
            if let Some(writes) = parsed.as_mut().and_then(|put| draft.creation(put)) {
                debug_assert!(writes.iter().all(|write| write.put.is_some() && write.supersedes.is_empty()));
                self.view.check_count(writes.len())?;
                changes.extend(writes.into_iter().map(|write| target.change(write.path, Vec::new(), write.put)));
                return Ok(BTreeSet::new());
            }
        }
        let operation = operation(action, parsed.as_ref(), writer);
        let first = changes.len();
        let (writes, mut shapes) = self.document_writes(&draft, target, &record, operation, writer)?;
        if writer == Writer::Application && *supersede == Supersede::Held && matches!(action, Action::Put(_)) {
            self.check_plain_put(target, &record, &draft, &writes)?;
        }
        if writer == Writer::Reviewer && discards_unread_remnant(&draft, &record, &writes) {
            return Err(self.refusal(DocumentError::Outdated { path: String::new() }, target, &record));
        }
        // Like any other write, a conversion names the shapes of a conflict that has ended since its read.
        if let Some(read) = context.as_ref().filter(|_| action.is_conversion()) {
            let replaced = writes.iter().filter(|write| !write.supersedes.is_empty()).map(|write| &write.path);
            let was_contested = |path: &&FieldPath| read.has_another_shape(path) && !record.has_another_shape(path);
            shapes.extend(replaced.filter(|path| path.is_of_the_application()).filter(was_contested).cloned());
        }
        for FieldWrite { path, mut supersedes, put } in writes {
            // A sum has a total for each process, and internal fields have no conflicts.
            if path.is_of_the_application() {
                supersedes = self.superseding(supersedes, draft.context(), target, &stored, &path);
                self.check_siblings(&dots(&record, &path), &supersedes, put.is_some())?;
            }
            if put.is_some() || !supersedes.is_empty() {
                changes.push(target.change(path, supersedes, put));
            }
        }
        let superseding = changes[first..].iter().filter(|change| !change.supersedes.is_empty());
        let mut marked = draft.remnants_of(superseding.map(|change| &change.field));
        for shape in shapes.into_iter().filter(|_| !seeded_bug("removed-shape-unnoted")) {
            if marked.insert(shape.clone()) {
                marked.insert(remnants::of_shape(&shape));
            }
        }
        Ok(marked)
    }

    /// Also returns the paths of the conflicting shapes that the writes remove.
    fn document_writes(
        &self,
        draft: &Draft<'_>,
        target: &EditTarget,
        record: &Record,
        operation: Operation<'_>,
        writer: Writer,
    ) -> Result<(Vec<FieldWrite>, BTreeSet<FieldPath>), Refusal> {
        let catalog = self.view.catalog;
        let rule = |path: &FieldPath| catalog.field_rule(target.keyspace, path).map(|rule| rule.rule.as_str());
        let has_rule = |path: &FieldPath| rule(path).is_some_and(|rule| !RULES_OF_THE_LATEST.contains(&rule));
        let edits = draft.edits(operation, &has_rule).map_err(|error| self.refusal(error, target, record))?;
        self.view.check_count(edits.put_count())?;
        let mut writes = draft.field_writes(&edits);
        let has_review = catalog.field_rules(target.keyspace).iter().any(|rule| rule.rule == REVIEW);
        if has_review && writer == Writer::Application && !matches!(operation, Operation::Delete) {
            keep_conflicts_open(&mut writes, draft.kept(), draft.context(), |path| rule(path) == Some(REVIEW))?;
        }
        let writes = draft.complete(&edits, writes);
        let shapes = draft.removed_shapes(&edits, &writes);
        Ok((writes, shapes))
    }

    fn refusal(&self, error: DocumentError, target: &EditTarget, record: &Record) -> Refusal {
        let DocumentError::Outdated { path } = error else { return error.into() };
        let keyspace = self.view.catalog.name_of(target.keyspace);
        let key = target.key.clone();
        let split = self.view.catalog.declarations(target.keyspace).required.split(record);
        let dots = current_dots(&split.kept, KeyspaceKind::Doc);
        Refusal::Outdated { keyspace, key, path, dots }
    }
}

/// Whether a document has no remnant and no conflict, so that no merge rule affects it.
fn is_settled(declarations: &Declarations, record: &Record) -> bool {
    let split = declarations.required.split(record);
    split.remnants.is_empty() && document::conflicting(&split.kept).next().is_none()
}

/// Whether the writes supersede a value of a remnant that their writer has not read. A write that creates an object
/// discards all remnants in it.
fn discards_unread_remnant(draft: &Draft<'_>, record: &Record, writes: &[FieldWrite]) -> bool {
    writes.iter().any(|FieldWrite { path, supersedes, .. }| {
        let is_unread = |dot: &Dot| supersedes.contains(dot) && !draft.context().dots(path).contains(dot);
        let field = sums::number_of_totals(path).map_or_else(|| path.clone(), FieldPath::from);
        field.is_of_the_application()
            && dots(record, path).iter().any(is_unread)
            && !draft.remnants_of([&field].into_iter()).is_empty()
    })
}

/// `parsed` is the text of a put or a patch.
fn operation<'a>(action: &'a Action, parsed: Option<&'a ParsedWrite>, writer: Writer) -> Operation<'a> {
    match (action, parsed.map(ParsedWrite::value), writer) {
        (Action::Put(_), Some(document), Writer::Reviewer) => Operation::ResolveByPut(document),
        (Action::Put(_), Some(document), _) => Operation::Put(document),
        (_, Some(patch), Writer::Reviewer) => Operation::ResolveByPatch(patch),
        (_, Some(patch), _) => Operation::Patch(patch),
        (Action::SetFields(edits), None, Writer::Reviewer) if action.is_conversion() => Operation::Convert(edits),
        (Action::SetFields(edits), None, Writer::Reviewer) => Operation::Resolve(edits),
        (Action::SetFields(edits), None, _) => Operation::Fields(edits),
        (Action::Delete, None, _) => Operation::Delete,
        _ => unreachable!("a put and a patch are parsed, and `resolve` has rejected the other actions"),
    }
}

/// Rejects two edits of one document that change the same sum. Each was compared with the document before both.
pub(super) fn check_distinct_sums(
    keyspace: KeyspaceId,
    key: &[u8],
    (earlier, new): (&[Change], &[Change]),
) -> Result<(), Refusal> {
    fn number(change: &Change) -> &str {
        sums::number_of_totals(&change.field).unwrap_or(change.field.as_str())
    }
    let new: BTreeSet<&str> = new.iter().map(number).collect();
    let is_repeated =
        |change: &Change| change.keyspace == keyspace && change.key == key && new.contains(number(change));
    if earlier.iter().any(is_repeated) { Err(Refusal::DuplicateKey) } else { Ok(()) }
}
