//! The events of a write set whose commands are unknown.

use bytes::Bytes;
use polyarch_crdt::Record;
use polyarch_crdt::expiry::NEVER;

use super::{EventClass, EventKind, KeyEvent};
use crate::records::draft::Draft;
use crate::records::head::{Clock, Head};
use crate::records::timeline::Timeline;
use crate::{CollectionType, HASH, KeyType, LIST, Part, SET, SORTED_SET, STREAM};

/// What the head record shows of a key that exists or has expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyState {
    /// In Unix milliseconds, or [`NEVER`].
    pub deadline_ms: u64,
}

impl KeyState {
    /// The state of a key with this deadline.
    pub fn until(deadline_ms: u64) -> Self {
        Self { deadline_ms }
    }

    /// Returns `None` if the key is absent, whatever the time. It reads no elements, so a collection that concurrent
    /// removals have emptied still has a state.
    pub fn of(head: Record, now_ms: u64) -> Option<Self> {
        let mut draft = Draft::read_only(head);
        let timeline = Timeline::of(&draft, now_ms);
        draft.hide(timeline.horizon());
        let collection = draft.collections().find(|of| draft.is_marked(*of, timeline.horizon()));
        let of = draft.has_value().then_some(KeyType::String).or(collection.map(KeyType::Collection))?;
        let head = Head::new(Bytes::new(), draft, timeline, Some(of), Clock::at(now_ms));
        let deadline_ms = head.expired_at_ms.unwrap_or(head.deadline_ms);
        // A certified database deletes a large collection with the deadline 0.
        (deadline_ms > 0).then_some(Self { deadline_ms })
    }
}

/// The changes that one write set makes to one key.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct KeyChanges {
    writes: Vec<EventKind>,
    removal: Option<EventKind>,
    has_deadline: bool,
}

impl KeyChanges {
    /// Adds the changes of one record: the head, or an element of a collection. Each part comes with whether it gets a
    /// value.
    pub fn add_record(&mut self, of: Option<CollectionType>, parts: impl Iterator<Item = (Part, bool)>) {
        let mut written = None;
        let mut is_removed = false;
        for (part, puts) in parts {
            self.has_deadline |= puts && part == Part::Ttl;
            if part.is_content() && part != Part::State {
                written = written.or(puts.then(|| write(of, part)));
                is_removed |= !puts;
            }
        }
        match written {
            Some(kind) if !self.writes.contains(&kind) => self.writes.push(kind),
            None if is_removed => self.removal = Some(removal(of)),
            _ => {}
        }
    }

    /// Whether the write set stores a value or a deadline.
    pub fn writes(&self) -> bool {
        self.has_deadline || !self.writes.is_empty()
    }

    /// The events that are nearest to these changes, given the key's state before and after them.
    pub fn events(self, before: Option<KeyState>, after: Option<KeyState>) -> Vec<EventKind> {
        let Some(after) = after else { return before.map(|_| KeyEvent::DEL).into_iter().collect() };
        let replaces_string = self.writes.contains(&KeyEvent::SET);
        let mut events = self.writes;
        // A string replaces a collection without an event for its elements, and the reverse.
        let is_replaced = |kind: &EventKind| events.iter().any(|(class, _)| *class != kind.0);
        let removal = self.removal.filter(|kind| before.is_some() && !is_replaced(kind));
        events.extend(removal);
        let old_ms = before.map_or(NEVER, |before| before.deadline_ms);
        if self.has_deadline && after.deadline_ms != old_ms {
            if after.deadline_ms != NEVER {
                events.push(KeyEvent::EXPIRE);
            } else if !replaces_string {
                events.push(KeyEvent::PERSIST);
            }
        }
        events
    }
}

fn write(of: Option<CollectionType>, part: Part) -> EventKind {
    let name = match (class_of(of), part) {
        (EventClass::Hash, Part::Totals) => "hincrby",
        (EventClass::Hash, Part::Floats) => "hincrbyfloat",
        (EventClass::Hash, _) => "hset",
        (EventClass::Set, _) => "sadd",
        (EventClass::List, _) => "rpush",
        (EventClass::SortedSet, Part::Value) => "zadd",
        (EventClass::SortedSet, _) => "zincr",
        (EventClass::Stream, _) => "xadd",
        (_, Part::Totals) => "incrby",
        (_, Part::Floats) => "incrbyfloat",
        (_, Part::Registers) => "pfadd",
        _ => "set",
    };
    (class_of(of), name)
}

/// A string that outlasts a removal has changed to its concurrent value.
fn removal(of: Option<CollectionType>) -> EventKind {
    let name = match class_of(of) {
        EventClass::Hash => "hdel",
        EventClass::Set => "srem",
        EventClass::List => "lpop",
        EventClass::SortedSet => "zrem",
        EventClass::Stream => "xdel",
        _ => "set",
    };
    (class_of(of), name)
}

fn class_of(of: Option<CollectionType>) -> EventClass {
    let classes = [
        (HASH, EventClass::Hash),
        (SET, EventClass::Set),
        (LIST, EventClass::List),
        (SORTED_SET, EventClass::SortedSet),
        (STREAM, EventClass::Stream),
    ];
    let found = classes.into_iter().find(|(collection, _)| of == Some(*collection));
    found.map_or(EventClass::String, |(_, class)| class)
}

#[cfg(test)]
mod tests {
    use super::*;

    type Changed<'a> = (Option<CollectionType>, &'a [(Part, bool)]);

    fn names(records: &[Changed<'_>], deadlines: [Option<u64>; 2]) -> Vec<&'static str> {
        let mut changes = KeyChanges::default();
        records.iter().for_each(|(of, parts)| changes.add_record(*of, parts.iter().copied()));
        let [before, after] = deadlines.map(|deadline| deadline.map(|deadline_ms| KeyState { deadline_ms }));
        changes.events(before, after).into_iter().map(|(_, name)| name).collect()
    }

    #[test]
    fn a_replaced_value_is_no_removal() {
        let field = [(Part::Value, true), (Part::Totals, false)];
        let removed = [(Part::Value, false)];
        let lasting = [Some(NEVER); 2];
        assert_eq!(names(&[(Some(HASH), &field), (Some(HASH), &field)], lasting), ["hset"]);
        assert_eq!(names(&[(Some(HASH), &field), (Some(HASH), &removed)], lasting), ["hset", "hdel"]);
        assert_eq!(names(&[(Some(HASH), &removed), (None, &field)], lasting), ["set"]);
        assert_eq!(names(&[(Some(HASH), &removed)], [Some(NEVER), None]), ["del"]);
        assert_eq!(names(&[(Some(HASH), &removed)], [None, None]), [""; 0]);
    }

    #[test]
    fn only_a_changed_deadline_has_an_event() {
        let string = [(Part::Value, true), (Part::Ttl, true)];
        assert_eq!(names(&[(None, &string)], [None, Some(5)]), ["set", "expire"]);
        assert_eq!(names(&[(None, &string)], [Some(5), Some(5)]), ["set"]);
        assert_eq!(names(&[(None, &string[1..])], [Some(5), Some(NEVER)]), ["persist"]);
    }
}
