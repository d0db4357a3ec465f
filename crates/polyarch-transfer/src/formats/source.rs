//! What the readers of all import formats share.

use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::document::escaped;
use serde_json::Value;

use crate::error::InputError;
use crate::json::input::Entry;

/// The columns or fields that the user selected.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Selection {
    /// The names of the parts of the key. Default: `key`.
    pub keys: Vec<String>,
    /// The prefix of generated keys, which replace `keys`.
    pub generated: Option<String>,
    /// The name of the value. Default: `value`, or the entire row or object if a key is selected.
    pub value: Option<String>,
    /// The names of the columns, if a table has no header.
    pub columns: Vec<String>,
}

impl Selection {
    pub(crate) fn is_default(&self) -> bool {
        self.has_default_key() && self.value.is_none()
    }

    fn has_default_key(&self) -> bool {
        self.keys.is_empty() && self.generated.is_none()
    }

    pub(crate) fn key_names(&self) -> impl Iterator<Item = &str> {
        self.keys.iter().map(String::as_str).chain(self.has_default_key().then_some("key"))
    }

    /// The columns or fields that each record needs.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.key_names().chain(self.value_name())
    }

    /// The key of the record with this number, counted from 1. Parts are escaped, so that different ones give different keys.
    pub(crate) fn key(&self, parts: &[Bytes], number: u64) -> Bytes {
        match (&self.generated, parts) {
            (Some(prefix), _) => format!("{prefix}{number:09}").into(),
            (None, [only]) => only.clone(),
            (None, _) => {
                let parts: Vec<String> = parts.iter().map(|part| escaped(&String::from_utf8_lossy(part))).collect();
                parts.join("/").into()
            }
        }
    }

    /// `None` if the entire row or object is the value.
    pub fn value_name(&self) -> Option<&str> {
        self.value.as_deref().or(self.has_default_key().then_some("value"))
    }
}

/// What the user specified about a table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Dialect {
    /// The byte between two cells.
    pub delimiter: Option<u8>,
    /// Whether a cell that starts with `"` is quoted.
    pub has_quotes: Option<bool>,
    /// The line of the header, counted from 1.
    pub header_line: Option<u64>,
    /// The number of rows after the last record. Empty lines do not count.
    pub footer_rows: Option<usize>,
}

/// The path of each column, with the value of a row's cell unless that is empty.
pub(crate) type Cells = Vec<(Arc<str>, Option<Value>)>;

/// The receiver of a reader's output.
pub(crate) trait Sink {
    /// Accepts the record that starts on `line`.
    fn record(&mut self, line: u64, entry: Entry) -> Result<(), InputError>;

    /// Accepts a row that has the cell `~base`, which can be empty.
    fn exported_row(&mut self, line: u64, entry: Entry, _base: &str, _cells: Cells) -> Result<(), InputError> {
        self.record(line, entry)
    }

    /// Reports how the file was interpreted.
    fn note(&mut self, message: String);

    /// Whether a file that states that it is partial is an error.
    fn needs_all_keys(&self) -> bool {
        false
    }
}
