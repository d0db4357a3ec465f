//! The scan of the ledger and of the remnants for one page of conflicts.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::merge::Merged;
use polyarch_crdt::{Field, FieldPath, Hlc, Record, document};
use polyarch_model::api::Refusal;
use polyarch_model::api::causes::RequestError;
use polyarch_model::api::conflict::{
    ConflictOrder, ConflictQuery, ConflictState, ConflictValue, ConflictView, REMNANT_RULE, Settler,
};
use polyarch_model::api::users::Access;
use polyarch_model::cluster::catalog::{Catalog, KeyspaceDefinition, KeyspaceKind};
use polyarch_model::ledger::review::Review;
use polyarch_model::ledger::{LedgerScope, Settled, open_key};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_redis as redis;
use polyarch_store::state::{ScanBudget, ScanRange};

use super::collected::{Collected, RESPONSE_BYTES};
use super::entries::{PAGE_BYTES, PAGE_RECORDS, document_fields, entries, is_of_a_document, settled_state, value};
use super::places::logical_field;
use super::remnants::RemnantIndex;
use crate::access::permissions::Permissions;
use crate::config::derived::now;
use crate::reads::Reads;
use crate::reads::redis::unexpired_redis_record;

/// The maximum number of entries, and approximate bytes of entries and records, that one request examines. It is
/// possible that none of them matches.
const EXAMINED_MAX: usize = 10_000;
const EXAMINED_BYTES_MAX: usize = 64 << 20;
/// A page of the remnants' index counts as this many entries, because it can need a step of their build.
const REMNANT_PAGE_ENTRIES: usize = 32;
/// The bytes of examined entries that a request keeps, for values that other entries only name.
const PASSED_BYTES_MAX: usize = 2 * RESPONSE_BYTES;

/// The state of one request.
pub(super) struct ConflictReader<'a> {
    reads: &'a Reads,
    remnants: &'a RemnantIndex,
    catalog: Arc<Catalog>,
    query: &'a ConflictQuery,
    permissions: &'a Permissions,
    pub(super) collected: Collected,
    /// The first resolved entries that were examined.
    pub(super) passed: Vec<Settled>,
    examined: usize,
    examined_bytes: usize,
}

impl<'a> ConflictReader<'a> {
    pub(super) fn new(
        reads: &'a Reads,
        remnants: &'a RemnantIndex,
        query: &'a ConflictQuery,
        permissions: &'a Permissions,
    ) -> Self {
        Self {
            reads,
            remnants,
            catalog: reads.view.published().catalog,
            query,
            permissions,
            collected: Collected::new(query),
            passed: Vec::new(),
            examined: 0,
            examined_bytes: 0,
        }
    }

    /// Scans the requested part of the ledger within the limits of one request. Returns the position of the next page.
    pub(super) fn scan(&mut self, scopes: &[LedgerScope]) -> Result<Option<Bytes>, Refusal> {
        let after = match &self.query.after {
            Some(after) => Some(RecordKey::from_bytes(after.clone()).ok_or(RequestError::InvalidCursor)?),
            None => None,
        };
        let mut last: Option<RecordKey> = None;
        for (keyspace, scope) in self.with_remnants(scopes) {
            if !self.take_keyspace(keyspace, scope, after.as_ref(), &mut last)? {
                return Ok(last.map(|last| Bytes::copy_from_slice(last.as_bytes())));
            }
        }
        let open = scopes.iter().map(|scope| (KeyspaceId::OPEN, scope, scope.open_prefix()));
        let settled = scopes.iter().map(|scope| (KeyspaceId::SETTLED, scope, scope.settled_prefix()));
        for (part, scope, prefix) in open.chain(settled) {
            if !is_read_for(self.query, part) {
                continue;
            }
            let mut range = ScanRange::prefix(part, &prefix);
            if let Some(after) = after.as_ref().filter(|after| **after >= RecordKey::new(part, &prefix)) {
                range = range.after(after.clone());
            }
            for entry in entries(&self.reads.view.records, range) {
                let (key, entry) = entry?;
                if self.is_at_end() {
                    return Ok(last.map(|last| Bytes::copy_from_slice(last.as_bytes())));
                }
                self.examined += 1;
                self.examined_bytes += entry.encoded_bytes();
                let continues = match part {
                    KeyspaceId::OPEN => self.take_open(scope, &key, &entry)?,
                    _ => self.take_settled(scope, &key, entry),
                };
                if !continues {
                    break;
                }
                last = Some(key);
                if self.query.order == ConflictOrder::Newest {
                    self.collected.shorten();
                }
            }
        }
        Ok(None)
    }

    /// The keyspaces of the scopes that have required fields, in order.
    fn with_remnants<'s>(&self, scopes: &'s [LedgerScope]) -> Vec<(KeyspaceId, &'s LedgerScope)> {
        let is_listed = |(id, definition, _): &(KeyspaceId, &KeyspaceDefinition, bool)| {
            self.may_have_remnants(*id) && self.permissions.allows_some(&definition.name, Access::Read)
        };
        let mut found = Vec::new();
        for (id, ..) in self.catalog.keyspaces().filter(is_listed).filter(|(id, ..)| is_read_for(self.query, *id)) {
            let includes = |scope: &&LedgerScope| match scope {
                LedgerScope::Key(key) => key.keyspace() == id,
                _ => scope.includes(&RecordKey::new(id, b"")),
            };
            found.extend(scopes.iter().filter(includes).map(|scope| (id, scope)));
        }
        found
    }

    fn may_have_remnants(&self, keyspace: KeyspaceId) -> bool {
        !self.catalog.declarations(keyspace).required.is_empty()
    }

    /// Collects the open conflicts and the remnants of a keyspace, in the order of their keys. Returns false if the request
    /// has reached a limit after `last`.
    fn take_keyspace(
        &mut self,
        keyspace: KeyspaceId,
        scope: &LedgerScope,
        cursor: Option<&RecordKey>,
        last: &mut Option<RecordKey>,
    ) -> Result<bool, Refusal> {
        let mut next = match cursor.filter(|cursor| **cursor >= RecordKey::new(keyspace, b"")) {
            Some(cursor) => (cursor.keyspace() == keyspace).then(|| cursor.key_bytes()),
            None => Some(Bytes::new()),
        };
        while let Some(after) = next {
            let (keys, through) = match scope {
                LedgerScope::Key(key) => (BTreeSet::from_iter(Some(key.key_bytes()).filter(|key| *key > after)), None),
                _ => self.next_keys(keyspace, &after)?,
            };
            for key in keys.iter().map(|key| RecordKey::new(keyspace, key)) {
                if self.is_at_end() {
                    return Ok(false);
                }
                let record = self.reads.view.records.get(&key)?;
                self.examined += 1;
                self.examined_bytes += record.encoded_bytes();
                self.take_record(&key, &self.reads.view.visible(record))?;
                *last = Some(key);
                if self.query.order == ConflictOrder::Newest {
                    self.collected.shorten();
                }
            }
            if let Some(through) = &through {
                *last = Some(RecordKey::new(keyspace, through));
                self.examined += REMNANT_PAGE_ENTRIES;
                if self.is_at_end() {
                    return Ok(false);
                }
            }
            next = through;
        }
        Ok(true)
    }

    /// The next keys that have an open entry or may have a remnant, and the key after which more may follow.
    fn next_keys(&self, keyspace: KeyspaceId, after: &Bytes) -> Result<(BTreeSet<Bytes>, Option<Bytes>), Refusal> {
        let (remnants, through) = self.remnants.page(keyspace, after)?;
        let range = ScanRange::prefix(KeyspaceId::OPEN, &LedgerScope::Keyspace(keyspace).open_prefix());
        let range = range.after(open_key(&RecordKey::new(keyspace, after)));
        let budget = ScanBudget::new(PAGE_RECORDS, PAGE_BYTES);
        let page = self.reads.view.records.scan(&range, budget)?;
        let open = page.records.iter().filter_map(|(entry, _)| Some(RecordKey::from_bytes(entry.key())?.key_bytes()));
        let mut keys: BTreeSet<Bytes> = open.collect();
        let through = through.into_iter().chain(keys.last().filter(|_| page.is_full()).cloned()).min();
        keys.extend(remnants);
        keys.retain(|key| through.as_ref().is_none_or(|through| key <= through));
        Ok((keys, through))
    }

    /// Whether the request has reached a limit.
    fn is_at_end(&self) -> bool {
        let is_full = self.query.order == ConflictOrder::Ledger && self.collected.is_full();
        is_full || self.examined >= EXAMINED_MAX || self.examined_bytes >= EXAMINED_BYTES_MAX
    }

    /// Collects the open conflicts of a record. Returns whether the scan continues.
    fn take_open(&mut self, scope: &LedgerScope, ledger_key: &RecordKey, entry: &Record) -> Result<bool, Refusal> {
        let Some(key) = RecordKey::from_bytes(ledger_key.key()).filter(|key| scope.includes(key)) else {
            return Ok(false);
        };
        if self.may_have_remnants(key.keyspace()) || self.is_too_old(entry) {
            return Ok(true);
        }
        let record = self.reads.view.records.get(&key)?;
        self.examined_bytes += record.encoded_bytes();
        let record = if key.keyspace().is_redis() {
            Cow::Owned(unexpired_redis_record(&self.reads.view, &key, &record)?)
        } else {
            record.contenders(self.reads.view.time_for(&record))
        };
        self.take_record(&key, &record)?;
        Ok(true)
    }

    /// Collects the conflicting fields and the remnants of a record.
    fn take_record(&mut self, key: &RecordKey, record: &Record) -> Result<(), Refusal> {
        let record = redis::as_listed(record);
        let split = self.catalog.declarations(key.keyspace()).required.split(&record);
        let presented = document::with_conflicting_arrays(&split.kept);
        // No rule merges two forms of an array.
        let is_array = |field: &Field| field.siblings().len() > split.kept.siblings(field.path()).len();
        // The index also has documents whose only other shape is `{}`, or that differ only as `20` and `20.0` do.
        let fields: Vec<&Field> = if is_of_a_document(&self.catalog, key) {
            document::conflicting(&presented).filter(|field| !is_array(field)).collect()
        } else {
            record.contested().collect()
        };
        let mut open: Vec<_> =
            fields.into_iter().filter_map(|field| Some((field, self.state_of(key.keyspace(), field)?))).collect();
        let arrays = presented.fields().iter().filter(|field| is_array(field));
        open.extend(arrays.map(|field| (field, (ConflictState::Open, None))));
        let omitted = split.remnants.iter().flat_map(|remnant| remnant.values.fields());
        open.extend(omitted.map(|field| (field, (ConflictState::Open, Some(REMNANT_RULE.to_owned())))));
        if open.is_empty() {
            return Ok(());
        }
        let reviews = self.reads.view.records.get(&Review::key(&RecordKey::new(key.keyspace(), &key.logical_key())))?;
        let claims = Review::claims(&reviews, now().wall_ms);
        for (field, (state, rule)) in open {
            let state = if state == ConflictState::Open && !claims.is_empty() { ConflictState::Claimed } else { state };
            let conflict = ConflictView { rule, claims: claims.clone(), ..self.view(key, field.path(), state) };
            let values = field.siblings().iter().map(|sibling| value(key, sibling)).collect();
            self.collect_conflict(ConflictView { values, ..conflict });
        }
        Ok(())
    }

    /// Whether the latest value of a record's conflicts is too old for the response, so that the record need not be
    /// read.
    fn is_too_old(&mut self, entry: &Record) -> bool {
        let latest = entry.siblings(&FieldPath::opaque()).first().map(|latest| latest.hlc).unwrap_or_default();
        // A filter by state would need the states of these conflicts.
        let is_beyond = self.query.states.is_empty() && self.collected.is_beyond(latest);
        self.collected.has_more |= is_beyond;
        is_beyond || latest.millis() < self.query.since_ms
    }

    /// The state of a conflict whose values are all live, and the rule that applies to it.
    fn state_of(&self, keyspace: KeyspaceId, field: &Field) -> Option<(ConflictState, Option<String>)> {
        let (_, definition) = self.catalog.called(keyspace)?;
        match definition.kind {
            KeyspaceKind::Lww | KeyspaceKind::Counter => Some((ConflictState::Merged, Some("lww".to_owned()))),
            KeyspaceKind::Mv => Some((ConflictState::Open, None)),
            KeyspaceKind::Doc => {
                let merged = self.reads.merging.field(&self.catalog, keyspace, field.path(), field.siblings()).merged;
                let state =
                    if matches!(merged, Merged::Merged(_)) { ConflictState::Merged } else { ConflictState::Open };
                Some((state, self.catalog.field_rule(keyspace, field.path()).map(|rule| rule.rule.clone())))
            }
            KeyspaceKind::Set => None,
        }
    }

    fn take_settled(&mut self, scope: &LedgerScope, key: &RecordKey, entry: Arc<Record>) -> bool {
        let Some(settled) = Settled::read(key, Arc::unwrap_or_clone(entry)) else { return true };
        // The entries of one key are ordered newest first.
        if matches!(scope, LedgerScope::Key(_)) && self.collected.is_beyond(settled.hlc) {
            self.collected.has_more = true;
            return false;
        }
        // Concurrent removals from a set are not a conflict, although the entry may not record the kind. No client
        // could request a value from a keyspace whose definition has not arrived.
        let keyspace = self.catalog.called(settled.key.keyspace());
        let is_member = settled.key.keyspace().is_redis() && redis::Place::is_member(settled.key.key());
        let kind = keyspace.map(|(_, definition)| definition.kind);
        if is_member || kind.is_none_or(|kind| kind == KeyspaceKind::Set) {
            return true;
        }
        let reviewer = settled.reviewer();
        let fields =
            if kind == Some(KeyspaceKind::Doc) { document_fields(&settled) } else { settled.fields().collect() };
        for (path, values) in fields {
            let values: Vec<ConflictValue> = values.into_iter().map(|sibling| value(&settled.key, sibling)).collect();
            let rule = settled.is_of_remnant(path).then(|| REMNANT_RULE.to_owned());
            let settled_by = Some(Settler { hlc: settled.hlc, dot: settled.dot, reviewer: reviewer.clone() });
            let conflict =
                ConflictView { rule, values, settled_by, ..self.view(&settled.key, path, ConflictState::Settled) };
            self.collect_conflict(ConflictView {
                state: settled_state(&conflict, is_of_a_document(&self.catalog, &settled.key)),
                ..conflict
            });
        }
        if self.examined_bytes <= PASSED_BYTES_MAX {
            self.passed.push(settled);
        }
        true
    }

    fn view(&self, key: &RecordKey, field: &FieldPath, state: ConflictState) -> ConflictView {
        let called = self.catalog.called(key.keyspace());
        let keyspace = called.map_or_else(|| key.keyspace().to_string(), |(name, _)| name);
        let (key, field) = (key.logical_key().into_owned().into(), logical_field(key, field));
        ConflictView {
            keyspace,
            key,
            field,
            state,
            rule: None,
            values: Vec::new(),
            claims: Vec::new(),
            settled_by: None,
        }
    }

    /// Adds a conflict if it matches the query and the client may read it.
    fn collect_conflict(&mut self, mut conflict: ConflictView) {
        if self.catalog.keyspace(&conflict.keyspace).is_some_and(|(_, definition)| definition.kind == KeyspaceKind::Doc)
        {
            for (_, stored) in conflict.values.iter_mut().filter_map(|value| value.known.as_mut()) {
                stored.truncate(document::defaults::unmarked(stored).len());
            }
        }
        let timestamp = conflict.latest();
        let is_granted = self.permissions.allows(&conflict.keyspace, &conflict.key, Access::Read);
        if is_granted && self.query.may_be_for(&conflict) && timestamp.millis() >= self.query.since_ms {
            let place = if self.query.order == ConflictOrder::Newest { timestamp } else { Hlc::default() };
            self.collected.add(place, conflict);
        }
    }
}

/// Whether this part of the ledger can have conflicts that match the query.
fn is_read_for(query: &ConflictQuery, part: KeyspaceId) -> bool {
    let is_of_it = |state: &ConflictState| (*state >= ConflictState::Settled) == (part == KeyspaceId::SETTLED);
    query.states.is_empty() || query.states.iter().any(is_of_it)
}
