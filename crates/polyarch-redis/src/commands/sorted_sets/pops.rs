//! Pops of the members with the lowest or highest scores.

use super::{Direction, Scored, at_ranks, pair, reply};
use crate::blocking::timeout_ms;
use crate::commands::multi_pop::MultiPop;
use crate::database::{Database, Outcome};
use crate::index::By;
use crate::{Arguments, ErrorReply, SORTED_SET, Value};

const ENDS: [(&str, Direction); 2] = [("min", Direction::Ascending), ("max", Direction::Descending)];

pub(super) fn pop(db: &mut Database<'_>, args: Arguments<'_>, direction: Direction) -> Outcome<Value> {
    match args.all.len() {
        2 => Ok(Value::Array(take(db, args.key(), direction, 1)?.into_iter().flat_map(pair).collect())),
        3 => Ok(reply(take(db, args.key(), direction, args.count(2)?)?, true)),
        _ => Err(ErrorReply::SYNTAX.into()),
    }
}

pub(super) fn blocking_pop(db: &mut Database<'_>, args: Arguments<'_>, direction: Direction) -> Outcome<Value> {
    let last = args.all.len() - 1;
    let timeout_ms = timeout_ms(&args.all[last], db.now_ms())?;
    for key in &args.all[1..last] {
        if let Some([member, score]) = take(db, key, direction, 1)?.pop().map(pair) {
            return Ok(Value::Array(vec![Value::Bulk(db.reserved(key.clone())?), member, score]));
        }
    }
    Ok(args.block(timeout_ms, Vec::new(), Value::NullArray))
}

pub(super) fn pop_many(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    Ok(take_from_first(db, &MultiPop::parse(args, 1, &ENDS)?)?.unwrap_or(Value::NullArray))
}

pub(super) fn blocking_pop_many(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let pop = MultiPop::parse(args, 2, &ENDS)?;
    let timeout_ms = timeout_ms(&args.all[1], db.now_ms())?;
    Ok(take_from_first(db, &pop)?.unwrap_or_else(|| args.block(timeout_ms, Vec::new(), Value::NullArray)))
}

/// Pops from the first key that exists.
fn take_from_first(db: &mut Database<'_>, pop: &MultiPop<'_, Direction>) -> Outcome<Option<Value>> {
    for key in pop.keys {
        let members = take(db, key, pop.end, pop.count)?;
        if !members.is_empty() {
            let pairs = members.into_iter().map(|member| Value::Array(pair(member).into())).collect();
            return Ok(Some(Value::Array(vec![Value::Bulk(db.reserved(key.clone())?), Value::Array(pairs)])));
        }
    }
    Ok(None)
}

fn take(db: &mut Database<'_>, key: &[u8], direction: Direction, count: usize) -> Outcome<Vec<Scored>> {
    let head = db.collection(key, SORTED_SET)?;
    let len = db.order(&head, By::SortKey)?.len();
    let members = at_ranks(db, &head, By::SortKey, (0..count.min(len)).map(|rank| direction.rank(rank, len)))?;
    for (member, _) in &members {
        db.remove_element(&head, member)?;
    }
    if !members.is_empty() {
        db.finish_removal(head)?;
    }
    Ok(members)
}
