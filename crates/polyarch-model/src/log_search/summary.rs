//! The summary of a write set in the terms of clients: keyspace names, keys and deletes.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::{about, expiry};
use polyarch_redis::{Part, Place};

use crate::api::Refusal;
use crate::api::history::{FoundWrite, LogQuery, WriteKind};
use crate::cluster::catalog::{Catalog, KeyspaceKind};
use crate::cluster::schema::dropped_keyspace;
use crate::ledger::outlived::without_outlived;
use crate::model::keyspace::{KeyspaceId, split_element};
use crate::model::write_set::{Change, Effect, WriteSet};
use crate::watch::{client_key, without_swept};

/// Applies a query and a client's grants to write sets.
pub(super) struct Summarizer<'a> {
    pub(super) query: &'a LogQuery,
    pub(super) catalog: &'a Catalog,
    readable: &'a dyn Fn(&str) -> Vec<Bytes>,
    /// The prefixes that the client may read in each keyspace. There are none if the query is for another keyspace.
    prefixes: BTreeMap<KeyspaceId, Vec<Bytes>>,
}

/// Whether a write set removes and whether it stores content in one record.
#[derive(Default)]
struct RecordEffect {
    removes: bool,
    stores: bool,
}

/// The deleted records of one key.
#[derive(Default)]
struct Deleted {
    heads: u64,
    others: u64,
}

impl<'a> Summarizer<'a> {
    pub(super) fn new(
        query: &'a LogQuery,
        catalog: &'a Catalog,
        readable: &'a dyn Fn(&str) -> Vec<Bytes>,
    ) -> Result<Self, Refusal> {
        if let Some(name) = &query.keyspace
            && catalog.keyspace(name).is_none()
            && !catalog.schema().dropped().any(|id| is_called(id, name, catalog))
        {
            return Err(Refusal::UnknownKeyspace(name.clone()));
        }
        Ok(Self { query, catalog, readable, prefixes: BTreeMap::new() })
    }

    /// One entry for each keyspace in which the write set matches.
    pub(super) fn summarize(&mut self, write_set: &WriteSet, server_id: Option<u32>) -> Vec<FoundWrite> {
        let catalog = self.catalog;
        let entry = |keyspace, kind| FoundWrite {
            gtid: write_set.dot,
            hlc: write_set.hlc,
            server_id,
            keyspace: catalog.name_of(keyspace),
            kind,
            keys: 0,
            deletes: 0,
            first_key: None,
        };
        let keyspaces = self.keys(&without_swept(&without_outlived(&write_set.changes)));
        let mut found = Vec::new();
        if keyspaces.values().map(count_deletes).sum::<u64>() >= self.query.deletes_min {
            found.extend(keyspaces.iter().map(|(keyspace, keys)| FoundWrite {
                keys: keys.len() as u64,
                deletes: count_deletes(keys),
                first_key: keys.keys().next().cloned(),
                ..entry(*keyspace, WriteKind::Write)
            }));
        }
        for keyspace in write_set.changes.iter().filter_map(dropped_keyspace) {
            let kind = kind_of_drop(&write_set.changes);
            let is_wanted = kind != WriteKind::Certify || self.query.deletes_min == 0;
            if is_wanted && !self.prefixes(keyspace).is_empty() {
                found.push(entry(keyspace, kind));
            }
        }
        found
    }

    /// The matching keys of each keyspace.
    fn keys(&mut self, changes: &[Change]) -> BTreeMap<KeyspaceId, BTreeMap<Bytes, Deleted>> {
        let mut records = BTreeMap::<(KeyspaceId, &Bytes), RecordEffect>::new();
        for change in changes {
            if !change.keyspace.is_of_clients() || self.prefixes(change.keyspace).is_empty() {
                continue;
            }
            let effect = records.entry((change.keyspace, &change.key)).or_default();
            if is_content(change) {
                effect.removes |= change.is_delete();
                effect.stores |= !change.is_delete();
            }
        }
        let mut keyspaces = BTreeMap::<KeyspaceId, BTreeMap<Bytes, Deleted>>::new();
        for ((keyspace, stored), effect) in records {
            let Some(key) = self.matching_key(keyspace, stored) else { continue };
            let deleted = keyspaces.entry(keyspace).or_default().entry(key).or_default();
            let count = u64::from(effect.removes && !effect.stores);
            if keyspace.is_redis() && Place::is_head(stored) {
                deleted.heads += count;
            } else {
                deleted.others += count;
            }
        }
        keyspaces
    }

    fn matching_key(&mut self, keyspace: KeyspaceId, stored: &[u8]) -> Option<Bytes> {
        // The kind of a dropped keyspace is unknown.
        let likely = || if split_element(stored).is_some() { KeyspaceKind::Set } else { KeyspaceKind::Mv };
        let key = client_key(keyspace, self.catalog.kind(keyspace).unwrap_or_else(likely), stored)?;
        let query = self.query;
        let is_wanted = if query.is_exact { key == query.prefix } else { key.starts_with(&query.prefix) };
        (is_wanted && self.prefixes(keyspace).iter().any(|prefix| key.starts_with(prefix))).then_some(key)
    }

    fn prefixes(&mut self, keyspace: KeyspaceId) -> &[Bytes] {
        self.prefixes.entry(keyspace).or_insert_with(|| match &self.query.keyspace {
            Some(name) if !is_called(keyspace, name, self.catalog) => Vec::new(),
            _ => (self.readable)(&self.catalog.name_of(keyspace)),
        })
    }
}

fn is_called(keyspace: KeyspaceId, name: &str, catalog: &Catalog) -> bool {
    catalog.name_of(keyspace) == name || name.parse() == Ok(keyspace)
}

/// A Redis collection counts as its elements, or as one key if those are deleted later.
fn count_deletes(keys: &BTreeMap<Bytes, Deleted>) -> u64 {
    keys.values().map(|deleted| deleted.heads.max(deleted.others)).sum()
}

/// Deadlines, writers, the reset markers of counters and sums, positions and names for the ledger are not content.
fn is_content(change: &Change) -> bool {
    match Part::of(&change.field) {
        Some(part) if change.keyspace.is_redis() => part.is_content() || matches!(part, Part::Marker(_)),
        _ if ["-/", "@/", "!", "="].iter().any(|prefix| change.field.as_str().starts_with(prefix)) => false,
        _ => ![expiry::FIELD, about::FIELD, Part::Marks.path()].contains(&change.field.as_str()),
    }
}

/// A truncation also defines a new keyspace, and a conversion renames the copy.
fn kind_of_drop(changes: &[Change]) -> WriteKind {
    let is_definition = |change: &&Change| {
        change.keyspace == KeyspaceId::SYSTEM && change.key.starts_with(b"keyspace/") && change.effect != Effect::Delete
    };
    match changes.iter().find(is_definition) {
        None => WriteKind::Drop,
        Some(definition) if definition.supersedes.is_empty() => WriteKind::Truncate,
        Some(_) => WriteKind::Certify,
    }
}
