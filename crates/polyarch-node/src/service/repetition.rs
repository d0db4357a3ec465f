//! Whether the repetition of a write would count twice, and the member that prevents it.

use polyarch_crdt::document::{self, Basis, Draft, Operation, WritingNode, sums};
use polyarch_crdt::{Dot, Origin, Record};
use polyarch_model::api::commit::Commit;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::{Supersede, Write};
use polyarch_model::model::keyspace::RecordKey;
use polyarch_protocol::context_scope;

use crate::reads::Reads;

/// Selects the member that decides the save of a read.
pub(super) fn select_deciding_member(reads: &Reads, write: &mut Write) {
    if let Write::Batch(batch) = write
        && let Some(commit) = batch.commit_mut()
    {
        route_saved_read(reads, commit);
    }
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
    let context = context.open(found.catalog.cluster_keys(), &context_scope(&cluster_id, &key)).ok()?;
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
