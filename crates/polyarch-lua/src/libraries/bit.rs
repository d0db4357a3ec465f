//! `bit`: operations on 32-bit integers.

use std::ffi::c_int;

use mlua::Result;

use super::Library;
use crate::meter::Meter;
use crate::stack::{Argument, Native, Stack};

const NATIVES: [(&str, Native<Meter>); 11] = [
    ("tobit", |stack, _| unary(stack, |number| number)),
    ("bnot", |stack, _| unary(stack, |number| !number)),
    ("bswap", |stack, _| unary(stack, i32::swap_bytes)),
    ("lshift", |stack, _| shift(stack, i32::wrapping_shl)),
    ("rshift", |stack, _| shift(stack, |number, by| (number as u32).wrapping_shr(by) as i32)),
    ("arshift", |stack, _| shift(stack, i32::wrapping_shr)),
    ("rol", |stack, _| shift(stack, i32::rotate_left)),
    ("ror", |stack, _| shift(stack, i32::rotate_right)),
    ("band", |stack, meter| fold(stack, meter, |left, right| left & right)),
    ("bor", |stack, meter| fold(stack, meter, |left, right| left | right)),
    ("bxor", |stack, meter| fold(stack, meter, |left, right| left ^ right)),
];

#[expect(unsafe_code, reason = "the functions work on Lua's stack")]
pub(super) fn register(library: &Library<'_>) -> Result<()> {
    for (name, native) in NATIVES {
        // SAFETY: each function has only numbers, and pushes one.
        unsafe { library.add_native(name, native)? };
    }
    library.add("tohex", |_, (number, digits): (f64, Option<f64>)| {
        let digits = digits.map_or(8, bits);
        let text = format!("{:08x}", bits(number)).split_off(8 - digits.unsigned_abs().min(8) as usize);
        Ok(if digits < 0 { text.to_uppercase() } else { text })
    })
}

fn unary(stack: Stack<'_>, apply: fn(i32) -> i32) -> Result<c_int> {
    stack.push_number(apply(bits(stack.number(1))).into());
    Ok(1)
}

fn shift(stack: Stack<'_>, apply: fn(i32, u32) -> i32) -> Result<c_int> {
    stack.push_number(apply(bits(stack.number(1)), bits(stack.number(2)) as u32).into());
    Ok(1)
}

fn fold(stack: Stack<'_>, meter: &Meter, apply: fn(i32, i32) -> i32) -> Result<c_int> {
    let mut result = bits(stack.number(1));
    for position in 2..=stack.height() {
        // Each of thousands of arguments can be a long string.
        if let Argument::String(text) = stack.argument(position) {
            meter.count(text.len())?;
        }
        result = apply(result, bits(stack.number(position)));
    }
    stack.push_number(result.into());
    Ok(1)
}

fn bits(number: f64) -> i32 {
    number.round_ties_even() as i64 as i32
}
