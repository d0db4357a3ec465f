//! Durations in flags, schema files and the lines of a batch.

use std::time::Duration;

/// A whole number of `ms`, `s`, `m`, `h` or `d`; the default unit is seconds.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let digits = text.trim_end_matches(|c: char| !c.is_ascii_digit());
    let number: u64 = digits.parse().map_err(|_| "expected a duration such as 500ms, 5s, 2m, 8h or 3d".to_owned())?;
    let millis = match &text[digits.len()..] {
        "ms" => Some(number),
        "" | "s" => number.checked_mul(1_000),
        "m" => number.checked_mul(60_000),
        "h" => number.checked_mul(3_600_000),
        "d" => number.checked_mul(86_400_000),
        _ => return Err("expected a duration such as 500ms, 5s, 2m, 8h or 3d".to_owned()),
    };
    match millis {
        Some(0) => Err("the duration must be at least 1ms".to_owned()),
        Some(millis) => Ok(Duration::from_millis(millis)),
        None => Err("the duration is too long".to_owned()),
    }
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
        for text in ["", "s", "0", "1w", "-1s", "1.5s", "99999999999999999999", "18446744073709551615m", "5 s"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
