//! Documents as a table: the column `key`, and one column for each field, named by its JSON Pointer.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Seek, Write};

use polyarch_crdt::Hlc;
use polyarch_crdt::document::member_path;
use serde_json::{Value, json};

use super::Style;
use super::base::{BASE_COLUMN, Base, Origin};
use super::cell::{Cell, is_short_decimal, is_time};
use crate::error::TransferError;
use crate::text::quoted;

/// The column of values that have no members. No JSON Pointer has this name.
pub(crate) const ROOT_COLUMN: &str = "~value";
/// The end of a column's name if its numbers are stored as strings. No JSON Pointer has this end.
pub(crate) const STRINGS_SUFFIX: &str = "~text";
/// The end of a column's name if it has only times, so that an import notices those that a spreadsheet has respelled.
pub(crate) const TIMES_SUFFIX: &str = "~time";
/// With the key, these are the columns of common spreadsheets.
const FIELDS_MAX: usize = 16_383;

/// Collects documents in a temporary file, because the last one can add a column.
#[derive(Debug)]
pub struct DocumentSheet {
    style: Style,
    columns: BTreeMap<String, Column>,
    order: Vec<String>,
    origin: Option<Origin>,
    /// Two lines of JSON for each document: its key with its timestamp, and its value.
    spool: BufWriter<File>,
}

#[derive(Debug, Default)]
struct Column {
    has_numbers: bool,
    has_decimal_strings: bool,
    has_times: bool,
    /// Whether a value is neither a time nor `null`.
    has_others: bool,
}

impl Column {
    fn observe(&mut self, value: &Value) {
        self.has_numbers |= value.is_number();
        self.has_decimal_strings |= value.as_str().is_some_and(is_short_decimal);
        if value.as_str().is_some_and(is_time) {
            self.has_times = true;
        } else if !value.is_null() {
            self.has_others = true;
        }
    }

    fn is_of_times(&self) -> bool {
        self.has_times && !self.has_others
    }

    /// Whether its decimal strings need no apostrophe, so that a spreadsheet can add them.
    fn is_of_strings(&self) -> bool {
        self.has_decimal_strings && !self.has_numbers
    }

    fn name(&self, path: &str) -> String {
        let name = if path.is_empty() { ROOT_COLUMN } else { path };
        if self.is_of_times() {
            return [name, TIMES_SUFFIX].concat();
        }
        [name, if self.is_of_strings() { STRINGS_SUFFIX } else { "" }].concat()
    }

    fn cell<'a>(&self, value: Option<&'a Value>) -> Cell<'a> {
        match value {
            None => Cell::Absent,
            Some(Value::String(text)) if self.is_of_strings() && is_short_decimal(text) => Cell::Number(text),
            Some(Value::String(text)) if !self.is_of_times() && needs_guard(text) => Cell::Guarded(text),
            Some(value) => Cell::Json(value),
        }
    }
}

impl DocumentSheet {
    /// An empty table.
    pub fn new(style: Style) -> Result<Self, TransferError> {
        let spool = BufWriter::new(tempfile::tempfile().map_err(spool_error)?);
        Ok(Self { style, columns: BTreeMap::new(), order: Vec::new(), origin: None, spool })
    }

    /// Orders the columns like these paths, in which `*` is any element or member.
    pub fn ordered_by(self, paths: &[&str]) -> Self {
        Self { order: paths.iter().copied().map(str::to_owned).collect(), ..self }
    }

    /// Adds the column `~base`, with which an import into that keyspace writes only the edited cells.
    pub fn set_origin(&mut self, origin: Option<Origin>) {
        self.origin = origin;
    }

    /// Adds a row. Fails if the key is not UTF-8, or the table gets too many columns.
    pub fn push(&mut self, key: &[u8], document: &Value) -> Result<(), TransferError> {
        self.push_written(key, document, Hlc::new(u64::MAX, u16::MAX))
    }

    /// Like [`DocumentSheet::push`], with the timestamp of the record's latest write. An import then also notices a
    /// field that has returned to its exported value.
    pub fn push_written(&mut self, key: &[u8], document: &Value, written: Hlc) -> Result<(), TransferError> {
        let refused = |cause: &str| TransferError::refused(format_args!("key {}: {cause}", quoted(key)));
        let key = str::from_utf8(key).map_err(|_| refused("CSV needs UTF-8").hint("omit --csv"))?;
        // A document without any of the selected fields has only empty cells.
        let is_blank = !self.order.is_empty() && document.as_object().is_some_and(serde_json::Map::is_empty);
        for (path, value) in fields(document).into_iter().filter(|_| !is_blank) {
            self.columns.entry(path).or_default().observe(value);
        }
        if self.columns.len() > FIELDS_MAX {
            let cause = format!("the documents have more than {FIELDS_MAX} different fields");
            return Err(refused(&cause).hint("select the columns with `polyarch find --fields`, or omit --csv"));
        }
        writeln!(self.spool, "{}\n{document}", json!([key, written])).map_err(spool_error)
    }

    /// Passes the header and each row to `write`, without their line breaks.
    pub fn finish(self, write: &mut dyn FnMut(&str) -> Result<(), TransferError>) -> Result<(), TransferError> {
        let Self { style, mut columns, order, origin, spool } = self;
        if columns.is_empty() {
            columns.insert(String::new(), Column::default());
        }
        let mut columns = Vec::from_iter(columns);
        columns.sort_by_cached_key(|(path, _)| order.iter().position(|field| selects(field, path)));
        let mut names = vec!["key".to_owned()];
        names.extend(columns.iter().map(|(path, column)| column.name(path)));
        // A table that has all columns of a spreadsheet keeps its fields.
        let origin = origin.filter(|_| columns.len() < FIELDS_MAX);
        names.extend(origin.map(|_| BASE_COLUMN.to_owned()));
        write(&style.header(&names))?;
        let mut spool = spool.into_inner().map_err(spool_error)?;
        spool.rewind().map_err(spool_error)?;
        let mut lines = BufReader::new(spool).lines();
        while let (Some(key), Some(document)) = (lines.next(), lines.next()) {
            let (key, written): (String, Hlc) =
                serde_json::from_str(&key.map_err(spool_error)?).map_err(spool_error)?;
            let document: Value = serde_json::from_str(&document.map_err(spool_error)?).map_err(spool_error)?;
            let fields = fields(&document);
            let mut cells = vec![key_cell(&key)];
            cells.extend(columns.iter().map(|(path, column)| column.cell(fields.get(path).copied())));
            let base = origin.map(|origin| Base::cell(origin, key.as_bytes(), written, &fields));
            cells.extend(base.as_deref().map(Cell::Text));
            write(&style.row(cells))?;
        }
        Ok(())
    }
}

fn selects(field: &str, column: &str) -> bool {
    field.split('/').zip(column.split('/')).all(|(wanted, name)| wanted == name || wanted == "*")
}

/// Without an apostrophe, a date could come back as a number, and a row with `key` could be read as a header.
fn needs_guard(text: &str) -> bool {
    is_time(text) || text.eq_ignore_ascii_case("key")
}

fn key_cell(key: &str) -> Cell<'_> {
    if needs_guard(key) {
        return Cell::Guarded(key);
    }
    if is_short_decimal(key) && !key.contains(['.', '-']) { Cell::Number(key) } else { Cell::Text(key) }
}

pub(crate) fn fields(document: &Value) -> BTreeMap<String, &Value> {
    let mut fields = BTreeMap::new();
    let mut open = vec![(String::new(), document)];
    while let Some((path, value)) = open.pop() {
        match value.as_object().filter(|members| !members.is_empty()) {
            Some(members) => open.extend(members.iter().map(|(name, member)| (member_path(&path, name), member))),
            None => _ = fields.insert(path, value),
        }
    }
    fields
}

fn spool_error(error: impl std::fmt::Display) -> TransferError {
    TransferError::local(format_args!("cannot keep the table in $TMPDIR: {error}"))
}
