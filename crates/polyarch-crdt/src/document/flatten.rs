//! From a client's JSON text to the fields of a new document in one pass, without a tree of values.
//!
//! The pass follows the keyspace's [layout](super::layout), so it also checks types and required fields, and stores
//! values in their declared forms. Unusual strings and numbers go through [`parse`]. A text with an error, or near a
//! limit, is left to it and to [`Draft`](super::Draft), which are the oracles of the tests.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;

use super::layout::{FREE, Place};
use super::pointer::push_name;
use super::text::{SCANNED_DEPTH_MAX, after_value, is_normal, write_name, write_text};
use super::{ArrayForm, FIELD_BYTES_MAX, FieldWrite, Form, PATHS_BYTES_MAX, elements, normalized, parse, read};
use crate::FieldPath;

/// Leaves of up to this many bytes together share one allocation, which the last of them keeps alive.
const SHARED_BYTES_MAX: usize = 4 << 10;

/// The names of an object in order, each with the stored text that it has produced.
type Members<'a> = SmallVec<(Cow<'a, str>, Range<usize>), 16>;

/// A new document. Both lists are in the order of their paths.
#[derive(Debug)]
pub(super) struct Flattened {
    pub(super) leaves: Vec<FieldWrite>,
    /// The field of each position, with the index of its element.
    pub(super) positions: Vec<(FieldPath, usize)>,
}

/// `None` if the text needs [`parse`], or may break a declaration.
pub(super) fn flatten(text: &[u8], root: &Place) -> Option<Flattened> {
    let mut reader = Reader {
        rest: str::from_utf8(text).ok()?,
        stored: Vec::with_capacity(text.len()),
        path: String::with_capacity(64),
        paths_bytes: 0,
        leaves: Vec::with_capacity(32),
        positions: Vec::new(),
    };
    if root.required > 0 && reader.peek() != Some(b'{') {
        return None;
    }
    reader.split(root, 0)?;
    if reader.peek().is_some() {
        return None;
    }
    let Reader { stored, mut leaves, mut positions, .. } = reader;
    positions.sort_unstable();
    // Two elements of a list have the same id.
    if positions.windows(2).any(|pair| pair[0].0 == pair[1].0) {
        return None;
    }
    leaves.sort_unstable_by(|(one, _), (other, _)| compare(one.as_str(), other.as_str()));
    // The text of a set can repeat an element.
    leaves.dedup_by(|(one, _), (other, _)| one == other);
    let stored = Bytes::from(stored);
    let write = |(path, range): (FieldPath, Range<usize>)| {
        let put =
            if text.len() <= SHARED_BYTES_MAX { stored.slice(range) } else { Bytes::copy_from_slice(&stored[range]) };
        FieldWrite { path, supersedes: Vec::new(), put: Some(put) }
    };
    let mut writes = Vec::with_capacity(leaves.len() + positions.len());
    writes.extend(leaves.into_iter().map(write));
    Some(Flattened { leaves: writes, positions })
}

/// Most names differ in their first bytes, for which a call of `memcmp` does not pay.
pub(super) fn compare(one: &str, other: &str) -> Ordering {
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
    positions: Vec<(FieldPath, usize)>,
}

impl<'a> Reader<'a> {
    /// Adds the leaves of the next value.
    fn split(&mut self, place: &Place, depth: usize) -> Option<()> {
        let start = self.stored.len();
        match (self.peek()?, &place.form) {
            (b'[', Some(Form::Array(form))) => return self.split_array(form, place, depth),
            (b'{', Some(Form::Whole)) => self.value(place, depth)?,
            (b'{', _) => {
                self.take(1);
                let split_member = |reader: &mut Self, name: &str, member: &Place| {
                    let len = reader.path.len();
                    push_name(&mut reader.path, name);
                    reader.count_path()?;
                    reader.split(member, depth + 1)?;
                    reader.path.truncate(len);
                    Some(())
                };
                if !self.members(place, depth, split_member)?.is_empty() {
                    return Some(());
                }
                self.stored.extend_from_slice(b"{}");
            }
            _ => self.value(place, depth)?,
        }
        self.leaves.push((self.path.as_str().into(), start..self.stored.len()));
        Some(())
    }

    /// A draft counts the path of an id twice.
    fn count_path(&mut self) -> Option<()> {
        self.paths_bytes += 2 * self.path.len();
        (self.path.len() <= FIELD_BYTES_MAX && self.paths_bytes <= PATHS_BYTES_MAX).then_some(())
    }

    /// Adds the anchor and the elements of a set or a list.
    fn split_array(&mut self, form: &ArrayForm, place: &Place, depth: usize) -> Option<()> {
        let array_len = self.path.len();
        form.push_anchor(&mut self.path);
        self.add_marker()?;
        let anchor_len = self.path.len();
        let id_len = anchor_len - array_len;
        let mut index = 0;
        self.items(place, depth, |reader, element| {
            let start = reader.stored.len();
            match form {
                ArrayForm::Set => reader.value(element, depth + 1)?,
                ArrayForm::List(name) => reader.peek_id(name, depth + 1)?,
            }
            reader.push_id(start)?;
            if *form == ArrayForm::Set {
                reader.add_marker()?;
            } else {
                // A draft checks the path of the id even in a whole element.
                reader.count_path().filter(|()| reader.path.len() + id_len <= FIELD_BYTES_MAX)?;
                reader.positions.push((elements::position_field(&reader.path), index));
                reader.split(element, depth + 1)?;
            }
            reader.path.truncate(anchor_len);
            index += 1;
            Some(())
        })?;
        self.path.truncate(array_len);
        Some(())
    }

    /// Adds a field whose path says all.
    fn add_marker(&mut self) -> Option<()> {
        let start = self.stored.len();
        self.stored.extend_from_slice(b"true");
        self.leaves.push((self.path.as_str().into(), start..self.stored.len()));
        self.count_path()
    }

    /// Appends the stored text of the next object's id, without taking the object.
    fn peek_id(&mut self, id: &str, depth: usize) -> Option<()> {
        let object = self.rest;
        let start = self.stored.len();
        let mut separator = b'{';
        loop {
            self.skip(std::mem::replace(&mut separator, b',')).then_some(())?;
            let name = self.name()?;
            self.stored.truncate(start);
            self.value(&FREE, depth + 1)?;
            if name == id {
                self.rest = object;
                return matches!(self.stored[start], b'"' | b'-' | b'0'..=b'9').then_some(());
            }
        }
    }

    /// Moves the last stored text into the path of an anchor, which then names an element.
    fn push_id(&mut self, start: usize) -> Option<()> {
        if !is_normal(&self.stored[start..]) {
            let id = normalized(read(&self.stored[start..]));
            self.stored.truncate(start);
            write_text(&id, &mut self.stored);
        }
        super::pointer::push_escaped(&mut self.path, str::from_utf8(&self.stored[start..]).ok()?);
        self.stored.truncate(start);
        Some(())
    }

    /// Appends the stored text of the next value.
    fn value(&mut self, place: &Place, depth: usize) -> Option<()> {
        match self.peek()? {
            b'[' => return self.array(place, depth),
            b'{' => return self.object(place, depth),
            _ => {}
        }
        let start = self.stored.len();
        let bytes = self.rest.as_bytes();
        match after_value(bytes, 0) {
            Some(after) if !matches!(after, [b'e' | b'E', ..]) => {
                let normal = self.take(bytes.len() - after.len());
                self.stored.extend_from_slice(normal.as_bytes());
            }
            _ => write_text(&parse(self.scalar()?.as_bytes()).ok()?, &mut self.stored),
        }
        place.takes(&self.stored[start..]).then_some(())
    }

    fn array(&mut self, place: &Place, depth: usize) -> Option<()> {
        self.stored.push(b'[');
        let start = self.stored.len();
        self.items(place, depth, |reader, element| {
            if reader.stored.len() > start {
                reader.stored.push(b',');
            }
            reader.value(element, depth + 1)
        })?;
        self.stored.push(b']');
        Some(())
    }

    /// Reads an array, with `read` for each element.
    fn items(
        &mut self,
        place: &Place,
        depth: usize,
        mut read: impl FnMut(&mut Self, &Place) -> Option<()>,
    ) -> Option<()> {
        let element = place.element().filter(|_| depth < SCANNED_DEPTH_MAX)?;
        self.take(1);
        if self.peek()? != b']' {
            read(self, element)?;
            while self.skip(b',') {
                read(self, element)?;
            }
        }
        self.skip(b']').then_some(())
    }

    fn object(&mut self, place: &Place, depth: usize) -> Option<()> {
        self.take(1);
        self.stored.push(b'{');
        let start = self.stored.len();
        let members = self.members(place, depth, |reader, name, member| {
            write_name(name, &mut reader.stored);
            reader.value(member, depth + 1)?;
            reader.stored.push(b',');
            Some(())
        })?;
        if !members.is_empty() {
            let unsorted = start..self.stored.len();
            members.iter().for_each(|(_, text)| self.stored.extend_from_within(text.clone()));
            self.stored.drain(unsorted);
            self.stored.pop();
        }
        self.stored.push(b'}');
        Some(())
    }

    /// Reads the rest of an object, with `read` for each value. The names must differ, and include the required ones.
    fn members(
        &mut self,
        place: &Place,
        depth: usize,
        read: impl Fn(&mut Self, &str, &Place) -> Option<()>,
    ) -> Option<Members<'a>> {
        if depth >= SCANNED_DEPTH_MAX || !place.takes_objects() {
            return None;
        }
        let mut members = Members::new();
        let mut required = 0;
        let mut has_next = self.peek()? != b'}';
        while has_next {
            let name = self.name()?;
            let member = place.member(&name);
            let start = self.stored.len();
            read(self, &name, member)?;
            required += usize::from(member.is_required);
            members.push((name, start..self.stored.len()));
            has_next = self.skip(b',');
        }
        members.sort_unstable_by(|(one, _), (other, _)| compare(one, other));
        let are_distinct = members.windows(2).all(|pair| pair[0].0 != pair[1].0);
        (are_distinct && required == place.required && self.skip(b'}')).then_some(members)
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

    fn flatten(text: &[u8]) -> Option<Vec<FieldWrite>> {
        super::flatten(text, &FREE).map(|flattened| flattened.leaves)
    }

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
