//! `bit`: operations on 32-bit integers.

use mlua::{Result, Table};

use super::Library;

pub(super) fn register(library: &Library<'_>) -> Result<()> {
    let unary = |name, apply: fn(i32) -> i32| library.add(name, move |_, number| Ok(apply(bits(number))));
    unary("tobit", |number| number)?;
    unary("bnot", |number| !number)?;
    unary("bswap", i32::swap_bytes)?;

    let shift = |name, apply: fn(i32, u32) -> i32| {
        library.add(name, move |_, (number, by): (f64, f64)| Ok(apply(bits(number), bits(by) as u32)))
    };
    shift("lshift", i32::wrapping_shl)?;
    shift("rshift", |number, by| (number as u32).wrapping_shr(by) as i32)?;
    shift("arshift", i32::wrapping_shr)?;
    shift("rol", i32::rotate_left)?;
    shift("ror", i32::rotate_right)?;

    let fold = |name, apply: fn(i32, i32) -> i32| {
        library.add(name, move |context, (numbers, count): (Table, usize)| {
            // An argument can be a long string.
            let at = |index: usize| context.meter.check().and_then(|()| numbers.raw_get(index)).map(bits);
            (2..=count).try_fold(at(1)?, |result, index| Ok(apply(result, at(index)?)))
        })
    };
    fold("band", |left, right| left & right)?;
    fold("bor", |left, right| left | right)?;
    fold("bxor", |left, right| left ^ right)?;

    library.add("tohex", |_, (number, digits): (f64, Option<f64>)| {
        let digits = digits.map_or(8, bits);
        let text = format!("{:08x}", bits(number)).split_off(8 - digits.unsigned_abs().min(8) as usize);
        Ok(if digits < 0 { text.to_uppercase() } else { text })
    })
}

fn bits(number: f64) -> i32 {
    number.round_ties_even() as i64 as i32
}
