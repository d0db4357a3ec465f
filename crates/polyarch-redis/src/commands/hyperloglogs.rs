//! Commands on HyperLogLogs.

use crate::Flag::{Read, StoresInFirst, Unbatched, Write};
use crate::commands::sets::check_set_count;
use crate::database::{Database, Outcome};
use crate::records::head::Head;
use crate::records::hyperloglog::{HyperLogLog, REGISTERS};
use crate::spec::{ALL, ONE, spec};
use crate::{Aborted, Arguments, ErrorReply, KeyType, Part, Spec, Value};

pub(super) const COMMANDS: &[Spec] = &[
    spec("pfadd", -2, &[Write], ONE, add),
    spec("pfcount", -2, &[Read], ALL, |db, args| Ok(Value::Integer(union(db, args)?.estimate()))),
    // A command that can run in batches has no limit on its work.
    spec("pfmerge", -2, &[Write, Unbatched, StoresInFirst], ALL, merge),
];

fn add(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let (head, mut sketch) = open(db, args.key())?;
    let mut is_changed = head.of.is_none();
    for element in args.rest(2) {
        is_changed |= sketch.add(element);
    }
    if is_changed {
        store(db, head, &sketch)?;
    }
    Ok(Value::count(is_changed))
}

fn merge(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let sketch = union(db, args)?;
    let head = db.head(args.key())?;
    store(db, head, &sketch)?;
    Ok(Value::OK)
}

fn union(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<HyperLogLog> {
    let mut union = HyperLogLog::default();
    check_set_count(args.rest(1).len()).map_err(ErrorReply::new)?;
    for key in args.rest(1) {
        union.merge(&open(db, key)?.1);
    }
    Ok(union)
}

fn open(db: &mut Database<'_>, key: &[u8]) -> Outcome<(Head, HyperLogLog)> {
    db.count_work(REGISTERS)?;
    let head = db.head_of(key, KeyType::String)?;
    let Some(string) = head.string() else { return Ok((head, HyperLogLog::default())) };
    if !HyperLogLog::has_header(&string) {
        return Err(ErrorReply::fixed("WRONGTYPE Key is not a valid HyperLogLog string value.").into());
    }
    Ok((head, HyperLogLog::decode(&string).ok_or(ErrorReply::fixed("INVALIDOBJ Corrupted HLL object detected"))?))
}

fn store(db: &mut Database<'_>, mut head: Head, sketch: &HyperLogLog) -> Result<(), Aborted> {
    let string = sketch.encode();
    db.reserve_rewrite(&head, Part::Registers, string.len())?;
    if head.of.is_none() {
        db.clear(&mut head)?;
    }
    head.draft.set_registers(string);
    head.keep_deadline();
    db.store_head(head);
    Ok(())
}
