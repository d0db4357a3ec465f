//! Points in time, as operators type them.

use clap::Args;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::connection::parse_duration;
use crate::failure::Failure;
use crate::terminal::moment;

const EXPECTED: &str = "expected a time such as 14:03, '2026-03-02 14:03:20' or 2026-03-02T14:03:20+01:00, or an age \
                        such as 15m or 2h; a time without a zone is UTC";
const HOUR_MS: u64 = 3_600_000;

/// The options that limit a listing to a period.
#[derive(Debug, Args)]
pub(crate) struct Period {
    /// From this time on: 14:03, '2026-03-02 14:03:20', or an age such as 15m. UTC, unless it ends in a zone such as
    /// +01:00
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<u64>,
    /// Up to this time
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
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
            until => Ok((since, until)),
        }
    }
}

/// Parses a time or an age into Unix milliseconds.
pub(crate) fn parse_time(text: &str) -> Result<u64, String> {
    time_at(text, unix_ms(OffsetDateTime::now_utc())).ok_or_else(|| EXPECTED.to_owned())
}

fn time_at(text: &str, now_ms: u64) -> Option<u64> {
    let text = text.trim();
    if text == "now" {
        return Some(now_ms);
    }
    let age = text.trim_end_matches(" ago");
    // A number without a unit could be meant as a year or a Unix time.
    if age.ends_with(char::is_alphabetic)
        && let Ok(age) = parse_duration(age)
    {
        return Some(now_ms.saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)));
    }
    if let Some((date, clock)) = text.split_at_checked(10).filter(|_| text.as_bytes().get(4) == Some(&b'-')) {
        return on_date(date, if clock.is_empty() { "00:00" } else { clock.strip_prefix(['T', 't', ' '])? });
    }
    // A time of day is the most recent one. The end of a period may be a little in the future.
    let latest_ms = now_ms + HOUR_MS;
    let days = [latest_ms + 24 * HOUR_MS, latest_ms, latest_ms.saturating_sub(24 * HOUR_MS)];
    let candidates = days.into_iter().filter_map(|day_ms| on_date(moment(day_ms).get(..10)?, text));
    candidates.filter(|time_ms| *time_ms <= latest_ms).max()
}

/// Completes a time of day to the form of RFC 3339.
fn on_date(date: &str, clock: &str) -> Option<u64> {
    let (clock, zone) = clock.split_at(clock.find(['Z', 'z', 'U', '+', '-', ' ']).unwrap_or(clock.len()));
    let zone = match zone.trim() {
        "" | "Z" | "z" | "UTC" => "Z".to_owned(),
        hours if hours.len() == 3 => format!("{hours}:00"),
        digits if digits.len() == 5 => format!("{}:{}", digits.get(..3)?, digits.get(3..)?),
        offset => offset.to_owned(),
    };
    let padding = if clock.find(':')? == 1 { "0" } else { "" };
    let seconds = if clock.matches(':').count() == 1 { ":00" } else { "" };
    OffsetDateTime::parse(&format!("{date}T{padding}{clock}{seconds}{zone}"), &Rfc3339).ok().map(unix_ms)
}

fn unix_ms(time: OffsetDateTime) -> u64 {
    u64::try_from(time.unix_timestamp_nanos() / 1_000_000).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2025-12-05T12:00:00Z.
    const NOON: u64 = 1_764_936_000_000;

    #[test]
    fn a_time_is_accepted_in_the_forms_that_people_and_programs_write() {
        for (text, expected) in [
            ("2025-12-05T11:03:20.123Z", "2025-12-05T11:03:20.123Z"),
            ("2025-12-04 14:03", "2025-12-04T14:03:00.000Z"),
            ("2025-12-04 14:03:20 UTC", "2025-12-04T14:03:20.000Z"),
            ("2025-12-04 14:03:20 +0100", "2025-12-04T13:03:20.000Z"),
            ("2025-12-04T14:03-05:00", "2025-12-04T19:03:00.000Z"),
            ("2025-12-04", "2025-12-04T00:00:00.000Z"),
            ("9:05", "2025-12-05T09:05:00.000Z"),
            ("12:10", "2025-12-05T12:10:00.000Z"),
            ("14:03", "2025-12-04T14:03:00.000Z"),
            ("00:30+13", "2025-12-05T11:30:00.000Z"),
            ("15m", "2025-12-05T11:45:00.000Z"),
            ("2h ago", "2025-12-05T10:00:00.000Z"),
            ("now", "2025-12-05T12:00:00.000Z"),
        ] {
            assert_eq!(time_at(text, NOON).map(moment).as_deref(), Some(expected), "{text}");
        }
        for text in ["", "1403", "25:00", "14:03 CET", "2025-13-05", "2025-12-05x", "-2h", "14:03+ää", "2025-12-0ä"]
        {
            assert_eq!(time_at(text, NOON), None, "{text}");
        }
    }
}
