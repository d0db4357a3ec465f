//! Detection of a table's header and delimiter.

use std::cmp::Reverse;

use csv::{ByteRecord, ReaderBuilder};
use polyarch_crdt::query::is_period;

use super::sheet_columns::is_field;
use crate::error::InputError;
use crate::formats::source::{Dialect, Selection, Sink};
use crate::text::quoted;

const DELIMITERS: [u8; 4] = *b",;\t|";
/// The header must be within this many rows of the start, unless the user gives its line.
const SAMPLE_ROWS: usize = 50;
/// The labels of a row of totals.
const TOTALS: [&str; 21] = [
    "balance",
    "closing balance",
    "ending balance",
    "saldo",
    "endsaldo",
    "kontostand",
    "total",
    "totals",
    "grand total",
    "subtotal",
    "sum",
    "summe",
    "gesamt",
    "gesamtsumme",
    "gesamtergebnis",
    "total général",
    "totale",
    "totaal",
    "totalt",
    "suma",
    "razem",
];

/// A row that has the selected columns when it is split at `delimiter`.
pub(super) struct Header {
    pub(super) offset: usize,
    pub(super) delimiter: u8,
    pub(super) is_padded: bool,
    is_single_column: bool,
    names: Vec<String>,
    /// The number of its cells, including the empty ones.
    len: usize,
    /// Whether only its first cell is empty.
    has_index: bool,
}

impl Header {
    /// Finds the header in the first bytes of a file.
    pub(super) fn find(sample: &[u8], dialect: Dialect, selection: &Selection) -> Result<Self, InputError> {
        let has_quotes = dialect.has_quotes != Some(false);
        let mut found = Self::all(sample, dialect, selection)?;
        // A title can consist of the key column's name, so rows with several columns come first.
        found.sort_by_key(|header| (header.is_single_column, header.offset));
        match &found[..] {
            [] => Err(no_header(sample, delimiters(&dialect), selection)),
            [one, other, ..] if one.offset == other.offset && !other.is_single_column => {
                let (line, [one, other]) = (one.line(sample), [one, other].map(|h| quoted([h.delimiter])));
                let cause = format!("the file is ambiguous: both {one} and {other} could be the header's delimiter");
                Err(InputError::new(line, cause).hint("select one with --delimiter"))
            }
            [first, others @ ..] => {
                if dialect.header_line.is_none() && selection.names().next().is_none() {
                    if !first.is_first(others, sample) {
                        return Self::below_title(found, sample, has_quotes);
                    }
                    first.check_is_no_record(sample)?;
                } else if dialect.header_line.is_none() {
                    first.check_is_only(others, sample)?;
                    first.check_title(sample, has_quotes)?;
                }
                Ok(found.swap_remove(0))
            }
        }
    }

    /// Finds the header of a table that `--csv` has written: the first row with `key`, if it has paths and no `value`.
    pub(super) fn of_sheet(sample: &[u8], dialect: Dialect) -> Result<Option<Self>, InputError> {
        let selection = Selection { keys: vec!["key".to_owned()], ..Selection::default() };
        let found = Self::all(sample, dialect, &selection).unwrap_or_default();
        let place = |header: &Self| (header.offset, header.names.iter().position(|name| name == "key"));
        let first = found.into_iter().filter(|header| !header.is_single_column).min_by_key(place);
        let Some(mut header) = first.filter(Self::is_of_sheet) else { return Ok(None) };
        if dialect.header_line.is_none() {
            header.check_title(sample, true)?;
        }
        // A space at the end of a path belongs to the field's name.
        let is_padded = |cell: &[u8]| cell.starts_with(b" ") || (cell.ends_with(b" ") && !cell.starts_with(b"/"));
        let row = first_rows(&sample[header.offset..], header.delimiter, true).next();
        header.is_padded &= row.is_some_and(|row| row.iter().any(is_padded));
        Ok(Some(header))
    }

    fn is_of_sheet(&self) -> bool {
        self.names.iter().any(|name| is_field(name)) && self.names.iter().all(|name| name != "value")
    }

    /// Reports the text that is not imported.
    pub(super) fn note_omissions(&self, sample: &[u8], sink: &mut impl Sink) {
        if !sample[..self.offset].trim_ascii().is_empty() {
            sink.note(format!("the header is on line {}; the lines above it are not imported", self.line(sample)));
        }
        if self.is_padded {
            sink.note("the header has spaces around its names, so spaces around unquoted cells are removed".to_owned());
        }
    }

    /// The candidates that the dialect allows.
    fn all(sample: &[u8], dialect: Dialect, selection: &Selection) -> Result<Vec<Self>, InputError> {
        let delimiters = delimiters(&dialect);
        let has_quotes = dialect.has_quotes != Some(false);
        match dialect.header_line {
            None => Ok(delimiters.iter().flat_map(|at| Self::candidates(sample, *at, has_quotes, selection)).collect()),
            Some(line) => Self::on_line(sample, line, delimiters, has_quotes, selection),
        }
    }

    fn candidates(sample: &[u8], delimiter: u8, has_quotes: bool, selection: &Selection) -> Vec<Self> {
        let candidate = |row: ByteRecord| {
            let has = |name: &str| row.iter().any(|cell| is_named(name_of(cell).trim_matches('"'), name));
            let names = || row.iter().filter(|cell| !cell.trim_ascii().is_empty());
            let plain = |cell| name_of(cell).trim_matches(['"', '\u{feff}']).to_lowercase();
            selection.names().all(has).then(|| Self {
                offset: offset_of(&row, sample),
                delimiter,
                is_single_column: names().count() == 1,
                is_padded: names().any(|cell| cell.starts_with(b" ") || cell.ends_with(b" ")),
                names: names().map(plain).collect(),
                len: row.len(),
                has_index: row.len() > 2 && row[0].is_empty() && names().count() + 1 == row.len(),
            })
        };
        first_rows(sample, delimiter, has_quotes).filter_map(candidate).collect()
    }

    /// The candidates that start on `line`.
    fn on_line(
        sample: &[u8],
        line: u64,
        delimiters: &[u8],
        has_quotes: bool,
        selection: &Selection,
    ) -> Result<Vec<Self>, InputError> {
        let start = line_starts(sample).nth((line - 1) as usize).unwrap_or(sample.len());
        let found = delimiters.iter().flat_map(|at| Self::candidates(&sample[start..], *at, has_quotes, selection));
        let found: Vec<Self> =
            found.filter(|header| header.offset == 0).map(|header| Self { offset: start, ..header }).collect();
        if found.is_empty() {
            let wanted: Vec<String> = selection.names().map(quoted).collect();
            let error = InputError::new(line, format_args!("this line is not a header with {}", wanted.join(" and ")));
            return Err(error.hint("--header-line counts from 1, and the header must be in the first 256 KiB"));
        }
        Ok(found)
    }

    fn line(&self, sample: &[u8]) -> u64 {
        line_at(&sample[..self.offset])
    }

    /// Without a known name, only a first row that is as wide as the others is certainly the header.
    fn is_first(&self, others: &[Self], sample: &[u8]) -> bool {
        let is_wider = |other: &Self| other.delimiter == self.delimiter && other.span() > self.span();
        sample[..self.offset].trim_ascii().is_empty() && !others.iter().any(is_wider)
    }

    /// The number of its names. The column of a data frame's index has none, and counts too.
    fn span(&self) -> usize {
        self.names.len() + usize::from(self.has_index)
    }

    /// The first of the widest rows. The records must have its number of cells.
    fn below_title(mut rows: Vec<Self>, sample: &[u8], has_quotes: bool) -> Result<Self, InputError> {
        let like = |one: &Self| rows.iter().filter(|row| (row.delimiter, row.len) == (one.delimiter, one.len)).count();
        // A decimal comma can split the rows of any table.
        let rank = |row: &Self| (row.span(), row.delimiter != b',', Reverse(row.offset));
        let widest = (0..rows.len()).filter(|at| like(&rows[*at]) > 1).max_by_key(|at| rank(&rows[*at]));
        let Some(header) = widest.map(|at| rows.swap_remove(at)).filter(|row| !row.follows_table(sample, has_quotes))
        else {
            let error = InputError::new(1, "the file is ambiguous: its first row is either the header or a title");
            return Err(error.hint("name the header's line with --header-line"));
        };
        header.check_is_no_record(sample)?;
        header.check_title(sample, has_quotes)?;
        Ok(header)
    }

    /// Whether several rows with several cells lead up to it without an empty line. They can be narrower records.
    fn follows_table(&self, sample: &[u8], has_quotes: bool) -> bool {
        let title = &sample[..self.offset];
        let rows: Vec<ByteRecord> = first_rows(title, self.delimiter, has_quotes).collect();
        let is_adjacent = line_at(title) == line_at(title.trim_ascii_end()) + 1;
        is_adjacent && rows.len() > 1 && rows.iter().rev().take(2).all(|row| filled(row) > 1)
    }

    /// Fails if a name is an amount or a date, but not for a year or a month.
    fn check_is_no_record(&self, sample: &[u8]) -> Result<(), InputError> {
        let is_value = |name: &&String| {
            name.contains(|c: char| c.is_ascii_digit())
                && name.contains(['.', ',', '-', '/'])
                && !name.contains(char::is_alphabetic)
                && !(name.len() == "2026-03".len() && is_period(name))
        };
        let Some(value) = self.names.iter().find(is_value) else { return Ok(()) };
        let line = self.line(sample);
        let cause =
            format!("the file is ambiguous: this row has {}, so it is either the header or a record", quoted(value));
        Err(InputError::new(line, cause).hint(format_args!(
            "if the table has no header, name its columns with --columns; otherwise use --header-line {line}"
        )))
    }

    /// Finds the first record of a table that has no header and `len` columns. After `--header-line`, it finds that line.
    pub(super) fn of_records(sample: &[u8], dialect: Dialect, len: usize) -> Result<Self, InputError> {
        let any = Selection { generated: Some(String::new()), ..Selection::default() };
        let mut rows = Self::all(sample, dialect, &any)?;
        // Some programs end each row with a delimiter.
        rows.retain(|row| (len..=len + 1).contains(&row.len) && row.names.len() <= len);
        let count = |delimiter| rows.iter().filter(|row| row.delimiter == delimiter).count();
        let best = (0..rows.len()).max_by_key(|at| {
            let row = &rows[*at];
            let is_title = len > 2 && matches!(&row.names[..], [only] if only.contains(' ') && row.offset == 0);
            (count(row.delimiter), row.delimiter != b',', !is_title && !row.names.is_empty(), Reverse(row.offset))
        });
        let Some(first) = best.map(|at| rows.swap_remove(at)) else {
            let error = InputError::new(1, format_args!("no row has {len} cells, as --columns has names"));
            return Err(error.hint("name each column, and use an empty name for one that you do not need"));
        };
        let has_quotes = dialect.has_quotes != Some(false);
        let mut above = first_rows(&sample[..first.offset], first.delimiter, has_quotes);
        // Such a row may be a record, whose error the reader reports.
        let record = above.find(|row| dialect.header_line.is_none() && filled(row) > (len / 2).max(2));
        let offset = record.map_or(first.offset, |row| offset_of(&row, sample));
        Ok(Self { offset, is_padded: false, ..first })
    }

    /// Fails if another row could be the header. A repetition of this row is no alternative.
    fn check_is_only(&self, others: &[Self], sample: &[u8]) -> Result<(), InputError> {
        let Some(other) = others.iter().find(|other| !other.is_single_column && other.names != self.names) else {
            return Ok(());
        };
        let (one, other) = (self.line(sample), other.line(sample));
        let cause = format!("the file is ambiguous: both line {one} and line {other} could be the header");
        Err(InputError::new(one, cause).hint(format_args!("use --header-line {one} or --header-line {other}")))
    }

    /// Fails if a row above the header fills most of its columns, as a record does.
    fn check_title(&self, sample: &[u8], has_quotes: bool) -> Result<(), InputError> {
        let is_record = |row: &ByteRecord| {
            let filled = filled(row);
            filled > 1 && 2 * filled > self.names.len() && row.len() >= self.names.len()
        };
        let Some(row) = first_rows(&sample[..self.offset], self.delimiter, has_quotes).find(is_record) else {
            return Ok(());
        };
        let header = self.line(sample);
        let cause =
            format!("the file is ambiguous: this row is either a record or a title above the header on line {header}");
        Err(InputError::new(line_at(&sample[..offset_of(&row, sample)]), cause).hint(format_args!(
            "use --header-line {header} to skip the lines above it, or put the header on the first line to import them"
        )))
    }
}

fn filled(row: &ByteRecord) -> usize {
    row.iter().filter(|cell| !cell.trim_ascii().is_empty()).count()
}

fn delimiters(dialect: &Dialect) -> &[u8] {
    dialect.delimiter.as_ref().map_or(&DELIMITERS[..], std::slice::from_ref)
}

/// The offset of each line. Lines end with LF, CRLF or CR.
fn line_starts(text: &[u8]) -> impl Iterator<Item = usize> + '_ {
    let is_start =
        |at: &usize| *at == 0 || text[at - 1] == b'\n' || (text[at - 1] == b'\r' && text.get(*at) != Some(&b'\n'));
    (0..=text.len()).filter(is_start)
}

/// The number of the line that follows `text`.
pub(super) fn line_at(text: &[u8]) -> u64 {
    line_starts(text).count() as u64
}

/// The offset of a row's first byte. The position of a record includes the line breaks before it.
fn offset_of(row: &ByteRecord, sample: &[u8]) -> usize {
    let position = row.position().map_or(0, |position| position.byte() as usize);
    position + sample[position..].iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count()
}

pub(super) fn first_rows(sample: &[u8], delimiter: u8, has_quotes: bool) -> impl Iterator<Item = ByteRecord> + '_ {
    let mut builder = ReaderBuilder::new();
    builder.delimiter(delimiter).quoting(has_quotes).has_headers(false).flexible(true);
    builder.from_reader(sample).into_byte_records().map_while(Result::ok).take(SAMPLE_ROWS)
}

fn no_header(sample: &[u8], delimiters: &[u8], selection: &Selection) -> InputError {
    let rows = delimiters.iter().flat_map(|delimiter| first_rows(sample, *delimiter, true).take(5));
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
    let line = line_at(&sample[..offset_of(&row, sample)]);
    let found = row.iter().take(12).map(quoted).collect::<Vec<_>>().join(", ");
    if selection.is_default() {
        let cause = format!("the columns are ambiguous: no header has both `key` and `value`; this row has {found}");
        return InputError::new(line, cause).hint(
            "if the row is a header, use --key-field NAME to import each row as a document, and add --value-field NAME \
             to import only one column. Without a key column, use --generate-keys. If it is a record, name the \
             columns, as with --columns key,value",
        );
    }
    let wanted: Vec<String> = selection.names().map(quoted).collect();
    InputError::new(line, format_args!("no header has {}; this row has {found}", wanted.join(" and ")))
}

pub(super) fn name_of(cell: &[u8]) -> &str {
    str::from_utf8(cell).unwrap_or_default().trim()
}

pub(super) fn is_total(cell: &[u8]) -> bool {
    TOTALS.iter().any(|word| name_of(cell).trim_end_matches([':', ' ']).eq_ignore_ascii_case(word))
}

pub(super) fn is_named(column: &str, name: &str) -> bool {
    column.to_lowercase() == name.trim().to_lowercase()
}
