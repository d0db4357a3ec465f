//! The entries that a write set adds to history keyspaces. Each is stored whole, as one field.
//!
//! An entry's key sorts after all entries of its document that the writer has. Timestamps ensure that only while clocks
//! agree, so a node that has applied a later timestamp than its own looks up the document's last entry.
//!
//! An entry is stored whole because each field would repeat its long key. A history names its keyspace, so that a
//! truncation of either keeps the link between them.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::expiry::{self, Expiry};
use polyarch_crdt::{Dot, Hlc};
use polyarch_model::api::Refusal;
use polyarch_model::api::controls::{EntryKind, HistoryEntry};
use polyarch_model::cluster::catalog::{StoredControls, SystemRecord};
use polyarch_model::cluster::schema::expiring_key;
use polyarch_model::limits::wire;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::{Change, Effect};
use polyarch_model::storage::Storage;

use crate::replica::write::catalog::system_change;
use crate::replica::write::staged::Staged;
use crate::replica::write::view::WriteView;

/// It has room for the old and the new version of a document with the default limit.
const CHANGES_BYTES_MAX: usize = 3 << 20;
/// The length and the hash of a value take about as much.
const SHORT_BYTES_MAX: usize = 100;
/// An upper bound of an entry's changes, without its JSON and the document's key.
const OVERHEAD_BYTES: usize = 384;
/// The same for the record that makes the sweeper scan a keyspace.
const MARKER_BYTES: usize = 128;
/// The search for the last entry of `KEY` passes over at most this many documents with keys such as `KEY@7`.
const OTHER_DOCUMENTS_MAX: usize = 256;

/// Entries that wait for the GTID and the timestamp of their write set.
#[derive(Default)]
pub(in crate::replica::write) struct Entries {
    pending: Vec<Pending>,
    /// The keyspaces that get their first deadline.
    unswept: BTreeSet<KeyspaceId>,
    bytes: usize,
}

struct Pending {
    keyspace: KeyspaceId,
    document: Bytes,
    entry: HistoryEntry,
    keep_ms: Option<u64>,
    /// The document's last entry, if the timestamp of the write may be before it.
    last: Option<RecordKey>,
}

impl Entries {
    pub(super) fn push(
        &mut self,
        document: &Bytes,
        mut entry: HistoryEntry,
        controls: &StoredControls,
        view: WriteView<'_>,
        staged: &mut Staged<'_, impl Storage>,
    ) -> Result<(), Refusal> {
        let keyspace = controls.entries.expect("only a keyspace with a history has entries");
        let max = wire::KEY_BYTES_MAX - HistoryEntry::SUFFIX_BYTES_MAX;
        if document.len() > max {
            return Err(Refusal::KeyTooLong { len: document.len() as u64, max: max as u64 });
        }
        if entry.kind != EntryKind::Conversion {
            view.check_not_quiesced(keyspace)?;
        }
        let keep_ms = controls.history.as_ref().and_then(|history| history.keep_ms);
        if keep_ms.is_some() && !view.catalog.schema().expiring().contains(&keyspace) && self.unswept.insert(keyspace) {
            self.bytes += MARKER_BYTES;
        }
        entry.key = String::from_utf8_lossy(document).into_owned();
        entry.node = view.config.server_id;
        let mut len = json(&entry).len();
        if len > CHANGES_BYTES_MAX {
            fit(&mut entry);
            len = json(&entry).len();
        }
        self.bytes += OVERHEAD_BYTES + 2 * document.len() + len;
        let is_behind = view.state.next_timestamp_min() <= view.applied_hlc;
        let last = if is_behind { last_entry(staged, keyspace, document)? } else { None };
        self.pending.push(Pending { keyspace, document: document.clone(), entry, keep_ms, last });
        check_bytes(self.bytes)
    }

    /// The size of the entries, if one of them has a deleted document.
    pub(in crate::replica::write) fn deleted_bytes(&self) -> Option<usize> {
        self.pending.iter().any(|pending| is_delete(&pending.entry)).then_some(self.bytes)
    }

    /// Replaces the deleted documents with their hashes.
    pub(in crate::replica::write) fn shorten_deletes(&mut self) {
        for pending in self.pending.iter_mut().filter(|pending| is_delete(&pending.entry)) {
            self.bytes -= json(&pending.entry).len();
            pending.entry.changes.iter_mut().for_each(|change| change.shorten(SHORT_BYTES_MAX));
            self.bytes += json(&pending.entry).len();
        }
    }

    /// Entries count only towards the limits of the format, so that a history rejects only very large batches.
    pub(in crate::replica::write) fn check_size(&self, changes: &[Change], view: WriteView<'_>) -> Result<(), Refusal> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let count = changes.len() + 2 * self.pending.len() + self.unswept.len();
        if count > wire::CHANGES_MAX {
            return Err(Refusal::TooManyChanges { len: count as u64, max: wire::CHANGES_MAX as u64 });
        }
        check_bytes(view.length_of(changes) + self.bytes)
    }

    /// Adds the entries to the changes of their write set. A receipt stays last.
    pub(in crate::replica::write) fn add_to(self, changes: &mut Vec<Change>, dot: Dot, hlc: Hlc) {
        let receipts = changes.iter().rev().take_while(|change| change.keyspace == KeyspaceId::RECEIPTS).count();
        let receipts = changes.split_off(changes.len() - receipts);
        for keyspace in self.unswept {
            let marker = system_change(expiring_key(keyspace), Vec::new(), &SystemRecord::Expiring);
            if !changes.contains(&marker) {
                changes.push(marker);
            }
        }
        for Pending { keyspace, document, mut entry, keep_ms, last } in self.pending {
            entry.gtid = dot.to_string();
            entry.time = HistoryEntry::time_of(hlc.millis());
            let key = HistoryEntry::key_of_texts(&document, &entry.time, hlc.counter(), &entry.gtid);
            let later = last.filter(|last| last.key() >= &key[..]);
            let key = later.and_then(|later| HistoryEntry::key_after(later.key(), &entry.gtid)).unwrap_or(key);
            let put = |field: &str, value| Change {
                keyspace,
                key: key.clone(),
                field: field.into(),
                supersedes: Vec::new(),
                effect: Effect::Put(value),
            };
            changes.push(put("", json(&entry).into()));
            // A node that does not know the time sets no deadline.
            if let Some(deadline_ms) = keep_ms.filter(|_| !hlc.is_undated()).map(|ms| hlc.millis().saturating_add(ms)) {
                changes.push(put(expiry::FIELD, Expiry { deadline_ms, dots: Vec::new() }.encode()));
            }
        }
        changes.extend(receipts);
    }
}

fn last_entry(
    staged: &mut Staged<'_, impl Storage>,
    keyspace: KeyspaceId,
    document: &[u8],
) -> Result<Option<RecordKey>, Refusal> {
    let prefix = [document, b"@"].concat();
    // A time begins with a digit, and `:` follows the digits.
    let mut before = RecordKey::new(keyspace, &[document, b"@:"].concat());
    for _ in 0..=OTHER_DOCUMENTS_MAX {
        let Some(last) = staged.last_key(&prefix, &before)? else { break };
        match HistoryEntry::document_of(last.key()) {
            Some(other) if other != document => before = RecordKey::new(keyspace, &[other, b"@"].concat()),
            _ => return Ok(Some(last)),
        }
    }
    Ok(None)
}

/// The kind of the entry can also be `undo`.
fn is_delete(entry: &HistoryEntry) -> bool {
    entry.changes.last().is_some_and(|last| last.path.is_empty() && last.new.is_none())
}

/// Replaces the largest values with their hashes, and then omits the largest changes. Those must not displace the small
/// one that their author wants to hide.
fn fit(entry: &mut HistoryEntry) {
    let sizes = |entry: &HistoryEntry| {
        let mut sizes: Vec<(usize, usize)> = entry.changes.iter().map(|change| json(change).len()).zip(0..).collect();
        sizes.sort_unstable_by(|one, other| other.cmp(one));
        (sizes.iter().map(|(len, _)| len).sum::<usize>(), sizes)
    };
    let (mut bytes, largest) = sizes(entry);
    for (len, at) in largest {
        if bytes > CHANGES_BYTES_MAX {
            entry.changes[at].shorten(SHORT_BYTES_MAX);
            bytes = bytes - len + json(&entry.changes[at]).len();
        }
    }
    let mut omitted = BTreeSet::new();
    for (len, at) in sizes(entry).1 {
        if bytes > CHANGES_BYTES_MAX {
            omitted.insert(at);
            bytes -= len;
        }
    }
    let changes = std::mem::take(&mut entry.changes).into_iter().enumerate();
    entry.changes = changes.filter(|(at, _)| !omitted.contains(at)).map(|(_, change)| change).collect();
    entry.omitted = Some(omitted.len() as u64).filter(|omitted| *omitted > 0);
}

fn json(entry: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(entry).expect("an entry has only JSON values")
}

fn check_bytes(len: usize) -> Result<(), Refusal> {
    let max = wire::WRITE_SET_BYTES_MAX;
    if len > max { Err(Refusal::WriteTooLong { len: len as u64, max: max as u64 }) } else { Ok(()) }
}
