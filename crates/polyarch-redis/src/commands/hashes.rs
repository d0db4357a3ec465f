//! Commands on hashes.

use bytes::Bytes;

use crate::Flag::{Conditional, Range, Read, ReturnsEach, ReturnsOne, Write};
use crate::database::{Database, Outcome};
use crate::spec::{ONE, spec};
use crate::{Arguments, HASH, Spec, Value};

pub(super) const COMMANDS: &[Spec] = &[
    spec("hdel", -3, &[Write], ONE, |db, args| db.remove_elements(args.key(), HASH, args.rest(2)).map(Value::Integer)),
    spec("hexists", 3, &[Read], ONE, |db, args| Ok(Value::count(field(db, args)?.is_some()))),
    spec("hget", 3, &[Read, ReturnsOne], ONE, get),
    spec("hgetall", 2, &[Read, Range], ONE, |db, args| list(db, args, |field, value| [field, value]).map(Value::Map)),
    spec("hincrby", 4, &[Write], ONE, increment),
    spec("hkeys", 2, &[Read, Range], ONE, |db, args| list(db, args, |field, _| [field]).map(Value::Array)),
    spec("hlen", 2, &[Read, Range], ONE, |db, args| db.count_elements(args.key(), HASH).map(Value::Integer)),
    spec("hmget", -3, &[Read, ReturnsEach], ONE, get_many),
    spec("hmset", -4, &[Write], ONE, |db, args| set(db, args).map(|_| Value::OK)),
    spec("hset", -4, &[Write], ONE, set),
    spec("hsetnx", 4, &[Write, Conditional], ONE, set_if_absent),
    spec("hstrlen", 3, &[Read], ONE, |db, args| Ok(Value::count(field(db, args)?.unwrap_or_default().len()))),
    spec("hvals", 2, &[Read, Range], ONE, |db, args| list(db, args, |_, value| [value]).map(Value::Array)),
];

/// The value of the field that the second argument names.
fn field(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Option<Bytes>> {
    db.element(args.key(), HASH, &args.all[2])
}

fn get(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let value = field(db, args)?;
    Ok(db.reserved_option(value)?.into())
}

fn get_many(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    Ok(Value::Array(db.get_elements(args.key(), HASH, args.rest(2))?.into_iter().map(Value::from).collect()))
}

/// What `select` returns of each field and its value.
fn list<const N: usize>(
    db: &mut Database<'_>,
    args: Arguments<'_>,
    select: fn(Bytes, Bytes) -> [Bytes; N],
) -> Outcome<Vec<Value>> {
    let head = db.collection(args.key(), HASH)?;
    let mut items = Vec::new();
    db.each_element(&head, |db, field, value| {
        for item in select(field, value) {
            items.push(Value::Bulk(db.reserved(item)?));
        }
        Ok(())
    })?;
    Ok(items)
}

fn set(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    db.put_elements(args.key(), HASH, args.pairs(2)?).map(Value::Integer)
}

fn set_if_absent(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    if field(db, args)?.is_some() { Ok(Value::Integer(0)) } else { set(db, args) }
}

fn increment(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    db.increment_element(args.key(), HASH, &args.all[2], args.integer(3)?).map(Value::Integer)
}
