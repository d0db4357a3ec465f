//! The library functions that are written in Rust. `standard.lua` completes them.

mod bit;
mod errors;
mod gsub;
mod json;
mod json_options;
mod message_pack;
mod patterns;
mod structs;

use std::cell::Cell;
use std::rc::Rc;

use mlua::{Error, FromLuaMulti, IntoLuaMulti, Lua, LuaString, Result, Table, Value, ffi};
use sha1_smol::Sha1;

use crate::meter::{Meter, VALUE_WORK};
use crate::stack::{self, Native};
use crate::watchdog::check_often;

/// The deepest nesting of a decoded value or of JSON. Each level can take one of Lua's 200 nested native calls.
const DEPTH_MAX: usize = 128;
/// The bytes of a string that are encoded or hashed between two checks of the limits.
const PIECE_BYTES: usize = 1_024;

/// What a script can change in the libraries. Each run starts with the defaults.
#[derive(Default)]
pub(crate) struct Settings {
    random: Cell<u64>,
    json: Cell<json_options::Options>,
}

impl Settings {
    pub(crate) fn reset(&self, seed: u64) {
        self.random.set(seed);
        self.json.take();
    }
}

/// What a library function works with.
#[derive(Clone, Copy)]
struct Context<'a> {
    lua: &'a Lua,
    meter: &'a Meter,
    settings: &'a Settings,
}

impl Context<'_> {
    fn string(self, bytes: &[u8]) -> Result<Value> {
        self.meter.check_length(bytes.len())?;
        self.meter.check_if_long(bytes.len())?;
        self.lua.create_string(bytes).map(Value::String)
    }

    /// The number of a table's entries, and its greatest key if all keys are positive integers.
    fn shape(self, table: &Table) -> Result<(usize, Option<usize>)> {
        let mut count = 0;
        let mut greatest = Some(0);
        table.for_each(|key: Value, _: Value| {
            count += 1;
            greatest = greatest.zip(key.as_usize().filter(|key| *key > 0)).map(|(held, key)| key.max(held));
            self.meter.count(VALUE_WORK)
        })?;
        // An emptied table keeps its capacity, which the loop has passed over.
        self.meter.check()?;
        Ok((count, greatest))
    }
}

/// A table of functions under construction.
struct Library<'a> {
    table: Table,
    lua: &'a Lua,
    meter: &'a Rc<Meter>,
    settings: &'a Rc<Settings>,
}

impl Library<'_> {
    fn add<A: FromLuaMulti, R: IntoLuaMulti>(
        &self,
        name: &str,
        function: impl Fn(Context<'_>, A) -> Result<R> + 'static,
    ) -> Result<()> {
        let meter = self.meter.clone();
        let settings = self.settings.clone();
        let call = move |lua: &Lua, arguments| function(Context { lua, meter: &meter, settings: &settings }, arguments);
        self.table.raw_set(name, self.lua.create_function(call)?)
    }

    /// Adds a function that works on Lua's stack.
    ///
    /// # Safety
    /// `native` must keep the contract of [`stack::function`].
    #[expect(unsafe_code, reason = "the safe interface makes a protected call for each value")]
    unsafe fn add_native(&self, name: &str, native: Native<Meter>) -> Result<()> {
        self.lua.set_app_data(self.meter.clone());
        // SAFETY: a state has one meter, which it now owns.
        let function = unsafe { stack::function::<Meter>(self.lua, self.meter, native)? };
        self.table.raw_set(name, function)
    }

    fn nested(&self, name: &str) -> Result<Self> {
        let table = self.lua.create_table()?;
        self.table.raw_set(name, &table)?;
        Ok(Self { table, ..*self })
    }
}

/// The functions from which the Lua files build the sandbox.
pub(crate) fn native(lua: &Lua, meter: &Rc<Meter>, settings: &Rc<Settings>) -> Result<Table> {
    let native = Library { table: lua.create_table()?, lua, meter, settings };
    bit::register(&native.nested("bit")?)?;
    json::register(&native.nested("cjson")?)?;
    message_pack::register(&native.nested("cmsgpack")?)?;
    structs::register(&native.nested("struct")?)?;
    errors::register(&native)?;
    gsub::register(&native)?;
    native.add("search", patterns::search)?;
    native.add("check_often", |context, ()| context.meter.check().and_then(|()| check_often(context.lua)))?;
    native.add("shift", shift)?;
    native.add("current_line", |context, ()| Ok(current_line(context.lua)))?;
    native.add("clock", |context, ()| Ok(context.meter.elapsed().as_secs_f64()))?;
    native.add("random", random)?;
    native.add("randomseed", |context, seed: f64| {
        context.settings.random.set(seed as i64 as u64);
        Ok(())
    })?;
    native.add("rep", |context, (text, count): (LuaString, f64)| {
        context.meter.check_length(text.as_bytes().len().saturating_mul(count as usize))?;
        context.string(&text.as_bytes().repeat(count as usize))
    })?;
    native.add("sha1hex", |context, text: LuaString| sha1hex(context.meter, &text.as_bytes()))?;
    Ok(native.table)
}

fn sha1hex(meter: &Meter, bytes: &[u8]) -> Result<String> {
    let mut hasher = Sha1::new();
    for piece in bytes.chunks(PIECE_BYTES) {
        meter.count(piece.len())?;
        hasher.update(piece);
    }
    Ok(hasher.digest().to_string())
}

/// The fast path of `shift` in `standard.lua`. It ends at the first absent key, whose insertion could rehash the whole
/// table, and returns the position that it has reached.
#[expect(unsafe_code, reason = "the safe interface makes a protected call for each element")]
fn shift(context: Context<'_>, (list, mut at, last, step): (Table, i32, f64, i32)) -> Result<i32> {
    let count = (last - f64::from(at)) * f64::from(step) + 1.0;
    // SAFETY: the table is on top of the stack, which has room for two more values. Replacing a value raises no error.
    unsafe {
        context.lua.exec_raw::<()>(list, |state| {
            for _ in 0..count as usize {
                if ffi::lua_rawgeti(state, -1, at.into()) == ffi::LUA_TNIL {
                    break;
                }
                ffi::lua_rawgeti(state, -2, (at + step).into());
                ffi::lua_rawseti(state, -3, at.into());
                ffi::lua_pop(state, 1);
                at += step;
            }
        })?;
    }
    Ok(at)
}

/// The line of the script that is running, or that has called the running library function.
fn current_line(lua: &Lua) -> Option<usize> {
    (0..16).find_map(|level| {
        lua.inspect_stack(level, |frame| {
            frame.current_line().filter(|_| frame.source().source.as_deref() == Some("@user_script"))
        })?
    })
}

/// `math.random`, by SplitMix64. Lua's own uses one state for the whole process, which starts equal on every node.
fn random(context: Context<'_>, bounds: (Option<f64>, Option<f64>)) -> Result<f64> {
    let mut bits = context.settings.random.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
    context.settings.random.set(bits);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    let fraction = ((bits ^ (bits >> 31)) >> 11) as f64 / (1_u64 << 53) as f64;
    let (low, high) = match bounds {
        (None, _) => return Ok(fraction),
        (Some(high), None) => (1.0, high.trunc()),
        (Some(low), Some(high)) => (low.trunc(), high.trunc()),
    };
    if low > high {
        return Err(Error::runtime("bad argument to 'random' (interval is empty)"));
    }
    Ok(low + (fraction * (high - low + 1.0)).floor())
}
