//! What a spreadsheet does to the cells that its user has not edited.

use std::ops::RangeInclusive;

use serde_json::Value;

/// A spreadsheet can save a fraction with 9 digits, and an integer with 15.
const FRACTION_ERROR_MAX: f64 = 1e-9;
const INTEGER_ERROR_MAX: f64 = 1e-14;
const PLAIN_NUMBER_MIN: f64 = 1e-5;
const SHOWN_DIGITS_MAX: usize = 10;
/// The years that two digits can mean.
const SHORT_YEARS: RangeInclusive<i16> = 1969..=2068;

/// Why a new value is more likely the work of the spreadsheet than of its user.
pub(super) fn damage(old: Option<&Value>, new: &Value) -> Option<&'static str> {
    if old.is_some_and(|old| has_lost_decimal_mark(old, new)) {
        return Some("which has lost its decimal mark; open the export in the language of its numbers");
    }
    let text = new.as_str()?;
    if is_formula_error(text) {
        return Some("which is the error of a formula");
    }
    match old? {
        Value::Number(_) | Value::Bool(_) | Value::Array(_) => {
            Some("which is text; change its type with `polyarch patch`")
        }
        Value::String(old) if has_lost_letters(old, text) => Some("which has lost letters; save the file as UTF-8"),
        Value::String(old) if is_misdecoded(old, text) => Some("which has wrong letters; open the export as UTF-8"),
        Value::String(old) if has_other_century(old, text) => Some("which has another century; write the whole year"),
        _ => None,
    }
}

/// In another language, the mark of `1.125` separates thousands.
fn has_lost_decimal_mark(old: &Value, new: &Value) -> bool {
    let [old, new] = [old, new].map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    let Some((whole, fraction)) = old.split_once('.') else { return false };
    let joined = [whole, fraction].concat().parse::<i64>().ok();
    fraction.len() == 3 && joined.is_some_and(|joined| new.parse() == Ok(joined) && joined != 0)
}

fn is_formula_error(text: &str) -> bool {
    let is_named = text.starts_with('#') && (text.ends_with(['!', '?']) || ["#N/A", "#NV"].contains(&text));
    // LibreOffice has numbers for some.
    let number = text.strip_prefix("Err:").or_else(|| text.strip_prefix("Fehler:"));
    let is_numbered = number.and_then(|number| number.parse().ok()).is_some_and(|number| (500..600).contains(&number));
    is_numbered || (is_named && !text.contains(char::is_lowercase))
}

fn has_lost_letters(old: &str, new: &str) -> bool {
    let marks = |text: &str| text.matches('?').count();
    marks(new) > marks(old) && old.chars().any(|letter| letter > '\u{ff}' && !new.contains(letter))
}

/// Whether each byte of the UTF-8 has become a letter, as in `MÃ¼ller`.
fn is_misdecoded(old: &str, new: &str) -> bool {
    let is_alike = |(byte, letter): (u8, char)| match byte {
        // Here, Windows-1252 differs from Latin-1.
        0x80..=0x9f => !letter.is_ascii(),
        _ => char::from(byte) == letter,
    };
    !old.is_ascii() && old.len() == new.chars().count() && old.bytes().zip(new.chars()).all(is_alike)
}

fn has_other_century(old: &str, new: &str) -> bool {
    let date = |text: &str| text.get(..10)?.parse::<jiff::civil::Date>().ok();
    let Some((old, new)) = date(old).zip(date(new)) else { return false };
    let is_same_day = (old.year() % 100, old.month(), old.day()) == (new.year() % 100, new.month(), new.day());
    is_same_day && !SHORT_YEARS.contains(&old.year()) && SHORT_YEARS.contains(&new.year())
}

/// Whether a value only lacks the last digits of a long number, or the seconds of a time.
pub(super) fn is_rounded(old: &Value, new: &Value) -> bool {
    let time = |value: &Value| value.as_str()?.parse::<jiff::Timestamp>().ok().map(|time| time.as_second());
    if let Some((exact, saved)) = time(old).zip(time(new)) {
        return [exact, exact - exact.rem_euclid(60)].contains(&saved);
    }
    let digits = |value: &Value| value.to_string().replace('.', "").trim_end_matches('0').len();
    let Some((exact, saved)) = old.as_f64().zip(new.as_f64()) else { return false };
    // A small number is saved with an exponent and three digits.
    if exact.abs() < PLAIN_NUMBER_MIN && format!("{exact:.2e}").parse() == Ok(saved) {
        return true;
    }
    let error_max = if old.is_f64() { FRACTION_ERROR_MAX } else { INTEGER_ERROR_MAX };
    digits(old) > SHOWN_DIGITS_MAX
        && digits(new) < digits(old)
        && (exact - saved).abs() <= error_max * exact.abs().max(1.0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn damage_is_told_from_a_similar_edit() {
        for (old, damaged, edited) in [
            (json!(1.125), json!(1125), json!(1126)),
            (json!(-0.125), json!(-125), json!(0)),
            (json!("1.500"), json!("1500"), json!("15")),
            (json!("x"), json!("Err:502"), json!("Err:12")),
            (json!("Müller"), json!("MÃ¼ller"), json!("Mueller")),
            (json!("5 €"), json!("5 â‚¬"), json!("5 EUR")),
            (json!("1965-03-14"), json!("2065-03-14"), json!("1966-03-14")),
            (json!("2070-03-14T09:00:00Z"), json!("1970-03-14T09:00:00Z"), json!("2170-03-14T09:00:00Z")),
        ] {
            assert!(damage(Some(&old), &damaged).is_some(), "{damaged}");
            assert_eq!(damage(Some(&old), &edited), None, "{edited}");
        }
        assert_eq!(damage(Some(&json!(1.5)), &json!(15)), None);
    }

    #[test]
    fn a_small_number_with_three_digits_is_rounded() {
        assert!(is_rounded(&json!(1.2345e-7), &json!(1.23e-7)));
        assert!(!is_rounded(&json!(1.2345e-7), &json!(1.24e-7)) && !is_rounded(&json!(1.2345), &json!(1.23)));
    }
}
