//! The meaning of the columns in a table that `--csv` has written.

use std::collections::BTreeSet;
use std::sync::Arc;

use csv::ByteRecord;
use polyarch_crdt::FieldPath;
use polyarch_crdt::document::{DOCUMENT_DEPTH_MAX, ValueType, member_path};
use serde_json::Value;

use super::cells::Typing;
use super::forms::ColumnForm;
use super::header::{is_named, name_of};
use crate::sheet::base::BASE_COLUMN;
use crate::sheet::documents::{ROOT_COLUMN, STRINGS_SUFFIX, TIMES_SUFFIX};
use crate::sheet::{Style, cell};
use crate::text::quoted;

pub(super) struct SheetColumns {
    /// Up to the last column that has a name.
    pub(super) width: usize,
    pub(super) key: usize,
    pub(super) base: Option<usize>,
    pub(super) fields: Vec<Field>,
    /// The other columns, as a note names them.
    pub(super) ignored: Vec<String>,
}

impl SheetColumns {
    pub(super) fn new(header: &ByteRecord, typing: &Typing) -> Result<Self, String> {
        let mut names: Vec<String> = header.iter().map(|name| name_of(name).to_owned()).collect();
        while names.pop_if(|name| name.is_empty()).is_some() {}
        let key = super::column(&names, "key")?;
        let base = names.iter().position(|name| name.trim_start_matches('\'').eq_ignore_ascii_case(BASE_COLUMN));
        let mut columns = Self { width: names.len(), key, base, fields: Vec::new(), ignored: Vec::new() };
        let mut paths = BTreeSet::new();
        for (at, name) in names.iter().enumerate().filter(|(at, _)| *at != key && Some(*at) != base) {
            if !is_field(name) {
                columns.ignored.push(if name.is_empty() { format!("column {}", at + 1) } else { quoted(name) });
                continue;
            }
            let name = cell::text(&String::from_utf8_lossy(&header[at]));
            let mut field = Field::new(at, &name, typing)?;
            let has_other_case = names[key] != "key" || !name.ends_with(field.suffix);
            if has_other_case && field.path.contains(char::is_uppercase) {
                field.path = declared_path(&field.path, typing)?.into();
                field.form = ColumnForm::of(&field.path, typing);
            }
            if !paths.insert(field.path.clone()) {
                return Err(super::duplicate(&field.path));
            }
            columns.fields.push(field);
        }
        Ok(columns)
    }
}

/// Whether a cell of the header is meant as the path of a field.
pub(super) fn is_field(name: &str) -> bool {
    let name = name.trim_start_matches(['\'', '"']);
    name.starts_with('/') || name.to_ascii_lowercase().starts_with(ROOT_COLUMN)
}

/// The path of a column whose case was changed. A guess would rename the field in every document.
fn declared_path(path: &str, typing: &Typing) -> Result<String, String> {
    let declared = typing.declared_names.iter().map(|name| member_path("", name));
    let mut matches: BTreeSet<String> = declared.filter(|declared| is_named(declared, path)).collect();
    matches.pop_first().filter(|_| matches.is_empty()).ok_or_else(|| {
        format!(
            "the case of the header was changed, so the field of column {} is unknown; write `key`, `~text` and \
             `~time` in lower case, and each path as the documents have it",
            quoted(path)
        )
    })
}

/// The column of one field.
pub(super) struct Field {
    pub(super) at: usize,
    pub(super) path: Arc<str>,
    pub(super) form: ColumnForm,
    suffix: &'static str,
}

impl Field {
    fn new(at: usize, name: &str, typing: &Typing) -> Result<Self, String> {
        let lower = name.to_ascii_lowercase();
        let suffix = [STRINGS_SUFFIX, TIMES_SUFFIX].into_iter().find(|end| lower.ends_with(end)).unwrap_or_default();
        let bare = &name[..name.len() - suffix.len()];
        let path = if bare.eq_ignore_ascii_case(ROOT_COLUMN) { "" } else { bare };
        if FieldPath::from(path).check_pointer().is_err() || path.matches('/').count() > DOCUMENT_DEPTH_MAX {
            return Err(format!("column {} is not the path of a field, such as /address/city", quoted(name)));
        }
        Ok(Self { at, path: path.into(), form: ColumnForm::of(path, typing), suffix })
    }

    /// The value of a cell that is not empty.
    pub(super) fn value(&self, text: &str, style: Style, typing: &Typing) -> Result<Value, String> {
        if typing.nulls.iter().any(|marker| marker == text) {
            return Ok(Value::Null);
        }
        if !self.is_respelled_time(text, typing) {
            return cell::value(text, style, self.suffix == STRINGS_SUFFIX);
        }
        typing.times.read(text).map(Value::from).map_err(|error| {
            // The day of a serial number depends on whether the spreadsheet counts from 1900 or from 1904.
            let remedy = if text.replace(',', ".").parse::<f64>().is_ok() {
                "If it is a spreadsheet's serial number, format the column as YYYY-MM-DD and save the file again"
            } else {
                error.remedy()
            };
            format!("cannot read the time {}. {remedy}", quoted(text))
        })
    }

    /// A spreadsheet saves dates in the spelling of its language, or as numbers.
    fn is_respelled_time(&self, text: &str, typing: &Typing) -> bool {
        let is_of_times = self.suffix == TIMES_SUFFIX;
        if typing.times.has_format(text) {
            let declared = typing.declarations.as_ref().and_then(|all| all.type_of(&self.path));
            return is_of_times || declared == Some(ValueType::Time) || text.parse::<f64>().is_err();
        }
        is_of_times && !cell::is_time(text) && !text.starts_with('\'') && !text.eq_ignore_ascii_case("null")
    }
}
