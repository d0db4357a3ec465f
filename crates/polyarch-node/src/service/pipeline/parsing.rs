//! The parsing of written documents on the connection's thread, which spares the driver that work.

use std::sync::{Arc, LazyLock};

use polyarch_crdt::document::ParsedWrite;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::{Request, Supersede, Write};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::keyspace::RecordKey;
use tokio::sync::Semaphore;

use crate::channels::Parsed;
use crate::view::View;

/// The bytes of text whose values may wait for the drivers of a process. A value can take a hundred times the memory of
/// its text. The driver parses the rest itself.
static BUDGET: LazyLock<Arc<Semaphore>> = LazyLock::new(|| Arc::new(Semaphore::new(1 << 20)));
/// Shorter texts cost less to parse than to hand over.
const TEXT_BYTES_MIN: usize = 64;

/// Parses the documents of a write that this node will run itself.
pub(super) fn parse_ahead(view: &View, request: &Request, parsed: &mut Parsed) {
    let Request::Write(Write::Batch(batch)) = request else { return };
    let mut catalog = None;
    // The first put stands for the batch. After a wrong guess, the driver parses a document again.
    let mut has_new_keys = None;
    for Edit { keyspace, key, action, supersede } in batch.edits() {
        let (Action::Put(text) | Action::Patch(text)) = action else { continue };
        if text.len() < TEXT_BYTES_MIN || !text.starts_with(b"{") {
            continue;
        }
        let catalog = catalog.get_or_insert_with(|| view.published().catalog);
        let Some((id, definition)) = catalog.keyspace(keyspace) else { continue };
        if definition.kind != KeyspaceKind::Doc
            || catalog.certification().certifies(id)
            || catalog.ownership(id).is_some()
        {
            continue;
        }
        let Ok(permit) = BUDGET.clone().try_acquire_many_owned(u32::try_from(text.len()).unwrap_or(u32::MAX)) else {
            return;
        };
        let is_new = || view.records.get_stored(&RecordKey::new(id, key)).is_ok_and(|record| record.is_empty());
        let may_create = matches!(action, Action::Put(_))
            && !matches!(supersede, Supersede::Shown(_))
            && *has_new_keys.get_or_insert_with(is_new);
        let write = if may_create { catalog.parse_creation(id, text) } else { ParsedWrite::new(text) };
        // The driver reports an error.
        let Ok(write) = write else { return };
        parsed.writes.push(write);
        parsed.permits.push(permit);
    }
}
