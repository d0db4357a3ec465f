//! Conversions and library functions.

use crate::{assert_fails, reply};

#[test]
fn expressions_have_the_values_that_they_have_in_redis() {
    for (expressions, expected) in [
        ("KEYS[1], ARGV[1], 3.9, true, false, nil, 1", "k a 3 1 Null"),
        ("0.1 + 0.2 .. '', 2^53 .. ''", "0.3 9.007199254741e+15"),
        ("redis.call(2^53, 0.1, 1e300, -1/0)", "9007199254740992 0.1 1e+300 -inf"),
        ("redis.call(2^62, -2^63, 7, '')", "4611686018427387904 -9223372036854775808 7 "),
        ("redis.call('nested') and redis.call('typed')", "score 0.5 tags 3"),
        ("redis.acl_check_cmd('get'), redis.pcall(true).err", "1 ERR Command arguments must be strings or integers"),
        ("coroutine.wrap(function() return redis.call('a', 1) end)()", "a 1"),
        ("redis.pcall('fail').err, pcall(redis.call, 'fail')", "CODE cause Null CODE cause"),
        ("redis.error_reply('x'), {ok = 'a\\r\\nb'}", "-ERR x Status(\"a  b\")"),
        ("pcall(error, 'job failed: stack overflow')", "Null job failed: stack overflow"),
        ("redis.sha1hex('abc')", "a9993e364706816aba3e25717850c26c9cd0d89d"),
        ("redis.sha1hex(false), redis.sha1hex(nil) == redis.sha1hex({})", "da39a3ee5e6b4b0d3255bfef95601890afd80709 1"),
        ("redis.sha1hex(12) == redis.sha1hex('12')", "1"),
        ("assert(1, 'a', 2)", "1 a 2"),
        ("cjson.new().decode(cjson.new().new().encode({7})), cjson.new().null == cjson.null", "7 1"),
        ("cjson.encode({1.5, 'a/\\n\\1', {}, {k = cjson.null}})", r#"[1.5,"a\/\n\u0001",{},{"k":null}]"#),
        (r#"cjson.decode(' {"a": [1e2, "\\u00e9", true]}').a"#, "100 é 1"),
        ("cjson.encode({0, -7, 1e14 - 1, 1e14, tonumber('-0')})", "[0,-7,99999999999999,1e+14,-0]"),
        ("cjson.encode(('a/'):rep(2000)) == '\"' .. ('a\\\\/'):rep(2000) .. '\"'", "1"),
        ("cjson.decode(cjson.encode('\\255')):byte()", "255"),
        ("cmsgpack.pack({1, -200, 0.5, {a = true}}):byte(1, -1)", "148 1 209 255 56 202 63 0 0 0 129 161 97 195"),
        ("cmsgpack.unpack(cmsgpack.pack('a', {2^40, -1}))", "a 1099511627776 -1"),
        ("cmsgpack.unpack_one('\\1\\2\\3', 1)", "2 2"),
        ("cmsgpack.unpack_limit('\\1\\2\\3', 5)", "-1 1 2 3"),
        ("cmsgpack.unpack_limit('\\1', 0), select('#', cmsgpack.unpack(('\\192'):rep(7000)))", "0 7000"),
        ("cmsgpack.unpack(('\\129\\1'):rep(128) .. '\\1') ~= nil", "1"),
        ("struct.pack('>H<!4i', 258, -2):byte(1, -1)", "1 2 0 0 254 255 255 255"),
        ("struct.unpack('dLc0sb', struct.pack('dLc0sb', 7, 2, 'ab', 'c', -1))", "7 ab c -1 22"),
        ("bit.bxor(1, 2, 7), bit.rshift(-1, 28), bit.tobit(2^31), bit.tohex(255, -4)", "4 15 -2147483648 00FF"),
    ] {
        assert_eq!(reply(&format!("return {{{expressions}}}")), expected, "{expressions}");
    }
}

#[test]
fn errors_name_their_cause_and_line() {
    for (source, cause) in [
        ("return (", "-ERR Error compiling script"),
        ("redis.call('fail')", "-CODE cause script: "),
        ("\n\nredis.call({})", "on @user_script:3."),
        ("\nreturn redis.call('fail')", "on @user_script:2."),
        ("redis.acl_check_cmd('get', nil)", "must be strings or integers"),
        ("error('x')", "-ERR user_script:1: x"),
        ("\nreturn error('x')", "-ERR user_script:2: x"),
        ("local function f() error('x', 2) end\n\nf()", "-ERR user_script:3: x"),
        ("assert(false)", "-ERR user_script:1: assertion failed!"),
        ("redis.sha1hex()", "wrong number of arguments"),
        ("local t = {} t[1] = t return t", "stack limit"),
        ("cjson.decode('[1,]')", "Expected value"),
        ("cjson.decode(('['):rep(1e6))", "nested"),
        ("local t = {} t.t = t cjson.encode(t)", "nesting"),
        ("cjson.encode({[100] = 1})", "sparse"),
        ("cmsgpack.unpack(('\\145'):rep(1e6))", "nested"),
        ("cmsgpack.unpack('\\221\\255\\255\\255\\255')", "Missing bytes"),
        ("cmsgpack.unpack('\\129\\192\\1')", "nil"),
        ("cmsgpack.unpack(('\\1'):rep(9000))", "too many results"),
        ("cmsgpack.unpack_one('\\1', -1)", "negative"),
        ("cmsgpack.unpack_one('\\1', 0/0)", "finite"),
        ("cmsgpack.unpack({})", "string expected"),
        ("bit.band(1, {})", "number expected"),
        ("bit.bxor()", "number expected"),
        ("struct.unpack('i', 'a')", "too short"),
    ] {
        assert_fails(source, cause);
    }
}

#[test]
fn replies_have_the_types_of_resp3_until_the_script_ends() {
    let source = "redis.setresp(3) local map = redis.call('typed').map return {map.score.double * 2, map.tags.set[3]}";
    assert_eq!(reply(source), "1 1");
    assert_eq!(reply("return redis.call('typed')[2]"), "0.5");
}

#[test]
fn each_instance_of_cjson_has_its_own_options() {
    let source = "local first, second = cjson.new(), cjson.new()
        first.encode_number_precision(2)
        cjson.encode_number_precision(3)
        return {first.encode(1.2345), cjson.encode(1.2345), second.encode(1.2345)}";
    assert_eq!(reply(source), "1.2 1.23 1.2345");
}

/// The expected values are the replies of Redis 7.0.
#[test]
fn the_options_of_cjson_act_as_in_redis() {
    for (statement, expressions, expected) in [
        ("", "cjson.encode_sparse_array()", "Null 2 10"),
        ("", "cjson.encode_sparse_array('on', nil, 4)", "1 2 4"),
        ("", "cjson.encode_sparse_array(true, '3', 2.7)", "1 3 2"),
        ("cjson.encode_sparse_array(true, 1, 1)", "cjson.encode({[2] = 1}), cjson.encode({1})", r#"{"2":1} [1]"#),
        ("cjson.encode_sparse_array(true, 3, 0)", "cjson.encode({[3] = 1})", "[null,null,1]"),
        ("cjson.encode_sparse_array(true, 3, 0)", "cjson.encode({[4] = 1})", r#"{"4":1}"#),
        ("cjson.encode_sparse_array(false, 0)", "#cjson.encode({[20] = 1})", "98"),
        ("cjson.encode_invalid_numbers('null')", "cjson.encode({1/0, -1/0, 0/0})", "[null,null,null]"),
        ("cjson.encode_invalid_numbers('null')", "cjson.encode({[1/0] = 1})", r#"{"null":1}"#),
        ("cjson.encode_invalid_numbers('null')", "cjson.encode_invalid_numbers()", "null"),
        ("cjson.encode_invalid_numbers(true)", "cjson.encode({1/0, -1/0, 0/0, -(0/0)})", "[inf,-inf,nan,nan]"),
        ("cjson.encode_number_precision(3)", "cjson.encode({[1.23456] = 123456})", r#"{"1.23":1.23e+05}"#),
        ("cjson.encode_number_precision(3)", "cjson.encode({999.9, -2e5, 120, 1e-5})", "[1e+03,-2e+05,120,1e-05]"),
        ("cjson.encode_number_precision(3)", "cjson.encode_number_precision(), cjson.encode(1.2345)", "3 1.23"),
        ("", "cjson.encode_max_depth(), cjson.decode_max_depth(), cjson.encode_keep_buffer()", "1000 1000 1"),
    ] {
        assert_eq!(reply(&format!("{statement} return {{{expressions}}}")), expected, "{statement} {expressions}");
    }
    assert_fails("cjson.encode_sparse_array(false, 1, 1) cjson.encode({[2] = 1})", "excessively sparse");
    assert_fails("cjson.encode_sparse_array(true, -1)", "expected integer between 0 and 2147483647");
    assert_fails("cjson.encode_invalid_numbers('x')", "invalid option");
    assert_fails("cjson.encode({[1/0] = 1})", "must not be NaN or Inf");
}

/// The expected values are the replies of Redis 7.0.
#[test]
fn integers_of_odd_sizes_are_aligned_as_in_redis() {
    for (format, size) in [("!4i3", 5), ("!4bi3", 6), ("!4bbi3", 5), ("!4bbbi3", 6), ("!2bi3", 5), ("!8bi6", 12)] {
        assert_eq!(reply(&format!("return struct.size('{format}')")), size.to_string(), "{format}");
    }
    assert_eq!(reply("return {struct.pack('>!4bbi3', 1, 2, 3):byte(1, -1)}"), "1 2 0 0 3");
    assert_eq!(reply(r"return {struct.unpack('>!4bbi3', '\1\2\0\0\3')}"), "1 2 3 6");
}

#[test]
fn gsub_acts_as_in_redis() {
    for (expression, expected) in [
        ("('ab cd'):gsub('(%w)(%w)', '%2%1%0%%')", "baab% dccd% 2"),
        ("('abc'):gsub('()b', '%1')", "a2c 1"),
        ("('abc'):gsub('(b', 'x')", "axc 1"),
        ("('abc'):gsub('b', '%'):byte(2)", "0"),
        ("('aaa'):gsub('^a', '')", "aa 1"),
        ("('abc'):gsub('', '-', 2)", "-a-bc 2"),
        ("string.gsub(1231, 1, 4.5)", "4.5234.5 2"),
        ("('ab'):gsub('.', setmetatable({a = false}, {__index = function(_, key) return key .. key end}))", "abb 2"),
        ("('a b'):gsub('%w', function(word) return (word:gsub('.', '<%0>')) end)", "<a> <b> 2"),
        ("('a'):gsub(('()'):rep(32), function(...) return select('#', ...) end)", "32a32 2"),
        ("('ab'):rep(1e4):gsub('(a)(b)', '%2%1%2') == ('bab'):rep(1e4)", "1"),
        ("select(2, pcall(string.gsub, 'a', 'a', function() error({7}) end))", "7"),
    ] {
        assert_eq!(reply(&format!("return {{{expression}}}")), expected, "{expression}");
    }
    assert_fails("('a'):gsub('a', '%2')", "invalid capture index");
    assert_fails("('a'):gsub('(a', '%1')", "unfinished capture");
    assert_fails("('a'):gsub('a', {a = {}})", "invalid replacement value (a table)");
    assert_fails("('a'):gsub('a', true)", "string/function/table expected");
    assert_fails("('a'):gsub('a', function()\nredis.call('fail') end)", "on @user_script:2.");
}

/// The oracle is Lua's own library, outside the sandbox.
#[test]
fn the_replaced_functions_behave_as_the_originals() {
    let source = include_str!("replaced.lua");
    let expected: String = mlua::Lua::new().load(source).eval().unwrap();
    let found = reply(source);
    found.lines().zip(expected.lines()).for_each(|(found, expected)| assert_eq!(found, expected));
    assert_eq!(found.len(), expected.len());
}

/// A table's order follows from the hashes of its keys. If the keys have one hash, only the order of insertion counts.
#[test]
fn every_byte_of_a_string_affects_its_hash() {
    let source = "local function order(position, first_byte)
          local keys, order = {}, {}
          for index = 1, 24 do
            keys[('x'):rep(position - 1) .. string.char(first_byte + 5 * index) .. ('x'):rep(100 - position)] = index
          end
          for _, index in pairs(keys) do order[#order + 1] = index end
          return table.concat(order, ' ')
        end
        local ignored = {}
        for position = 1, 100 do
          local first = order(position, 0)
          if first == order(position, 33) and first == order(position, 130) then ignored[#ignored + 1] = position end
        end
        return ignored";
    assert_eq!(reply(source), "");
}
