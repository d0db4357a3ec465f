//! What a script gets from its run: `KEYS`, `ARGV`, and the commands of its host.
#![expect(unsafe_code, reason = "the functions work on Lua's stack, and outlive the runs that they borrow")]

use std::any::Any;
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;

use bytes::Bytes;
use mlua::{Error, Lua, Result, Table};
use polyarch_redis::{ErrorReply, Float, Host, Script, Stop, Value};

use crate::meter::{Meter, VALUE_WORK};
use crate::replies::ToScript;
use crate::stack::{self, Argument, Native, Stack};

/// Connects the functions of a Lua state to its current run.
pub(crate) struct Calls {
    meter: Rc<Meter>,
    /// The [`Run`], or null.
    run: Cell<*mut c_void>,
}

/// It lives outside Lua's protected call, so it owns everything that an error of Lua must not skip.
struct Run<'a> {
    script: &'a Script<'a>,
    host: &'a mut dyn Host,
    is_resp3: bool,
    /// The reply to the latest command.
    reply: Value,
    /// A panic of the host, which continues when Lua has returned.
    panic: Option<Box<dyn Any + Send>>,
}

/// What the host is to do with a command.
type Question = fn(&mut dyn Host, Vec<Bytes>) -> std::result::Result<Value, Stop>;

impl Calls {
    /// Also returns the table of its functions, for `sandbox.lua`.
    pub(crate) fn new(lua: &Lua, meter: Rc<Meter>) -> Result<(Rc<Self>, Table)> {
        let calls = Rc::new(Self { meter, run: Cell::new(std::ptr::null_mut()) });
        lua.set_app_data(calls.clone());
        let table = lua.create_table()?;
        let add = |name: &str, native: Native<Self>| {
            // SAFETY: the state owns `calls`. Only `Run::ask` has values with destructors, and it raises no error.
            table.raw_set(name, unsafe { stack::function(lua, &*calls, native) }?)
        };
        add("arguments", |stack, calls| calls.with_run(stack, arguments))?;
        add("set_protocol", |stack, calls| calls.with_run(stack, set_protocol))?;
        add("call", |stack, calls| calls.with_run(stack, call))?;
        add("pcall", |stack, calls| calls.with_run(stack, protected_call))?;
        add("acl_check_cmd", |stack, calls| calls.with_run(stack, check_grants))?;
        Ok((calls, table))
    }

    /// Lets the functions reach a script's arguments and host while `body` runs.
    pub(crate) fn during<T>(&self, script: &Script<'_>, host: &mut dyn Host, body: impl FnOnce() -> T) -> T {
        let mut run = Run { script, host, is_resp3: false, reply: Value::Null, panic: None };
        self.run.set((&raw mut run).cast());
        let result = catch_unwind(AssertUnwindSafe(body));
        self.run.set(std::ptr::null_mut());
        run.panic.map_or(result, Err).unwrap_or_else(|panic| resume_unwind(panic))
    }

    fn with_run(&self, stack: Stack<'_>, step: fn(Stack<'_>, &Meter, &mut Run<'_>) -> Result<c_int>) -> Result<c_int> {
        // SAFETY: `during` keeps the run alive and untouched. No step runs Lua code, so only one has it at a time.
        let run = unsafe { self.run.get().cast::<Run<'_>>().as_mut() };
        let Some(run) = run else { return Err(Error::runtime("no script is running")) };
        step(stack, &self.meter, run)
    }
}

impl Run<'_> {
    /// Takes a command from the stack, and keeps the host's reply.
    fn ask(&mut self, stack: Stack<'_>, meter: &Meter, question: Question) -> Result<()> {
        self.reply = Value::Null;
        let command = command(stack, meter)?;
        stack.clear();
        let Some(command) = command else {
            self.reply = Value::Error(ErrorReply::fixed("ERR Command arguments must be strings or integers"));
            return Ok(());
        };
        let reply = catch_unwind(AssertUnwindSafe(|| question(&mut *self.host, command))).unwrap_or_else(|panic| {
            self.panic = Some(panic);
            Err(Stop::Host)
        });
        self.reply = reply.map_err(|stop| meter.stop(stop))?;
        Ok(())
    }

    fn push_reply(&self, stack: Stack<'_>, meter: &Meter) -> Result<()> {
        ToScript { stack, meter, is_resp3: self.is_resp3 }.push(&self.reply)
    }
}

/// Returns `KEYS` and `ARGV`.
fn arguments(stack: Stack<'_>, meter: &Meter, run: &mut Run<'_>) -> Result<c_int> {
    let converter = ToScript { stack, meter, is_resp3: false };
    converter.strings(run.script.keys)?;
    converter.strings(run.script.arguments)?;
    Ok(2)
}

fn set_protocol(stack: Stack<'_>, _: &Meter, run: &mut Run<'_>) -> Result<c_int> {
    run.is_resp3 = stack.number(1) == 3.0;
    Ok(0)
}

fn call(stack: Stack<'_>, meter: &Meter, run: &mut Run<'_>) -> Result<c_int> {
    protected_call(stack, meter, run)?;
    if matches!(run.reply, Value::Error(_)) {
        stack.raise();
    }
    Ok(1)
}

fn protected_call(stack: Stack<'_>, meter: &Meter, run: &mut Run<'_>) -> Result<c_int> {
    run.ask(stack, meter, |host, command| host.call(command))?;
    run.push_reply(stack, meter)?;
    Ok(1)
}

fn check_grants(stack: Stack<'_>, meter: &Meter, run: &mut Run<'_>) -> Result<c_int> {
    run.ask(stack, meter, |host, command| {
        Ok(host.allows(command).map_or_else(Value::Error, |is_allowed| Value::Integer(is_allowed.into())))
    })?;
    let Value::Integer(is_allowed) = run.reply else {
        run.push_reply(stack, meter)?;
        stack.raise();
    };
    stack.push_boolean(is_allowed == 1);
    Ok(1)
}

/// The arguments on the stack, or `None` if one is neither a string nor a number.
fn command(stack: Stack<'_>, meter: &Meter) -> Result<Option<Vec<Bytes>>> {
    let count = stack.height();
    let mut command = Vec::with_capacity(count as usize);
    let mut bytes = 0;
    for position in 1..=count {
        let word = match stack.argument(position) {
            Argument::String(text) => Bytes::copy_from_slice(text),
            Argument::Number(number) => digits(number).into(),
            Argument::Absent | Argument::Other => return Ok(None),
        };
        bytes += word.len();
        meter.check_message(bytes)?;
        meter.count(VALUE_WORK + word.len())?;
        command.push(word);
    }
    Ok(Some(command))
}

/// Unlike `tostring`, this loses no digit.
fn digits(number: f64) -> String {
    let integer = number as i64;
    // The cast saturates, and drops the sign of zero.
    let is_exact = integer != i64::MAX && (integer as f64).to_bits() == number.to_bits();
    if is_exact { integer.to_string() } else { Float::from(number).to_string() }
}
