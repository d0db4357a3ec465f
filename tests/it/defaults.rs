//! The defaults in the manual are those of the code.

use std::path::Path;

use polyarch_node::NodeSettings;

const MANUAL: &str = include_str!("../../docs/deployment/configuration.md");
const REQUIRED: &str = "data_dir = 'd'\nlisten = '127.0.0.1:1'\nca = 'c'\ncert = 'c'\nkey = 'k'\n";

#[test]
fn setting_a_documented_default_changes_nothing() {
    let parse = |more: &str| NodeSettings::parse(&format!("{REQUIRED}{more}"), Path::new("node.toml")).expect(more);
    let (of_node, _) = MANUAL.split_once("\n## Client").expect("the client's settings come last");
    let mut checked = 0;
    for section in of_node.split("\n### ").skip(1) {
        let heading = section.lines().next().unwrap_or_default();
        for row in section.lines().take_while(|line| !line.starts_with("## ")).filter(|line| line.starts_with("| `")) {
            let tables =
                quoted(heading).filter(|table| !row.contains("]` only") || row.contains(&format!("{table}` only")));
            for setting in tables.flat_map(|table| assignments(table, row)) {
                let of_placement = |more| parse(more).for_placement(&"eu".parse().unwrap()).config;
                let is_same = if heading.contains("placement") {
                    of_placement(&setting) == of_placement("")
                } else {
                    parse(&setting) == parse("")
                };
                assert!(is_same, "configuration.md has another default than the code:\n{setting}");
                checked += 1;
            }
        }
    }
    assert!(checked >= 50, "only {checked} defaults were found");
}

/// The settings of a table row as TOML, except those whose default is given in words.
fn assignments(table: &str, row: &str) -> Vec<String> {
    let cells: Vec<&str> = row.split('|').map(str::trim).collect();
    let defaults = quoted(cells[1]).zip(cells[2].split(", "));
    defaults.filter_map(|(key, default)| Some(format!("{table}\n{key} = {}\n", literal(default)?))).collect()
}

fn literal(default: &str) -> Option<String> {
    let value = default.trim_matches('`').replace(',', "");
    (value.starts_with(['"', '[']) || value.parse::<f64>().is_ok() || value.parse::<bool>().is_ok()).then_some(value)
}

/// The parts of a text that are in backticks.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}
