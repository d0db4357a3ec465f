//! Reads of the conflict ledger.
//!
//! The ledger only indexes open conflicts, whose values are read from the records. Resolved conflicts are stored in the
//! ledger. Remnants have an index of their own, in `remnants`. A value that an entry names but does not contain may be in another entry of its key, or in the log.
//!
//! Three cases are listed differently than one would expect:
//!
//! - A conflict is listed once for each write that resolves it. Such duplicates also occur for overlapping contexts,
//!   for conflicting shapes of a document, and if an old context is reused after a restart or after thousands of other
//!   conflicts.
//! - In a document, `{}` does not conflict with the fields below it. The entries still cover that case like any other
//!   two shapes, because a change is applied without knowing its keyspace's kind. A reader omits such an entry, but a
//!   node that knows the `{}` only by its GTID cannot.
//! - A key that contains the bytes `00 01` has the form of a set element. Two empty values of such a key are therefore
//!   not listed as a conflict, and its empty values may be listed by GTID only.

mod places;
mod remnants;

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::merge::Merged;
use polyarch_crdt::{Dot, Field, FieldPath, Hlc, Record, Sibling, document};
use polyarch_protocol::catalog::{Catalog, KeyspaceDefinition, KeyspaceKind};
use polyarch_protocol::client::{Refusal, Response};
use polyarch_protocol::conflict::{
    ConflictOrder, ConflictPage, ConflictQuery, ConflictState, ConflictValue, ConflictValueQuery, ConflictView,
    REMNANT_RULE, Settler,
};
use polyarch_protocol::response_size::RECORD_BYTES_MAX;
use polyarch_protocol::users::Access;
use polyarch_protocol::{Change, KeyspaceId, LedgerScope, LogSource, RecordKey, Review, Settled, WriteSet, open_key};
use polyarch_redis as redis;
use polyarch_store::state::{ScanBudget, ScanRange, paged};

use self::places::{Place, logical_field, logical_value, scopes_of_key};
pub(crate) use self::remnants::RemnantIndex;
use crate::config::derived::now;
use crate::service::Service;
use crate::service::access::permissions::Permissions;
use crate::service::reads::unreadable;
use crate::view::Reader;

/// The maximum number of entries in one page, and its approximate size.
const PAGE_RECORDS: usize = 1_024;
const PAGE_BYTES: usize = 1 << 20;
/// Entries of the first page. Many lookups need only the newest few.
const FIRST_PAGE_RECORDS: usize = 16;
/// The maximum number of conflicts in one response, and the size of their values at which it ends.
const CONFLICTS_MAX: usize = 10_000;
const RESPONSE_BYTES: usize = 4 << 20;
/// The maximum number of entries, and approximate bytes of entries and records, that one request examines. It is
/// possible that none of them matches.
const EXAMINED_MAX: usize = 10_000;
const EXAMINED_BYTES_MAX: usize = 64 << 20;
/// A page of the remnants' index counts as this many entries, because it can need a step of their build.
const REMNANT_PAGE_ENTRIES: usize = 32;
/// The bytes of examined entries that a request keeps, for values that other entries only name.
const PASSED_BYTES_MAX: usize = 2 * RESPONSE_BYTES;
/// The number of values that one request looks up in further entries of their keys. The client requests the rest
/// singly.
const LOOKUPS_MAX: usize = 256;
/// The size of one read from the log.
const LOG_BYTES: usize = 1 << 20;

impl Service {
    pub(crate) fn conflicts(&self, query: &ConflictQuery, permissions: &Permissions) -> Result<Response, Refusal> {
        let scopes = match (&query.keyspace, &query.key) {
            (None, None) => vec![LedgerScope::Everything],
            (None, Some(_)) => return Err(Refusal::Malformed("a key filter requires a keyspace".to_owned())),
            (Some(name), None) => vec![LedgerScope::Keyspace(self.resolve(name)?.keyspace)],
            (Some(name), Some(key)) => scopes_of_key(self.resolve(name)?.keyspace, key),
        };
        let catalog = self.view.published().catalog;
        let collected = Collected::new(query);
        let passed = Vec::new();
        let mut reader = ConflictReader {
            service: self,
            catalog,
            permissions,
            query,
            collected,
            passed,
            examined: 0,
            examined_bytes: 0,
        };
        let next = reader.scan(&scopes)?;
        let token = self.view.published().token;
        let ConflictReader { collected, passed, .. } = reader;
        let mut page = ConflictPage { has_more: collected.has_more, next, token, conflicts: Vec::new() };
        page.conflicts = collected.conflicts.into_values().collect();
        self.complete(&mut page.conflicts, &passed)?;
        page.conflicts.retain(|conflict| query.may_be_for(conflict));
        make_fit(&mut page.conflicts);
        Ok(Response::Conflicts(Box::new(page)))
    }

    /// One value of a conflict, wherever this node has it.
    pub(crate) fn conflict_value(&self, query: &ConflictValueQuery) -> Result<Response, Refusal> {
        let places = self.places(&query.keyspace, &query.key, &query.field)?;
        let known = places.iter().find_map(|place| self.value_at(place, query.dot).transpose()).transpose()?;
        Ok(Response::ConflictValue { known, token: self.view.published().token })
    }

    fn value_at(&self, place: &Place, dot: Dot) -> Result<Option<(Hlc, Bytes)>, Refusal> {
        let record = self.view.records.get(&place.key).map_err(|error| Refusal::Unreadable(error.to_string()))?;
        let record = self.view.visible(record);
        let record = redis::with_hidden_increments(&record);
        let (record, _) = document::sums::folded(&record);
        let live =
            record.siblings(&place.field).iter().find(|sibling| sibling.dot == dot).map(|live| value(&place.key, live));
        let found = match live {
            None => self.value_in_ledger(place, dot, usize::MAX)?,
            live => live,
        };
        // The log also has values that were overwritten without a conflict, which clients must not read.
        Ok(found.and_then(|found| found.known.or_else(|| value_in_log(&self.donor.log, place, dot))))
    }

    /// Looks up some of the values that entries only name. Most are in nearby entries, which the request has `passed`.
    /// The log is not searched, because each value could cost the read of a segment.
    fn complete(&self, conflicts: &mut [ConflictView], passed: &[Settled]) -> Result<(), Refusal> {
        let nearby = LazyCell::new(|| known_values(passed));
        let mut lookups = 0;
        let mut bytes = 0;
        for conflict in conflicts.iter_mut().filter(|conflict| conflict.lacks_values()) {
            let mut is_document = false;
            for place in self.places(&conflict.keyspace, &conflict.key, &conflict.field)? {
                is_document = is_of_a_document(&self.view.published().catalog, &place.key);
                for value in conflict.values.iter_mut().filter(|value| value.known.is_none()) {
                    if bytes >= RESPONSE_BYTES {
                        return Ok(());
                    }
                    if let Some(found) = nearby.get(&(&place.key, &place.field, value.dot)) {
                        value.known = Some(logical_value(&place.key, (found.hlc, found.value.clone())));
                    } else if lookups < LOOKUPS_MAX {
                        value.known =
                            self.value_in_ledger(&place, value.dot, PAGE_RECORDS)?.and_then(|found| found.known);
                        lookups += 1;
                    }
                    bytes += len(value);
                }
            }
            conflict.state = settled_state(conflict, is_document);
        }
        Ok(())
    }

    /// Finds a value in the resolved conflicts of its key, newest first. One entry may contain a value that another
    /// only names, and the entry under the value's own GTID always does. Returns `None` if none of `entries_max`
    /// entries names it.
    fn value_in_ledger(&self, place: &Place, dot: Dot, entries_max: usize) -> Result<Option<ConflictValue>, Refusal> {
        let range = ScanRange::prefix(KeyspaceId::SETTLED, &LedgerScope::Key(place.key.clone()).settled_prefix());
        let mut found = None;
        for entry in entries(&self.view.records, range).take(entries_max) {
            let (_, entry) = entry?;
            let named = entry.siblings(&place.field).iter().find(|sibling| sibling.dot == dot);
            found = named.map(|named| value(&place.key, named)).or(found);
            if named.is_some_and(Settled::knows) {
                break;
            }
        }
        Ok(found)
    }

    fn places(&self, keyspace: &str, key: &[u8], field: &FieldPath) -> Result<Vec<Place>, Refusal> {
        Ok(Place::all_of(self.resolve(keyspace)?.keyspace, key, field))
    }
}

fn known_values(entries: &[Settled]) -> BTreeMap<(&RecordKey, &FieldPath, Dot), &Sibling> {
    let mut known = BTreeMap::new();
    for Settled { key, values, .. } in entries {
        for field in values.fields() {
            let values = field.siblings().iter().filter(|value| Settled::knows(value));
            known.extend(values.map(|value| ((key, field.path(), value.dot), value)));
        }
    }
    known
}

/// Whether this part of the ledger can have conflicts that match the query.
fn is_read_for(query: &ConflictQuery, part: KeyspaceId) -> bool {
    let is_of_it = |state: &ConflictState| (*state >= ConflictState::Settled) == (part == KeyspaceId::SETTLED);
    query.states.is_empty() || query.states.iter().any(is_of_it)
}

/// Omits the longest values of a conflict that does not fit in a frame. The client requests those singly.
fn make_fit(conflicts: &mut [ConflictView]) {
    let mut bytes: usize = conflicts.iter().map(bytes_of).sum();
    if bytes <= RECORD_BYTES_MAX {
        return;
    }
    let mut values: Vec<&mut ConflictValue> = conflicts.iter_mut().flat_map(|conflict| &mut conflict.values).collect();
    values.sort_by_key(|value| Reverse(len(value)));
    for value in values {
        if bytes <= RECORD_BYTES_MAX {
            return;
        }
        bytes -= len(value);
        value.known = None;
    }
}

/// The size of a value, or 0 if it is unknown.
fn len(value: &ConflictValue) -> usize {
    value.known.as_ref().map_or(0, |(_, value)| value.len())
}

fn value_in_log(log: &impl LogSource, place: &Place, dot: Dot) -> Option<(Hlc, Bytes)> {
    let mut position = log.last_mark(&|heads| heads.applied().seq(dot.origin) < dot.seq)?.position;
    loop {
        let batch = log.read(position, LOG_BYTES).ok().filter(|batch| !batch.write_sets.is_empty())?;
        for bytes in &batch.write_sets {
            let next = WriteSet::peek_dot(bytes).ok()?;
            if next == dot {
                let write_set = WriteSet::decode(bytes).ok()?;
                let is_it = |change: &&Change| change.record_key() == place.key && change.field == place.field;
                let value = write_set.changes.iter().find(is_it)?.effect.value()?;
                return Some(logical_value(&place.key, (write_set.hlc, value.clone())));
            }
            if next.origin == dot.origin && next.seq > dot.seq {
                return None;
            }
        }
        // A snapshot brought it, so the rest of the log, however long, does not have it.
        if batch.joined.is_some_and(|heads| heads.applied().includes(dot)) {
            return None;
        }
        position = batch.next;
    }
}

/// The conflicts that a request has collected so far.
struct Collected {
    /// Newest first, or in ledger order.
    conflicts: BTreeMap<(Reverse<Hlc>, usize), ConflictView>,
    count: usize,
    bytes: usize,
    limit: usize,
    has_more: bool,
    /// The timestamp of the newest dropped conflict. Older ones are omitted, or the list would have gaps.
    newest_dropped: Hlc,
}

impl Collected {
    fn new(query: &ConflictQuery) -> Self {
        let limit = (query.limit as usize).clamp(1, CONFLICTS_MAX);
        Self { conflicts: BTreeMap::new(), count: 0, bytes: 0, limit, has_more: false, newest_dropped: Hlc::default() }
    }

    fn add(&mut self, timestamp: Hlc, conflict: ConflictView) {
        if timestamp < self.newest_dropped {
            return;
        }
        self.count += 1;
        self.bytes += bytes_of(&conflict);
        self.conflicts.insert((Reverse(timestamp), self.count), conflict);
    }

    fn is_full(&self) -> bool {
        self.conflicts.len() >= self.limit || self.bytes >= RESPONSE_BYTES
    }

    /// Drops the oldest conflicts beyond the limits.
    fn shorten(&mut self) {
        while self.conflicts.len() > 1 && (self.conflicts.len() > self.limit || self.bytes > RESPONSE_BYTES) {
            let Some(((Reverse(timestamp), _), oldest)) = self.conflicts.pop_last() else { return };
            self.newest_dropped = self.newest_dropped.max(timestamp);
            self.bytes -= bytes_of(&oldest);
            self.has_more = true;
        }
    }

    /// Whether a conflict with this timestamp is too old for the full list.
    fn is_beyond(&self, timestamp: Hlc) -> bool {
        let oldest = self.conflicts.last_key_value().map(|((Reverse(oldest), _), _)| *oldest);
        self.is_full() && oldest.is_some_and(|oldest| timestamp < oldest)
    }
}

fn bytes_of(conflict: &ConflictView) -> usize {
    let values: usize = conflict.values.iter().map(|value| 64 + len(value)).sum();
    128 + conflict.key.len() + conflict.field.as_str().len() + values
}

struct ConflictReader<'a> {
    service: &'a Service,
    catalog: Arc<Catalog>,
    query: &'a ConflictQuery,
    permissions: &'a Permissions,
    collected: Collected,
    /// The first resolved entries that were examined.
    passed: Vec<Settled>,
    examined: usize,
    examined_bytes: usize,
}

impl ConflictReader<'_> {
    /// Scans the requested part of the ledger within the limits of one request. Returns the position of the next page.
    fn scan(&mut self, scopes: &[LedgerScope]) -> Result<Option<Bytes>, Refusal> {
        let after = match &self.query.after {
            Some(after) => {
                let place = RecordKey::from_bytes(after.clone());
                Some(place.ok_or_else(|| Refusal::Malformed("invalid page cursor".to_owned()))?)
            }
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
            for entry in entries(&self.service.view.records, range) {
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
                let record = self.service.view.records.get(&key).map_err(unreadable)?;
                self.examined += 1;
                self.examined_bytes += record.encoded_bytes();
                self.take_record(&key, &self.service.view.visible(record))?;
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
        let (remnants, through) = self.service.remnants.page(keyspace, after)?;
        let range = ScanRange::prefix(KeyspaceId::OPEN, &LedgerScope::Keyspace(keyspace).open_prefix());
        let range = range.after(open_key(&RecordKey::new(keyspace, after)));
        let budget = ScanBudget::new(PAGE_RECORDS, PAGE_BYTES);
        let page = self.service.view.records.scan(&range, budget).map_err(unreadable)?;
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
        let record = self.service.view.records.get(&key).map_err(|error| Refusal::Unreadable(error.to_string()))?;
        self.examined_bytes += record.encoded_bytes();
        let record = if key.keyspace().is_redis() {
            Arc::new(self.service.unexpired_redis_record(&key, &record)?)
        } else {
            self.service.view.visible(record)
        };
        self.take_record(&key, &record)?;
        Ok(true)
    }

    /// Collects the conflicting fields and the remnants of a record.
    fn take_record(&mut self, key: &RecordKey, record: &Record) -> Result<(), Refusal> {
        let record = redis::with_hidden_increments(record);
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
        let reviews = self.service.view.records.get(&Review::key(&RecordKey::new(key.keyspace(), &key.logical_key())));
        let reviews = reviews.map_err(|error| Refusal::Unreadable(error.to_string()))?;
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
            KeyspaceKind::Lww => Some((ConflictState::Merged, Some("lww".to_owned()))),
            KeyspaceKind::Mv => Some((ConflictState::Open, None)),
            KeyspaceKind::Doc => {
                let merged = self.service.merging.field(&self.catalog, keyspace, field.path(), field.siblings()).merged;
                let state =
                    if matches!(merged, Merged::Merged(_)) { ConflictState::Merged } else { ConflictState::Open };
                Some((state, self.catalog.field_rule(keyspace, field.path()).map(|rule| rule.rule.clone())))
            }
            KeyspaceKind::Set | KeyspaceKind::Counter => None,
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

fn is_of_a_document(catalog: &Catalog, key: &RecordKey) -> bool {
    let keyspace = catalog.called(key.keyspace()).filter(|_| !key.keyspace().is_redis());
    keyspace.is_some_and(|(_, definition)| definition.kind == KeyspaceKind::Doc)
}

/// As [`ConflictView::settled_state`], but the numbers of a document compare by value.
fn settled_state(conflict: &ConflictView, is_document: bool) -> ConflictState {
    let values = &conflict.values;
    let is_same = |pair: &[ConflictValue]| match (&pair[0].known, &pair[1].known) {
        (Some((_, one)), Some((_, other))) => document::is_same_text(one, other),
        _ => false,
    };
    if is_document && !conflict.is_remnant() && values.len() > 1 && values.windows(2).all(is_same) {
        return ConflictState::Benign;
    }
    conflict.settled_state()
}

/// The resolved fields of a document, except where `{}` is the only other shape.
fn document_fields(settled: &Settled) -> Vec<(&FieldPath, Vec<&Sibling>)> {
    // The entry has the resolving write's own values only on nodes where they arrived late.
    let mut superseded = Record::default();
    for (path, values) in settled.fields() {
        superseded.add_siblings(path, values.into_iter().cloned());
    }
    let fields = settled.fields();
    let is_conflict = |path| settled.is_marked(path) || document::has_conflicting_shape(&superseded, path);
    fields.filter(|(path, values)| values.len() > 1 || is_conflict(path)).collect()
}

fn value(key: &RecordKey, sibling: &Sibling) -> ConflictValue {
    let known = Settled::knows(sibling).then(|| logical_value(key, (sibling.hlc, sibling.value.clone())));
    ConflictValue { dot: sibling.dot, known }
}

/// Entries of the ledger in order, read a page at a time.
fn entries(records: &Reader, range: ScanRange) -> impl Iterator<Item = Result<(RecordKey, Arc<Record>), Refusal>> {
    let mut page_records = FIRST_PAGE_RECORDS;
    let entries = paged(range, move |rest| {
        records.scan(rest, ScanBudget::new(mem::replace(&mut page_records, PAGE_RECORDS), PAGE_BYTES))
    });
    entries.map(|entry| entry.map_err(|error| Refusal::Unreadable(error.to_string())))
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::Origin;

    use super::*;
    use crate::driver::chain_hash::tests::Log;

    #[test]
    fn a_late_value_of_the_resolving_write_is_no_conflicting_shape() {
        let dot = |seq| Dot::new(Origin::new(1, 7), seq);
        let hlc = Hlc::new(1, 0);
        for (above, listed) in [("{}", 0), ("4", 2)] {
            let mut settled = Settled { key: Log::key(), dot: dot(3), hlc, values: Record::default() };
            settled.values.add_siblings(&"/t".into(), [Sibling { dot: dot(1), hlc, value: above.into() }]);
            settled.values.add_siblings(&"/t/a".into(), [Sibling { dot: dot(2), hlc, value: "1".into() }]);
            assert_eq!(document_fields(&settled).len(), listed);
            settled.values.add_siblings(&"/t".into(), [Sibling { dot: dot(3), hlc, value: "5".into() }]);
            assert_eq!(document_fields(&settled).len(), listed);
        }
    }

    #[test]
    fn a_value_is_read_from_the_log_unless_a_snapshot_brought_it() {
        let one = Origin::new(1, 7);
        let other = Origin::new(2, 7);
        let mut log = Log::default();
        log.mark();
        let first = log.append(one);
        log.join(other);
        let mut last = first;
        for _ in 0..100 {
            last = log.append(one);
        }
        let place = |key| Place { key, field: FieldPath::opaque() };
        let found = |key, dot| value_in_log(&log, &place(key), dot).map(|(_, value)| value);
        for dot in [first, last] {
            assert_eq!(found(Log::key(), dot), Some(dot.to_string().into()));
            assert_eq!(found(RecordKey::new(Log::key().keyspace(), b"other"), dot), None);
        }
        log.reads.set(0);
        assert_eq!(found(Log::key(), Dot::new(other, 1)), None);
        assert_eq!(log.reads.get(), 1, "not all that came since");
    }
}
