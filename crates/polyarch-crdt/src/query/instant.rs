//! Times in strings, and the one spelling in which their text has their order.

use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, UtcOffset};

const DATE_BYTES: usize = "2026-03-01".len();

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
pub(super) fn may_be_utc(text: &str) -> bool {
    text.as_bytes().get(DATE_BYTES) == Some(&b'T')
        && ["Z", "z", "+00:00", "-00:00"].iter().any(|end| text.ends_with(end))
}

/// The time in UTC, with nine decimal places.
pub(super) fn fixed_width(text: &str) -> Option<String> {
    let time = parse(text)?;
    let (hour, minute, second, nanos) = time.to_hms_nano();
    Some(format!("{}T{hour:02}:{minute:02}:{second:02}.{nanos:09}Z", time.date()))
}
