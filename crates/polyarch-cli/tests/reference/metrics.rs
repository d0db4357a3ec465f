//! The page of metrics, from the calls that register them. A scrape would not do: it omits the labels of families without
//! samples. `tests/tidy/metrics.rs` checks independently that the page has every metric.

use crate::markdown::{Page, linked};
use crate::source::{between, doc_comment, literals};

const ORIGIN: &str = "the HELP texts in `crates/polyarch-node/src/metrics/`";

const INTRODUCTION: &str = "\
A node serves these metrics at [`/metrics`](../operations/metrics.md). Counters start at 0 in each process. A gauge \
that states \"whether\" is 1 or 0. Unknown values are omitted.

Each [placement](../deployment/sites.md#placements) has its own series, with the label `placement`. Those \
of the root have no such label.";

const TYPES: [&str; 3] = ["counter", "gauge", "histogram"];

/// The metrics of the functions whose doc comments have the same first line.
struct Section {
    heading: String,
    paragraphs: Vec<String>,
    rows: Vec<[String; 4]>,
}

pub(crate) fn page(source: &str) -> Result<String, String> {
    let mut page = Page::new("Metrics", ORIGIN);
    page.add(INTRODUCTION);
    for section in sections(source)? {
        page.add(format!("## {}", section.heading.trim_end_matches('.')));
        for paragraph in &section.paragraphs {
            page.add(linked(paragraph));
        }
        page.add_table(["Metric", "Type", "Labels", "Description"], section.rows);
    }
    Ok(page.into_text())
}

fn sections(source: &str) -> Result<Vec<Section>, String> {
    let mut sections: Vec<Section> = Vec::new();
    for (offset, call) in source.match_indices("text.") {
        let Some((method, arguments)) = source[offset + call.len()..].split_once('(') else { continue };
        if !TYPES.contains(&method) {
            continue;
        }
        let row = row(method, arguments)?;
        let doc = doc_comment(source, function_before(source, offset));
        let Some((heading, paragraphs)) = doc.split_first() else {
            return Err(format!("the function that registers {} needs a doc comment, which is its heading", row[0]));
        };
        let index = sections.iter().position(|section| section.heading == *heading).unwrap_or_else(|| {
            sections.push(Section { heading: heading.clone(), paragraphs: Vec::new(), rows: Vec::new() });
            sections.len() - 1
        });
        let section = &mut sections[index];
        if !section.paragraphs.ends_with(paragraphs) {
            section.paragraphs.extend_from_slice(paragraphs);
        }
        section.rows.push(row);
    }
    Ok(sections)
}

fn function_before(source: &str, offset: usize) -> usize {
    source[..offset].rfind("fn ").unwrap_or_default()
}

/// The row of the family whose name and HELP begin `arguments`.
fn row(metric_type: &str, arguments: &str) -> Result<[String; 4], String> {
    let mut texts = literals(arguments);
    let name = texts.next().unwrap_or_default();
    let help = texts.next().unwrap_or_default();
    if !help.ends_with('.') {
        return Err(format!("`{name}` needs a HELP: a string literal with sentences, and without quotes"));
    }
    let after_help = arguments.splitn(5, '"').last().unwrap_or_default();
    let labels = labels(after_help).ok_or_else(|| format!("the labels of `{name}` must be string literals"))?;
    let labels: Vec<String> = labels.iter().map(|label| format!("`{label}`")).collect();
    Ok([format!("`{name}`"), metric_type.to_owned(), labels.join(", "), linked(&help)])
}

/// The labels in the first method call of `code`, which registers the samples.
fn labels(code: &str) -> Option<Vec<String>> {
    let names = match between(code, ".", "(")? {
        "value" => return Some(Vec::new()),
        "by" => between(code, "(", ",")?,
        _ => between(code, "(", "]")?,
    };
    Some(literals(names).collect()).filter(|labels: &Vec<String>| !labels.is_empty())
}

#[test]
fn a_metric_needs_a_help_text_labels_and_a_section() {
    let source = "\n/// Node.\nfn node() {\n    text.gauge(\"a\", \"Some \\\n    help.\").by(\"b\", [(\"c\", 1)]);\n}";
    assert!(page(source).unwrap().ends_with("| `a` | gauge | `b` | Some help. |\n"));
    assert!(page(&source.replace("Some \\\n    help.", "")).unwrap_err().contains("`a` needs a HELP"));
    assert!(page(&source.replace("\"b\"", "LABEL")).unwrap_err().contains("labels of `a`"));
    assert!(page(&source.replace("/// Node.", "")).unwrap_err().contains("doc comment"));
}
