//! The options of `cjson`. Each function sets the options that it is given, and returns their current values.

use mlua::{Error, FromLuaMulti, IntoLuaMulti, Lua, Result, Value};

use super::Library;

/// The precision of Lua's own conversion of numbers.
pub(super) const DIGITS_MAX: usize = 14;

#[derive(Clone, Copy)]
pub(super) struct Options {
    pub(super) encode_depth_max: usize,
    pub(super) decode_depth_max: usize,
    pub(super) digits: usize,
    pub(super) invalid_numbers: InvalidNumbers,
    /// Whether a sparse array becomes an object instead of an error.
    pub(super) converts_sparse_arrays: bool,
    /// The greatest length of a dense array for each of its elements. With 0, no array is sparse.
    sparse_ratio: usize,
    /// The length up to which no array is sparse.
    safe_len: usize,
    /// It has no effect, because it only tunes the use of memory.
    keeps_buffer: bool,
}

/// The encoding of infinities and NaN.
#[derive(Clone, Copy)]
pub(super) enum InvalidNumbers {
    Error,
    Word,
    Null,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            encode_depth_max: 1_000,
            decode_depth_max: 1_000,
            digits: DIGITS_MAX,
            invalid_numbers: InvalidNumbers::Error,
            converts_sparse_arrays: false,
            sparse_ratio: 2,
            safe_len: 10,
            keeps_buffer: true,
        }
    }
}

impl Options {
    /// Whether an array of this length with `count` elements is sparse.
    pub(super) fn is_sparse(&self, len: usize, count: usize) -> bool {
        self.sparse_ratio > 0 && len > self.safe_len && len > count.saturating_mul(self.sparse_ratio)
    }
}

pub(super) fn register(library: &Library<'_>) -> Result<()> {
    add(library, "encode_max_depth", |_, options, depth| set_integer(&mut options.encode_depth_max, depth, 1))?;
    add(library, "decode_max_depth", |_, options, depth| set_integer(&mut options.decode_depth_max, depth, 1))?;
    add(library, "encode_number_precision", |_, options, digits| set_integer(&mut options.digits, digits, 1))?;
    add(library, "encode_keep_buffer", |_, options, keeps: Value| set_switch(&mut options.keeps_buffer, &keeps))?;
    add(library, "encode_invalid_numbers", |lua, options, given: Value| set_invalid_numbers(lua, options, &given))?;
    add(library, "encode_sparse_array", |_, options, (converts, ratio, safe_len): (Value, _, _)| {
        Ok((
            set_switch(&mut options.converts_sparse_arrays, &converts)?,
            set_integer(&mut options.sparse_ratio, ratio, 0)?,
            set_integer(&mut options.safe_len, safe_len, 0)?,
        ))
    })
}

fn add<A: FromLuaMulti + 'static, R: IntoLuaMulti + 'static>(
    library: &Library<'_>,
    name: &'static str,
    set: fn(&Lua, &mut Options, A) -> Result<R>,
) -> Result<()> {
    library.add(name, move |context, arguments: A| {
        let mut options = context.settings.json.get();
        let current = set(context.lua, &mut options, arguments).map_err(|error| match error {
            Error::RuntimeError(cause) => Error::runtime(format!("bad argument to '{name}' ({cause})")),
            other => other,
        })?;
        context.settings.json.set(options);
        Ok(current)
    })
}

fn set_integer(option: &mut usize, given: Option<f64>, min: i32) -> Result<usize> {
    if let Some(number) = given {
        if !(f64::from(min)..=f64::from(i32::MAX)).contains(&number) {
            return Err(Error::runtime(format!("expected integer between {min} and {}", i32::MAX)));
        }
        *option = number as usize;
    }
    Ok(*option)
}

fn set_switch(option: &mut bool, given: &Value) -> Result<bool> {
    *option = switch(given)?.unwrap_or(*option);
    Ok(*option)
}

fn set_invalid_numbers(lua: &Lua, options: &mut Options, given: &Value) -> Result<Value> {
    if is_word(given, "null") {
        options.invalid_numbers = InvalidNumbers::Null;
    } else if let Some(is_on) = switch(given)? {
        options.invalid_numbers = if is_on { InvalidNumbers::Word } else { InvalidNumbers::Error };
    }
    match options.invalid_numbers {
        InvalidNumbers::Error => Ok(Value::Boolean(false)),
        InvalidNumbers::Word => Ok(Value::Boolean(true)),
        InvalidNumbers::Null => lua.create_string("null").map(Value::String),
    }
}

fn switch(given: &Value) -> Result<Option<bool>> {
    match given {
        Value::Nil => Ok(None),
        Value::Boolean(is_on) => Ok(Some(*is_on)),
        _ if is_word(given, "on") => Ok(Some(true)),
        _ if is_word(given, "off") => Ok(Some(false)),
        _ => Err(Error::runtime("invalid option; expected true, false, 'on' or 'off'")),
    }
}

fn is_word(value: &Value, word: &str) -> bool {
    value.as_string().is_some_and(|text| *text.as_bytes() == *word.as_bytes())
}
