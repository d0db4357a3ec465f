//! The spelling of a value in a cell. An apostrophe precedes text that would be read as a formula or as another value.

use polyarch_crdt::document::{self, ValueType};
use serde_json::Value;

use super::Style;
use crate::text::quoted;

/// A spreadsheet rounds longer numbers.
const DIGITS_MAX: usize = 15;
/// Excel shows and saves larger numbers with an exponent.
const WHOLE_DIGITS_MAX: usize = 11;
const FORMULA_SIGNS: [char; 8] = ['=', '+', '-', '@', '\u{ff1d}', '\u{ff0b}', '\u{ff0d}', '\u{ff20}'];
const NUMBER_SIGNS: &str = "+-/.,:%$€£¥()eE\u{2212}\u{ff0e}";
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
/// A spreadsheet in another language saves these words in upper case.
const BOOLEANS: [&str; 9] = ["wahr", "falsch", "vrai", "faux", "verdadero", "falso", "vero", "waar", "onwaar"];
/// A spreadsheet that expects another delimiter ignores the quotes, and starts a new cell after these.
const BREAKS: [char; 4] = [',', ';', '\t', '\n'];

/// The content of a cell.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Cell<'a> {
    /// No value.
    Absent,
    /// Text that stays text.
    Text(&'a str),
    /// Text without control characters that always gets an apostrophe.
    Guarded(&'a str),
    /// An exact decimal with a point. Anything else is written as text.
    Number(&'a str),
    /// Any value. Arrays and objects are written as JSON.
    Json(&'a Value),
}

impl Cell<'_> {
    pub(super) fn spelling(self, style: Style) -> String {
        match self {
            Self::Absent => String::new(),
            Self::Guarded(text) => format!("'{}", guard_pieces(text)),
            Self::Number(text) if is_number(text) && style == Style::Semicolon => text.replace('.', ","),
            Self::Number(text) if is_number(text) => text.to_owned(),
            Self::Number(text) | Self::Text(text) => text_spelling(text),
            Self::Json(Value::String(text)) => text_spelling(text),
            Self::Json(Value::Number(number)) => Cell::Number(&number.to_string()).spelling(style),
            Self::Json(other) => guard_pieces(&other.to_string()),
        }
    }
}

fn text_spelling(text: &str) -> String {
    if text.contains(|c: char| c < ' ' && !BREAKS.contains(&c)) {
        return guard_pieces(&Value::from(text).to_string());
    }
    let is_special = |first: char| first.is_whitespace() || "'\"[{#\u{feff}".contains(first);
    let needs_guard = text.chars().next().is_none_or(is_special)
        || text.starts_with(FORMULA_SIGNS)
        || is_word(text)
        || BOOLEANS.iter().any(|word| text.eq_ignore_ascii_case(word))
        || resembles_number(text)
        || resembles_date(text);
    format!("{}{}", if needs_guard { "'" } else { "" }, guard_pieces(text))
}

/// Whether a spreadsheet could turn a code such as `007`, `1-2` or `12E3` into a number or a date.
fn resembles_number(text: &str) -> bool {
    text.contains(char::is_numeric)
        && text.chars().all(|c| c.is_numeric() || c.is_whitespace() || NUMBER_SIGNS.contains(c))
        && !text.starts_with(['e', 'E', '/'])
        && !is_time(text)
}

/// Whether a text is a date or a time in RFC 3339.
pub(crate) fn is_time(text: &str) -> bool {
    ValueType::Time.fits(&text.into())
}

/// Whether a spreadsheet in English could turn a code such as `MAR1` or `10 AM` into a date or a time.
fn resembles_date(text: &str) -> bool {
    let is_of_dates = |word: &str| {
        let word = word.to_ascii_lowercase();
        word == "am" || word == "pm" || (word.len() >= 3 && MONTHS.iter().any(|month| month.starts_with(&word)))
    };
    let mut words = text.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty());
    text.contains(char::is_numeric) && text.contains(char::is_alphabetic) && words.all(is_of_dates)
}

fn guard_pieces(text: &str) -> String {
    let mut guarded = String::with_capacity(text.len());
    for piece in text.split_inclusive(BREAKS) {
        let ends = [',', ']'];
        let is_element = guarded.ends_with(',') && piece.ends_with(ends) && is_number(piece.trim_end_matches(ends));
        if !guarded.is_empty() && !is_element && resembles_formula(piece) {
            guarded.push('\'');
        }
        guarded.push_str(piece);
    }
    guarded
}

fn resembles_formula(piece: &str) -> bool {
    piece.trim_start_matches(['\'', '"', ' ']).starts_with(FORMULA_SIGNS)
}

fn is_number(text: &str) -> bool {
    text.parse::<serde_json::Number>().is_ok()
}

/// Whether a string is a number whose value a spreadsheet keeps.
pub(super) fn is_short_decimal(text: &str) -> bool {
    let digits = |part: &str| part.bytes().filter(u8::is_ascii_digit).count();
    let whole = text.split('.').next().unwrap_or_default();
    is_number(text) && !text.contains(['e', 'E']) && digits(text) <= DIGITS_MAX && digits(whole) <= WHOLE_DIGITS_MAX
}

/// Rejects a number such as `4.00638E+12`. An export writes exponents only for JSON numbers, and in lower case.
pub(crate) fn check_is_unrounded(cell: &str, is_text: bool) -> Result<(), String> {
    let has_exponent = if is_text { cell.contains(['e', 'E']) } else { cell.contains("E+") };
    if has_exponent && is_number(&cell.replace(',', ".")) {
        let remedy = "write all its digits, or text after an apostrophe";
        return Err(format!("{} looks like a number that a spreadsheet has rounded; {remedy}", quoted(cell)));
    }
    Ok(())
}

/// The text of a cell that cannot have another type, such as a key.
pub(crate) fn text(cell: &str) -> String {
    let mut text = String::with_capacity(cell.len());
    for (index, piece) in cell.split_inclusive(BREAKS).enumerate() {
        text.push_str(piece.strip_prefix('\'').filter(|_| index == 0 || resembles_formula(piece)).unwrap_or(piece));
    }
    if cell.starts_with('"') { serde_json::from_str(&text).unwrap_or(text) } else { text }
}

/// The value of a cell that is not empty.
pub(crate) fn value(cell: &str, style: Style, is_of_strings: bool) -> Result<Value, String> {
    check_is_unrounded(cell, is_of_strings)?;
    let (mark, other, name) = if style == Style::Comma { ('.', ',', "point") } else { (',', '.', "comma") };
    let number = cell.replace(mark, ".");
    let json = match cell {
        _ if is_number(&number) && !cell.contains(other) => {
            if is_of_strings {
                return Ok(number.into());
            }
            number
        }
        _ if !cell.starts_with('\'') && resembles_number(cell) => {
            return Err(format!(
                "{} needs to be a plain number with a decimal {name}, or text after an apostrophe; name other \
                 spellings with --decimal-mark or --date-format",
                quoted(cell)
            ));
        }
        _ if is_word(cell) => cell.to_ascii_lowercase(),
        _ if cell.starts_with(['[', '{']) => text(cell),
        _ => return Ok(text(cell).into()),
    };
    document::parse(json.as_bytes()).map_err(|error| error.to_string())
}

fn is_word(text: &str) -> bool {
    ["true", "false", "null"].iter().any(|word| text.eq_ignore_ascii_case(word))
}
