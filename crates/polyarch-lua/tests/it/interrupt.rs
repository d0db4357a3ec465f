//! Stopping a script from another thread.

use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use polyarch_lua::{Interpreter, Interrupt};
use polyarch_redis::{ErrorReply, Host, Script, Scripts, Stop, Value};

use crate::{Echo, run_on, with_catchers};

/// An [`Echo`] that reports the command `started`.
struct Reporting(mpsc::Sender<()>);

impl Host for Reporting {
    fn call(&mut self, command: Vec<Bytes>) -> Result<Value, Stop> {
        if command[0] == "started" {
            self.0.send(()).unwrap();
        }
        Echo.call(command)
    }

    fn allows(&self, command: Vec<Bytes>) -> Result<bool, ErrorReply> {
        Echo.allows(command)
    }
}

fn interruptible() -> (Interpreter, Arc<Interrupt>) {
    let interrupt = Arc::<Interrupt>::default();
    let interpreter = Interpreter::new(Duration::from_secs(300), Arc::default());
    (interpreter.with_interrupt(interrupt.clone()), interrupt)
}

/// Runs a script, which another thread interrupts after its command `started`.
fn run_interrupted(interpreter: &mut Interpreter, interrupt: &Interrupt, source: &str) -> Result<Value, Stop> {
    let (sender, started) = mpsc::channel();
    let result = thread::scope(|scope| {
        scope.spawn(move || started.recv().map(|()| interrupt.raise()));
        interpreter.start_request();
        interpreter.run(&Script::new(&source.to_owned().into(), &[], &[]), &mut Reporting(sender))
    });
    interrupt.clear();
    result
}

#[test]
fn an_interrupt_stops_any_script_and_cannot_be_caught() {
    let (mut interpreter, interrupt) = interruptible();
    for work in [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "while true do redis.call('ping') end",
        "local next = coroutine.wrap(function() while true do coroutine.yield() end end) while true do next() end",
        "string.find(('a'):rep(5000), '.-.-.-.-.-b')",
        "string.gsub(('a'):rep(5000), '(a*)a*a*a*a*b', '%1')",
        "string.gsub('a', 'a', function() while true do end end)",
        "local t, s = {}, ('a'):rep(2e5) for i = 1, 4000 do t[i] = s end while true do table.concat(t, s) end",
        "table.sort({1, 2, 3}, function() while true do end end)",
    ] {
        for source in with_catchers(&format!("redis.call('started') {work}")) {
            assert_eq!(run_interrupted(&mut interpreter, &interrupt, &source), Err(Stop::Killed), "{source}");
        }
    }
    assert_eq!(run_on(&mut interpreter, "return 1"), Ok(Value::Integer(1)));
}

/// The loop ends before the hook's regular turn, so the interrupt must wake the watchdog.
#[test]
fn an_interrupt_stops_a_few_slow_instructions() {
    let (mut interpreter, interrupt) = interruptible();
    let body = "local s = ('\\0'):rep(2e6) redis.call('started') for i = 1, 2000 do if s < s then end end";
    for source in with_catchers(body) {
        assert_eq!(run_interrupted(&mut interpreter, &interrupt, &source), Err(Stop::Killed), "{source}");
    }
}

#[test]
fn a_raised_interrupt_stops_only_the_scripts_of_its_interpreter_until_it_is_cleared() {
    let (mut first, interrupt) = interruptible();
    let (mut second, _) = interruptible();
    assert_eq!(run_on(&mut first, "return 1"), Ok(Value::Integer(1)));
    interrupt.raise();
    assert_eq!(run_on(&mut first, "redis.call('forbidden')"), Err(Stop::Killed));
    assert_eq!(run_on(&mut second, "for i = 1, 1e5 do end return 2"), Ok(Value::Integer(2)));
    interrupt.clear();
    assert_eq!(run_on(&mut first, "return 3"), Ok(Value::Integer(3)));
    assert_eq!(run_interrupted(&mut first, &interrupt, "redis.call('started') while true do end"), Err(Stop::Killed));
}
