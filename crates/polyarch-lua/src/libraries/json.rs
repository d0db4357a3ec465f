//! `cjson`. Lua's strings are bytes, which `serde_json` accepts only where it expects a string, so it reads only those.

use std::rc::Rc;

use bytes::Bytes;
use mlua::{Error, LuaString, Result, Table, Value};

use super::{Context, DEPTH_MAX, Library};
use crate::meter::VALUE_WORK;

/// The bytes of a string that are encoded between two checks of the limits.
const PIECE_BYTES: usize = 1_024;

#[derive(Clone, Copy, Default)]
pub(super) struct Options {
    encode_depth_max: Option<usize>,
    decode_depth_max: Option<usize>,
    encodes_invalid_numbers: bool,
    /// Whether a sparse array becomes an object instead of an error.
    encodes_sparse_arrays: bool,
    digits: Option<usize>,
}

pub(super) fn register(library: &Library<'_>) -> Result<()> {
    library.table.raw_set("null", Value::NULL)?;
    library.add("encode", |context, value: Value| {
        let mut encoder = Encoder { context, options: context.settings.json.get(), output: Vec::with_capacity(256) };
        encoder.value(&value, 0)?;
        context.string(&encoder.output)
    })?;
    library.add("decode", |context, text: LuaString| {
        let mut decoder = Decoder { context, text: &text.as_bytes(), at: 0 };
        let value = decoder.value(0)?;
        if decoder.rest().is_empty() { Ok(value) } else { Err(decoder.expected("the end")) }
    })?;
    let meter = library.meter.clone();
    // The same functions, with options of their own.
    library.add("new", move |Context { lua, .. }, ()| {
        let instance = Library { table: lua.create_table()?, lua, meter: &meter, settings: &Rc::default() };
        register(&instance)?;
        Ok(instance.table)
    })?;
    let option = |name, set: fn(&mut Options, &Value)| {
        library.add(name, move |context, value: Value| {
            let mut options = context.settings.json.get();
            set(&mut options, &value);
            context.settings.json.set(options);
            Ok(value)
        })
    };
    option("encode_max_depth", |options, value| options.encode_depth_max = value.as_usize())?;
    option("decode_max_depth", |options, value| options.decode_depth_max = value.as_usize())?;
    option("encode_invalid_numbers", |options, value| options.encodes_invalid_numbers = is_on(value))?;
    option("encode_sparse_array", |options, value| options.encodes_sparse_arrays = is_on(value))?;
    option("encode_number_precision", |options, value| options.digits = value.as_usize())?;
    // It only tunes the use of memory.
    option("encode_keep_buffer", |_, _| {})
}

fn is_on(value: &Value) -> bool {
    value.as_boolean() == Some(true) || value.as_string().is_some_and(|text| *text.as_bytes() == *b"on")
}

fn is_too_deep(depth: usize, max: Option<usize>) -> bool {
    depth > DEPTH_MAX || max.is_some_and(|max| depth > max)
}

struct Encoder<'a> {
    context: Context<'a>,
    options: Options,
    output: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.context.meter.count(VALUE_WORK)?;
        match value {
            Value::Nil | Value::LightUserData(_) => self.put(b"null"),
            Value::Boolean(true) => self.put(b"true"),
            Value::Boolean(false) => self.put(b"false"),
            Value::Integer(number) => self.number(*number as f64),
            Value::Number(number) => self.number(*number),
            Value::String(text) => self.string(&text.as_bytes()),
            Value::Table(table) => self.table(table, depth + 1),
            other => Err(Error::runtime(format!("Cannot serialise {}: type not supported", other.type_name()))),
        }
    }

    fn number(&mut self, mut number: f64) -> Result<()> {
        if !number.is_finite() && !self.options.encodes_invalid_numbers {
            return Err(Error::runtime("Cannot serialise number: must not be NaN or Inf"));
        }
        if let Some(digits @ 1..14) = self.options.digits {
            number = format!("{number:.*e}", digits - 1).parse().unwrap_or(number);
        }
        // Lua prints 14 digits, and the sign of zero.
        let integer = number as i64;
        if number.abs() < 1e14 && (integer as f64).to_bits() == number.to_bits() {
            return self.put(integer.to_string().as_bytes());
        }
        self.put(&self.context.lua.convert::<LuaString>(number)?.as_bytes())
    }

    fn string(&mut self, text: &[u8]) -> Result<()> {
        self.put(b"\"")?;
        for piece in text.chunks(PIECE_BYTES) {
            for &byte in piece {
                match byte {
                    b'"' | b'\\' | b'/' => self.output.extend_from_slice(&[b'\\', byte]),
                    8..=10 | 12 | 13 => self.output.extend_from_slice(&[b'\\', b"btn_fr"[usize::from(byte - 8)]]),
                    0..32 | 127 => self.output.extend_from_slice(format!("\\u{byte:04x}").as_bytes()),
                    _ => self.output.push(byte),
                }
            }
            self.count(piece.len())?;
        }
        self.put(b"\"")
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        if is_too_deep(depth, self.options.encode_depth_max) {
            return Err(Error::runtime(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        match self.context.shape(table)? {
            (0, _) => self.put(b"{}"),
            (count, Some(len)) if len <= 10 || len <= 2 * count => {
                for index in 1..=len {
                    self.put(if index == 1 { b"[" } else { b"," })?;
                    self.value(&table.raw_get(index)?, depth)?;
                }
                self.put(b"]")
            }
            (_, Some(_)) if !self.options.encodes_sparse_arrays => {
                Err(Error::runtime("Cannot serialise table: excessively sparse array"))
            }
            _ => self.object(table, depth),
        }
    }

    fn object(&mut self, table: &Table, depth: usize) -> Result<()> {
        self.put(b"{")?;
        let mut separator: &[u8] = b"";
        table.for_each(|key: Value, value: Value| {
            let kind = key.type_name();
            let Some(key) = self.context.lua.coerce_string(key)? else {
                return Err(Error::runtime(format!("Cannot serialise {kind}: table key must be a number or string")));
            };
            self.put(std::mem::replace(&mut separator, b","))?;
            self.string(&key.as_bytes())?;
            self.put(b":")?;
            self.value(&value, depth)
        })?;
        self.put(b"}")
    }

    fn put(&mut self, bytes: &[u8]) -> Result<()> {
        self.output.extend_from_slice(bytes);
        self.count(bytes.len())
    }

    fn count(&self, bytes: usize) -> Result<()> {
        self.context.meter.count(bytes)?;
        self.context.meter.check_length(self.output.len())
    }
}

struct Decoder<'a> {
    context: Context<'a>,
    text: &'a [u8],
    at: usize,
}

impl<'a> Decoder<'a> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        self.context.meter.count(VALUE_WORK)?;
        let rest = self.rest();
        let len = match rest.first() {
            Some(b'"') => return self.string(),
            Some(b'[') => return self.table(b']', depth + 1),
            Some(b'{') => return self.table(b'}', depth + 1),
            _ => rest.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte)).count(),
        };
        let value = match str::from_utf8(&rest[..len]).unwrap_or_default() {
            "null" => Value::NULL,
            "true" => Value::Boolean(true),
            "false" => Value::Boolean(false),
            word => Value::Number(word.parse().map_err(|_| self.expected("value"))?),
        };
        self.at += len;
        Ok(value)
    }

    fn string(&mut self) -> Result<Value> {
        let rest = self.rest();
        let mut strings = serde_json::Deserializer::from_slice(rest).into_iter::<Bytes>();
        let Some(Some(Ok(text))) = rest.starts_with(b"\"").then(|| strings.next()) else {
            return Err(self.expected("string"));
        };
        self.at += strings.byte_offset();
        self.context.string(&text)
    }

    fn table(&mut self, end: u8, depth: usize) -> Result<Value> {
        self.at += 1;
        if is_too_deep(depth, self.context.settings.json.get().decode_depth_max) {
            let at = self.at;
            return Err(Error::runtime(format!("Found too many nested data structures ({depth}) at character {at}")));
        }
        let table = self.context.lua.create_table()?;
        let mut count = 0;
        while !self.take(end) {
            if count > 0 && !self.take(b',') {
                return Err(self.expected("comma or closing bracket"));
            }
            count += 1;
            let key = if end == b']' { Value::Integer(count) } else { self.string()? };
            if end == b'}' && !self.take(b':') {
                return Err(self.expected("colon"));
            }
            table.raw_set(key, self.value(depth)?)?;
        }
        Ok(Value::Table(table))
    }

    /// Skips white space.
    fn rest(&mut self) -> &'a [u8] {
        let rest = self.text[self.at..].trim_ascii_start();
        self.at = self.text.len() - rest.len();
        rest
    }

    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.rest().first() == Some(&byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn expected(&self, what: &str) -> Error {
        Error::runtime(format!("Expected {what} but found invalid token at character {}", self.at + 1))
    }
}
