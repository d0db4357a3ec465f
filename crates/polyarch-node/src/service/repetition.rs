//! Whether the repetition of a write would count twice.

use polyarch_crdt::document::{self, Basis, Draft, Operation, WritingNode};
use polyarch_crdt::{Dot, Origin, Record};
use polyarch_protocol::client::Supersede;
use polyarch_protocol::edit::{Action, Edit};
use polyarch_protocol::{RecordKey, context_scope};

use super::Service;

impl Service {
    /// Whether a put or a patch would add to a sum. That follows from its context and the declarations alone. An invalid
    /// write adds nothing.
    pub(crate) fn adds_to_sum(&self, edit: &Edit) -> Option<bool> {
        let (Supersede::Shown(context), Action::Put(text) | Action::Patch(text)) = (&edit.supersede, &edit.action)
        else {
            return None;
        };
        let found = self.resolve(&edit.keyspace).ok()?;
        let declarations = found.declarations();
        if declarations.forms.is_empty() && !context.has_structure() {
            return None;
        }
        let cluster_id = self.cluster_id.to_bytes();
        let key = RecordKey::new(found.keyspace, &edit.key);
        let context = context.open(found.catalog.cluster_keys(), &context_scope(&cluster_id, &key), usize::MAX).ok()?;
        let record =
            self.view.records.get(&key).map_or_else(|_| Record::default().into(), |held| self.view.visible(held));
        // A node that has applied nothing rejects no edit of a deleted object, which the owner may not have deleted.
        let node =
            WritingNode { declarations, applied: &Default::default(), dot: Dot::new(Origin::RESERVED, 1), now_ms: 0 };
        let value = document::parse(text).ok()?;
        let operation =
            if matches!(edit.action, Action::Put(_)) { Operation::Put(&value) } else { Operation::Patch(&value) };
        let edits = Draft::new(node, &record, Basis::Context(&context)).edits(operation, &|_| false);
        Some(edits.ok()?.adds())
    }
}
