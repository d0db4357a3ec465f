//! What the readers of all import formats share.

use crate::json::input::Entry;
use crate::json::scanner::InputError;

/// The columns or fields that the user selected.
#[derive(Debug, Clone, Default)]
pub(super) struct Selection {
    pub(super) key: Option<String>,
    pub(super) value: Option<String>,
}

impl Selection {
    pub(super) fn is_default(&self) -> bool {
        self.key.is_none() && self.value.is_none()
    }

    pub(super) fn key_name(&self) -> &str {
        self.key.as_deref().unwrap_or("key")
    }

    /// `None` if the entire row or object is the value.
    pub(super) fn value_name(&self) -> Option<&str> {
        self.value.as_deref().or(self.key.is_none().then_some("value"))
    }
}

/// What the user specified about a table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Dialect {
    pub(super) delimiter: Option<u8>,
    /// Whether a cell that starts with `"` is quoted.
    pub(super) has_quotes: Option<bool>,
    pub(super) header_line: Option<u64>,
}

/// The receiver of a reader's output.
pub(super) trait Sink {
    /// Accepts the record that starts on `line`.
    fn record(&mut self, line: u64, entry: Entry) -> Result<(), InputError>;

    /// Reports how the file was interpreted.
    fn note(&mut self, message: String);
}
