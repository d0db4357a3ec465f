//! The rows of a CSV or TSV file.
//!
//! The `csv` crate splits and unquotes the cells. It accepts rows of any length and quotes that are never closed, so each
//! row is delimited and checked here first.

use std::collections::VecDeque;
use std::io::BufRead;

use csv::{ByteRecord, ReaderBuilder};

use crate::error::InputError;
use crate::json::scanner::RECORD_BYTES_MAX;

/// The most cells in a row, as in common spreadsheets.
const COLUMNS_MAX: usize = 16_384;

const QUOTING_HINT: &str = "close every quoted cell, and double each quote inside one: \"a \"\"b\"\" c\". If quotes \
                            are ordinary characters in this file, use --no-quotes";

/// A reader of the rows that have any content.
pub(super) struct Rows<R> {
    input: R,
    splitter: Splitter,
    cells: csv::Reader<VecDeque<u8>>,
}

impl<R: BufRead> Rows<R> {
    /// `skipped` is the text that preceded `input`. With `is_padded`, spaces around unquoted cells are removed.
    /// Without `has_quotes`, a quote is an ordinary character.
    pub(super) fn new(input: R, skipped: &[u8], delimiter: u8, is_padded: bool, has_quotes: bool) -> Self {
        let mut splitter = Splitter { delimiter, is_padded, has_quotes, line: 1, ..Splitter::default() };
        skipped.iter().for_each(|byte| splitter.count_line(*byte));
        let mut builder = ReaderBuilder::new();
        builder.delimiter(delimiter).quoting(has_quotes).has_headers(false).flexible(true);
        Self { input, splitter, cells: builder.from_reader(VecDeque::new()) }
    }

    /// Reads the next row into `cells` and returns the line on which it starts; `None` at the end.
    pub(super) fn next(&mut self, cells: &mut ByteRecord) -> Result<Option<u64>, InputError> {
        let Some(Row { mut text, line, .. }) = self.split()? else { return Ok(None) };
        text.push(b'\n');
        *self.cells.get_mut() = text.into();
        self.cells.read_byte_record(cells).map_err(|error| InputError::new(line, error))?;
        Ok(Some(line))
    }

    /// Whether a CRLF inside a cell has been converted to LF.
    pub(super) fn has_converted_breaks(&self) -> bool {
        self.splitter.has_converted_breaks
    }

    fn split(&mut self) -> Result<Option<Row>, InputError> {
        let Self { input, splitter, .. } = self;
        let (first_line, mut bytes) = (splitter.line, 0);
        loop {
            let chunk = input.fill_buf().map_err(|error| InputError::new(splitter.line, error))?;
            if chunk.is_empty() {
                return splitter.finish();
            }
            for (at, byte) in chunk.iter().enumerate() {
                if let Some(row) = splitter.push(*byte)? {
                    input.consume(at + 1);
                    return Ok(Some(row));
                }
            }
            let len = chunk.len();
            input.consume(len);
            bytes += len;
            if bytes > RECORD_BYTES_MAX {
                return Err(splitter.too_long(first_line));
            }
        }
    }
}

#[derive(Default)]
struct Row {
    text: Vec<u8>,
    /// The line of its first byte; 0 before that byte.
    line: u64,
    delimiters: usize,
    has_content: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    CellStart,
    Unquoted,
    Quoted,
    /// After a quote in a quoted cell, which either closes the cell or is doubled.
    Quote,
    /// After the closing quote and a space.
    Closed,
}

/// A state machine that finds the ends of rows. Lines end with LF, CRLF or CR.
#[derive(Default)]
struct Splitter {
    delimiter: u8,
    is_padded: bool,
    has_quotes: bool,
    state: State,
    row: Row,
    line: u64,
    is_after_cr: bool,
    rows_end_with_cr: bool,
    has_converted_breaks: bool,
}

impl Splitter {
    fn count_line(&mut self, byte: u8) {
        self.line += u64::from(byte == b'\r' || (byte == b'\n' && !self.is_after_cr));
        self.is_after_cr = byte == b'\r';
    }

    /// Processes one byte, and returns the row that it completes.
    fn push(&mut self, byte: u8) -> Result<Option<Row>, InputError> {
        let (line, completes_crlf) = (self.line, byte == b'\n' && self.is_after_cr);
        self.count_line(byte);
        if self.state != State::Quoted && matches!(byte, b'\r' | b'\n') {
            self.rows_end_with_cr = byte == b'\r' || completes_crlf;
            return Ok(self.end_row());
        }
        if self.row.line == 0 {
            self.row.line = line;
        }
        match (self.state, byte) {
            (State::Quoted, b'"') => self.state = State::Quote,
            // The line breaks in a cell depend on the program that saved the file, like those between rows.
            (State::Quoted, _) if completes_crlf && self.rows_end_with_cr => {
                self.row.text.pop();
                self.has_converted_breaks = true;
            }
            (State::Quoted, _) => self.row.has_content |= byte != b' ',
            (_, _) if byte == self.delimiter => self.end_cell()?,
            (State::CellStart, b'"') if self.has_quotes => self.state = State::Quoted,
            (State::CellStart, b' ') if self.is_padded => return Ok(None),
            (State::Quote, b'"') => (self.state, self.row.has_content) = (State::Quoted, true),
            (State::Quote | State::Closed, b' ') => {
                self.state = State::Closed;
                return Ok(None);
            }
            (State::Quote | State::Closed, _) => {
                let error = InputError::new(self.row.line, format_args!("text follows a closing quote on line {line}"));
                return Err(error.hint(QUOTING_HINT));
            }
            (State::CellStart | State::Unquoted, _) => {
                self.state = State::Unquoted;
                self.row.has_content |= !matches!(byte, b' ' | b'\t');
            }
        }
        self.row.text.push(byte);
        // Concatenated files have a byte order mark at the start of each.
        if self.row.text == "\u{feff}".as_bytes() {
            (self.row, self.state) = (Row::default(), State::CellStart);
        }
        Ok(None)
    }

    fn end_cell(&mut self) -> Result<(), InputError> {
        self.trim_cell();
        self.row.delimiters += 1;
        match self.row.delimiters < COLUMNS_MAX {
            true => Ok(()),
            false => {
                Err(InputError::new(self.row.line, format_args!("the row exceeds the limit of {COLUMNS_MAX} columns")))
            }
        }
    }

    fn trim_cell(&mut self) {
        while self.is_padded && self.state == State::Unquoted && self.row.text.pop_if(|last| *last == b' ').is_some() {}
        self.state = State::CellStart;
    }

    fn end_row(&mut self) -> Option<Row> {
        if self.row.line == 0 {
            return None;
        }
        self.trim_cell();
        Some(std::mem::take(&mut self.row)).filter(|row| row.has_content)
    }

    fn finish(&mut self) -> Result<Option<Row>, InputError> {
        match self.state {
            State::Quoted => {
                Err(InputError::new(self.row.line, "a quoted cell is not closed before the end of the file")
                    .hint(QUOTING_HINT))
            }
            _ => Ok(self.end_row()),
        }
    }

    fn too_long(&self, first_line: u64) -> InputError {
        match (self.row.has_content, self.state) {
            (true, State::Quoted) => InputError::too_long(self.row.line, "the row").hint("check for an unclosed quote"),
            (true, _) => InputError::too_long(self.row.line, "the row"),
            (false, _) => InputError::too_long(first_line, "a run of empty rows"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(text: &str, is_padded: bool) -> Result<Vec<String>, InputError> {
        let mut rows = Rows::new(text.as_bytes(), b"", b',', is_padded, true);
        let (mut cells, mut found) = (ByteRecord::new(), Vec::new());
        while let Some(line) = rows.next(&mut cells)? {
            found.push(format!("{line}:{}", cells.iter().map(String::from_utf8_lossy).collect::<Vec<_>>().join("|")));
        }
        Ok(found)
    }

    #[test]
    fn rows_have_the_same_lines_with_any_line_ending() {
        for end in ["\n", "\r\n", "\r"] {
            let text = "a,b~~ ,\"\"~\"x\ny\",\"q\"\"\" ~5\" disk,".replace('~', end);
            assert_eq!(rows(&text, false).unwrap(), ["1:a|b", "4:x\ny|q\"", "6:5\" disk|"], "{end:?}");
        }
    }

    #[test]
    fn crlf_in_a_cell_is_converted_only_in_a_crlf_file() {
        assert_eq!(rows("h\r\n\"a\r\nb\"\r\n", false).unwrap()[1], "2:a\nb");
        assert_eq!(rows("h\n\"a\r\nb\"\n", false).unwrap()[1], "2:a\r\nb");
    }

    #[test]
    fn padding_is_removed_outside_of_quotes_only() {
        assert_eq!(rows("a  , \" b, c \" , d ", true).unwrap(), ["1:a| b, c |d"]);
        assert_eq!(rows("a , b", false).unwrap(), ["1:a | b"]);
    }

    #[test]
    fn broken_quoting_is_reported_where_the_row_starts() {
        for text in ["h\n\"open\nb\n", "h\n\"open\nb,\"c\"\n"] {
            assert_eq!(rows(text, false).unwrap_err().line, 2, "{text}");
        }
    }
}
