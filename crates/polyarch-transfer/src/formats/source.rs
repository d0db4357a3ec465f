//! What the readers of all import formats share.

use crate::error::InputError;
use crate::json::input::Entry;

/// The columns or fields that the user selected.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Selection {
    /// The name of the key. Default: `key`.
    pub key: Option<String>,
    /// The name of the value. Default: `value`, or the entire row or object if a key is selected.
    pub value: Option<String>,
}

impl Selection {
    pub(crate) fn is_default(&self) -> bool {
        self.key.is_none() && self.value.is_none()
    }

    pub(crate) fn key_name(&self) -> &str {
        self.key.as_deref().unwrap_or("key")
    }

    /// `None` if the entire row or object is the value.
    pub fn value_name(&self) -> Option<&str> {
        self.value.as_deref().or(self.key.is_none().then_some("value"))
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
}

/// The receiver of a reader's output.
pub(crate) trait Sink {
    /// Accepts the record that starts on `line`.
    fn record(&mut self, line: u64, entry: Entry) -> Result<(), InputError>;

    /// Reports how the file was interpreted.
    fn note(&mut self, message: String);
}
