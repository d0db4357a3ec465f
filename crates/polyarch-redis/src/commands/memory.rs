//! `MEMORY USAGE`.

use std::ops::ControlFlow::{Break, Continue};

use crate::Flag::{Range, Read};
use crate::database::{Database, Outcome};
use crate::spec::spec;
use crate::{Arguments, ErrorReply, KeySpec, KeyType, NAME_BYTES_MAX, Spec, Value, echoed};

pub(super) const COMMANDS: &[Spec] =
    &[spec("memory", -2, &[Read, Range], KeySpec::Arguments { first: 2, last: 2, step: 1 }, usage)];

const SAMPLES_DEFAULT: usize = 32;
const SAMPLES_MAX: usize = 1_000;

/// The size of a key's records. That of a large collection is estimated from its first elements.
fn usage(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let samples = parse_samples(args)?;
    let key = &args.all[2];
    let head = db.head(key)?;
    let Some(of) = head.of else { return Ok(Value::Null) };
    let head_bytes = key.len() + head.draft.record.encoded_bytes();
    let KeyType::Collection(of) = of else { return Ok(Value::count(head_bytes)) };
    let mut sampled = 0;
    let mut bytes = 0;
    db.visit_elements(head.elements(of), None, samples, |_, element, draft| {
        sampled += 1;
        bytes += key.len() + element.len().min(NAME_BYTES_MAX) + draft.record.encoded_bytes();
        Ok(if sampled < samples { Continue(()) } else { Break(()) })
    })?;
    if sampled == samples {
        bytes = bytes * db.count_elements(key, of)? as usize / sampled;
    }
    Ok(Value::count(head_bytes + bytes))
}

fn parse_samples(args: Arguments<'_>) -> Result<usize, ErrorReply> {
    if args.keyword(1) != "usage" {
        return Err(ErrorReply::new(format_args!(
            "unknown subcommand '{}'. Polyarch supports USAGE",
            echoed(&args.all[1])
        )));
    }
    match args.all.len() {
        2 => Err(ErrorReply::arity("memory|usage")),
        3 => Ok(SAMPLES_DEFAULT),
        5 if args.keyword(3) == "samples" => match usize::try_from(args.integer(4)?) {
            Ok(0) => Ok(SAMPLES_MAX),
            Ok(samples) => Ok(samples.min(SAMPLES_MAX)),
            Err(_) => Err(ErrorReply::SYNTAX),
        },
        _ => Err(ErrorReply::SYNTAX),
    }
}
