//! `cjson`. Lua's strings are bytes, which `serde_json` accepts only where it expects a string, so it reads only those.

use std::rc::Rc;

use bytes::Bytes;
use mlua::{Error, LuaString, Result, Table, Value};

use super::json_options::{self, DIGITS_MAX, InvalidNumbers, Options};
use super::{Context, DEPTH_MAX, Library, PIECE_BYTES};
use crate::meter::VALUE_WORK;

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
    json_options::register(library)
}

fn is_too_deep(depth: usize, max: usize) -> bool {
    depth > max.min(DEPTH_MAX)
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
        if !number.is_finite() {
            return match self.options.invalid_numbers {
                InvalidNumbers::Error => Err(Error::runtime("Cannot serialise number: must not be NaN or Inf")),
                InvalidNumbers::Word => self.put(number.to_string().to_lowercase().as_bytes()),
                InvalidNumbers::Null => self.put(b"null"),
            };
        }
        let digits = self.options.digits;
        if digits < DIGITS_MAX {
            let rounded = format!("{number:.*e}", digits - 1);
            // C's `%g` uses an exponent if the digits end before the decimal point.
            if let Some((mantissa, exponent)) = rounded.split_once('e')
                && exponent.parse().is_ok_and(|exponent: usize| exponent >= digits)
            {
                let mantissa = mantissa.trim_end_matches('0').trim_end_matches('.');
                return self.put(format!("{mantissa}e+{exponent:0>2}").as_bytes());
            }
            number = rounded.parse().unwrap_or(number);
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
            (count, Some(len)) if !self.options.is_sparse(len, count) => {
                for index in 1..=len {
                    self.put(if index == 1 { b"[" } else { b"," })?;
                    self.value(&table.raw_get(index)?, depth)?;
                }
                self.put(b"]")
            }
            (_, Some(_)) if !self.options.converts_sparse_arrays => {
                Err(Error::runtime("Cannot serialise table: excessively sparse array"))
            }
            _ => self.object(table, depth),
        }
    }

    fn object(&mut self, table: &Table, depth: usize) -> Result<()> {
        self.put(b"{")?;
        let mut separator: &[u8] = b"";
        table.for_each(|key: Value, value: Value| {
            self.put(std::mem::replace(&mut separator, b","))?;
            self.key(&key)?;
            self.put(b":")?;
            self.value(&value, depth)
        })?;
        self.put(b"}")
    }

    fn key(&mut self, key: &Value) -> Result<()> {
        match key {
            Value::String(text) => self.string(&text.as_bytes()),
            Value::Integer(_) | Value::Number(_) => {
                self.put(b"\"")?;
                self.value(key, 0)?;
                self.put(b"\"")
            }
            _ => {
                let kind = key.type_name();
                Err(Error::runtime(format!("Cannot serialise {kind}: table key must be a number or string")))
            }
        }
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
        self.context.meter.count(len)?;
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
