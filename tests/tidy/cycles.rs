//! The top-level files and folders of the large crates import each other in one direction only.

use std::collections::{BTreeMap, BTreeSet};

use crate::tree::{RepositoryFile, files};
use crate::{assert_clean, assert_objects};

const CRATES: [&str; 4] = ["polyarch-model", "polyarch-protocol", "polyarch-store", "polyarch-node"];

/// For each top-level module of a crate, the others that it names outside of comments and tests.
fn imports(files: &[RepositoryFile], name: &str) -> BTreeMap<String, BTreeSet<String>> {
    let mut imports = BTreeMap::<String, BTreeSet<String>>::new();
    for file in files.iter().filter(|file| file.has_extension("rs") && !file.path.contains("/tests")) {
        let Some(path) = file.path.strip_prefix(&format!("crates/{name}/src/")) else { continue };
        let (module, text) = (first_word(path), file.text());
        let code = text.lines().take_while(|line| !line.ends_with("mod tests {"));
        let code = code.filter(|line| !line.trim_start().starts_with("//"));
        let named = code.flat_map(|line| line.split("crate::").skip(1)).map(first_word);
        imports.entry(module.clone()).or_default().extend(named.filter(|other| *other != module));
    }
    imports
}

fn first_word(text: &str) -> String {
    text.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
}

fn check_cycles(files: &[RepositoryFile], name: &str) -> Vec<String> {
    // What remains after repeatedly removing the modules that import nothing, or that nothing imports, lies on cycles.
    let mut graph = imports(files, name);
    loop {
        let before = graph.clone();
        graph.retain(|module, named| {
            named.iter().any(|other| before.contains_key(other)) && before.values().any(|named| named.contains(module))
        });
        if graph.len() == before.len() {
            break;
        }
    }
    match graph.into_keys().collect::<Vec<_>>().join(", ") {
        modules if modules.is_empty() => Vec::new(),
        modules => vec![format!("{name}: an import cycle among {modules}; move the shared item into a lower module")],
    }
}

#[test]
fn no_import_cycle_crosses_folders() {
    let files = files();
    assert_clean(&CRATES.map(|name| check_cycles(&files, name)).concat());
}

#[test]
fn an_import_cycle_is_detected() {
    let files = [
        RepositoryFile::example("crates/c/src/driver/mod.rs", "use crate::peers::Link;\nuse crate::view::View;\n"),
        RepositoryFile::example("crates/c/src/peers/links.rs", "use crate::driver::Message;\n"),
        RepositoryFile::example("crates/c/src/view.rs", "/// See [`crate::driver`].\n"),
    ];
    assert_objects(&check_cycles(&files, "c"), "among driver, peers;");
}
