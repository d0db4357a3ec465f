//! `POLYARCH.EXPORT key [position]`: a page of a list or a stream.
//!
//! The commands of Redis are not enough for an export. Pages of `LRANGE` skip elements while clients pop, and neither it nor
//! `XRANGE` bounds the bytes of its reply.

use std::ops::ControlFlow::{Break, Continue};

use super::streams;
use crate::Flag::{Range, Read};
use crate::database::{Database, Outcome};
use crate::spec::{ONE, spec};
use crate::{Arguments, CommandError, ErrorReply, KeyType, LIST, STREAM, Spec, Value};

pub(super) const COMMANDS: &[Spec] = &[spec("polyarch.export", -2, &[Read, Range], ONE, export)];

const PAGE_ELEMENTS: usize = 1_000;
const PAGE_BYTES: usize = 1 << 20;

/// Replies with the next position or nil, and with the values of a list or the [rows](streams::export) of a stream.
fn export(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    if args.all.len() > 3 {
        return Err(ErrorReply::arity(args.name).into());
    }
    let head = db.head(args.key())?;
    let of = match head.of {
        Some(KeyType::Collection(of)) if of == LIST || of == STREAM => of,
        Some(_) => return Err(CommandError::WrongType.into()),
        None => return Ok(Value::Null),
    };
    let mut elements = Vec::new();
    let mut bytes = 0;
    let mut has_more = false;
    db.visit_elements(
        head.elements(of),
        args.all.get(2).map(|after| &after[..]),
        PAGE_ELEMENTS,
        |_, element, draft| {
            has_more = elements.len() == PAGE_ELEMENTS || bytes >= PAGE_BYTES;
            if has_more {
                return Ok(Break(()));
            }
            bytes += element.len() + draft.record().encoded_bytes();
            elements.push((element, draft.clone()));
            Ok(Continue(()))
        },
    )?;
    db.reserve(bytes)?;
    let next = elements.last().filter(|_| has_more).map(|(last, _)| last.clone());
    let mut items = Vec::new();
    for (element, draft) in &elements {
        if of == LIST {
            items.push(Value::from(draft.value()));
        } else {
            items.extend(streams::export::row(db, args.key(), element, draft)?.map(Value::Array));
        }
    }
    Ok(Value::Array(vec![next.into(), Value::Array(items)]))
}
