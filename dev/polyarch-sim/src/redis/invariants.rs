//! The invariants of Redis scenarios.

use bytes::Bytes;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_redis::{Command, Operation, Part, Place, Reply};

use super::model::Model;
use super::workload::{COUNTERS, ELEMENTS, EXPIRING, HASH, SET};
use crate::invariants::{Checked, require};
use crate::registers::{FieldKey, Registers, Seen};

/// A permanent key has the value that the model computes, before and after a sweep.
pub const SUMS_ARE_EXACT: &str = "sums_are_exact";
/// A live hash field or set member has a live marker of its type.
pub const ELEMENTS_HAVE_MARKERS: &str = "elements_have_markers";
/// A key that had a deadline after each transaction also has one after a merge.
pub const NO_DEADLINE_IS_LOST: &str = "no_deadline_is_lost";
/// When all keys have expired or were deleted, no record remains.
pub const SWEEP_LEAVES_NOTHING: &str = "sweep_leaves_nothing";

pub(crate) fn check_sums(server_id: u32, model: &Model, applied: &Seen, read: impl Fn(Command) -> Reply) -> Checked {
    let elements = ELEMENTS.into_iter().flat_map(|element| [HASH, SET].map(|key| (key, Some(Bytes::from(element)))));
    COUNTERS.map(|key| (key, None)).into_iter().chain(elements).try_for_each(|(key, element)| {
        let value = model.value(&(key.into(), element.clone()), applied);
        let text = Reply::Value(value.map(|value| value.to_string().into()));
        let (operation, expected) = match element {
            None => (Operation::Get, text),
            Some(field) if key == HASH => (Operation::GetField(field), text),
            Some(member) => (Operation::HasMember(member), Reply::Integer(value.unwrap_or(0))),
        };
        let reply = read(Command::Key(key.into(), operation.clone()));
        require(SUMS_ARE_EXACT, reply == expected, || {
            format!("node {server_id} returns {reply:?} for {operation:?} of {key}, instead of {expected:?}")
        })
    })
}

pub(crate) fn check_deadlines(server_id: u32, read: impl Fn(Command) -> Reply) -> Checked {
    EXPIRING.into_iter().try_for_each(|key| {
        let reply = read(Command::Key(key.into(), Operation::Deadline));
        require(NO_DEADLINE_IS_LOST, matches!(reply, Reply::Integer(-2 | 0..)), || {
            format!("node {server_id} returns {reply:?} as the deadline of {key:?}")
        })
    })
}

pub(crate) fn check_markers(server_id: u32, registers: &Registers) -> Checked {
    stored(registers)
        .filter(|place| !matches!(Part::of(&place.field), Some(Part::Marks | Part::FloatMarks)))
        .try_for_each(|place| {
            let Some(Place { key, element: Some((of, _)) }) = Place::parse(place.key.key()) else { return Ok(()) };
            let field = Part::Marker(of).path().into();
            let marker = FieldKey { key: RecordKey::new(place.key.keyspace(), &Place::head(&key)), field };
            require(ELEMENTS_HAVE_MARKERS, !registers.live_dots(&marker).is_empty(), || {
                format!("node {server_id} has {place:?} without a marker")
            })
        })
}

pub(crate) fn check_swept(server_id: u32, registers: &Registers) -> Checked {
    let left: Vec<_> = stored(registers).collect();
    require(SWEEP_LEAVES_NOTHING, left.is_empty(), || format!("node {server_id} still has {left:?}"))
}

/// The fields of `redis` keyspaces that have values.
pub(crate) fn stored(registers: &Registers) -> impl Iterator<Item = &FieldKey> {
    registers.live_places().filter(|place| place.key.keyspace().is_redis())
}
