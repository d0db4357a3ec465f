//! `struct`: binary records that a format string describes.

use mlua::{Error, LuaString, Result, Table, Value};

use super::{Context, Library};
use crate::meter::{STRING_BYTES_MAX, VALUE_WORK};

pub(super) fn register(library: &Library<'_>) -> Result<()> {
    library.add("pack", |context, arguments: Table| pack(context, &arguments))?;
    library.add("unpack", |context, (format, bytes, start): (LuaString, LuaString, Option<usize>)| {
        let at = start.unwrap_or(1).checked_sub(1).ok_or_else(|| Error::runtime("offset must be 1 or greater"))?;
        unpack(context, &format.as_bytes(), &bytes.as_bytes(), at)
    })?;
    library.add("size", |context, format: LuaString| {
        let text = format.as_bytes();
        let mut format = Format::new(context, &text);
        let mut len = 0;
        while let Some(field) = format.field_at(len)? {
            if field.size == 0 {
                return Err(Error::runtime("the options 'c0' and 's' have no fixed size"));
            }
            len = field.start + field.size;
        }
        Ok(len)
    })
}

struct Field {
    option: u8,
    start: usize,
    /// 0 if the value determines it.
    size: usize,
}

struct Format<'a> {
    context: Context<'a>,
    rest: &'a [u8],
    is_big_endian: bool,
    alignment_max: usize,
}

impl<'a> Format<'a> {
    fn new(context: Context<'a>, text: &'a [u8]) -> Self {
        Self { context, rest: text, is_big_endian: false, alignment_max: 1 }
    }

    /// The next field, if the previous one ends at `offset`.
    fn field_at(&mut self, offset: usize) -> Result<Option<Field>> {
        while let Some(&option) = self.rest.split_off_first() {
            self.context.meter.count(VALUE_WORK)?;
            match option {
                b' ' => {}
                b'<' | b'=' | b'>' => self.is_big_endian = option == b'>',
                b'!' => self.alignment_max = self.number(8, usize::is_power_of_two)?,
                _ => {
                    let size = self.size(option)?;
                    let alignment = if option == b'c' { 1 } else { size.clamp(1, self.alignment_max) };
                    // As in Redis, this is no multiple of an alignment such as 3.
                    let mask = alignment - 1;
                    let padding = (alignment - (offset & mask)) & mask;
                    return Ok(Some(Field { option, start: offset + padding, size }));
                }
            }
        }
        Ok(None)
    }

    fn size(&mut self, option: u8) -> Result<usize> {
        match option {
            b's' => Ok(0),
            b'b' | b'B' | b'x' => Ok(1),
            b'h' | b'H' => Ok(2),
            b'f' => Ok(4),
            b'l' | b'L' | b'T' | b'd' => Ok(8),
            b'i' | b'I' => self.number(4, |size| (1..=16).contains(&size)),
            b'c' => self.number(1, |size| size <= STRING_BYTES_MAX),
            _ => Err(Error::runtime(format!("invalid format option '{}'", option.escape_ascii()))),
        }
    }

    fn number(&mut self, default: usize, is_valid: fn(usize) -> bool) -> Result<usize> {
        let (digits, rest) = self.rest.split_at(self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
        self.rest = rest;
        let number = if digits.is_empty() { Some(default) } else { String::from_utf8_lossy(digits).parse().ok() };
        number.filter(|number| is_valid(*number)).ok_or_else(|| Error::runtime("invalid size in the format"))
    }

    fn encode(&self, field: &Field, number: f64, output: &mut Vec<u8>) {
        let bits: i128 = match field.option {
            b'f' => (number as f32).to_bits().into(),
            b'd' => number.to_bits().into(),
            _ => number as i128,
        };
        output.extend_from_slice(&bits.to_le_bytes()[..field.size]);
        if self.is_big_endian {
            output[field.start..].reverse();
        }
    }

    fn decode(&self, field: &Field, bytes: &[u8]) -> f64 {
        let append = |bits: u128, byte: &u8| (bits << 8) | u128::from(*byte);
        let bits = if self.is_big_endian { bytes.iter().fold(0, append) } else { bytes.iter().rfold(0, append) };
        let unused = 128 - 8 * field.size;
        match field.option {
            b'f' => f32::from_bits(bits as u32).into(),
            b'd' => f64::from_bits(bits as u64),
            b'a'..=b'z' => ((bits << unused) as i128 >> unused) as f64,
            _ => bits as f64,
        }
    }
}

fn pack(context: Context<'_>, arguments: &Table) -> Result<Value> {
    let text = arguments.raw_get::<LuaString>(1)?.as_bytes();
    let mut format = Format::new(context, &text);
    let mut output = Vec::new();
    let mut index = 1;
    while let Some(field) = format.field_at(output.len())? {
        context.meter.check()?;
        context.meter.check_length(field.start)?;
        output.resize(field.start, 0);
        index += usize::from(field.option != b'x');
        match field.option {
            b'x' => output.push(0),
            b'c' | b's' => {
                let text = arguments.raw_get::<LuaString>(index)?.as_bytes();
                let len = if field.size == 0 { text.len() } else { field.size };
                output.extend_from_slice(text.get(..len).ok_or_else(|| Error::runtime("string too short"))?);
                output.extend((field.option == b's').then_some(0));
            }
            _ => format.encode(&field, arguments.raw_get(index)?, &mut output),
        }
    }
    context.string(&output)
}

/// The values and the position after them, with their count.
fn unpack(context: Context<'_>, format: &[u8], bytes: &[u8], mut at: usize) -> Result<(Table, usize)> {
    let too_short = || Error::runtime("data string too short");
    if at > bytes.len() {
        return Err(too_short());
    }
    let mut format = Format::new(context, format);
    let results = context.lua.create_table()?;
    while let Some(field) = format.field_at(at)? {
        let rest = bytes.get(field.start..).ok_or_else(too_short)?;
        let len = match (field.option, field.size) {
            (b's', _) => rest.iter().position(|byte| *byte == 0).ok_or_else(too_short)?,
            (_, 0) => results.raw_pop().map_err(|_| Error::runtime("format 'c0' needs a previous size"))?,
            (_, size) => size,
        };
        let taken = rest.get(..len).ok_or_else(too_short)?;
        match field.option {
            b'x' => {}
            b'c' | b's' => results.raw_push(context.string(taken)?)?,
            _ => results.raw_push(format.decode(&field, taken))?,
        }
        at = field.start + len + usize::from(field.option == b's');
    }
    results.raw_push(at + 1)?;
    let count = results.raw_len();
    Ok((results, count))
}
