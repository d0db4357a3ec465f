//! Commands that choose elements at random.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::Flag::{self, Conditional, Random, Range, Read, ReturnsOne, Write};
use crate::commands::listings::split_mix;
use crate::database::{Database, Outcome};
use crate::index::By;
use crate::records::head::Head;
use crate::spec::{ONE, spec};
use crate::types::sorted_set::score_of;
use crate::{Aborted, Arguments, CollectionType, ErrorReply, HASH, KeyType, SET, SORTED_SET, Spec, Value};

const TAKES_ONE: &[Flag] = &[Write, Conditional, ReturnsOne, Random];

pub(super) const COMMANDS: &[Spec] = &[
    spec("hrandfield", -2, &[Read, Range, Random], ONE, |db, args| sample(db, args, HASH, Some("withvalues"))),
    spec("spop", -2, TAKES_ONE, ONE, pop).with_flags(pop_flags),
    spec("srandmember", -2, &[Read, Range, Random], ONE, |db, args| sample(db, args, SET, None)),
    spec("zrandmember", -2, &[Read, Range, Random], ONE, |db, args| sample(db, args, SORTED_SET, Some("withscores"))),
];

/// A negative count asks for that many elements, however small the collection is.
const COUNT_MIN: i64 = -100_000;

fn pop_flags(args: Arguments<'_>) -> &'static [Flag] {
    if args.all.len() > 2 { &[Write, Conditional, Range, Random] } else { TAKES_ONE }
}

fn pop(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let count = match args.all.len() {
        2 => None,
        3 => Some(args.count(2)? as i64),
        _ => return Err(ErrorReply::SYNTAX.into()),
    };
    let head = db.collection(args.key(), SET)?;
    let mut members = choose(db, &head, count.unwrap_or(1), args.context.seed)?;
    db.remove_elements(args.key(), SET, &members)?;
    Ok(if count.is_some() { Value::Set(members.into_iter().map(Value::Bulk).collect()) } else { members.pop().into() })
}

/// `option` is the one that adds the values of the elements to the reply.
fn sample(db: &mut Database<'_>, args: Arguments<'_>, of: CollectionType, option: Option<&str>) -> Outcome<Value> {
    let count = if args.all.len() > 2 { args.negatable(2)? } else { 1 };
    if args.all.len() > 4 || (args.all.len() == 4 && option != Some(&args.keyword(3))) {
        return Err(ErrorReply::SYNTAX.into());
    }
    if count < COUNT_MIN {
        return Err(ErrorReply::new(format_args!("value is out of range, the lowest count is {COUNT_MIN}")).into());
    }
    let head = db.collection(args.key(), of)?;
    let mut elements = choose(db, &head, count, args.context.seed)?;
    match args.all.len() {
        2 => return Ok(elements.pop().into()),
        3 => return Ok(Value::Array(elements.into_iter().map(Value::Bulk).collect())),
        _ => {}
    }
    let mut pairs = Vec::new();
    for element in elements {
        let value = db.element_of(&head, &element)?.unwrap_or_default();
        db.reserve(value.len())?;
        let value = if of == SORTED_SET { Value::Double(score_of(&value).into()) } else { Value::Bulk(value) };
        pairs.extend([Value::Bulk(element), value]);
    }
    Ok(Value::Pairs(pairs))
}

/// Up to `count` distinct elements, or `-count` independent ones.
fn choose(db: &mut Database<'_>, head: &Head, count: i64, mut seed: u64) -> Result<Vec<Bytes>, Aborted> {
    let Some(KeyType::Collection(of)) = head.of else { return Ok(Vec::new()) };
    let mut remaining = db.order(head, By::Element)?.len();
    let takes_all = count >= remaining as i64;
    // The ranks that a Fisher-Yates shuffle has moved.
    let mut moved = BTreeMap::new();
    let mut chosen = Vec::new();
    while remaining > 0 && (chosen.len() as u64) < count.unsigned_abs() {
        let slot = (split_mix(&mut seed) % remaining as u64) as usize;
        let rank = if takes_all { chosen.len() } else { moved.get(&slot).copied().unwrap_or(slot) };
        if count > 0 {
            remaining -= 1;
            let last = moved.remove(&remaining).unwrap_or(remaining);
            moved.insert(slot, last);
        }
        let element = db.at_rank(head, By::Element, rank)?.unwrap_or_default();
        let name = db.whole_name(head.elements(of), element)?;
        chosen.push(db.reserved(name)?);
    }
    Ok(chosen)
}
