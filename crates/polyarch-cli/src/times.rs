//! Points in time, as operators type them.

use std::io::{self, IsTerminal};

use clap::Args;
use jiff::civil::{Date, Time};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span, Timestamp};

use crate::failure::Failure;
use crate::terminal::{moment, note};

const EXPECTED: &str = "expected a time such as 14:03, 'yesterday 14:03', '2026-03-02 14:03:20' or the output of \
                        `date`, or an age such as 1h30m or '10 minutes ago'. A time is UTC unless it has a zone such \
                        as +01:00 or Europe/Berlin";
/// The end of a period may be this far in the future.
const AHEAD_MAX: SignedDuration = SignedDuration::from_hours(1);
/// ISO 8601, and the orders in which `date` prints a date in English locales.
const DATE_FORMATS: [&str; 5] = ["%Y-%m-%d", "%a %b %d %Y", "%a %d %b %Y", "%b %d %Y", "%d %b %Y"];

/// The options that limit a listing to a period.
#[derive(Debug, Args)]
pub(crate) struct Period {
    /// From this time on: 14:03, 'yesterday 14:03', '2026-03-02 14:03:20', or an age such as 1h30m. UTC, unless it
    /// has a zone such as +01:00 or Europe/Berlin
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<u64>,
    /// Up to this time
    #[arg(long, value_name = "TIME", value_parser = parse_end)]
    until: Option<u64>,
}

impl Period {
    /// The start and any end, in Unix milliseconds.
    pub(crate) fn bounds(&self) -> Result<(u64, Option<u64>), Failure> {
        let since = self.since.unwrap_or(0);
        match self.until {
            Some(until) if until < since => {
                Err(Failure::usage(format_args!("--since {} is after --until {}", moment(since), moment(until))))
            }
            until => Ok((since, until.filter(|until| *until != u64::MAX))),
        }
    }
}

/// The runs of one command in several placements get its start in this variable, so that `now` is the same for all.
pub(crate) const START_VARIABLE: &str = "POLYARCH_COMMAND_START";

/// The start of the command.
pub(crate) fn start() -> Timestamp {
    static START: std::sync::OnceLock<Timestamp> = std::sync::OnceLock::new();
    let inherited = || std::env::var(START_VARIABLE).ok()?.parse().ok();
    *START.get_or_init(|| inherited().unwrap_or_else(Timestamp::now))
}

/// `now` is no limit, because every entry precedes it, also one to which a wrong clock gave a later time.
fn parse_end(text: &str) -> Result<u64, String> {
    if text.trim().eq_ignore_ascii_case("now") { Ok(u64::MAX) } else { parse_time(text) }
}

/// Parses a time or an age into Unix milliseconds. If a time has no zone and this machine is not on UTC, a note shows
/// how it was read.
pub(crate) fn parse_time(text: &str) -> Result<u64, String> {
    parse(text, false)
}

/// Like [`parse_time`], for a time that decides which writes are lost. A person at a terminal must name the zone unless
/// this machine is on UTC. A script may rely on UTC.
pub(crate) fn parse_stop_time(text: &str) -> Result<u64, String> {
    parse(text, io::stderr().is_terminal())
}

fn parse(text: &str, needs_zone: bool) -> Result<u64, String> {
    let local = TimeZone::system();
    let point = point_at(text, start(), &local).ok_or_else(|| EXPECTED.to_owned())?;
    let unix_ms = u64::try_from(point.time.as_millisecond()).unwrap_or(0);
    if point.assumes_utc && local.to_offset(point.time).seconds() != 0 {
        let here = point.time.to_zoned_datetime(local);
        if needs_zone {
            return Err(format!(
                "this machine is not on UTC; append {} for its local time, or UTC",
                here.strftime("%:z")
            ));
        }
        note(&format!(
            "`{}` is read as UTC, which is {} on this machine; for its local time, append {}",
            text.trim(),
            here.strftime("%Y-%m-%d %H:%M:%S"),
            here.strftime("%:z")
        ));
    }
    Ok(unix_ms)
}

struct Point {
    time: Timestamp,
    /// Whether the text is a date or a time of day without a zone.
    assumes_utc: bool,
}

/// The parts of a date and time, which `date` prints in several orders.
#[derive(Default)]
struct Parts {
    date: Vec<String>,
    clock: Option<String>,
    /// `AM` or `PM`.
    half_day: Option<String>,
    zone: Option<String>,
}

fn point_at(text: &str, now: Timestamp, local: &TimeZone) -> Option<Point> {
    let text = text.trim();
    if let Some(time) = relative(text, now) {
        return Some(Point { time, assumes_utc: false });
    }
    let parts = Parts::of(text)?;
    let time = match parts.zone.as_deref() {
        None | Some("Z" | "z" | "UTC" | "GMT") => parts.in_zone(&TimeZone::UTC, now, None)?,
        Some(name) if is_abbreviation(name) => parts.in_zone(local, now, Some(name))?,
        Some(name) => parts.in_zone(&DateTimeParser::new().parse_time_zone(name).ok()?, now, None)?,
    };
    Some(Point { time, assumes_utc: parts.zone.is_none() })
}

/// This machine's time, in Unix milliseconds.
pub(crate) fn now_ms() -> u64 {
    u64::try_from(Timestamp::now().as_millisecond()).unwrap_or(0)
}

/// Parses `now`, an age, or `@` and Unix seconds. A number alone is rejected, because it could be any of these.
fn relative(text: &str, now: Timestamp) -> Option<Timestamp> {
    if text == "now" {
        return Some(now);
    }
    if let Some(seconds) = text.strip_prefix('@') {
        return Timestamp::from_second(seconds.parse().ok()?).ok();
    }
    let age = text.trim_end_matches(" ago");
    if !age.starts_with(char::is_numeric) || !age.ends_with(char::is_alphabetic) || age.contains(':') {
        return None;
    }
    let Ok(age) = age.parse::<Span>() else {
        // An age with too many digits for a span precedes every write.
        let unit = age.trim_start_matches(|character: char| character.is_ascii_digit());
        return format!("1{unit}").parse::<Span>().is_ok().then_some(Timestamp::UNIX_EPOCH);
    };
    let time = now.to_zoned_datetime(TimeZone::UTC).checked_sub(age);
    Some(time.map_or(Timestamp::UNIX_EPOCH, |time| time.timestamp()))
}

impl Parts {
    fn of(text: &str) -> Option<Self> {
        let mut parts = Self::default();
        for word in text.split_whitespace() {
            let word = word.trim_end_matches(',');
            if word.starts_with(['+', '-']) || word.contains('/') {
                set_once(&mut parts.zone, word)?;
            } else if word.contains(':') {
                parts.add_clock(word)?;
            } else if word.eq_ignore_ascii_case("AM") || word.eq_ignore_ascii_case("PM") {
                set_once(&mut parts.half_day, word)?;
            } else if parts.clock.is_some() && is_abbreviation(word) {
                set_once(&mut parts.zone, word)?;
            } else {
                parts.date.push(word.to_owned());
            }
        }
        Some(parts)
    }

    /// Adds a time of day. As in RFC 3339, the word can also have the date and the zone.
    fn add_clock(&mut self, word: &str) -> Option<()> {
        let mut clock = word;
        if let Some((date, rest)) = word.split_once(['T', 't']).filter(|(date, _)| !date.contains(':')) {
            self.date.push(date.to_owned());
            clock = rest;
        }
        if let Some(start) = clock.find(['Z', 'z', 'U', '+', '-']) {
            set_once(&mut self.zone, &clock[start..])?;
            clock = &clock[..start];
        }
        set_once(&mut self.clock, &clock.replace(',', "."))
    }

    /// An abbreviation such as `CST` names several zones, so it must be the one that `zone` has at that time.
    fn in_zone(&self, zone: &TimeZone, now: Timestamp, abbreviation: Option<&str>) -> Option<Timestamp> {
        let clock = self.time_of_day()?;
        let on = |date: Date| {
            let civil = date.to_datetime(clock);
            let candidates = zone.to_ambiguous_timestamp(civil);
            // A change of daylight saving time skips or repeats an hour.
            let Some(abbreviation) = abbreviation else { return candidates.unambiguous().ok() };
            let is_meant = |time: &Timestamp| {
                zone.to_datetime(*time) == civil && zone.to_offset_info(*time).abbreviation() == abbreviation
            };
            [candidates.earlier(), candidates.later()].into_iter().flatten().find(is_meant)
        };
        let date = self.date.join(" ");
        let today = zone.to_datetime(now).date();
        match date.to_lowercase().as_str() {
            "today" => on(today),
            "yesterday" => on(today.yesterday().ok()?),
            // A time of day is the most recent one.
            "" if self.clock.is_some() => {
                let latest = zone.to_datetime(now.checked_add(AHEAD_MAX).ok()?);
                on(if clock <= latest.time() { latest.date() } else { latest.date().yesterday().ok()? })
            }
            // A year with two digits would be read as one of the first century.
            _ => on(DATE_FORMATS.iter().find_map(|format| Date::strptime(format, &date).ok().filter(has_century))?),
        }
    }

    fn time_of_day(&self) -> Option<Time> {
        let Some(clock) = &self.clock else { return self.half_day.is_none().then_some(Time::midnight()) };
        let seconds = if clock.matches(':').count() == 1 { ":00" } else { "" };
        match &self.half_day {
            Some(half_day) => Time::strptime("%I:%M:%S%.f %p", format!("{clock}{seconds} {half_day}")).ok(),
            None => Time::strptime("%H:%M:%S%.f", format!("{clock}{seconds}")).ok(),
        }
    }
}

fn set_once(part: &mut Option<String>, text: &str) -> Option<()> {
    part.replace(text.to_owned()).is_none().then_some(())
}

fn is_abbreviation(word: &str) -> bool {
    word == "z" || word.bytes().all(|byte| byte.is_ascii_uppercase())
}

fn has_century(date: &Date) -> bool {
    date.year() >= 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses at 2025-12-05T12:00:00Z, on a machine in central Europe.
    fn parsed(text: &str) -> Option<Point> {
        let local = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        point_at(text, Timestamp::from_second(1_764_936_000).unwrap(), &local)
    }

    #[test]
    fn a_time_is_accepted_in_the_forms_that_people_and_programs_write() {
        for (text, expected) in [
            ("2025-12-05T11:03:20.123Z", "2025-12-05T11:03:20.123Z"),
            ("2025-12-04 14:03", "2025-12-04T14:03:00.000Z"),
            ("2025-12-04 14:03:20 UTC", "2025-12-04T14:03:20.000Z"),
            ("2025-12-04 14:03:20UTC", "2025-12-04T14:03:20.000Z"),
            ("2025-12-04 14:03:20 +0100", "2025-12-04T13:03:20.000Z"),
            ("2025-12-04T14:03-05:00", "2025-12-04T19:03:00.000Z"),
            ("2025-12-04T14:03:20,500000000+01:00", "2025-12-04T13:03:20.500Z"),
            ("2025-12-04", "2025-12-04T00:00:00.000Z"),
            ("9:05", "2025-12-05T09:05:00.000Z"),
            ("12:10", "2025-12-05T12:10:00.000Z"),
            ("14:03", "2025-12-04T14:03:00.000Z"),
            ("2:03 pm", "2025-12-04T14:03:00.000Z"),
            ("12:30 CET", "2025-12-05T11:30:00.000Z"),
            ("00:30+13", "2025-12-05T11:30:00.000Z"),
            ("yesterday 09:03", "2025-12-04T09:03:00.000Z"),
            ("Yesterday", "2025-12-04T00:00:00.000Z"),
            ("today 00:30 +13", "2025-12-05T11:30:00.000Z"),
            ("Thu Dec  4 14:03:20 UTC 2025", "2025-12-04T14:03:20.000Z"),
            ("Thu Dec  4 02:03:20 PM CET 2025", "2025-12-04T13:03:20.000Z"),
            ("Thu 04 Dec 2025 12:03:20 AM UTC", "2025-12-04T00:03:20.000Z"),
            ("Thu  4 Dec 14:03:20 -03 2025", "2025-12-04T17:03:20.000Z"),
            ("Thu, 04 Dec 2025 14:03:20 GMT", "2025-12-04T14:03:20.000Z"),
            ("04 Dec 2025 14:03:20.123", "2025-12-04T14:03:20.123Z"),
            ("Sun Oct 26 02:30:00 CEST 2025", "2025-10-26T00:30:00.000Z"),
            ("Sun Oct 26 02:30:00 CET 2025", "2025-10-26T01:30:00.000Z"),
            ("@1764935000", "2025-12-05T11:43:20.000Z"),
            ("15m", "2025-12-05T11:45:00.000Z"),
            ("2h ago", "2025-12-05T10:00:00.000Z"),
            ("1h30m", "2025-12-05T10:30:00.000Z"),
            ("10 minutes ago", "2025-12-05T11:50:00.000Z"),
            ("1 week, 2 days ago", "2025-11-26T12:00:00.000Z"),
            ("99999999d", "1970-01-01T00:00:00.000Z"),
            ("now", "2025-12-05T12:00:00.000Z"),
        ] {
            let time = parsed(text).map(|point| moment(point.time.as_millisecond() as u64));
            assert_eq!(time.as_deref(), Some(expected), "{text}");
        }
    }

    #[test]
    fn a_time_that_is_invalid_or_ambiguous_is_rejected() {
        for text in [
            "",
            "1403",
            "25:00",
            "14:03 CST",
            "14:03 CEST",
            "14:03 14:04",
            "14:03 UTC +01:00",
            "14:03 Nowhere/City",
            "+01:00",
            "25-12-04",
            "12/04/2025",
            "2025-13-05",
            "2025-12-05x",
            "Fri Dec  4 14:03:20 UTC 2025",
            "Sun Mar 30 02:30:00 CET 2025",
            "-2h",
            "in 2 hours",
            "14:03+ää",
            "2025-12-0ä",
        ] {
            assert!(parsed(text).is_none(), "{text}");
        }
    }

    #[test]
    fn only_a_date_or_time_of_day_without_a_zone_assumes_utc() {
        for (text, expected) in [("14:03", true), ("yesterday", true), ("14:03Z", false), ("2h", false)] {
            assert_eq!(parsed(text).unwrap().assumes_utc, expected, "{text}");
        }
    }
}
