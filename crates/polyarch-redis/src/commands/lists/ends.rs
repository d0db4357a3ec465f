//! Pushes, pops and moves.

use bytes::Bytes;

use super::List;
use polyarch_crdt::position::{self, End};

use crate::blocking::timeout_ms;
use crate::commands::multi_pop::MultiPop;
use crate::database::{Database, Outcome};
use crate::index::By;
use crate::{Aborted, Arguments, ErrorReply, LIST, Value};

const ENDS: [(&str, End); 2] = [("left", End::Left), ("right", End::Right)];

/// The ends of the source and the target of a move.
pub(super) fn parse_ends(args: Arguments<'_>) -> Result<[End; 2], ErrorReply> {
    Ok([args.choice(3, &ENDS)?, args.choice(4, &ENDS)?])
}

/// The rank of the element that has a distance from an end.
pub(super) fn rank_from(end: End, distance: usize, len: usize) -> usize {
    match end {
        End::Left => distance,
        End::Right => len.saturating_sub(distance + 1),
    }
}

pub(super) fn push(db: &mut Database<'_>, key: &[u8], end: End, values: &[Bytes]) -> Outcome<Value> {
    let mut head = db.collection_to_extend(key, LIST)?;
    head.mark_as(LIST);
    let order = db.order(&head, By::Element)?;
    let len = order.len();
    let mut outermost = order.get(rank_from(end, 0, len));
    for value in values {
        let position = position::beyond(end, outermost.as_deref(), db.now_ms(), db.dot());
        db.put_element(&head, LIST, &position, value.clone())?;
        outermost = Some(position);
    }
    db.store_head(head);
    Ok(Value::count(len + values.len()))
}

pub(super) fn push_if_exists(db: &mut Database<'_>, args: Arguments<'_>, end: End) -> Outcome<Value> {
    if List::open(db, args.key())?.len == 0 { Ok(Value::Integer(0)) } else { push(db, args.key(), end, args.rest(2)) }
}

/// Removes up to `count` values. The caller finishes the removal.
fn remove(db: &mut Database<'_>, list: &List, end: End, count: usize) -> Result<Vec<Bytes>, Aborted> {
    let mut values = Vec::new();
    for removed in 0..count.min(list.len) {
        let position = list.position(db, rank_from(end, 0, list.len - removed))?;
        let value = db.remove_element(&list.head, &position)?;
        values.push(db.reserved(value.unwrap_or_default())?);
    }
    Ok(values)
}

/// Returns `None` if the key is absent.
fn take(db: &mut Database<'_>, key: &[u8], end: End, count: usize) -> Outcome<Option<Vec<Value>>> {
    let list = List::open(db, key)?;
    if list.len == 0 {
        return Ok(None);
    }
    let values = remove(db, &list, end, count)?;
    if count > 0 {
        db.finish_removal(list.head)?;
    }
    Ok(Some(values.into_iter().map(Value::Bulk).collect()))
}

pub(super) fn pop(db: &mut Database<'_>, args: Arguments<'_>, end: End) -> Outcome<Value> {
    match args.all.len() {
        2 => Ok(take(db, args.key(), end, 1)?.and_then(|mut values| values.pop()).unwrap_or(Value::Null)),
        3 => Ok(take(db, args.key(), end, args.count(2)?)?.map_or(Value::NullArray, Value::Array)),
        _ => Err(ErrorReply::arity(args.name).into()),
    }
}

pub(super) fn blocking_pop(db: &mut Database<'_>, args: Arguments<'_>, end: End) -> Outcome<Value> {
    let last = args.all.len() - 1;
    let timeout_ms = timeout_ms(&args.all[last], db.now_ms())?;
    for key in &args.all[1..last] {
        if let Some(mut values) = take(db, key, end, 1)? {
            values.insert(0, Value::Bulk(db.reserved(key.clone())?));
            return Ok(Value::Array(values));
        }
    }
    Ok(args.block(timeout_ms, Vec::new(), Value::NullArray))
}

/// `first` is the index of the number of keys.
pub(super) fn pop_many(db: &mut Database<'_>, args: Arguments<'_>, first: usize) -> Outcome<Option<Value>> {
    let MultiPop { keys, end, count } = MultiPop::parse(args, first, &ENDS)?;
    for key in keys {
        if let Some(values) = take(db, key, end, count)? {
            return Ok(Some(Value::Array(vec![Value::Bulk(db.reserved(key.clone())?), Value::Array(values)])));
        }
    }
    Ok(None)
}

pub(super) fn blocking_pop_many(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    // Redis checks the timeout last.
    MultiPop::parse(args, 2, &ENDS)?;
    let timeout_ms = timeout_ms(&args.all[1], db.now_ms())?;
    Ok(pop_many(db, args, 2)?.unwrap_or_else(|| args.block(timeout_ms, Vec::new(), Value::NullArray)))
}

pub(super) fn move_one(db: &mut Database<'_>, args: Arguments<'_>, [from, to]: [End; 2]) -> Outcome<Option<Bytes>> {
    let source = List::open(db, args.key())?;
    if source.len == 0 {
        return Ok(None);
    }
    let position = source.position(db, rank_from(from, 0, source.len))?;
    let value = db.element_of(&source.head, &position)?.unwrap_or_default();
    // The push is first, because it can fail, and because a rotation must not delete its key.
    push(db, &args.all[2], to, std::slice::from_ref(&value))?;
    // If only a batch of an expired target's elements is committed, nothing of the source may be in it.
    if !db.transaction.is_incomplete() {
        db.remove_elements(args.key(), LIST, &[position])?;
    }
    Ok(Some(db.reserved(value)?))
}

pub(super) fn blocking_move(db: &mut Database<'_>, args: Arguments<'_>, ends: [End; 2]) -> Outcome<Value> {
    let timeout_ms = timeout_ms(&args.all[args.all.len() - 1], db.now_ms())?;
    Ok(move_one(db, args, ends)?.map_or_else(|| args.block(timeout_ms, Vec::new(), Value::Null), Value::Bulk))
}
