//! The reader of the tables that `--csv` writes, also after a spreadsheet has saved them.

use std::collections::BTreeSet;
use std::io::BufRead;

use csv::ByteRecord;
use polyarch_crdt::FieldPath;
use polyarch_crdt::document::{self, DOCUMENT_DEPTH_MAX, ValueType, unescaped};
use serde_json::{Map, Value};

use super::cells::Typing;
use super::header::is_total;
use super::rows::Rows;
use crate::error::InputError;
use crate::formats::source::Sink;
use crate::json::input::{Content, Entry, checked_key};
use crate::sheet::documents::{ROOT_COLUMN, STRINGS_SUFFIX};
use crate::sheet::{Style, cell};
use crate::text::quoted;

/// The delimiter, if a file starts with the column `key` and that of a field.
pub(super) fn delimiter(sample: &[u8]) -> Option<u8> {
    let start: Vec<u8> = sample.trim_ascii_start().iter().copied().filter(|byte| *byte != b'"').take(10).collect();
    let (delimiter, next) = start.strip_prefix(b"key")?.split_first()?;
    (b",;\t".contains(delimiter) && (next.starts_with(b"/") || next == ROOT_COLUMN.as_bytes())).then_some(*delimiter)
}

struct Column {
    path: String,
    is_of_strings: bool,
}

impl Column {
    fn value(&self, text: &str, style: Style, typing: &Typing) -> Result<Value, String> {
        if typing.nulls.iter().any(|marker| marker == text) {
            return Ok(Value::Null);
        }
        let declared = || typing.declarations.as_ref().and_then(|all| all.type_of(&self.path));
        // A spreadsheet saves dates in the spelling of its language.
        if typing.times.has_format(text) && (text.parse::<f64>().is_err() || declared() == Some(ValueType::Time)) {
            let time = typing.times.read(text).map(Value::from);
            return time.map_err(|error| format!("cannot read the time {}. {}", quoted(text), error.remedy()));
        }
        cell::value(text, style, self.is_of_strings)
    }
}

/// Rejects the header of such a table in the general reader, which would store its paths as names.
pub(super) fn check_is_other(names: &[String]) -> Result<(), String> {
    let plain: Vec<&String> = names.iter().filter(|name| !name.starts_with('/')).collect();
    if names.len() > 1 && matches!(plain[..], [only] if only.eq_ignore_ascii_case("key")) {
        return Err("this is a table of --csv; omit --key-field, and keep `key` in the first cell".to_owned());
    }
    Ok(())
}

pub(super) fn read(
    input: impl BufRead,
    delimiter: u8,
    typing: &Typing,
    sink: &mut impl Sink,
) -> Result<(), InputError> {
    let has_decimal_comma = typing.decimal_mark.map_or(delimiter == b';', |mark| mark == ',');
    let style = if has_decimal_comma { Style::Semicolon } else { Style::Comma };
    let mut rows = Rows::new(input, b"", delimiter, false, true);
    let mut header = ByteRecord::new();
    let Some(line) = rows.next(&mut header)? else { return Ok(()) };
    let columns = columns(&header).map_err(|cause| InputError::new(line, cause))?;
    let mut cells = ByteRecord::new();
    while let Some(line) = rows.next(&mut cells)? {
        if is_total(&cells[0]) {
            sink.note(format!("line {line} looks like a row of totals and is imported as a record"));
        }
        if cells != header {
            sink.record(line, entry(&columns, &cells, style, typing).map_err(|cause| InputError::new(line, cause))?)?;
        }
    }
    Ok(())
}

fn columns(header: &ByteRecord) -> Result<Vec<Column>, String> {
    let mut names: Vec<String> = header.iter().skip(1).map(|name| cell::text(&String::from_utf8_lossy(name))).collect();
    while names.pop_if(|name| name.is_empty()).is_some() {}
    let mut paths = BTreeSet::new();
    let column = |name: &String| {
        let bare = name.strip_suffix(STRINGS_SUFFIX).unwrap_or(name);
        let path = if bare == ROOT_COLUMN { "" } else { bare };
        if bare.is_empty()
            || FieldPath::from(path).check_pointer().is_err()
            || path.matches('/').count() > DOCUMENT_DEPTH_MAX
        {
            return Err(format!("column {} is not the path of a field, such as /address/city", quoted(name)));
        }
        if !paths.insert(path.to_owned()) {
            return Err(format!("several columns are named {}", quoted(bare)));
        }
        Ok(Column { path: path.to_owned(), is_of_strings: bare != name })
    };
    names.iter().map(column).collect()
}

fn entry(columns: &[Column], cells: &ByteRecord, style: Style, typing: &Typing) -> Result<Entry, String> {
    let width = columns.len() + 1;
    if cells.len() < width || cells.iter().skip(width).any(|cell| !cell.is_empty()) {
        return Err(format!("the header has {width} columns, but the row has {}", cells.len()));
    }
    if &cells[0] == b"key" && cells[1].starts_with(b"/") {
        return Err("the row is another header; import each table separately".to_owned());
    }
    let key = String::from_utf8_lossy(&cells[0]);
    cell::check_is_unrounded(&key, true)?;
    let key = checked_key(Content::Text(cell::text(&key).into()))?;
    let empty = Value::Object(Map::new());
    let mut document = empty.clone();
    for (column, text) in columns.iter().zip(cells.iter().skip(1)).filter(|(_, text)| !text.is_empty()) {
        let in_column = |cause: &str| format!("column {}: {cause}", quoted(&column.path));
        let value = column.value(&String::from_utf8_lossy(text), style, typing).map_err(|cause| in_column(&cause))?;
        let place = column.path.split('/').skip(1).try_fold(&mut document, |outer, name| {
            Some(outer.as_object_mut()?.entry(unescaped(name)).or_insert_with(|| empty.clone()))
        });
        let place = place.filter(|place| **place == empty);
        *place.ok_or_else(|| in_column("another column has a value above or inside this one"))? = value;
    }
    Ok(match document {
        Value::String(text) => Entry::new(key, Content::String(text.into())),
        other => Entry::new(key, Content::Json(document::text(&other))),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::sheet::DocumentSheet;

    impl Sink for Vec<(String, Value)> {
        fn record(&mut self, _: u64, entry: Entry) -> Result<(), InputError> {
            let Entry::Plain { key, content, .. } = entry else { panic!("a row is plain") };
            let value = match content {
                Content::Json(text) => serde_json::from_slice(&text).unwrap(),
                other => str::from_utf8(&other.into_bytes()).unwrap().into(),
            };
            self.push((String::from_utf8(key.to_vec()).unwrap(), value));
            Ok(())
        }

        fn note(&mut self, _: String) {}
    }

    fn written(style: Style, documents: &[(String, Value)]) -> String {
        let mut sheet = DocumentSheet::new(style).unwrap();
        documents.iter().for_each(|(key, document)| sheet.push(key.as_bytes(), document).unwrap());
        let mut lines = Vec::new();
        let mut write = |line: &str| {
            lines.push(line.to_owned());
            Ok(())
        };
        sheet.finish(&mut write).unwrap();
        lines.join("\n").strip_prefix('\u{feff}').unwrap().to_owned()
    }

    fn read_back(text: &str) -> Result<Vec<(String, Value)>, InputError> {
        let mut documents = Vec::new();
        read(text.as_bytes(), delimiter(text.as_bytes()).unwrap(), &Typing::default(), &mut documents)
            .map(|()| documents)
    }

    #[test]
    fn every_short_text_is_read_back_and_starts_no_formula() {
        let pieces = [
            "", "'", "\"", "=", "-", "@", ";", ",", ".", "\n", "\r", "\t", " ", "0", "1", "e", "[", "/", "TRUE", "key",
            "é",
        ];
        let mut documents =
            vec![("a".to_owned(), json!({"mixed": -1.5, "a/b;=c": {"": null, "~text": {}}, "big": [1e300, u64::MAX]}))];
        for index in 0..pieces.len().pow(3) {
            let text = [0, 1, 2].map(|place| pieces[index / pieces.len().pow(place) % pieces.len()]).concat();
            documents.push((format!("k{index}"), json!({"strings": text, "mixed": text, "list": [text]})));
            documents.extend((!text.is_empty()).then(|| (text.clone(), json!(text))));
        }
        for style in [Style::Comma, Style::Semicolon] {
            let text = written(style, &documents);
            let found = read_back(&text).unwrap();
            assert_eq!(found.len(), documents.len());
            found.iter().zip(&documents).for_each(|(found, document)| assert_eq!(found, document));
            for delimiter in *b",;\t" {
                let reader = csv::ReaderBuilder::new().delimiter(delimiter).flexible(true).from_reader(text.as_bytes());
                for row in reader.into_records().map(Result::unwrap) {
                    let is_formula = |cell: &str| {
                        cell.starts_with(['=', '@', '-']) && cell.replace(',', ".").parse::<f64>().is_err()
                    };
                    assert!(!row.iter().any(is_formula), "{row:?}");
                }
            }
        }
    }

    #[test]
    fn amounts_are_numbers_and_codes_are_text() {
        let documents = [("7".to_owned(), json!({"fee": -0.5, "price": "19.90", "zip": "01067"}))];
        assert_eq!(written(Style::Comma, &documents), "key,/fee,/price~text,/zip\n7,-0.5,19.90,'01067");
        assert_eq!(written(Style::Semicolon, &documents), "key;/fee;/price~text;/zip\n7;\"-0,5\";\"19,90\";'01067");
    }

    #[test]
    fn an_edited_table_that_is_ambiguous_is_rejected() {
        for (text, cause) in [
            ("key,/a,/a/b\nk,1,2", "above or inside"),
            ("key,/a,/a~text\nk,1,2", "several columns"),
            ("key,/a,b\nk,1,2", "not the path"),
            ("key,/a\nk,1\nkey,/b", "another header"),
            ("key;/a\nk;1\u{a0}200", "plain number"),
            ("key,/a\nk,\u{2212}9.8", "plain number"),
            ("key;/a\nk;1.200", "decimal comma"),
            ("key,/a\nk,\"1,200.50\"", "decimal point"),
        ] {
            assert!(read_back(text).unwrap_err().cause.contains(cause), "{text}");
        }
    }

    #[test]
    fn negative_elements_need_no_apostrophe() {
        let documents = [("k".to_owned(), json!({"a": [1, -2, -3], "b": "x,-1+1,y"}))];
        assert_eq!(written(Style::Semicolon, &documents), "key;/a;/b\nk;\"[1,-2,-3]\";\"x,'-1+1,y\"");
    }

    #[test]
    fn a_long_code_is_text_and_a_rounded_one_is_rejected() {
        let documents = [("400638133393".to_owned(), json!({"ean": "4006381333931"}))];
        assert_eq!(written(Style::Comma, &documents), "key,/ean\n'400638133393,'4006381333931");
        for text in ["key,/a\n4.00638E+12,1", "key;/a~text\nk;4,00638E+12", "key,/a\nk,4.00638E+12"] {
            assert!(read_back(text).unwrap_err().cause.contains("rounded"), "{text}");
        }
    }

    #[test]
    fn a_code_that_resembles_a_date_is_text() {
        let documents = [("MAR1".to_owned(), json!({"a": "1-Jan", "b": "10 AM", "c": "May", "d": "1 May Road"}))];
        assert_eq!(written(Style::Comma, &documents), "key,/a,/b,/c,/d\n'MAR1,'1-Jan,'10 AM,May,1 May Road");
    }

    #[test]
    fn a_format_of_digits_applies_only_to_a_declared_time() {
        let mut declarations = document::Declarations::NONE;
        declarations.types = [("/at".parse().unwrap(), ValueType::Time)].into_iter().collect();
        let mut typing = Typing { declarations: Some(declarations), ..Typing::default() };
        typing.times.formats.push("%s".to_owned());
        let mut documents: Vec<(String, Value)> = Vec::new();
        read("key,/at,/n\nk,86400,5".as_bytes(), b',', &typing, &mut documents).unwrap();
        assert_eq!(documents[0].1, json!({"at": "1970-01-02T00:00:00+00:00", "n": 5}));
    }
}
