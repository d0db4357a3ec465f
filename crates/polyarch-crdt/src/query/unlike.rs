//! Comparisons whose result says nothing about the values, such as that of a date with other text.

use jiff::civil::DateTime;

use super::order::{ABSENT, kind};
use super::{Condition, Operator, QueryPath, Test, instant, is_period};
use crate::document::Declarations;

/// The beginning of a date, in which 0 is any digit.
const DATE: &[u8] = b"0000-00-00";
const YEAR_BYTES: usize = "2026".len();
const MONTH_BYTES: usize = "2026-03".len();

impl Condition {
    /// Whether it is a range of text on a path without a type, in which `"100"` is less than `"20"`. The text of an ISO
    /// date has the order of its days, so such a bound does not count.
    pub fn orders_untyped_text(&self, declarations: &Declarations) -> bool {
        let is_range =
            matches!(self.operator, Operator::Less | Operator::AtMost | Operator::Greater | Operator::AtLeast);
        let Some(bound) = self.value.as_deref().and_then(|json| serde_json::from_slice::<String>(json).ok()) else {
            return false;
        };
        is_range && !is_iso_date(&bound) && declarations.type_of(&self.path).is_none()
    }
}

impl Test {
    /// Whether it compares the value that has this key with one of another type or meaning.
    pub fn is_unlike(&self, path: &QueryPath, key: &[u8]) -> bool {
        if key == ABSENT || key[0] == kind::NULL || self.is_about_presence() {
            return false;
        }
        let reads_spelling = matches!(self, Self::Spelled(_) | Self::Contains(..));
        (!reads_spelling && !path.fits_key(key)) || !self.compares(key[0]) || self.orders_date_as_text(path, key)
    }

    /// Whether it is a range over untyped strings, and the order of their text is not that of their dates.
    pub fn orders_date_as_text(&self, path: &QueryPath, key: &[u8]) -> bool {
        let Self::Within(range) = self else { return false };
        if !self.is_range() || path.value_type().is_some() {
            return false;
        }
        let bound = if range.start.len() == 1 { &range.end } else { &range.start };
        let ([kind::STRING, bound @ .., _], [kind::STRING, value @ .., _]) = (&bound[..], key) else { return false };
        let [bound, value] = [bound, value].map(Beginning::of);
        bound.has_local_date()
            || (bound.date_bytes() >= Some(MONTH_BYTES) && value.date_bytes() < Some(YEAR_BYTES))
            || (value.date_bytes() >= Some(MONTH_BYTES) && bound.date_bytes().is_none() && bound.has_digit())
    }

    /// Whether it selects an untyped time only because that is spelled unlike a bound on the same day or in the same month.
    /// As text, `2026-03-01T10:00:00Z` is greater than `2026-03-01`.
    pub(super) fn divides_period(&self, path: &QueryPath, key: &[u8]) -> bool {
        let bounds = match self {
            Self::Within(_) if self.is_range() => self.bounds(),
            Self::Other(other) => vec![&other[..]],
            Self::NoneOf(keys) => keys.iter().map(Vec::as_slice).collect(),
            _ => return false,
        };
        let [kind::STRING, value @ .., end] = key else { return false };
        let divides = |bound: &[u8]| {
            let [kind::STRING, bound @ .., _] = bound else { return false };
            let is_inside = value.starts_with(bound) && !self.holds(&[&[kind::STRING], bound, &[*end]].concat());
            let separators = value.get(DATE.len()).zip(bound.get(DATE.len()));
            let has_other_separator =
                separators.is_some_and(|(own, other)| own != other && value[..DATE.len()] == bound[..DATE.len()]);
            Beginning::of(bound).date_bytes() >= Some(MONTH_BYTES) && (is_inside || has_other_separator)
        };
        path.value_type().is_none() && bounds.into_iter().any(divides)
    }

    /// Whether it is a range of times, and the value with this key is no time.
    pub fn excludes_misfit(&self, path: &QueryPath, key: &[u8]) -> bool {
        let is_range = match self {
            Self::During(periods) => !periods.excludes(),
            _ => self.is_range() && !self.is_about_presence(),
        };
        is_range && key.first() == Some(&kind::STRING) && !path.fits_key(key)
    }
}

/// Whether a text is a month, or a date with or without a time.
fn is_iso_date(text: &str) -> bool {
    let has_time = || instant::parse(text).is_some() || text.parse::<DateTime>().is_ok();
    text.len() >= MONTH_BYTES && (is_period(text) || (text.get(..DATE.len()).is_some_and(is_period) && has_time()))
}

/// The first bytes of a string, with 0 for each digit.
struct Beginning {
    bytes: [u8; DATE.len()],
    len: usize,
}

impl Beginning {
    /// An order key has each byte of its string plus 1.
    fn of(key_text: &[u8]) -> Self {
        let mut bytes = [0; DATE.len()];
        for (own, stored) in bytes.iter_mut().zip(key_text) {
            let byte = stored.wrapping_sub(1);
            *own = if byte.is_ascii_digit() { b'0' } else { byte };
        }
        Self { bytes, len: key_text.len().min(DATE.len()) }
    }

    /// Its length, if a date of RFC 3339 begins like it.
    fn date_bytes(&self) -> Option<usize> {
        DATE.starts_with(&self.bytes[..self.len]).then_some(self.len)
    }

    fn has_digit(&self) -> bool {
        self.bytes.contains(&b'0')
    }

    /// Whether it is a date that ends with its year, such as 1/3/2026.
    fn has_local_date(&self) -> bool {
        let mut parts = self.bytes[..self.len].split(|byte| b"./-".contains(byte));
        let is_short = |part: &[u8]| part == b"0" || part == b"00";
        parts.next().is_some_and(is_short)
            && parts.next().is_some_and(is_short)
            && parts.next().is_some_and(|year| year.starts_with(b"0000"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::document::{Declarations, ValueType};
    use crate::query::{Condition, Evaluation, Operator, Parser};

    /// Whether `/a OPERATOR operand` selects the value, and whether that compares unlike values.
    fn result(declared: Option<ValueType>, operator: Operator, operand: &Value, value: &Value) -> (bool, bool) {
        let mut declarations = Declarations::NONE;
        declarations.types = declared.map(|declared| ("/a".parse().unwrap(), declared)).into_iter().collect();
        let filter = Parser::new(&declarations, &[]).unwrap().filter(&[Condition::new("/a", operator, operand)]);
        let filter = filter.unwrap();
        let document = Evaluation::of_value(json!({"a": value}));
        (filter.matches_observed(&document, &mut |_, _, _, _| {}), filter.unlike_match(&document).is_some())
    }

    #[test]
    fn a_date_and_other_text_are_unlike() {
        for (operand, value, is_unlike) in [
            ("2026-01-01", "01/03/2027", true),
            ("2026-01-01", "", true),
            ("2026-01", "2025-3-1", true),
            ("31.12.2026", "01.03.2027", true),
            ("3/1/26", "2027-01-01", true),
            ("2026-01-01", "2025-12-31T23:00:00+01:00", false),
            ("2026-01-01", "2025", false),
            ("2027", "2026-01-01", false),
            ("m", "ada", false),
        ] {
            assert_eq!(result(None, Operator::Less, &json!(operand), &json!(value)), (true, is_unlike), "{value}");
        }
    }

    #[test]
    fn a_range_of_text_has_no_order_without_a_type_unless_its_bound_is_an_iso_date() {
        let mut typed = Declarations::NONE;
        typed.types = [("/a".parse().unwrap(), ValueType::String)].into_iter().collect();
        for (bound, is_unordered) in [
            (json!("20,00"), true),
            (json!("8001"), true),
            (json!("m"), true),
            (json!("2026-3-1"), true),
            (json!("01.03.2026"), true),
            (json!("2026-03-01..2026-04-01"), true),
            (json!("20260301"), true),
            (json!("2026-03-01 09:30"), false),
            (json!("2026-03"), false),
            (json!("2026-03-01"), false),
            (json!("2026-03-01T09:30:00Z"), false),
            (json!(20), false),
        ] {
            let range = Condition::new("/a", Operator::Less, &bound);
            assert_eq!(range.orders_untyped_text(&Declarations::NONE), is_unordered, "{bound}");
            assert!(!range.orders_untyped_text(&typed), "{bound}");
            assert!(!Condition::new("/a", Operator::Equal, &bound).orders_untyped_text(&Declarations::NONE), "{bound}");
        }
    }

    #[test]
    fn an_untyped_time_is_unlike_the_day_that_has_it() {
        let value = json!("2026-03-15T10:00:00Z");
        for (operator, operand, is_unlike) in [
            (Operator::Greater, json!("2026-03-15"), true),
            (Operator::Greater, json!("2026-03"), true),
            (Operator::Greater, json!("2026-03-15 12:00:00"), true),
            (Operator::NotEqual, json!("2026-03-15"), true),
            (Operator::NoneOf, json!(["2026-01-01", "2026-03-15", "2026-05-01"]), true),
            (Operator::Greater, json!("2026-03-14"), false),
            (Operator::Greater, json!("2026-03-15T09:00:00Z"), false),
            (Operator::AtLeast, json!("2026-03-15"), false),
            (Operator::Less, json!("2026-03-16"), false),
            (Operator::NotEqual, json!("2026-03-16"), false),
        ] {
            assert_eq!(result(None, operator, &operand, &value), (true, is_unlike), "{operator:?} {operand}");
        }
    }

    #[test]
    fn only_a_comparison_that_selects_counts() {
        assert_eq!(result(None, Operator::NotEqual, &json!(1), &json!("1")), (true, true));
        assert_eq!(result(None, Operator::NotEqual, &json!(1), &json!(null)), (true, false));
        assert_eq!(result(None, Operator::Less, &json!("2026-01-01"), &json!("never")), (false, false));
    }

    #[test]
    fn text_that_is_no_time_is_in_no_range_of_times() {
        for operand in ["2026-01-01", "2026-01-01T10:00:00Z"] {
            for (operator, value) in [(Operator::Less, "01/03/2027"), (Operator::AtMost, ""), (Operator::Greater, "x")]
            {
                assert_eq!(result(Some(ValueType::Time), operator, &json!(operand), &json!(value)), (false, false));
            }
        }
        assert!(!result(Some(ValueType::Time), Operator::Equal, &json!("2026-02"), &json!("2026-02-30")).0);
    }

    #[test]
    fn a_prefix_that_is_no_period_is_that_of_the_stored_text() {
        for prefix in ["2026-03-01T00:3", "2026-03-01T00:30", "2026-03-01T00:30:00"] {
            let stored = json!("2026-03-01T00:30:00+01:00");
            assert!(result(Some(ValueType::Time), Operator::StartsWith, &json!(prefix), &stored).0, "{prefix}");
        }
    }
}
