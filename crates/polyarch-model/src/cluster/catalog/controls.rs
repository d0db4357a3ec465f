//! The records of histories and guards.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use polyarch_crdt::controls::{Guard, ParsedGuard};
use polyarch_crdt::{Dot, Sibling};
use serde::{Deserialize, Serialize};

use super::{Catalog, KeyspaceKind, SystemRecord};
use crate::model::keyspace::KeyspaceId;

/// Where the entries of a keyspace are stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HistorySetting {
    /// The name of the history keyspace.
    pub into: String,
    /// The lifetime of an entry, in milliseconds. `None` keeps it until it is deleted.
    pub keep_ms: Option<u64>,
}

/// The history and the guards of a keyspace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Controls {
    /// Its history.
    pub history: Option<HistorySetting>,
    /// Its guards, by name.
    pub guards: BTreeMap<String, Guard>,
    /// The keyspace whose entries this one has.
    pub history_of: Option<String>,
    /// Whether one of these settings has won against a concurrent one, and was not set again since.
    pub has_losers: bool,
}

/// The history and the guards of a keyspace, as the write path uses them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredControls {
    /// The setting of its history.
    pub history: Option<HistorySetting>,
    /// The history keyspace, unless a concurrent change has made the setting invalid.
    pub entries: Option<KeyspaceId>,
    /// Its guards.
    pub guards: BTreeMap<String, ParsedGuard>,
    /// The keyspace whose entries it has. It stays a history keyspace after that history has ended.
    pub history_of: Option<String>,
    /// The settings that lost against concurrent ones, each with its write set.
    pub losers: Vec<(String, Dot)>,
}

/// The key of a guard's record.
pub fn guard_key(id: KeyspaceId, name: &str) -> Bytes {
    format!("write-guard/{id}/{name}").into()
}

/// The key of the setting of a keyspace's history.
pub fn history_key(id: KeyspaceId) -> Bytes {
    format!("write-history/{id}").into()
}

/// The key of the record that makes a keyspace a history keyspace.
pub fn history_of_key(id: KeyspaceId) -> Bytes {
    format!("write-history-of/{id}").into()
}

impl HistorySetting {
    /// A history in the keyspace `into`.
    pub fn new(into: impl Into<String>, keep_ms: Option<u64>) -> Self {
        Self { into: into.into(), keep_ms }
    }

    /// Reads the lifetime of entries, in milliseconds.
    ///
    /// # Errors
    /// Also without a unit or in minutes, because a mistaken `400` or `6m` would delete the entries.
    pub fn parse_keep(text: &str) -> Result<u64, &'static str> {
        let duration = crate::duration::parse_duration(text).ok().filter(|_| text.ends_with(['s', 'h', 'd']));
        duration.map(|keep| keep.as_millis() as u64).ok_or("expected days, hours or seconds, such as 400d, 12h or 90s")
    }
}

impl fmt::Display for HistorySetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "history in {}", self.into)?;
        self.keep_ms.map_or(Ok(()), |ms| write!(f, " for {}", crate::duration::duration_text(ms)))
    }
}

impl StoredControls {
    /// The records that give a keyspace these settings.
    pub fn records(&self, id: KeyspaceId) -> Vec<(Bytes, SystemRecord)> {
        let mut records = Vec::new();
        for (name, guard) in &self.guards {
            records.push((guard_key(id, name), SystemRecord::Guard(guard.definition().clone())));
        }
        records.extend(self.history.clone().map(|history| (history_key(id), SystemRecord::History(history))));
        records.extend(self.history_of.clone().map(|source| (history_of_key(id), SystemRecord::HistoryOf(source))));
        records
    }

    /// The settings as clients see them.
    pub fn view(&self) -> Controls {
        Controls {
            history: self.history.clone(),
            guards: self.guards.iter().map(|(name, guard)| (name.clone(), guard.definition().clone())).collect(),
            history_of: self.history_of.clone(),
            has_losers: !self.losers.is_empty(),
        }
    }
}

impl Catalog {
    /// The keyspaces that have a history or guards, or are history keyspaces.
    #[inline]
    pub fn controls(&self) -> &BTreeMap<KeyspaceId, StoredControls> {
        &self.controls
    }

    /// The name of the keyspace whose entries a keyspace has.
    #[inline]
    pub fn history_of(&self, id: KeyspaceId) -> Option<&str> {
        self.controls.get(&id)?.history_of.as_deref()
    }

    /// The same for the name of a dropped keyspace.
    pub fn dropped_history_of(&self, name: &str) -> Option<&str> {
        self.dropped_histories.get(name).map(String::as_str)
    }

    /// The keyspace whose entries are being written to a keyspace.
    pub fn history_source(&self, id: KeyspaceId) -> Option<KeyspaceId> {
        self.controls.iter().find(|(_, controls)| controls.entries == Some(id)).map(|(source, _)| *source)
    }

    /// Returns `None` if the record is invalid or has another key. `keyspace/` sorts before these records.
    pub(super) fn read_control(
        &mut self,
        key: &[u8],
        record: SystemRecord,
        winner: &Sibling,
        all: &[Sibling],
    ) -> Option<()> {
        let mut parts = str::from_utf8(key).ok()?.split('/').skip(1);
        let id = parts.next()?.parse().ok()?;
        let name = parts.next().unwrap_or_default();
        if self.kind(id) != Some(KeyspaceKind::Doc) {
            if let (Some(dropped), SystemRecord::HistoryOf(source)) = (self.schema.dropped_name(id), record) {
                self.dropped_histories.insert(dropped.to_owned(), source);
            }
            return Some(());
        }
        let controls = self.controls.entry(id).or_default();
        let setting = match record {
            SystemRecord::Guard(guard) if key == guard_key(id, name) && super::is_keyspace_name(name) => {
                controls.guards.insert(name.to_owned(), guard.parse().ok()?);
                format!("guard `{name}`")
            }
            SystemRecord::History(history) if key == history_key(id) && super::is_keyspace_name(&history.into) => {
                controls.history = Some(history);
                "history".to_owned()
            }
            SystemRecord::HistoryOf(source) if key == history_of_key(id) => {
                controls.history_of = Some(source);
                return Some(());
            }
            _ => return None,
        };
        controls.losers.extend(all.iter().find(|one| one.value != winner.value).map(|lost| (setting, lost.dot)));
        Some(())
    }

    /// Finds the keyspace that each history names. No two histories share one, because their keys could collide.
    pub(super) fn link_histories(&mut self) {
        let named = |(id, controls): (&KeyspaceId, &StoredControls)| {
            Some((*id, *self.names.get(&controls.history.as_ref()?.into)?))
        };
        for (source, target) in self.controls.iter().filter_map(named).collect::<Vec<_>>() {
            if self.history_of(target).is_some()
                && self.history_of(source).is_none()
                && self.history_source(target).is_none()
                && self.certification.certifies(source) == self.certification.certifies(target)
            {
                self.controls.entry(source).or_default().entries = Some(target);
                self.controls.entry(target).or_default().history_of = Some(self.keyspaces[&source].name.clone());
            }
        }
    }
}
