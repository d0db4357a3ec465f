//! `cmsgpack`: MessagePack.

use mlua::{Error, ExternalResult, LuaString, Result, Table, Value};
use rmp::{Marker, decode, encode};

use super::{Context, DEPTH_MAX, Library};
use crate::meter::VALUE_WORK;

/// A table at this depth is packed as nil, as in Redis.
const PACKED_DEPTH_MAX: usize = 16;

pub(super) fn register(library: &Library<'_>) -> Result<()> {
    library.add("pack", |context, (values, count): (Table, usize)| {
        if count == 0 {
            return Err(Error::runtime("MessagePack pack needs input."));
        }
        let mut output = Vec::new();
        (1..=count).try_for_each(|index| pack(context, &values.raw_get(index)?, 0, &mut output))?;
        context.string(&output)
    })?;
    // The first result is the offset of the remaining bytes, or -1.
    library.add("unpack_limit", |context, (bytes, limit, offset): (LuaString, usize, Option<usize>)| {
        let bytes = bytes.as_bytes();
        let mut input = bytes.get(offset.unwrap_or(0)..).ok_or_else(|| truncated(()))?;
        let results = context.lua.create_table()?;
        let mut count = 1;
        while count <= limit && !input.is_empty() {
            count += 1;
            results.raw_set(count, unpack(context, &mut input, 0)?)?;
        }
        results.raw_set(1, if input.is_empty() { -1 } else { (bytes.len() - input.len()) as i64 })?;
        Ok((results, count))
    })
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

fn unpack(context: Context<'_>, input: &mut &[u8], depth: usize) -> Result<Value> {
    use Marker::*;
    context.meter.count(VALUE_WORK)?;
    if depth > DEPTH_MAX {
        return Err(Error::runtime(format!("The input is nested more than {DEPTH_MAX} levels deep.")));
    }
    let string =
        |len: u32, input: &mut &[u8]| context.string(input.split_off(..len as usize).ok_or_else(|| truncated(()))?);
    match Marker::from_u8(*input.first().ok_or_else(|| truncated(()))?) {
        Null => decode::read_nil(input).map(|()| Value::Nil).map_err(truncated),
        True | False => decode::read_bool(input).map(Value::Boolean).map_err(truncated),
        FixPos(_) | FixNeg(_) | U8 | U16 | U32 | U64 | I8 | I16 | I32 | I64 => {
            decode::read_int(input).map(Value::Number).map_err(truncated)
        }
        F32 => decode::read_f32(input).map(|number| Value::Number(number.into())).map_err(truncated),
        F64 => decode::read_f64(input).map(Value::Number).map_err(truncated),
        FixStr(_) | Str8 | Str16 | Str32 => string(decode::read_str_len(input).map_err(truncated)?, input),
        Bin8 | Bin16 | Bin32 => string(decode::read_bin_len(input).map_err(truncated)?, input),
        FixArray(_) | Array16 | Array32 => {
            let table = context.lua.create_table()?;
            for index in 1..=decode::read_array_len(input).map_err(truncated)? {
                table.raw_set(index, unpack(context, input, depth + 1)?)?;
            }
            Ok(Value::Table(table))
        }
        FixMap(_) | Map16 | Map32 => {
            let table = context.lua.create_table()?;
            for _ in 0..decode::read_map_len(input).map_err(truncated)? {
                table.raw_set(unpack(context, input, depth + 1)?, unpack(context, input, depth + 1)?)?;
            }
            Ok(Value::Table(table))
        }
        _ => Err(Error::runtime("Bad data format in input.")),
    }
}

fn truncated<E>(_: E) -> Error {
    Error::runtime("Missing bytes in input.")
}
