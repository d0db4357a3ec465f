//! The order of values, as the order of byte strings.
//!
//! No key is the beginning of another, so keys can be concatenated. A key begins with its type: absent, null, booleans,
//! numbers, strings, arrays and objects.

use caseless::Caseless as _;
use serde_json::{Number, Value};
use unicode_normalization::UnicodeNormalization as _;

use super::instant;
use crate::decimal::Decimal;
use crate::document::{ValueType, normalized, sums, text};
use crate::number::as_integer;

/// The first byte of a key.
pub mod kind {
    /// That of `null`.
    pub const NULL: u8 = 1;
    /// That of a boolean.
    pub const BOOLEAN: u8 = 2;
    /// That of a number.
    pub const NUMBER: u8 = 3;
    /// That of a string.
    pub const STRING: u8 = 4;
    /// That of an array.
    pub const ARRAY: u8 = 5;
    /// That of an object.
    pub const OBJECT: u8 = 6;
}

/// What the key of a declared number begins with. No finite float has these bits.
pub(super) const DECIMAL: [u8; 3] = [kind::NUMBER, u8::MAX, u8::MAX];
/// The key of a missing value. It precedes all others.
pub const ABSENT: &[u8] = &[0];
/// The first key of a value that exists, and the end of all keys.
pub(super) const PRESENT: [u8; 2] = [1, 7];
/// From this magnitude on, one float stands for several integers.
const FLOAT_EXACT_MAX: f64 = (1_u64 << 53) as f64;

/// The key of a value. Values that differ only in the spelling of their numbers have the same key, and so
/// do the spellings of one time in UTC.
pub fn order_key(value: &Value) -> Vec<u8> {
    match value {
        Value::Null => vec![1],
        Value::Bool(value) => vec![2, u8::from(*value)],
        Value::Number(number) => number_key(number),
        Value::String(value)
            if instant::may_be_utc(value)
                && let Some(time) = instant::fixed_width(value) =>
        {
            text_key(kind::STRING, time.as_bytes())
        }
        Value::String(value) => text_key(kind::STRING, value.as_bytes()),
        Value::Array(_) => text_key(kind::ARRAY, &text(&normalized(value.clone()))),
        Value::Object(_) => text_key(kind::OBJECT, &text(&normalized(value.clone()))),
    }
}

/// The key of a value at a path with a type. A value that does not fit has its key without a type.
pub fn typed_key(declared: Option<ValueType>, value: &Value) -> Vec<u8> {
    let string = |text: String| text_key(kind::STRING, text.as_bytes());
    let key = match declared {
        Some(ValueType::Number | ValueType::Integer) => sums::amount_of(value).as_ref().map(decimal_key),
        Some(ValueType::Time) => value.as_str().and_then(instant::fixed_width).map(string),
        Some(ValueType::Text) => value.as_str().map(folded).map(string),
        Some(ValueType::String) => value.as_str().map(|text| text_key(kind::STRING, text.as_bytes())),
        Some(ValueType::Boolean) | None => None,
    };
    key.unwrap_or_else(|| order_key(value))
}

/// The string in a key, or in its [`successor`].
pub fn string_of_key(key: &[u8]) -> Option<String> {
    let [kind::STRING, text @ .., _] = key else { return None };
    String::from_utf8(text.iter().map(|byte| byte.wrapping_sub(1)).collect()).ok()
}

/// A text without case and accents. A mark that makes another letter or sign remains, as in `й` and `≠`.
pub(super) fn folded(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let mut plain = String::with_capacity(text.len());
    let mut base = ' ';
    for letter in text.nfkd().default_case_fold().nfkd() {
        if ('\u{300}'..='\u{36f}').contains(&letter) {
            plain.extend((!is_accent(letter, base)).then_some(letter));
            continue;
        }
        base = letter;
        // Unicode does not decompose these.
        match letter {
            'æ' => plain.push_str("ae"),
            'œ' => plain.push_str("oe"),
            'þ' => plain.push_str("th"),
            'ø' => plain.push('o'),
            'ł' => plain.push('l'),
            'đ' | 'ð' => plain.push('d'),
            'ħ' => plain.push('h'),
            'ŧ' => plain.push('t'),
            'ı' => plain.push('i'),
            other => plain.push(other),
        }
    }
    plain.nfc().collect()
}

/// Whether writers omit a mark: any on a Latin or Greek letter, and in Cyrillic the stress and the dots of `ё`.
fn is_accent(mark: char, base: char) -> bool {
    match (base, mark) {
        (..='\u{3ff}', _) => base.is_alphabetic(),
        (_, '\u{300}' | '\u{301}') => "аеиоуыэюяіє".contains(base),
        _ => (base, mark) == ('е', '\u{308}'),
    }
}

/// The sign, the magnitude and the digits. Those of a negative number are complemented.
fn decimal_key(number: &Decimal) -> Vec<u8> {
    let (signed, places) = number.digits();
    let digits = signed.trim_start_matches('-');
    let magnitude = format!("{:04}{digits}", 5_000 + digits.len() as i64 - places);
    let mut key = DECIMAL.to_vec();
    if signed.starts_with('-') {
        key.push(1);
        key.extend(magnitude.bytes().map(|digit| b'9' - (digit - b'0')));
        key.push(b'9' + 1);
    } else if digits == "0" {
        key.push(2);
    } else {
        key.push(3);
        key.extend(magnitude.bytes());
    }
    key.push(0);
    key
}

/// The length of the key that these bytes begin with, or of all of them if they end within it.
#[inline]
pub fn key_len(bytes: &[u8]) -> usize {
    let len = match bytes {
        [2, ..] => 2,
        [3, rest @ ..]
            if !bytes.starts_with(&DECIMAL)
                && let Some(bits) = rest.first_chunk() =>
        {
            let bits = u64::from_be_bytes(*bits);
            let magnitude = f64::from_bits(if bits >> 63 == 0 { !bits } else { bits }).abs();
            if magnitude >= FLOAT_EXACT_MAX { 11 } else { 9 }
        }
        [3..=u8::MAX, ..] => memchr::memchr(0, bytes).map_or(bytes.len(), |end| end + 1),
        _ => 1,
    };
    len.min(bytes.len())
}

/// The least byte string after all that begin with these bytes, of which the first is a type.
pub fn successor(bytes: &[u8]) -> Vec<u8> {
    let last = bytes.iter().rposition(|byte| *byte < u8::MAX).expect("a key begins with its type");
    [&bytes[..last], &[bytes[last] + 1]].concat()
}

/// UTF-8 has no byte 255, so adding 1 to each byte frees 0 for the end.
pub(super) fn text_key(kind: u8, text: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(text.len() + 2);
    key.push(kind);
    key.extend(text.iter().map(|byte| byte + 1));
    key.push(0);
    key
}

/// The nearest float, and for a large number its distance from that.
fn number_key(number: &Number) -> Vec<u8> {
    let integer = as_integer(number).as_ref().unwrap_or(number).as_i128();
    let float = integer.map_or_else(|| number.as_f64().unwrap_or_default(), |integer| integer as f64);
    let bits = if float < 0.0 { !float.to_bits() } else { float.to_bits() | 1 << 63 };
    let mut key = [&[3][..], &bits.to_be_bytes()].concat();
    if float.abs() >= FLOAT_EXACT_MAX {
        let beyond_integers = if float < 0.0 { i16::MIN } else { i16::MAX };
        let distance = integer.map_or(beyond_integers, |integer| (integer - float as i128) as i16);
        key.extend((distance.cast_unsigned() ^ 1 << 15).to_be_bytes());
    }
    key
}

/// The inverse of [`number_key`].
pub(super) fn number_of_key(key: &[u8]) -> Option<Number> {
    let (bits, rest) = key.strip_prefix(&[kind::NUMBER])?.split_first_chunk()?;
    let bits = u64::from_be_bytes(*bits);
    let float = f64::from_bits(if bits >> 63 == 0 { !bits } else { bits ^ 1 << 63 });
    let distance = rest.first_chunk().map(|bytes| (u16::from_be_bytes(*bytes) ^ 1 << 15).cast_signed());
    let integer = distance.and_then(|distance| Number::from_i128((float as i128).checked_add(distance.into())?));
    integer.or_else(|| Number::from_f64(float))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> Vec<u8> {
        order_key(&text.parse().unwrap())
    }

    #[test]
    fn keys_rise_with_types_and_exact_values_and_none_begins_with_another() {
        let rising = r#"null false true -1e300 -9223372036854776000.0 -9223372036854775808 -9223372036854775807 -1.5 -1
            -1e-300 0 0.1 1 9007199254740991 9007199254740992 9007199254740993 1e19 10000000000000000001
            18446744073709551615 1.8446744073709552e19 1e300 "" "\u0000" "1" "a" "a\u0000" "ab" "\uffff" "😀" [1] {}"#;
        let keys: Vec<Vec<u8>> = std::iter::once(ABSENT.to_vec()).chain(rising.split_whitespace().map(key)).collect();
        for pair in keys.windows(2) {
            assert!(successor(&pair[0]) <= pair[1], "{pair:?}");
            assert_eq!(key_len(&pair.concat()), pair[0].len(), "{pair:?}");
        }
    }

    /// `=` joins the values that are equal.
    #[test]
    fn typed_keys_rise_with_what_their_values_mean() {
        let numbers = r#"true -1e300 "-10" -9.99 "-9.9" -1e-300 0="-0.00" "0.001" 9="9.0"
            "12"="1.2e1" "12.00000000000000000001" 1e300 "x""#;
        let times = r#""0001-01-01" "1969-12-31T23:59:59Z" "2026-03-01T00:30:00+01:00"
            "2026-03-01"="2026-02-28T19:00:00-05:00" "2026-03-01T00:00:00.25Z""#;
        let utc = r#""2026-03" "2026-03-01T00:00:00Z"="2026-03-01T00:00:00.000+00:00" "2026-03-01T00:00:00.250000Z""#;
        let texts =
            r#""a" "Émile"="e\u0301MILE" "İz"="iz" "Łódź"="lodz" "Straße"="STRASSE" "Z" "ΟΔΌΣ"="οδος" "か" "が""#;
        for (name, rising) in [("number", numbers), ("time", times), ("none", utc), ("text", texts)] {
            let mut before = ABSENT.to_vec();
            for equal in rising.split_whitespace() {
                let keys: Vec<_> =
                    equal.split('=').map(|one| typed_key(name.parse().ok(), &one.parse().unwrap())).collect();
                assert!(successor(&before) <= keys[0] && keys.iter().all(|key| *key == keys[0]), "{equal}");
                assert_eq!(key_len(&keys[0].repeat(2)), keys[0].len(), "{equal}");
                before.clone_from(&keys[0]);
            }
        }
    }

    #[test]
    fn the_spelling_of_numbers_is_irrelevant() {
        for (one, other) in [("20", "20.0"), ("0", "-0.0"), ("1e19", "10000000000000000000"), ("[2.0]", "[2]")] {
            assert_eq!(key(one), key(other), "{one}");
        }
    }

    #[test]
    fn text_joins_the_spellings_of_a_word_and_keeps_other_letters_apart() {
        for (one, other) in [
            ("Œuvre", "oeuvre"),
            ("Ærø", "aero"),
            ("ǽ", "ae"),
            ("Þórður", "thordur"),
            ("Việt", "viet"),
            ("Ёлка", "елка"),
            ("за\u{301}мок", "замок"),
            ("МОИ\u{306}", "мой"),
        ] {
            assert_eq!(folded(one), folded(other));
        }
        for (one, other) in [("мой", "мои"), ("ї", "і"), ("ў", "у"), ("ѓ", "г"), ("≠", "="), ("∉", "∈"), ("≮", "<")]
        {
            assert!(!folded(one).contains(&folded(other)), "{one}");
        }
    }
}
