//! Whether the repetition of a write would count twice, and the directives that prevent it.

use polyarch_crdt::document::{self, Basis, Directive, Draft, Operation, WritingNode, sums};
use polyarch_crdt::{Dot, Origin, Record};
use polyarch_protocol::client::Supersede;
use polyarch_protocol::commit::Commit;
use polyarch_protocol::conflict::ReviewAction;
use polyarch_protocol::edit::{Action, Edit};
use polyarch_protocol::{Feature, RecordKey, context_scope};

use crate::reads::Reads;
use crate::request::Write;
use crate::view::Found;

/// Removes the directives that the member which runs a write may not know, and selects that member for a saved read.
pub(super) fn prepare_directives(reads: &Reads, write: &mut Write) {
    if let Write::Batch(batch) = write {
        for edit in batch.edits_mut() {
            remove_unsupported(reads, &edit.keyspace, &mut edit.action);
        }
        if let Some(commit) = batch.commit_mut() {
            route_saved_read(reads, commit);
        }
    } else if let Write::Review(review) = write
        && let ReviewAction::Resolve { action, .. } = &mut review.action
    {
        remove_unsupported(reads, &review.keyspace, action);
    }
}

fn remove_unsupported(reads: &Reads, keyspace: &str, action: &mut Action) {
    if action.directives().next().is_none() {
        return;
    }
    let (Ok(Found { catalog, keyspace, .. }), Action::SetFields(fields)) = (reads.view.resolve(keyspace), action)
    else {
        return;
    };
    if catalog.schema().supports(Feature::SavedReads) {
        return;
    }
    let runs_here = !catalog.certification().certifies(keyspace) && catalog.ownership(keyspace).is_none();
    fields.retain(|field| Directive::of(field).is_none_or(|one| runs_here && !matches!(one, Directive::Read(_))));
}

/// Two nodes could both accept the save of one read. If it would then count twice, the read's own member decides.
fn route_saved_read(reads: &Reads, commit: &mut Commit) {
    let Some(read) = commit.edits.iter().find_map(|edit| edit.action.read_id()) else { return };
    let counts = |edit: &Edit| match &edit.action {
        Action::Increment(_) => true,
        Action::SetFields(fields) if fields.iter().any(|field| sums::number_of_totals(&field.path).is_some()) => true,
        _ => adds_to_sum(reads, edit) == Some(true),
    };
    if let Some(key) = &mut commit.idempotency
        && read.member != 0
        && key.home != Some(read.member)
        && commit.edits.iter().any(counts)
    {
        key.home = Some(read.member);
    }
}

/// Whether a write with a context would add to a sum. That follows from its context and the declarations alone. An
/// invalid write adds nothing.
pub(crate) fn adds_to_sum(reads: &Reads, edit: &Edit) -> Option<bool> {
    let Supersede::Shown(context) = &edit.supersede else { return None };
    let found = reads.view.resolve(&edit.keyspace).ok()?;
    let declarations = found.declarations();
    if declarations.forms.is_empty() && !context.has_structure() {
        return None;
    }
    let cluster_id = reads.cluster_id.to_bytes();
    let key = RecordKey::new(found.keyspace, &edit.key);
    let context = context.open(found.catalog.cluster_keys(), &context_scope(&cluster_id, &key), usize::MAX).ok()?;
    let record =
        reads.view.records.get(&key).map_or_else(|_| Record::default().into(), |held| reads.view.visible(held));
    // A node that has applied nothing rejects no edit of a deleted object, which the owner may not have deleted.
    let node =
        WritingNode { declarations, applied: &Default::default(), dot: Dot::new(Origin::RESERVED, 1), now_ms: 0 };
    let draft = Draft::new(node, &record, Basis::Context(&context));
    let edits = match &edit.action {
        Action::Put(text) => draft.edits(Operation::Put(&document::parse(text).ok()?), &|_| false),
        Action::Patch(text) => draft.edits(Operation::Patch(&document::parse(text).ok()?), &|_| false),
        Action::SetFields(fields) => draft.edits(Operation::Fields(fields), &|_| false),
        _ => return None,
    };
    Some(edits.ok()?.adds())
}
