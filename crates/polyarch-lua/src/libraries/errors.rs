//! The distinction between a script's own errors and those that Lua raises at its limits.
//!
//! Lua reports a limit only by a message, which a script can raise too. `error` and `assert` therefore record their
//! message. They stay native functions, because a wrapper in Lua would change the lines that errors name.

use std::ffi::c_int;

use mlua::{Function, IntoLua, Result, Table, Value, ffi};

use super::{Context, Library};
use crate::meter::limit_of;

pub(super) fn register(library: &Library<'_>) -> Result<()> {
    // Its only element is the message of the script's own error, until that is caught.
    let raised = library.lua.create_table_with_capacity(1, 0)?;
    library.table.raw_set("error", recording(library, "error", 1, &raised)?)?;
    library.table.raw_set("assert", recording(library, "assert", 2, &raised)?)?;
    library.add("caught", move |context, cause| caught(context, cause, &raised))
}

/// An error as a script sees it. Fails if the script must not continue.
fn caught(context: Context<'_>, mut cause: Value, raised: &Table) -> Result<Value> {
    let own: Value = raised.raw_get(1)?;
    raised.raw_set(1, false)?;
    // Lua can reach a limit while it raises the script's error.
    let own_limit = own.as_string().and_then(|own| limit_of(&own.as_bytes()));
    match &cause {
        Value::Error(error) => cause = context.meter.explain(error).into_lua(context.lua)?,
        Value::String(message) if limit_of(&message.as_bytes()) != own_limit => {
            context.meter.note_message(&message.as_bytes());
        }
        _ => {}
    }
    context.meter.check().map(|()| cause)
}

/// The standard function `name`, which records its argument at `position` if it fails.
#[expect(unsafe_code, reason = "the safe interface cannot call a function without a frame of its own")]
fn recording(library: &Library<'_>, name: &str, position: c_int, raised: &Table) -> Result<Function> {
    unsafe extern "C-unwind" fn call(state: *mut ffi::lua_State) -> c_int {
        // SAFETY: the upvalues are those below, and a C function can push 20 values. An error unwinds no destructor.
        unsafe {
            let position = ffi::lua_tointeger(state, ffi::lua_upvalueindex(2)) as c_int;
            if position <= ffi::lua_gettop(state) {
                ffi::lua_pushvalue(state, position);
                ffi::lua_rawseti(state, ffi::lua_upvalueindex(3), 1);
            }
            let results = ffi::lua_tocfunction(state, ffi::lua_upvalueindex(1)).map_or(0, |standard| standard(state));
            ffi::lua_pushboolean(state, 0);
            ffi::lua_rawseti(state, ffi::lua_upvalueindex(3), 1);
            results
        }
    }
    let standard: Function = library.lua.globals().raw_get(name)?;
    // SAFETY: the three arguments become the upvalues. Both standard functions are C functions without upvalues.
    unsafe { library.lua.exec_raw((standard, position, raised), |state| ffi::lua_pushcclosure(state, call, 3)) }
}
