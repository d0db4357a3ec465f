//! Lua's patterns, with a check of the time. Lua's own matcher can backtrack for hours, and recurses without a limit.

use std::ops::Range;

use mlua::{Error, LuaString, MultiValue, Result, Value};
use polyarch_redis::Stop;

use super::Context;
use crate::meter::Meter;

const CAPTURES_MAX: usize = 32;
/// The most repetitions in a pattern that have alternatives left.
const CHOICES_MAX: usize = 10_000;

/// `string.find`: the first and last position of a match, and its captures.
pub(super) fn search(
    context: Context<'_>,
    (text, pattern, start, is_plain): (LuaString, LuaString, Option<f64>, bool),
) -> Result<MultiValue> {
    let text = text.as_bytes();
    let pattern = pattern.as_bytes();
    let start = match start.unwrap_or(1.0) as isize {
        from_end @ ..0 => text.len().saturating_add_signed(from_end),
        start => start.unsigned_abs().saturating_sub(1).min(text.len()),
    };
    let mut captures = Captures::default();
    let Some(found) = Pattern::new(&pattern, is_plain).find(context.meter, &text, start, &mut captures)? else {
        return Ok([Value::Nil].into_iter().collect());
    };
    let number = |number: usize| Ok(Value::Number(number as f64));
    let captures = captures.as_slice().iter().map(|capture| match capture {
        Capture::Open(_) => Err(unfinished_capture()),
        Capture::Position(at) => number(at + 1),
        Capture::Text(text) => context.string(text),
    });
    [number(found.start + 1), number(found.end)].into_iter().chain(captures).collect()
}

pub(super) fn unfinished_capture() -> Error {
    Error::runtime("unfinished capture")
}

#[derive(Clone, Copy)]
pub(super) struct Pattern<'a> {
    /// Without the anchor.
    items: &'a [u8],
    is_plain: bool,
    pub(super) is_anchored: bool,
}

impl<'a> Pattern<'a> {
    pub(super) fn new(pattern: &'a [u8], is_plain: bool) -> Self {
        let is_plain = is_plain || is_literal(pattern);
        let anchored = pattern.strip_prefix(b"^").filter(|_| !is_plain);
        Self { items: anchored.unwrap_or(pattern), is_plain, is_anchored: anchored.is_some() }
    }

    /// The first match that starts at `start` or later. It replaces the `captures`.
    pub(super) fn find(
        self,
        meter: &'a Meter,
        text: &'a [u8],
        start: usize,
        captures: &mut Captures<'a>,
    ) -> Result<Option<Range<usize>>> {
        let mut matcher = Matcher { meter, text, marks: Vec::new(), choices: Vec::new() };
        let last = if self.is_anchored { start } else { text.len() };
        for first in start..=last {
            let end =
                if self.is_plain { matcher.literal(first, self.items)? } else { matcher.run(first, self.items)? };
            if let Some(end) = end {
                matcher.copy_captures(captures);
                return Ok(Some(first..end));
            }
        }
        Ok(None)
    }
}

#[derive(Clone, Copy)]
pub(super) enum Capture<'a> {
    Open(usize),
    Position(usize),
    Text(&'a [u8]),
}

/// The captures of a match. They have no destructor, so a function on Lua's stack can hold them.
pub(super) struct Captures<'a> {
    items: [Capture<'a>; CAPTURES_MAX],
    len: usize,
}

impl Default for Captures<'_> {
    fn default() -> Self {
        Self { items: [Capture::Open(0); CAPTURES_MAX], len: 0 }
    }
}

impl<'a> Captures<'a> {
    pub(super) fn as_slice(&self) -> &[Capture<'a>] {
        &self.items[..self.len]
    }

    fn push(&mut self, capture: Capture<'a>) {
        self.items[self.len] = capture;
        self.len += 1;
    }

    /// Ends the innermost open capture at the end of `text`.
    fn close(&mut self, text: &'a [u8]) {
        for capture in self.items[..self.len].iter_mut().rev() {
            if let Capture::Open(start) = *capture {
                *capture = Capture::Text(&text[start..]);
                return;
            }
        }
    }
}

fn is_literal(pattern: &[u8]) -> bool {
    !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte))
}

/// A parenthesis of the pattern.
#[derive(Clone, Copy, PartialEq)]
enum Mark {
    Open,
    Close,
    Position,
}

/// A repetition that can end elsewhere than at `end`.
struct Choice<'a> {
    end: usize,
    alternative: Alternative<'a>,
    rest: &'a [u8],
    marks: usize,
}

enum Alternative<'a> {
    Shorter { end_min: usize },
    Longer { class: &'a [u8] },
}

/// An offset in the text, and the rest of the pattern.
type Progress<'a> = (usize, &'a [u8]);

struct Matcher<'a> {
    meter: &'a Meter,
    text: &'a [u8],
    /// The parentheses that were passed, each with its offset in the text.
    marks: Vec<(Mark, usize)>,
    choices: Vec<Choice<'a>>,
}

impl<'a> Matcher<'a> {
    /// The end of a match that starts at `at`.
    fn run(&mut self, mut at: usize, mut pattern: &'a [u8]) -> Result<Option<usize>> {
        self.marks.clear();
        while !pattern.is_empty() {
            self.meter.count(1)?;
            (at, pattern) = match self.step(at, pattern)? {
                Some(progress) => progress,
                None if let Some(progress) = self.backtrack()? => progress,
                None => return Ok(None),
            };
        }
        Ok(Some(at))
    }

    /// Matches the first item of a pattern.
    fn step(&mut self, at: usize, pattern: &'a [u8]) -> Result<Option<Progress<'a>>> {
        let (end, rest) = match pattern {
            [b'(', b')', rest @ ..] => (Some(self.mark(Mark::Position, at)?), rest),
            [b'(', rest @ ..] => (Some(self.mark(Mark::Open, at)?), rest),
            [b')', rest @ ..] => (Some(self.mark(Mark::Close, at)?), rest),
            [b'$'] => ((at == self.text.len()).then_some(at), &pattern[1..]),
            [b'%', b'b', open, close, rest @ ..] => (self.balanced(at, *open, *close)?, rest),
            [b'%', b'b', ..] => return Err(Error::runtime("unbalanced pattern")),
            [b'%', b'f', b'[', ..] => {
                let (set, rest) = split_class(&pattern[2..])?;
                self.meter.count(set.len())?;
                let is_in_set = |at: usize| is_in_class(self.text.get(at).copied().unwrap_or(0), set);
                ((!is_in_set(at.wrapping_sub(1)) && is_in_set(at)).then_some(at), rest)
            }
            [b'%', b'f', ..] => return Err(Error::runtime("missing '[' after '%f' in pattern")),
            [b'%', digit @ b'0'..=b'9', rest @ ..] => {
                let mut captures = Captures::default();
                self.copy_captures(&mut captures);
                match captures.as_slice().get(usize::from(digit.wrapping_sub(b'1'))) {
                    Some(Capture::Text(text)) => (self.literal(at, text)?, rest),
                    Some(Capture::Position(_)) => (None, rest),
                    _ => return Err(Error::runtime("invalid capture index")),
                }
            }
            _ => return self.repetition(at, pattern),
        };
        Ok(end.map(|end| (end, rest)))
    }

    fn repetition(&mut self, at: usize, pattern: &'a [u8]) -> Result<Option<Progress<'a>>> {
        let (class, rest) = split_class(pattern)?;
        self.meter.count(class.len())?;
        let (end_max, alternative) = match rest.first() {
            Some(b'?') => (at + 1, Alternative::Shorter { end_min: at }),
            Some(b'*') => (usize::MAX, Alternative::Shorter { end_min: at }),
            Some(b'+') if self.accepts(at, class)? => (usize::MAX, Alternative::Shorter { end_min: at + 1 }),
            Some(b'+') => return Ok(None),
            Some(b'-') => (at, Alternative::Longer { class }),
            _ => return Ok(self.accepts(at, class)?.then_some((at + 1, rest))),
        };
        let mut end = at;
        while end < end_max && self.accepts(end, class)? {
            end += 1;
        }
        if self.choices.len() == CHOICES_MAX {
            return Err(self.meter.stop(Stop::Depth));
        }
        self.choices.push(Choice { end, alternative, rest: &rest[1..], marks: self.marks.len() });
        Ok(Some((end, &rest[1..])))
    }

    fn backtrack(&mut self) -> Result<Option<Progress<'a>>> {
        while let Some(choice) = self.choices.pop() {
            let end = match choice.alternative {
                Alternative::Shorter { end_min } if choice.end > end_min => choice.end - 1,
                Alternative::Longer { class } if self.accepts(choice.end, class)? => choice.end + 1,
                _ => continue,
            };
            self.marks.truncate(choice.marks);
            self.choices.push(Choice { end, ..choice });
            return Ok(Some((end, choice.rest)));
        }
        Ok(None)
    }

    fn accepts(&self, at: usize, class: &[u8]) -> Result<bool> {
        self.meter.count(class.len())?;
        Ok(self.text.get(at).is_some_and(|byte| is_in_class(*byte, class)))
    }

    fn literal(&self, at: usize, bytes: &[u8]) -> Result<Option<usize>> {
        self.meter.count(1 + bytes.len() / 16)?;
        Ok(self.text[at..].starts_with(bytes).then_some(at + bytes.len()))
    }

    fn balanced(&self, at: usize, open: u8, close: u8) -> Result<Option<usize>> {
        if self.text.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut depth = 1;
        for (index, &byte) in self.text.iter().enumerate().skip(at + 1) {
            self.meter.count(1)?;
            depth += if byte == close { -1 } else { i32::from(byte == open) };
            if depth == 0 {
                return Ok(Some(index + 1));
            }
        }
        Ok(None)
    }

    fn mark(&mut self, mark: Mark, at: usize) -> Result<usize> {
        self.marks.push((mark, at));
        let count = |wanted| self.marks.iter().filter(|(mark, _)| *mark == wanted).count();
        if count(Mark::Close) > count(Mark::Open) {
            return Err(Error::runtime("invalid pattern capture"));
        }
        if self.marks.len() - count(Mark::Close) > CAPTURES_MAX {
            return Err(Error::runtime("too many captures"));
        }
        Ok(at)
    }

    fn copy_captures(&self, captures: &mut Captures<'a>) {
        captures.len = 0;
        for &(mark, at) in &self.marks {
            match mark {
                Mark::Open => captures.push(Capture::Open(at)),
                Mark::Position => captures.push(Capture::Position(at)),
                Mark::Close => captures.close(&self.text[..at]),
            }
        }
    }
}

/// Splits off the part of a pattern that matches one byte.
fn split_class(pattern: &[u8]) -> Result<(&[u8], &[u8])> {
    let mut len = match pattern {
        [b'%'] => return Err(Error::runtime("malformed pattern (ends with '%')")),
        [b'%', ..] => return Ok(pattern.split_at(2)),
        [b'[', b'^', ..] => 2,
        [b'[', ..] => 1,
        _ => return Ok(pattern.split_at(1)),
    };
    // The first member of a set can be `]`.
    while let Some(member) = pattern.get(len) {
        len += if *member == b'%' { 2 } else { 1 };
        if pattern.get(len) == Some(&b']') {
            return Ok(pattern.split_at(len + 1));
        }
    }
    Err(Error::runtime("malformed pattern (missing ']')"))
}

fn is_in_class(byte: u8, class: &[u8]) -> bool {
    match class {
        [b'.'] => true,
        [b'%', name] => is_in_named(byte, *name),
        [b'[', b'^', members @ .., _] => !is_in_set(byte, members),
        [b'[', members @ .., _] => is_in_set(byte, members),
        _ => class[0] == byte,
    }
}

fn is_in_set(byte: u8, mut members: &[u8]) -> bool {
    let mut is_member = false;
    while !is_member {
        (is_member, members) = match members {
            [] => return false,
            [b'%', name, rest @ ..] => (is_in_named(byte, *name), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [member, rest @ ..] => (*member == byte, rest),
        };
    }
    true
}

fn is_in_named(byte: u8, name: u8) -> bool {
    let is_member = match name.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b'\t'..=b'\r' | b' '),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return byte == name,
    };
    is_member == name.is_ascii_lowercase()
}
