//! Conflict rates per keyspace and minute, and the alarm for a high rate.
//!
//! The percentage of a few writes means little, so a minute with fewer than [`CONFLICTS_MIN`] conflicts never raises
//! the alarm. With a limit of 0.1 %, it therefore takes 10,000 writes per minute to detect a rate just above the limit,
//! and 1,000 to detect 1 %.
//!
//! The alarm does not wait for the end of the minute. It is raised as soon as the conflicts exceed the limit for the
//! previous minute's number of writes. It ends after a complete minute within the limit.
//!
//! Writes are counted when this node applies them. A member that returns after a day therefore adds that day's
//! conflicts all at one time.
//!
//! An `mv` keyspace is judged ten minutes later, by the conflicts that are [still open](super::unresolved) and the writes of
//! their minute. Its alarm begins and ends only at the end of a minute.

use std::collections::BTreeMap;

use polyarch_crdt::{AppliedSet, Dot, Origin, Record};
use polyarch_model::api::conflict_rate::{ConflictRateView, WriteCounts};
use polyarch_model::api::event::Event;
use polyarch_model::api::redis::DatabaseId;
use polyarch_model::cluster::catalog::{Catalog, KeyspaceKind};
use polyarch_model::frontier::ContestedField;
use polyarch_model::limits::wire::CONFLICT_RATES_MAX;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::{Change, WriteSet};
use polyarch_model::storage::Storage;

use super::Conflicts;
use super::cause::{ConflictDetails, ContextFault, Evidence, SkewedClocks};
use super::unresolved::Unresolved;
use crate::replica::{Now, Replica};

const MINUTE_MS: u64 = 60_000;
/// Fewer conflicts in a minute raise no alarm, whatever their percentage.
const CONFLICTS_MIN: u64 = 10;

/// The counts of all keyspaces.
#[derive(Debug)]
pub(super) struct ConflictRates {
    /// Databases whose conflicts are counted, but raise no alarm.
    caches: Vec<DatabaseId>,
    /// At most [`CONFLICT_RATES_MAX`], in order of ids. A further keyspace is counted once one of these has had no
    /// write for a minute, and has no conflict that may count later.
    keyspaces: Vec<KeyspaceRate>,
    /// The index of the keyspace that was written last. Most writes go to the same keyspace as the previous write.
    latest: usize,
    /// When the current minute began.
    began_ms: u64,
    /// Whether the client of the current write supplied the context of a read.
    pub(super) gives_context: bool,
    /// For each other member, the origin that wrote last and the dependencies of its write sets. This excludes the
    /// contents of bases, and dependencies that were listed before this process started.
    writers: BTreeMap<u32, (Origin, AppliedSet)>,
}

#[derive(Debug)]
struct KeyspaceRate {
    keyspace: KeyspaceId,
    running: Minute,
    /// The counts of the minute that was judged last.
    last: WriteCounts,
    /// Empty unless the kind is `mv`.
    unresolved: Unresolved,
    /// The evidence of the last complete minute that had conflicts.
    evidence: Evidence,
    /// Whether the last complete minute had no write.
    is_idle: bool,
    /// The totals before the current minute.
    earlier: WriteCounts,
    /// The alarm as it was logged, while it is active.
    alarm: Option<Event>,
}

#[derive(Debug, Default)]
struct Minute {
    /// `conflicts` includes those of an `mv` keyspace.
    counts: WriteCounts,
    /// The conflicts that count immediately.
    evidence: Evidence,
}

impl<S: Storage> Replica<S> {
    /// Counts the changes of a write set, and their conflicts.
    pub(in crate::replica) fn count_writes(&mut self, write_set: &WriteSet, contested: &[ContestedField]) {
        self.conflicts.rates.count(&write_set.changes, contested);
        let server_id = write_set.dot.origin.server_id;
        if server_id != self.config.server_id && self.catalog.member(server_id).is_some() {
            self.conflicts.rates.note_dependencies(write_set);
        }
        for field in contested {
            if field.others.is_empty() {
                self.conflicts.rates.note_benign(field.key.keyspace());
            } else if !self.is_merged(field) {
                let kind = self.catalog.kind(field.key.keyspace());
                let fault = self.context_fault(write_set.dot, field, kind);
                let clocks = self.skewed_clocks(write_set, field);
                self.conflicts.rates.note(ConflictDetails { field, fault, clocks }, kind);
            }
        }
    }

    /// Turns the conflict-rate alarm off for these Redis databases.
    pub fn set_cache_databases(&mut self, databases: Vec<DatabaseId>) {
        self.conflicts.rates.caches = databases;
    }

    /// Logs an event for each keyspace whose conflict rate rises above the limit or returns below it.
    pub(in crate::replica) fn watch_conflicts(&mut self, now: Now) {
        let per_million_max = self.config.conflicts_per_million_max;
        let wall_ms = self.writes.wall_ms();
        // A record that cannot be read fails the requests that need it, which is a better report than this alarm.
        let is_open = |key: &RecordKey| self.storage.shared_record(key).is_ok_and(|record| is_open(&record, wall_ms));
        let events = self.conflicts.rates.watch(now.mono_ms, per_million_max, &self.catalog, is_open);
        events.into_iter().for_each(|event| self.event(event));
    }

    /// Whether a merge rule merges the concurrent values of a field into one.
    fn is_merged(&self, field: &ContestedField) -> bool {
        let rule = self.catalog.field_rule(field.key.keyspace(), &field.field);
        rule.is_some_and(|rule| !matches!(rule.rule.as_str(), "keep" | "review"))
    }

    /// What was wrong with the context of a write, if the writer's node had a value that the write did not supersede.
    ///
    /// Another member had the value if the write depends on it, or if that member's heartbeat included the value but
    /// not yet this write. The value was live there; otherwise the write that superseded it would have arrived here
    /// first.
    fn context_fault(&self, writer: Dot, field: &ContestedField, kind: Option<KeyspaceKind>) -> Option<ContextFault> {
        // Without a context, a write in `lww` replaces all values that its node has.
        let had_context = kind == Some(KeyspaceKind::Lww) && !field.key.keyspace().is_redis();
        if self.writes.open_origin() == Some(writer.origin) {
            let is_stale = had_context || self.conflicts.rates.gives_context;
            return Some(if is_stale { ContextFault::Stale } else { ContextFault::Missing });
        }
        let session = self.peers.established().find(|(_, session)| session.server_id == writer.origin.server_id);
        let reported = session.and_then(|(_, session)| session.heartbeat.as_ref()).map(|heartbeat| &heartbeat.applied);
        let reported = reported.filter(|reported| !reported.includes(writer));
        let held = field.others.iter().any(|(_, other)| {
            self.conflicts.rates.had_applied(writer.origin, *other)
                || reported.is_some_and(|reported| reported.includes(*other))
        });
        // A node may omit from a write the dots of a context that are no longer live, so a write that supersedes
        // nothing may still have had a context. A put in `mv` replaces its writer's own value without a context.
        let is_stale = had_context || (field.replaces && kind != Some(KeyspaceKind::Mv));
        held.then_some(if is_stale { ContextFault::Stale } else { ContextFault::Either })
    }

    /// The clocks that decided which value is later, if they differ by more than the allowed offset.
    fn skewed_clocks(&self, write_set: &WriteSet, field: &ContestedField) -> Option<SkewedClocks> {
        let written = (write_set.hlc, write_set.dot);
        let other = *field.others.iter().max()?;
        let [behind, ahead] = [written.min(other), written.max(other)].map(|(_, dot)| dot.origin.server_id);
        let ahead_ms = self.clock_offset_ms(ahead)?.saturating_sub(self.clock_offset_ms(behind)?);
        let ahead_ms = u64::try_from(ahead_ms).ok()?;
        (ahead_ms > self.config.timings.clock_offset_max_ms).then_some(SkewedClocks { ahead, behind, ahead_ms })
    }

    /// A server's clock minus this node's, if the server is linked.
    fn clock_offset_ms(&self, server_id: u32) -> Option<i64> {
        if server_id == self.config.server_id {
            return Some(0);
        }
        self.peers.established().find(|(_, session)| session.server_id == server_id)?.1.clock.proven_ms()
    }
}

impl Conflicts {
    /// The active alarms of keyspaces with too many conflicts.
    pub(in crate::replica) fn alarms(&self) -> Vec<Event> {
        self.rates.keyspaces.iter().filter_map(|rate| rate.alarm.clone()).collect()
    }

    pub(in crate::replica) fn rate_views(&self, catalog: &Catalog) -> Vec<ConflictRateView> {
        self.rates.keyspaces.iter().filter_map(|rate| rate.view(catalog)).collect()
    }
}

impl ConflictRates {
    pub(super) fn new(now: Now) -> Self {
        Self {
            keyspaces: Vec::new(),
            latest: 0,
            caches: Vec::new(),
            began_ms: now.mono_ms,
            gives_context: false,
            writers: BTreeMap::new(),
        }
    }

    fn note_dependencies(&mut self, write_set: &WriteSet) {
        let (origin, dependencies) = (write_set.dot.origin, write_set.dependencies.applied());
        match self.writers.get_mut(&origin.server_id) {
            Some((known, applied)) if *known == origin => applied.join(dependencies),
            _ => _ = self.writers.insert(origin.server_id, (origin, dependencies.clone())),
        }
    }

    /// Whether an origin is known to have applied `earlier` when it wrote its last write set that was applied here.
    fn had_applied(&self, origin: Origin, earlier: Dot) -> bool {
        let writer = self.writers.get(&origin.server_id);
        earlier.origin == origin || writer.is_some_and(|(known, applied)| *known == origin && applied.includes(earlier))
    }

    /// This runs for every write.
    fn count(&mut self, changes: &[Change], contested: &[ContestedField]) {
        for run in changes.chunk_by(|one, next| one.keyspace == next.keyspace) {
            let writes = run.iter().filter(|change| change.field.is_of_the_application()).count();
            if writes > 0
                && run[0].keyspace.is_of_clients()
                && let Some(rate) = self.rate_of(run[0].keyspace)
            {
                rate.running.counts.writes += writes as u64;
                if !rate.unresolved.is_empty() {
                    rate.note_resolutions(run, contested);
                }
            }
        }
    }

    fn note(&mut self, details: ConflictDetails<'_>, kind: Option<KeyspaceKind>) {
        let Some(rate) = self.rate_of(details.field.key.keyspace()) else { return };
        rate.running.counts.conflicts += 1;
        if kind == Some(KeyspaceKind::Mv) {
            rate.unresolved.note(details.field.key.key(), details.fault);
        } else {
            rate.running.evidence.note(details);
        }
    }

    fn note_benign(&mut self, keyspace: KeyspaceId) {
        if let Some(rate) = self.rate_of(keyspace) {
            rate.running.counts.benign += 1;
        }
    }

    fn rate_of(&mut self, keyspace: KeyspaceId) -> Option<&mut KeyspaceRate> {
        if self.keyspaces.get(self.latest).is_none_or(|rate| rate.keyspace != keyspace) {
            self.latest = match self.keyspaces.binary_search_by_key(&keyspace, |rate| rate.keyspace) {
                Ok(at) => at,
                Err(_) if self.keyspaces.len() == CONFLICT_RATES_MAX => return None,
                Err(at) => {
                    self.keyspaces.insert(at, KeyspaceRate::new(keyspace));
                    at
                }
            };
        }
        self.keyspaces.get_mut(self.latest)
    }

    /// Ends the minute when it is due. Returns an event for each keyspace whose alarm begins or ends. `is_open` returns
    /// whether a key of an `mv` keyspace has a conflict.
    fn watch(
        &mut self,
        now_ms: u64,
        per_million_max: u64,
        catalog: &Catalog,
        mut is_open: impl FnMut(&RecordKey) -> bool,
    ) -> Vec<Event> {
        let is_minute_over = now_ms.saturating_sub(self.began_ms) >= MINUTE_MS;
        let mut events = Vec::new();
        for rate in &mut self.keyspaces {
            let (counts, writes) = if is_minute_over {
                rate.end_minute(catalog, &mut is_open);
                (rate.last, rate.last.writes)
            } else {
                let counts = rate.running.judged();
                (counts, counts.writes.max(rate.last.writes))
            };
            let is_cache = || self.caches.iter().any(|cache| cache.resolve(catalog) == Ok(Some(rate.keyspace)));
            match (&rate.alarm, has_too_many(WriteCounts { writes, ..counts }, per_million_max) && !is_cache()) {
                (None, true) => {
                    let evidence = if is_minute_over { &rate.evidence } else { &rate.running.evidence };
                    rate.alarm = alarm(rate.keyspace, counts, evidence, catalog);
                    events.extend(rate.alarm.clone());
                }
                (Some(Event::ConflictRate { keyspace, .. }), false) if is_minute_over => {
                    events.push(Event::ConflictRateNormal { keyspace: keyspace.clone() });
                    rate.alarm = None;
                }
                _ => {}
            }
        }
        if is_minute_over {
            self.began_ms = now_ms;
            if self.keyspaces.len() == CONFLICT_RATES_MAX {
                self.keyspaces.retain(|rate| !rate.is_idle || !rate.unresolved.is_empty() || rate.alarm.is_some());
            }
        }
        events
    }
}

impl KeyspaceRate {
    fn new(keyspace: KeyspaceId) -> Self {
        Self {
            keyspace,
            running: Minute::default(),
            last: WriteCounts::default(),
            unresolved: Unresolved::default(),
            is_idle: false,
            evidence: Evidence::default(),
            earlier: WriteCounts::default(),
            alarm: None,
        }
    }

    /// A change resolves a conflict if it supersedes several values, or leaves none that differs from its own.
    fn note_resolutions(&mut self, changes: &[Change], contested: &[ContestedField]) {
        for change in changes.iter().filter(|change| change.field.is_of_the_application()) {
            if change.supersedes.is_empty() || !self.unresolved.contains(&change.key) {
                continue;
            }
            let key = change.record_key();
            let conflicts = || contested.iter().any(|field| field.key == key && !field.others.is_empty());
            if change.supersedes.len() > 1 || !conflicts() {
                self.unresolved.resolve(&change.key);
            }
        }
    }

    fn end_minute(&mut self, catalog: &Catalog, mut is_open: impl FnMut(&RecordKey) -> bool) {
        let ended = std::mem::take(&mut self.running);
        self.earlier = self.earlier + ended.counts;
        self.is_idle = ended.counts.writes == 0;
        let (counts, evidence) = if catalog.kind(self.keyspace) == Some(KeyspaceKind::Mv) {
            self.unresolved.end_minute(ended.counts, |key| is_open(&RecordKey::new(self.keyspace, key)))
        } else {
            self.unresolved = Unresolved::default();
            (ended.judged(), ended.evidence)
        };
        self.last = counts;
        if counts.conflicts > 0 {
            self.evidence = evidence;
        }
    }

    /// `None` if the keyspace's definition has not arrived.
    fn view(&self, catalog: &Catalog) -> Option<ConflictRateView> {
        let (keyspace, definition) = catalog.called(self.keyspace)?;
        let running = self.running.judged();
        let (minute, evidence) = match running.conflicts > self.last.conflicts {
            true => (running, &self.running.evidence),
            false => (self.last, &self.evidence),
        };
        Some(ConflictRateView {
            keyspace,
            kind: definition.kind,
            minute,
            total: self.earlier + self.running.counts,
            is_alarm: self.alarm.is_some(),
            hot_keys: evidence.keys.most(),
            cause: evidence.cause(definition.kind),
        })
    }
}

impl Minute {
    /// The counts with only the conflicts that count immediately.
    fn judged(&self) -> WriteCounts {
        WriteCounts { conflicts: self.evidence.conflicts, ..self.counts }
    }
}

/// `None` if the keyspace's definition has not arrived.
fn alarm(keyspace: KeyspaceId, counts: WriteCounts, evidence: &Evidence, catalog: &Catalog) -> Option<Event> {
    let (keyspace, definition) = catalog.called(keyspace)?;
    let WriteCounts { writes, conflicts, .. } = counts;
    Some(Event::ConflictRate { keyspace, conflicts, writes, cause: evidence.cause(definition.kind) })
}

/// Whether an `mv` key has different values, or a value and a concurrent delete.
fn is_open(record: &Record, wall_ms: u64) -> bool {
    record.contenders(wall_ms).contested().next().is_some()
}

/// Whether more than `per_million_max` writes per million conflict. A limit of 0 disables the check.
fn has_too_many(counts: WriteCounts, per_million_max: u64) -> bool {
    let WriteCounts { writes, conflicts, .. } = counts;
    let is_above = conflicts.saturating_mul(1_000_000) > writes.saturating_mul(per_million_max);
    per_million_max > 0 && conflicts >= CONFLICTS_MIN && is_above
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::{FieldPath, Origin};
    use polyarch_model::model::write_set::Effect;

    use super::*;

    fn keyspace(number: u64) -> KeyspaceId {
        KeyspaceId { dot: Dot::new(Origin::new(1, 1), number), index: 0 }
    }

    fn count(rates: &mut ConflictRates, number: u64) {
        let (keyspace, field) = (keyspace(number), FieldPath::opaque());
        rates
            .count(&[Change { keyspace, key: "k".into(), field, supersedes: Vec::new(), effect: Effect::Delete }], &[]);
    }

    #[test]
    fn a_rate_counts_only_with_enough_conflicts_and_a_limit() {
        let has = |conflicts, writes, max| has_too_many(WriteCounts { writes, conflicts, benign: 0 }, max);
        assert!(has(40, 20_000, 1_000) && !has(20, 20_000, 1_000) && !has(50, 100_000, 1_000));
        assert!(has(CONFLICTS_MIN, 100, 1_000) && !has(CONFLICTS_MIN - 1, 100, 1_000) && !has(40, 40, 0));
    }

    #[test]
    fn keyspaces_are_counted_separately_up_to_a_maximum_number() {
        let mut rates = ConflictRates::new(Now { wall_ms: 0, mono_ms: 0 });
        let counted =
            |rates: &ConflictRates| rates.keyspaces.iter().map(|rate| rate.running.counts.writes).sum::<u64>();
        for number in (0..CONFLICT_RATES_MAX as u64).rev().chain([3, 3, 7]) {
            count(&mut rates, number);
        }
        assert!(rates.keyspaces.is_sorted_by_key(|rate| rate.keyspace));
        assert_eq!([3, 7, 8].map(|at: usize| rates.keyspaces[at].running.counts.writes), [3, 2, 1]);
        count(&mut rates, 1_000);
        assert_eq!((rates.keyspaces.len(), counted(&rates)), (CONFLICT_RATES_MAX, CONFLICT_RATES_MAX as u64 + 3));
        // The other keyspaces have no writes for a minute, which frees their slots.
        let catalog = Catalog::default();
        assert_eq!(rates.watch(MINUTE_MS, 1_000, &catalog, |_| true), []);
        count(&mut rates, 5);
        assert_eq!(rates.watch(2 * MINUTE_MS, 1_000, &catalog, |_| true), []);
        count(&mut rates, 1_000);
        assert_eq!((rates.keyspaces.len(), counted(&rates)), (2, 1));
    }
}
