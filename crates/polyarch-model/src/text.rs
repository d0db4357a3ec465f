//! Text formatting for messages.

use std::fmt::Display;

/// A count with its noun, as in `1 key` or `2 keys`. The noun must form its plural with `s`.
pub fn plural(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// Joins the lines of a message into one, for logs and terminals. A library's error can quote several lines of a file.
pub fn one_line(message: &str) -> String {
    message.lines().map(str::trim).filter(|line| !line.is_empty()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_count_of_one_takes_the_singular() {
        assert_eq!([0, 1, 2, 11].map(|count| plural(count, "key")), ["0 keys", "1 key", "2 keys", "11 keys"]);
    }

    #[test]
    fn a_message_is_one_line_whatever_its_cause_contains() {
        assert_eq!(one_line("TOML error\n  |\n1 | x\r\n\n"), "TOML error | 1 | x");
        assert_eq!(one_line(""), "");
    }
}
