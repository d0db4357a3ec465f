//! Times as other programs print them.

use jiff::fmt::strtime::{self, BrokenDownTime};
use jiff::tz::{Disambiguation, Offset, TimeZone};
use polyarch_crdt::document::ValueType;

/// How to read times that are not RFC 3339.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct TimeOptions {
    /// Formats of `strptime`. Those that fit a text must agree.
    pub formats: Vec<String>,
    /// The zone of times without an offset.
    pub zone: Option<TimeZone>,
    /// The choice for a time that a change of the zone's clocks repeats or skips. By default, it is an error.
    pub ambiguous: Option<Disambiguation>,
}

/// Why a text has no RFC 3339 form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeError {
    Format,
    SeveralFormats,
    NoZone,
    Ambiguous,
}

impl TimeError {
    pub(super) fn remedy(self) -> &'static str {
        match self {
            Self::Format => "Name another format with --date-format, such as '%d.%m.%Y %H:%M'",
            Self::SeveralFormats => "Two formats read it differently; pass only one of them to --date-format",
            Self::NoZone => "Name the zone or offset of such times with --zone",
            Self::Ambiguous => "The zone's clocks repeat or skip this time; choose with --ambiguous-time",
        }
    }
}

impl TimeOptions {
    pub(super) fn has_format(&self, text: &str) -> bool {
        self.formats.iter().any(|format| strtime::parse(format, text).is_ok())
    }

    /// A time in RFC 3339, or a date.
    pub(super) fn read(&self, text: &str) -> Result<String, TimeError> {
        let mut readings = self.formats.iter().filter_map(|format| iso_text(&strtime::parse(format, text).ok()?));
        let text = readings.next().unwrap_or_else(|| compact(text));
        if readings.any(|other| other != text) {
            return Err(TimeError::SeveralFormats);
        }
        let completed = |end: &str| {
            let mut spellings = [text.clone(), format!("{text}:00")].into_iter();
            spellings.find(|spelling| ValueType::Time.fits(&format!("{spelling}{end}").into()))
        };
        if let Some(complete) = completed("") {
            return Ok(complete);
        }
        let local = completed("Z").ok_or(TimeError::Format)?;
        let zone = self.zone.as_ref().ok_or(TimeError::NoZone)?;
        let clock = local.parse().map_err(|_| TimeError::Format)?;
        let zoned =
            zone.to_ambiguous_zoned_datetime(clock).disambiguate(self.ambiguous.unwrap_or(Disambiguation::Reject));
        let zoned = zoned.map_err(|_| TimeError::Ambiguous)?;
        Ok(match zoned.offset() {
            offset if zoned.datetime() != clock || offset.seconds() % 60 != 0 => zoned.timestamp().to_string(),
            Offset::UTC => format!("{local}Z"),
            _ => format!("{local}{}", zoned.strftime("%:z")),
        })
    }
}

fn iso_text(parsed: &BrokenDownTime) -> Option<String> {
    // `%Y` also accepts a year with two digits.
    if parsed.year().is_some_and(|year| year < 100) {
        return None;
    }
    if let Ok(instant) = parsed.to_timestamp() {
        return Some(instant.display_with_offset(parsed.offset().unwrap_or(Offset::UTC)).to_string());
    }
    let date = parsed.to_date().ok().filter(|_| parsed.iana_time_zone().is_none())?;
    Some(if parsed.hour().is_some() { parsed.to_datetime().ok()?.to_string() } else { date.to_string() })
}

/// Databases print a space before the time of day, and offsets such as `+01`, ` -0400` and ` UTC`.
fn compact(text: &str) -> String {
    let mut text = text.replacen(' ', "T", 1).replace(" UTC", "Z").replace(" +", "+").replace(" -", "-");
    if matches!(text.as_bytes(), [.., b'+' | b'-', a, b, c, d] if [a, b, c, d].into_iter().all(u8::is_ascii_digit)) {
        text.insert(text.len() - 2, ':');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_an_offset_of_its_own_or_a_stated_one() {
        let mut options = TimeOptions::default();
        assert_eq!(options.read("2026-03-01 09:30:00+01").unwrap(), "2026-03-01T09:30:00+01:00");
        assert_eq!(options.read("2026-03-01 09:30:00"), Err(TimeError::NoZone));
        options.zone = Some(TimeZone::UTC);
        assert_eq!(options.read("2026-03-01 09:30").unwrap(), "2026-03-01T09:30:00Z");
        assert_eq!(options.read("03/01/2026"), Err(TimeError::Format));
    }

    #[test]
    fn a_zone_follows_summer_time_and_nothing_is_guessed() {
        let formats = ["%d.%m.%Y", "%m/%d/%y %I:%M %p", "%s"].map(str::to_owned).to_vec();
        let mut options = TimeOptions { formats, zone: TimeZone::get("Europe/Berlin").ok(), ambiguous: None };
        for (text, expected) in [
            ("22.02.2018", Ok("2018-02-22")),
            ("22.02.18", Err(TimeError::Format)),
            ("30.02.2018", Err(TimeError::Format)),
            ("5/13/25 9:00 PM", Ok("2025-05-13T21:00:00+02:00")),
            ("2026-01-13 09:00", Ok("2026-01-13T09:00:00+01:00")),
            ("86400", Ok("1970-01-02T00:00:00+00:00")),
            ("2026-03-29 02:30", Err(TimeError::Ambiguous)),
            ("2026-10-25 02:30", Err(TimeError::Ambiguous)),
        ] {
            assert_eq!(options.read(text), expected.map(str::to_owned), "{text}");
        }
        options.ambiguous = Some(Disambiguation::Later);
        assert_eq!(options.read("2026-10-25 02:30").unwrap(), "2026-10-25T02:30:00+01:00");
        assert_eq!(options.read("2026-03-29 02:30").unwrap(), "2026-03-29T01:30:00Z");
    }

    #[test]
    fn a_short_year_and_formats_that_disagree_are_errors() {
        let formats = ["%d.%m.%Y %H:%M %z", "%d/%m/%Y", "%m/%d/%Y"].map(str::to_owned).to_vec();
        let options = TimeOptions { formats, ..TimeOptions::default() };
        assert_eq!(options.read("22.02.18 10:00 +0100"), Err(TimeError::Format));
        assert_eq!(options.read("01/02/2026"), Err(TimeError::SeveralFormats));
        assert_eq!(options.read("02/02/2026").unwrap(), "2026-02-02");
    }
}
