//! The reader of the tables that `--csv` writes, also after a spreadsheet has saved them.

use std::io::{BufRead, Read};

use csv::ByteRecord;
use polyarch_crdt::document::{self, unescaped};
use serde_json::{Map, Value};

use super::cells::Typing;
use super::footer::Body;
use super::header::{Header, first_rows, is_total, name_of};
use super::rows::Rows;
use super::sheet_columns::{SheetColumns, is_field};
use crate::error::InputError;
use crate::formats::source::{Cells, Dialect, Sink};
use crate::json::input::{Content, Entry, checked_key};
use crate::sheet::base::BASE_COLUMN;
use crate::sheet::{Style, cell};
use crate::text::quoted;

/// Rejects the header of such a table in the general reader, which would store its paths as names.
pub(super) fn check_is_other(names: &[String]) -> Result<(), String> {
    let plain: Vec<&String> = names.iter().filter(|name| !name.starts_with('/') && *name != BASE_COLUMN).collect();
    if names.len() > 1 && matches!(plain[..], [only] if only.eq_ignore_ascii_case("key")) {
        return Err("this is a table of --csv; omit --key-field".to_owned());
    }
    Ok(())
}

/// Reads the table that starts with `sample` and continues in `input`.
pub(super) fn read(
    sample: &[u8],
    input: impl BufRead,
    header: &Header,
    dialect: Dialect,
    typing: &Typing,
    sink: &mut impl Sink,
) -> Result<(), InputError> {
    let (title, rest) = sample.split_at(header.offset);
    let mut rows = Rows::new(rest.chain(input), title, header.delimiter, header.is_padded, true);
    let mut names = ByteRecord::new();
    let Some(line) = rows.next(&mut names)? else { return Ok(()) };
    let mut columns = SheetColumns::new(&names, typing).map_err(|cause| InputError::new(line, cause))?;
    header.note_omissions(sample, sink);
    if !columns.ignored.is_empty() {
        let ignored = columns.ignored.join(", ");
        sink.note(format!("columns that are not imported: {ignored}; the name of a field's column starts with /"));
    }
    let mark = typing.decimal_mark.unwrap_or_else(|| decimal_mark(rest, header.delimiter, &columns, sink));
    let style = if mark == ',' { Style::Semicolon } else { Style::Comma };
    let mut cells = ByteRecord::new();
    // Without that column, nothing shows whether the key `total` was exported.
    let mut rows = Body::new(rows, columns.width, dialect.footer_rows.or(columns.base.is_none().then_some(0)));
    rows.proof = columns.base;
    while let Some(line) = rows.next(&mut cells, sink)? {
        if cells == names {
            continue;
        }
        let base = columns.base.map(|at| name_of(cells.get(at).unwrap_or_default()));
        if cells.get(columns.key).is_some_and(is_total) && base.is_none_or(str::is_empty) {
            sink.note(format!("line {line} looks like a row of totals and is imported as a record"));
        }
        let row = entry(&mut columns, &cells, line, style, typing, sink);
        let (entry, values) = row.map_err(|cause| InputError::new(line, cause))?;
        match base {
            Some(base) => sink.exported_row(line, entry, base, values)?,
            None => sink.record(line, entry)?,
        }
    }
    Ok(())
}

/// The mark that an export writes with this delimiter, unless the first rows have only the other one.
fn decimal_mark(sample: &[u8], delimiter: u8, columns: &SheetColumns, sink: &mut impl Sink) -> char {
    let is_used = |mark: char| {
        first_rows(sample, delimiter, true).any(|row| {
            columns.fields.iter().filter_map(|field| row.get(field.at)).any(|cell| has_fraction(name_of(cell), mark))
        })
    };
    let (usual, other) = if delimiter == b';' { (',', '.') } else { ('.', ',') };
    if delimiter == b',' || is_used(usual) || !is_used(other) {
        return usual;
    }
    sink.note(format!("reading `{other}` as the decimal mark; --decimal-mark names another"));
    other
}

/// Whether a cell is a number in which the mark cannot separate thousands.
fn has_fraction(cell: &str, mark: char) -> bool {
    let Some((whole, fraction)) = cell.split_once(mark) else { return false };
    whole.parse::<i64>().is_ok() && fraction.parse::<u64>().is_ok() && fraction.len() != 3
}

/// Whether a row has `key` and a path, and one of them is in the key's column.
fn is_header(cells: &ByteRecord, key: usize) -> bool {
    let is_key = |cell: &[u8]| cell.eq_ignore_ascii_case(b"key");
    let is_path = |cell: &[u8]| is_field(name_of(cell));
    (is_key(&cells[key]) || is_path(&cells[key])) && cells.iter().any(is_key) && cells.iter().any(is_path)
}

fn entry(
    columns: &mut SheetColumns,
    cells: &ByteRecord,
    line: u64,
    style: Style,
    typing: &Typing,
    sink: &mut impl Sink,
) -> Result<(Entry, Cells), String> {
    let width = columns.width;
    // A row that was added in an editor need not have the last cell.
    let width_min = width - usize::from(columns.base == Some(width - 1));
    if cells.len() < width_min || cells.iter().skip(width).any(|cell| !cell.is_empty()) {
        return Err(format!("the header has {width} columns, but the row has {}", cells.len()));
    }
    if is_header(cells, columns.key) {
        return Err("the row is another header; import each table separately".to_owned());
    }
    let key = String::from_utf8_lossy(&cells[columns.key]);
    cell::check_is_unrounded(&key, true)?;
    let key = checked_key(Content::Text(cell::text(&key).into()))?;
    let empty = Value::Object(Map::new());
    let mut document = empty.clone();
    let mut values = Cells::new();
    for column in &mut columns.fields {
        if cells[column.at].is_empty() {
            values.push((column.path.clone(), None));
            continue;
        }
        let text = String::from_utf8_lossy(&cells[column.at]);
        let in_column = |cause: &str| format!("column {}: {cause}", quoted(&*column.path));
        let value = column.value(&text, style, typing).map_err(|cause| in_column(&cause))?;
        if let Some(note) = column.form.note(&column.path, line, &value) {
            sink.note(note);
        }
        values.push((column.path.clone(), columns.base.map(|_| value.clone())));
        let place = column.path.split('/').skip(1).try_fold(&mut document, |outer, name| {
            Some(outer.as_object_mut()?.entry(unescaped(name)).or_insert_with(|| empty.clone()))
        });
        let place = place.filter(|place| **place == empty);
        *place.ok_or_else(|| in_column("another column has a value above or inside this one"))? = value;
    }
    let content = match document {
        Value::String(text) => Content::String(text.into()),
        other => Content::Json(document::text(&other)),
    };
    Ok((Entry::new(key, content), values))
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::document::ValueType;
    use serde_json::json;

    use super::*;
    use crate::formats::source::Selection;
    use crate::formats::table;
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
        read_with(text, &Typing::default())
    }

    fn read_with(text: &str, typing: &Typing) -> Result<Vec<(String, Value)>, InputError> {
        let mut documents = Vec::new();
        table::read(text.as_bytes(), Dialect::default(), &Selection::default(), typing, &mut documents)?;
        Ok(documents)
    }

    #[test]
    fn a_date_that_a_spreadsheet_has_respelled_is_rejected() {
        let documents = [
            ("2026-03-02".to_owned(), json!({"day": "2026-03-01", "mixed": "2026-03-03"})),
            ("k".to_owned(), json!({"day": null, "mixed": 46082})),
        ];
        let text = written(Style::Comma, &documents);
        for (saved, cause) in [("46082", "serial"), ("46082.5", "serial"), ("1 Mar 2026", "--date-format")] {
            assert!(read_back(&text.replace("2026-03-01", saved)).unwrap_err().cause.contains(cause), "{saved}");
        }
        assert_eq!(text, "key,/day~time,/mixed\n'2026-03-02,2026-03-01,'2026-03-03\nk,null,46082");
        assert_eq!(read_back(&text).unwrap(), documents);
        assert_eq!(read_back("key,/day~time\nk,'soon").unwrap()[0].1, json!({"day": "soon"}));
    }

    #[test]
    fn a_rearranged_table_has_the_same_documents() {
        let typing = Typing { declared_names: vec!["a".to_owned(), "netPrice".to_owned()], ..Typing::default() };
        for text in [
            "/netPrice~text,/a,key\n2.50,1,k",
            "KEY,/A,/NETPRICE~TEXT\nk,1,2.50",
            "key ,/a ,/netPrice~text \nk,1,2.50",
            "key, /a, /netPrice~text\nk, 1, 2.50",
            "remark,key,/a,,/netPrice~text\nx,k,1,,2.50",
            "Prices,,\n,,\nkey,/a,/netPrice~text\nk,1,2.50",
            "key;/a;/netPrice~text\nk;1;2.50",
            "key\t/a\t/netPrice~text\nk\t1\t2,50",
            "sep=;\nkey;/a;/netPrice~text\nk;1;2,50",
        ] {
            let expected = [("k".to_owned(), json!({"a": 1, "netPrice": "2.50"}))];
            assert_eq!(read_with(text, &typing).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn unusual_names_and_cells_do_not_change_the_header() {
        let documents = [("/a".to_owned(), json!({"a ": "x ", "A": "key", "b\r": 1, "May 1": 2, "c,key,/d": 3}))];
        for style in [Style::Comma, Style::Semicolon] {
            assert_eq!(read_back(&written(style, &documents)).unwrap(), documents);
        }
        assert_eq!(read_back("key,value,/x\nkey,/usr,1").unwrap(), [("key".to_owned(), json!("/usr"))]);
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
            ("key,/a,/b~x\nk,1,2", "not the path"),
            ("key,/a,key\nk,1,l", "several columns"),
            ("KEY,/A\nk,1", "case of the header"),
            ("key,/Net Price~Text\nk,1", "case of the header"),
            ("key;/a;/b\nk;1.5;1,200", "decimal point"),
            ("key;/a;/b\nk;1.5;1,5", "decimal comma"),
            ("a,1\nkey,/a\nz,2", "a record or a title"),
            ("key,/a\nk,1\n/a,key", "another header"),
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
        let documents = read_with("key,/at,/n\nk,86400,5", &typing).unwrap();
        assert_eq!(documents[0].1, json!({"at": "1970-01-02T00:00:00+00:00", "n": 5}));
    }
}
