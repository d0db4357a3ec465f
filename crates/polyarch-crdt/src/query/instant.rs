//! Times in strings, and the one spelling in which their text has their order.

use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, UtcOffset};

pub(super) const DATE_BYTES: usize = "2026-03-01".len();
/// The length of the order key of a time.
pub(super) const KEY_BYTES: usize = "2026-03-01T00:00:00.000000000Z".len() + 2;

/// Reads RFC 3339, or a date as midnight in UTC. The result is in UTC, in a year of four digits.
pub(crate) fn parse(text: &str) -> Option<OffsetDateTime> {
    let time = match text.as_bytes().get(DATE_BYTES) {
        None => OffsetDateTime::parse(&format!("{text}T00:00:00Z"), &Rfc3339),
        Some(b'T' | b't' | b' ') => OffsetDateTime::parse(text, &Rfc3339),
        Some(_) => return None,
    };
    time.ok()?.checked_to_offset(UtcOffset::UTC).filter(|time| time.year() >= 0)
}

/// Whether a text has the outline of a complete time in UTC.
pub(crate) fn may_be_utc(text: &str) -> bool {
    text.as_bytes().get(DATE_BYTES) == Some(&b'T')
        && ["Z", "z", "+00:00", "-00:00"].iter().any(|end| text.ends_with(end))
}

/// The time in UTC, with nine decimal places.
pub(crate) fn fixed_width(text: &str) -> Option<String> {
    parse(text).map(printed)
}

/// The date and time that a text has before its offset, in the same spelling.
pub(super) fn local(text: &str) -> Option<String> {
    OffsetDateTime::parse(text, &Rfc3339).ok().map(printed)
}

/// A time in that spelling, without regard to its offset.
pub(super) fn printed(time: OffsetDateTime) -> String {
    let (hour, minute, second, nanos) = time.to_hms_nano();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{nanos:09}Z", time.date())
}
