//! Commands on keys of any type.

use std::ops::ControlFlow::Continue;

use bytes::Bytes;

use crate::Flag::{self, Conditional, Read, StoresInSecond, Unbatched, Write};
use crate::database::{Database, Outcome, PAGE_RECORDS};
use crate::records::draft::CHANGE_BYTES;
use crate::records::head::Head;
use crate::spec::{ALL, ONE, TWO, spec};
use crate::{Aborted, Arguments, CommandError, ErrorReply, KeySpec, KeyType, Place, Spec, Value};

const COPIES_IF_ABSENT: &[Flag] = &[Write, Unbatched, Conditional, StoresInSecond];

pub(super) const COMMANDS: &[Spec] = &[
    spec("copy", -3, COPIES_IF_ABSENT, TWO, copy).with_flags(copy_flags),
    spec("del", -2, &[Write], ALL, delete),
    spec("exists", -2, &[Read], ALL, exists),
    spec("flushdb", -1, &[Write], KeySpec::Database, flush),
    spec("rename", 3, &[Write, Unbatched], TWO, |db, args| rename(db, args, true).map(|_| Value::OK)),
    spec("renamenx", 3, &[Write, Unbatched, Conditional], TWO, |db, args| rename(db, args, false).map(Value::count)),
    spec("touch", -2, &[Read], ALL, exists),
    spec("type", 2, &[Read], ONE, type_of),
    spec("unlink", -2, &[Write], ALL, delete),
];

fn delete(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let mut deleted = 0;
    for key in args.rest(1) {
        let head = db.head(key)?;
        deleted += i64::from(head.of.is_some());
        db.delete(head)?;
    }
    Ok(Value::Integer(deleted))
}

fn exists(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    Ok(Value::count(count_existing(db, args.rest(1).iter().cloned())?))
}

pub(super) fn count_existing(db: &mut Database<'_>, keys: impl Iterator<Item = Bytes>) -> Result<usize, Aborted> {
    keys.map(|key| Ok(usize::from(db.head(&key)?.of.is_some()))).sum()
}

fn type_of(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    Ok(Value::status(db.head(args.key())?.of.map_or("none", KeyType::name)))
}

pub(crate) fn check_flush_options(args: Arguments<'_>) -> Result<(), ErrorReply> {
    match (args.all.len(), args.keyword(1).as_str()) {
        (1, _) | (2, "sync" | "async") => Ok(()),
        _ => Err(ErrorReply::SYNTAX),
    }
}

fn flush(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    check_flush_options(args)?;
    let after = args.context.position.as_deref().map(Place::head);
    db.scan(&Place::head(b""), after, PAGE_RECORDS, |db, record_key, draft| {
        let mut head = db.interpret(record_key, draft)?;
        if head.of.is_some() {
            db.note_modified(&head);
        }
        db.delete_elements(&head, 0)?;
        head.delete();
        let key = head.key();
        // A head with only marks needs no delete, but a batch must not read any number of them.
        let read_bytes = if head.draft.writes().next().is_none() { CHANGE_BYTES + key.len() } else { 0 };
        let flow = db.store_separable(head.record_key, head.draft);
        db.transaction.delete_bytes = db.transaction.delete_bytes.saturating_sub(read_bytes);
        Ok(flow.map_continue(|()| db.transaction.resume_after = Some(key)))
    })?;
    Ok(Value::OK)
}

/// Returns whether the key was renamed.
fn rename(db: &mut Database<'_>, args: Arguments<'_>, replaces: bool) -> Outcome<bool> {
    let source = db.head(args.key())?;
    let target = db.head(&args.all[2])?;
    if source.of.is_none() {
        return Err(CommandError::NoSuchKey.into());
    }
    if source.record_key == target.record_key || (!replaces && target.of.is_some()) {
        return Ok(false);
    }
    copy_value(db, &source, target)?;
    db.vacate(source)?;
    Ok(true)
}

fn copy_flags(args: Arguments<'_>) -> &'static [Flag] {
    if args.has_option(3, "replace") { &[Write, Unbatched, StoresInSecond] } else { COPIES_IF_ABSENT }
}

fn copy(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    for index in 3..args.all.len() {
        match args.keyword(index).as_str() {
            "replace" => {}
            "db" => {
                return Err(ErrorReply::fixed("ERR Polyarch copies only within a database. Omit the option DB").into());
            }
            _ => return Err(ErrorReply::SYNTAX.into()),
        }
    }
    if args.all[1] == args.all[2] {
        return Err(ErrorReply::fixed("ERR source and destination objects are the same").into());
    }
    let source = db.head(args.key())?;
    let target = db.head(&args.all[2])?;
    if source.of.is_none() || (target.of.is_some() && !args.has_option(3, "replace")) {
        return Ok(Value::Integer(0));
    }
    copy_value(db, &source, target)?;
    Ok(Value::Integer(1))
}

/// Replaces `target` with the value and the deadline of an existing key.
fn copy_value(db: &mut Database<'_>, source: &Head, target: Head) -> Outcome<()> {
    let string = db.reserved_option(source.string())?;
    let Some(KeyType::Collection(of)) = source.of else {
        return Ok(db.put_string(target, string.unwrap_or_default(), source.continued_deadline_ms())?);
    };
    let mut elements = Vec::new();
    db.visit_elements(source.elements(of), None, PAGE_RECORDS, |db, element, draft| {
        let (part, value) = draft.content();
        elements.push((db.reserved(element)?, part, db.reserved(value)?));
        Ok(Continue(()))
    })?;
    let key = target.key();
    db.vacate(target)?;
    let mut target = db.collection_to_extend(&key, of)?;
    for (element, part, value) in elements {
        db.put_part(&target, of, &element, part, value)?;
    }
    target.mark_as(of);
    db.store_head(target);
    let target = db.collection(&key, of)?;
    db.change_deadline(target, source.continued_deadline_ms())?;
    Ok(())
}
