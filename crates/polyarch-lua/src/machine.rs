//! One Lua state, with the scripts that it has compiled.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use mlua::{Function, HookTriggers, Lua, LuaOptions, LuaString, Result, StdLib, Value as LuaValue, VmState};
use polyarch_redis::{ErrorReply, Host, SCRIPT_MEMORY_BYTES_MAX, Script, Stop, Value};

use crate::cache::sha1;
use crate::calls::Calls;
use crate::interrupt::Interrupt;
use crate::libraries::{self, Settings};
use crate::meter::Meter;
use crate::replies::{self, FromScript, Tags};
use crate::watchdog::Watchdog;

/// A state is replaced when its compiled scripts and garbage, or the texts of the scripts, exceed this.
const RETAINED_BYTES_MAX: usize = 16 << 20;

pub(crate) struct Machine {
    pub(crate) meter: Rc<Meter>,
    pub(crate) watchdog: Watchdog,
    settings: Rc<Settings>,
    calls: Rc<Calls>,
    /// Comparing long texts is faster than hashing them.
    compiled: BTreeMap<Bytes, Function>,
    source_bytes: usize,
    tags: Tags,
    compile: Function,
    run: Function,
    lua: Lua,
}

impl Machine {
    /// Each takes one of the 8,000 references that Rust can hold in Lua 5.1.
    const COMPILED_MAX: usize = 2_000;

    pub(crate) fn new() -> Result<Self> {
        let lua = Lua::new_with(StdLib::STRING | StdLib::TABLE | StdLib::MATH, LuaOptions::new())?;
        let meter = Rc::<Meter>::default();
        let settings = Rc::<Settings>::default();
        let native = libraries::native(&lua, &meter, &settings)?;
        let load = |source: &'static str| lua.load(source).set_name("=library");
        load(include_str!("libraries/standard.lua")).call::<()>(&native)?;
        let (calls, functions) = Calls::new(&lua, meter.clone())?;
        let (compile, run) = load(include_str!("sandbox.lua")).call((&native, functions))?;
        // The watchdog sets the interval for each script.
        let triggers = HookTriggers::new().every_nth_instruction(1_000);
        let hooked = meter.clone();
        lua.set_global_hook(triggers, move |_, _| hooked.check().map(|()| VmState::Continue))?;
        let tags = Tags::new(&lua)?;
        let watchdog = Watchdog::new(&lua)?;
        Ok(Self {
            meter,
            watchdog,
            settings,
            calls,
            compiled: BTreeMap::new(),
            source_bytes: 0,
            tags,
            compile,
            run,
            lua,
        })
    }

    /// Makes `interrupt` stop the following scripts. The interpreters of a thread share its state.
    pub(crate) fn observe(&self, interrupt: &Arc<Interrupt>) {
        if !self.meter.observes(interrupt) {
            self.meter.observe(interrupt.clone());
            self.watchdog.observe(interrupt.clone());
        }
    }

    pub(crate) fn is_reusable(&self) -> bool {
        matches!(self.meter.stopped(), None | Some(Stop::Host))
            && self.compiled.len() < Self::COMPILED_MAX
            && self.source_bytes.max(self.lua.used_memory()) < RETAINED_BYTES_MAX
    }

    /// The function of a script, or the compiler's message.
    pub(crate) fn compile(&mut self, source: &Bytes) -> Result<std::result::Result<Function, String>> {
        self.meter.check()?;
        self.lua.set_memory_limit(self.lua.used_memory() + SCRIPT_MEMORY_BYTES_MAX)?;
        if let Some(function) = self.compiled.get(source) {
            return Ok(Ok(function.clone()));
        }
        let (function, message): (Option<Function>, Option<LuaString>) =
            self.compile.call(self.lua.create_string(source)?)?;
        let Some(function) = function else { return Ok(Err(message.as_ref().map(replies::line).unwrap_or_default())) };
        self.source_bytes += source.len();
        // The text can be a slice of a much larger buffer.
        self.compiled.insert(Bytes::copy_from_slice(source), function.clone());
        Ok(Ok(function))
    }

    pub(crate) fn run(&self, function: &Function, script: &Script<'_>, host: &mut dyn Host) -> Result<Value> {
        self.settings.reset(script.seed);
        let (result, error, line): (LuaValue, Option<LuaString>, Option<usize>) =
            self.calls.during(script, host, || self.run.call(function))?;
        let Some(error) = error else { return FromScript::new(&self.meter, &self.tags).convert(&result, 0) };
        // A tail call leaves no line.
        let line = line.map_or("?".to_owned(), |line| line.to_string());
        let place = format!("script: {}, on @user_script:{line}.", sha1(script.source));
        Ok(Value::Error(ErrorReply::with_code(&replies::line(&error), place)))
    }
}
