//! Conditions on times whose values are periods, such as `2026-03` or `2026-03-31[Europe/Paris]`.
//!
//! A period is a range of order keys. Near its ends, a key does not show whether the value is a date or has an offset.
//! An index therefore supplies a wider range, and those documents are read.

use std::ops::Range;

use jiff::Span;
use jiff::civil::DateTime;
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{AmbiguousOffset, TimeZone, TimeZoneDatabase};
use serde_json::Value;
use time::OffsetDateTime;

use super::order::{ABSENT, kind, successor, text_key};
use super::{Condition, Operator, instant};

/// It completes a year, a month, a day or an hour.
const FIRST_MOMENT: &str = "0000-01-01T00:00";
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
/// The offsets that are in use, in seconds.
const OFFSETS: [i64; 2] = [14 * 3_600, -12 * 3_600];
/// A second after all times.
const END: i64 = 1 << 40;

type Keys = Range<Vec<u8>>;

/// A condition that has at least one period among its values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Periods {
    pub(super) operator: Operator,
    pub(super) intervals: Vec<Interval>,
}

/// The order keys that one value of the condition selects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Interval {
    times: Keys,
    /// A stored date is the same day in every zone.
    dates: Keys,
    assumes_utc: bool,
    /// Between these two, a key does not show the result or its warning.
    inner: Keys,
    outer: Keys,
}

impl Periods {
    /// The keys that an index must supply, unless the condition excludes its periods.
    pub fn candidates(&self) -> Option<Keys> {
        let start = self.intervals.iter().map(|one| &one.outer.start).min()?;
        let end = self.intervals.iter().map(|one| &one.outer.end).max()?;
        (!self.excludes()).then(|| start.clone()..end.clone())
    }

    /// Whether UTC was assumed, and the offset of a stored time would give another result.
    pub fn depends_on_zone(&self, value: &Value, key: &[u8]) -> bool {
        let near = value.as_str().filter(|_| self.decide(key).is_none());
        let Some(local) = near.and_then(instant::local) else { return false };
        let local = text_key(kind::STRING, local.as_bytes());
        let has_local = |one: &Interval| contains(&one.times, if one.assumes_utc { &local } else { key });
        self.intervals.iter().any(has_local) != self.intervals.iter().any(|one| contains(&one.times, key))
    }

    pub(super) fn holds_for(&self, value: &Value, key: &[u8]) -> bool {
        self.holds_at(key, value.as_str().is_some_and(|text| text.len() == instant::DATE_BYTES))
    }

    pub(super) fn holds_at(&self, key: &[u8], is_date: bool) -> bool {
        self.intervals.iter().any(|one| contains(if is_date { &one.dates } else { &one.times }, key)) != self.excludes()
    }

    /// As [`Test::decide`](super::Test::decide).
    pub(super) fn decide(&self, key: &[u8]) -> Option<bool> {
        if key == ABSENT {
            return Some(self.operator == Operator::NoneOf);
        }
        if self.intervals.iter().any(|one| contains(&one.inner, key)) {
            return Some(!self.excludes());
        }
        (!self.intervals.iter().any(|one| contains(&one.outer, key))).then_some(self.excludes())
    }

    /// The steps of one comparison.
    pub(super) fn steps(&self) -> usize {
        8 + self.intervals.len()
    }

    pub(super) fn excludes(&self) -> bool {
        matches!(self.operator, Operator::NotEqual | Operator::NoneOf)
    }
}

impl Interval {
    /// That of a value that is not a period.
    pub(super) fn of_key(key: &[u8]) -> Self {
        let keys = key.to_vec()..successor(key);
        Self { times: keys.clone(), dates: keys.clone(), assumes_utc: false, inner: keys.clone(), outer: keys }
    }

    /// `None` if the JSON text is not a period. `default` applies unless it names a zone.
    pub(super) fn of_period(
        operator: Operator,
        json: &[u8],
        default: Option<&TimeZone>,
    ) -> Result<Option<Self>, String> {
        // On a command line, a year is a JSON number.
        let year = |_| serde_json::from_slice::<u16>(json).map(|year| year.to_string());
        let Ok(text) = serde_json::from_slice::<String>(json).or_else(year) else { return Ok(None) };
        let (period, zone) = split_zone(&text);
        let period =
            if operator == Operator::StartsWith { period.trim_end_matches(['-', 'T', ' ', ':']) } else { period };
        let Some(limits) = limits(period) else {
            return zone
                .map_or(Ok(None), |_| Err("a time zone can follow only a year, a month, a date or an hour".into()));
        };
        let zone = zone.map(zone_named).transpose()?.or_else(|| default.cloned());
        let [start, end] = limits.map(|limit| Boundary::at(limit, zone.as_ref()));
        let (start, end) = match operator {
            Operator::Less => (None, Some(start)),
            Operator::AtMost => (None, Some(end)),
            Operator::Greater => (Some(end), None),
            Operator::AtLeast => (Some(start), None),
            _ => (Some(start), Some(end)),
        };
        let keys = |of_start: fn(Boundary) -> i64, of_end: fn(Boundary) -> i64| {
            start.map(of_start).map_or(vec![kind::STRING], key_at)
                ..end.map(of_end).map_or(vec![kind::STRING + 1], key_at)
        };
        Ok(Some(Self {
            times: keys(|start| start.in_zone, |end| end.in_zone),
            dates: keys(|start| start.in_utc, |end| end.in_utc),
            assumes_utc: zone.is_none(),
            inner: keys(|start| start.latest, |end| end.earliest),
            outer: keys(|start| start.earliest, |end| end.latest),
        }))
    }
}

/// The start or the end of a period, in Unix seconds.
#[derive(Clone, Copy)]
struct Boundary {
    in_zone: i64,
    in_utc: i64,
    earliest: i64,
    latest: i64,
}

impl Boundary {
    /// `local` is `None` after the year 9999.
    fn at(local: Option<DateTime>, zone: Option<&TimeZone>) -> Self {
        let in_utc = local.map_or(END, |local| local.duration_since(EPOCH).as_secs());
        let Some((local, zone)) = local.zip(zone) else {
            return Self { in_zone: in_utc, in_utc, earliest: in_utc - OFFSETS[0], latest: in_utc - OFFSETS[1] };
        };
        let readings = zone.to_ambiguous_timestamp(local);
        let in_zone = match readings.offset() {
            AmbiguousOffset::Unambiguous { offset } | AmbiguousOffset::Fold { before: offset, .. } => {
                in_utc - i64::from(offset.seconds())
            }
            // The clocks have skipped this time, so the period begins when they change.
            AmbiguousOffset::Gap { .. } => {
                let change = readings.earlier().ok().and_then(|before| zone.following(before).next());
                change.map_or(in_utc, |change| change.timestamp().as_second())
            }
        };
        Self { in_zone, in_utc, earliest: in_zone.min(in_utc), latest: in_zone.max(in_utc) }
    }
}

/// Whether a text is a year, a month, a date or an hour.
pub fn is_period(text: &str) -> bool {
    limits(text).is_some()
}

impl Condition {
    /// Whether one of its values is a period with a known time zone.
    pub fn names_zone(&self) -> bool {
        let json = self.value.as_deref().filter(|json| json.windows(2).any(|pair| pair == b"]\""));
        let Some(json) = json.filter(|_| self.operator != Operator::Contains) else { return false };
        let texts =
            serde_json::from_slice(json).or_else(|_| serde_json::from_slice::<String>(json).map(|text| vec![text]));
        let mut parts = texts.iter().flatten().map(|text| split_zone(text));
        parts.any(|(period, zone)| is_period(period) && zone.is_some_and(|name| zone_named(name).is_ok()))
    }
}

/// The notation of RFC 9557.
fn split_zone(text: &str) -> (&str, Option<&str>) {
    let parts = text.strip_suffix(']').and_then(|rest| rest.split_once('['));
    parts.map_or((text, None), |(period, zone)| (period, Some(zone)))
}

/// The host's zones can be missing, and can differ between nodes.
pub(super) fn zone_named(name: &str) -> Result<TimeZone, String> {
    let zones = TimeZoneDatabase::bundled();
    // The parser would also accept `UTC+1`, which in POSIX is an hour behind UTC.
    let zone = if name.starts_with(['+', '-']) {
        DateTimeParser::new().parse_time_zone_with(&zones, name)
    } else {
        zones.get(name)
    };
    zone.ok().filter(|zone| !zone.is_unknown()).ok_or_else(|| {
        format!(
            "`{:.48}` is not a time zone; expected a name such as Europe/Paris or UTC, or an offset such as +01:00",
            name.escape_debug().to_string()
        )
    })
}

/// The first moment of a period, and that of the next one.
fn limits(text: &str) -> Option<[Option<DateTime>; 2]> {
    let length = match text.len() {
        4 => Span::new().years(1),
        7 => Span::new().months(1),
        10 => Span::new().days(1),
        13 => Span::new().hours(1),
        _ => return None,
    };
    let has_form =
        text.bytes().zip(FIRST_MOMENT.bytes()).all(|(own, model)| own.is_ascii_digit() == model.is_ascii_digit());
    let start: DateTime = [text, &FIRST_MOMENT[text.len()..]].concat().parse().ok().filter(|_| has_form)?;
    Some([Some(start), start.checked_add(length).ok()])
}

fn key_at(second: i64) -> Vec<u8> {
    let time = OffsetDateTime::from_unix_timestamp(second).ok().filter(|time| (0..=9_999).contains(&time.year()));
    let beyond = if second < 0 { "0000-00" } else { "9999-13" };
    text_key(kind::STRING, time.map_or_else(|| beyond.to_owned(), instant::printed).as_bytes())
}

fn contains(keys: &Keys, key: &[u8]) -> bool {
    (keys.start.as_slice()..keys.end.as_slice()).contains(&key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_year_can_be_a_number() {
        let [number, text, other] = ["2026", "\"2026\"", "20260"]
            .map(|json| Interval::of_period(Operator::Equal, json.as_bytes(), None).unwrap());
        assert!(number.is_some() && number == text && other.is_none());
    }
}
