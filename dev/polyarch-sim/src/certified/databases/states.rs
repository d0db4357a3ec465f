//! The states through which the certified database has passed, from the write sets that Raft committed.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot, FieldChange, Record};
use polyarch_model::cluster::catalog::{SystemRecord, keyspace_key};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::{Change, WriteSet};
use polyarch_redis::{Place, Source, SourcePage, Transaction};

use super::database;
use super::model::{Entry, State, reply_of};
use super::requests::{invocation, read_of};
use crate::certified::checks::Observations;

/// A committed write set, and the state after it.
#[derive(Clone)]
pub(super) struct Step {
    pub(super) dot: Dot,
    pub(super) proposed_ms: u64,
    pub(super) state: State,
}

/// The steps from the end of the conversion on.
pub(super) fn committed(observations: &Observations) -> Vec<Step> {
    // A keyspace goes by the key of its catalog record.
    let mut keyspaces: BTreeMap<Bytes, Keyspace> = BTreeMap::new();
    let mut named = None;
    let mut applied = AppliedSet::new();
    let mut steps = Vec::new();
    for (write_set, proposed_ms) in observations.committed() {
        for change in &write_set.changes {
            if change.keyspace.is_redis() {
                keyspaces.entry(keyspace_key(change.keyspace)).or_default().apply(&write_set, change, &applied);
            } else if names_the_database(change) {
                named = Some(change.key.clone());
            }
        }
        applied.reach(write_set.dot);
        if let Some(named) = &named {
            let state = keyspaces.entry(named.clone()).or_default().state();
            steps.push(Step { dot: write_set.dot, proposed_ms, state });
        }
    }
    steps
}

fn names_the_database(change: &Change) -> bool {
    let value = change.effect.value().filter(|_| change.keyspace == KeyspaceId::SYSTEM);
    let record = value.and_then(|value| SystemRecord::decode(value).ok());
    matches!(record, Some(SystemRecord::CertifiedKeyspace(definition)) if definition.name == database().keyspace())
}

#[derive(Default)]
struct Keyspace {
    records: BTreeMap<Bytes, Record>,
    state: State,
    /// The keys that `state` is behind on.
    changed: BTreeSet<String>,
}

impl Keyspace {
    fn apply(&mut self, write_set: &WriteSet, change: &Change, applied: &AppliedSet) {
        let record = self.records.entry(change.key.clone()).or_default();
        let field = FieldChange { path: &change.field, supersedes: &change.supersedes, put: change.effect.value() };
        let _ = record.apply(write_set.dot, write_set.hlc, &field, applied);
        if record.fields().is_empty() {
            self.records.remove(&change.key);
        }
        self.changed.extend(Place::parse(&change.key).map(|place| String::from_utf8_lossy(&place.key).into_owned()));
    }

    fn state(&mut self) -> State {
        for key in std::mem::take(&mut self.changed) {
            let items = self.read(&read_of(&key));
            let deadline_ms = u64::try_from(self.read(&format!("PEXPIRETIME {key}"))[0]).ok();
            if items.is_empty() {
                self.state.remove(&key);
            } else {
                self.state.insert(key, Entry { items, deadline_ms });
            }
        }
        self.state.clone()
    }

    /// At time 1, only a key whose expiry is recorded has expired.
    fn read(&self, command: &str) -> Vec<i64> {
        let Ok(value) = Transaction::read_only(1).run(self, &mut invocation(command));
        reply_of(&value)
    }
}

impl Source for &Keyspace {
    type Error = Infallible;

    fn get(&mut self, key: &[u8]) -> Result<Record, Infallible> {
        Ok(self.records.get(key).cloned().unwrap_or_default())
    }

    fn scan(&mut self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<SourcePage, Infallible> {
        let mut found = self.records.iter().filter(|(key, _)| key.starts_with(prefix) && Some(&key[..]) > after);
        let records = found.by_ref().take(limit).map(|(key, record)| (key.clone(), record.clone())).collect();
        Ok(SourcePage { records, has_more: found.next().is_some() })
    }

    fn reserve(&mut self, _: usize) -> Result<(), Infallible> {
        Ok(())
    }
}
