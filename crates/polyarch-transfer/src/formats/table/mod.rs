//! The reader for CSV and TSV: converts rows to records.

pub(crate) mod cells;
mod footer;
mod forms;
mod header;
mod rows;
mod sheet;
mod sheet_columns;
pub(crate) mod times;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek, Write};

use bytes::Bytes;
use csv::ByteRecord;
use polyarch_model::text::plural;
use serde::Serializer as _;

use self::cells::{Column, Typing, check_has_all_digits, check_marks, numeric_names, remedy, time_notes};
use self::footer::Body;
use self::header::{Header, is_named, is_total, line_at, name_of};
use self::rows::Rows;
use super::source::{Dialect, Selection, Sink};
use crate::error::InputError;
use crate::json::input::{Content, Entry, checked_key};
use crate::text::quoted;

/// The header must be within this many bytes of the start.
const SAMPLE_BYTES: u64 = 256 << 10;

pub(super) fn read(
    mut input: impl BufRead,
    dialect: Dialect,
    selection: &Selection,
    typing: &Typing,
    sink: &mut impl Sink,
) -> Result<(), InputError> {
    if !typing.infers {
        let types = read_rows(input, dialect, selection, typing, None, sink)?;
        if let Some(names) = numeric_names(&types).filter(|_| typing.declarations.is_some()) {
            sink.note(format!(
                "the numbers in {names} are stored as strings; to compare and add them, {}",
                remedy(&types)
            ));
        }
        time_notes(&types, typing).filter(|_| typing.declarations.is_some()).for_each(|note| sink.note(note));
        return Ok(());
    }
    // The last cell can change the type of its column, and a pipe can be read only once.
    let failed = |error| InputError::new(1, format_args!("cannot use a temporary file for --infer-types: {error}"));
    let mut copy = tempfile::tempfile().map_err(failed)?;
    let copying = BufReader::new(Copying { input: &mut input, copy: &copy });
    let mut types = read_rows(copying, dialect, selection, typing, None, &mut Discarding)?;
    if let Some(names) = numeric_names(&types) {
        sink.note(format!("reading {names} as numbers"));
    }
    time_notes(&types, typing).for_each(|note| sink.note(note));
    types.iter_mut().for_each(Column::infer);
    copy.rewind().map_err(failed)?;
    read_rows(BufReader::new(copy), dialect, selection, typing, Some(types), sink).map(drop)
}

/// A reader that also writes its bytes to a file.
struct Copying<'a> {
    input: &'a mut dyn Read,
    copy: &'a File,
}

impl Read for Copying<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let len = self.input.read(buffer)?;
        self.copy.write_all(&buffer[..len]).map(|()| len)
    }
}

struct Discarding;

impl Sink for Discarding {
    fn record(&mut self, _: u64, _: Entry) -> Result<(), InputError> {
        Ok(())
    }

    fn note(&mut self, _: String) {}
}

/// Returns the columns, with the types that their cells suggest. `types` are those of an earlier pass.
fn read_rows(
    mut input: impl BufRead,
    dialect: Dialect,
    selection: &Selection,
    typing: &Typing,
    types: Option<Vec<Column>>,
    sink: &mut impl Sink,
) -> Result<Vec<Column>, InputError> {
    let mut sample = Vec::new();
    if let Err(error) = input.by_ref().take(SAMPLE_BYTES).read_to_end(&mut sample) {
        return Err(InputError::new(line_at(&sample), error));
    }
    if sample.trim_ascii().is_empty() && input.fill_buf().is_ok_and(<[u8]>::is_empty) {
        return Ok(Vec::new());
    }
    let is_named = !selection.columns.is_empty();
    if selection.is_default()
        && !is_named
        && let Some(header) = Header::of_sheet(&sample, dialect)?
    {
        return sheet::read(&sample, input, &header, dialect, typing, sink).map(|()| Vec::new());
    }
    let header = if is_named {
        Header::of_records(&sample, dialect, selection.columns.len())?
    } else {
        Header::find(&sample, dialect, selection)?
    };
    let (title, rest) = sample.split_at(header.offset);
    let mut rows =
        Rows::new(rest.chain(input), title, header.delimiter, header.is_padded, dialect.has_quotes != Some(false));
    let mut cells = ByteRecord::new();
    let mut line = line_at(title);
    if !is_named || dialect.header_line.is_some() {
        let Some(own) = rows.next(&mut cells)? else { return Ok(Vec::new()) };
        line = own;
    }
    if is_named {
        cells = ByteRecord::from(selection.columns.clone());
    }
    let mut columns = Columns::new(&cells, selection).map_err(|cause| InputError::new(line, cause))?;
    columns.adopt_declared_names(typing, sink);
    if is_named {
        // An unnamed last column has cells too.
        columns.names.resize(selection.columns.len(), String::new());
    } else if columns.keys.is_empty() && columns.names.iter().any(|name| name.parse::<serde_json::Number>().is_ok()) {
        sink.note(format!("line {line} is read as the header, but has a number; if it is a record, use --columns"));
    }
    let typed = |(at, name): (usize, &String)| Column::new(name, columns.keys.contains(&at), header.delimiter, typing);
    columns.types = types.unwrap_or_else(|| columns.names.iter().enumerate().map(typed).collect());
    if !is_named {
        header.note_omissions(&sample, sink);
    } else if !title.trim_ascii().is_empty() {
        sink.note(format!("the table begins on line {line}; the lines above it are not imported"));
    }
    // Any text can be the key of a value.
    let footer_rows = dialect.footer_rows.or(selection.is_default().then_some(0));
    let mut rows = Body::new(rows, columns.names.len(), footer_rows);
    rows.pruned = sink.needs_all_keys().then(|| columns.first_key());
    let mut is_first = true;
    while let Some(line) = rows.next(&mut cells, sink)? {
        if std::mem::take(&mut is_first) && is_rule(&cells, header.delimiter) {
            sink.note(format!("line {line} underlines the header and is not imported"));
            continue;
        }
        if dialect.has_quotes.is_none() {
            check_quotes(&cells, header.delimiter, line)?;
        }
        if columns.is_header(&cells, line, sink)? {
            continue;
        }
        let entry = columns.entry(&cells, line, typing, sink)?;
        check_marks(&columns.types, typing).map_err(|cause| InputError::new(line, cause))?;
        sink.record(line, entry)?;
    }
    if rows.has_converted_breaks() {
        sink.note("CRLF line breaks inside cells are read as LF".to_owned());
    }
    Ok(columns.types)
}

/// Whether a row is the line of dashes under the header of a Markdown table or of a database shell's output.
fn is_rule(cells: &ByteRecord, delimiter: u8) -> bool {
    let dashes_min = if delimiter == b'|' { 1 } else { 2 };
    cells.iter().map(<[u8]>::trim_ascii).filter(|cell| !cell.is_empty()).all(|cell| {
        cell.iter().all(|byte| b"-:+".contains(byte)) && cell.iter().filter(|byte| **byte == b'-').count() >= dashes_min
    })
}

/// Fails if a quoted cell contains what could be further rows. Many programs write TSV without quoting, so that one quote
/// at the start of a cell and another at the end of a later cell enclose the rows between them.
fn check_quotes(cells: &ByteRecord, delimiter: u8, line: u64) -> Result<(), InputError> {
    let has_rows = |cell: &[u8]| cell.contains(&delimiter) && (cell.contains(&b'\n') || cell.contains(&b'\r'));
    let is_punctuation = matches!(delimiter, b',' | b';');
    if !cells.iter().any(has_rows) || (is_punctuation && !has_lines_like_rows(cells, delimiter)) {
        return Ok(());
    }
    let cause = "the file is ambiguous: a quote on this line either starts a cell that spans several lines, or is an \
                 ordinary character";
    Err(InputError::new(line, cause).hint("use --no-quotes to read each line as a row, or --quotes to read one cell"))
}

/// Whether each line of a row has as many cells as the row. In prose, a space follows a comma or a semicolon.
fn has_lines_like_rows(cells: &ByteRecord, delimiter: u8) -> bool {
    let text = cells.iter().collect::<Vec<_>>().join(&delimiter);
    let mut lines = text.split(|byte| matches!(byte, b'\n' | b'\r')).filter(|line| !line.is_empty());
    let is_prose = cells.iter().any(|cell| cell.windows(2).any(|pair| pair == [delimiter, b' ']));
    !is_prose && lines.all(|line| line.split(|byte| *byte == delimiter).count() == cells.len())
}

/// The meaning of each column.
struct Columns {
    /// Up to the last column that has a name.
    names: Vec<String>,
    types: Vec<Column>,
    selection: Selection,
    /// The number of records so far.
    records: u64,
    keys: Vec<usize>,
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
        let keys = selection.key_names().map(|name| column(&names, name)).collect::<Result<_, _>>()?;
        let value = selection.value_name().map(|name| column(&names, name)).transpose()?;
        if value.is_none() {
            sheet::check_is_other(&names)?;
        }
        let mut unique = BTreeSet::new();
        match names.iter().find(|name| value.is_none() && !name.is_empty() && !unique.insert(*name)) {
            Some(name) => Err(duplicate(name)),
            None => Ok(Self {
                names,
                types: Vec::new(),
                selection: selection.clone(),
                records: 0,
                keys,
                value,
                noted: BTreeSet::new(),
            }),
        }
    }

    /// The first column of the key, or else of the table.
    fn first_key(&self) -> usize {
        self.keys.first().copied().unwrap_or(0)
    }

    /// Some databases print all names in upper case.
    fn adopt_declared_names(&mut self, typing: &Typing, sink: &mut impl Sink) {
        for declared in &typing.declared_names {
            if let Ok(at) = column(&self.names, declared)
                && !typing.declared_names.contains(&self.names[at])
            {
                sink.note(format!(
                    "reading column {} as the declared field {}",
                    quoted(&self.names[at]),
                    quoted(declared)
                ));
                self.names[at].clone_from(declared);
            }
        }
    }

    /// Whether a row repeats the header, as in concatenated files. Fails if it has the names in another order.
    fn is_header(&mut self, cells: &ByteRecord, line: u64, sink: &mut impl Sink) -> Result<bool, InputError> {
        let Some(key) = self.names.get(self.first_key()) else { return Ok(false) };
        if !cells.iter().any(|cell| name_of(cell).eq_ignore_ascii_case(key)) {
            return Ok(false);
        }
        let mut found: Vec<String> = cells.iter().map(|cell| name_of(cell).to_lowercase()).collect();
        while found.pop_if(|name| name.is_empty()).is_some() {}
        let names: Vec<String> = self.names.iter().map(|name| name.to_lowercase()).collect();
        if found != names && BTreeSet::from_iter(&found) == BTreeSet::from_iter(&names) {
            let error = InputError::new(line, "the row repeats the header with its columns in another order");
            return Err(error.hint("import each table separately"));
        }
        if found == names && self.noted.insert(Oddity::RepeatedHeader) {
            sink.note(format!("line {line} repeats the header; such lines are not imported"));
        }
        Ok(found == names)
    }

    fn entry(
        &mut self,
        cells: &ByteRecord,
        line: u64,
        typing: &Typing,
        sink: &mut impl Sink,
    ) -> Result<Entry, InputError> {
        let width = self.names.len();
        if cells.len() < width || cells.iter().skip(width).any(|cell| !cell.trim_ascii().is_empty()) {
            let cause = format!("the row has {}, but the header has {width}", plural(cells.len() as u64, "column"));
            let error = InputError::new(line, cause);
            return Err(if cells.len() < width { error } else { error.hint("quote cells that contain the delimiter") });
        }
        self.note_oddities(cells, line, sink);
        let cell = |column: usize| Content::Text(Bytes::copy_from_slice(&cells[column]));
        let is_null = |at: &&usize| typing.nulls.iter().any(|marker| marker == name_of(&cells[**at]));
        if let Some(at) = self.keys.iter().chain(&self.value).find(is_null) {
            return Err(InputError::new(line, format_args!("column {} cannot be null", quoted(&self.names[*at]))));
        }
        if let Some(at) = self.keys.iter().find(|at| self.keys.len() > 1 && cells[**at].is_empty()) {
            return Err(InputError::new(line, format_args!("column {} of the key is empty", quoted(&self.names[*at]))));
        }
        for at in &self.keys {
            check_has_all_digits(name_of(&cells[*at])).map_err(|cause| InputError::new(line, cause))?;
        }
        let parts: Result<Vec<Bytes>, _> = self.keys.iter().map(|at| checked_key(cell(*at))).collect();
        self.records += 1;
        let key = self.selection.key(&parts.map_err(|cause| InputError::new(line, cause))?, self.records);
        let content = match self.value {
            Some(column) => cell(column),
            None => self.document(cells, line, typing, sink).map_err(|cause| InputError::new(line, cause))?,
        };
        Ok(Entry::new(key, content))
    }

    /// A cell without a type becomes a string: guessing would change values such as `007` and `1.10`.
    fn document(
        &mut self,
        cells: &ByteRecord,
        line: u64,
        typing: &Typing,
        sink: &mut impl Sink,
    ) -> Result<Content, String> {
        let mut members = Vec::with_capacity(cells.len());
        for ((name, column), cell) in self.names.iter().zip(&mut self.types).zip(cells) {
            if !name.is_empty() {
                let value = column.value(&String::from_utf8_lossy(cell), typing)?;
                if let Some(note) = column.form.note(name, line, &value) {
                    sink.note(note);
                }
                members.push((name, value));
            }
        }
        let mut json = Vec::new();
        serde_json::Serializer::new(&mut json).collect_map(members).expect("JSON can be written to memory");
        Ok(Content::Json(json.into()))
    }

    fn note_oddities(&mut self, cells: &ByteRecord, line: u64, sink: &mut impl Sink) {
        let first = &cells[self.first_key()];
        let Self { names, keys, value, noted, .. } = self;
        let is_ignored = |at: &usize| value.map_or(names[*at].is_empty(), |value| value != *at && !keys.contains(at));
        let ignored = || (0..names.len()).filter(is_ignored);
        if ignored().any(|at| !cells[at].is_empty()) && noted.insert(Oddity::IgnoredColumns) {
            let name = |at: usize| if names[at].is_empty() { format!("column {}", at + 1) } else { quoted(&names[at]) };
            sink.note(format!("columns that are not imported: {}", ignored().map(name).collect::<Vec<_>>().join(", ")));
        }
        if is_total(first) && noted.insert(Oddity::Total) {
            sink.note(format!("line {line} looks like a row of totals and is imported as a record"));
        }
        if let Some(key) = keys.iter().find(|at| name_of(&cells[**at]).len() < cells[**at].len())
            && noted.insert(Oddity::SpaceAroundKey)
        {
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
