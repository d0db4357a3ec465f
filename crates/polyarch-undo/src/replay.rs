//! The replay of a history for the keys that selected writes have changed.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot, Sibling};
use polyarch_model::cluster::schema::dropped_keyspace;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::{Change, Effect, WriteSet};
use polyarch_model::replication::snapshot::SnapshotRecord;
use polyarch_model::watch::client_key;
use polyarch_redis::Place;

use crate::cell::Form;
use crate::cell::{Stamp, UNKNOWN};
use crate::entries;
use crate::history::{self, Causality, History, ReplayError};
use crate::key::{KeyHistory, Write, Writer};
use crate::keyspaces::{CatalogHistory, Dropped, SelectedKeyspace};
use crate::registers::{is_annotation, is_sweep};
use crate::selection::{SelectedField, Selection};
use crate::transactions::{Transactions, is_transaction};
use crate::{mark, plan};

/// An index into [`Replay::keyspaces`], and a key.
pub type KeyName = (usize, Bytes);

/// The selected keys at the end of a history.
#[non_exhaustive]
pub struct Replay {
    /// The writes to revert.
    pub selection: Selection,
    /// The selected keyspaces, in the order of their names.
    pub keyspaces: Vec<SelectedKeyspace>,
    /// The keys that selected writes have changed.
    pub keys: BTreeMap<KeyName, KeyHistory>,
    /// The selected fields that no selected write has changed.
    pub unmatched_fields: Vec<SelectedField>,
    /// If an author is selected: the keyspaces that have writes without an entry in the period.
    pub unattributed: BTreeSet<KeyspaceId>,
    /// The writes of this run, which the caller adds.
    pub own: BTreeSet<Dot>,
    /// The write sets that the plan is based on. No later one is selected.
    planned: AppliedSet,
    /// The index of the keyspace and the number of the generation.
    generations: BTreeMap<KeyspaceId, (usize, usize)>,
    drop_dots: BTreeMap<KeyspaceId, Dot>,
    history_keyspaces: BTreeSet<KeyspaceId>,
    causality: Causality,
    pub(crate) transactions: Transactions,
    /// The [notes](crate::overwritten) of earlier undos.
    notes: BTreeSet<u64>,
}

/// A write set of the history, and how the selection applies to it.
#[non_exhaustive]
pub struct SurveyedWrite<'a> {
    /// The write set, without entries and without the sweeper's deletes in dropped keyspaces.
    pub write_set: &'a WriteSet,
    /// Whether its GTID or its timestamp is selected.
    pub is_selected: bool,
    /// Whether it is selected, and has changed selected data.
    pub has_match: bool,
    /// The drops of the whole history that stay, newest first. The undo cannot reach their keyspaces.
    pub kept_drops: &'a [Dropped],
}

impl Replay {
    /// Replays a history, and passes each of its write sets to `survey` once.
    ///
    /// # Errors
    /// If the history cannot be read, or a selected keyspace cannot be restored.
    pub async fn of<H: History>(
        history: &mut H,
        mut selection: Selection,
        survey: &mut dyn FnMut(&SurveyedWrite<'_>),
    ) -> Result<Self, H::Error> {
        let mut catalogs = CatalogHistory::read(history).await?;
        let history_keyspaces = entries::keyspaces(history, &catalogs.drops).await?;
        let unattributed = entries::select_author(history, &history_keyspaces, &mut selection).await?;
        let mut replay = Self {
            history_keyspaces,
            unattributed,
            drop_dots: catalogs.drop_dots(),
            causality: Causality::default(),
            keyspaces: catalogs.take_keyspaces(history, &selection).await?,
            unmatched_fields: selection.fields.clone(),
            selection,
            keys: BTreeMap::new(),
            own: BTreeSet::new(),
            transactions: Transactions::default(),
            notes: BTreeSet::new(),
            planned: history.end().clone(),
            generations: BTreeMap::new(),
        };
        replay.index_generations();
        let mut find = |mut write_set, seen: &AppliedSet| {
            replay.remove_sweeps(&mut write_set, seen);
            write_set.changes.retain(|change| !replay.history_keyspaces.contains(&change.keyspace));
            replay.notes.extend(mark::note_in(&write_set));
            let is_selected = replay.selection.has_write(write_set.dot, write_set.hlc);
            let has_match = is_selected && !is_sweep(&write_set.changes) && replay.begin_keys(&write_set);
            survey(&SurveyedWrite { write_set: &write_set, is_selected, has_match, kept_drops: &catalogs.drops });
        };
        history::read(history, &mut find).await?;
        replay.tag_groups();
        history.read_backup(&mut |piece| replay.add_piece(piece)).await?;
        let is_old = |keyspace: &SelectedKeyspace| keyspace.id.is_some_and(|id| !catalogs.has_created(id));
        if !history.is_complete() && replay.keys.keys().any(|(index, _)| is_old(&replay.keyspaces[*index])) {
            replay.add_earlier_values(history).await?;
        }
        // A write to a dropped keyspace can arrive after writes to its successor, so each generation has its own pass.
        let last = replay.keyspaces.iter().map(|keyspace| keyspace.drops.len()).max().unwrap_or(0);
        let now_ms = history.now_ms();
        for generation in 0..=last {
            let mut apply =
                |write_set, seen: &AppliedSet| replay.apply(write_set, seen, now_ms, |number| number == generation);
            replay.causality = history::read(history, &mut apply).await?;
            replay.apply_drops(generation, now_ms);
        }
        Ok(replay)
    }

    /// Notes the ids of the keyspaces. The caller repeats it after it has created one.
    pub fn index_generations(&mut self) {
        for (index, keyspace) in self.keyspaces.iter().enumerate() {
            self.generations.extend(keyspace.generations().enumerate().map(|(number, id)| (id, (index, number))));
        }
    }

    /// Continues the history with the next write sets of the node's log.
    ///
    /// # Errors
    /// [`ReplayError::JustDropped`].
    pub fn catch_up(&mut self, write_sets: Vec<WriteSet>, now_ms: u64) -> Result<(), ReplayError> {
        let mut causality = std::mem::take(&mut self.causality);
        let present: BTreeSet<KeyspaceId> = self.keyspaces.iter().filter_map(|keyspace| keyspace.id).collect();
        let mut drop = None;
        let mut apply = |mut write_set: WriteSet, seen: &AppliedSet| {
            if write_set.changes.iter().filter_map(dropped_keyspace).any(|id| present.contains(&id)) {
                drop = Some(write_set.dot);
            }
            write_set.changes.retain(|change| present.contains(&change.keyspace) || !change.keyspace.is_of_clients());
            self.apply(write_set, seen, now_ms, |_| true);
        };
        write_sets.into_iter().for_each(|write_set| causality.read(write_set, &mut apply));
        self.causality = causality;
        drop.map_or(Ok(()), |dot| Err(ReplayError::JustDropped(dot)))
    }

    /// Whether reverting a key removes a value or a field of a document, because the selected writes have created it.
    pub fn removes_data(&mut self, name: &KeyName) -> bool {
        self.keys.get_mut(name).is_some_and(|key| key.inspect(plan::removes_data))
    }

    /// Without a backup, only those values from before the history are known that the node still has.
    async fn add_earlier_values<H: History>(&mut self, history: &mut H) -> Result<(), H::Error> {
        let start = history.start().clone();
        let mut add_survivors = |mut piece: SnapshotRecord| {
            piece.record.retain_siblings(|_, sibling| start.includes(sibling.dot));
            self.add_piece(piece);
        };
        history.read_records(&mut add_survivors).await?;
        // The history now has every write that has replaced a value before the scan reached it.
        history::read(history, &mut |write_set, _| self.add_unknown_values(&write_set, &start)).await?;
        Ok(())
    }

    /// Removes the changes of a dropped keyspace whose writer knew of the drop. They are the sweeper's.
    fn remove_sweeps(&self, write_set: &mut WriteSet, seen: &AppliedSet) {
        write_set.changes.retain(|change| self.drop_dots.get(&change.keyspace).is_none_or(|dot| !seen.includes(*dot)));
    }

    /// Begins a history for each key that a selected write has changed. Returns whether it has changed selected data.
    fn begin_keys(&mut self, write_set: &WriteSet) -> bool {
        let names: BTreeSet<KeyName> = write_set.changes.iter().filter_map(|one| self.selected_key(one)).collect();
        let drops = write_set.changes.iter().filter_map(dropped_keyspace).any(|id| self.generations.contains_key(&id));
        let has_match = drops || !names.is_empty();
        if !names.is_empty() && is_transaction(write_set) {
            let is_omitted = |change: &Change| {
                let is_data = change.keyspace.is_of_clients() && !mark::is_mark(&change.key);
                is_data && self.locate(change.keyspace, &change.key).is_none_or(|(name, _)| !names.contains(&name))
            };
            let parts: Vec<&Change> = write_set.changes.iter().filter(|change| self.is_part(change)).collect();
            let omits_part = parts.iter().any(|change| self.selected_key(change).is_none());
            let split = (omits_part || write_set.changes.iter().any(is_omitted)).then_some(write_set.dot);
            let has_several_parts =
                parts.windows(2).any(|pair| !pair[0].keyspace.is_redis() || pair[0].key != pair[1].key);
            if names.len() > 1 || has_several_parts || split.is_some() {
                self.transactions.add(&names, split);
            }
        }
        let tag = mark::tag_of(write_set.dot);
        for name in names {
            let key = self.begin_key(name);
            key.tag = key.tag.wrapping_add(tag);
        }
        has_match
    }

    /// Whether a change writes a field of a document or an element of a Redis collection.
    fn is_part(&self, change: &Change) -> bool {
        let Some(((index, key), _)) = self.locate(change.keyspace, &change.key) else { return false };
        match self.keyspaces[index].form {
            Form::Doc => Form::Doc.is_content(&change.field),
            Form::Redis => change.key != Place::head(&key),
            _ => false,
        }
    }

    /// The revert of a group is one write set, which has one mark. A run that splits the group recognizes that too.
    fn tag_groups(&mut self) {
        for group in &self.transactions.groups {
            let tags: BTreeSet<u32> = group.keys.iter().map(|name| self.keys[name].tag).collect();
            let tag = tags.into_iter().fold(0, u32::wrapping_add);
            for name in &group.keys {
                self.keys.entry(name.clone()).and_modify(|key| key.group_tag = Some(tag));
            }
        }
        if self.selection.splits_transactions {
            self.transactions = Transactions::default();
        }
    }

    fn selected_key(&self, change: &Change) -> Option<KeyName> {
        let (name, _) = self.locate(change.keyspace, &change.key)?;
        let is_selected = self.selection.has_field(self.keyspaces[name.0].form, change);
        (is_selected && !crate::devices::is_mark(change)).then_some(name)
    }

    /// The key and the generation of a record, if its keyspace and prefix are selected.
    fn locate(&self, id: KeyspaceId, record_key: &[u8]) -> Option<(KeyName, usize)> {
        let (index, generation) = *self.generations.get(&id)?;
        let key = client_key(id, self.keyspaces[index].kind, record_key)?;
        (key.starts_with(&self.selection.prefix) && !mark::is_mark(&key)).then_some(((index, key), generation))
    }

    fn begin_key(&mut self, name: KeyName) -> &mut KeyHistory {
        self.keys.entry(name).or_insert_with_key(|(index, key)| {
            let SelectedKeyspace { form, drops, .. } = &self.keyspaces[*index];
            let tag = drops.iter().map(|drop| mark::tag_of(drop.dot)).fold(0, u32::wrapping_add);
            KeyHistory::new(key.clone(), *form, tag)
        })
    }

    /// The history of a key, if it is selected. A drop selects all keys of its generation.
    fn key_mut(&mut self, name: KeyName, generation: usize) -> Option<&mut KeyHistory> {
        if generation < self.keyspaces[name.0].drops.len() {
            return Some(self.begin_key(name));
        }
        self.keys.get_mut(&name)
    }

    /// Adds values that precede the history. Returns whether records of later keyspaces are needed.
    fn add_piece(&mut self, SnapshotRecord { key, record }: SnapshotRecord) -> bool {
        if let Some((name, generation)) = self.locate(key.keyspace(), key.key())
            && !record.is_empty()
            && let Some(history) = self.key_mut(name, generation)
        {
            history.cells.entry(key.key_bytes()).or_default().live.unite(record);
            history.pack();
        }
        self.generations.last_key_value().is_some_and(|(last, _)| key.keyspace() <= *last)
    }

    /// Adds a placeholder for each value that precedes the history, and that a write set of the history has replaced.
    fn add_unknown_values(&mut self, write_set: &WriteSet, start: &AppliedSet) {
        let mut changed = BTreeSet::<KeyName>::new();
        for change in write_set.changes.iter().filter(|change| !is_annotation(&change.field)) {
            let earlier = change.supersedes.iter().filter(|dot| start.includes(**dot));
            let siblings: Vec<_> =
                earlier.map(|dot| Sibling { dot: *dot, hlc: UNKNOWN, value: Bytes::new() }).collect();
            if !siblings.is_empty()
                && let Some((name, generation)) = self.locate(change.keyspace, &change.key)
                && let Some(history) = self.key_mut(name.clone(), generation)
            {
                history.cells.entry(change.key.clone()).or_default().live.add_siblings(&change.field, siblings);
                changed.insert(name);
            }
        }
        for name in changed {
            self.keys.entry(name).and_modify(KeyHistory::pack);
        }
    }

    fn apply(&mut self, mut write_set: WriteSet, seen: &AppliedSet, now_ms: u64, is_due: impl Fn(usize) -> bool) {
        self.remove_sweeps(&mut write_set, seen);
        let WriteSet { dot, hlc, changes, .. } = write_set;
        let is_selected = self.planned.includes(dot) && self.selection.has_write(dot, hlc) && !is_sweep(&changes);
        let is_own = self.own.contains(&dot);
        let tag = changes.iter().find_map(mark::tag_in);
        let mut keys = BTreeMap::<(KeyName, usize), Vec<Change>>::new();
        for change in changes {
            if let Some(place) = self.locate(change.keyspace, &change.key).filter(|(_, number)| is_due(*number)) {
                keys.entry(place).or_default().push(change);
            }
        }
        for ((name, generation), changes) in keys {
            if self.key_mut(name.clone(), generation).is_none() {
                continue;
            }
            let Some(history) = self.keys.get_mut(&name) else { continue };
            let is_selected = is_selected && !self.history_keyspaces.contains(&changes[0].keyspace);
            if is_selected {
                self.unmatched_fields.retain(|field| !changes.iter().any(|change| field.matches(history.form, change)));
            }
            let writer = match tag {
                _ if is_selected => Writer::Mistake,
                _ if is_own || tag == Some(history.tag) => Writer::ThisUndo,
                Some(_) if tag == history.group_tag => Writer::ThisUndo,
                Some(_) => Writer::OtherUndo,
                None => Writer::Application,
            };
            // Timestamps stay ahead after a clock was, and must not make a key look expired.
            let at_ms = hlc.millis().min(now_ms);
            let declarations = &self.keyspaces[name.0].declarations;
            let mut write = Write { stamp: Stamp { dot, hlc, seen }, writer, changes, at_ms, declarations };
            history.remove_outlived(&mut write);
            if write.changes.is_empty() {
                continue;
            }
            history.apply(&write, &self.selection);
            history.track_notes(&write, &self.selection, &self.notes);
            history.pack();
        }
    }

    /// Applies the drops that end a generation, as deletes of all its values.
    fn apply_drops(&mut self, generation: usize, now_ms: u64) {
        for ((index, _), history) in &mut self.keys {
            let Some(drop) = self.keyspaces[*index].drops.get(generation) else { continue };
            let mut changes = Vec::new();
            for (key, cell) in &history.cells {
                changes.extend(cell.live.fields().iter().map(|field| Change {
                    keyspace: drop.id,
                    key: key.clone(),
                    field: field.path().clone(),
                    supersedes: field.siblings().iter().map(|sibling| sibling.dot).collect(),
                    effect: Effect::Delete,
                }));
            }
            self.unmatched_fields.retain(|field| !changes.iter().any(|change| field.matches(history.form, change)));
            let stamp = Stamp { dot: drop.dot, hlc: drop.hlc, seen: &self.planned };
            let at_ms = drop.hlc.millis().min(now_ms);
            let declarations = &self.keyspaces[*index].declarations;
            history.apply(&Write { stamp, writer: Writer::Mistake, changes, at_ms, declarations }, &self.selection);
            history.pack();
        }
    }
}
