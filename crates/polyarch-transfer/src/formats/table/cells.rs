//! The types of a table's columns, and the JSON values of their cells.

use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::document::{self, Declarations, DocumentError, ValueType, member_path};
use serde_json::Value;

use super::forms::ColumnForm;
use super::times::{TimeError, TimeOptions};
use crate::text::quoted;

/// Longer strings of digits are codes, such as the numbers of accounts.
const INFERRED_DIGITS_MAX: usize = 15;
/// The most columns that a note names.
const NAMED_MAX: usize = 10;
/// What databases print for a missing value that is not text.
const NULL_MARKERS: [&str; 3] = ["\\N", "NULL", "null"];
const CURRENCIES: [char; 5] = ['$', '€', '£', '¥', '₹'];

/// What the user and the keyspace specify about types.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Typing {
    /// `None` unless the keyspace has documents.
    pub(crate) declarations: Option<Declarations>,
    /// Whether values without a declared type get an inferred one.
    pub infers: bool,
    /// The decimal mark of numbers, `.` or `,`.
    pub decimal_mark: Option<char>,
    /// The formats and the zone of times.
    pub times: TimeOptions,
    /// The cells that stand for `null`, in any column.
    pub nulls: Vec<String>,
    /// The top-level members that the keyspace declares. A column gets the name that differs from its own only in case.
    pub declared_names: Vec<String>,
}

impl Typing {
    /// Whether the user has stated how cells are spelled.
    pub(crate) fn has_spellings(&self) -> bool {
        self.decimal_mark.is_some()
            || !self.nulls.is_empty()
            || !self.times.formats.is_empty()
            || self.times.zone.is_some()
    }
}

/// Converts the cells of one column.
#[derive(Debug, Clone)]
pub(super) struct Column {
    name: String,
    declared: Option<ValueType>,
    /// Whether only `@sum` declares it, which allows other values.
    is_lenient: bool,
    pub(super) form: ColumnForm,
    /// The type that all cells so far suggest.
    suggested: Option<ValueType>,
    /// Countries with a decimal comma have other delimiters.
    is_comma_separated: bool,
    /// Whether a number was read with a decimal point, and with a decimal comma.
    marks: [bool; 2],
    /// Whether a cell's text is not its number in JSON, or may not be.
    is_localized: bool,
    /// Whether a cell is a time or a date in another spelling than queries compare.
    has_printed_times: bool,
    /// The sign of the first amount that had one.
    currency: Option<char>,
    /// What messages call it.
    noun: &'static str,
}

impl Column {
    pub(super) fn new(name: &str, is_key: bool, delimiter: u8, typing: &Typing) -> Self {
        let path = member_path("", name);
        let declarations = typing.declarations.as_ref();
        Self {
            name: name.to_owned(),
            declared: declarations.and_then(|all| all.type_of(&path)),
            is_lenient: declarations.is_some_and(|all| all.types.at(&path).is_none()),
            form: ColumnForm::of(&path, typing),
            suggested: (is_key && !typing.infers).then_some(ValueType::String),
            is_comma_separated: delimiter == b',',
            marks: [false; 2],
            is_localized: false,
            has_printed_times: false,
            currency: None,
            noun: "column",
        }
    }

    /// Gives a column without a declaration the type that all its cells have suggested.
    pub(super) fn infer(&mut self) {
        self.form.rewind();
        self.is_lenient &= self.declared.is_some();
        // Times that need no conversion stay as they are.
        self.declared =
            self.declared.or(self.suggested.filter(|own| *own != ValueType::Time || self.has_printed_times));
    }

    /// An empty cell of another type than a string is `null`.
    pub(super) fn value(&mut self, cell: &str, typing: &Typing) -> Result<Value, String> {
        let text = cell.trim();
        if typing.nulls.iter().any(|marker| marker == text) {
            return Ok(Value::Null);
        }
        let value = match self.declared {
            None if self.form.is_array() => return self.array(cell),
            None => {
                self.observe(text, typing);
                return Ok(cell.into());
            }
            Some(ValueType::Text | ValueType::String) => return Ok(cell.into()),
            Some(_) if text.is_empty() || NULL_MARKERS.contains(&text) => return Ok(Value::Null),
            Some(ValueType::Boolean) => declared_boolean(text).map(Value::from),
            Some(ValueType::Time) => typing.times.read(text).ok().map(Value::from),
            Some(_) => {
                self.number(text, typing).map_err(|cause| format!("{} {}: {cause}", self.noun, quoted(&self.name)))?
            }
        };
        match (value, self.declared) {
            (Some(value), Some(declared)) if declared.fits(&value) => Ok(value),
            (_, Some(declared)) if !self.is_lenient => Err(self.misfit(declared, text, typing)),
            _ => Ok(cell.into()),
        }
    }

    /// The elements of a set or a list are a JSON array. No delimiter is guessed, because an element can contain any.
    fn array(&self, cell: &str) -> Result<Value, String> {
        let text = cell.trim();
        if text.is_empty() {
            return Ok(Value::Array(Vec::new()));
        }
        if NULL_MARKERS.contains(&text) {
            return Ok(Value::Null);
        }
        match text.starts_with('[').then(|| document::parse(text.as_bytes())) {
            Some(Ok(array)) => Ok(array),
            None | Some(Err(DocumentError::NotJson(_))) => Ok(cell.into()),
            Some(Err(error)) => Err(format!("{} {}: {error}", self.noun, quoted(&self.name))),
        }
    }

    fn number(&mut self, cell: &str, typing: &Typing) -> Result<Option<Value>, String> {
        if self.declared == Some(ValueType::Integer) {
            check_has_all_digits(cell)?;
        }
        let currency = cell.chars().find(|sign| CURRENCIES.contains(sign));
        if currency.is_some_and(|sign| *self.currency.get_or_insert(sign) != sign) {
            return Err(format!("{} has another currency than the earlier rows", quoted(cell)));
        }
        let text = without_currency(cell);
        if typing.decimal_mark.is_none() && self.is_ambiguous(&text) {
            let remedy = "name the decimal mark with --decimal-mark";
            return Err(format!("{} can have a decimal mark or a separator of thousands; {remedy}", quoted(cell)));
        }
        self.note_mark(&text);
        Ok(plain_number(&text, typing.decimal_mark).as_deref().and_then(exact_number))
    }

    fn misfit(&self, declared: ValueType, text: &str, typing: &Typing) -> String {
        let has_digits = text.contains(|c: char| ('1'..='9').contains(&c));
        let remedy = match typing.times.read(text) {
            Err(error) if declared == ValueType::Time && has_digits => error.remedy(),
            _ if declared.is_numeric() && has_digits => "Correct it; a number has no spaces, unit or final sign",
            _ => "If that means no value, name it with --null",
        };
        let verb = if self.noun == "column" { "has" } else { "is converted to" };
        let expected = declared.description();
        format!(
            "{} {} {verb} the type {declared}, so it needs {expected}; found {}. {remedy}",
            self.noun,
            quoted(&self.name),
            quoted(text)
        )
    }

    /// `1,234` is a thousand in English, and little more than one in German.
    fn is_ambiguous(&self, text: &str) -> bool {
        let readings = ['.', ','].map(|mark| plain_number(text, Some(mark)));
        let expects_point = (self.is_comma_separated && self.currency != Some('€')) || self.marks[0];
        (!expects_point || text.contains(',')) && matches!(&readings, [Some(one), Some(other)] if one != other)
    }

    fn note_mark(&mut self, text: &str) {
        let [with_point, with_comma] = ['.', ','].map(|mark| plain_number(text, Some(mark)));
        if with_point != with_comma {
            self.marks[usize::from(with_point.is_none())] = true;
        }
    }

    fn observe(&mut self, text: &str, typing: &Typing) {
        self.has_printed_times = self.has_printed_times || is_printed_time(text) || typing.times.has_format(text);
        if text.is_empty() || self.suggested == Some(ValueType::String) {
            return;
        }
        self.is_localized |= plain_number(text, typing.decimal_mark).is_some_and(|plain| plain != text)
            || (typing.decimal_mark.is_none() && self.is_ambiguous(text));
        // Without a stated mark, several dots are more likely an address or a version.
        let is_dotted = typing.decimal_mark.is_none() && text.matches('.').count() > 1 && !text.contains(',');
        let is_quantity = |number: String| {
            let digits = number.trim_start_matches('-');
            let whole = digits.split('.').next().unwrap_or_default();
            let is_code = whole.len() > INFERRED_DIGITS_MAX || (whole.len() > 1 && whole.starts_with('0'));
            !is_code && whole.bytes().all(|byte| byte.is_ascii_digit())
        };
        let own = match text {
            _ if boolean(text).is_some() => ValueType::Boolean,
            _ if !is_dotted && plain_number(text, typing.decimal_mark).is_some_and(is_quantity) => ValueType::Number,
            _ if matches!(typing.times.read(text), Ok(_) | Err(TimeError::Ambiguous | TimeError::SeveralFormats)) => {
                ValueType::Time
            }
            _ => ValueType::String,
        };
        self.suggested =
            Some(if self.suggested.is_none_or(|earlier| earlier == own) { own } else { ValueType::String });
    }
}

/// A stored value with another type. A string is read like a cell.
pub(crate) fn converted(
    path: &str,
    value: Value,
    wanted: ValueType,
    typing: &Typing,
    currency: Option<char>,
) -> Result<Value, String> {
    let text = match &value {
        Value::String(text) if wanted != ValueType::Time || !wanted.fits(&value) => text.clone(),
        _ if wanted.fits(&value) => return Ok(value),
        Value::Number(_) | Value::Bool(_) if !wanted.is_numeric() => value.to_string(),
        _ => return Err(wanted.error(path, &value).to_string()),
    };
    // The first amount cannot choose the currency, because a repetition would start with another.
    let other = text.chars().find(|sign| CURRENCIES.contains(sign) && Some(*sign) != currency);
    if let Some(sign) = other.filter(|_| wanted.is_numeric()) {
        return Err(format!("field {} has {}; --currency '{sign}' drops the sign", quoted(path), quoted(&text)));
    }
    // This delimiter implies no decimal mark.
    Column { declared: Some(wanted), noun: "field", ..Column::new(path, false, b';', typing) }.value(&text, typing)
}

/// A file has one decimal mark. With both, `1.200` was probably meant as a thousand and more.
pub(super) fn check_marks(columns: &[Column], typing: &Typing) -> Result<(), String> {
    match [0, 1].map(|mark| columns.iter().find(|column| column.marks[mark])) {
        [Some(point), Some(comma)] if typing.decimal_mark.is_none() => Err(format!(
            "column {} has a decimal comma, and column {} was read with a decimal point; import the file again with \
             --replace and --decimal-mark",
            quoted(&comma.name),
            quoted(&point.name)
        )),
        _ => Ok(()),
    }
}

/// What turns the columns of [`numeric_names`] into numbers.
pub(super) fn remedy(columns: &[Column]) -> &'static str {
    if columns.iter().any(|one| one.is_localized && one.suggested == Some(ValueType::Number)) {
        return "import the file again with --replace --infer-types. A later type cannot read their separators";
    }
    "run `polyarch keyspace type`, or import the file again with --replace --infer-types"
}

/// The names of the columns without a type whose cells are all numbers.
pub(super) fn numeric_names(columns: &[Column]) -> Option<String> {
    names(columns, |one| one.suggested == Some(ValueType::Number))
}

/// Notes about the columns without a type that have times as databases and spreadsheets print them.
pub(super) fn time_notes(columns: &[Column], typing: &Typing) -> impl Iterator<Item = String> {
    let [readable, others] = [true, false].map(|is_readable| {
        names(columns, |one| one.has_printed_times && (one.suggested == Some(ValueType::Time)) == is_readable)
    });
    let stay = |names| format!("the times in {names} are stored as text, which queries do not compare as times");
    let readable = readable.map(|names| {
        if typing.infers {
            format!("reading {names} as times")
        } else {
            stay(names) + "; import the file again with --replace --infer-types"
        }
    });
    let remedy = "; --infer-types converts them if --date-format names their format, and --zone any missing offset";
    readable.into_iter().chain(others.map(|names| stay(names) + remedy))
}

fn names(columns: &[Column], is_named: impl Fn(&Column) -> bool) -> Option<String> {
    let named = columns.iter().filter(|one| one.declared.is_none() && is_named(one));
    let mut names: Vec<String> = named.map(|one| quoted(&one.name)).take(NAMED_MAX + 1).collect();
    if let Some(last) = names.get_mut(NAMED_MAX) {
        *last = "and more".to_owned();
    }
    (!names.is_empty()).then(|| names.join(", "))
}

/// Rejects `4.00638E+12`, which is how a spreadsheet saves an integer of 12 or more digits.
pub(super) fn check_has_all_digits(cell: &str) -> Result<(), String> {
    let Some((digits, exponent)) = cell.split_once("E+") else { return Ok(()) };
    let is_long = exponent.parse::<u8>().is_ok_and(|exponent| exponent >= 11);
    if is_long && digits.replace(',', ".").parse::<f64>().is_ok_and(|digits| (1.0..10.0).contains(&digits.abs())) {
        let remedy = "format its column as text, and enter it again";
        return Err(format!("{} looks like a number that a spreadsheet has rounded; {remedy}", quoted(cell)));
    }
    Ok(())
}

/// A JSON number, or a decimal string if that would lose digits.
pub(crate) fn exact_number(text: &str) -> Option<Value> {
    let exact = Decimal::parse(text.as_bytes())?;
    let nearest = exact.to_json();
    Some(if Decimal::of_json(&nearest) == exact { document::normalized(nearest.into()) } else { text.into() })
}

/// A number with a decimal point, and without separators of thousands.
fn plain_number(text: &str, mark: Option<char>) -> Option<String> {
    let Some(mark) = mark else { return plain_number(text, Some('.')).or_else(|| plain_number(text, Some(','))) };
    let (whole, fraction) =
        text.split_once(mark).map_or((text, String::new()), |(whole, rest)| (whole, format!(".{rest}")));
    let groups: Vec<&str> = whole.split(['.', ',', '\'', '\u{2019}', '\u{a0}', '\u{202f}']).collect();
    let first = groups[0].trim_start_matches('-');
    let is_grouped =
        (1..=3).contains(&first.len()) && !first.starts_with('0') && groups[1..].iter().all(|group| group.len() == 3);
    let plain = groups.concat() + &fraction;
    ((groups.len() == 1 || is_grouped) && Decimal::is_valid(plain.as_bytes())).then_some(plain)
}

/// An amount such as `-$5.00`, `($5.00)` or `5,00 €` as a signed number.
fn without_currency(text: &str) -> String {
    let negated = text.strip_prefix(['-', '\u{2212}']).or_else(|| text.strip_prefix('(')?.strip_suffix(')'));
    let amount = negated.unwrap_or(text);
    let number = amount.strip_prefix(CURRENCIES).or_else(|| amount.strip_suffix(CURRENCIES)).unwrap_or(amount);
    [if negated.is_some() { "-" } else { "" }, number.trim()].concat()
}

fn declared_boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "1" => Some(true),
        "false" | "f" | "no" | "n" | "0" => Some(false),
        _ => None,
    }
}

fn boolean(text: &str) -> Option<bool> {
    text.to_ascii_lowercase().parse().ok()
}

/// Whether a cell is a date, with or without a time of day, in another form than RFC 3339.
fn is_printed_time(text: &str) -> bool {
    if !text.starts_with(|first: char| first.is_ascii_digit()) {
        return false;
    }
    let (date, clock) = text.split_once([' ', 'T']).unwrap_or((text, ""));
    let mut digits = date.split(['-', '/', '.']).map(|part| part.parse::<u16>().map_or(0, |_| part.len()));
    let is_date = match [(); 4].map(|()| digits.next()) {
        [Some(4), Some(1..=2), Some(1..=2), None] | [Some(1..=2), Some(1..=2), Some(4), None] => true,
        [Some(1..=2), Some(1..=2), Some(2), None] => !clock.is_empty(),
        _ => false,
    };
    is_date && (clock.is_empty() || clock.contains(':')) && (text.contains(' ') || !ValueType::Time.fits(&text.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The JSON of a column's cells after both passes, or the first error.
    fn inferred(delimiter: u8, decimal_mark: Option<char>, cells: &str) -> String {
        let typing = Typing { infers: true, decimal_mark, ..Typing::default() };
        let mut column = Column::new("a", false, delimiter, &typing);
        cells.split('|').for_each(|cell| _ = column.value(cell, &typing).unwrap());
        column.infer();
        let values: Result<Value, _> = cells.split('|').map(|cell| column.value(cell, &typing)).collect();
        check_marks(&[column], &typing).and(values).map_or_else(|error| error, |values| values.to_string())
    }

    #[test]
    fn a_column_is_typed_as_a_whole_and_codes_stay_text() {
        assert_eq!(inferred(b',', None, "9.99||-0.5|1,234.50|1.234"), "[9.99,null,-0.5,1234.5,1.234]");
        assert_eq!(inferred(b';', None, "9,99|1.234,50|0,125"), "[9.99,1234.5,0.125]");
        assert_eq!(inferred(b';', Some(','), "1.234|1,234"), "[1234,1.234]");
        assert_eq!(inferred(b',', None, "TRUE|false"), "[true,false]");
        for code in [
            "01067",
            "4111111111111111",
            "+4930123",
            "12E3",
            "192.168.100.200",
            "NaN",
            "n/a",
            "8-15",
            "E0000012",
            "000000",
        ] {
            assert_eq!(inferred(b',', None, &format!("1|{code}")), format!(r#"["1","{code}"]"#));
        }
        for (delimiter, ambiguous) in
            [(b',', "1,234"), (b';', "1.234"), (b'\t', "1.200"), (b',', "1.234|12,50"), (b';', "1.5|1,5")]
        {
            assert!(inferred(delimiter, None, ambiguous).contains("--decimal-mark"));
        }
    }

    #[test]
    fn the_times_of_databases_are_converted_and_those_of_spreadsheets_are_reported() {
        let printed = "2025-05-13 10:00:00.000Z||2025-05-13 09:55:16 -0400|2025-05-13 10:00:00 UTC|2025-05-13";
        let converted =
            r#"["2025-05-13T10:00:00.000Z",null,"2025-05-13T09:55:16-04:00","2025-05-13T10:00:00Z","2025-05-13"]"#;
        assert_eq!(inferred(b',', None, printed), converted);
        let typing = Typing { infers: true, ..Typing::default() };
        for (cells, notes) in [("2025-05-13 10:00|5/13/25 9:00 AM|22.02.2018", 1), ("2025-05-13|1.2.10|555-12-3456", 0)]
        {
            for cell in cells.split('|') {
                let mut column = Column::new("a", false, b',', &typing);
                assert_eq!(column.value(cell, &typing).unwrap(), cell);
                assert_eq!(
                    time_notes(&[column], &typing).filter(|note| note.contains("--zone")).count(),
                    notes,
                    "{cell}"
                );
            }
        }
    }

    #[test]
    fn a_cell_of_a_sum_or_a_set_is_converted_if_it_fits() {
        let mut declarations = Declarations::NONE;
        let forms = [("/qty", "@sum"), ("/tags", "@set")];
        declarations.forms.extend(forms.map(|(pattern, form)| (pattern.parse().unwrap(), form.parse().unwrap())));
        let typing = Typing { declarations: Some(declarations), ..Typing::default() };
        for (name, cell, expected) in [
            ("qty", "10", "10"),
            ("qty", "many", r#""many""#),
            ("qty", "", "null"),
            ("tags", r#" ["x", 2]"#, r#"["x",2]"#),
            ("tags", "", "[]"),
            ("tags", "\\N", "null"),
            ("tags", "[x,y]", r#""[x,y]""#),
            ("tags", "12345678901234567890123", r#""12345678901234567890123""#),
            ("other", "[1]", r#""[1]""#),
        ] {
            assert_eq!(Column::new(name, false, b',', &typing).value(cell, &typing).unwrap().to_string(), expected);
        }
        let mut column = Column::new("tags", false, b',', &typing);
        assert!(column.value("[12345678901234567890123]", &typing).unwrap_err().contains("column `tags`"));
    }

    #[test]
    fn a_rounded_number_is_no_integer() {
        let read = |text: &str, wanted| converted("/a", text.into(), wanted, &Typing::default(), None);
        assert!(read("4.00638E+12", ValueType::Integer).unwrap_err().contains("rounded"));
        assert!(read("6.02E+23", ValueType::Number).is_ok());
    }

    #[test]
    fn euros_imply_no_decimal_point() {
        let typing = Typing::default();
        let mut column = Column::new("a", false, b',', &typing);
        assert!(column.number("€1.200", &typing).unwrap_err().contains("--decimal-mark"));
    }

    #[test]
    fn only_a_cell_without_a_value_is_suggested_as_null() {
        let cause = |text: &str, wanted| converted("/a", text.into(), wanted, &Typing::default(), None).unwrap_err();
        assert!(cause("0000-00-00", ValueType::Time).contains("--null"));
        assert!(!cause("5,00 EUR", ValueType::Number).contains("--null"));
    }
}
