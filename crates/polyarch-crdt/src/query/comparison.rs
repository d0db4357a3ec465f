//! A condition on one value, in terms of [order keys](super::order_key).

use std::ops::Range;

use serde_json::Value;
use serde_json::value::RawValue;

use super::order::{ABSENT, PRESENT, folded, kind, successor, text_key};
use super::period::{Interval, Periods};
use super::{Condition, Operator, QueryPath, Spelling, Zone};
use crate::decimal::Decimal;
use crate::document::{self, ValueType};

/// The most values of [`Operator::OneOf`].
const VALUES_MAX: usize = 1_000;

/// A condition in terms of [order keys](super::order_key).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Test {
    /// One of these keys, which are sorted and distinct.
    OneOf(Vec<Vec<u8>>),
    /// A key in this range.
    Within(Range<Vec<u8>>),
    /// Any key but this one and [`ABSENT`].
    Other(Vec<u8>),
    /// A string that begins with this text as it is stored, which the key of a time does not show.
    Spelled(String),
    /// A value that does not fit this type.
    Mistyped(ValueType),
    /// Any key but these, which are sorted and distinct.
    NoneOf(Vec<Vec<u8>>),
    /// A string that contains these bytes, and whether they are those of a key without case and accents.
    Contains(Vec<u8>, bool),
    /// A time in some periods, or outside them.
    During(Periods),
}

impl Test {
    /// `declared` is the type as which the condition's value is read.
    pub(super) fn of(
        condition: &Condition,
        path: &QueryPath,
        declared: Option<ValueType>,
        zone: Option<&Zone>,
    ) -> Result<Self, String> {
        if declared == Some(ValueType::Time)
            && let Some(periods) = periods_of(condition, path, zone)?
        {
            return Ok(Self::During(periods));
        }
        let text = match (condition.operator, &condition.value) {
            (Operator::Exists, None) => return Ok(Self::Within(vec![PRESENT[0]]..vec![PRESENT[1]])),
            (Operator::Absent, None) => return Ok(Self::OneOf(vec![ABSENT.to_vec()])),
            (Operator::Mistyped, None) => {
                return path.value_type().map(Self::Mistyped).ok_or_else(|| "its path has no type".into());
            }
            (Operator::Exists | Operator::Absent | Operator::Mistyped, Some(_)) => {
                return Err("its operator takes no value".to_owned());
            }
            (_, None) => return Err("its operator needs a value".to_owned()),
            (Operator::OneOf, Some(text)) => return keys_of(text, path, declared).map(Self::OneOf),
            (Operator::NoneOf, Some(text)) => return keys_of(text, path, declared).map(Self::NoneOf),
            (Operator::Contains, Some(text)) => {
                let is_folded = declared == Some(ValueType::Text);
                let part = part_of_string(text, declared)?.into_bytes();
                let part = if is_folded { text_key(kind::STRING, &part)[1..=part.len()].to_vec() } else { part };
                return Ok(Self::Contains(part, is_folded));
            }
            (Operator::StartsWith, Some(text)) => return Ok(Self::of_prefix(part_of_string(text, declared)?, path)),
            (_, Some(text)) => text,
        };
        let key = path.key(&operand(text, declared)?);
        let kind = key[0];
        Ok(match condition.operator {
            Operator::NotEqual => Self::Other(key),
            Operator::Less => Self::Within(vec![kind]..key),
            Operator::AtMost => Self::Within(vec![kind]..successor(&key)),
            Operator::Greater => Self::Within(successor(&key)..vec![kind + 1]),
            Operator::AtLeast => Self::Within(key..vec![kind + 1]),
            _ => Self::OneOf(vec![key]),
        })
    }

    fn of_prefix(prefix: String, path: &QueryPath) -> Self {
        let may_pass_seconds = matches!(prefix.as_bytes().get(10..), Some([b'T', _, _, b':', _, _, b':', _, _, _, ..]));
        let is_respelled = path.value_type().map_or(may_pass_seconds, |own| own.is_numeric() || own == ValueType::Time);
        if is_respelled {
            return Self::Spelled(prefix);
        }
        let key = text_key(kind::STRING, prefix.as_bytes());
        let start = &key[..key.len() - 1];
        Self::Within(start.to_vec()..successor(start))
    }

    /// Whether it holds for every value with this key.
    pub fn holds(&self, key: &[u8]) -> bool {
        match self {
            Self::OneOf(keys) => keys.binary_search_by(|one| one.as_slice().cmp(key)).is_ok(),
            Self::Within(range) => (range.start.as_slice()..range.end.as_slice()).contains(&key),
            Self::Other(other) => key != other && key != ABSENT,
            Self::NoneOf(keys) => keys.binary_search_by(|one| one.as_slice().cmp(key)).is_err(),
            Self::During(periods) => periods.decide(key) == Some(true),
            Self::Spelled(_) | Self::Mistyped(_) | Self::Contains(..) => false,
        }
    }

    /// The result for the values with this key, if all of them have the same.
    pub fn decide(&self, key: &[u8]) -> Option<bool> {
        match self {
            Self::Contains(part, true) => Some(matches!(key, [kind::STRING, text @ .., _] if contains(text, part))),
            Self::During(periods) => periods.decide(key),
            Self::Spelled(_) | Self::Mistyped(_) | Self::Contains(..) if key != ABSENT => None,
            _ => Some(self.holds(key)),
        }
    }

    /// Like [`Test::decide`], for the values with one spelling. No result depends on the offset of a time.
    #[inline]
    pub fn decide_spelled(&self, key: &[u8], spelling: Spelling) -> Option<bool> {
        match (self, spelling) {
            (Self::During(periods), Spelling::Utc | Spelling::Date) => {
                Some(periods.holds_at(key, spelling == Spelling::Date))
            }
            _ => self.decide(key),
        }
    }

    /// Whether it must hold for all values under a `*`, instead of one.
    pub fn is_about_all(&self) -> bool {
        matches!(self, Self::NoneOf(_) | Self::During(Periods { operator: Operator::NoneOf, .. }))
    }

    pub(super) fn holds_for(&self, value: &Value, key: &[u8]) -> bool {
        match self {
            Self::Spelled(prefix) => value.as_str().is_some_and(|text| text.starts_with(prefix)),
            Self::Mistyped(expected) => !expected.fits(value),
            Self::Contains(part, false) => value.as_str().is_some_and(|text| contains(text.as_bytes(), part)),
            Self::During(periods) => periods.holds_for(value, key),
            _ => self.decide(key) == Some(true),
        }
    }

    /// Whether it only asks if there is a value, or one that is `null` or has a wrong type.
    pub fn is_about_presence(&self) -> bool {
        match self {
            Self::OneOf(keys) | Self::NoneOf(keys) => keys.last().is_none_or(|last| last[0] <= kind::NULL),
            Self::Within(Range { start: key, .. }) | Self::Other(key) => key[0] <= kind::NULL,
            Self::Spelled(_) | Self::Contains(..) | Self::During(_) => false,
            Self::Mistyped(_) => true,
        }
    }

    /// Whether it has a value of this [`kind`].
    pub fn compares(&self, wanted: u8) -> bool {
        match self {
            Self::OneOf(keys) | Self::NoneOf(keys) => keys.binary_search_by_key(&wanted, |key| key[0]).is_ok(),
            Self::Within(Range { start: key, .. }) | Self::Other(key) => key[0] == wanted,
            Self::Spelled(_) | Self::Contains(..) | Self::During(_) => wanted == kind::STRING,
            Self::Mistyped(_) => true,
        }
    }

    /// Whether it selects the values before or after one.
    pub fn is_range(&self) -> bool {
        matches!(self, Self::Within(range) if (range.start.len() == 1) != (range.end.len() == 1))
    }

    /// The first and the last key with which it compares.
    pub fn bounds(&self) -> Vec<&[u8]> {
        match self {
            Self::OneOf(keys) | Self::NoneOf(keys) => {
                keys.first().into_iter().chain(keys.last()).map(Vec::as_slice).collect()
            }
            Self::Within(range) => vec![&range.start, &range.end],
            Self::Other(key) => vec![key],
            Self::Spelled(_) | Self::Contains(..) | Self::During(_) | Self::Mistyped(_) => Vec::new(),
        }
    }
}

/// Reads JSON text as a value of a type. Where the digits of a number matter, it becomes a string.
fn operand(text: &[u8], declared: Option<ValueType>) -> Result<Value, String> {
    let parsed = || document::parse(text).map_err(|error| error.to_string());
    let Some(declared) = declared else { return parsed() };
    let is_string = matches!(declared, ValueType::Text | ValueType::String);
    let value = match text {
        b"\"true\"" | b"\"false\"" if declared == ValueType::Boolean => Value::Bool(text[1] == b't'),
        b"true" | b"false" if is_string => String::from_utf8_lossy(text).into(),
        _ if Decimal::is_valid(text) && (is_string || parsed().is_err()) => String::from_utf8_lossy(text).into(),
        _ => parsed()?,
    };
    // An integer can be less than 1.5.
    if declared.fits(&value) || (declared.is_numeric() && ValueType::Number.fits(&value)) {
        return Ok(value);
    }
    Err(format!("the path has the type {declared}, so its value must be {}", declared.description()))
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    // The search would first read all of a long part.
    part.len() <= text.len() && memchr::memmem::find(text, part).is_some()
}

/// `None` if no value of a condition on a time is a period.
fn periods_of(condition: &Condition, path: &QueryPath, zone: Option<&Zone>) -> Result<Option<Periods>, String> {
    let operator = condition.operator;
    let texts = match (operator, condition.value.as_deref()) {
        (Operator::Contains | Operator::Exists | Operator::Absent | Operator::Mistyped, _) | (_, None) => {
            return Ok(None);
        }
        (Operator::OneOf | Operator::NoneOf, Some(text)) => {
            listed(text)?.into_iter().map(|one| one.get().as_bytes()).collect()
        }
        (_, Some(text)) => vec![text],
    };
    let mut intervals = Vec::new();
    let mut others = Vec::new();
    for text in texts {
        match Interval::of_period(operator, text, zone.map(|zone| &zone.0))? {
            Some(interval) => intervals.push(interval),
            None => others.push(text),
        }
    }
    if intervals.is_empty() {
        return Ok(None);
    }
    for text in others {
        intervals.push(Interval::of_key(&path.key(&operand(text, Some(ValueType::Time))?)));
    }
    Ok(Some(Periods { operator, intervals }))
}

fn listed(text: &[u8]) -> Result<Vec<&RawValue>, String> {
    let values = serde_json::from_slice::<Vec<&RawValue>>(text).ok().filter(|values| values.len() <= VALUES_MAX);
    values.ok_or_else(|| format!("its value must be an array of at most {VALUES_MAX} values"))
}

fn keys_of(text: &[u8], path: &QueryPath, declared: Option<ValueType>) -> Result<Vec<Vec<u8>>, String> {
    let key_of = |text: &RawValue| Ok(path.key(&operand(text.get().as_bytes(), declared)?));
    let mut keys = listed(text)?.into_iter().map(key_of).collect::<Result<Vec<_>, String>>()?;
    keys.sort_unstable();
    keys.dedup();
    Ok(keys)
}

fn part_of_string(text: &[u8], declared: Option<ValueType>) -> Result<String, String> {
    let part: String = serde_json::from_slice(text).map_err(|_| "its value must be a string")?;
    match declared {
        Some(ValueType::Text) => Ok(folded(&part)),
        None | Some(ValueType::String | ValueType::Time) => Ok(part),
        Some(other) => Err(format!("its operator is for strings, and the path has the type {other}")),
    }
}
