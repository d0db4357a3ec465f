//! Rules have the same results on every host. `.ci/long hosts` also runs these tests on arm64.

use super::{long, run};

const NUMBERS: &str = "0 -1/math.huge 1 -1 2 3 10 0.05 -2.5 1e-320 2147483648 -2147483649 4294967298 9223372036854775808 \
    -9223372036854777856 1e19 18446744073709551616 1e308 math.huge -math.huge 0/0 -(0/0)";

/// Expressions of the numbers `x` and `y`, each with the digest of its results in release 0.6.0 on x86-64.
const EXPRESSIONS: &[(&str, &str)] = &[
    ("x + y", "0f89da71"),
    ("x - y", "415e60d4"),
    ("x * y", "58d2d15b"),
    ("x / y", "2df83970"),
    ("x % y", "b6ef8223"),
    ("x ^ y", "a3b5be4f"),
    ("math.fmod(x, y), math.max(x, y), math.min(x, y), x < y, x <= y", "cdbc41c1"),
    ("-x, math.abs(x), math.sqrt(x), math.floor(x), math.ceil(x), math.modf(x)", "84f8642d"),
    ("x .. '', tonumber(tostring(x)), tostring(x) * 0", "ff324ed0"),
    ("('hello'):sub(x, y), ('hello'):byte(x, y)", "54265340"),
    ("('%d %x %u %o'):format(x, x, x, x), ('%05c'):format(x):byte(1, -1)", "2921e805"),
    ("('%e %+08.3G % -9f|%05s'):format(x, x, x, x)", "9112fbb1"),
    ("string.char(x)", "f829a542"),
    ("('hello'):find('l', x)", "e5969b28"),
    ("('hello'):gsub('l', x, x)", "91ea978a"),
    ("#('ab'):rep(x)", "3d7125fc"),
    ("select(x, 'a', 'b', 'c')", "8195c266"),
    ("tonumber('-11', x)", "6d26c83e"),
    ("unpack({1, 2, 3}, x, 3)", "340f869d"),
    ("table.concat({1, 2, 3}, x, 1, x)", "9d0a0e16"),
    ("table.remove({1, 2, 3}, x), ({1, 2, 3})[x], next({[x] = 1})", "d0cc5305"),
    ("error('text', x)", "4a4f5a33"),
    (
        "'é' < 'z', 'a' < 'B', ('é'):upper(), ('é'):byte(), tonumber('0x1p4'), tonumber(' -0x10 '), tonumber('\\160 1')",
        "cafa11ac",
    ),
];

fn results(expression: &str, x: &str, y: &str) -> String {
    let source = format!(
        "local x, y = {x}, {y}
         local texts = {{}}
         for _, value in pairs({{ {expression} }}) do
           table.insert(texts, type(value) == 'number' and ('%.17g'):format(value) or tostring(value))
         end
         return table.concat(texts, ' ')"
    );
    match run(&source, "/a", &[]) {
        Ok(text) => text.unwrap().as_str().unwrap().to_owned(),
        Err(failure) => failure.reason,
    }
}

#[test]
fn unusual_numbers_have_the_results_of_x86_64() {
    let mut different = Vec::new();
    for (expression, expected) in EXPRESSIONS {
        let seconds = if expression.contains(" y") { NUMBERS } else { "0" };
        let mut lines = String::new();
        for x in NUMBERS.split(' ') {
            for y in seconds.split(' ') {
                lines += &format!("{expression} with {x} and {y}: {}\n", results(expression, x, y));
            }
        }
        let digest = sha1_smol::Sha1::from(&lines).digest().to_string();
        if digest[..8] != **expected {
            println!("{lines}");
            different.push(format!("{expression}: {}", &digest[..8]));
        }
    }
    assert!(different.is_empty(), "{different:#?}");
}

#[test]
fn constants_and_conversions_do_not_depend_on_the_processor() {
    let expression = "10 % 0.05, #('hello'):sub(2, math.huge), ('%x'):format(-1), tostring(0/0)";
    assert_eq!(results(expression, "0", "0"), "0 0 ffffffffffffffff -nan");
    assert_eq!(results("tostring(tonumber('0b11', 2))", "0", "0"), "nil");
}

/// glibc rounds the first two wrongly on processors with fused multiply-add, and the third on those without.
#[test]
fn powers_are_correctly_rounded() {
    assert_eq!(results("10 ^ 23 == 1e23, x ^ 210 == 1e210, x ^ y == 1e126", "10", "126"), "true true true");
}

#[test]
fn steps_do_not_depend_on_the_buffer_size_of_the_c_library() {
    let source = "local text = ('a'):rep(50000) for _ = 1, 100 do text = text:upper() end";
    assert_eq!(long(source, "/a", &[]), (Ok(None), 29_275));
}
