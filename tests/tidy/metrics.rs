//! The table of metrics has a row for each metric that a node serves, and its page names no other metric.

use std::collections::BTreeSet;

use crate::code::shipped_lines;
use crate::tree::{RepositoryFile, files};
use crate::{assert_clean, assert_objects};

/// The page with the table.
const PAGE: &str = "docs/reference/metrics.md";
/// The sources that name the metrics.
const SOURCES: &str = "crates/polyarch-node/src/metrics/";
/// The suffixes of a histogram's samples.
const SUFFIXES: [&str; 3] = ["_bucket", "_sum", "_count"];

/// The metrics that a text names.
pub(crate) fn named(text: &str) -> BTreeSet<String> {
    let words = text.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    let samples = words.filter(|word| word.starts_with("polyarch_"));
    let metric = |sample: &str| SUFFIXES.iter().find_map(|suffix| sample.strip_suffix(suffix)).map(str::to_owned);
    samples.map(|sample| metric(sample).unwrap_or_else(|| sample.to_owned())).collect()
}

/// The metrics in the code's string literals. Outside of strings, such names are crates.
pub(crate) fn served(files: &[RepositoryFile]) -> BTreeSet<String> {
    let lines = shipped_lines(files.iter().filter(|file| file.path.starts_with(SOURCES)));
    lines.iter().flat_map(|line| line.code.split('"').skip(1).step_by(2).flat_map(named).collect::<Vec<_>>()).collect()
}

fn check_metrics(files: &[RepositoryFile]) -> Vec<String> {
    let page = files.iter().find(|file| file.path == PAGE).map(RepositoryFile::text).unwrap_or_default();
    let rows = page.lines().filter(|line| line.starts_with("| `polyarch_"));
    let rows: BTreeSet<String> = rows.filter_map(|row| row.split('`').nth(1)).map(str::to_owned).collect();
    let served = served(files);
    let untold = served.difference(&rows).map(|name| format!("{PAGE}: the table has no row for `{name}`"));
    let (page, gone) = (named(&page), |name: &String| format!("{PAGE}: no node serves `{name}`"));
    untold.chain(page.difference(&served).map(gone)).collect()
}

#[test]
fn each_served_metric_is_documented_and_each_documented_one_is_served() {
    let files = files();
    assert!(served(&files).len() > 20, "the names of metrics are not found in {SOURCES}");
    assert_clean(&check_metrics(&files));
}

#[test]
fn a_metric_without_a_row_and_a_row_without_a_metric_are_detected() {
    let code = "use polyarch_protocol::A;\ntext.gauge(\"polyarch_a\", \"A.\");\ntext.gauge(\"polyarch_b\", \"B.\");";
    let objections = |page: &str| {
        let source = RepositoryFile::example(&format!("{SOURCES}families.rs"), code);
        check_metrics(&[source, RepositoryFile::example(PAGE, page)])
    };
    let table = "| `polyarch_a` | x |\n| `polyarch_b` | x |\n";
    assert_clean(&objections(&format!("{table}\nrate(polyarch_b_count[5m]) > 1\n")));
    assert_objects(&objections("| `polyarch_a` | x |\nsee `polyarch_b`\n"), "no row for `polyarch_b`");
    assert_objects(&objections(&format!("{table}| `polyarch_c` | x |\n")), "no node serves `polyarch_c`");
    assert_objects(&objections(&format!("{table}\nexpr: polyarch_d > 0\n")), "no node serves `polyarch_d`");
}
