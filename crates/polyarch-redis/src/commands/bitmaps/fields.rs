//! Integers of any width within a string. A single bit is the narrowest.

use std::borrow::Cow;
use std::ops::Range;

use crate::database::{Database, Outcome};
use crate::{Arguments, ErrorReply, KeyType, Part, Value, parse_integer};

/// No configuration allows a longer value, so it is rejected before it is allocated.
const STRING_BYTES_MAX: usize = 16 << 20;
const OVERFLOWS: [(&str, Overflow); 3] =
    [("wrap", Overflow::Wrap), ("sat", Overflow::Saturate), ("fail", Overflow::Fail)];

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy)]
enum Action {
    Get,
    Set(i64, Overflow),
    Increment(i64, Overflow),
}

struct Field {
    bits: Range<usize>,
    is_signed: bool,
}

impl Field {
    /// Parses a type and an offset, such as `i8 #2`.
    fn parse(of: &[u8], offset: &[u8]) -> Result<Self, ErrorReply> {
        let (is_signed, width) = match of.split_first().map(|(sign, width)| (sign, parse_integer(width))) {
            Some((b'i', Some(width @ 1..=64))) => (true, width as u32),
            Some((b'u', Some(width @ 1..=63))) => (false, width as u32),
            _ => {
                return Err(ErrorReply::fixed(
                    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
                ));
            }
        };
        let start = match offset {
            [b'#', index @ ..] => parse_offset(index, width)?,
            _ => parse_offset(offset, 1)?,
        };
        Ok(Self { bits: start..start + width as usize, is_signed })
    }

    fn bit(offset: &[u8]) -> Result<Self, ErrorReply> {
        parse_offset(offset, 1).map(|start| Self { bits: start..start + 1, is_signed: false })
    }

    /// The values that the field can hold.
    fn values(&self) -> Range<i128> {
        let count = 1 << self.bits.len();
        if self.is_signed { -count / 2..count / 2 } else { 0..count }
    }

    fn wrapped(&self, value: i128) -> i128 {
        let Range { start, end } = self.values();
        (value - start).rem_euclid(end - start) + start
    }

    fn get(&self, string: &[u8]) -> i128 {
        let is_set = |bit: usize| string.get(bit / 8).is_some_and(|byte| byte & (0x80 >> (bit % 8)) != 0);
        self.wrapped(self.bits.clone().fold(0, |value, bit| value * 2 + i128::from(is_set(bit))))
    }

    /// Returns the value that was written, if any.
    fn set(&self, string: &mut [u8], value: i128, overflow: Overflow) -> Option<i128> {
        let values = self.values();
        let value = match overflow {
            Overflow::Wrap => self.wrapped(value),
            Overflow::Saturate => value.clamp(values.start, values.end - 1),
            Overflow::Fail => values.contains(&value).then_some(value)?,
        };
        for (shift, bit) in self.bits.clone().rev().enumerate() {
            let mask = 0x80 >> (bit % 8);
            let byte = &mut string[bit / 8];
            *byte = if (value >> shift) & 1 == 1 { *byte | mask } else { *byte & !mask };
        }
        Some(value)
    }

    fn apply(&self, action: Action, string: &mut Cow<'_, [u8]>) -> Option<i128> {
        let old = self.get(string);
        match action {
            Action::Get => Some(old),
            Action::Set(value, overflow) => {
                // For an unsigned field, Redis reads a negative value as a very large one.
                let value = if self.is_signed { value.into() } else { value.cast_unsigned().into() };
                self.set(string.to_mut(), value, overflow).and(Some(old))
            }
            Action::Increment(amount, overflow) => self.set(string.to_mut(), old + i128::from(amount), overflow),
        }
    }
}

pub(super) fn get_bit(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    Ok(run(db, args.key(), &[(Field::bit(&args.all[2])?, Action::Get)])?.remove(0))
}

pub(super) fn set_bit(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let field = Field::bit(&args.all[2])?;
    let Ok(bit @ (0 | 1)) = args.integer(3) else {
        return Err(ErrorReply::fixed("ERR bit is not an integer or out of range").into());
    };
    Ok(run(db, args.key(), &[(field, Action::Set(bit, Overflow::Wrap))])?.remove(0))
}

pub(super) fn run_all(db: &mut Database<'_>, args: Arguments<'_>) -> Outcome<Value> {
    let operations = parse_operations(args)?;
    if args.name == "bitfield_ro" && written_bytes(&operations).is_some() {
        return Err(ErrorReply::fixed("ERR BITFIELD_RO only supports the GET subcommand").into());
    }
    db.reserve(operations.len() * size_of::<Value>())?;
    run(db, args.key(), &operations).map(Value::Array)
}

fn run(db: &mut Database<'_>, key: &[u8], operations: &[(Field, Action)]) -> Outcome<Vec<Value>> {
    let head = db.head_of(key, KeyType::String)?;
    let old = head.string().unwrap_or_default();
    let mut string = Cow::Borrowed(&old[..]);
    if let Some(len) = written_bytes(operations).map(|len| len.max(old.len())) {
        db.check_string(len)?;
        if len > STRING_BYTES_MAX {
            let problem = format!("bit offset is out of range: a string of {len} bytes exceeds the limit for values");
            return Err(ErrorReply::new(problem).into());
        }
        db.count_work(len)?;
        let mut padded = vec![0; len];
        padded[..old.len()].copy_from_slice(&old);
        string = Cow::Owned(padded);
    }
    let results = operations.iter().map(|(field, action)| field.apply(*action, &mut string));
    let replies = results.map(|value| value.map_or(Value::Null, |value| Value::Integer(value as i64))).collect();
    if let Cow::Owned(new) = string
        && new != old
    {
        db.reserve_rewrite(&head, Part::Value, new.len())?;
        let deadline_ms = head.continued_deadline_ms();
        db.put_string(head, new.into(), deadline_ms)?;
    }
    Ok(replies)
}

/// The length that the writes need, if there are any.
fn written_bytes(operations: &[(Field, Action)]) -> Option<usize> {
    let writes = operations.iter().filter(|(_, action)| !matches!(action, Action::Get));
    writes.map(|(field, _)| field.bits.end.div_ceil(8)).max()
}

fn parse_operations(args: Arguments<'_>) -> Result<Vec<(Field, Action)>, ErrorReply> {
    let mut operations = Vec::new();
    let mut overflow = Overflow::Wrap;
    let mut index = 2;
    while index < args.all.len() {
        match (args.keyword(index).as_str(), args.rest(index + 1)) {
            ("overflow", [_, ..]) => {
                let invalid = ErrorReply::fixed("ERR Invalid OVERFLOW type specified");
                overflow = args.choice(index + 1, &OVERFLOWS).or(Err(invalid))?;
                index += 2;
            }
            ("get", [of, offset, ..]) => {
                operations.push((Field::parse(of, offset)?, Action::Get));
                index += 3;
            }
            (name @ ("set" | "incrby"), [of, offset, _, ..]) => {
                let action = if name == "set" { Action::Set } else { Action::Increment };
                operations.push((Field::parse(of, offset)?, action(args.integer(index + 3)?, overflow)));
                index += 4;
            }
            _ => return Err(ErrorReply::SYNTAX),
        }
    }
    Ok(operations)
}

fn parse_offset(text: &[u8], unit_bits: u32) -> Result<usize, ErrorReply> {
    let offset = parse_integer(text).and_then(|offset| u32::try_from(offset).ok()?.checked_mul(unit_bits));
    Ok(offset.ok_or(ErrorReply::fixed("ERR bit offset is not an integer or out of range"))? as usize)
}
