//! The settings of histories and guards.

use polyarch_model::api::Refusal;
use polyarch_model::api::controls::{Guard, HistorySetting};
use polyarch_model::api::event::Event;
use polyarch_model::api::keyspace_schema::KeyspaceSchema;
use polyarch_model::cluster::catalog::{Catalog, KeyspaceKind, SystemRecord, guard_key, history_key, history_of_key};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use super::{CatalogEditor, Decision, system_change};

impl<S: Storage> CatalogEditor<'_, S> {
    pub(in crate::replica) fn set_guard(
        &mut self,
        keyspace: &str,
        name: &str,
        guard: Option<Guard>,
    ) -> Result<Decision, Refusal> {
        let (id, held) = self.controlled(keyspace)?;
        let Some(guard) = guard else {
            if !held.controls.guards.contains_key(name) {
                return Ok(Decision::Nothing);
            }
            return Ok(Decision::write(self.system_deletes([guard_key(id, name)])?));
        };
        let mut target = held.clone();
        target.controls.guards.insert(name.to_owned(), guard.clone());
        target.check(keyspace, &held).map_err(|cause| KeyspaceSchema::refusal(keyspace, &cause))?;
        if target == held && !held.controls.has_losers {
            return Ok(Decision::Nothing);
        }
        self.put(guard_key(id, name), &SystemRecord::Guard(guard))
    }

    pub(in crate::replica) fn set_history(
        &mut self,
        keyspace: &str,
        history: Option<HistorySetting>,
    ) -> Result<Decision, Refusal> {
        let refused = |cause: &str| KeyspaceSchema::refusal(keyspace, cause);
        let (id, held) = self.controlled(keyspace)?;
        let mut target = held.clone();
        target.controls.history.clone_from(&history);
        target.check(keyspace, &held).map_err(|cause| refused(&cause))?;
        let old = self.view.catalog.controls().get(&id).and_then(|controls| controls.entries);
        let new = history.as_ref().map(|history| self.view.keyspace_id(&history.into)).transpose()?;
        if target == held && new == old && (history.is_none() || !held.controls.has_losers) {
            return Ok(Decision::Nothing);
        }
        let new = new.filter(|new| Some(*new) != old);
        if let Some(new) = new
            && let Some(cause) = self.unsuitable(id, new)?
        {
            return Err(refused(&format!(
                "`{}` cannot store its history, because it {cause}",
                self.view.catalog.name_of(new)
            )));
        }
        // The former history keyspace gets the present name, whose grants continue to apply.
        let marker = SystemRecord::HistoryOf(self.view.definition(keyspace)?.1.name.clone());
        let mut changes =
            self.puts(old.into_iter().chain(new).map(|one| (history_of_key(one), marker.clone())).collect())?;
        changes.extend(match history {
            Some(history) => self.puts(vec![(history_key(id), SystemRecord::History(history))])?,
            None => self.system_deletes([history_key(id)])?,
        });
        Ok(Decision::write(changes))
    }

    fn controlled(&self, keyspace: &str) -> Result<(KeyspaceId, KeyspaceSchema), Refusal> {
        self.admission.check_administrable()?;
        let id = self.view.keyspace_id(keyspace)?;
        Ok((id, KeyspaceSchema::of(self.view.catalog, keyspace).expect("the keyspace exists")))
    }

    /// Why `target` cannot become the history keyspace of `source`.
    fn unsuitable(&mut self, source: KeyspaceId, target: KeyspaceId) -> Result<Option<&'static str>, Refusal> {
        let catalog = self.view.catalog;
        let certifies = |id| catalog.certification().certifies(id);
        if catalog.kind(target) != Some(KeyspaceKind::Doc) || source == target {
            return Ok(Some("is not another keyspace of the kind doc"));
        }
        if certifies(source) != certifies(target) {
            return Ok(Some("must be certified if, and only if, the keyspace is"));
        }
        if let Some(name) = catalog.history_of(target) {
            let is_taken = catalog.keyspace(name).is_some_and(|(other, _)| other != source);
            return Ok(is_taken.then_some("is the history of another keyspace"));
        }
        if catalog.controls().contains_key(&target) || !catalog.declarations(target).required.is_empty() {
            return Ok(Some("has required fields, guards or a history"));
        }
        Ok(self.has_documents(target)?.then_some("has documents"))
    }

    pub(super) fn has_documents(&mut self, id: KeyspaceId) -> Result<bool, Refusal> {
        let first = self.storage.records(id, b"", 1).map_err(|error| Refusal::Unreadable(error.into_reason()))?;
        Ok(!first.is_empty())
    }

    /// Rejects the drop or the rename of a keyspace that receives entries.
    pub(super) fn check_no_history(&self, name: &str) -> Result<(), Refusal> {
        let Some(source) = self.view.catalog.history_source(self.view.keyspace_id(name)?) else { return Ok(()) };
        let source = self.view.catalog.name_of(source);
        let cause = format!("it is the history of `{source}`; first run `polyarch keyspace history {source} --off`");
        Err(KeyspaceSchema::refusal(name, &cause))
    }

    /// As [`CatalogEditor::index_deletes`]. A history keyspace keeps the last name of its source, because the log has
    /// its entries after a drop too.
    pub(super) fn control_deletes(&mut self, id: KeyspaceId) -> Result<Vec<Change>, Refusal> {
        let catalog = self.view.catalog;
        let Some(controls) = catalog.controls().get(&id).filter(|_| !catalog.certification().certifies(id)) else {
            return Ok(Vec::new());
        };
        let keys = controls.records(id).into_iter().map(|(key, _)| key);
        let mut changes = self.system_deletes(keys.filter(|key| *key != history_of_key(id)))?;
        if let Some(entries) = controls.entries {
            changes.extend(self.puts(catalog.controls()[&entries].records(entries))?);
        }
        Ok(changes)
    }

    /// The settings of a keyspace, for the one that replaces it.
    pub(super) fn control_copies(&self, old: KeyspaceId, new: KeyspaceId) -> Vec<Change> {
        let records = self.view.catalog.controls().get(&old).into_iter().flat_map(|controls| controls.records(new));
        records.map(|(key, record)| system_change(key, Vec::new(), &record)).collect()
    }
}

/// The alarms for settings that concurrent changes have overridden.
pub(super) fn alarms(catalog: &Catalog) -> Vec<Event> {
    let mut alarms = Vec::new();
    for (id, controls) in catalog.controls() {
        for (setting, dot) in &controls.losers {
            alarms.push(Event::ControlLost { keyspace: catalog.name_of(*id), setting: setting.clone(), dot: *dot });
        }
        if controls.history.is_some() && controls.entries.is_none() {
            alarms.push(Event::HistoryStopped { keyspace: catalog.name_of(*id) });
        }
    }
    alarms
}
