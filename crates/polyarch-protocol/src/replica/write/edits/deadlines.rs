//! The effect of a write on the deadlines of documents. Before upgrade level 10, it also serves registers.
//!
//! A write leaves expired values in the record, because a renewal may be on its way. That has three consequences:
//!
//! - **The limit.** A hot key would grow while a member holds back the sweep. A write therefore deletes all but the
//!   first two and the last two ended lifetimes.
//! - **Slower clocks.** The write stores which deadlines it has found passed. The values that it had are then hidden
//!   for every reader and writer within `expiry::EARLY_MS_MAX` of the deadline, but not for the sweeper. A Redis write
//!   whose clock is that near deletes those values first, because it would fall under the deadline itself. An increment
//!   skips up to a second instead.
//! - **Markers.** An expired value is stored as a sibling of the new one. A write set that meets both names the expired
//!   value in a marker (`outlived.rs` in `polyarch-crdt`), and the ledger and watches then ignore it. The ledger's
//!   index of open conflicts still has the record, and its readers hide what has expired.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::Record;
use polyarch_crdt::document::{FieldWrite, elements, sums};
use polyarch_crdt::expiry::{self, NEVER, Update};
use polyarch_model::api::Refusal;
use polyarch_model::api::commit::KeyExpiry;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::cluster::catalog::{KeyspaceKind, SystemRecord};
use polyarch_model::cluster::schema::{expiring_key, marked_key};
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::model::range::Owner;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use super::{Editor, Writer};
use crate::replica::write::catalog::system_change;

/// The records of a write that may have or get a deadline.
pub(super) type Updates = BTreeMap<RecordKey, Planned>;

/// What a write does to one record, apart from its edits.
#[derive(Debug, Clone, Copy)]
pub(super) struct Planned {
    update: Update,
    /// Whether the expired values stay, for a renewal that this node has not received.
    keeps_expired: bool,
}

impl Planned {
    /// Makes the record persistent, unless the write states a deadline.
    pub(super) fn remove_inherited_deadline(&mut self) {
        if matches!(self.update, Update::None | Update::Renew) {
            self.update = Update::Rewritten(NEVER);
        }
    }
}

impl<S: Storage> Editor<'_, S> {
    /// What a write does to deadlines. Empty if none of its keyspaces has ever had one.
    #[inline]
    pub(super) fn deadline_updates(
        &self,
        edits: &[Edit],
        expiries: &[KeyExpiry],
        writer: Writer,
    ) -> Result<Updates, Refusal> {
        if expiries.is_empty() && self.view.catalog.schema().expiring().is_empty() {
            Ok(Updates::new())
        } else {
            self.find_updates(edits, expiries, writer)
        }
    }

    fn find_updates(&self, edits: &[Edit], expiries: &[KeyExpiry], writer: Writer) -> Result<Updates, Refusal> {
        let mut updates = Updates::new();
        let mut put_keys = BTreeSet::new();
        let is_finished = self.view.catalog.schema().is_upgrade_finished();
        for edit in edits {
            let (keyspace, definition) = self.view.definition(&edit.keyspace)?;
            if is_finished && definition.kind.of_register().is_some() {
                continue;
            }
            let key = || RecordKey::new(keyspace, &edit.key);
            if !expiries.is_empty() && matches!(edit.action, Action::Put(_)) {
                put_keys.insert(key());
            }
            if self.view.catalog.schema().expiring().contains(&keyspace) {
                let update = match (writer, &edit.action, definition.kind) {
                    (Writer::Reviewer, ..) => Update::Renew,
                    // The deadline that the patch would inherit may have passed.
                    (_, Action::Patch(_) | Action::SetFields(_), _) if self.view.state.time().is_lost() => Update::None,
                    (_, Action::Patch(_) | Action::SetFields(_), _) => Update::Renew,
                    // The put keeps the fields that it does not change, and they must not expire either.
                    (_, Action::Put(_), KeyspaceKind::Doc) => Update::Rewritten(NEVER),
                    _ => Update::None,
                };
                let keeps_expired = edit.action != Action::Delete && self.can_be_renewed(&key(), writer);
                updates.insert(key(), Planned { update, keeps_expired });
            }
        }
        let is_planned = |name: &str| !self.view.is_redis(name) && self.register_kind(name).is_none();
        for expiry in expiries.iter().filter(|expiry| is_planned(&expiry.keyspace)) {
            let (key, deadline_ms) = self.stated_deadline(expiry)?;
            let kind = self.view.definition(&expiry.keyspace)?.1.kind;
            let is_put = put_keys.contains(&key);
            let update = match deadline_ms {
                // In `lww`, the values that a put has beaten would return after its deadline, so they take that too.
                Some(deadline_ms) if is_put && kind == KeyspaceKind::Mv => Update::Written(deadline_ms),
                deadline_ms if is_put && kind == KeyspaceKind::Doc => Update::Rewritten(deadline_ms.unwrap_or(NEVER)),
                deadline_ms => Update::All(deadline_ms.unwrap_or(NEVER)),
            };
            let keeps_expired = updates.get(&key).map_or(self.can_be_renewed(&key, writer), |edit| edit.keeps_expired);
            updates.insert(key, Planned { update, keeps_expired });
        }
        Ok(updates)
    }

    /// Checks a lifetime. Returns its key, and its deadline unless it removes that.
    pub(super) fn stated_deadline(&self, expiry: &KeyExpiry) -> Result<(RecordKey, Option<u64>), Refusal> {
        let KeyExpiry { keyspace: name, key, ttl_ms } = expiry;
        self.view.check_key(name, key)?;
        let (keyspace, definition) = self.view.definition(name)?;
        if matches!(definition.kind, KeyspaceKind::Set | KeyspaceKind::Counter) {
            return Err(Refusal::WrongKind {
                keyspace: name.clone(),
                kind: definition.kind,
                action: "expiry".to_owned(),
            });
        }
        self.view.check_not_quiesced(keyspace)?;
        if ttl_ms.is_some() {
            self.view.check_knows_time()?;
        }
        Ok((RecordKey::new(keyspace, key), ttl_ms.map(|ttl_ms| self.view.state.wall_ms().saturating_add(ttl_ms))))
    }

    /// Whether another member can write a key without this node's knowledge.
    fn can_be_renewed(&self, key: &RecordKey, writer: Writer) -> bool {
        let ownership = self.view.catalog.ownership(key.keyspace());
        let is_shared = ownership.is_none_or(|ownership| ownership.owner(key.key()) == Owner::Anyone);
        is_shared && writer != Writer::Leader && self.view.keeps_expired()
    }

    /// Adds the changes of expiries and expired values to the changes of a write. Also returns the markers of the values
    /// that it outlives.
    pub(super) fn with_deadlines(
        &mut self,
        changes: Vec<Change>,
        planned: Updates,
        writer: Writer,
    ) -> Result<(Vec<Change>, Vec<Change>), Refusal> {
        // Lists and sums also make a keyspace expiring, and most of its records have no deadline.
        let mut updates = Updates::new();
        for (key, planned) in planned {
            let is_persistent = matches!(planned.update, Update::None | Update::Renew | Update::Rewritten(NEVER));
            if !is_persistent || self.staged.shared_stored(&key)?.has_expiry() {
                updates.insert(key, planned);
            }
        }
        if updates.is_empty() {
            return Ok((changes, Vec::new()));
        }
        let mut markers = Vec::new();
        let mut completed = Vec::with_capacity(changes.len() + updates.len());
        let mut writes: BTreeMap<RecordKey, Vec<FieldWrite>> = BTreeMap::new();
        for change in changes {
            let key = change.record_key();
            if updates.contains_key(&key) {
                writes.entry(key).or_default().push(change.into_field_write());
            } else {
                completed.push(change);
            }
        }
        for (key, Planned { update, keeps_expired }) in updates {
            let record = self.staged.shared_stored(&key)?;
            let writes = writes.remove(&key).unwrap_or_default();
            let update = match update {
                // The deadline of the document can be that of the value which the reviewer rejects.
                Update::Renew if writer == Writer::Reviewer && expiry::supersedes_permanent(&record, &writes) => {
                    Update::None
                }
                // An absent document has no deadline to set or to inherit. Its remnant keeps its own.
                Update::Renew if writer != Writer::Reviewer && self.is_remnant(&key, &record) => Update::None,
                Update::All(_) if writes.is_empty() && self.is_remnant(&key, &record) => continue,
                update => update,
            };
            let now_ms = self.view.state.wall_ms();
            let writes = if keeps_expired && self.has_room_for_expired(&key, &record, &writes) {
                let objects = self.view.catalog.declarations(key.keyspace()).required.modelled();
                expiry::complete_keeping(&record, now_ms, writes, update, self.view.next_dot().origin, objects)
            } else {
                expiry::complete(&record, now_ms, writes, update)
            };
            let keyspace = key.keyspace();
            let key = key.key_bytes();
            if self.view.keeps_expired() {
                let outlived = expiry::outlived(&record, now_ms, &writes).into_iter();
                markers.extend(outlived.map(|marker| Change::of_field(keyspace, key.clone(), marker)));
            }
            completed.extend(writes.into_iter().map(|write| Change::of_field(keyspace, key.clone(), write)));
        }
        Ok((completed, markers))
    }

    /// Makes the sweeper scan the keyspaces that get their first deadline, marker, mark or position.
    #[inline]
    pub(super) fn enable_sweeps(&self, changes: &mut Vec<Change>) {
        let schema = self.view.catalog.schema();
        let (mut expiring, mut marked) = (BTreeSet::new(), BTreeSet::new());
        for change in changes.iter() {
            let field = &change.field;
            if field.as_str().is_empty() {
                let is_marker = change.effect.value().is_some() && change.is_delete();
                if is_marker && !schema.marked().contains(&change.keyspace) {
                    marked.insert(change.keyspace);
                }
                continue;
            }
            let is_swept = field.as_str() == expiry::FIELD
                || sums::number_of_marks(field).or_else(|| elements::element_of_position(field)).is_some();
            if is_swept && !schema.expiring().contains(&change.keyspace) {
                expiring.insert(change.keyspace);
            }
        }
        for keyspace in expiring {
            changes.push(system_change(expiring_key(keyspace), Vec::new(), &SystemRecord::Expiring));
        }
        for keyspace in marked {
            changes.push(system_change(marked_key(keyspace), Vec::new(), &SystemRecord::Marked));
        }
    }

    /// Whether a record has values, and reads omit all of them.
    fn is_remnant(&self, key: &RecordKey, record: &Record) -> bool {
        let required = &self.view.catalog.declarations(key.keyspace()).required;
        if required.is_empty() {
            return false;
        }
        let visible = record.visible(self.view.state.wall_ms());
        !visible.is_deleted() && required.split(&visible).kept.is_deleted()
    }
}
