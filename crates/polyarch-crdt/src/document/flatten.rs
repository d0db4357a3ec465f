//! From a client's JSON text to its stored leaves in one pass, without a tree of values.
//!
//! Unusual strings and numbers go through [`parse`]. A text with an error, or near a limit, is left to it completely.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;

use super::pointer::push_name;
use super::text::{SCANNED_DEPTH_MAX, after_value, write_name, write_text};
use super::{FIELD_BYTES_MAX, FieldWrite, PATHS_BYTES_MAX, parse};
use crate::FieldPath;

/// Leaves of up to this many bytes together share one allocation, which the last of them keeps alive.
const SHARED_BYTES_MAX: usize = 4 << 10;

/// The names of an object in order, each with the stored text that it has produced.
type Members<'a> = SmallVec<[(Cow<'a, str>, Range<usize>); 16]>;

/// The leaves of a document in the order of their paths. `None` if the text needs [`parse`].
pub(super) fn flatten(text: &[u8]) -> Option<Vec<FieldWrite>> {
    let mut reader = Reader {
        rest: str::from_utf8(text).ok()?,
        stored: Vec::with_capacity(text.len()),
        path: String::with_capacity(64),
        paths_bytes: 0,
        leaves: Vec::with_capacity(32),
    };
    reader.split(0)?;
    if reader.peek().is_some() {
        return None;
    }
    let Reader { stored, mut leaves, .. } = reader;
    leaves.sort_unstable_by(|(one, _), (other, _)| compare(one.as_str(), other.as_str()));
    let stored = Bytes::from(stored);
    let write = |(path, range): (FieldPath, Range<usize>)| {
        let put =
            if text.len() <= SHARED_BYTES_MAX { stored.slice(range) } else { Bytes::copy_from_slice(&stored[range]) };
        FieldWrite { path, supersedes: Vec::new(), put: Some(put) }
    };
    Some(leaves.into_iter().map(write).collect())
}

/// Most names differ in their first bytes, for which a call of `memcmp` does not pay.
fn compare(one: &str, other: &str) -> Ordering {
    let start = |text: &str| text.as_bytes().first_chunk().copied().map(u32::from_be_bytes);
    match (start(one), start(other)) {
        (Some(first), Some(second)) if first != second => first.cmp(&second),
        _ => one.cmp(other),
    }
}

struct Reader<'a> {
    rest: &'a str,
    /// The stored texts of all leaves.
    stored: Vec<u8>,
    path: String,
    paths_bytes: usize,
    leaves: Vec<(FieldPath, Range<usize>)>,
}

impl<'a> Reader<'a> {
    /// Adds the leaves of the next value.
    fn split(&mut self, depth: usize) -> Option<()> {
        let start = self.stored.len();
        if !self.skip(b'{') {
            self.value(depth)?;
        } else if self.skip(b'}') {
            self.stored.extend_from_slice(b"{}");
        } else {
            return self.members(depth, |reader, name| reader.split_member(name, depth + 1)).map(drop);
        }
        self.leaves.push((self.path.as_str().into(), start..self.stored.len()));
        Some(())
    }

    fn split_member(&mut self, name: &str, depth: usize) -> Option<()> {
        let len = self.path.len();
        push_name(&mut self.path, name);
        self.paths_bytes += self.path.len();
        if self.path.len() > FIELD_BYTES_MAX || self.paths_bytes > PATHS_BYTES_MAX {
            return None;
        }
        self.split(depth)?;
        self.path.truncate(len);
        Some(())
    }

    /// Appends the stored text of the next value.
    fn value(&mut self, depth: usize) -> Option<()> {
        if self.skip(b'[') {
            return self.array(depth);
        }
        if self.skip(b'{') {
            return self.object(depth);
        }
        let bytes = self.rest.as_bytes();
        match after_value(bytes, 0) {
            Some(after) if !matches!(after, [b'e' | b'E', ..]) => {
                let normal = self.take(bytes.len() - after.len());
                self.stored.extend_from_slice(normal.as_bytes());
            }
            _ => write_text(&parse(self.scalar()?.as_bytes()).ok()?, &mut self.stored),
        }
        Some(())
    }

    fn array(&mut self, depth: usize) -> Option<()> {
        if depth >= SCANNED_DEPTH_MAX {
            return None;
        }
        self.stored.push(b'[');
        if self.peek()? != b']' {
            self.value(depth + 1)?;
            while self.skip(b',') {
                self.stored.push(b',');
                self.value(depth + 1)?;
            }
        }
        self.stored.push(b']');
        self.skip(b']').then_some(())
    }

    fn object(&mut self, depth: usize) -> Option<()> {
        self.stored.push(b'{');
        if !self.skip(b'}') {
            let start = self.stored.len();
            let members = self.members(depth, |reader, name| {
                write_name(name, &mut reader.stored);
                reader.value(depth + 1)?;
                reader.stored.push(b',');
                Some(())
            })?;
            let unsorted = start..self.stored.len();
            members.iter().for_each(|(_, text)| self.stored.extend_from_within(text.clone()));
            self.stored.drain(unsorted);
            self.stored.pop();
        }
        self.stored.push(b'}');
        Some(())
    }

    /// Reads the rest of an object that has members, with `read` for each value. Their names must differ.
    fn members(&mut self, depth: usize, read: impl Fn(&mut Self, &str) -> Option<()>) -> Option<Members<'a>> {
        if depth >= SCANNED_DEPTH_MAX {
            return None;
        }
        let mut members = Members::new();
        while members.is_empty() || self.skip(b',') {
            let name = self.name()?;
            let start = self.stored.len();
            read(self, &name)?;
            members.push((name, start..self.stored.len()));
        }
        members.sort_unstable_by(|(one, _), (other, _)| compare(one, other));
        let are_distinct = members.windows(2).all(|pair| pair[0].0 != pair[1].0);
        (are_distinct && self.skip(b'}')).then_some(members)
    }

    /// Reads a name and its colon.
    fn name(&mut self) -> Option<Cow<'a, str>> {
        self.peek()?;
        let text = self.rest.strip_prefix('"')?;
        let len = text.bytes().position(|byte| matches!(byte, b'"' | b'\\' | ..b' '))?;
        let name = if text.as_bytes()[len] == b'"' {
            self.take(len + 2);
            Cow::Borrowed(&text[..len])
        } else {
            Cow::Owned(serde_json::from_str(self.scalar()?).ok()?)
        };
        // The parser gives some names with this start a meaning.
        (self.skip(b':') && !name.starts_with("$serde_json")).then_some(name)
    }

    /// Takes the text of the next string or number.
    fn scalar(&mut self) -> Option<&'a str> {
        let bytes = self.rest.as_bytes();
        if *bytes.first()? != b'"' {
            let digits = bytes.iter().take_while(|byte| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E'));
            return Some(self.take(digits.count()));
        }
        let mut end = 1;
        while *bytes.get(end)? != b'"' {
            end += if bytes[end] == b'\\' { 2 } else { 1 };
        }
        Some(self.take(end + 1))
    }

    /// Takes the next byte after any spaces, if it is this one.
    #[inline]
    fn skip(&mut self, expected: u8) -> bool {
        let is_next = self.peek() == Some(expected);
        if is_next {
            self.take(1);
        }
        is_next
    }

    /// Takes any spaces, and returns the next byte.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        while let [b' ' | b'\t' | b'\n' | b'\r', ..] = self.rest.as_bytes() {
            self.take(1);
        }
        self.rest.bytes().next()
    }

    #[inline]
    fn take(&mut self, len: usize) -> &'a str {
        let taken;
        (taken, self.rest) = self.rest.split_at(len);
        taken
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::{Index, select};

    use super::*;
    use crate::document::{leaves, text};

    fn json() -> impl Strategy<Value = String> {
        let string = r#""([a-c é~/]|name|\\["\\/nb]|\\u00(61|e9|01)|\\ud83d\\ude00){0,3}""#;
        let number = r"-?(0|[1-9][0-9]{0,2})(\.0{0,5}[0-9]{1,2})?([eE][+-]?[0-9])?";
        let scalar = prop_oneof![8 => string, 8 => number, 3 => "true|false|null", 1 => "-?[1-9][0-9]{16,20}"];
        scalar.prop_recursive(4, 24, 4, move |inner| {
            let spaced = (inner, "[ \n]?").prop_map(|(value, space)| format!("{space}{value}{space}")).boxed();
            let member = (string, "\t?", spaced.clone())
                .prop_map(|(name, space, value)| format!("{space}{name}{space}:{value}"));
            prop_oneof![
                1 => vec(spaced, 0..3).prop_map(|items| format!("[{}]", items.join(","))),
                2 => vec(member, 0..4).prop_map(|members| format!("{{{}}}", members.join(","))),
            ]
        })
    }

    fn parsed_leaves(given: &[u8]) -> Option<Vec<FieldWrite>> {
        let value = parse(given).ok()?;
        let write = |(path, value)| FieldWrite { path, supersedes: Vec::new(), put: Some(text(value)) };
        Some(leaves(&value).ok()?.into_iter().map(write).collect())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(3_000))]

        #[test]
        fn a_text_has_the_leaves_or_the_error_of_its_parsed_value(
            given in json(),
            changes in vec((any::<Index>(), 0..2_usize, vec(select(&b"{}[],:\"\\0.e- \x0c\xff"[..]), 0..2)), 4),
        ) {
            prop_assert_eq!(flatten(given.as_bytes()), parsed_leaves(given.as_bytes()));
            for (place, removed, inserted) in changes {
                let mut changed = given.clone().into_bytes();
                let at = place.index(changed.len());
                changed.splice(at..at + removed, inserted);
                prop_assert_eq!(flatten(&changed), parsed_leaves(&changed), "{}", changed.escape_ascii());
            }
        }
    }

    #[test]
    fn deep_texts_and_long_paths_are_left_to_the_parser() {
        let long = format!(r#"{{"{}":1}}"#, "a".repeat(FIELD_BYTES_MAX));
        for given in ["[".repeat(100_000), r#"{"a":"#.repeat(100_000), r#"[{"a":"#.repeat(100_000), long] {
            assert_eq!(flatten(given.as_bytes()), None);
        }
    }
}
