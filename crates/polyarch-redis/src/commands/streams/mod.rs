//! Commands on streams and their consumer groups.

mod budget;
mod claims;
mod entries;
pub(super) mod export;
mod group;
mod info;
mod pending;
mod read;
mod stream;
mod trim;
mod xgroup;

use bytes::Bytes;

use crate::Flag::{Conditional, Range, Read, Write};
use crate::records::stream_id::Id;
use crate::spec::{ONE, spec};
use crate::{Arguments, ErrorReply, KeySpec, Spec, Value, check_arity, echoed};

const AFTER_SUBCOMMAND: KeySpec = KeySpec::Arguments { first: 2, last: 2, step: 1 };

pub(super) const COMMANDS: &[Spec] = &[
    spec("xack", -4, &[Write], ONE, pending::acknowledge),
    spec("xadd", -5, &[Write], ONE, entries::add),
    spec("xautoclaim", -6, &[Write, Conditional, Range], ONE, claims::claim_idle),
    spec("xclaim", -6, &[Write, Conditional, Range], ONE, claims::claim),
    spec("xdel", -3, &[Write], ONE, entries::delete),
    spec("xgroup", -2, &[Write], AFTER_SUBCOMMAND, xgroup::run),
    spec("xinfo", -2, &[Read, Range], AFTER_SUBCOMMAND, info::run),
    spec("xlen", 2, &[Read], ONE, |db, args| Ok(Value::count(stream::Stream::open(db, args.key())?.len))),
    spec("xpending", -3, &[Read, Range], ONE, pending::list),
    spec("xrange", -4, &[Read, Range], ONE, |db, args| entries::range(db, args, false)),
    spec("xread", -4, read::AWAITS, KeySpec::Streams, read::read).with_flags(read::flags),
    spec("xreadgroup", -7, read::GROUP_AWAITS, KeySpec::Streams, read::read_group).with_flags(read::flags),
    spec("xrevrange", -4, &[Read, Range], ONE, |db, args| entries::range(db, args, true)),
    spec("xsetid", -3, &[Write], ONE, entries::set_id),
    spec("xtrim", -4, &[Write], ONE, trim::trim),
];

/// A name, an arity, and the arguments for `HELP`.
type Subcommand = (&'static str, i64, &'static str);

/// The name of the subcommand, whose arity is checked.
fn subcommand(args: Arguments<'_>, all: &[Subcommand]) -> Result<&'static str, ErrorReply> {
    let keyword = args.keyword(1);
    let (name, arity, _) = all.iter().find(|one| one.0 == keyword).ok_or_else(|| usage(args, "unknown subcommand"))?;
    check_arity(&format!("{}|{name}", args.name), *arity, args.all.len())?;
    Ok(name)
}

fn help(args: Arguments<'_>, all: &[Subcommand]) -> Value {
    let lines = all.iter().map(|(name, _, rest)| format!("{} {name}", args.name).to_uppercase() + rest);
    Value::Array(lines.map(|line| Value::Status(line.into())).collect())
}

fn subcommand_syntax(args: Arguments<'_>) -> ErrorReply {
    usage(args, "unknown subcommand or wrong number of arguments for")
}

fn usage(args: Arguments<'_>, problem: &str) -> ErrorReply {
    ErrorReply::new(format_args!("{problem} '{}'. Try {} HELP.", echoed(&args.all[1]), args.name.to_uppercase()))
}

/// For `XGROUP` and `XINFO`.
fn no_such_group(args: Arguments<'_>) -> ErrorReply {
    let key = echoed(&args.all[2]);
    let group = echoed(&args.all[3]);
    ErrorReply::with_code("NOGROUP", format_args!("No such consumer group '{group}' for key name '{key}'"))
}

fn parse_ids(texts: &[Bytes]) -> Result<Vec<Id>, ErrorReply> {
    texts.iter().map(|text| Id::parse(text)).collect()
}

/// A count for which a negative number means 0.
fn clamped_count(args: Arguments<'_>, index: usize) -> Result<usize, ErrorReply> {
    Ok(usize::try_from(args.integer(index)?).unwrap_or(0))
}

fn elapsed_ms(since_ms: u64, now_ms: u64) -> i64 {
    now_ms.saturating_sub(since_ms) as i64
}
