//! The rows of a table without its totals, and without the remarks after them.

use std::collections::VecDeque;
use std::io::BufRead;

use csv::ByteRecord;

use super::header::{is_total, name_of};
use super::rows::Rows;
use crate::error::InputError;
use crate::formats::source::Sink;

/// A longer run of odd rows belongs to the table.
const FOOTER_ROWS_MAX: usize = 50;
/// A total can be the sum of unrounded amounts.
const TOTAL_ERROR_MAX: f64 = 0.0101;

/// What a row looks like.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Look {
    Record,
    /// It is labelled as a total, and has the sum of the records above it.
    Total,
    /// It is a total unless a record follows, because it fills all columns and has only one sum.
    LastTotal,
    /// It is one cell of text, after an empty line or a total.
    Remark,
    /// At the end of the table, it can be a footer.
    Doubtful,
}

/// A reader of the records.
pub(super) struct Body<R> {
    rows: Rows<R>,
    width: usize,
    /// `None` if the footer is recognized.
    footer_rows: Option<usize>,
    /// A row with a value in this column is a record.
    pub(super) proof: Option<usize>,
    /// The column of the key, if the import deletes the keys that it skips.
    pub(super) pruned: Option<usize>,
    held: VecDeque<(u64, ByteRecord, Look)>,
    /// How many of the first held rows are followed by a record, or by enough rows for the footer.
    released: usize,
    /// The line after the last row, once there is one.
    next_line: Option<u64>,
    previous: ByteRecord,
    /// For each column, its sums with a decimal point and with a decimal comma.
    sums: Vec<[f64; 2]>,
    /// Those at the last total.
    subtotals: Vec<[f64; 2]>,
    records: u64,
}

impl<R: BufRead> Body<R> {
    pub(super) fn new(rows: Rows<R>, width: usize, footer_rows: Option<usize>) -> Self {
        let sums = vec![[0.0; 2]; width];
        Self {
            rows,
            width,
            footer_rows,
            proof: None,
            pruned: None,
            held: VecDeque::new(),
            released: 0,
            next_line: None,
            previous: ByteRecord::new(),
            subtotals: sums.clone(),
            sums,
            records: 0,
        }
    }

    pub(super) fn has_converted_breaks(&self) -> bool {
        self.rows.has_converted_breaks()
    }

    /// As [`Rows::next`].
    pub(super) fn next(&mut self, cells: &mut ByteRecord, sink: &mut impl Sink) -> Result<Option<u64>, InputError> {
        loop {
            while self.released == 0 {
                let mut row = std::mem::take(cells);
                let Some(line) = self.rows.next(&mut row)? else { return self.skip_footer(sink).map(|()| None) };
                self.hold(line, row);
            }
            self.released -= 1;
            let (line, row, look) = self.held.pop_front().expect("a released row is held");
            if look != Look::Total {
                *cells = row;
                return Ok(Some(line));
            }
            if self.has_pruned_key(&row) {
                return Err(InputError::new(line, "the file is ambiguous: this row is either a record or a total")
                    .hint("remove the row, or pass --footer-rows 0 to import it"));
            }
            sink.note(format!("line {line} has the totals of the rows above it, and is not imported"));
        }
    }

    fn has_pruned_key(&self, row: &ByteRecord) -> bool {
        self.pruned.and_then(|at| row.get(at)).is_some_and(|cell| !cell.is_empty())
    }

    fn hold(&mut self, line: u64, row: ByteRecord) {
        let look = if self.footer_rows == Some(0) { Look::Record } else { self.look(line, &row) };
        self.held.push_back((line, row, look));
        if let Some(rows) = self.footer_rows {
            self.released = self.held.len().saturating_sub(rows);
        } else if look == Look::Record || self.held.len() > FOOTER_ROWS_MAX {
            self.released = self.held.len();
        }
    }

    fn skip_footer(&mut self, sink: &mut impl Sink) -> Result<(), InputError> {
        let rows = self.held.len();
        let is_doubtful = |(_, row, look): &&(u64, ByteRecord, Look)| match look {
            Look::Total | Look::LastTotal => self.has_pruned_key(row),
            _ => *look == Look::Doubtful,
        };
        let doubtful = self.held.iter().find(is_doubtful).filter(|_| self.footer_rows.is_none());
        if let Some((line, ..)) = doubtful {
            return Err(InputError::new(*line, "the file is ambiguous: this row is either a record or a footer")
                .hint(format_args!("--footer-rows {rows} skips the last rows, and --footer-rows 0 imports them")));
        }
        if let Some((line, ..)) = self.held.front() {
            sink.note(format!("the footer from line {line} on is not imported; --footer-rows 0 imports it"));
        }
        Ok(())
    }

    fn look(&mut self, line: u64, row: &ByteRecord) -> Look {
        let breaks = row.as_slice().iter().filter(|byte| **byte == b'\n').count() as u64;
        let is_after_gap = self.next_line.replace(line + breaks + 1).is_some_and(|expected| line > expected);
        let is_apart = is_after_gap || !self.held.is_empty();
        let previous = std::mem::replace(&mut self.previous, row.clone());
        let filled = || row.iter().map(name_of).filter(|cell| !cell.is_empty());
        let label = filled().next().unwrap_or_default();
        let is_labelled = is_total(label.as_bytes()) || is_group_total(row, &previous);
        // A spreadsheet's user often leaves a sum without a label.
        let is_bare = name_of(&row[0]).is_empty() && filled().all(|cell| amounts(cell).is_some());
        if self.proof.and_then(|at| row.get(at)).is_some_and(|cell| !cell.is_empty()) {
            self.add(row);
            return Look::Record;
        }
        let sums = if is_labelled || is_bare { self.count_sums(row) } else { 0 };
        if sums > 0 && is_labelled && (sums > 1 || filled().count() < self.width) {
            self.subtotals.clone_from(&self.sums);
            return Look::Total;
        }
        if sums > 0 && self.records > 1 {
            self.add(row);
            return if is_labelled { Look::LastTotal } else { Look::Doubtful };
        }
        if is_apart && self.width > 1 && filled().count() == 1 && label.contains([' ', ':']) {
            let follows_total = self.held.iter().any(|(.., look)| matches!(look, Look::Total | Look::LastTotal));
            // A row that has all its cells can be a record with one value.
            return if follows_total || row.len() < self.width { Look::Remark } else { Look::Doubtful };
        }
        self.add(row);
        let is_sparse = is_apart && self.width > 2 && 2 * filled().count() <= self.width;
        if is_sparse || (is_labelled && self.records > 1) { Look::Doubtful } else { Look::Record }
    }

    fn add(&mut self, row: &ByteRecord) {
        self.records += 1;
        for (sums, cell) in self.sums.iter_mut().zip(row) {
            let [point, comma] = amounts(name_of(cell)).unwrap_or_default();
            *sums = [sums[0] + point, sums[1] + comma];
        }
    }

    /// The number of cells with the sum of all records, or of those since the last total.
    fn count_sums(&self, row: &ByteRecord) -> usize {
        let is_sum = |&(at, cell): &(usize, &[u8])| {
            let Some(amounts) = amounts(name_of(cell)) else { return false };
            (0..2).any(|mark| {
                let sums = [self.sums[at][mark], self.sums[at][mark] - self.subtotals[at][mark]];
                let error_max = TOTAL_ERROR_MAX.max(amounts[mark].abs() * 1e-12);
                amounts[mark].abs() > error_max && sums.iter().any(|sum| (sum - amounts[mark]).abs() <= error_max)
            })
        };
        row.iter().take(self.width).enumerate().filter(is_sum).count()
    }
}

/// Whether a row has the label of a spreadsheet's subtotal, such as `North Total` below `North`.
fn is_group_total(row: &ByteRecord, previous: &ByteRecord) -> bool {
    let mut cells = row.iter().map(name_of).zip(previous.iter().map(name_of));
    let Some((label, group)) = cells.find(|(cell, _)| !cell.is_empty()) else { return false };
    let word = label.strip_prefix(group).or_else(|| label.strip_suffix(group));
    !group.is_empty() && word.is_some_and(|word| is_total(word.as_bytes()))
}

/// An amount as it reads with a decimal point, and with a decimal comma.
fn amounts(cell: &str) -> Option<[f64; 2]> {
    if cell.contains(char::is_alphabetic) || !cell.contains(|c: char| c.is_ascii_digit()) {
        return None;
    }
    let sign = if cell.contains(['-', '(', '\u{2212}']) { -1.0 } else { 1.0 };
    Some(['.', ','].map(|mark| {
        let (whole, fraction) = cell.rsplit_once(mark).unwrap_or((cell, ""));
        let whole = digits(whole).fold(0.0, |sum, digit| sum * 10.0 + digit);
        sign * (whole + digits(fraction).rfold(0.0, |sum, digit| (sum + digit) / 10.0))
    }))
}

fn digits(text: &str) -> impl DoubleEndedIterator<Item = f64> {
    text.bytes().filter(u8::is_ascii_digit).map(|digit| f64::from(digit - b'0'))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first cells of the records in a table of four columns.
    fn records(text: &str, footer_rows: Option<usize>) -> Result<String, InputError> {
        let text = format!("a;x;1;1.200,50\nb;y;2;-0,25\n{text}");
        let mut body = Body::new(Rows::new(text.as_bytes(), b"", b';', false, true), 4, footer_rows);
        let mut cells = ByteRecord::new();
        let mut found = String::new();
        while body.next(&mut cells, &mut crate::formats::table::Discarding)?.is_some() {
            found += name_of(&cells[0]);
        }
        Ok(found)
    }

    #[test]
    fn totals_and_remarks_are_no_records() {
        for (text, expected) in [
            ("Total;;;1.200,25", "ab"),
            (";Summe:;;1200,25\nPrinted on 3 May", "ab"),
            ("\nSource: the tills\nPage 1 of 1", "ab"),
            ("Total;SA;3;9\nc;z;1;1", "abTotalc"),
            ("Subtotal;;3;\nc;z;4;1\nd;z;1;1\nSubtotal;;5;\nGrand total;;8;", "abcd"),
            ("Total;SA;7;9\nc;z;1;1", "abTotalc"),
            ("\nc d\ne;z;1;1", "abc de"),
            ("cut off", "abcut off"),
            ("b Total;;3;\nc;z;4;1\nSumme c;;4;\nGrand Total;;7;", "abc"),
            ("Colgate Total;;3;\nc;z;4;1", "abColgate Totalc"),
        ] {
            assert_eq!(records(text, None).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn the_user_decides_about_another_last_row() {
        for text in ["Total;;;77", ";;3;", "Closing balance;x;;50", "\nAda Lovelace;;;"] {
            assert!(records(text, None).unwrap_err().cause.contains("a record or a footer"), "{text}");
            assert_eq!(records(text, Some(1)).unwrap(), "ab");
        }
        assert_eq!(records("b Total;;3;\nc;z;4;1\nSigned;;;", Some(1)).unwrap(), "abc");
        assert_eq!(records("Total;;;1.200,25", Some(0)).unwrap(), "abTotal");
    }
}
