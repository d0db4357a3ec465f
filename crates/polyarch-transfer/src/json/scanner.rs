//! A streaming splitter for JSON input of any size.
//!
//! The scanner finds the boundaries of values and leaves their parsing to `serde_json`, which by itself cannot bound the
//! memory for one element of a stream or report the line on which an element starts.

use std::fmt::Display;
use std::io::BufRead;

use serde::Deserialize;

use crate::error::InputError;
use crate::text::{escaped, quoted, shortened};

/// The longest record, and the longest gap between two. A value has at most 16 MiB, and base64 adds a third.
pub(crate) const RECORD_BYTES_MAX: usize = 32 << 20;

impl InputError {
    pub(crate) fn too_long(line: u64, what: &str) -> Self {
        Self::new(line, format_args!("{what} exceeds the limit of {} MiB", RECORD_BYTES_MAX >> 20))
    }
}

/// The message of a parser error, without its position. The parser quotes the input, so the message is escaped.
pub(crate) fn cause_of(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let cause = text.rsplit_once(" at line ").map_or(text.as_str(), |(cause, _)| cause);
    escaped(shortened(cause.to_owned(), 200).as_bytes()).replace("\\\\", "\\")
}

/// The unparsed text of one JSON value, and its position in the file.
#[derive(Debug)]
pub(crate) struct Piece {
    pub(crate) bytes: Vec<u8>,
    pub(crate) line: u64,
    /// The number of bytes before it on its line.
    column: usize,
}

impl Piece {
    pub(crate) fn parse<'a, T: Deserialize<'a>>(&'a self) -> Result<T, InputError> {
        serde_json::from_slice(&self.bytes).map_err(|error| {
            let cause = cause_of(&error) + &self.unexpected_text(&error);
            match error.line() {
                _ if error.is_data() => self.error(cause),
                _ if error.is_eof() => self.error("invalid JSON: the file ends inside this value"),
                // The parser has consumed the line break.
                2.. if error.column() == 0 => {
                    self.error("invalid JSON: a string is not closed before the end of the line")
                }
                0 | 1 => self.error(format_args!("invalid JSON at column {}: {cause}", self.column + error.column())),
                line => {
                    let (line, column) = (self.line + line as u64 - 1, error.column());
                    self.error(format_args!("invalid JSON at line {line}, column {column}: {cause}"))
                }
            }
        })
    }

    /// Shows what stands where a value was expected, such as `NaN` or a comment.
    fn unexpected_text(&self, error: &serde_json::Error) -> String {
        let line = self.bytes.split(|byte| *byte == b'\n').nth(error.line().saturating_sub(1)).unwrap_or_default();
        let rest = line.get(error.column().saturating_sub(1)..).unwrap_or_default();
        match rest.split(|byte| b",]}\r".contains(byte)).next() {
            Some(word) if !word.is_empty() && cause_of(error) == "expected value" => {
                format!(", found {}", quoted(word))
            }
            _ => String::new(),
        }
    }

    pub(crate) fn error(&self, cause: impl Display) -> InputError {
        InputError::new(self.line, cause)
    }
}

/// A reader of JSON text that holds one value in memory at a time.
pub(crate) struct Scanner<R> {
    input: R,
    line: u64,
    column: usize,
}

impl<R: BufRead> Scanner<R> {
    pub(crate) fn new(input: R) -> Self {
        Self { input, line: 1, column: 0 }
    }

    pub(crate) fn line(&self) -> u64 {
        self.line
    }

    /// Skips white space and returns the next byte without consuming it.
    pub(crate) fn peek(&mut self) -> Result<Option<u8>, InputError> {
        let (line, mut skipped) = (self.line, 0);
        loop {
            let buffer = self.input.fill_buf().map_err(|error| InputError::new(self.line, error))?;
            let rest = buffer.trim_ascii_start();
            let (blank, next) = (buffer.len() - rest.len(), rest.first().copied());
            advance(&buffer[..blank], &mut self.line, &mut self.column);
            self.input.consume(blank);
            skipped += blank;
            if next.is_some() || blank == 0 {
                return Ok(next);
            }
            if skipped > RECORD_BYTES_MAX {
                return Err(InputError::too_long(line, "the white space"));
            }
        }
    }

    /// Consumes `byte` if it is next.
    pub(crate) fn eat(&mut self, byte: u8) -> Result<bool, InputError> {
        let is_next = self.peek()? == Some(byte);
        if is_next {
            self.input.consume(1);
            self.column += 1;
        }
        Ok(is_next)
    }

    /// Reads the next value.
    pub(crate) fn value(&mut self) -> Result<Piece, InputError> {
        if matches!(self.peek()?, None | Some(b',' | b':' | b']' | b'}')) {
            return Err(self.expected("a value"));
        }
        let mut piece = Piece { bytes: Vec::new(), line: self.line, column: self.column };
        let mut extent = Extent::default();
        loop {
            let buffer = self.input.fill_buf().map_err(|error| InputError::new(self.line, error))?;
            let end = extent.end_in(buffer);
            let taken = end.unwrap_or(buffer.len());
            if piece.bytes.len() + taken > RECORD_BYTES_MAX {
                return Err(oversized(&piece));
            }
            piece.bytes.extend_from_slice(&buffer[..taken]);
            advance(&buffer[..taken], &mut self.line, &mut self.column);
            self.input.consume(taken);
            if end.is_some() || taken == 0 {
                return Ok(piece);
            }
        }
    }

    /// Calls `element` with the scanner at each element of an array. `element` must consume the element.
    pub(crate) fn array<E: From<InputError>>(
        &mut self,
        element: impl FnMut(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        self.list(*b"[]", element)
    }

    /// Calls `member` with the name of each member of an object, and the scanner at its value. `member` must consume the
    /// value.
    pub(crate) fn object<E: From<InputError>>(
        &mut self,
        mut member: impl FnMut(&mut Self, String) -> Result<(), E>,
    ) -> Result<(), E> {
        self.list(*b"{}", |scanner| {
            if scanner.peek()? != Some(b'"') {
                return Err(scanner.expected("a name in double quotes").into());
            }
            let name = scanner.value()?.parse()?;
            match scanner.eat(b':')? {
                true => member(scanner, name),
                false => Err(scanner.expected("`:`").into()),
            }
        })
    }

    /// Calls `item` for each value up to the end of the input. An array at the top level stands for its elements, so this
    /// reads JSON Lines, a JSON array, and objects that span several lines.
    pub(crate) fn items<E: From<InputError>>(&mut self, mut item: impl FnMut(Piece) -> Result<(), E>) -> Result<(), E> {
        while let Some(next) = self.peek()? {
            if next == b'[' {
                self.array(|scanner| item(scanner.value()?))?;
                continue;
            }
            let piece = self.value()?;
            // Concatenated files have a byte order mark at the start of each.
            if piece.bytes != "\u{feff}".as_bytes() {
                item(piece)?;
            }
        }
        Ok(())
    }

    fn list<E: From<InputError>>(
        &mut self,
        [open, close]: [u8; 2],
        mut item: impl FnMut(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        if !self.eat(open)? {
            return Err(self.expected(&quoted([open])).into());
        }
        if self.eat(close)? {
            return Ok(());
        }
        loop {
            item(self)?;
            if self.eat(close)? {
                return Ok(());
            }
            if !self.eat(b',')? {
                return Err(self.expected(&format!("`,` or {}", quoted([close]))).into());
            }
        }
    }

    /// The error for unexpected input at the current position.
    pub(crate) fn expected(&mut self, what: &str) -> InputError {
        let found = match self.peek() {
            Ok(next) => next.map_or_else(|| "the end of the file".to_owned(), |byte| quoted([byte])),
            Err(error) => return error,
        };
        let column = self.column + 1;
        InputError::new(self.line, format_args!("invalid JSON at column {column}: expected {what}, found {found}"))
    }
}

/// A value that does not end is often a syntax error, such as a missing brace in a file of JSON Lines.
fn oversized(piece: &Piece) -> InputError {
    let is_syntax = |error: serde_json::Error| error.is_syntax();
    let is_invalid = serde_json::from_slice::<serde::de::IgnoredAny>(&piece.bytes).is_err_and(is_syntax);
    let invalid = is_invalid.then(|| piece.parse::<serde::de::IgnoredAny>().err()).flatten();
    invalid.unwrap_or_else(|| InputError::too_long(piece.line, "the record"))
}

fn advance(consumed: &[u8], line: &mut u64, column: &mut usize) {
    if !consumed.contains(&b'\n') {
        *column += consumed.len();
        return;
    }
    for byte in consumed {
        (*line, *column) = if *byte == b'\n' { (*line + 1, 0) } else { (*line, *column + 1) };
    }
}

/// The state of the search for the end of a value.
#[derive(Default)]
struct Extent {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
    /// Whether the value is a number or a literal, which ends before the next delimiter.
    is_bare: bool,
}

impl Extent {
    /// Continues the search in the next chunk of input, and returns the offset after the value's last byte.
    fn end_in(&mut self, chunk: &[u8]) -> Option<usize> {
        for (at, byte) in chunk.iter().enumerate() {
            match byte {
                // Invalid; ending here keeps an unclosed string from swallowing the following lines.
                b'\n' if self.is_in_string => return Some(at + 1),
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.is_in_string => self.is_escaped = true,
                b'"' if self.is_in_string => self.is_in_string = false,
                _ if self.is_in_string => {}
                b',' | b':' | b'"' | b'[' | b']' | b'{' | b'}' | b' ' | b'\t' | b'\r' | b'\n' if self.is_bare => {
                    return Some(at);
                }
                b'"' => self.is_in_string = true,
                b'[' | b'{' => self.depth += 1,
                b']' | b'}' => self.depth -= 1,
                _ => self.is_bare = self.depth == 0,
            }
            if self.depth == 0 && !self.is_in_string && !self.is_bare {
                return Some(at + 1);
            }
        }
        None
    }
}

/// Removes the white space between the tokens of valid JSON text. Numbers and the order of members are preserved.
pub(crate) fn compact(json: &str) -> Vec<u8> {
    let (mut is_in_string, mut is_escaped) = (false, false);
    let mut bytes = json.as_bytes().to_vec();
    bytes.retain(|byte| {
        is_in_string ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_in_string || !byte.is_ascii_whitespace()
    });
    bytes
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    fn items(text: &str, chunk_bytes: usize) -> Result<Vec<(u64, String)>, InputError> {
        let mut found = Vec::new();
        Scanner::new(BufReader::with_capacity(chunk_bytes, text.as_bytes())).items(|piece| {
            piece.parse::<serde_json::Value>()?;
            found.push((piece.line, String::from_utf8(piece.bytes).unwrap()));
            Ok::<_, InputError>(())
        })?;
        Ok(found)
    }

    #[test]
    fn values_are_split_wherever_chunks_end() {
        let text = "{\"a\":\"}\\\"\\\\\"}\r\n\n\u{feff}[ -1.5e3,\n[{\n}],\"x\" ,true]null";
        let expected =
            [(1, "{\"a\":\"}\\\"\\\\\"}"), (3, "-1.5e3"), (4, "[{\n}]"), (5, "\"x\""), (5, "true"), (5, "null")];
        for chunk_bytes in 1..text.len() {
            assert_eq!(items(text, chunk_bytes).unwrap(), expected.map(|(line, text)| (line, text.to_owned())));
        }
    }

    #[test]
    fn a_syntax_error_has_its_position_in_the_file() {
        for (text, line, cause) in [
            ("{}\n  {\"a\" 1}", 2, "at column 8: expected `:`"),
            ("{}\n{\"a\":1\n{}\n", 2, "at line 3, column 1"),
            ("{}\n{\"a\":\"b}\n{}\n", 2, "not closed"),
            ("{\"a\":\n NaN}", 1, "at line 2, column 2: expected value, found `NaN`"),
            ("[{},\n]", 2, "expected a value, found `]`"),
            ("[{}\n", 2, "found the end of the file"),
            ("{}\n{\"a\":", 2, "the file ends inside"),
        ] {
            let error = items(text, 64).unwrap_err();
            assert!(error.line == line && error.cause.contains(cause), "{text}: {error:?}");
        }
    }

    #[test]
    fn compacting_keeps_strings_and_numbers() {
        assert_eq!(compact("{ \"a \\\" b\\\\\" :\n[ 1.50 , \" \" ] }"), b"{\"a \\\" b\\\\\":[1.50,\" \"]}");
    }
}
