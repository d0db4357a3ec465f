use std::fmt;
use std::str::FromStr;

use crate::FieldPath;
use crate::document::{FIELD_BYTES_MAX, parts};

/// Which fields a rule is for: a JSON Pointer in which `*` stands for any one name, and `**` at the end for everything
/// below. `/**`, or `**`, is every field.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PathPattern(String);

/// The text is not a valid pattern.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[error(
    "`{0}` is not a field pattern; expected a pattern such as `/price`, `/items/*/price`, `/items/**`, or `**` \
    for all fields"
)]
pub struct PatternError(String);

impl PathPattern {
    /// Whether the pattern matches a field.
    pub fn matches(&self, path: &FieldPath) -> bool {
        self.matches_text(path.as_str())
    }

    pub(crate) fn matches_text(&self, path: &str) -> bool {
        // A read tests each of its fields, and most differ in their last letter.
        if !self.0.ends_with('*') && self.0.as_bytes().last().is_some_and(|last| path.as_bytes().last() != Some(last)) {
            return false;
        }
        let mut names = parts(path);
        for part in parts(&self.0) {
            match (part, names.next()) {
                ("**", _) => return true,
                ("*", Some(_)) => {}
                (part, Some(name)) if part == name => {}
                _ => return false,
            }
        }
        names.next().is_none()
    }

    /// Whether the pattern matches a path, or any below it.
    pub(crate) fn matches_within(&self, path: &str) -> bool {
        let mut parts = self.0.split('/').skip(1);
        for name in path.split('/').skip(1) {
            match parts.next() {
                Some("**") => return true,
                Some(part) if part == "*" || part == name => {}
                _ => return false,
            }
        }
        true
    }

    /// Whether the pattern matches every field that `other` matches.
    pub fn covers(&self, other: &Self) -> bool {
        let mut others = other.0.split('/').skip(1);
        for part in self.0.split('/').skip(1) {
            match (part, others.next()) {
                ("**", _) => return true,
                (part, Some(other)) if other != "**" && (part == "*" || part == other) => {}
                _ => return false,
            }
        }
        others.next().is_none()
    }

    /// The pattern's text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for PathPattern {
    type Err = PatternError;

    fn from_str(text: &str) -> Result<Self, PatternError> {
        let pattern = if text == "**" { "/**" } else { text };
        let is_pointer = FieldPath::from(pattern).check_pointer().is_ok();
        let is_open = pattern.split('/').rev().skip(1).any(|part| part == "**");
        // The user probably meant a wildcard, not a name that contains stars.
        let is_mixed = pattern.split('/').any(|part| part.len() > 2 && part.contains("**"));
        match is_pointer && !is_open && !is_mixed && pattern.len() <= FIELD_BYTES_MAX {
            true => Ok(Self(pattern.to_owned())),
            false => Err(PatternError(text.to_owned())),
        }
    }
}

impl fmt::Display for PathPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_covers_the_more_specific_ones() {
        let patterns = ["**", "/a/**", "/a/*", "/a/b"].map(|text| text.parse::<PathPattern>().unwrap());
        for (at, one) in patterns.iter().enumerate() {
            for (other_at, other) in patterns.iter().enumerate() {
                assert_eq!(one.covers(other), at <= other_at, "{one} and {other}");
            }
        }
        assert!(!patterns[2].covers(&"/*/b".parse().unwrap()) && !patterns[2].covers(&"/a".parse().unwrap()));
    }

    #[test]
    fn a_pattern_names_fields() {
        for (pattern, path, expected) in [
            ("/price", "/price", true),
            ("/price", "/price/net", false),
            ("/price", "", false),
            ("", "", true),
            ("/items/*/price", "/items/4/price", true),
            ("/items/*/price", "/items/price", false),
            ("/items/**", "/items/4/price", true),
            ("/items/**", "/items", true),
            ("**", "", true),
            ("**", "/a/b", true),
            ("/a~1b", "/a~1b", true),
        ] {
            let parsed: PathPattern = pattern.parse().expect(pattern);
            assert_eq!(parsed.matches(&path.into()), expected, "{pattern} {path}");
        }
        for wrong in ["price", "/a/**/b", "/a**", "/a~", "/a~2"] {
            assert!(wrong.parse::<PathPattern>().is_err(), "{wrong}");
        }
    }
}
