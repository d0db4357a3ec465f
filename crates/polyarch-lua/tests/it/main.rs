//! The interpreter, on a host that returns the arguments of each command.

mod interrupt;
mod libraries;
mod long_calls;
mod sandbox;

use std::cell::RefCell;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use polyarch_lua::Interpreter;
use polyarch_redis::{ErrorReply, Host, Script, Scripts, Stop, Value};

static LARGE: LazyLock<Bytes> = LazyLock::new(|| vec![0; 1 << 20].into());

struct Echo;

impl Host for Echo {
    fn call(&mut self, command: Vec<Bytes>) -> Result<Value, Stop> {
        match &*command[0] {
            b"abort" => Err(Stop::Host),
            b"fail" => Ok(Value::Error(ErrorReply::fixed("CODE cause"))),
            b"large" => Ok(Value::Array((0..600).map(|cut| Value::Bulk(LARGE.slice(cut..))).collect())),
            b"nested" => Ok((0..100).fold(Value::Integer(7), |inner, _| Value::Array(vec![inner]))),
            b"typed" => {
                Ok(Value::map([("score", Value::Double(0.5.into())), ("tags", Value::Set(vec![Value::Integer(3)]))]))
            }
            b"forbidden" => panic!("a stopped script has called a command"),
            _ => Ok(Value::Array(command.into_iter().map(Value::Bulk).collect())),
        }
    }

    fn allows(&self, _: Vec<Bytes>) -> Result<bool, ErrorReply> {
        Ok(true)
    }
}

fn run_on(interpreter: &mut Interpreter, source: &str) -> Result<Value, Stop> {
    interpreter.start_request();
    interpreter.run(&Script::new(&source.to_owned().into(), &["k".into()], &["a".into()]), &mut Echo)
}

fn run_within(time_max: Duration, source: &str) -> Result<Value, Stop> {
    run_on(&mut Interpreter::new(time_max, Default::default()), source)
}

/// The scripts of one test share an interpreter.
fn run(source: &str) -> Result<Value, Stop> {
    thread_local! {
        static SHARED: RefCell<Interpreter> = Interpreter::new(Duration::from_secs(300), Default::default()).into();
    }
    SHARED.with_borrow_mut(|interpreter| run_on(interpreter, source))
}

/// A script by itself, and inside everything that catches errors.
fn with_catchers(body: &str) -> [String; 5] {
    ["f()", "pcall(f)", "xpcall(f, f)", "coroutine.resume(coroutine.create(f))", "pcall(coroutine.wrap(f))"]
        .map(|call| format!("local function f() {body} end {call} redis.call('forbidden')"))
}

/// The reply to a script, as compact text.
fn reply(source: &str) -> String {
    fn text(value: &Value) -> String {
        match value {
            Value::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            Value::Integer(number) => number.to_string(),
            Value::Error(error) => format!("-{error}"),
            Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(" "),
            other => format!("{other:?}"),
        }
    }
    text(&run(source).unwrap_or_else(|stop| panic!("{source}: {stop}")))
}

#[track_caller]
fn assert_fails(source: &str, cause: &str) {
    let reply = reply(source);
    assert!(reply.starts_with('-') && reply.contains(cause), "{source}: {reply}");
}
