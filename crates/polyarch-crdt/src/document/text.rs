//! The stored text of a value: JSON with members sorted by name, and no spaces.

use bytes::Bytes;
use serde_json::Value;

/// Deeper values are left to the parser, which has the real limit.
pub(super) const SCANNED_DEPTH_MAX: usize = 32;
/// A float prints every decimal number of this many digits as it was written.
const FLOAT_DIGITS_MAX: usize = 15;
/// Every integer of this many digits fits in 64 bits.
const INTEGER_DIGITS_MAX: usize = 18;

/// The stored form of a value: JSON text with members sorted by name and no spaces.
pub fn text(value: &Value) -> Bytes {
    let mut text = Vec::new();
    write_text(value, &mut text);
    text.into()
}

/// Sorts members regardless of the order in which this build of `serde_json` keeps them.
pub(crate) fn write_text(value: &Value, text: &mut Vec<u8>) {
    match value {
        Value::Array(items) => {
            text.push(b'[');
            for (at, item) in items.iter().enumerate() {
                text.extend((at > 0).then_some(b','));
                write_text(item, text);
            }
            text.push(b']');
        }
        Value::Object(members) if members.keys().is_sorted() => write_members(members.iter(), text),
        Value::Object(members) => {
            let mut members: Vec<_> = members.iter().collect();
            members.sort_unstable_by_key(|(name, _)| *name);
            write_members(members.into_iter(), text);
        }
        scalar => serde_json::to_writer(text, scalar).expect("a Vec takes all that is written"),
    }
}

fn write_members<'a>(members: impl Iterator<Item = (&'a String, &'a Value)>, text: &mut Vec<u8>) {
    text.push(b'{');
    for (at, (name, member)) in members.enumerate() {
        text.extend((at > 0).then_some(b','));
        write_name(name, text);
        write_text(member, text);
    }
    text.push(b'}');
}

/// Writes the name of a member, and its colon.
pub(super) fn write_name(name: &str, text: &mut Vec<u8>) {
    serde_json::to_writer(&mut *text, name).expect("a Vec takes all that is written");
    text.push(b':');
}

/// Whether parsing, [normalizing](super::normalized) and printing a text would certainly return it unchanged. It is false
/// for some such texts, such as numbers with exponents.
pub(super) fn is_normal(text: &[u8]) -> bool {
    after_value(text, 0).is_some_and(<[u8]>::is_empty) && (text.is_ascii() || str::from_utf8(text).is_ok())
}

/// The rest of a text that begins with a normal value.
pub(super) fn after_value(text: &[u8], depth: usize) -> Option<&[u8]> {
    match text {
        [b'"', rest @ ..] => after_string(rest),
        [b'-', b'0', b'.', ..] | [b'-', b'1'..=b'9', ..] => after_number(&text[1..]),
        [b'0'..=b'9', ..] => after_number(text),
        [b't', b'r', b'u', b'e', rest @ ..]
        | [b'f', b'a', b'l', b's', b'e', rest @ ..]
        | [b'n', b'u', b'l', b'l', rest @ ..]
        | [b'[', b']', rest @ ..]
        | [b'{', b'}', rest @ ..] => Some(rest),
        [b'[', rest @ ..] if depth < SCANNED_DEPTH_MAX => after_items(rest, depth + 1),
        [b'{', rest @ ..] if depth < SCANNED_DEPTH_MAX => after_members(rest, depth + 1),
        _ => None,
    }
}

fn after_string(mut text: &[u8]) -> Option<&[u8]> {
    loop {
        let end = text.iter().position(|byte| matches!(byte, b'"' | b'\\' | ..b' '))?;
        match &text[end..] {
            [b'"', rest @ ..] => return Some(rest),
            [b'\\', b'"' | b'\\' | b'n' | b'r' | b't', rest @ ..] => text = rest,
            _ => return None,
        }
    }
}

fn after_number(text: &[u8]) -> Option<&[u8]> {
    let (whole, rest) = split_digits(text);
    if whole.len() > 1 && whole[0] == b'0' {
        return None;
    }
    let Some(rest) = rest.strip_prefix(b".") else { return (whole.len() <= INTEGER_DIGITS_MAX).then_some(rest) };
    let (fraction, rest) = split_digits(rest);
    let is_shortest = *fraction.last()? != b'0' && whole.len() + fraction.len() <= FLOAT_DIGITS_MAX;
    // A small number is printed with an exponent.
    let is_small = whole == b"0" && fraction.starts_with(b"000");
    (is_shortest && !is_small).then_some(rest)
}

fn split_digits(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().position(|byte| !byte.is_ascii_digit()).unwrap_or(text.len()))
}

fn after_items(mut text: &[u8], depth: usize) -> Option<&[u8]> {
    loop {
        match after_value(text, depth)? {
            [b',', rest @ ..] => text = rest,
            rest => return rest.strip_prefix(b"]"),
        }
    }
}

fn after_members(mut text: &[u8], depth: usize) -> Option<&[u8]> {
    let mut previous = None;
    loop {
        let start = text.strip_prefix(b"\"")?;
        let (name, rest) = start.split_at(start.iter().position(|byte| matches!(byte, b'"' | b'\\' | ..b' '))?);
        // The parser gives some names with this start a meaning.
        if previous.replace(name) >= Some(name) || name.starts_with(b"$serde_json") {
            return None;
        }
        match after_value(rest.strip_prefix(b"\":")?, depth)? {
            [b',', rest @ ..] => text = rest,
            rest => return rest.strip_prefix(b"}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::document::{normalized, read};

    #[test]
    fn the_usual_values_are_recognized() {
        for text in ["0", "-12", "19.9", "-0.05", "null", r#""é\n\"""#, r#"[{"a":[],"b":{"c":true}},{}]"#] {
            assert!(is_normal(text.as_bytes()), "{text}");
        }
        for text in ["", "-0", "20.0", "01", "1e3", "[1,]", "[1, 2]", r#"{"b":1,"a":1}"#, r#"{"a":1,"a":1}"#, r#""\/""#]
        {
            assert!(!is_normal(text.as_bytes()), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4_000))]

        #[test]
        fn a_normal_text_is_printed_as_it_is(
            given in r#"-?[0-9]{1,20}|-?[0-9]{1,9}\.[0-9]{1,9}|-?0\.0{0,7}[0-9]{1,9}|"[a\\"nu/é\x7f\x01]{0,5}"|[\[\]{},:"a1]{1,9}"#
        ) {
            if is_normal(given.as_bytes()) {
                prop_assert_eq!(text(&normalized(read(given.as_bytes()))), given);
            }
        }
    }
}
