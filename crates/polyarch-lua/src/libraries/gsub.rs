//! `string.gsub` of scripts. Merge rules use the one in `standard.lua`.

use std::ffi::c_int;

use mlua::{Error, Result, ffi};
use polyarch_redis::Stop;

use super::Library;
use super::patterns::{Capture, Captures, Pattern, unfinished_capture};
use crate::meter::{Meter, VALUE_WORK};
use crate::stack::{Argument, Buffer, Stack};

// The positions of the arguments.
const TEXT: c_int = 1;
const PATTERN: c_int = 2;
const REPLACEMENT: c_int = 3;
const COUNT_MAX: c_int = 4;
const TOP: c_int = -1;

#[expect(unsafe_code, reason = "the function works on Lua's stack")]
pub(super) fn register(library: &Library<'_>) -> Result<()> {
    // SAFETY: it keeps its arguments and its buffer on the stack, and reserves room for the captures. Only
    // `Pattern::find` has values with destructors, and it raises no error.
    unsafe { library.add_native("gsub", gsub) }
}

#[derive(Clone, Copy)]
enum Replacement<'a> {
    /// A text with `%0` to `%9`.
    Template(&'a [u8]),
    Table,
    Function,
}

fn gsub(stack: Stack<'_>, meter: &Meter) -> Result<c_int> {
    let text = stack.string(TEXT);
    let pattern = Pattern::new(stack.string(PATTERN), false);
    let replacement = replacement(stack)?;
    let count_max = match stack.argument(COUNT_MAX) {
        Argument::Absent => usize::MAX,
        _ => stack.number(COUNT_MAX) as usize,
    };
    let count_max = if pattern.is_anchored { count_max.min(1) } else { count_max };
    stack.set_height(COUNT_MAX);
    let mut writer = Writer { stack, meter, output: Buffer::push(stack), whole: b"", captures: Captures::default() };
    let mut count = 0;
    let mut copied = 0;
    let mut start = 0;
    while count < count_max && start <= text.len() {
        let Some(found) = pattern.find(meter, text, start, &mut writer.captures)? else { break };
        writer.put(&text[copied..found.start])?;
        writer.whole = &text[found.start..found.end];
        writer.put_replacement(replacement)?;
        count += 1;
        copied = found.end;
        start = found.end + usize::from(found.is_empty());
    }
    if count == 0 {
        stack.push_copy(TEXT);
    } else {
        writer.put(&text[copied..])?;
        stack.push_string(writer.output.as_bytes());
    }
    stack.push_number(count as f64);
    Ok(2)
}

fn replacement(stack: Stack<'_>) -> Result<Replacement<'_>> {
    match stack.type_of(REPLACEMENT) {
        ffi::LUA_TSTRING | ffi::LUA_TNUMBER => Ok(Replacement::Template(stack.string(REPLACEMENT))),
        ffi::LUA_TTABLE => Ok(Replacement::Table),
        ffi::LUA_TFUNCTION => Ok(Replacement::Function),
        _ => Err(Error::runtime("bad argument #3 to 'gsub' (string/function/table expected)")),
    }
}

/// Builds the result. All methods can raise an error of Lua, so they own nothing.
struct Writer<'a> {
    stack: Stack<'a>,
    meter: &'a Meter,
    output: Buffer<'a>,
    /// The text of the current match.
    whole: &'a [u8],
    captures: Captures<'a>,
}

impl<'a> Writer<'a> {
    fn put(&mut self, bytes: &[u8]) -> Result<()> {
        self.meter.count(1 + bytes.len())?;
        self.output.extend(bytes);
        Ok(())
    }

    fn put_replacement(&mut self, replacement: Replacement<'_>) -> Result<()> {
        match replacement {
            Replacement::Template(template) => return self.put_template(template),
            Replacement::Table => {
                self.push_capture(0)?;
                self.stack.look_up(REPLACEMENT);
            }
            Replacement::Function => {
                let count = self.captures.as_slice().len().max(1);
                if !self.stack.reserve(count as c_int + 1) {
                    return Err(self.meter.stop(Stop::Memory));
                }
                self.stack.push_copy(REPLACEMENT);
                for index in 0..count {
                    self.push_capture(index)?;
                }
                self.stack.call(count as c_int);
            }
        }
        self.put_top()
    }

    fn put_template(&mut self, mut template: &[u8]) -> Result<()> {
        while let Some(at) = template.iter().position(|byte| *byte == b'%') {
            self.put(&template[..at])?;
            // After a final `%`, Lua reads the zero that ends a C string.
            match template.get(at + 1).copied().unwrap_or(0) {
                b'0' => self.put(self.whole)?,
                digit @ b'1'..=b'9' => self.put_capture(usize::from(digit - b'1'))?,
                other => self.put(&[other])?,
            }
            template = template.get(at + 2..).unwrap_or_default();
        }
        self.put(template)
    }

    fn put_capture(&mut self, index: usize) -> Result<()> {
        if let Capture::Text(text) = self.capture(index)? {
            return self.put(text);
        }
        self.push_capture(index)?;
        self.put_top()
    }

    /// Pops a replacement. `false` and `nil` keep the match.
    fn put_top(&mut self) -> Result<()> {
        if !self.stack.is_true(TOP) {
            self.put(self.whole)?;
        } else if matches!(self.stack.type_of(TOP), ffi::LUA_TSTRING | ffi::LUA_TNUMBER) {
            self.put(self.stack.string(TOP))?;
        } else {
            return Err(Error::runtime(format!("invalid replacement value (a {})", self.stack.type_name(TOP))));
        }
        self.stack.pop();
        Ok(())
    }

    fn push_capture(&self, index: usize) -> Result<()> {
        self.meter.count(VALUE_WORK)?;
        let capture = self.capture(index)?;
        match capture {
            Capture::Open(_) => return Err(unfinished_capture()),
            Capture::Position(at) => self.stack.push_number((at + 1) as f64),
            Capture::Text(text) => {
                self.meter.count(text.len())?;
                self.stack.push_string(text);
            }
        }
        Ok(())
    }

    /// Without captures in the pattern, the first is the whole match.
    fn capture(&self, index: usize) -> Result<Capture<'a>> {
        match self.captures.as_slice().get(index) {
            Some(capture) => Ok(*capture),
            None if index == 0 => Ok(Capture::Text(self.whole)),
            None => Err(Error::runtime("invalid capture index")),
        }
    }
}
