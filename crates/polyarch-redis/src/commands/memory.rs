//! `MEMORY USAGE` and `OBJECT ENCODING`.

use std::ops::ControlFlow::{Break, Continue};

use crate::Flag::{Range, Read};
use crate::database::{Database, Outcome};
use crate::spec::spec;
use crate::{Arguments, ErrorReply, KeySpec, KeyType, NAME_BYTES_MAX, Spec, Value, echoed, parse_integer};

const AFTER_SUBCOMMAND: KeySpec = KeySpec::Arguments { first: 2, last: 2, step: 1 };

pub(super) const COMMANDS: &[Spec] = &[
    spec("memory", -2, &[Read, Range], AFTER_SUBCOMMAND, usage),
    spec("object", -2, &[Read], AFTER_SUBCOMMAND, encoding),
];

const SAMPLES_DEFAULT: usize = 32;
const SAMPLES_MAX: usize = 1_000;
/// The longest string that Redis calls `embstr`.
const EMBEDDED_BYTES_MAX: usize = 44;

/// The size of a key's records. That of a large collection is estimated from its first elements.
fn usage(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let samples = parse_samples(args)?;
    let key = &args.all[2];
    let head = db.head(key)?;
    let Some(of) = head.of else { return Ok(Value::Null) };
    let head_bytes = key.len() + head.draft.record().encoded_bytes();
    let KeyType::Collection(of) = of else { return Ok(Value::count(head_bytes)) };
    let mut sampled = 0;
    let mut bytes = 0;
    db.visit_elements(head.elements(of), None, samples, |_, element, draft| {
        sampled += 1;
        bytes += key.len() + element.len().min(NAME_BYTES_MAX) + draft.record().encoded_bytes();
        Ok(if sampled < samples { Continue(()) } else { Break(()) })
    })?;
    if sampled == samples {
        bytes = bytes * db.count_elements(key, of)? as usize / sampled;
    }
    Ok(Value::count(head_bytes + bytes))
}

/// Polyarch has one encoding for each type, so a collection has the name that Redis uses for a large one.
fn encoding(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    check_subcommand(args, "ENCODING")?;
    let [_, _, key] = args.all else { return Err(ErrorReply::arity("object|encoding").into()) };
    let head = db.head(key)?;
    let Some(of) = head.of else { return Ok(Value::Null) };
    let string = head.string().unwrap_or_default();
    Ok(Value::bulk(match of.name() {
        "string" if parse_integer(&string).is_some() => "int",
        "string" if string.len() <= EMBEDDED_BYTES_MAX => "embstr",
        "string" => "raw",
        "hash" | "set" => "hashtable",
        "list" => "quicklist",
        "zset" => "skiplist",
        other => other,
    }))
}

fn check_subcommand(args: Arguments<'_>, supported: &str) -> Result<(), ErrorReply> {
    if args.all[1].eq_ignore_ascii_case(supported.as_bytes()) {
        return Ok(());
    }
    Err(ErrorReply::new(format_args!("unknown subcommand '{}'. Polyarch supports {supported}", echoed(&args.all[1]))))
}

fn parse_samples(args: Arguments<'_>) -> Result<usize, ErrorReply> {
    check_subcommand(args, "USAGE")?;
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
