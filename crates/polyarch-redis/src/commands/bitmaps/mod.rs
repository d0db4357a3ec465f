//! Commands on the bits of strings. Bit 0 is the highest bit of the first byte.

mod fields;

use std::ops::Range;

use bytes::Bytes;
use polyarch_crdt::expiry::NEVER;

use crate::Flag::{Read, StoresInFirst, Unbatched, Write};
use crate::database::{Database, Outcome};
use crate::spec::{ONE, spec};
use crate::{Arguments, ErrorReply, KeySpec, KeyType, Part, Spec, Value};

pub(super) const COMMANDS: &[Spec] = &[
    spec("bitcount", -2, &[Read], ONE, count),
    spec("bitfield", -2, &[Write], ONE, fields::run_all),
    spec("bitfield_ro", -2, &[Read], ONE, fields::run_all),
    // A command that can run in batches has no limit on its work.
    spec("bitop", -4, &[Write, Unbatched, StoresInFirst], KeySpec::Arguments { first: 2, last: -1, step: 1 }, combine),
    spec("bitpos", -3, &[Read], ONE, position),
    spec("getbit", 3, &[Read], ONE, fields::get_bit),
    spec("setbit", 4, &[Write], ONE, fields::set_bit),
];

/// The units of a range, in bits.
const UNITS: [(&str, i64); 2] = [("bit", 1), ("byte", 8)];

fn count(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let Some(string) = read(db, args.key())? else { return Ok(Value::Integer(0)) };
    if args.all.len() == 3 {
        return Err(ErrorReply::SYNTAX.into());
    }
    // Two negative bounds in the wrong order select nothing, even if both are before the start.
    if matches!(args.all.len(), 4 | 5) && args.integer(2)? < 0 && args.integer(2)? > args.integer(3)? {
        return Ok(Value::Integer(0));
    }
    let bits = parse_range(args, 2, &string)?;
    Ok(Value::Integer(masks(bits).map(|(at, mask)| i64::from((string[at] & mask).count_ones())).sum()))
}

fn position(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let wanted @ (0 | 1) = args.integer(2)? else {
        return Err(ErrorReply::fixed("ERR The bit argument must be 1 or 0.").into());
    };
    let Some(string) = read(db, args.key())? else { return Ok(Value::Integer(if wanted == 0 { 0 } else { -1 })) };
    let bits = parse_range(args, 3, &string)?;
    let found = masks(bits.clone()).find_map(|(at, mask)| {
        let matching = mask & if wanted == 1 { string[at] } else { !string[at] };
        (matching != 0).then(|| at * 8 + matching.leading_zeros() as usize)
    });
    // Without an explicit end, the string continues with zeros.
    let is_beyond = wanted == 0 && args.all.len() < 5 && !bits.is_empty();
    Ok(found.or(is_beyond.then_some(bits.end)).map_or(Value::Integer(-1), Value::count))
}

fn combine(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let operator = args.keyword(1);
    let apply: fn(u8, u8) -> u8 = match operator.as_str() {
        "and" => |one, other| one & other,
        "or" => |one, other| one | other,
        "xor" => |one, other| one ^ other,
        "not" if args.all.len() == 4 => |_, other| !other,
        "not" => return Err(ErrorReply::fixed("ERR BITOP NOT must be called with a single source key.").into()),
        _ => return Err(ErrorReply::SYNTAX.into()),
    };
    let mut result = read(db, &args.all[3])?.unwrap_or_default().to_vec();
    for key in args.rest(if operator == "not" { 3 } else { 4 }) {
        let string = read(db, key)?.unwrap_or_default();
        result.resize(result.len().max(string.len()), 0);
        db.count_work(result.len())?;
        for (at, byte) in result.iter_mut().enumerate() {
            *byte = apply(*byte, string.get(at).copied().unwrap_or(0));
        }
    }
    let len = result.len();
    let target = db.head(&args.all[2])?;
    if len == 0 {
        db.vacate(target)?;
    } else {
        db.reserve_rewrite(&target, Part::Value, len)?;
        db.put_string(target, result.into(), NEVER)?;
    }
    Ok(Value::count(len))
}

/// A string that the command examines completely.
fn read(db: &mut Database<'_>, key: &[u8]) -> Outcome<Option<Bytes>> {
    let string = db.head_of(key, KeyType::String)?.string();
    db.count_work(string.as_ref().map_or(0, Bytes::len))?;
    Ok(string)
}

/// The bits that an optional start, end and unit select, from the argument `first` on.
fn parse_range(args: Arguments<'_>, first: usize, string: &[u8]) -> Result<Range<usize>, ErrorReply> {
    let (start, end, unit) = match args.rest(first).len() {
        0 => (0, -1, 8),
        1 => (args.integer(first)?, -1, 8),
        2 => (args.integer(first)?, args.integer(first + 1)?, 8),
        3 => (args.integer(first)?, args.integer(first + 1)?, args.choice(first + 2, &UNITS)?),
        _ => return Err(ErrorReply::SYNTAX),
    };
    let len = string.len() as i64 * 8 / unit;
    let absolute = |index: i64| if index < 0 { (len + index).max(0) } else { index };
    let start = absolute(start);
    let end = absolute(end).min(len - 1);
    Ok(if start > end { 0..0 } else { (start * unit) as usize..((end + 1) * unit) as usize })
}

/// The index of each byte that has some of these bits, and the mask of those bits.
fn masks(Range { start, end }: Range<usize>) -> impl Iterator<Item = (usize, u8)> {
    let mask = move |at: usize| u8::MAX >> start.saturating_sub(at * 8) & u8::MAX << (at * 8 + 8).saturating_sub(end);
    (start / 8..end.div_ceil(8)).map(move |at| (at, mask(at)))
}
