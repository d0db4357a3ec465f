//! The second tier omits some folders in CI, so `cargo test` must run all of their tests.

use crate::tree::{RepositoryFile, files};
use crate::{assert_clean, assert_objects};

/// The folders of the root package that `.config/nextest.toml` omits.
const OMITTED_TARGETS: [&str; 2] = ["tests/smoke", "tests/tidy"];

fn toml_file(files: &[RepositoryFile], path: &str) -> toml::Table {
    files.iter().find(|file| file.path == path).expect("the file exists").text().parse().expect("it is TOML")
}

/// The folders of the crates that `cargo nextest-all` excludes.
fn omitted_crates(files: &[RepositoryFile]) -> Vec<String> {
    let config = toml_file(files, ".cargo/config.toml");
    let alias = config["alias"]["nextest-all"].as_str().expect("an alias is a string");
    let names = alias.split("--exclude").skip(1).filter_map(|rest| rest.split_whitespace().next());
    names.map(|name| format!("crates/{name}")).collect()
}

fn check_tiers(files: &[RepositoryFile]) -> Vec<String> {
    let manifest = toml_file(files, "Cargo.toml");
    let first_tier = manifest["workspace"]["default-members"].as_array().expect("it is a list");
    let crates = omitted_crates(files);
    let mut violations = Vec::new();
    for folder in &crates {
        if !first_tier.contains(&folder.as_str().into()) {
            violations.push(format!("no tier tests {folder}; remove it from the exclusions of `nextest-all`"));
        }
    }
    let omitted = crates.iter().map(String::as_str).chain(OMITTED_TARGETS);
    for file in files.iter().filter(|file| file.has_extension("rs")) {
        let is_omitted = omitted.clone().any(|folder| file.path.starts_with(&format!("{folder}/")));
        if is_omitted && file.text().lines().any(|line| line.trim_start().starts_with("#[ignore")) {
            violations.push(format!("{}: CI runs no ignored test here; move the test to tests/it", file.path));
        }
    }
    violations
}

#[test]
fn every_test_is_in_a_tier() {
    let files = files();
    assert!(!omitted_crates(&files).is_empty(), "the exclusions of `nextest-all` are not found");
    assert_clean(&check_tiers(&files));
}

#[test]
fn a_crate_or_an_ignored_test_outside_both_tiers_is_detected() {
    let check = |excluded: &str, path: &str| {
        check_tiers(&[
            RepositoryFile::example("Cargo.toml", "workspace.default-members = ['crates/a']"),
            RepositoryFile::example(".cargo/config.toml", &format!("alias.nextest-all = 'run --exclude {excluded}'")),
            RepositoryFile::example(path, "    #[ignore = \"needs jq\"]"),
        ])
    };
    assert_clean(&check("a", "crates/ab/src/lib.rs"));
    assert_objects(&check("b", "tests/it/main.rs"), "no tier tests crates/b");
    assert_objects(&check("a", "crates/a/src/lib.rs"), "crates/a/src/lib.rs");
    assert_objects(&check("a", "tests/smoke/main.rs"), "tests/smoke/main.rs");
}
