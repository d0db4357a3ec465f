//! Limits, and what a script cannot reach.

use std::time::Duration;

use polyarch_redis::Stop;

use crate::{assert_fails, reply, run, run_within, with_catchers};

#[test]
fn endless_work_is_stopped() {
    let time_max = Duration::from_millis(20);
    let slow_to_compile = format!("local a return {}a", "a or ".repeat(200_000));
    for body in [
        "while true do end",
        "return f()",
        "while true do redis.call('ping') end",
        "string.find(('a'):rep(5000), '.-.-.-.-.-b')",
        "('a'):rep(5000):gsub('a*a*a*a*a*b', '')",
        "('a'):rep(1e5):gsub('', ('%1'):rep(1e5))",
        "('a'):rep(4e6):find(('a'):rep(2e6) .. 'b', 1, true)",
        "('('):rep(1e6):match('%b()')",
        "table.insert({}, -2^31, 1)",
        "while true do string.rep('', 2^31 - 1) end",
        "local t, s = {}, ('\\0'):rep(1e5) for i = 1, 1e4 do t[i] = s end table.sort(t)",
        "local t = {} for i = 1, 25 do t = {t, t, t, t} end cmsgpack.pack(t)",
        "local t = {} for i = 1, 25 do t = {t, t, t, t} end cjson.encode(t)",
        "local t, s = {}, ('0'):rep(4e6) for i = 1, 7000 do t[i] = s end math.max(unpack(t))",
        "local t, s = {}, ('0'):rep(4e6) for i = 1, 7000 do t[i] = s end bit.bor(unpack(t))",
        "local w, g = coroutine.wrap, function() end
         for i = 1, 60 do local h = g g = function() w(h)() w(h)() end end g()",
        &slow_to_compile,
    ] {
        for source in with_catchers(body) {
            assert_eq!(run_within(time_max, &source), Err(Stop::Time(time_max)), "{source:.200}");
        }
    }
}

/// The loops end before the hook's regular turn, long after the limit.
#[test]
fn a_few_slow_instructions_are_stopped() {
    let time_max = Duration::from_millis(100);
    for step in ["if s < s then end", "s:upper()"] {
        let body = format!("local s = ('\\0'):rep(8e6) for i = 1, 2000 do {step} end");
        for source in with_catchers(&body) {
            // The watchdog of this thread's state now sleeps until a later deadline.
            assert_eq!(reply("return 1"), "1");
            assert_eq!(run_within(time_max, &source), Err(Stop::Time(time_max)), "{source}");
        }
    }
}

#[test]
fn no_other_limit_can_be_caught_either() {
    for (body, stop) in [
        ("local t, s = {}, ('a'):rep(1e6) for i = 1, 600 do t[i] = s end table.concat(t)", Stop::Memory),
        ("local s = ('a'):rep(1e6) s:gsub('', s)", Stop::Memory),
        ("string.rep('a', 1e12)", Stop::Length),
        ("local t, s = {}, ('a'):rep(9e6) for i = 1, 30 do t[i] = s end redis.call(unpack(t))", Stop::Length),
        ("f()", Stop::Depth),
        ("pcall(f)", Stop::Depth),
        ("pcall(error, 'stack overflow') local function g() g() end g()", Stop::Depth),
        ("assert(true, 'stack overflow') local function g() g() end g()", Stop::Depth),
        ("coroutine.wrap(f)()", Stop::Depth),
        ("string.gsub('a', 'a', f)", Stop::Depth),
        ("string.find('', ('a?'):rep(1e6))", Stop::Depth),
        ("redis.pcall('abort')", Stop::Host),
    ] {
        for source in with_catchers(body) {
            assert_eq!(run(&source), Err(stop), "{source}");
        }
    }
    assert_eq!(run("local s = 'a' while true do s = s .. s end"), Err(Stop::Memory));
    assert_eq!(run("local t = ('a'):rep(1e6) for i = 1, 25 do t = {t, t} end return t"), Err(Stop::Length));
    assert_eq!(reply("return 1"), "1");
}

#[test]
fn a_reply_counts_towards_the_memory_limit() {
    assert_eq!(run("pcall(redis.call, 'large') redis.call('forbidden')"), Err(Stop::Memory));
    assert_eq!(reply("return redis.call('ping')"), "ping");
}

#[test]
#[should_panic(expected = "a stopped script has called a command")]
fn a_script_cannot_catch_a_panic_of_its_host() {
    drop(run("pcall(coroutine.wrap(function() redis.pcall('forbidden') end))"));
}

#[test]
fn a_scripts_own_error_is_no_limit_whatever_its_message() {
    for message in ["stack overflow", "C stack overflow", "not enough memory", "error in error handling"] {
        for body in
            [format!("error('{message}')"), format!("error('{message}', 0)"), format!("assert(nil, '{message}')")]
        {
            assert_fails(&body, message);
            for catcher in [
                "pcall(f)",
                "xpcall(f, f)",
                "coroutine.resume(coroutine.create(f))",
                "pcall(coroutine.wrap(f))",
                "pcall(error, select(2, pcall(f)))",
            ] {
                let caught = reply(&format!("local function f() {body} end return {{{catcher}}}"));
                assert!(caught.starts_with("Null ") && caught.ends_with(message), "{body} in {catcher}: {caught}");
            }
        }
    }
}

#[test]
fn the_globals_are_exactly_these() {
    let names =
        |table| reply(&format!("local t = {{}} for k in pairs({table}) do t[#t+1] = k end table.sort(t) return t"));
    assert_eq!(
        names("_G"),
        "ARGV KEYS _G _VERSION assert bit cjson cmsgpack collectgarbage coroutine error gcinfo getmetatable ipairs math \
         next os pairs pcall rawequal rawget rawset redis select server setmetatable string struct table tonumber \
         tostring type unpack xpcall"
    );
    assert_eq!(names("os"), "clock");
    assert_fails("return io", "nonexistent global variable 'io'");
    assert_fails("\x1bLua", "unexpected symbol");
}

#[test]
fn a_script_leaves_nothing_for_the_next() {
    for source in [
        "x = 1",
        "redis.call = nil",
        "rawset(_G, 'x', 1)",
        "table.insert(math, 1)",
        "setmetatable(string, nil)",
        "getmetatable('').__index = {}",
        "rawset(getmetatable(_G), 1, 1)",
        "select(2, pairs(string)).x = 1",
    ] {
        assert_fails(source, "readonly table");
    }
    assert_fails("collectgarbage('stop')", "are allowed");
    assert_fails("cjson.encode_max_depth(1) return cjson.encode({{}})", "nesting");
    assert_eq!(reply("return cjson.encode({{}})"), "[{}]");
}

#[test]
fn every_function_survives_the_longest_argument_lists() {
    let source = "local t, calls = {}, 0
        for i = 1, 7995 do t[i] = 's' .. i end
        for _, library in ipairs({bit, cjson, cmsgpack, math, os, redis, string, struct, table}) do
          for _, f in pairs(library) do pcall(f, unpack(t)) calls = calls + 1 end
        end
        return calls > 80";
    for number in 0..100 {
        assert_eq!(reply(&format!("return {number}")), number.to_string());
    }
    assert_eq!(reply(source), "1");
    assert_eq!(
        reply("local t = {} for i = 1, 7999 do t[i] = 's' .. i end return #redis.call(1, 2, unpack(t))"),
        "8001"
    );
    assert_fails("return unpack({}, -2^31, 2^31 - 1)", "too many results");
}

#[test]
fn any_number_of_scripts_can_be_compiled() {
    for number in 0..9_000 {
        assert_eq!(reply(&format!("return {number}")), number.to_string());
    }
}
