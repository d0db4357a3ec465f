//! The period in which a stored time is.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, UtcOffset};

use super::{instant, period};

/// A longer text is not taken for a time.
pub const TIME_BYTES_MAX: usize = 64;

/// A time zone from the database in the binary.
#[derive(Debug, Clone)]
pub struct Zone(pub(super) TimeZone);

impl Zone {
    /// The zone with an IANA name, or with an offset such as `+01:00`.
    pub fn named(name: &str) -> Option<Self> {
        period::zone_named(name).ok().map(Self)
    }
}

/// The length of the periods by which a report is grouped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Period {
    /// As `2026-10-25T02:00:00+01:00`. The offset distinguishes the hours that the clocks repeat.
    Hour,
    /// As `2026-10-25`.
    Day,
    /// As `2026-W43`, by ISO 8601.
    Week,
    /// As `2026-10`.
    Month,
    /// As `2026`.
    Year,
}

impl Period {
    /// Splits `/paid:day`. The suffix `:value` protects a name that itself ends with a suffix.
    pub fn split(text: &str) -> (&str, Option<Self>) {
        match text.rsplit_once(':') {
            Some((path, "hour")) => (path, Some(Self::Hour)),
            Some((path, "day")) => (path, Some(Self::Day)),
            Some((path, "week")) => (path, Some(Self::Week)),
            Some((path, "month")) => (path, Some(Self::Month)),
            Some((path, "year")) => (path, Some(Self::Year)),
            Some((path, "value")) => (path, None),
            _ => (text, None),
        }
    }

    /// The name of the period that contains a time, in a zone or else in UTC. `None` if the text is not a time.
    pub fn of(self, text: &str, zone: Option<&Zone>) -> Option<String> {
        let time = parse(text)?;
        // A date is the same day in every zone, and has no hour.
        if text.len() == instant::DATE_BYTES {
            return Some(if self == Self::Hour { text.to_owned() } else { self.name(time) });
        }
        let Some(Zone(zone)) = zone else { return Some(self.name(time)) };
        let offset = zone.to_offset(Timestamp::from_second(time.unix_timestamp()).unwrap_or(Timestamp::MAX));
        Some(self.name(time.checked_to_offset(UtcOffset::from_whole_seconds(offset.seconds()).ok()?)?))
    }

    /// The same for all times of an hour in UTC, such as `2026-03-01T09`, if they have one name.
    pub fn of_hour(self, hour: &str, zone: Option<&Zone>) -> Option<String> {
        let [first, last] = [":00:00Z", ":59:59Z"].map(|rest| [hour, rest].concat());
        let offset = |text: &str| Some(zone?.0.to_offset(text.parse::<Timestamp>().ok()?));
        let name = self.of(&first, zone)?;
        (offset(&first) == offset(&last) && self.of(&last, zone)? == name).then_some(name)
    }

    /// Whether the offset of a time puts it in another day, week, month or year than the named one.
    pub fn differs_locally(self, text: &str, name: &str) -> bool {
        self != Self::Hour && OffsetDateTime::parse(text, &Rfc3339).is_ok_and(|local| self.name(local) != name)
    }

    fn name(self, time: OffsetDateTime) -> String {
        match self {
            Self::Hour => format!("{}T{:02}:00:00{:.6}", time.date(), time.hour(), time.offset().to_string()),
            Self::Day => time.date().to_string(),
            Self::Week => format!("{:04}-W{:02}", time.to_iso_week_date().0, time.iso_week()),
            Self::Month => format!("{:04}-{:02}", time.year(), u8::from(time.month())),
            Self::Year => format!("{:04}", time.year()),
        }
    }
}

/// The nanoseconds since 1970 of a time, or of a date's midnight in UTC.
pub fn unix_nanos(text: &str) -> Option<i128> {
    parse(text).map(OffsetDateTime::unix_timestamp_nanos)
}

fn parse(text: &str) -> Option<OffsetDateTime> {
    (text.len() <= TIME_BYTES_MAX).then_some(text).and_then(instant::parse)
}
