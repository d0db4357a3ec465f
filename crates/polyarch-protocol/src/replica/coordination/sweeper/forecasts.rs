//! When each keyspace next has garbage, so that a keyspace without any is not scanned.
//!
//! A forecast is the result of a pass over all records. It is kept only in memory, and whatever could outdate it removes
//! it. A keyspace without a forecast is scanned. A forecast also has the keys that were deleted since, so that a delete
//! causes no scan of a large keyspace.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use polyarch_crdt::document::{elements, sums};
use polyarch_crdt::expiry;
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::Change;
use polyarch_redis::{CollectionType, Part, Place};

use crate::background_scan::{BackgroundScan, Goal, Outlook, PageOutlook, SWEEP_RECORDS};

/// With more deleted keys than this, a keyspace is scanned instead.
const MARKED_MAX: usize = 128 << 10;

#[derive(Debug, Default)]
pub(in crate::replica) struct Forecasts(BTreeMap<KeyspaceId, Forecast>);

#[derive(Debug)]
struct Forecast {
    /// That of the pages so far.
    outlook: Outlook,
    /// Whether the pass has reached the end of the keyspace.
    is_complete: bool,
    /// Whether there have been plain changes since the pass began.
    is_changed: bool,
    /// The keys that may have garbage although the outlook does not show it.
    marked: BTreeSet<RecordKey>,
    /// The fingerprint of the absent members at the last scan.
    absences: u64,
    /// The fingerprints under which garbage was held back.
    held_by: BTreeSet<u64>,
}

impl Forecast {
    fn mark(&mut self, key: RecordKey) {
        self.marked.insert(key);
        if self.marked.len() > MARKED_MAX {
            self.marked.clear();
            self.outlook.due_ms = 0;
        }
    }
}

impl Forecasts {
    /// Whether a keyspace may have garbage at this time.
    pub(in crate::replica) fn is_due(&self, keyspace: KeyspaceId, now_ms: u64) -> bool {
        let Some(Forecast { outlook, is_complete, is_changed, .. }) = self.0.get(&keyspace) else { return true };
        // Even a plain change can bring a value under a stored deadline.
        !is_complete || outlook.due_ms <= now_ms || (*is_changed && !outlook.is_plain)
    }

    /// Whether some keys of a keyspace may have garbage, although it is not due.
    pub(super) fn has_marked(&self, keyspace: KeyspaceId) -> bool {
        self.0.get(&keyspace).is_some_and(|forecast| !forecast.marked.is_empty())
    }

    /// Removes and returns a page of those keys. The forecast is incomplete until their scan has a result.
    pub(super) fn take_marked(&mut self, keyspace: KeyspaceId, after: Option<&RecordKey>) -> Vec<RecordKey> {
        let Some(forecast) = self.0.get_mut(&keyspace) else { return Vec::new() };
        forecast.is_complete = false;
        let start = after.map_or(Bound::Unbounded, |after| Bound::Excluded(after.clone()));
        forecast.marked.extract_if((start, Bound::Unbounded), |_| true).take(SWEEP_RECORDS).collect()
    }

    /// Remembers keys until they are swept.
    pub(super) fn mark(&mut self, keyspace: KeyspaceId, keys: &[RecordKey]) {
        if let Some(forecast) = self.0.get_mut(&keyspace) {
            keys.iter().for_each(|key| forecast.mark(key.clone()));
        }
    }

    pub(super) fn note_swept(&mut self, key: &RecordKey) {
        if let Some(forecast) = self.0.get_mut(&key.keyspace()) {
            forecast.marked.remove(key);
        }
    }

    /// Removes the forecasts whose garbage was held back by other absences than the present ones.
    pub(super) fn release(&mut self, absences: u64) {
        self.0.retain(|_, forecast| forecast.held_by.iter().all(|held_by| *held_by == absences));
    }

    /// Notes a scan that is about to be requested, with the fingerprint of the absent members. It will see all changes so
    /// far, and may miss any later one.
    pub(in crate::replica) fn note_scan(&mut self, scan: &BackgroundScan, absences: u64) {
        let Goal::Garbage(search) = &scan.goal else { return };
        if search.only.is_none() && scan.after.is_none() {
            let forecast = Forecast {
                outlook: Outlook::PLAIN,
                is_complete: false,
                is_changed: false,
                marked: BTreeSet::new(),
                absences,
                held_by: BTreeSet::new(),
            };
            self.0.insert(scan.keyspace, forecast);
        } else if let Some(forecast) = self.0.get_mut(&scan.keyspace) {
            forecast.absences = absences;
        }
    }

    /// Takes the result of a scan. A pass must skip no page.
    pub(in crate::replica) fn note_page(&mut self, page: Option<PageOutlook>) {
        if let Some(page) = page
            && let Some(forecast) = self.0.get_mut(&page.keyspace)
        {
            forecast.outlook.add(page.outlook);
            forecast.is_complete = page.is_last;
            forecast.held_by.extend(page.outlook.is_held.then_some(forecast.absences));
        }
    }

    /// Follows a write set. `has_absorbed`: whether one of its puts was superseded before it arrived, and so only deletes.
    pub(in crate::replica) fn note_changes(&mut self, changes: &[Change], has_absorbed: bool) {
        let elements = LazyCell::new(|| PutElements::of(changes));
        for change in changes {
            let Some(forecast) = self.0.get_mut(&change.keyspace) else { continue };
            if !has_absorbed && is_plain(change, |of| elements.has_any(change, of)) {
                forecast.is_changed = true;
                // Also a delete without a marker can leave that of a concurrent one.
                if change.field.as_str().is_empty() && change.is_delete() {
                    forecast.mark(change.record_key());
                }
            } else {
                self.0.remove(&change.keyspace);
            }
        }
    }

    /// For records that have changed without write sets.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn remove_dropped(&mut self, catalog: &Catalog) {
        self.0.retain(|keyspace, _| catalog.schema().dropped_name(*keyspace).is_none());
    }
}

/// The record keys of the elements that a write set puts.
struct PutElements<'a>(BTreeSet<(KeyspaceId, &'a [u8])>);

impl<'a> PutElements<'a> {
    fn of(changes: &'a [Change]) -> Self {
        let puts = changes.iter().filter(|change| is_put(change) && !Place::is_head(&change.key));
        Self(puts.map(|change| (change.keyspace, &change.key[..])).collect())
    }

    /// Whether one of them is in the collection of this type that has this head.
    fn has_any(&self, head: &Change, of: CollectionType) -> bool {
        let Some(place) = Place::parse(&head.key) else { return false };
        let prefix = Place::element(&place.key, of, b"");
        let first = self.0.range((head.keyspace, &prefix[..])..).next();
        first.is_some_and(|(keyspace, key)| *keyspace == head.keyspace && key.starts_with(&prefix))
    }
}

/// Whether a change leaves [plain](Outlook::is_plain) records plain and without garbage. `puts_element` returns whether
/// the write set puts an element of a type into the changed key.
fn is_plain(change: &Change, puts_element: impl FnOnce(CollectionType) -> bool) -> bool {
    if !change.keyspace.is_redis() {
        let field = &change.field;
        // A removal and a concurrent move leave the position of an element.
        let may_leave_position = elements::element_of_position(field).is_some()
            || (!is_put(change) && elements::is_in_array(field.as_str()));
        return field.as_str() != expiry::FIELD && sums::number_of_marks(field).is_none() && !may_leave_position;
    }
    // Deletes at two sites can leave the head of an empty collection, and so can a marker that comes without an element.
    match Part::of(&change.field).filter(|_| is_put(change)) {
        Some(Part::Marker(of)) => puts_element(of),
        Some(Part::ScoreFlag(_)) => true,
        Some(part) => part.is_content(),
        None => false,
    }
}

fn is_put(change: &Change) -> bool {
    change.effect.value().is_some()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use polyarch_model::model::write_set::Effect;
    use polyarch_redis::{HASH, SET};

    use super::*;

    const TIMED: Outlook = Outlook { due_ms: 100, is_plain: false, is_held: false };

    fn database() -> KeyspaceId {
        KeyspaceId::derived_redis("redis-0", 0)
    }

    fn put(key: Bytes, part: Part) -> Change {
        let effect = Effect::Put("v".into());
        Change { keyspace: database(), key, field: part.path().into(), supersedes: Vec::new(), effect }
    }

    fn page(outlook: Outlook, is_last: bool) -> Option<PageOutlook> {
        Some(PageOutlook { keyspace: database(), outlook, is_last })
    }

    /// After a pass of two pages, with a write set between them.
    fn after_pass(first: Outlook, changes: &[Change], has_absorbed: bool) -> Forecasts {
        let mut forecasts = Forecasts::default();
        let goal = Goal::Garbage(Default::default());
        forecasts
            .note_scan(&BackgroundScan { id: 1, keyspace: database(), prefix: Bytes::new(), after: None, goal }, 0);
        forecasts.note_page(page(first, false));
        assert!(forecasts.is_due(database(), 0), "the pass has not ended");
        forecasts.note_changes(changes, has_absorbed);
        forecasts.note_page(page(Outlook::PLAIN, true));
        forecasts
    }

    #[test]
    fn a_keyspace_with_deadlines_is_due_at_the_first_or_after_any_change() {
        let unchanged = after_pass(TIMED, &[], false);
        assert_eq!([99, 100].map(|now_ms| unchanged.is_due(database(), now_ms)), [false, true]);
        assert!(after_pass(TIMED, &[put(Place::head(b"k"), Part::Value)], false).is_due(database(), 0));
    }

    #[test]
    fn a_plain_keyspace_is_due_only_after_a_change_that_can_leave_garbage() {
        let is_due = |changes: &[Change], has_absorbed| {
            after_pass(Outlook::PLAIN, changes, has_absorbed).is_due(database(), 999)
        };
        let head = |part| put(Place::head(b"k"), part);
        let member = put(Place::element(b"k", SET, b"m"), Part::Value);
        assert!(!is_due(&[head(Part::Value)], false));
        assert!(!is_due(&[head(Part::Marker(SET)), member.clone()], false));
        assert!(is_due(&[head(Part::Value)], true));
        assert!(is_due(&[head(Part::Marker(SET))], false));
        assert!(is_due(&[head(Part::Value), head(Part::Ttl)], false));
        assert!(is_due(&[head(Part::Marks)], false));
        assert!(is_due(&[Change { effect: Effect::Delete, ..member }], false));
    }

    /// A transaction that adds and removes a member writes only the marker, which survives a concurrent delete.
    #[test]
    fn a_marker_is_plain_only_with_an_element_of_its_own_collection() {
        let is_due_with = |element: Change| {
            let changes = [put(Place::head(b"k"), Part::Marker(SET)), element];
            after_pass(Outlook::PLAIN, &changes, false).is_due(database(), 999)
        };
        let element = |key: &[u8], of| put(Place::element(key, of, b"m"), Part::Value);
        assert!(!is_due_with(element(b"k", SET)));
        assert!(is_due_with(element(b"j", SET)));
        assert!(is_due_with(element(b"k2", SET)));
        assert!(is_due_with(element(b"k", HASH)));
        assert!(is_due_with(Change { keyspace: KeyspaceId::derived_redis("redis-1", 0), ..element(b"k", SET) }));
    }
}
