//! `cmsgpack`: MessagePack.

use std::ffi::c_int;

use mlua::{Error, ExternalResult, Result, Table, Value};
use rmp::{Marker, decode, encode};

use super::{Context, DEPTH_MAX, Library};
use crate::meter::{Meter, VALUE_WORK};
use crate::stack::{Argument, Stack};

/// A table at this depth is packed as nil, as in Redis.
const PACKED_DEPTH_MAX: usize = 16;

#[expect(unsafe_code, reason = "the decoder works on Lua's stack")]
pub(super) fn register(library: &Library<'_>) -> Result<()> {
    library.add("pack", |context, (values, count): (Table, usize)| {
        if count == 0 {
            return Err(Error::runtime("MessagePack pack needs input."));
        }
        let mut output = Vec::new();
        (1..=count).try_for_each(|index| pack(context, &values.raw_get(index)?, 0, &mut output))?;
        context.string(&output)
    })?;
    // SAFETY: both keep their input on the stack, reserve room for each value, and own nothing while they push one.
    unsafe {
        library.add_native("unpack", |stack, meter| unpack_values(stack, meter, &mut stack.string(1), usize::MAX))?;
        library.add_native("unpack_limit", unpack_limit)
    }
}

fn pack(context: Context<'_>, value: &Value, depth: usize, output: &mut Vec<u8>) -> Result<()> {
    context.meter.count(VALUE_WORK)?;
    context.meter.check_length(output.len())?;
    match value {
        Value::Boolean(is) => encode::write_bool(output, *is).into_lua_err(),
        Value::Integer(number) => encode::write_sint(output, *number).map(drop).into_lua_err(),
        Value::Number(number) if f64::from(*number as f32) == *number => {
            encode::write_f32(output, *number as f32).into_lua_err()
        }
        Value::Number(number) => encode::write_f64(output, *number).into_lua_err(),
        Value::String(text) => {
            context.meter.check_if_long(text.as_bytes().len())?;
            encode::write_str_len(output, text.as_bytes().len() as u32).into_lua_err()?;
            output.extend_from_slice(&text.as_bytes());
            Ok(())
        }
        Value::Table(table) if depth < PACKED_DEPTH_MAX => {
            let (count, greatest) = context.shape(table)?;
            if greatest == Some(count) {
                encode::write_array_len(output, count as u32).into_lua_err()?;
                return (1..=count).try_for_each(|index| pack(context, &table.raw_get(index)?, depth + 1, output));
            }
            encode::write_map_len(output, count as u32).into_lua_err()?;
            table.for_each(|key: Value, value: Value| {
                pack(context, &key, depth + 1, output)?;
                pack(context, &value, depth + 1, output)
            })
        }
        _ => encode::write_nil(output).into_lua_err(),
    }
}

/// The first result is the offset of the remaining bytes, or -1.
fn unpack_limit(stack: Stack<'_>, meter: &Meter) -> Result<c_int> {
    let bytes = stack.string(1);
    let limit = stack.number(2);
    let offset = if matches!(stack.argument(3), Argument::Absent) { 0.0 } else { stack.number(3) };
    if [limit, offset].iter().any(|number| !number.is_finite() || *number < 0.0) {
        return Err(Error::runtime("The limit and the offset must be finite and not negative."));
    }
    let mut input = bytes.get(offset as usize..).ok_or_else(|| truncated(()))?;
    let count = unpack_values(stack, meter, &mut input, limit as usize)?;
    stack.push_number(if input.is_empty() { -1.0 } else { (bytes.len() - input.len()) as f64 });
    stack.move_below(count);
    Ok(count + 1)
}

/// Pushes up to `limit` values, and returns their number. There is room for one more.
fn unpack_values(stack: Stack<'_>, meter: &Meter, input: &mut &[u8], limit: usize) -> Result<c_int> {
    let mut count: c_int = 0;
    while (count as usize) < limit && !input.is_empty() {
        unpack(stack, meter, input, 0)?;
        count += 1;
    }
    Ok(count)
}

/// Pushes one value. Tables get no size in advance, because that would change their order and their length.
fn unpack(stack: Stack<'_>, meter: &Meter, input: &mut &[u8], depth: usize) -> Result<()> {
    meter.count(VALUE_WORK)?;
    if depth > DEPTH_MAX {
        return Err(Error::runtime(format!("The input is nested more than {DEPTH_MAX} levels deep.")));
    }
    if !stack.reserve(2) {
        return Err(Error::runtime("too many results to unpack"));
    }
    let token = read_token(input)?;
    match token {
        Token::Nil => stack.push_nil(),
        Token::Boolean(is) => stack.push_boolean(is),
        Token::Number(number) => stack.push_number(number),
        Token::String(bytes) => {
            meter.check_length(bytes.len())?;
            meter.check_if_long(bytes.len())?;
            stack.push_string(bytes);
        }
        Token::Array(len) => {
            stack.push_table(0);
            for index in 1..=c_int::try_from(len).unwrap_or(c_int::MAX) {
                unpack(stack, meter, input, depth + 1)?;
                stack.set_item(index);
            }
        }
        Token::Map(len) => {
            stack.push_table(0);
            for _ in 0..len {
                unpack(stack, meter, input, depth + 1)?;
                unpack(stack, meter, input, depth + 1)?;
                stack.set_entry();
            }
        }
    }
    Ok(())
}

/// A value, or the start of a table.
#[derive(Clone, Copy)]
enum Token<'a> {
    Nil,
    Boolean(bool),
    Number(f64),
    String(&'a [u8]),
    Array(u32),
    Map(u32),
}

fn read_token<'a>(input: &mut &'a [u8]) -> Result<Token<'a>> {
    use Marker::*;
    match Marker::from_u8(*input.first().ok_or_else(|| truncated(()))?) {
        Null => decode::read_nil(input).map(|()| Token::Nil).map_err(truncated),
        True | False => decode::read_bool(input).map(Token::Boolean).map_err(truncated),
        FixPos(_) | FixNeg(_) | U8 | U16 | U32 | U64 | I8 | I16 | I32 | I64 => {
            decode::read_int(input).map(Token::Number).map_err(truncated)
        }
        F32 => decode::read_f32(input).map(|number| Token::Number(number.into())).map_err(truncated),
        F64 => decode::read_f64(input).map(Token::Number).map_err(truncated),
        FixStr(_) | Str8 | Str16 | Str32 => read_string(decode::read_str_len(input).map_err(truncated)?, input),
        Bin8 | Bin16 | Bin32 => read_string(decode::read_bin_len(input).map_err(truncated)?, input),
        FixArray(_) | Array16 | Array32 => decode::read_array_len(input).map(Token::Array).map_err(truncated),
        FixMap(_) | Map16 | Map32 => decode::read_map_len(input).map(Token::Map).map_err(truncated),
        _ => Err(Error::runtime("Bad data format in input.")),
    }
}

fn read_string<'a>(len: u32, input: &mut &'a [u8]) -> Result<Token<'a>> {
    input.split_off(..len as usize).map(Token::String).ok_or_else(|| truncated(()))
}

fn truncated<E>(_: E) -> Error {
    Error::runtime("Missing bytes in input.")
}
