//! Commands on sets.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::Flag::{Range, Read, Write};
use crate::database::{Database, Outcome};
use crate::spec::{ALL, ONE, spec};
use crate::{Arguments, Part, SET, Spec, Value};
use SetOperator::{Difference, Intersection, Union};

pub(super) const COMMANDS: &[Spec] = &[
    spec("sadd", -3, &[Write], ONE, add),
    spec("scard", 2, &[Read, Range], ONE, |db, args| db.count_elements(args.key(), SET).map(Value::Integer)),
    spec("sdiff", -2, &[Read, Range], ALL, |db, args| combine(db, args, Difference)).with_limits(check_count),
    spec("sinter", -2, &[Read, Range], ALL, |db, args| combine(db, args, Intersection)).with_limits(check_count),
    spec("sismember", 3, &[Read], ONE, contains),
    spec("smembers", 2, &[Read, Range], ONE, |db, args| combine(db, args, Union)),
    spec("smismember", -3, &[Read], ONE, contains_each),
    spec("srem", -3, &[Write], ONE, |db, args| db.remove_elements(args.key(), SET, args.rest(2)).map(Value::Integer)),
    spec("sunion", -2, &[Read, Range], ALL, |db, args| combine(db, args, Union)).with_limits(check_count),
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

fn check_count(args: Arguments<'_>) -> Result<(), String> {
    match args.rest(1).len() {
        ..=COMBINED_SETS_MAX => Ok(()),
        len => Err(format!("{len} sets in one command, the limit is {COMBINED_SETS_MAX}")),
    }
}

fn combine(db: &mut Database<'_>, args: Arguments<'_>, operator: SetOperator) -> Outcome<Value> {
    let mut heads = Vec::new();
    let mut distinct = BTreeSet::new();
    // Repeated and absent keys must not multiply the work. The first key has a role of its own in a difference.
    for (at, key) in args.rest(1).iter().enumerate().filter(|(at, key)| *at == 0 || distinct.insert(*key)) {
        let mut head = db.collection(key, SET)?;
        // Frees an expired or hidden string.
        head.draft.remove(Part::Value);
        if at == 0 || head.of.is_some() || operator == Intersection {
            heads.push(head);
        }
    }
    let (scanned, probed) = heads.split_at(if operator == Union { heads.len() } else { heads.len().min(1) });
    let mut members = BTreeSet::new();
    for head in scanned {
        db.each_element(head, |db, member, _| {
            for other in probed {
                if db.element_of(other, &member)?.is_some() == (operator == Difference) {
                    return Ok(());
                }
            }
            if !members.contains(&member) {
                members.insert(db.reserved(member)?);
            }
            Ok(())
        })?;
    }
    Ok(Value::Set(members.into_iter().map(Value::Bulk).collect()))
}
