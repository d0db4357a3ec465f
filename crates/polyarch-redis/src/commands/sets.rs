//! Commands on sets.

use std::collections::BTreeSet;
use std::ops::ControlFlow::{self, Break, Continue};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::Flag::{self, Conditional, Range, Read, StoresInFirst, Unbatched, Write};
use crate::database::{Database, Outcome, PAGE_RECORDS};
use crate::spec::{ALL, ONE, TWO, counted, spec};
use crate::{Aborted, Arguments, ErrorReply, KeyType, Part, SET, Spec, Value};
use SetOperator::{Difference, Intersection, Union};

/// The flags of a command that replaces a key with its result. In batches, it would delete most of the key before the
/// result is found to be too large.
pub(super) const STORES: &[Flag] = &[Write, Unbatched, StoresInFirst];

pub(super) const COMMANDS: &[Spec] = &[
    spec("sadd", -3, &[Write], ONE, add),
    spec("scard", 2, &[Read, Range], ONE, |db, args| db.count_elements(args.key(), SET).map(Value::Integer)),
    spec("sdiff", -2, &[Read, Range], ALL, |db, args| combine(db, args, Difference)).with_limits(check_count),
    spec("sdiffstore", -3, STORES, ALL, |db, args| store(db, args, Difference)),
    spec("sinter", -2, &[Read, Range], ALL, |db, args| combine(db, args, Intersection)).with_limits(check_count),
    spec("sintercard", -3, &[Read, Range], counted(1), count_common),
    spec("sinterstore", -3, STORES, ALL, |db, args| store(db, args, Intersection)),
    spec("sismember", 3, &[Read], ONE, contains),
    spec("smembers", 2, &[Read, Range], ONE, |db, args| combine(db, args, Union)),
    spec("smismember", -3, &[Read], ONE, contains_each),
    spec("smove", 4, &[Write, Conditional], TWO, move_member),
    spec("srem", -3, &[Write], ONE, |db, args| db.remove_elements(args.key(), SET, args.rest(2)).map(Value::Integer)),
    spec("sunion", -2, &[Read, Range], ALL, |db, args| combine(db, args, Union)).with_limits(check_count),
    spec("sunionstore", -3, STORES, ALL, |db, args| store(db, args, Union)),
];

const COMBINED_SETS_MAX: usize = 1_024;

/// How sets are combined.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetOperator {
    /// The members of all sets.
    Intersection,
    /// The members of any set.
    Union,
    /// The members of only the first set.
    Difference,
}

fn add(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let members = args.rest(2).iter().map(|member| (member.clone(), Bytes::new()));
    db.put_elements(args.key(), SET, members).map(Value::Integer)
}

fn contains(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    Ok(Value::count(db.element(args.key(), SET, &args.all[2])?.is_some()))
}

fn contains_each(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let members = db.get_elements(args.key(), SET, args.rest(2))?;
    Ok(Value::Array(members.iter().map(|member| Value::count(member.is_some())).collect()))
}

fn move_member(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let source = db.head_of(args.key(), KeyType::Collection(SET))?;
    if source.of.is_none() {
        return Ok(Value::Integer(0));
    }
    let target = db.collection(&args.all[2], SET)?;
    let is_member = db.element_of(&source, &args.all[3])?.is_some();
    if is_member && source.record_key != target.record_key {
        db.put_elements(&args.all[2], SET, [(args.at(3), Bytes::new())])?;
        // If only a batch of an expired target's members is committed, nothing of the source may be in it.
        if !db.transaction.is_incomplete() {
            db.remove_elements(args.key(), SET, args.rest(3))?;
        }
    }
    Ok(Value::count(is_member))
}

fn check_count(args: Arguments<'_>) -> Result<(), String> {
    check_set_count(args.rest(1).len())
}

pub(super) fn check_set_count(len: usize) -> Result<(), String> {
    match len {
        ..=COMBINED_SETS_MAX => Ok(()),
        len => Err(format!("{len} sets in one command, the limit is {COMBINED_SETS_MAX}")),
    }
}

fn combine(db: &mut Database<'_>, args: Arguments<'_>, operator: SetOperator) -> Outcome<Value> {
    Ok(Value::Set(combined(db, args.rest(1), operator)?.into_iter().map(Value::Bulk).collect()))
}

fn store(db: &mut Database<'_>, args: Arguments<'_>, operator: SetOperator) -> Outcome<Value> {
    let members = combined(db, args.rest(2), operator)?.into_iter().map(|member| (member, Bytes::new()));
    db.replace_with_elements(args.key(), SET, members.collect()).map(Value::Integer)
}

fn count_common(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let len = args.at_least(1, 1, "ERR numkeys should be greater than 0")?;
    let too_many = ErrorReply::fixed("ERR Number of keys can't be greater than number of args");
    let keys = args.rest(2).get(..len).ok_or(too_many)?;
    let mut limit = usize::MAX;
    for index in (2 + len..args.all.len()).step_by(2) {
        if args.keyword(index) != "limit" || index + 1 == args.all.len() {
            return Err(ErrorReply::SYNTAX.into());
        }
        limit = parse_limit(args, index + 1)?;
    }
    let mut count = 0;
    visit_combined(db, keys, Intersection, |_, _| {
        count += 1;
        Ok(if count < limit { Continue(()) } else { Break(()) })
    })?;
    Ok(Value::count(count))
}

/// The number at which a count stops. 0 means no limit.
pub(super) fn parse_limit(args: Arguments<'_>, index: usize) -> Result<usize, ErrorReply> {
    args.at_least(index, 0, "ERR LIMIT can't be negative").map(|limit| if limit == 0 { usize::MAX } else { limit })
}

fn combined(db: &mut Database<'_>, keys: &[Bytes], operator: SetOperator) -> Outcome<BTreeSet<Bytes>> {
    let mut members = BTreeSet::new();
    visit_combined(db, keys, operator, |db, member| {
        if !members.contains(&member) {
            members.insert(db.reserved(member)?);
        }
        Ok(Continue(()))
    })?;
    Ok(members)
}

/// Visits the members of a result. A union visits a member once for each set that has it.
fn visit_combined(
    db: &mut Database<'_>,
    keys: &[Bytes],
    operator: SetOperator,
    mut visit: impl FnMut(&mut Database<'_>, Bytes) -> Result<ControlFlow<()>, Aborted>,
) -> Outcome<()> {
    check_set_count(keys.len()).map_err(ErrorReply::new)?;
    let mut heads = Vec::new();
    let mut distinct = BTreeSet::new();
    // Repeated and absent keys must not multiply the work. The first key has a role of its own in a difference.
    for (at, key) in keys.iter().enumerate().filter(|(at, key)| *at == 0 || distinct.insert(*key)) {
        let mut head = db.collection(key, SET)?;
        // Frees an expired or hidden string.
        head.draft.remove(Part::Value);
        if at == 0 || head.of.is_some() || operator == Intersection {
            heads.push(head);
        }
    }
    let (scanned, probed) = heads.split_at(if operator == Union { heads.len() } else { heads.len().min(1) });
    for head in scanned.iter().filter(|head| head.of.is_some()) {
        db.visit_elements(head.elements(SET), None, PAGE_RECORDS, |db, member, _| {
            for other in probed {
                if db.element_of(other, &member)?.is_some() == (operator == Difference) {
                    return Ok(Continue(()));
                }
            }
            visit(db, member)
        })?;
    }
    Ok(())
}
