//! Library calls that do much work.

use std::time::Duration;

use polyarch_redis::Stop;

use crate::{reply, run_within, with_catchers};

const TIME_MAX: Duration = Duration::from_millis(30);
/// A call that does not check the time is stopped too, but only after seconds. CPU time does not depend on the load.
const CPU_TIME_MAX: Duration = Duration::from_millis(500);

#[test]
fn a_call_that_builds_a_long_string_is_stopped_before_its_end() {
    for call in [
        "table.concat(t)",
        "table.concat(t, s)",
        "string.format(('%s'):rep(#t), unpack(t))",
        "string.format(('%q'):rep(#t), unpack(t))",
    ] {
        assert_stops_early(&format!("local t, s = {{}}, ('a'):rep(2e5) for i = 1, 4000 do t[i] = s end {call}"));
    }
}

/// Each coroutine adds its position to the message, and no instruction runs between two of them.
#[test]
fn a_long_error_is_stopped_before_it_has_passed_all_coroutines() {
    assert_stops_early(
        "local s = ('a'):rep(4e6)
        local function g(depth) if depth == 0 then error(s) end coroutine.wrap(g)(depth - 1) end
        while true do pcall(g, 150) end",
    );
}

/// In a coroutine, the time is checked for each piece of a result.
#[test]
fn the_checks_of_the_time_change_no_result() {
    let source = "return coroutine.wrap(function()
          local s = ('ab'):rep(2e4)
          return {
            s:upper() == ('AB'):rep(2e4),
            s:reverse() == ('ba'):rep(2e4),
            ('%s-%q'):format(s, s) == s .. '-\"' .. s .. '\"',
            table.concat({s, 1, s}, s) == s .. s .. 1 .. s .. s,
            table.maxn({1, [7] = 1, [9.5] = 1, x = 1}) == 9.5,
            redis.sha1hex(s),
          }
        end)()";
    assert_eq!(reply(source), format!("1 1 1 1 1 {}", sha1_smol::Sha1::from("ab".repeat(20_000)).digest()));
}

#[track_caller]
fn assert_stops_early(body: &str) {
    for source in with_catchers(body) {
        let before = thread_cpu_time();
        assert_eq!(run_within(TIME_MAX, &source), Err(Stop::Time(TIME_MAX)), "{source}");
        let used = thread_cpu_time().saturating_sub(before);
        assert!(used < CPU_TIME_MAX, "{source}: {used:?}");
    }
}

#[expect(unsafe_code, reason = "the standard library has no CPU clocks")]
fn thread_cpu_time() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call only writes `time`.
    assert_eq!(unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time) }, 0);
    Duration::new(time.tv_sec.try_into().unwrap(), time.tv_nsec.try_into().unwrap())
}
