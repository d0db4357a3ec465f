//! Durations in flags, schema files and the lines of a batch.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

const FORM: &str = "expected a duration in whole numbers, such as 500ms, 5s, 1h30m or 3d, of at most 7000000d";

/// Whole numbers with units up to weeks, such as `1h30m`. A number alone is seconds, and a day has 24 hours.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    // jiff would read `3,600s` as 3.6 seconds, and `1:30:00` could be a time of day.
    if !text.starts_with(|first: char| first.is_ascii_digit()) || text.contains([',', '.', ':']) {
        return Err(FORM.to_owned());
    }
    let unit = if text.bytes().all(|byte| byte.is_ascii_digit()) { "s" } else { "" };
    let span: Span = format!("{text}{unit}").parse().or(Err(FORM))?;
    let signed = span.to_duration(SpanRelativeTo::days_are_24_hours());
    let signed = signed.or(Err("months and years have no fixed length; write days, such as 30d"))?;
    let duration = Duration::try_from(signed).ok().filter(|duration| duration.as_millis() > 0);
    duration.ok_or_else(|| "the duration must be at least 1ms".to_owned())
}

/// Milliseconds as whole days, hours or seconds, if that is exact.
pub fn duration_text(millis: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (1_000, "s")];
    let (size, unit) = units.into_iter().find(|(size, _)| millis.is_multiple_of(*size)).unwrap_or((1, "ms"));
    format!("{}{unit}", millis / size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_a_number_and_a_unit() {
        for (text, millis) in [("500ms", 500), ("5s", 5_000), ("5", 5_000), ("2m", 120_000), ("8h", 28_800_000)] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for (text, minutes) in [("1h30m", 90), ("1h 30m", 90), ("90 minutes", 90), ("1w1d", 8 * 24 * 60)] {
            assert_eq!(parse_duration(text), Ok(Duration::from_mins(minutes)), "{text}");
        }
        let unclear = ["1.5s", "3,600s", "1:30:00", "1h30", "6mo", "1y", "6M", "1h ago", "P1D"];
        let invalid = ["", "s", "0", "5us", "-1s", "99999999999999999999", "18446744073709551615m"];
        for text in unclear.into_iter().chain(invalid) {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
