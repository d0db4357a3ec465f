//! Conversions between Redis replies and Lua values. They never call a metamethod.

use bytes::Bytes;
use mlua::{IntoLua, Lua, LuaString, Result, Table, Value as LuaValue};
use polyarch_redis::{ErrorReply, Value};

use crate::meter::{Meter, VALUE_WORK};

/// Below the depth that [`Value::decode`] accepts.
const DEPTH_MAX: usize = 30;
/// A status or an error is cut to this length.
const LINE_BYTES_MAX: usize = 64 << 10;
/// What a value counts in addition to its length: its place in an array that grows by doubling.
const ITEM_BYTES: usize = 2 * size_of::<Value>();

/// Converts the reply to a command.
#[derive(Clone, Copy)]
pub(crate) struct ToScript<'a> {
    pub(crate) lua: &'a Lua,
    pub(crate) meter: &'a Meter,
    pub(crate) is_resp3: bool,
}

impl ToScript<'_> {
    pub(crate) fn convert(self, value: &Value) -> Result<LuaValue> {
        match value {
            Value::Status(word) => self.tagged("ok", &**word),
            Value::Error(error) => self.tagged("err", error.text()),
            Value::Integer(number) => Ok(LuaValue::Number(*number as f64)),
            Value::Bulk(bytes) => self.string(bytes),
            Value::Text(text) => self.string(text.as_bytes()),
            Value::Double(number) if self.is_resp3 => self.tagged("double", number.get()),
            Value::Double(number) => self.string(number.to_string().as_bytes()),
            Value::Map(items) | Value::Entries(items) if self.is_resp3 => self.keyed("map", items, 2),
            Value::Set(items) if self.is_resp3 => self.keyed("set", items, 1),
            Value::Pairs(items) if self.is_resp3 => self.sequence(items.chunks(2).map(|pair| self.array(pair))),
            Value::Entries(items) => self.sequence(items.chunks(2).map(|pair| self.array(pair))),
            Value::Array(items) | Value::Set(items) | Value::Map(items) | Value::Pairs(items) => self.array(items),
            _ if self.is_resp3 => Ok(LuaValue::Nil),
            _ => Ok(LuaValue::Boolean(false)),
        }
    }

    pub(crate) fn strings(self, items: &[Bytes]) -> Result<LuaValue> {
        self.sequence(items.iter().map(|item| self.string(item)))
    }

    fn string(self, bytes: &[u8]) -> Result<LuaValue> {
        self.lua.create_string(bytes).map(LuaValue::String)
    }

    fn array(self, items: &[Value]) -> Result<LuaValue> {
        self.sequence(items.iter().map(|item| self.convert(item)))
    }

    fn sequence(self, items: impl ExactSizeIterator<Item = Result<LuaValue>>) -> Result<LuaValue> {
        let table = self.lua.create_table_with_capacity(items.len(), 0)?;
        for (index, item) in items.enumerate() {
            self.meter.count(VALUE_WORK)?;
            table.raw_set(index + 1, item?)?;
        }
        Ok(LuaValue::Table(table))
    }

    fn keyed(self, tag: &str, items: &[Value], width: usize) -> Result<LuaValue> {
        let table = self.lua.create_table()?;
        for entry in items.chunks(width) {
            self.meter.count(VALUE_WORK)?;
            let value = entry.get(1).map_or(Ok(LuaValue::Boolean(true)), |value| self.convert(value))?;
            table.raw_set(self.convert(&entry[0])?, value)?;
        }
        self.tagged(tag, table)
    }

    fn tagged(self, tag: &str, value: impl IntoLua) -> Result<LuaValue> {
        self.lua.create_table_from([(tag, value)]).map(LuaValue::Table)
    }
}

/// Converts the result of a script. A small table can refer to one value many times, so the size is counted.
pub(crate) struct FromScript<'a> {
    meter: &'a Meter,
    bytes: usize,
}

impl<'a> FromScript<'a> {
    pub(crate) fn new(meter: &'a Meter) -> Self {
        Self { meter, bytes: 0 }
    }

    pub(crate) fn convert(&mut self, value: &LuaValue, depth: usize) -> Result<Value> {
        self.count(ITEM_BYTES)?;
        Ok(match value {
            LuaValue::Boolean(true) => Value::Integer(1),
            LuaValue::Integer(number) => Value::Integer(*number),
            LuaValue::Number(number) => Value::Integer(*number as i64),
            LuaValue::String(text) => Value::Bulk(Bytes::copy_from_slice(&self.counted(text)?.as_bytes())),
            LuaValue::Table(_) if depth == DEPTH_MAX => Value::Error(ErrorReply::fixed("ERR reached lua stack limit")),
            LuaValue::Table(table) => self.table(table, depth + 1)?,
            _ => Value::Null,
        })
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<Value> {
        let mut items = Vec::new();
        for tag in ["err", "ok", "double", "big_number", "verbatim_string", "map", "set"] {
            return Ok(match (tag, table.raw_get(tag)?) {
                ("err", LuaValue::String(text)) => Value::Error(ErrorReply::verbatim(line(self.counted(&text)?))),
                ("ok", LuaValue::String(text)) => Value::Status(line(self.counted(&text)?).into()),
                ("double", LuaValue::Integer(number)) => Value::Double((number as f64).into()),
                ("double", LuaValue::Number(number)) => Value::Double(number.into()),
                ("big_number", LuaValue::String(text)) => Value::bulk(line(self.counted(&text)?)),
                ("verbatim_string", LuaValue::Table(parts)) if let Ok(text) = parts.raw_get::<LuaString>("string") => {
                    Value::Text(self.counted(&text)?.to_string_lossy())
                }
                ("map" | "set", LuaValue::Table(entries)) => {
                    entries.for_each(|key: LuaValue, value: LuaValue| {
                        items.push(self.convert(&key, depth)?);
                        if tag == "map" {
                            items.push(self.convert(&value, depth)?);
                        }
                        Ok(())
                    })?;
                    if tag == "map" { Value::Map(items) } else { Value::Set(items) }
                }
                _ => continue,
            });
        }
        while let Some(item) = table.raw_get::<Option<LuaValue>>(items.len() + 1)? {
            items.push(self.convert(&item, depth)?);
        }
        Ok(Value::Array(items))
    }

    fn counted<'t>(&mut self, text: &'t LuaString) -> Result<&'t LuaString> {
        self.count(text.as_bytes().len()).map(|()| text)
    }

    fn count(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        self.meter.count(VALUE_WORK)?;
        self.meter.check_message(self.bytes)
    }
}

/// A script's text as one line of a reply.
pub(crate) fn line(text: &LuaString) -> String {
    let bytes = text.as_bytes();
    String::from_utf8_lossy(&bytes[..bytes.len().min(LINE_BYTES_MAX)]).replace(char::is_control, " ")
}
