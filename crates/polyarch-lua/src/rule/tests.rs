use polyarch_crdt::{Dot, Hlc, Origin};
use serde_json::json;

use super::*;

const STAGE: &str = "
    local rank = {new = 1, repaired = 2, collected = 3}
    local best
    for _, candidate in ipairs(candidates) do
      if not rank[candidate.value] then return nil end
      if not best or rank[candidate.value] > rank[best.value] then best = candidate end
    end
    return best";

const UNION: &str = "
    local seen, all = {}, {}
    for _, candidate in ipairs(candidates) do
      for _, element in ipairs(candidate.value) do seen[element] = true end
    end
    for element in pairs(seen) do table.insert(all, element) end
    return all";

/// The values of a JSON array, written one after another by servers 1, 2 and so on.
fn candidates(values: &str) -> Vec<Candidate> {
    let values: Vec<Value> = serde_json::from_str(values).unwrap();
    let candidate = |(value, at): (Value, u32)| Candidate {
        value,
        dot: Dot::new(Origin::new(at, at), 1),
        hlc: Hlc::new(u64::from(at) + 8, 0),
    };
    values.into_iter().zip(1..).map(candidate).collect()
}

/// Runs a rule twice in the thread's state and once in a new state, which must all agree.
#[track_caller]
fn outcome(source: &str, values: &str) -> RuleResult {
    assert_eq!(check_syntax(source), Ok(()));
    let candidates = candidates(values);
    let expected = run_long(source, "/a", &candidates);
    for _ in 0..2 {
        let short = run_short(source, "/a", &candidates);
        assert!(short.as_ref().is_none_or(|short| *short == expected), "{source}: {short:?} and {expected:?}");
    }
    expected
}

#[track_caller]
fn merged(source: &str, values: &str) -> String {
    outcome(source, values).unwrap().expect("the rule returns a value").to_string()
}

#[test]
fn an_error_in_the_library_names_the_line_of_the_rule_and_the_function() {
    let reason = |source: &str| outcome(source, "[1, 2]").unwrap_err().reason;
    let expected = "line 2: bad argument #1 to 'math.max' (number expected, got table)";
    assert_eq!(reason("\nlocal most = math.max(candidates[1], 2)\nreturn most"), expected);
    assert_eq!(reason("\nreturn math.max(candidates[1], 2)"), expected);
    for (call, name) in [("pairs(nil)", "pairs"), ("table.sort(candidates)", "table.sort"), ("unpack(1)", "unpack")] {
        let reason = reason(&format!("\n\nlocal result = {call}"));
        assert!(reason.starts_with("line 3: ") && reason.contains(&format!("'{name}'")), "{reason}");
    }
    assert_eq!(reason("error('no stage', 0)"), "no stage");
}

#[test]
fn a_rule_returns_a_candidate_a_new_value_or_nothing() {
    assert_eq!(merged(STAGE, r#"["repaired", "new"]"#), r#""repaired""#);
    assert_eq!(outcome(STAGE, r#"["repaired", ["new"]]"#), Ok(None));
    assert_eq!(merged(UNION, r#"[["c", "a"], ["b", "a", 2, true]]"#), r#"[true,2,"a","b","c"]"#);
    assert_eq!(merged("return false", "[1, 2]"), "false");
    assert_eq!(merged("return null", "[1, 2]"), "null");
    assert_eq!(merged("return {{a = 0.5}, {}}", "[1, 2]"), r#"[{"a":0.5},[]]"#);
    let details = "local a, b = unpack(candidates) return {a.server_id, b.hlc > a.hlc, b.gtid}";
    assert_eq!(merged(details, "[1, 2]"), json!([1, true, Dot::new(Origin::new(2, 2), 1).to_string()]).to_string());
}

#[test]
fn a_usual_rule_needs_only_a_short_run() {
    let candidates = candidates(r#"["new", "collected"]"#);
    for _ in 0..5_000 {
        assert_eq!(run_short(STAGE, "/a", &candidates), Some(Ok(Some(json!("collected")))));
    }
}

#[test]
fn values_that_pass_through_a_rule_keep_their_meaning() {
    let values = ["[]", "{}", "null", "9007199254740993", "-9007199254740993", "18446744073709551615", "0.1", "1.5e-7"];
    for value in values.into_iter().chain([r#"[null,[],{},{"1":[null]},"é\u0000"]"#]) {
        assert_eq!(merged("return candidates[2].value", &format!("[1, {value}]")), value);
    }
    assert_eq!(merged("table.remove(candidates, 1) return candidates[1]", "[1, 20.0]"), "20.0");
    let kinds = "return {is_array(candidates[1].value), is_array(candidates[2].value), candidates[3].value == null}";
    assert_eq!(merged(kinds, "[[], {}, null]"), "[true,false,true]");
}

#[test]
fn integers_with_one_nearest_double_stay_distinct_and_in_order() {
    assert_eq!(
        merged(UNION, "[[9007199254740994, 9007199254740993], [9007199254740992, -9007199254740993, 7]]"),
        "[-9007199254740993,7,9007199254740992,9007199254740993,9007199254740994]"
    );
    let greatest = "return math.max(candidates[1].value, candidates[2].value)";
    assert_eq!(merged(greatest, "[18446744073709551615, 18446744073709551614]"), "18446744073709551615");
    assert_eq!(merged(greatest, "[18446744073709551613, 18446744073709551614]"), "18446744073709551614");
}

#[test]
fn a_rule_keeps_nothing_from_one_call_to_the_next() {
    assert_eq!(merged("calls = (calls or 0) + 1 return calls", "[1, 2]"), "1");
    assert_eq!(merged("local old = pairs pairs, string = nil, nil return type(old)", "[1, 2]"), r#""function""#);
    for source in ["string.x = 1", "math.pi = 3", "table.insert(math, 1)", "('').x = 1", "null.x = 1", "_G.x = 1"] {
        assert!(outcome(source, "[1, 2]").is_err_and(|failure| !failure.is_limit), "{source}");
    }
}

#[test]
fn a_rule_sees_no_clock_randomness_address_or_limit() {
    let absent = "os io debug coroutine pcall xpcall load loadstring dofile require collectgarbage gcinfo newproxy \
        getfenv setfenv getmetatable setmetatable rawset print redis math.random math.exp string.dump";
    for name in absent.split(' ') {
        assert_eq!(outcome(&format!("return {name}"), "[1, 2]"), Ok(None), "{name}");
    }
    for source in ["return tostring({})", "return tostring(type)", "return ('%s'):format({})"] {
        assert!(outcome(source, "[1, 2]").is_err(), "{source}");
    }
    assert!(check_syntax("__key = function(key) return key end").is_err());
}

#[test]
fn tables_as_keys_behave_alike_at_every_address() {
    let order = "
        local set, order = {}, {}
        for number = 1, 12 do set[{number}] = true end
        for key in pairs(set) do order[#order + 1] = key[1] end
        return {order, next(set, (next(set)))}";
    assert_eq!(merged(order, "[1, 2]"), "[[1,2,3,4,5,6,7,8,9,10,11,12],[2],true]");
    let gaps = "
        local t, lengths = {}, {}
        for number = 1, 40 do
          local key = {}
          t[key], t[number * 7 % 41] = true, true
          if number % 3 > 0 then t[key] = nil end
          lengths[number] = #t
        end
        return lengths";
    let first = merged(gaps, "[1, 2]");
    (0..20).for_each(|_| assert_eq!(merged(gaps, "[1, 2]"), first));
}

#[test]
fn every_runaway_rule_reaches_a_limit_and_the_next_rule_is_unaffected() {
    for source in [
        "while true do end",
        "local function deeper() return 1 + deeper() end return deeper()",
        "local text = 'x' while true do text = text .. text end",
        "local list = {} while true do list = {list} end",
        "local text = ('x'):rep(1e6) while true do local both = text .. text end",
        "local list = {} while true do table.insert(list, 1, 0) end",
        "return ('x'):rep(1e12)",
        "return (('a'):rep(40)):find(('a*'):rep(20) .. 'b')",
        "local list = {} for _ = 1, 60 do list = {list, list} end return list",
    ] {
        assert!(outcome(source, "[1, 2]").is_err_and(|failure| failure.is_limit), "{source}");
        assert_eq!(merged(STAGE, r#"["new", "repaired"]"#), r#""repaired""#);
    }
}

#[test]
fn a_long_string_costs_steps_only_when_it_is_processed() {
    let lines = "
        local seen, all = {}, {}
        for _, candidate in ipairs(candidates) do
          local text = candidate.value
          for line in text:gmatch('[^\\n]+') do
            if not seen[line] then seen[line], all[#all + 1] = true, line end
          end
        end
        return table.concat(all, '\\n')";
    let text = |range: std::ops::Range<u32>| range.map(|n| format!("{n:039}")).collect::<Vec<_>>().join("\n");
    // Each text has 300 KB.
    let candidates = candidates(&json!([text(0..7_500), text(100..7_600)]).to_string());
    let (result, steps) = run_counting(lines, "/a", &candidates);
    assert!(result == Ok(Some(json!(text(0..7_600)))), "{:?}", result.err());
    assert_eq!(run_counting(lines, "/a", &candidates).1, steps, "earlier runs change nothing");
}

#[test]
fn every_operation_on_a_long_string_is_charged() {
    let candidates = candidates(&json!(["0".repeat(400_000), 1]).to_string());
    let steps = |expression: &str| {
        let source = format!("local text = candidates[1].value for _ = 1, 200 do local _ = {expression} end");
        let (result, steps) = run_counting(&source, "/a", &candidates);
        assert_eq!(result, Ok(None), "{expression}");
        steps
    };
    let unprocessed = steps("#text");
    for expression in ["text .. 'x'", "text < text", "text + 1", "tonumber(text, 2)", "text:sub(2)", "text:upper()"] {
        assert!(steps(expression) > unprocessed + 50_000, "{expression}");
    }
    assert!(steps("text:sub(2, 9) .. text:byte(1)") < unprocessed + 5_000);
}

#[test]
fn a_stack_that_a_short_run_cannot_grow_changes_no_result() {
    for values in ["unpack({}, 1, 7500)", "('x'):rep(7500):byte(1, -1)"] {
        let source = format!("local held = ('y'):rep(40000) return select('#', {values})");
        assert_eq!(merged(&source, "[1, 2]"), "7500");
    }
}

#[test]
fn large_values_get_a_long_run() {
    let numbers = |range: std::ops::Range<u32>| Value::from_iter(range);
    let candidates = candidates(&json!([numbers(0..2_000), numbers(1_000..3_000)]).to_string());
    assert_eq!(run_short(UNION, "/a", &candidates), None);
    assert_eq!(run(UNION, "/a", &candidates), Ok(Some(numbers(0..3_000))));
}

#[test]
fn errors_name_their_line_and_results_must_be_json() {
    let reason = |source: &str| outcome(source, "[1, 2]").unwrap_err().reason;
    assert_eq!(reason("local a = candidates[1]\nerror('no stage')"), "line 2: no stage");
    assert_eq!(reason("error(candidates[1])"), "its error is not a string");
    assert!(check_syntax("\nreturn (").unwrap_err().starts_with("line 2: "));
    assert!(check_syntax("\x1bLua").is_err());
    for result in ["0/0", "math.huge", "type", "'\\255'", "{[2] = 1}", "{1, a = 1}", "('x'):rep(2000)"] {
        assert!(reason(&format!("return {result}")).starts_with("its result "), "{result}");
    }
    assert_eq!(reason("local list = {} list[1] = list return list"), "its result is nested too deeply");
}
