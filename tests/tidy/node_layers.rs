//! The folders of the node form the layers that ARCHITECTURE.md lists. `cycles.rs` checks the imports within a layer.

use crate::code::shipped_lines;
use crate::tree::{RepositoryFile, files};
use crate::{assert_clean, assert_objects};

const NODE: &str = "crates/polyarch-node/src/";
const HEADING: &str = "## The node";

/// A row of the table. Two rows with the same number do not import each other.
struct Layer {
    number: u8,
    folders: Vec<String>,
}

fn layers(architecture: &str) -> Vec<Layer> {
    let section = architecture.lines().skip_while(|line| *line != HEADING).skip(1);
    let row = |line: &str| {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let number = cells.get(1)?.parse().ok()?;
        Some(Layer { number, folders: cells.get(3)?.split('`').skip(1).step_by(2).map(str::to_owned).collect() })
    };
    section.take_while(|line| !line.starts_with("## ")).filter_map(row).collect()
}

fn first_word(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

fn check_layers(files: &[RepositoryFile], layers: &[Layer]) -> Vec<String> {
    let row_of = |folder: &str| layers.iter().position(|layer| layer.folders.iter().any(|one| one == folder));
    let mut violations = Vec::new();
    for line in shipped_lines(files.iter().filter(|file| file.path.starts_with(NODE))) {
        let folder = first_word(&line.place[NODE.len()..]);
        let Some(own) = row_of(folder) else {
            if folder != "lib" && line.place.ends_with(":1") {
                violations.push(format!("{}: `{folder}` has no layer; give it one in ARCHITECTURE.md", line.place));
            }
            continue;
        };
        for named in line.code.split("crate::").skip(1).map(first_word) {
            match row_of(named) {
                Some(other) if other == own || layers[other].number < layers[own].number => {}
                Some(_) => violations.push(format!("{}: `{named}` is in no lower layer than `{folder}`", line.place)),
                None => violations.push(format!("{}: import it from its folder, not from `lib.rs`", line.place)),
            }
        }
    }
    violations
}

#[test]
fn a_folder_of_the_node_imports_only_its_own_layer_and_lower_ones() {
    let files = files();
    let layers = layers(&files.iter().find(|file| file.path == "ARCHITECTURE.md").unwrap().text());
    assert_clean(&check_layers(&files, &layers));
    for folder in layers.iter().flat_map(|layer| &layer.folders) {
        let exists =
            |file: &RepositoryFile| file.path.strip_prefix(NODE).is_some_and(|path| first_word(path) == folder);
        assert!(files.iter().any(exists), "ARCHITECTURE.md lists `{folder}`, which the node does not have");
    }
}

#[test]
fn an_import_that_leads_up_or_sideways_is_detected() {
    let layers = layers("## The node\n| 2 | a | `service` |\n| 1 | b | `live`, `query` |\n| 1 | c | `driver` |");
    let check = |path: &str, text| check_layers(&[RepositoryFile::example(&format!("{NODE}{path}"), text)], &layers);
    assert_objects(&check("live/mod.rs", "use crate::service::Service;"), "`service` is in no lower layer");
    assert_objects(&check("live/mod.rs", "use crate::driver::Driver;"), "`driver` is in no lower layer");
    assert_objects(&check("live/mod.rs", "use crate::Connector;"), "not from `lib.rs`");
    assert_objects(&check("util.rs", "fn f() {}"), "has no layer");
    assert_clean(&check("live/mod.rs", "use crate::query::Indexes;"));
    assert_clean(&check("service/mod.rs", "use crate::live::LiveViews;"));
}
