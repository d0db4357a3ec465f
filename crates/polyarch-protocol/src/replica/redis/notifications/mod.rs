//! Keyspace notifications. A node announces the write sets that it applies, and the deadlines that pass.
//!
//! A write set has *recorded* events if this node has run its commands, or has requested them from the leader. Any
//! other has the events that are nearest to its changes. Without subscribers, this part has no state.

mod deadlines;
mod steps;

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::outlived::marked_path;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::Change;
use polyarch_redis::{EventClass, EventFlags, EventKind, KeyChanges, KeyEvent, KeyState, Part, Place};

use deadlines::Deadlines;

/// A node that applies an older write is catching up.
const LAG_MS_MAX: u64 = 1_000;

#[derive(Debug, Default)]
pub(in crate::replica) struct Notifier {
    /// The events of the staged state that the driver has not taken yet.
    events: Vec<KeyEvent>,
    /// What this node knows of the write set that it is committing.
    cause: Cause,
    /// Those of each database, while `expired` has subscribers.
    deadlines: BTreeMap<KeyspaceId, Deadlines>,
}

#[derive(Debug, Default)]
pub(in crate::replica::redis) enum Cause {
    #[default]
    Unknown,
    Commands(Vec<KeyEvent>),
    Eviction,
}

/// A key that a write set changes.
#[derive(Debug, Default)]
pub(in crate::replica) struct ChangedKey {
    changes: KeyChanges,
    before: Option<KeyState>,
    after: Option<KeyState>,
}

pub(in crate::replica) type ChangedKeys = BTreeMap<(KeyspaceId, Bytes), ChangedKey>;

/// The times by which the deadlines of a write set's keys have passed.
#[derive(Debug, Clone, Copy)]
struct Times {
    /// For the subscribers of this node.
    announced_ms: u64,
    /// For the writer.
    written_ms: u64,
}

/// The events of one key in one write set.
#[derive(Debug, Default, PartialEq, Eq)]
struct Transition {
    /// What precedes the events of the commands.
    first: Vec<EventKind>,
    nearest: Vec<EventKind>,
    /// Whether the write has arrived after its own deadline.
    is_late: bool,
}

impl Notifier {
    /// Follows a snapshot, which may have changed any deadline.
    pub(in crate::replica) fn note_snapshot(&mut self) {
        self.deadlines.values_mut().for_each(Deadlines::rescan);
    }

    /// Updates the deadline of a key, and returns its events.
    fn follow(
        &mut self,
        (keyspace, key): &(KeyspaceId, Bytes),
        ChangedKey { changes, before, after }: ChangedKey,
        flags: EventFlags,
        times: Times,
    ) -> Transition {
        let mut deadlines = flags
            .has(EventClass::Expired)
            .then(|| self.deadlines.entry(*keyspace).or_insert_with(|| Deadlines::after(times.announced_ms)));
        let is_ahead = |state: &KeyState| match &deadlines {
            Some(deadlines) => deadlines.is_ahead(state.deadline_ms, key),
            None => state.deadline_ms > times.announced_ms,
        };
        // A key that is emptied can still have the values of an earlier lifetime.
        let after = after.filter(|state| changes.writes() || before == Some(*state) || is_ahead(state));
        let was_late = deadlines.as_ref().is_some_and(|deadlines| deadlines.is_late(key));
        let mut transition = Transition::default();
        let stored = before;
        let mut before = before.filter(|state| was_late || is_ahead(state));
        let is_live = after.as_ref().is_some_and(is_ahead) || (was_late && after == stored);
        // If the deadline stays, it is announced in its turn.
        if before != after && before.take_if(|before| before.deadline_ms <= times.written_ms).is_some() {
            transition.first.push(KeyEvent::EXPIRED);
        }
        // A further write to a key that has expired here changes nothing that a client can see.
        let is_changed = before.is_some() || (changes.writes() && after != stored);
        transition.is_late = after.is_some() && !is_live && is_changed;
        let shown = after.filter(|_| is_live || transition.is_late);
        if before.is_none() && shown.is_some() {
            transition.first.push(KeyEvent::NEW);
        }
        transition.nearest = changes.events(before, shown);
        if let Some(deadlines) = deadlines.as_mut().filter(|_| stored != after) {
            stored.into_iter().for_each(|state| deadlines.remove(state.deadline_ms, key));
            after.into_iter().for_each(|state| deadlines.insert(state.deadline_ms, key));
        }
        if let Some(deadlines) = deadlines.filter(|_| times.written_ms + LAG_MS_MAX < times.announced_ms) {
            deadlines.note_catch_up(times.announced_ms);
            transition.is_late = transition.is_late && !deadlines.insert_late(key, times.announced_ms);
        }
        transition
    }

    /// Queues the events of a write set. The transitions are by database number and key.
    fn announce(&mut self, cause: Cause, mut transitions: BTreeMap<(u8, Bytes), Transition>) {
        let is_eviction = matches!(cause, Cause::Eviction);
        if let Cause::Commands(recorded) = cause {
            transitions.values_mut().for_each(|transition| transition.nearest.clear());
            for event in recorded {
                if let Some(transition) = transitions.get_mut(&(event.database, event.key.clone())) {
                    let first = transition.first.drain(..);
                    self.events.extend(first.map(|kind| KeyEvent::new(event.database, kind, event.key.clone())));
                }
                self.events.push(event);
            }
        }
        for ((database, key), Transition { first, mut nearest, is_late }) in transitions {
            if is_eviction {
                nearest = if nearest == [KeyEvent::DEL] { vec![KeyEvent::EVICTED] } else { Vec::new() };
            }
            let kinds = first.into_iter().chain(nearest).chain(is_late.then_some(KeyEvent::EXPIRED));
            self.events.extend(kinds.map(|kind| KeyEvent::new(database, kind, key.clone())));
        }
    }

    pub(in crate::replica) fn validate(&self) -> Result<(), &'static str> {
        if !matches!(self.cause, Cause::Unknown) {
            return Err("the cause of a write set has outlasted its commit");
        }
        self.deadlines.values().try_for_each(Deadlines::validate)
    }
}

/// The Redis keys that some changes concern, without their states.
fn changed_keys(changes: &[Change]) -> ChangedKeys {
    let mut keys = ChangedKeys::new();
    let records = changes.chunk_by(|one, next| one.keyspace == next.keyspace && one.key == next.key);
    for record in records.filter(|record| record[0].keyspace.is_redis()) {
        let Some(place) = Place::parse(&record[0].key) else { continue };
        let parts = record.iter().filter_map(|one| Some((Part::of(&one.field)?, one.effect.value().is_some())));
        let changed = keys.entry((record[0].keyspace, place.key.into_owned().into())).or_default();
        changed.changes.add_record(place.element.map(|(of, _)| of), parts);
    }
    // The sweep of a live key removes only what had expired.
    for sweep in changes.iter().filter(|change| marked_path(&change.field) == Some(Part::Ttl.path())) {
        keys.remove(&(sweep.keyspace, sweep.key.slice(1..)));
    }
    keys
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::expiry::NEVER;

    use super::*;

    /// The events of a write of a string, or of its delete, at a node that has announced all deadlines up to 100.
    fn events(before_ms: Option<u64>, after_ms: Option<u64>, written_ms: u64) -> String {
        let mut changes = KeyChanges::default();
        changes.add_record(None, [Part::Value, Part::Ttl].map(|part| (part, after_ms.is_some())).into_iter());
        let changed =
            ChangedKey { changes, before: before_ms.map(KeyState::until), after: after_ms.map(KeyState::until) };
        let mut notifier = Notifier::default();
        let times = Times { announced_ms: 100, written_ms };
        let transition = notifier.follow(&(KeyspaceId::IDS, "k".into()), changed, "AnE".parse().unwrap(), times);
        notifier.announce(Cause::Unknown, [((0, "k".into()), transition)].into());
        assert_eq!(notifier.validate(), Ok(()));
        notifier.events.iter().map(|event| event.name.as_ref()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_key_expires_once_whether_its_deadline_or_a_write_comes_first() {
        assert_eq!(events(Some(110), Some(NEVER), 120), "expired new set");
        assert_eq!(events(Some(90), Some(NEVER), 120), "new set");
        assert_eq!(events(Some(110), None, 120), "expired");
        assert_eq!(events(Some(90), None, 120), "");
        assert_eq!(events(Some(110), None, 105), "del");
        assert_eq!(events(Some(110), Some(200), 105), "set expire");
    }

    #[test]
    fn a_write_that_arrives_after_its_deadline_is_announced_and_expires() {
        assert_eq!(events(None, Some(50), 40), "new set expire expired");
        assert_eq!(events(Some(NEVER), Some(50), 40), "set expire expired");
        assert_eq!(events(Some(50), Some(50), 40), "");
    }
}
