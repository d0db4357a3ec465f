//! The glob patterns of `KEYS`, `SCAN` and `PSUBSCRIBE`. They match bytes, and no pattern is invalid.
//!
//! Stars divide a pattern into *segments*, whose items each match one byte. The first and the last segment can match in
//! only one place. Each of the others is searched for.

use memchr::memmem;

/// The [`search_cost`] of comparing one byte of a pattern. A search for a literal is that much faster.
pub const COMPARISON_COST: usize = 16;

/// Whether `text` matches a pattern with `*`, `?`, `[a-c]`, `[^a]` and `\` escapes.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let Some((rest, mut text)) = match_start(pattern, text) else { return false };
    let Some(mut pattern) = rest.strip_prefix(b"*") else { return text.is_empty() };
    loop {
        let (segment, rest) = Segment::split(pattern);
        let Some(rest) = rest else { return segment.ends(text) };
        let Some(at) = segment.find(text) else { return false };
        pattern = rest;
        text = &text[at + segment.items..];
    }
}

/// The most work of [`matches()`] for each byte of a text, apart from reading the pattern once.
pub fn search_cost(pattern: &[u8]) -> usize {
    let mut cost = 0;
    let mut next = Segment::split(pattern).1;
    while let Some((segment, rest @ Some(_))) = next.map(Segment::split) {
        cost = cost.max(if segment.is_literal { 1 } else { segment.bytes.len() * COMPARISON_COST });
        next = rest;
    }
    cost
}

struct Segment<'a> {
    bytes: &'a [u8],
    items: usize,
    is_literal: bool,
}

impl<'a> Segment<'a> {
    /// The first segment of a pattern, and what follows the star after it.
    fn split(pattern: &'a [u8]) -> (Self, Option<&'a [u8]>) {
        let mut rest = pattern;
        let mut items = 0;
        let mut is_literal = true;
        while let Some(first) = rest.first().filter(|first| **first != b'*') {
            is_literal &= !matches!(first, b'?' | b'[' | b'\\');
            items += 1;
            rest = match_item(rest, 0).1;
        }
        (Self { bytes: &pattern[..pattern.len() - rest.len()], items, is_literal }, rest.get(1..))
    }

    fn starts(&self, text: &[u8]) -> bool {
        match_start(self.bytes, text).is_some()
    }

    fn ends(&self, text: &[u8]) -> bool {
        text.len().checked_sub(self.items).is_some_and(|at| self.starts(&text[at..]))
    }

    fn find(&self, text: &[u8]) -> Option<usize> {
        if self.is_literal {
            return memmem::find(text, self.bytes);
        }
        (0..=text.len().checked_sub(self.items)?).find(|at| self.starts(&text[*at..]))
    }
}

/// The bytes that every match starts with.
pub(crate) fn literal_prefix(pattern: &[u8]) -> &[u8] {
    pattern.split(|byte| b"*?[\\".contains(byte)).next().unwrap_or_default()
}

/// Matches the first segment of a pattern with the start of a text, and returns the rest of both.
fn match_start<'p, 't>(mut pattern: &'p [u8], mut text: &'t [u8]) -> Option<(&'p [u8], &'t [u8])> {
    while pattern.first().is_some_and(|first| *first != b'*') {
        let (byte, tail) = text.split_first()?;
        let (is_match, rest) = match_item(pattern, *byte);
        if !is_match {
            return None;
        }
        pattern = rest;
        text = tail;
    }
    Some((pattern, text))
}

/// Whether the first item of a pattern matches `byte`, and the rest of the pattern.
fn match_item(pattern: &[u8], byte: u8) -> (bool, &[u8]) {
    match pattern {
        [] => (false, pattern),
        [b'?', rest @ ..] => (true, rest),
        [b'[', b'^', class @ ..] => match_class(class, byte, false),
        [b'[', class @ ..] => match_class(class, byte, true),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte, rest),
    }
}

fn match_class(mut class: &[u8], byte: u8, must_contain: bool) -> (bool, &[u8]) {
    let mut contains = false;
    loop {
        let (first, last, rest) = match class {
            rest @ [] | [b']', rest @ ..] => return (contains == must_contain, rest),
            [b'\\', literal, rest @ ..] => (literal, literal, rest),
            [first, b'-', last, rest @ ..] => (first.min(last), first.max(last), rest),
            [literal, rest @ ..] => (literal, literal, rest),
        };
        contains |= (*first..=*last).contains(&byte);
        class = rest;
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    /// The definition, which tries every length for each star.
    fn matches_slowly(pattern: &[u8], text: &[u8]) -> bool {
        match (pattern, text) {
            ([b'*', rest @ ..], _) => (0..=text.len()).any(|at| matches_slowly(rest, &text[at..])),
            (_, []) => pattern.is_empty(),
            (_, [byte, tail @ ..]) => matches!(match_item(pattern, *byte), (true, rest) if matches_slowly(rest, tail)),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20_000))]
        #[test]
        fn segments_match_as_the_definition_does(
            pattern in vec(select(&b"aaabb****?[]^-\\"[..]), 0..8),
            text in vec(select(&b"aaabb*\\"[..]), 0..7),
        ) {
            prop_assert_eq!(matches(&pattern, &text), matches_slowly(&pattern, &text));
        }
    }

    #[test]
    fn only_the_segments_between_stars_cost_a_search() {
        let patterns = ["a?c", "chat:*:user:[0-9]:events", "a[*]b*c", "chat:*:user:7:*", "*a*b?*"];
        assert_eq!(patterns.map(|pattern| search_cost(pattern.as_bytes())), [0, 0, 0, 1, 2 * COMPARISON_COST]);
    }
}
