//! A field-by-field comparison of a conflict's values, with the writer and time of each.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;

use polyarch_client::{FieldPath, SiblingView};
use polyarch_crdt::document;
use serde_json::Value;

use crate::commands::conflicts::value_text;
use crate::commands::data::authors::Authors;
use crate::terminal::{escaped, moment, shortened};

/// The width of a timestamp. Narrower columns are too hard to compare.
const COLUMN_CHARS_MIN: usize = 24;
/// Longer values are truncated.
const CELL_CHARS_MAX: usize = 1_000;
/// The space between two columns.
const GAP: usize = 2;

/// One attribute of all values.
struct Row {
    name: String,
    /// One for each value.
    cells: Vec<String>,
}

/// The lines to print: the values side by side if they fit in `columns`, and otherwise one below the other. `columns`
/// is `None` without a terminal.
pub(super) fn compared(siblings: &[SiblingView], authors: &Authors, columns: Option<usize>) -> Vec<String> {
    let whole = || vec![row("value", siblings, |sibling| value_text(&sibling.value))];
    let mut rows = differing_fields(siblings).unwrap_or_else(whole);
    rows.push(row("by", siblings, |sibling| authors.writer(sibling.dot)));
    rows.push(row("at", siblings, |sibling| moment(sibling.hlc.millis())));
    rows.push(row("gtid", siblings, |sibling| sibling.dot.to_string()));
    let side_by_side = columns.and_then(|columns| side_by_side(&rows, siblings.len(), columns));
    side_by_side.unwrap_or_else(|| one_below_another(&rows, siblings.len()))
}

fn row(name: &str, siblings: &[SiblingView], cell: impl Fn(&SiblingView) -> String) -> Row {
    let cells = siblings.iter().map(|sibling| shortened(cell(sibling), CELL_CHARS_MAX));
    Row { name: name.to_owned(), cells: cells.collect() }
}

/// The fields in which the values differ, if all values are JSON objects; otherwise `None`.
fn differing_fields(siblings: &[SiblingView]) -> Option<Vec<Row>> {
    let values: Vec<Value> = siblings.iter().map(|sibling| document::read(&sibling.value)).collect();
    let objects: Vec<BTreeMap<FieldPath, &Value>> = values.iter().map(leaves).collect::<Option<_>>()?;
    let paths: BTreeSet<&FieldPath> = objects.iter().flat_map(BTreeMap::keys).collect();
    let mut rows = Vec::new();
    for path in &paths {
        let text = |value: &&Value| shortened(escaped(&document::text(value)), CELL_CHARS_MAX);
        let cells: Vec<String> = objects.iter().map(|object| object.get(*path).map(text).unwrap_or_default()).collect();
        if cells.windows(2).any(|pair| pair[0] != pair[1]) {
            rows.push(Row { name: escaped(path.as_str().as_bytes()), cells });
        }
    }
    let equal = paths.len() - rows.len();
    if equal > 0 {
        rows.push(Row { name: "equal fields".to_owned(), cells: vec![equal.to_string(); siblings.len()] });
    }
    Some(rows)
}

fn leaves(value: &Value) -> Option<BTreeMap<FieldPath, &Value>> {
    value.is_object().then(|| document::leaves(value).ok()).flatten()
}

/// Returns `None` if the columns do not fit.
fn side_by_side(rows: &[Row], values: usize, columns: usize) -> Option<Vec<String>> {
    let names = widest(rows.iter().map(|row| &row.name));
    let room = columns.checked_sub(names)?.checked_div(values)?.checked_sub(GAP)?;
    if room < COLUMN_CHARS_MIN {
        return None;
    }
    let width = room.min(widest(rows.iter().flat_map(|row| &row.cells)));
    let numbers = Row { name: String::new(), cells: (1..=values).map(|number| number.to_string()).collect() };
    Some(iter::once(&numbers).chain(rows).flat_map(|row| row_lines(row, names, width)).collect())
}

/// The lines of one row, in which each cell has the same width.
fn row_lines(row: &Row, names: usize, width: usize) -> Vec<String> {
    let cells: Vec<Vec<String>> = row.cells.iter().map(|cell| wrapped(cell, width)).collect();
    let height = cells.iter().map(Vec::len).max().unwrap_or(0);
    let line = |at: usize| {
        let mut line = format!("{:names$}", if at == 0 { row.name.as_str() } else { "" });
        for cell in &cells {
            let part = cell.get(at).map_or("", String::as_str);
            line.push_str(&format!("{:GAP$}{part:width$}", ""));
        }
        line.trim_end().to_owned()
    };
    (0..height).map(line).collect()
}

fn one_below_another(rows: &[Row], values: usize) -> Vec<String> {
    let names = widest(rows.iter().map(|row| &row.name));
    let mut lines = Vec::new();
    for value in 0..values {
        for (at, Row { name, cells }) in rows.iter().enumerate() {
            let number = if at == 0 { (value + 1).to_string() } else { String::new() };
            lines.push(format!("{number:4}{name:names$}  {}", cells[value]));
        }
    }
    lines
}

fn widest<'a>(texts: impl Iterator<Item = &'a String>) -> usize {
    texts.map(|text| text.chars().count()).max().unwrap_or(0)
}

/// Splits a text into lines of `width` characters.
fn wrapped(text: &str, width: usize) -> Vec<String> {
    let characters: Vec<char> = text.chars().collect();
    characters.chunks(width).map(|line| line.iter().collect()).collect()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use polyarch_client::{Dot, Hlc, Origin};

    use super::*;

    fn siblings(values: [&'static str; 2]) -> Vec<SiblingView> {
        let sibling = |(value, server_id): (&'static str, u32)| SiblingView {
            dot: Dot::new(Origin::new(server_id, 7), 1),
            hlc: Hlc::new(1_764_936_000_000, 0),
            value: Bytes::from_static(value.as_bytes()),
        };
        values.into_iter().zip(1..).map(sibling).collect()
    }

    #[test]
    fn objects_are_compared_field_by_field_side_by_side() {
        let siblings = siblings([r#"{"city": "London", "name": "Ada"}"#, r#"{"name": "Ada", "phone": 5}"#]);
        let expected = [
            "              1                         2",
            "/city         \"London\"",
            "/phone                                  5",
            "equal fields  1                         1",
            "by            server 1                  server 2",
            "at            2025-12-05T12:00:00.000Z  2025-12-05T12:00:00.000Z",
            "gtid          1-00000007:1              2-00000007:1",
        ];
        assert_eq!(compared(&siblings, &Authors::default(), Some(64)), expected);
        assert_eq!(
            compared(&siblings, &Authors::default(), Some(63)),
            compared(&siblings, &Authors::default(), None),
            "there is no room"
        );
    }

    #[test]
    fn a_long_value_wraps_within_its_column() {
        let siblings = siblings(["a value that takes more than one line", "short"]);
        let expected =
            ["       1                         2", "value  a value that takes more   short", "       than one line"];
        assert_eq!(compared(&siblings, &Authors::default(), Some(57))[..3], expected);
    }

    #[test]
    fn values_that_do_not_fit_are_printed_one_below_the_other() {
        let expected = [
            "1   value  left",
            "    by     server 1",
            "    at     2025-12-05T12:00:00.000Z",
            "    gtid   1-00000007:1",
            "2   value  right",
            "    by     server 2",
            "    at     2025-12-05T12:00:00.000Z",
            "    gtid   2-00000007:1",
        ];
        assert_eq!(compared(&siblings(["left", "right"]), &Authors::default(), None), expected);
    }
}
