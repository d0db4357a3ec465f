//! The reads that give the changes of a watch their current values.

use std::sync::Arc;

use polyarch_crdt::expiry;
use polyarch_model::api::Refusal;
use polyarch_model::api::watch::{Current, WatchPage};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::watch::Watcher;

use crate::access::admission::Client;
use crate::reads::readable::Readable;
use crate::reads::{Reads, in_turn};
use crate::view::listeners::Rendering;
use crate::view::{Found, Published};

/// The keys of this many changes are read on the network thread, because a switch of threads would take longer.
const INLINE_CHANGES_MAX: usize = 32;

/// Adds the current values to a page that ends at the watcher's position. The result can end earlier.
pub(super) async fn with_current(
    page: WatchPage,
    watcher: &Watcher,
    reads: &Arc<Reads>,
    client: &Arc<Client>,
) -> Result<WatchPage, Refusal> {
    let Published { catalog, applied, .. } = reads.view.published();
    let keyspace = page.cursor.keyspace();
    // A collection can be too large to send with each change of an element.
    let has_current = |kind: &KeyspaceKind| *kind != KeyspaceKind::Set && !keyspace.is_redis();
    let Some(kind) = catalog.kind(keyspace).filter(has_current) else { return Ok(page) };
    // Another node has delivered writes that a read here would undo, and the watch will skip them when they arrive.
    if !applied.includes_all(watcher.passed()) {
        return page.with_current(|_| Ok(Current::Omitted));
    }
    let change_count: usize = page.events.iter().map(|event| event.changes.len()).sum();
    let found = Found { keyspace, kind, catalog };
    if change_count <= INLINE_CHANGES_MAX {
        return page.with_current(|key| read(reads, &found, key));
    }
    let turn = reads.scan_turn(client).await;
    let reads = reads.clone();
    in_turn(turn, move || page.with_current(|key| read(&reads, &found, key))).await
}

fn read(reads: &Reads, found: &Found, key: &[u8]) -> Result<Current, Refusal> {
    let record_key = RecordKey::new(found.keyspace, key);
    let record = reads.view.records.get(&record_key)?;
    let now_ms = reads.view.time_for(&record);
    let readable = Readable::new(found.kind, &record, now_ms);
    let deadline_ms = match &readable {
        Readable::Register(kind, register) => register.deadline_ms(*kind),
        Readable::Fields(..) if record.has_expiry() => expiry::inherited_deadline(&record, now_ms),
        Readable::Fields(..) => None,
    };
    let render = || reads.renderer(found).read(&record_key, &readable).with_remnants(Vec::new());
    let read = if found.kind == KeyspaceKind::Doc {
        let deadline_ms = expiry::next_deadline(&record, now_ms);
        let rendering = Rendering { record: record.clone(), catalog: found.catalog.clone(), deadline_ms };
        reads.view.listeners.render(&record_key, rendering, readable.bytes(), render)
    } else {
        render()
    };
    Ok(Current::new(read, deadline_ms.filter(|deadline_ms| *deadline_ms != expiry::NEVER)))
}
