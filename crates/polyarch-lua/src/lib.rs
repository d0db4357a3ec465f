//! The interpreter of Redis scripts: Lua 5.1 in a sandbox, with limits on time and memory.
//!
//! [`Interpreter`] implements [`polyarch_redis::Scripts`]. It reaches data only through the [`Host`] of a run.
//! `sandbox.lua` lists all that a script can use. Merge rules have a stricter sandbox, in [`rule`].
//!
//! **Architecture Invariant:** a script cannot catch a [`Stop`], and no function that it can call runs for long without
//! checking the time. Lua's own patterns, sorting and compiler have no such check, so they are replaced or wrapped.
//! `build.rs` patches a check into the functions that build strings. Between two checks, a script can at most pass a few
//! times over one string or table, or over the heap in a garbage collection.

mod cache;
mod calls;
mod interrupt;
mod libraries;
mod machine;
mod meter;
mod replies;
pub mod rule;
mod stack;
mod watchdog;

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
pub use cache::ScriptCache;
pub use interrupt::Interrupt;
use machine::Machine;
use meter::Stopwatch;
use polyarch_redis::{ErrorReply, Host, Script, Scripts, Stop, Value};

thread_local! {
    /// An interpreter moves to the driver's thread, which a Lua state can do only with a lock around each access.
    static MACHINE: Cell<Option<Machine>> = const { Cell::new(None) };
}

/// Runs scripts on the calling thread, and keeps them compiled.
#[derive(Debug)]
#[non_exhaustive]
pub struct Interpreter {
    stopwatch: Stopwatch,
    cache: Arc<ScriptCache>,
    interrupt: Arc<Interrupt>,
}

impl Interpreter {
    /// An interpreter that gives each request `time_max`, and removes invalid scripts from `cache`.
    pub fn new(time_max: Duration, cache: Arc<ScriptCache>) -> Self {
        Self { stopwatch: Stopwatch::start(time_max), cache, interrupt: Arc::default() }
    }

    /// Makes scripts stop with [`Stop::Killed`] while `interrupt` is raised.
    #[must_use]
    pub fn with_interrupt(mut self, interrupt: Arc<Interrupt>) -> Self {
        self.interrupt = interrupt;
        self
    }

    fn with_compiled(
        &self,
        source: &Bytes,
        then: impl FnOnce(&Machine, &mlua::Function) -> mlua::Result<Value>,
    ) -> Result<Value, Stop> {
        // Stopping a script that has started costs a new state.
        if self.interrupt.is_raised() {
            return Err(Stop::Killed);
        }
        let mut machine = MACHINE.take().unwrap_or_else(|| Machine::new().expect("the sandbox is valid"));
        machine.observe(&self.interrupt);
        machine.meter.start(self.stopwatch);
        machine.watchdog.arm(self.stopwatch.deadline());
        let result = machine.compile(source).and_then(|compiled| match compiled {
            Ok(function) => then(&machine, &function),
            Err(cause) => {
                self.cache.remove(source);
                Ok(Value::Error(ErrorReply::new(format_args!("Error compiling script (new function): {cause}"))))
            }
        });
        machine.watchdog.disarm();
        let value = result.unwrap_or_else(|error| Value::Error(ErrorReply::new(machine.meter.explain(&error))));
        let stop = machine.meter.stopped();
        if machine.is_reusable() {
            MACHINE.set(Some(machine));
        }
        stop.map_or(Ok(value), Err)
    }
}

impl Drop for Interpreter {
    fn drop(&mut self) {
        // If the thread is ending, the state may be gone already.
        drop(MACHINE.try_with(Cell::take));
    }
}

impl Scripts for Interpreter {
    fn start_request(&mut self) {
        self.stopwatch = Stopwatch::start(self.stopwatch.time_max);
    }

    fn elapsed(&self) -> Duration {
        self.stopwatch.elapsed()
    }

    fn load(&mut self, source: &Bytes) -> Result<Value, Stop> {
        self.with_compiled(source, |_, _| Ok(Value::bulk(cache::sha1(source))))
    }

    fn run(&mut self, script: &Script<'_>, host: &mut dyn Host) -> Result<Value, Stop> {
        self.with_compiled(script.source, |machine, function| machine.run(function, script, host))
    }
}
