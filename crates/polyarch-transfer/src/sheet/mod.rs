//! CSV for spreadsheets, which an import reads back unchanged.
//!
//! `cell` has the spelling of values, `documents` turns documents into rows, and `base` records what a row had.

pub(crate) mod base;
pub(crate) mod cell;
pub(crate) mod documents;

pub use self::base::Origin;
pub use self::cell::Cell;
pub use self::documents::DocumentSheet;

/// The conventions that a spreadsheet expects, which depend on its language.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Style {
    /// Commas between cells, and a decimal point.
    Comma,
    /// Semicolons between cells, and a decimal comma.
    Semicolon,
}

impl std::str::FromStr for Style {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "comma" => Ok(Self::Comma),
            "semicolon" => Ok(Self::Semicolon),
            _ => Err("expected comma or semicolon"),
        }
    }
}

impl Style {
    /// The first line, without its line break. Excel needs its byte order mark to read UTF-8.
    pub fn header(self, names: &[impl AsRef<str>]) -> String {
        format!("\u{feff}{}", self.row(names.iter().map(|name| Cell::Text(name.as_ref()))))
    }

    /// A further line, without its line break.
    pub fn row<'a>(self, cells: impl IntoIterator<Item = Cell<'a>>) -> String {
        let cells: Vec<String> = cells.into_iter().map(|cell| quoted(cell.spelling(self))).collect();
        cells.join(if self == Self::Comma { "," } else { ";" })
    }
}

/// LibreOffice splits at all three delimiters by default, and the `csv` crate would quote only one.
fn quoted(text: String) -> String {
    if text.contains([',', ';', '\t', '"', '\n']) { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
}
