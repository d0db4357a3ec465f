//! The options by which `import` and `update --convert` read numbers, times and missing values.

use clap::Args;
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{Disambiguation, TimeZone};
use polyarch_transfer::import::Typing;

#[derive(Debug, Args)]
pub(super) struct SpellingArguments {
    /// The decimal mark in numbers [default: recognized; a number such as 1,234 is an error]
    #[arg(long, value_name = "CHAR", value_parser = [".", ","])]
    decimal_mark: Option<String>,
    /// A text that stands for null, such as NULL or n/a. Can be repeated
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    null: Vec<String>,
    /// The format of dates or times, as for strptime: '%d.%m.%Y' or '%m/%d/%y %I:%M %p'. Can be repeated
    #[arg(long, value_name = "FORMAT", value_parser = parse_format)]
    date_format: Vec<String>,
    /// The zone of times that have no offset, such as Europe/Berlin, Z or +01:00
    #[arg(long, visible_alias = "utc-offset", allow_hyphen_values = true, value_parser = parse_zone)]
    zone: Option<TimeZone>,
    /// The reading of a time that the zone's clocks repeat or skip [default: it is an error]
    #[arg(long, value_name = "WHICH", value_parser = ["earlier", "later"], requires = "zone")]
    ambiguous_time: Option<String>,
}

impl SpellingArguments {
    pub(super) fn typing(&self) -> Typing {
        let choice = |name| if name == "earlier" { Disambiguation::Earlier } else { Disambiguation::Later };
        let mut typing = Typing::default();
        typing.decimal_mark = self.decimal_mark.as_ref().and_then(|mark| mark.parse().ok());
        typing.nulls = self.null.clone();
        typing.times.formats = self.date_format.clone();
        typing.times.zone = self.zone.clone();
        typing.times.ambiguous = self.ambiguous_time.as_deref().map(choice);
        typing
    }
}

fn parse_zone(text: &str) -> Result<TimeZone, &'static str> {
    if text.eq_ignore_ascii_case("z") {
        return Ok(TimeZone::UTC);
    }
    // POSIX would read `UTC+1` as one hour west.
    let zone =
        if text.starts_with(['+', '-']) { DateTimeParser::new().parse_time_zone(text) } else { TimeZone::get(text) };
    zone.map_err(|_| "expected a zone such as Europe/Berlin, Z, or an offset such as +01:00")
}

fn parse_format(text: &str) -> Result<String, &'static str> {
    let unescaped = text.replace("%%", "");
    let fields: String =
        unescaped.split('%').skip(1).filter_map(|rest| rest.chars().find(char::is_ascii_alphabetic)).collect();
    let fields = fields.replace('F', "Ymd").replace('D', "mdy").replace('T', "HMS").replace('R', "HM");
    if fields.chars().any(|field| !"nt".contains(field) && fields.matches(field).count() > 1) {
        return Err("the format has a field twice; %m is the month, and %M the minute");
    }
    if fields.contains(['I', 'l']) && !fields.contains(['p', 'P']) {
        return Err("an hour from 1 to 12 needs %p for AM or PM; %H is the hour from 0 to 23");
    }
    let sample = jiff::fmt::strtime::format(text, jiff::Timestamp::UNIX_EPOCH);
    let parsed = sample.and_then(|sample| jiff::fmt::strtime::parse(text, sample));
    if parsed.is_ok_and(|parsed| parsed.to_date().is_ok() || parsed.to_timestamp().is_ok()) {
        return Ok(text.to_owned());
    }
    Err("expected a format of strptime with a year, a month and a day, such as '%d.%m.%Y %H:%M'")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_format_that_would_misread_times_is_rejected() {
        for (format, cause) in [("%d.%m.%Y %H:%m", "twice"), ("%F %H:%m", "twice"), ("%F %I:%M", "%p")] {
            assert!(parse_format(format).unwrap_err().contains(cause), "{format}");
        }
        assert!(parse_format("%m/%d/%y %I:%M %p").is_ok());
    }
}
