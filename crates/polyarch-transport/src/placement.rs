//! The names of placements, and the patterns by which a node certificate permits them.
//!
//! Each pattern is a subject alternative name: the URI `polyarch-placement:NAME`, or `polyarch-placement:PREFIX*`.

use std::fmt;
use std::str::FromStr;

use crate::identity::is_name;

const SCHEME: &str = "polyarch-placement:";

/// The name of a placement: 1 to 63 characters of `a-z`, `0-9` and `-`, the first a letter or digit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PlacementName(String);

/// The name of a placement, or the beginning of names followed by `*`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PlacementPattern(String);

/// The text is not a [`PlacementName`] or [`PlacementPattern`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a placement name is 1 to 63 characters of a-z, 0-9 and '-', starting with a letter or digit")]
#[non_exhaustive]
pub struct PlacementParseError;

impl PlacementName {
    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl PlacementPattern {
    /// Whether the pattern covers a name.
    pub fn matches(&self, name: &PlacementName) -> bool {
        match self.0.strip_suffix('*') {
            Some(prefix) => name.0.starts_with(prefix),
            None => name.0 == self.0,
        }
    }

    /// Whether it ends with `*`, as the patterns of hubs do.
    pub fn is_prefix(&self) -> bool {
        self.0.ends_with('*')
    }

    pub(crate) fn uri(&self) -> String {
        format!("{SCHEME}{self}")
    }

    pub(crate) fn from_uri(uri: &str) -> Option<Self> {
        uri.strip_prefix(SCHEME)?.parse().ok()
    }
}

impl FromStr for PlacementName {
    type Err = PlacementParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if is_name(text, b"-") { Ok(Self(text.to_owned())) } else { Err(PlacementParseError) }
    }
}

impl FromStr for PlacementPattern {
    type Err = PlacementParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_valid = text == "*" || is_name(text.strip_suffix('*').unwrap_or(text), b"-");
        if is_valid { Ok(Self(text.to_owned())) } else { Err(PlacementParseError) }
    }
}

impl fmt::Display for PlacementName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for PlacementPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_trailing_star_matches_a_prefix() {
        let matches =
            |pattern: &str, name: &str| pattern.parse::<PlacementPattern>().unwrap().matches(&name.parse().unwrap());
        assert!(matches("shop-*", "shop-07") && matches("*", "eu") && matches("eu", "eu"));
        assert!(!matches("shop-*", "shop") && !matches("shop-0", "shop-07") && !matches("shop-07", "shop-0"));
        for invalid in ["", "**", "*-07", "sh*p", "Shop", "../a", "a/b", "-a"] {
            assert_eq!(invalid.parse::<PlacementPattern>(), Err(PlacementParseError), "{invalid}");
        }
        assert_eq!("shop-*".parse::<PlacementName>(), Err(PlacementParseError));
    }
}
