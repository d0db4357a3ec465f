//! The reader for CSV and TSV: finds the header and converts rows to records.

use std::collections::BTreeSet;
use std::io::{BufRead, Read};

use bytes::Bytes;
use csv::{ByteRecord, ReaderBuilder};
use serde::Serializer as _;

use super::rows::Rows;
use super::source::{Selection, Sink};
use crate::json::input::{Content, Entry, checked_key};
use crate::json::scanner::{InputError, quoted};
use crate::terminal::counted;

const DELIMITERS: [u8; 4] = *b",;\t|";
/// The header must be within this many bytes and rows of the start.
const SAMPLE_BYTES: u64 = 256 << 10;
const SAMPLE_ROWS: usize = 50;

pub(super) fn read(
    mut input: impl BufRead,
    delimiter: Option<u8>,
    selection: &Selection,
    sink: &mut impl Sink,
) -> Result<(), InputError> {
    let mut sample = Vec::new();
    if let Err(error) = input.by_ref().take(SAMPLE_BYTES).read_to_end(&mut sample) {
        return Err(InputError::new(line_at(&sample), error));
    }
    if sample.trim_ascii().is_empty() && input.fill_buf().is_ok_and(<[u8]>::is_empty) {
        return Ok(());
    }
    let header = Header::find(&sample, delimiter.as_ref().map_or(&DELIMITERS, std::slice::from_ref), selection)?;
    let (title, rest) = sample.split_at(header.offset);
    let mut rows = Rows::new(rest.chain(input), title, header.delimiter, header.is_padded);
    let mut cells = ByteRecord::new();
    let Some(line) = rows.next(&mut cells)? else { return Ok(()) };
    let mut columns = Columns::new(&cells, selection).map_err(|cause| InputError::new(line, cause))?;
    if !title.trim_ascii().is_empty() {
        sink.note(format!("the header is on line {line}; the lines above it are not imported"));
    }
    if header.is_padded {
        sink.note("the header has spaces around its names, so spaces around unquoted cells are removed".to_owned());
    }
    while let Some(line) = rows.next(&mut cells)? {
        let entry = columns.entry(&cells, line, sink)?;
        sink.record(line, entry)?;
    }
    if rows.has_converted_breaks() {
        sink.note("CRLF line breaks inside cells are read as LF".to_owned());
    }
    Ok(())
}

/// The number of the line that follows `text`.
fn line_at(text: &[u8]) -> u64 {
    1 + text.iter().filter(|byte| **byte == b'\n').count() as u64
}

/// A row that has the selected columns when it is split at `delimiter`.
struct Header {
    offset: usize,
    delimiter: u8,
    is_single_column: bool,
    is_padded: bool,
}

impl Header {
    fn find(sample: &[u8], delimiters: &[u8], selection: &Selection) -> Result<Self, InputError> {
        let mut found: Vec<Self> =
            delimiters.iter().flat_map(|delimiter| Self::candidates(sample, *delimiter, selection)).collect();
        // A title can consist of the key column's name, so rows with several columns come first.
        found.sort_by_key(|header| (header.is_single_column, header.offset));
        match &found[..] {
            [] => Err(no_header(sample, delimiters, selection)),
            [one, other, ..] if one.offset == other.offset && !other.is_single_column => {
                let (line, [one, other]) =
                    (line_at(&sample[..one.offset]), [one, other].map(|h| quoted([h.delimiter])));
                let cause = format!("the file is ambiguous: both {one} and {other} could be the header's delimiter");
                Err(InputError::new(line, cause).hint("select one with --delimiter"))
            }
            _ => Ok(found.swap_remove(0)),
        }
    }

    fn candidates(sample: &[u8], delimiter: u8, selection: &Selection) -> Vec<Self> {
        let candidate = |row: ByteRecord| {
            let has = |name: &str| row.iter().any(|cell| is_named(name_of(cell).trim_matches('"'), name));
            let names = || row.iter().filter(|cell| !cell.trim_ascii().is_empty());
            (has(selection.key_name()) && selection.value_name().is_none_or(has)).then(|| Self {
                offset: row.position().map_or(0, |position| position.byte() as usize),
                delimiter,
                is_single_column: names().count() == 1,
                is_padded: names().any(|cell| cell.starts_with(b" ") || cell.ends_with(b" ")),
            })
        };
        first_rows(sample, delimiter).filter_map(candidate).collect()
    }
}

fn first_rows(sample: &[u8], delimiter: u8) -> impl Iterator<Item = ByteRecord> + '_ {
    let reader = ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(sample);
    reader.into_byte_records().map_while(Result::ok).take(SAMPLE_ROWS)
}

fn no_header(sample: &[u8], delimiters: &[u8], selection: &Selection) -> InputError {
    let rows = delimiters.iter().flat_map(|delimiter| first_rows(sample, *delimiter).take(5));
    let width = |row: &ByteRecord| row.iter().filter(|cell| !cell.is_empty()).count();
    let widest = rows.reduce(|best, row| if width(&row) > width(&best) { row } else { best });
    let text = sample.trim_ascii_start();
    let mut lines = text.split(|byte| matches!(byte, b'\r' | b'\n')).filter(|line| !line.is_empty());
    let first = quoted(lines.next().unwrap_or_default());
    let error = |cause: String| InputError::new(line_at(&sample[..sample.len() - text.len()]), cause);
    if lines.take(5).any(|line| line.starts_with(b"{") || line.starts_with(b"[")) {
        return error(format!("{first} precedes the JSON")).hint("JSON has no comments or titles; remove the line");
    }
    let is_table = |row: &ByteRecord| width(row) > 1 || row.iter().any(|cell| is_named(name_of(cell), "key"));
    let Some(row) = widest.filter(|row| is_table(row) || !selection.is_default()) else {
        return error(format!("unknown format: {first} is neither JSON nor the header of a table")).hint(
            "write one record per line, as {\"key\": \"a\", \"value\": \"one\"}, or as CSV under the header `key,value`; \
             `polyarch import --help` lists all formats",
        );
    };
    let line = row.position().map_or(1, csv::Position::line);
    let found = row.iter().take(12).map(quoted).collect::<Vec<_>>().join(", ");
    if selection.is_default() {
        let cause = format!("the columns are ambiguous: no header has both `key` and `value`; this row has {found}");
        return InputError::new(line, cause).hint(
            "if the row is a header, use --key-field NAME to import each row as a document, and add --value-field NAME \
             to import only one column. Otherwise add the header `key,value`",
        );
    }
    let wanted: Vec<String> = [selection.key_name()].into_iter().chain(selection.value_name()).map(quoted).collect();
    InputError::new(line, format_args!("no header has {}; this row has {found}", wanted.join(" and ")))
}

fn name_of(cell: &[u8]) -> &str {
    str::from_utf8(cell).unwrap_or_default().trim()
}

fn is_named(column: &str, name: &str) -> bool {
    column.to_lowercase() == name.trim().to_lowercase()
}

/// The meaning of each column.
struct Columns {
    /// Up to the last column that has a name.
    names: Vec<String>,
    key: usize,
    /// `None` if each row becomes a document.
    value: Option<usize>,
    /// The oddities that have been reported; each is reported once.
    noted: BTreeSet<Oddity>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Oddity {
    IgnoredColumns,
    RepeatedHeader,
    SpaceAroundKey,
    Total,
}

impl Columns {
    fn new(header: &ByteRecord, selection: &Selection) -> Result<Self, String> {
        let mut names: Vec<String> = header.iter().map(|cell| name_of(cell).to_owned()).collect();
        while names.pop_if(|name| name.is_empty()).is_some() {}
        let key = column(&names, selection.key_name())?;
        let value = selection.value_name().map(|name| column(&names, name)).transpose()?;
        let mut unique = BTreeSet::new();
        match names.iter().find(|name| value.is_none() && !name.is_empty() && !unique.insert(*name)) {
            Some(name) => Err(duplicate(name)),
            None => Ok(Self { names, key, value, noted: BTreeSet::new() }),
        }
    }

    fn entry(&mut self, cells: &ByteRecord, line: u64, sink: &mut impl Sink) -> Result<Entry, InputError> {
        let width = self.names.len();
        if cells.len() < width || cells.iter().skip(width).any(|cell| !cell.trim_ascii().is_empty()) {
            let cause = format!("the row has {}, but the header has {width}", counted(cells.len() as u64, "column"));
            let error = InputError::new(line, cause);
            return Err(if cells.len() < width { error } else { error.hint("quote cells that contain the delimiter") });
        }
        self.note_oddities(cells, line, sink);
        let cell = |column: usize| Content::Text(Bytes::copy_from_slice(&cells[column]));
        let key = checked_key(cell(self.key)).map_err(|cause| InputError::new(line, cause))?;
        Ok(Entry::new(key, self.value.map_or_else(|| self.document(cells), cell)))
    }

    /// Every cell becomes a string: guessing types would change values such as `007` and `1.10`.
    fn document(&self, cells: &ByteRecord) -> Content {
        let members = self.names.iter().zip(cells).filter(|(name, _)| !name.is_empty());
        let mut json = Vec::new();
        serde_json::Serializer::new(&mut json)
            .collect_map(members.map(|(name, cell)| (name, String::from_utf8_lossy(cell))))
            .expect("strings can be written to memory");
        Content::Json(json.into())
    }

    fn note_oddities(&mut self, cells: &ByteRecord, line: u64, sink: &mut impl Sink) {
        let Self { names, key, value, noted } = self;
        let is_ignored = |at: &usize| value.map_or(names[*at].is_empty(), |value| ![*key, value].contains(at));
        let ignored = || (0..names.len()).filter(is_ignored);
        if ignored().any(|at| !cells[at].is_empty()) && noted.insert(Oddity::IgnoredColumns) {
            let name = |at: usize| if names[at].is_empty() { format!("column {}", at + 1) } else { quoted(&names[at]) };
            sink.note(format!("columns that are not imported: {}", ignored().map(name).collect::<Vec<_>>().join(", ")));
        }
        if names.iter().zip(cells).all(|(name, cell)| name.as_bytes() == cell) && noted.insert(Oddity::RepeatedHeader) {
            sink.note(format!("line {line} repeats the header and is imported as a record"));
        }
        let is_total = |word: &&str| name_of(&cells[*key]).trim_end_matches(':').eq_ignore_ascii_case(word);
        if ["total", "grand total", "sum"].iter().any(is_total) && noted.insert(Oddity::Total) {
            sink.note(format!("line {line} looks like a row of totals and is imported as a record"));
        }
        if name_of(&cells[*key]).len() < cells[*key].len() && noted.insert(Oddity::SpaceAroundKey) {
            sink.note(format!("line {line}: the white space around {} is part of the key", quoted(&cells[*key])));
        }
    }
}

/// The index of the column with this name. Case matters only if several columns match.
fn column(names: &[String], wanted: &str) -> Result<usize, String> {
    let mut found: Vec<usize> = (0..names.len()).filter(|at| is_named(&names[*at], wanted)).collect();
    if found.len() > 1 && names.iter().any(|name| name == wanted) {
        found.retain(|at| names[*at] == wanted);
    }
    match found[..] {
        [only] => Ok(only),
        [] => Err(format!("the header has no column {}", quoted(wanted))),
        _ => Err(duplicate(wanted)),
    }
}

fn duplicate(name: &str) -> String {
    format!("the header is ambiguous: several columns are named {}", quoted(name))
}
