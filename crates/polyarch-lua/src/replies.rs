//! Conversions between Redis replies and Lua values. They never call a metamethod.

use bytes::Bytes;
use mlua::{Lua, LuaString, Result, Table, Value as LuaValue};
use polyarch_redis::{ErrorReply, Stop, Value};

use crate::meter::{Meter, VALUE_WORK};
use crate::stack::Stack;

/// Below the depth that [`Value::decode`] accepts.
const DEPTH_MAX: usize = 30;
/// A status or an error is cut to this length.
const LINE_BYTES_MAX: usize = 64 << 10;
/// What a value counts in addition to its length: its place in an array that grows by doubling.
const ITEM_BYTES: usize = 2 * size_of::<Value>();

/// Pushes the reply to a command. All methods can raise an error of Lua, so they own nothing.
#[derive(Clone, Copy)]
pub(crate) struct ToScript<'a> {
    pub(crate) stack: Stack<'a>,
    pub(crate) meter: &'a Meter,
    pub(crate) is_resp3: bool,
}

impl ToScript<'_> {
    pub(crate) fn push(self, value: &Value) -> Result<()> {
        let stack = self.stack;
        match value {
            Value::Status(word) => self.tagged("ok", || self.string(word.as_bytes()))?,
            Value::Error(error) => self.tagged("err", || self.string(error.text().as_bytes()))?,
            Value::Integer(number) => stack.push_number(*number as f64),
            Value::Bulk(bytes) => self.string(bytes)?,
            Value::Text(text) => stack.push_string(text.as_bytes()),
            Value::Double(number) if self.is_resp3 => self.tagged("double", || {
                stack.push_number(number.get());
                Ok(())
            })?,
            Value::Double(number) => stack.push_formatted(number),
            Value::Map(items) | Value::Entries(items) if self.is_resp3 => {
                self.tagged("map", || self.keyed(items, 2))?;
            }
            Value::Set(items) if self.is_resp3 => self.tagged("set", || self.keyed(items, 1))?,
            Value::Pairs(items) if self.is_resp3 => self.sequence(items.chunks(2), |pair| self.array(pair))?,
            Value::Entries(items) => self.sequence(items.chunks(2), |pair| self.array(pair))?,
            Value::Array(items) | Value::Set(items) | Value::Map(items) | Value::Pairs(items) => self.array(items)?,
            _ if self.is_resp3 => stack.push_nil(),
            _ => stack.push_boolean(false),
        }
        Ok(())
    }

    pub(crate) fn strings(self, items: &[Bytes]) -> Result<()> {
        self.sequence(items.iter(), |item| self.string(item))
    }

    fn string(self, bytes: &[u8]) -> Result<()> {
        self.meter.check_if_long(bytes.len())?;
        self.stack.push_string(bytes);
        Ok(())
    }

    fn array(self, items: &[Value]) -> Result<()> {
        self.sequence(items.iter(), |item| self.push(item))
    }

    fn sequence<T: Copy>(self, items: impl ExactSizeIterator<Item = T>, push: impl Fn(T) -> Result<()>) -> Result<()> {
        self.table(items.len())?;
        for (index, item) in (1..).zip(items) {
            self.meter.count(VALUE_WORK)?;
            push(item)?;
            self.stack.set_item(index);
        }
        Ok(())
    }

    fn keyed(self, items: &[Value], width: usize) -> Result<()> {
        self.table(0)?;
        for entry in items.chunks(width) {
            self.meter.count(VALUE_WORK)?;
            self.push(&entry[0])?;
            match entry.get(1) {
                Some(value) => self.push(value)?,
                None => self.stack.push_boolean(true),
            }
            self.stack.set_entry();
        }
        Ok(())
    }

    fn tagged(self, tag: &str, push: impl Fn() -> Result<()>) -> Result<()> {
        self.table(0)?;
        self.stack.push_string(tag.as_bytes());
        push()?;
        self.stack.set_entry();
        Ok(())
    }

    /// Pushes a table, with room on the stack for a key and a value.
    fn table(self, items: usize) -> Result<()> {
        if !self.stack.reserve(3) {
            return Err(self.meter.stop(Stop::Memory));
        }
        self.stack.push_table(items);
        Ok(())
    }
}

/// The keys that make a table something other than an array, in the order of their precedence.
pub(crate) struct Tags(Vec<(&'static str, LuaString)>);

impl Tags {
    pub(crate) fn new(lua: &Lua) -> Result<Self> {
        let names = ["err", "ok", "double", "big_number", "verbatim_string", "map", "set"];
        let tags: Result<_> = names.into_iter().map(|name| lua.create_string(name).map(|key| (name, key))).collect();
        tags.map(Self)
    }
}

/// Converts the result of a script. A small table can refer to one value many times, so the size is counted.
pub(crate) struct FromScript<'a> {
    meter: &'a Meter,
    tags: &'a Tags,
    bytes: usize,
}

impl<'a> FromScript<'a> {
    pub(crate) fn new(meter: &'a Meter, tags: &'a Tags) -> Self {
        Self { meter, tags, bytes: 0 }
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
        let tags = self.tags;
        for &(tag, ref key) in &tags.0 {
            return Ok(match (tag, table.raw_get(key)?) {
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
                    // An emptied table keeps its capacity, which the loop has passed over.
                    self.meter.check()?;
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
        self.meter.count(bytes.max(VALUE_WORK))?;
        self.meter.check_message(self.bytes)
    }
}

/// A script's text as one line of a reply.
pub(crate) fn line(text: &LuaString) -> String {
    let bytes = text.as_bytes();
    String::from_utf8_lossy(&bytes[..bytes.len().min(LINE_BYTES_MAX)]).replace(char::is_control, " ")
}
