//! One Lua state for merge rules, with the rules that it has compiled.

use std::collections::BTreeMap;
use std::ffi::c_int;
use std::rc::Rc;

use mlua::chunk::ChunkMode;
use mlua::{Error, Function, Lua, LuaOptions, Result, StdLib, Table, Value as LuaValue, ffi};
use polyarch_crdt::merge::Candidate;
use polyarch_redis::Stop;
use serde_json::Value;

use super::host::Isolation;
use super::numbers::Numbers;
use super::values::Converter;
use super::{RuleFailure, RuleResult, keys, traceback};
use crate::libraries;
use crate::meter::Meter;

/// The instructions between two calls of the hook. Each instruction is a step.
const SAMPLE_INSTRUCTIONS: usize = 100;
/// The bytes of a string that count as one step.
pub(super) const STEP_BYTES: usize = 8;
/// The work of `string_work.h` that counts as one step. It takes about as long as a call of a native function.
const STEP_WORK_BYTES: usize = 800;
/// The garbage at which a state is collected.
const GARBAGE_BYTES_MAX: usize = 256 << 10;
/// A state is replaced when it retains this much, or has compiled this many rules.
const RETAINED_BYTES_MAX: usize = 4 << 20;
const COMPILED_MAX: usize = 256;
/// The longest reason of a failure. A rule chooses the text of its errors.
const REASON_CHARS_MAX: usize = 200;
/// Parts of the messages of native functions that could not grow the stack. The memory limit can be the cause, and whether
/// the stack must grow depends on earlier calls.
const STACK_MESSAGES: [&str; 3] = ["stack overflow", "too many results to unpack", "out of Lua stack"];
/// More than the Lua values that Rust refers to during a call, of which most are the captures of a pattern.
const CALL_REFERENCES_MAX: usize = 64;

thread_local! {
    /// The hook has no argument through which it could reach the meter of its state.
    static METER: Rc<Meter> = Rc::default();
}

#[expect(unsafe_code, reason = "the function is in `string_work.h`")]
unsafe extern "C" {
    safe fn polyarch_take_string_work() -> usize;
}

/// The limits of one call.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) steps: usize,
    /// Garbage counts too: its collection could change the layout of a table, so none is collected during a call.
    pub(super) bytes: usize,
}

pub(super) struct Machine {
    meter: Rc<Meter>,
    compiled: BTreeMap<String, Function>,
    /// The memory after the last collection.
    retained_bytes: usize,
    call: Function,
    object: Table,
    lua: Lua,
}

impl Machine {
    pub(super) fn new() -> Self {
        Self::build().expect("the sandbox is valid")
    }

    fn build() -> Result<Self> {
        let lua = Lua::new_with(StdLib::STRING | StdLib::TABLE | StdLib::MATH, LuaOptions::new())?;
        lua.gc_stop();
        let meter = METER.with(Rc::clone);
        let native = libraries::native(&lua, &meter, &Rc::default())?;
        let counting = meter.clone();
        let count = lua.create_function(move |_, steps: f64| counting.count(steps as usize))?;
        let load = |source: &'static str| lua.load(source).set_name("=library");
        load(include_str!("../libraries/standard.lua")).call::<()>(&native)?;
        let call = load(include_str!("sandbox.lua")).call((&native, count, LuaValue::NULL, STEP_BYTES))?;
        install_hook(&lua)?;
        let object = lua.create_table()?;
        // mlua panics if the memory limit keeps its stack of references from growing, so that stack grows now.
        let references: Vec<Table> = (0..COMPILED_MAX + CALL_REFERENCES_MAX).map(|_| lua.globals()).collect();
        drop(references);
        Ok(Self { meter, compiled: BTreeMap::new(), retained_bytes: lua.used_memory(), call, object, lua })
    }

    pub(super) fn check_syntax(&self, source: &str) -> std::result::Result<(), String> {
        let _isolation = Isolation::enter();
        self.load(without_bom(source).as_bytes()).map(drop).map_err(|error| self.reason(&error, source))
    }

    pub(super) fn run(&mut self, source: &str, path: &str, candidates: &[Candidate], limits: Limits) -> RuleResult {
        self.meter.start_counting(limits.steps);
        let _isolation = Isolation::enter();
        let result = self.compile(source).and_then(|rule| self.call(&rule, path, candidates, limits));
        result.map_err(|error| {
            let reason = self.reason(&error, source);
            let limit = self.meter.stopped().map(|stop| match stop {
                Stop::Memory | Stop::Length => format!("it allocated more than {} MiB", limits.bytes >> 20),
                Stop::Depth => stop.to_string(),
                _ => format!("it took more than {} steps", limits.steps),
            });
            RuleFailure { is_limit: limit.is_some(), reason: limit.unwrap_or(reason) }
        })
    }

    /// The steps that the last call did not use.
    pub(super) fn steps_left(&self) -> usize {
        self.meter.steps_left()
    }

    /// Collects garbage if there is much. Returns `false` if the state must be dropped.
    pub(super) fn prepare_for_reuse(&mut self) -> bool {
        if self.lua.used_memory() > self.retained_bytes + GARBAGE_BYTES_MAX {
            if self.lua.gc_collect().is_err() {
                return false;
            }
            // A collection restarts the collector.
            self.lua.gc_stop();
            self.retained_bytes = self.lua.used_memory();
        }
        self.retained_bytes < RETAINED_BYTES_MAX && self.compiled.len() < COMPILED_MAX
    }

    fn compile(&mut self, source: &str) -> Result<Function> {
        if let Some(rule) = self.compiled.get(source) {
            return Ok(rule.clone());
        }
        let rule = self.load(&keys::guarded(without_bom(source)))?;
        self.compiled.insert(source.to_owned(), rule.clone());
        Ok(rule)
    }

    fn load(&self, source: &[u8]) -> Result<Function> {
        // The leading space keeps Lua from reading the text as bytecode, which it does not verify.
        self.lua.load([b" ", source].concat()).set_name("=user_script").set_mode(ChunkMode::Text).into_function()
    }

    fn call(&self, rule: &Function, path: &str, candidates: &[Candidate], limits: Limits) -> Result<Option<Value>> {
        let numbers = Numbers::of(candidates.iter().map(|candidate| &candidate.value));
        let converter = Converter { lua: &self.lua, meter: &self.meter, object: &self.object, numbers };
        let list = converter.candidates(candidates)?;
        let limit_bytes = self.lua.used_memory() + limits.bytes;
        self.lua.set_memory_limit(limit_bytes)?;
        // Earlier work on this thread does not count.
        polyarch_take_string_work();
        let returned = self.call.call::<(LuaValue, Option<usize>)>((rule, list));
        self.lua.set_memory_limit(0)?;
        match returned {
            // Close to the limit, a failed allocation can appear as any error.
            Err(_) if self.lua.used_memory() + limits.bytes / 4 > limit_bytes => Err(self.meter.stop(Stop::Memory)),
            Err(error) => Err(error),
            Ok((_, Some(position))) => Ok(Some(candidates[position - 1].value.clone())),
            Ok((LuaValue::Nil, None)) => Ok(None),
            Ok((result, None)) => converter.result(&result, path, candidates).map(Some),
        }
    }

    /// The message of an error. Stops the meter if the cause is a limit.
    fn reason(&self, error: &Error, source: &str) -> String {
        let message = match error {
            Error::SyntaxError { message, .. } => message.clone(),
            error => self.meter.explain(error),
        };
        // The text of such a value is its address.
        if ["table: ", "function: ", "userdata: "].iter().any(|kind| message.starts_with(kind)) {
            return "its error is not a string".to_owned();
        }
        if STACK_MESSAGES.iter().any(|part| message.contains(part)) {
            self.meter.stop(Stop::Depth);
        }
        let message = traceback::at_call(&message, error, source).unwrap_or(message);
        let message = message.replacen("user_script:", "line ", 1);
        message.chars().filter(|character| !character.is_control()).take(REASON_CHARS_MAX).collect()
    }
}

/// Makes the state count its instructions. One instruction can copy or compare a long string, so strings count too.
#[expect(unsafe_code, reason = "the hook is a C function")]
fn install_hook(lua: &Lua) -> Result<()> {
    unsafe extern "C-unwind" fn hook(state: *mut ffi::lua_State, _: *mut ffi::lua_Debug) {
        // SAFETY: a hook can push 20 values. The error unwinds no destructor.
        unsafe {
            let string_steps = polyarch_take_string_work() / STEP_WORK_BYTES;
            if METER.with(|meter| meter.count(SAMPLE_INSTRUCTIONS + string_steps).is_err()) {
                ffi::lua_pushnil(state);
                ffi::lua_error(state);
            }
        }
    }
    // SAFETY: setting a hook does not touch the stack.
    unsafe {
        lua.exec_raw((), |state| {
            ffi::lua_sethook(state, Some(hook), ffi::LUA_MASKCOUNT, SAMPLE_INSTRUCTIONS as c_int);
        })
    }
}

/// Some editors write a byte order mark.
fn without_bom(source: &str) -> &str {
    source.trim_start_matches('\u{feff}')
}
